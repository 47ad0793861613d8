//! Lists and numbers as the findings contain them.

use std::fmt::Display;

use scrap_schema::codes::{Finding, FindingCode, Values};
use scrap_schema::time::Timestamp;

use crate::state::cluster::Grain;
pub(super) use crate::state::rules::count;
use crate::state::rules::join_first;

/// Returns the subjects of a finding. `collection` is their path in the API, such as `grains`.
pub(super) fn subjects(collection: &str, names: impl IntoIterator<Item: Display>) -> Vec<String> {
    names.into_iter().map(|name| format!("{collection}/{name}")).collect()
}

/// Returns a finding about one grain.
pub(super) fn about_grain(code: FindingCode, grain: &Grain, text: String) -> Finding {
    Finding::new(code, subjects("grains", [&grain.name]), text)
}

pub(super) fn about_node(code: FindingCode, node: impl Display, text: String) -> Finding {
    Finding::new(code, subjects("nodes", [node]), text)
}

pub(super) fn about_cluster(code: FindingCode, text: String) -> Finding {
    Finding::new(code, Vec::new(), text)
}

/// Adds to a finding until when it applies.
pub(super) fn with_end(finding: Finding, until: Option<Timestamp>) -> Finding {
    Finding { values: Values { until, ..Values::default() }, ..finding }
}

/// Sorts findings by their messages.
pub(super) fn by_message(findings: impl Iterator<Item = Finding>) -> Vec<Finding> {
    let mut all: Vec<Finding> = findings.collect();
    all.sort_by(|one, other| one.message.cmp(&other.message));
    all
}

/// Joins at most five names with commas, and adds the number of the others.
pub(super) fn names(all: &[impl ToString]) -> String {
    join_first(all, 5)
}
