//! Starts the service of a new node, and prints the link to its dashboard.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;

use scrap_host::os::run;

use super::args::{ConfigPath, StepOptions};
use super::setup::{refusal, usage};
use super::stdout::print_line;
use crate::config::DEFAULT_PATH;

/// Refuses `--start` for a configuration that the service does not read.
pub(super) fn check_start(steps: &StepOptions, config: &ConfigPath) -> anyhow::Result<()> {
    if !steps.start || config.config == Path::new(DEFAULT_PATH) {
        return Ok(());
    }
    let what = format!("the service reads `{DEFAULT_PATH}`, not `{}`", config.config.display());
    Err(usage(what, "omit `--start`, and start `scrapd run` with the same `--config`"))
}

/// Starts the service, and returns when the daemon answers.
pub(super) async fn start() -> anyhow::Result<()> {
    print_line("starting the node ...");
    for verb in cfg!(target_os = "freebsd").then_some("enable").into_iter().chain(["start"]) {
        // No pipes: a daemon that an init script starts would keep them open.
        let mut command =
            run::command(OsStr::new("service"), &["scrapd".to_owned(), verb.to_owned()]);
        let status = command.stdout(Stdio::inherit()).status().await;
        if !status.is_ok_and(|status| status.success()) {
            return Err(refusal(
                format!("this machine is a node now, but `service scrapd {verb}` has failed"),
                "`scrapd doctor` checks the machine. Without the service, start the daemon with `scrapd run`",
            ));
        }
    }
    print_line("the node is started");
    Ok(())
}

/// Prints a link that signs a browser in, or the command for one.
pub(super) async fn print_dashboard_link() {
    let client = std::env::current_exe().unwrap_or_default().with_file_name("scrapctl");
    let words = ["--quiet", "ui", "--link", "--role", "admin"];
    if let Ok(link) = run::output(&client.to_string_lossy(), &words).await {
        print_line(format!("\ndashboard: {}", link.trim()));
        print_line(
            "this link works once, for 10 minutes; the browser will warn about the certificate of the node",
        );
    }
    print_line(
        "\nnext:
  scrapctl apply -f compose.yaml      run an application
  scrapctl node add NAME              add another machine
  scrapctl ui --link --role admin     get a link to the dashboard
  scrapctl doctor                     check all machines",
    );
}
