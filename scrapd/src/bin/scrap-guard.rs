//! The process `scrap-guard`; see [`scrap_host::guard`]. It is started only by the daemon.
#![forbid(unsafe_code)]

use std::process::ExitCode;

#[cfg(target_os = "linux")]
#[global_allocator]
static MEMORY: scrap_host::guard::CountingAllocator = scrap_host::guard::CountingAllocator;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    scrap_host::guard::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    ExitCode::from(2)
}
