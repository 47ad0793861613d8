//! Tests a real cluster in a lab on this machine: clients work while faults from a seed occur, then the results are
//! checked. Needs root.
#![forbid(unsafe_code)]

use std::process::ExitCode;

#[cfg(target_os = "linux")]
mod linux;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    linux::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    // Labs use namespaces of Linux.
    ExitCode::FAILURE
}
