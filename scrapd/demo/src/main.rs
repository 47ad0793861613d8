//! Runs a cluster of three nodes on one machine, to try out features and failures. A tour compares the reports of the
//! cluster with the measurements of a client. `scrap-guestbook` is the web site that runs there as a grain.
//!
//! **Invariant:** the demo communicates with its nodes only through their public API.
//!
//! **Never:** signal a process that it has not identified as its own.
#![forbid(unsafe_code)]

mod api;
mod args;
mod dashboard;
mod failure;
mod layout;
mod paths;
mod ports;
mod process;
mod programs;
mod supervise;
mod tour;
mod verbs;

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser as _;

use args::{DemoCli, DemoVerb};
use layout::Layout;

#[tokio::main]
async fn main() -> ExitCode {
    match run(DemoCli::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error),
    }
}

/// Runs the command that the command line selects.
async fn run(args: DemoCli) -> anyhow::Result<()> {
    let layout = Layout::of(&args)?;
    match args.verb {
        None => supervise::foreground(&layout).await,
        Some(DemoVerb::Up) => verbs::up(&layout).await,
        Some(DemoVerb::Stop { purge }) => verbs::stop(&layout, purge).await,
        Some(DemoVerb::Kill { node, only_daemon }) => {
            verbs::kill(&layout, &node, only_daemon).await
        }
        Some(DemoVerb::Restart { node }) => verbs::restart(&layout, &node).await,
        Some(DemoVerb::Status) => verbs::status(&layout).await,
        Some(DemoVerb::Tour) => tour::tour(&layout).await,
        Some(DemoVerb::Ui) => verbs::ui(&layout).await,
    }
}

/// Writes a line to stdout. Ignores a closed pipe.
fn print_line(line: impl Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
