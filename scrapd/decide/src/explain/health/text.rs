//! Lists and numbers as the findings contain them.

use std::fmt::Display;

use scrap_schema::codes::{Finding, FindingCode};

use crate::state::cluster::Grain;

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
    const SHOWN: usize = 5;
    let shown: Vec<&str> = all.iter().take(SHOWN).map(String::as_str).collect();
    match all.len().saturating_sub(SHOWN) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Returns a number with its noun: `1 grain`, `2 grains`.
pub(super) fn count(number: usize, noun: &str) -> String {
    match number {
        1 => format!("1 {noun}"),
        _ if noun.ends_with('y') => format!("{number} {}ies", noun.trim_end_matches('y')),
        _ => format!("{number} {noun}s"),
    }
}
