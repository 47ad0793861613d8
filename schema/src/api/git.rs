//! What the cluster remembers about the git branch that it follows.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The result of the last commit that `scrapctl cluster follow` has read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct GitReport {
    /// Id of the commit. Empty if the cluster follows no branch.
    pub commit: String,
    /// The errors by their subject, such as `grains/web`.
    pub failed: BTreeMap<String, String>,
    /// The reasons of the updates that were undone, by their subject.
    pub undone: BTreeMap<String, String>,
    /// Other differences between the commit and the cluster.
    pub notes: Vec<String>,
    /// Whether an error is temporary, so that the client reads the commit again.
    pub retry: bool,
    /// Hashes with which the client detects what the next commit changes.
    pub hashes: BTreeMap<String, String>,
    /// The directory that the project of each grain has last had.
    pub directories: BTreeMap<String, String>,
}

impl GitReport {
    /// The kind of the object that stores the report. It has no manifest.
    pub const KIND: &str = "GitReport";

    /// Returns the name of the commit in messages.
    #[must_use]
    pub fn title(&self) -> String {
        format!("commit {:.8}", self.commit)
    }

    /// Returns the result as a sentence.
    #[must_use]
    pub fn summary(&self) -> String {
        let subjects: Vec<&str> =
            self.failed.keys().chain(self.undone.keys()).map(String::as_str).collect();
        match subjects.is_empty() {
            true => format!("{} is applied", self.title()),
            false => format!("{} has failed for {}", self.title(), subjects.join(", ")),
        }
    }
}
