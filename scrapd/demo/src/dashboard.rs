//! Runs `scrapctl ui` in the background for a demo, and prints its link.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::process::Signal;

use super::api::PAUSE;
use super::layout::{DASHBOARD_FILES, Layout};
use super::process::ProcessRecord;
use super::supervise::last_lines;
use crate::{print_line, programs};

/// Time limit for the start and for the end of `scrapctl ui`.
const LIMIT: Duration = Duration::from_secs(60);

/// Prints a link that has not been opened yet. Starts the server of the dashboard unless it runs.
pub(super) async fn print_link(layout: &Layout) -> anyhow::Result<()> {
    let [log, record] = DASHBOARD_FILES.map(|file| layout.dir.join(file));
    let find = || ProcessRecord::find(&record, Path::new(&layout.servers()));
    let mut child = None;
    if find()?.is_none() {
        // The links sign a browser in as an admin.
        let output = File::options().create(true).write(true).truncate(true).mode(0o600).open(&log);
        let output = output.with_context(|| format!("cannot open `{}`", log.display()))?;
        let mut command = programs::command("scrapctl")?;
        command.args(["--server", &layout.servers(), "ui", "--no-open"]);
        let started = programs::start(command.stdout(output.try_clone()?).stderr(output))?;
        ProcessRecord::of(started.id().context("scrapctl exited immediately")?)?.write(&record)?;
        child = Some(started);
    }
    let deadline = tokio::time::Instant::now() + LIMIT;
    let link = loop {
        // Each sign-in prints the next link.
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        if let Some(link) = text.lines().rfind(|line| line.starts_with("http://")) {
            break link.to_owned();
        }
        let has_exited = child.as_mut().is_some_and(|it| !matches!(it.try_wait(), Ok(None)));
        if has_exited || tokio::time::Instant::now() > deadline {
            bail!("`scrapctl ui` has printed no link, {}", last_lines(&log));
        }
        tokio::time::sleep(PAUSE).await;
    };
    let demo = layout.command();
    print_line(format!(
        "\nOpen the dashboard. This link works once, `{demo} ui` prints the next:\n  {link}"
    ));
    Ok(())
}

/// Stops the server of the dashboard, if it runs.
pub(super) async fn stop(layout: &Layout) -> anyhow::Result<()> {
    let [_, record] = DASHBOARD_FILES.map(|file| layout.dir.join(file));
    if let Some(server) = ProcessRecord::find(&record, Path::new(&layout.servers()))? {
        server.signal(Signal::KILL)?;
        server.wait(LIMIT).await?;
    }
    Ok(())
}
