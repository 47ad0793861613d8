//! Backups, as the catalog in the replicated state describes them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::snapshot::Guid;
use crate::time::Timestamp;
use crate::unit::Bytes;

/// One backup of a grain on a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Identity of the backup: the guid of the snapshot from which it was made.
    pub id: Guid,
    /// The backup contains everything that was written before this time.
    pub time: Timestamp,
    /// Its name on the target: the id of a snapshot of restic, or the name of a ZFS snapshot.
    pub location: String,
    /// The removable disk that contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Name>,
    /// Size of its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// Amount of data that was new to the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<Bytes>,
    /// Why the backup may be incomplete. A backup without a warning is a good one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Why work on a target has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupError {
    /// What has failed, and why.
    pub what: String,
    /// Advice for the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl BackupError {
    /// Creates an error without a hint.
    #[must_use]
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), hint: None }
    }

    /// Adds a hint.
    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; hint: {hint}"))
    }
}

impl std::error::Error for BackupError {}

/// Work on a target that has failed, and has not succeeded since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupFailure {
    /// The error of the last attempt.
    pub error: BackupError,
    /// When the first attempt failed.
    pub since: Timestamp,
    /// Number of attempts that have failed.
    pub attempts: u32,
    /// The earliest time of the next attempt.
    pub retry_at: Timestamp,
}

/// A successful restore test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreTest {
    /// When it ended.
    pub at: Timestamp,
    /// The backup that was restored.
    pub backup: Guid,
    /// Time from the beginning of the restore until the copy answered.
    pub duration_ms: u64,
    /// Whether the copy was started. A grain of the template `process` is not, because it cannot be isolated.
    pub started: bool,
}
