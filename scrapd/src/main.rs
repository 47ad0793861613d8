//! The program `scrapd`. All code is in the library.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use clap::Parser as _;
// Replaces `malloc` (`docs/decisions/0052`).
#[cfg(target_env = "musl")]
use tikv_jemalloc_sys as _;

fn main() -> ExitCode {
    scrapd::cli::main(scrapd::cli::args::Cli::parse())
}
