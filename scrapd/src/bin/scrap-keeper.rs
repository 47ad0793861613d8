//! The process `scrap-keeper`; see [`scrap_host::runtime::keeper`]. It is started only by the daemon.
#![forbid(unsafe_code)]

use std::process::ExitCode;

// Replaces `malloc` (`docs/decisions/0052`).
#[cfg(target_env = "musl")]
use tikv_jemalloc_sys as _;

fn main() -> ExitCode {
    let helper = scrap_host::app::main().or_else(scrap_host::image::root::main);
    helper
        .or_else(scrap_host::runtime::jail::main)
        .unwrap_or_else(scrap_host::runtime::keeper::main)
}
