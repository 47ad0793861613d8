//! The program `scrapd`: the library and the manual.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use clap::Parser as _;
// Replaces `malloc` (`docs/decisions/0052`).
#[cfg(target_env = "musl")]
use tikv_jemalloc_sys as _;

fn main() -> ExitCode {
    scrapd::api::MANUAL.get_or_init(|| include_dir::include_dir!("$CARGO_MANIFEST_DIR/../docs"));
    scrapd::cli::main(scrapd::cli::args::Cli::parse())
}
