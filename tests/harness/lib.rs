//! Code that the test suites share: simulated and real clusters, and their checks.
//!
//! The simulator runs the real `plan_cluster`, `apply`, `plan_node` and `check_invariants` on virtual clocks. Its
//! checks do not use the code that decides (`docs/decisions/0021-simulator-coverage.md`).
//!
//! **Invariant:** tests wait for conditions, not for a fixed time. No suite asserts how long something takes. A test
//! that cannot run is listed as skipped (`CONTRIBUTING.md`), and never counts as passed.
//!
//! **Never:** become part of the product.

#[cfg(target_os = "linux")]
pub mod chaos;
pub mod cluster;
#[cfg(target_os = "linux")]
pub mod files;
#[cfg(target_os = "linux")]
pub mod platform;
pub mod random;
pub mod sim;

/// Returns the git commit of this build, with `+changes` if the working tree was modified, or `unknown`.
#[must_use]
pub fn commit() -> String {
    let git = |arguments: &[&str]| {
        let mut command = std::process::Command::new("git");
        command.args(["-C", env!("CARGO_MANIFEST_DIR")]).args(arguments);
        command.output().ok().filter(|output| output.status.success())
    };
    let Some(head) = git(&["rev-parse", "--short=12", "HEAD"]) else { return "unknown".to_owned() };
    let changed = git(&["status", "--porcelain"]).is_some_and(|output| !output.stdout.is_empty());
    let head = String::from_utf8_lossy(&head.stdout).trim().to_owned();
    if changed { format!("{head}+changes") } else { head }
}
