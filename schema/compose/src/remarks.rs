//! Collects errors, notices and missing files.
//!
//! **Invariant:** a message that applies to several services or items appears once, at its first place.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use scrap_schema::strict::list;

use crate::Reader;
use crate::yaml::Node;

/// Number of services or items that a remark names.
const NAMED_MAX: usize = 8;

/// A message about a place in a project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remark {
    /// The file, as the project names it.
    pub file: String,
    /// The line, from 1.
    pub line: Option<u32>,
    /// What was found.
    pub message: String,
    /// What the user can do.
    pub hint: Option<String>,
}

impl Remark {
    /// Returns a remark without a line. An empty hint is none.
    #[must_use]
    pub fn about(file: String, message: impl Into<String>, hint: &str) -> Self {
        let hint = (!hint.is_empty()).then(|| hint.to_owned());
        Self { file, line: None, message: message.into(), hint }
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        self.line.iter().try_for_each(|line| write!(f, ":{line}"))?;
        write!(f, ": {}", self.message)
    }
}

/// Remarks by message and hint. An empty hint is none.
#[derive(Default)]
pub(crate) struct Remarks(BTreeMap<(String, String), Group>);

struct Group {
    /// The file and the line. Line 0 is the whole file.
    place: (String, u32),
    services: BTreeSet<String>,
    items: BTreeSet<String>,
}

impl Remarks {
    fn group(&mut self, at: &Node, message: &str, hint: &str) -> &mut Group {
        let place = (at.source.name.clone(), at.line);
        let new = Group { place: place.clone(), services: BTreeSet::new(), items: BTreeSet::new() };
        let group = self.0.entry((message.to_owned(), hint.to_owned())).or_insert(new);
        group.place = place.min(group.place.clone());
        group
    }

    /// Adds a remark about a service, or about the project if `service` is empty.
    pub(crate) fn add(&mut self, at: &Node, service: &str, message: &str, hint: &str) {
        let services = &mut self.group(at, message, hint).services;
        services.extend((!service.is_empty()).then(|| service.to_owned()));
    }

    /// Adds an item to the list that follows a message.
    pub(crate) fn add_item(&mut self, at: &Node, message: &str, item: &str, hint: &str) {
        self.group(at, message, hint).items.insert(item.to_owned());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the remarks in the order of their places.
    pub(crate) fn finish(self) -> Vec<Remark> {
        let remarks = self.0.into_iter().map(|((message, hint), group)| {
            let message = match (group.services.len(), group.items.len()) {
                (0, 0) => message,
                (0, _) => format!("{message}: {}", named(&group.items)),
                (1, _) => format!("service {}: {message}", named(&group.services)),
                _ => format!("services {}: {message}", named(&group.services)),
            };
            let (file, line) = group.place;
            let hint = (!hint.is_empty()).then(|| printable(&hint));
            Remark { file, line: (line > 0).then_some(line), message: printable(&message), hint }
        });
        let mut remarks: Vec<Remark> = remarks.collect();
        remarks.sort_by_key(|it| (it.file.clone(), it.line.unwrap_or(u32::MAX)));
        remarks
    }
}

fn named(names: &BTreeSet<String>) -> String {
    let first = list(names.iter().take(NAMED_MAX).map(String::as_str));
    match names.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Limits a text that quotes a file, and removes what would control a terminal.
fn printable(text: &str) -> String {
    text.chars().take(600).map(|it| if it.is_control() { '\u{fffd}' } else { it }).collect()
}

impl Reader<'_> {
    /// Records a reason why the project cannot run.
    pub(crate) fn refuse(&mut self, at: &Node, message: &str, hint: &str) {
        self.state.errors.add(at, &self.state.service, message, hint);
    }

    /// Records that a value is wrong, unless it lacks a required variable. Such a variable is listed as missing.
    pub(crate) fn invalid(&mut self, at: &Node, message: &str, hint: &str) {
        match &at.gap {
            Some(gap) if gap.required.is_some() => (),
            Some(gap) => {
                self.refuse(at, message, &format!("set the variable `{}` in `.env`", gap.name));
            }
            None => self.refuse(at, message, hint),
        }
    }

    /// Records a difference from Docker.
    pub(crate) fn note(&mut self, at: &Node, message: &str, hint: &str) {
        self.state.notices.add(at, &self.state.service, message, hint);
    }

    /// Records a difference from Docker that applies to a list of items.
    pub(crate) fn note_item(&mut self, at: &Node, message: &str, item: &str, hint: &str) {
        self.state.notices.add_item(at, message, item, hint);
    }

    /// Records that these keys of a block have no effect.
    pub(crate) fn unused(&mut self, block: &Node, prefix: &str, keys: &str) {
        for (key, node) in keys.split_whitespace().filter_map(|key| Some((key, block.get(key)?))) {
            self.note_item(node, "these keys have no effect", &format!("{prefix}{key}"), "");
        }
    }
}
