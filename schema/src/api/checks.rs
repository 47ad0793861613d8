//! The results of `scrapctl doctor` for one node.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// What a node has found out about its machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeChecks {
    /// The release of its kernel.
    pub kernel: String,
    /// The time of its clock when the checks had ended.
    pub time: Timestamp,
    /// The checks that apply to its role and its backends.
    pub checks: Vec<CheckView>,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CheckView {
    /// What was checked, such as `zfs`, `cgroups`, `programs`, `clock`, `watchdog` or `ports`.
    pub topic: String,
    /// The verdict.
    pub result: CheckResult,
    /// What was found.
    pub message: String,
    /// The remedy. Absent if the check has passed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}

/// The verdict of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CheckResult {
    /// The check has passed.
    Ok,
    /// Nothing is wrong, but something optional is not set up, or could not be checked.
    Note,
    /// The node works, with a limit or a risk.
    Warning,
    /// The node cannot do a part of its work.
    Failed,
}

impl CheckResult {
    /// Returns the word for people.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Failed => "FAILED",
        }
    }

    /// Returns a check with this verdict and its remedy.
    pub fn check(
        self,
        topic: &str,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> CheckView {
        CheckView { result: self, hint: Some(hint.into()), ..CheckView::ok(topic, message) }
    }
}

impl CheckView {
    /// Returns a check that has passed.
    pub fn ok(topic: &str, message: impl Into<String>) -> Self {
        let (topic, message) = (topic.to_owned(), message.into());
        Self { topic, result: CheckResult::Ok, message, hint: None }
    }
}

impl std::fmt::Display for CheckView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:<9}{:<10}{}", self.result.word(), self.topic, self.message)
    }
}
