//! Tests the contract of `Runtime` with every backend, and what only applies to real processes.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(target_os = "linux")]
mod app;
mod bench;
#[cfg(target_os = "linux")]
mod container;
mod contract;
#[cfg(target_os = "linux")]
mod debian;
mod guard;
#[cfg(target_os = "linux")]
mod inside;
#[cfg(target_os = "linux")]
mod isolation;
mod jail;
#[cfg(target_os = "linux")]
mod limits;
#[cfg(target_os = "linux")]
mod lxc;
#[cfg(target_os = "linux")]
mod mapped;
#[cfg(target_os = "linux")]
mod nested;
mod process;

/// Returns the path of a program of the package `scrapd`. Cargo puts it above the folder of the tests.
fn program(name: &str) -> std::path::PathBuf {
    let tests = std::env::current_exe().unwrap();
    let found = tests.ancestors().map(|folder| folder.join(name)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("{name} is missing: run `cargo build --workspace --bins`"))
}

mod mem {
    crate::contract::suite!(crate::bench::MemBench);
}

mod processes {
    crate::contract::suite!(crate::bench::ProcessBench);
}

#[cfg(target_os = "linux")]
mod containers {
    crate::contract::suite! { #[ignore = "needs lxc"] crate::container::LxcBench }
}

mod jails {
    crate::contract::suite! { #[ignore = "needs mounts"] crate::jail::JailBench }
}
