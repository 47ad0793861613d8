//! The process `scrap-keeper`; see [`scrap_host::runtime::keeper`]. It is started only by the daemon.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    let helper = scrap_host::app::main().or_else(scrap_host::image::root::main);
    helper
        .or_else(scrap_host::runtime::jail::main)
        .unwrap_or_else(scrap_host::runtime::keeper::main)
}
