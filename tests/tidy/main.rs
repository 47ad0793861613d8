//! Checks the rules of this project that a program can check. Each rule is a function that returns the violations in a
//! text. It is tested with a text that violates it, then it checks the whole repository. Never changes a file.

mod cycles;
mod dependencies;
mod docs;
mod forbidden_symbols;
mod language;
mod licenses;
mod skips;
mod source;
mod source_limits;

use std::path::{Path, PathBuf};

use source::SourceFile;

/// The modules of `scrap-decide` whose parts follow the rules for top-level modules.
const GROUPS: [&str; 4] = ["state", "facts", "leader", "explain"];

/// Returns the root of the repository.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Checks every source with a rule, and fails with all violations.
fn check_every_source(rule: impl Fn(&SourceFile) -> Vec<String>) {
    let sources = SourceFile::all(&root());
    assert!(sources.len() > 100, "only {} sources were found", sources.len());
    assert_no_violations(sources.iter().flat_map(rule).collect());
}

/// Fails if there is a violation.
#[track_caller]
fn assert_no_violations(found: Vec<String>) {
    assert!(found.is_empty(), "{} violations:\n  {}", found.len(), found.join("\n  "));
}
