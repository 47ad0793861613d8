//! Lists and numbers as the findings contain them.

use std::fmt::Display;

use scrap_schema::codes::{Finding, FindingCode};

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

/// Joins at most five names with commas, and adds the number of the others.
pub(super) fn names(all: &[String]) -> String {
    join_first(all, 5)
}
