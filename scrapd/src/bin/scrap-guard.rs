//! The process `scrap-guard`; see [`scrap_host::runtime::guard`]. It is started only by the daemon.
#![forbid(unsafe_code)]

use std::process::ExitCode;

#[global_allocator]
static MEMORY: scrap_host::runtime::guard::CountingAllocator =
    scrap_host::runtime::guard::CountingAllocator;

fn main() -> ExitCode {
    scrap_host::runtime::guard::main()
}
