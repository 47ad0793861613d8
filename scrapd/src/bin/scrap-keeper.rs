//! The process `scrap-keeper`; see [`scrap_host::keeper`]. It is started only by the daemon.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    scrap_host::keeper::main()
}
