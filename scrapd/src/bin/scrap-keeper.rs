//! The process `scrap-keeper`; see [`scrap_host::runtime::keeper`]. It is started only by the daemon.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    scrap_host::runtime::jail::main().unwrap_or_else(scrap_host::runtime::keeper::main)
}
