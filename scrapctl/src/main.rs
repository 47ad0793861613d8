//! The command-line client of SCRAP. Sends requests to the HTTP API of the cluster and prints the responses. Uses the
//! API types of `scrap-schema`.
//!
//! `cli` defines the commands, `settings` combines flags, environment and configuration file, and `client` sends
//! requests to any node that answers. `cmd` has one function for each command. `render` converts values to text,
//! `progress` shows running operations, and `print` writes the output. `failure` defines the exit status, and
//! `complete` provides names for shell completion.
//!
//! **Invariant:** stdout contains only results, and messages go to stderr. `print` is the only module that writes to
//! them.
//!
//! **Never:** use types of the daemon, or make decisions about the cluster.
#![forbid(unsafe_code)]

mod cli;
mod client;
mod cmd;
mod complete;
mod failure;
mod print;
mod progress;
mod render;
mod settings;
#[cfg(test)]
#[path = "../tests/values/mod.rs"]
mod values;

use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use scrap_schema::problem::Exit;
use scrap_schema::time::Timestamp;
use tokio::time::Instant;

use crate::cli::ScrapctlArgs;
use crate::client::ApiClient;
use crate::cmd::Ctx;
use crate::failure::{CommandFailure, Result};
use crate::print::Print;
use crate::render::text::{LocalClock, clean};
use crate::settings::{ProcessEnvironment, ScrapctlSettings, config, server_cache};

/// Age in seconds at which the remembered list of nodes is requested again.
const NODES_OLD_AFTER_S: i64 = 600;
/// Time limit for that request. The output of the command is already printed, so the user would only wait.
const NODES_WITHIN: Duration = Duration::from_millis(500);

fn main() -> ExitCode {
    clap_complete::CompleteEnv::with_factory(cli::command).complete();
    ExitCode::from(match parse().map(start) {
        Ok(Ok(())) => Exit::Ok.code(),
        Ok(Err(failure)) => failure.exit(),
        Err(error) => print_clap_error(&error),
    })
}

/// Parses the command line.
fn parse() -> Result<ScrapctlArgs, clap::Error> {
    cli::parse(std::env::args_os())
}

/// Prints help to stdout, and errors of clap in the format of our own errors.
fn print_clap_error(error: &clap::Error) -> u8 {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            // Ignored: the reader of the help may have closed the pipe.
            drop(error.print());
            Exit::Ok.code()
        }
        _ => {
            Print::plain().err(&usage_error(error));
            Exit::Usage.code()
        }
    }
}

/// Returns the error message of clap in our format. Control characters that the user typed are escaped, so that they
/// cannot affect the terminal.
fn usage_error(error: &clap::Error) -> String {
    let text = error.render().to_string().replace("\n  tip: ", "\n  hint: ");
    text.split('\n').map(clean).collect::<Vec<_>>().join("\n")
}

fn start(cli: ScrapctlArgs) -> Result<()> {
    let environment = ProcessEnvironment::read();
    let resolved = config::load(environment.config.as_deref())
        .and_then(|config| settings::resolve(&cli.global, environment, &config));
    let verbose = cli.global.verbose;
    let settings = resolved.inspect_err(|it| print_failure(&Print::plain(), it, verbose))?;
    let print = Print::new(&settings);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(run(settings, print.clone(), cli));
            // A pending read of stdin must not keep the process alive.
            runtime.shutdown_background();
            result
        }
        Err(error) => {
            Err(CommandFailure::local(format!("cannot start the async runtime: {error}")))
        }
    };
    result.inspect_err(|failure| print_failure(&print, failure, verbose))
}

fn print_failure(print: &Print, failure: &CommandFailure, verbose: bool) {
    if !failure.is_silent() {
        let now = Timestamp(jiff::Timestamp::now().as_millisecond());
        let clock = LocalClock { now, zone: jiff::tz::TimeZone::system() };
        print.err(&render::failure::text(failure, verbose, &clock, print.err_theme()));
    }
}

async fn run(settings: ScrapctlSettings, print: Print, cli: ScrapctlArgs) -> Result<()> {
    let key = server_cache::key(&settings);
    let file = settings.environment.servers_file.clone();
    let mut remembered = server_cache::load(file.as_deref(), &key);
    let servers = server_cache::server_order(&settings.origin, &settings.servers, &remembered);
    let deadline = settings.timeout.map(|timeout| Instant::now() + timeout);
    let remark = print.clone();
    let pass = settings.pass.clone();
    let client = ApiClient::new(servers, pass, deadline, Box::new(move |text| remark.note(text)));
    let ctx = Ctx::new(settings, client, print);
    let result = match cli.global.watch {
        true => cmd::watch::watch(&ctx, cli.command, || Some(parse().ok()?.command)).await,
        false => cmd::run(&ctx, cli.command).await,
    };
    store_known_nodes(&ctx, &mut remembered).await;
    server_cache::save(file.as_deref(), &key, &remembered);
    result
}

/// Stores the addresses of the nodes that this run has used or listed.
async fn store_known_nodes(ctx: &Ctx, remembered: &mut server_cache::KnownCluster) {
    let Some(last) = ctx.client.last_good() else { return };
    let now = jiff::Timestamp::now().as_second();
    if now - remembered.listed > NODES_OLD_AFTER_S {
        let updated =
            tokio::time::timeout(NODES_WITHIN, cmd::operation::update_node_addresses(ctx)).await;
        if updated.is_ok() {
            remembered.listed = now;
        }
    }
    if let Some(mut nodes) = ctx.client.node_addresses() {
        nodes.sort();
        remembered.nodes = nodes;
    }
    remembered.last = Some(last);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_error_escapes_control_characters() {
        // clap itself removes complete escape sequences.
        let error = cli::parse(["scrapctl", "in\u{1b}[31mfo\u{202e}ls"]).unwrap_err();
        let message = usage_error(&error);
        assert!(message.contains("info\\u{202e}ls") && message.lines().count() > 1, "{message}");
    }
}
