//! Backups, as the catalog in the replicated state describes them. Also contains the failures of jobs, the results of
//! restore tests and verifications, and the origin of a recovered cluster.
//!
//! **Invariant:** a backup is identified by the guid of its snapshot.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::{ClusterId, InvalidId, Name};
use crate::image::PinnedImage;
use crate::snapshot::Guid;
use crate::spec::GrainSpec;
use crate::text::as_text;
use crate::time::Timestamp;
use crate::unit::{Bytes, Span};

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
    /// Its place among the backups of its grain, if an earlier one has a later time because a clock was wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sorts_as: Option<Timestamp>,
    /// How long it stays, whatever the `keep` settings of its policy are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    /// Whether another cluster has made it, from which this one was recovered. Such a backup never expires.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inherited: bool,
    /// For an application: the image with which each service has written the data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, PinnedImage>,
}

impl Backup {
    /// Creates a good backup of this cluster, whose size is unknown.
    #[must_use]
    pub fn new(id: Guid, time: Timestamp, location: String) -> Self {
        Self {
            id,
            time,
            location,
            disk: None,
            size: None,
            added: None,
            warning: None,
            sorts_as: None,
            keep: None,
            inherited: false,
            images: BTreeMap::new(),
        }
    }

    /// Returns a spec whose services have the images that wrote this backup. Other services keep theirs.
    #[must_use]
    pub fn with_own_images(&self, mut spec: GrainSpec) -> GrainSpec {
        for (name, service) in spec.app_mut().into_iter().flat_map(|app| &mut app.services) {
            if let Some(PinnedImage { image, digest }) = self.images.get(name) {
                (service.image, service.digest) = (image.clone(), Some(digest.to_string()));
            }
        }
        spec
    }

    /// Returns the key that sorts the backups of a grain in the order in which they were made.
    #[must_use]
    pub fn order(&self) -> Timestamp {
        self.sorts_as.unwrap_or(self.time)
    }

    /// Returns whether `keep` protects the backup at this time.
    #[must_use]
    pub fn is_kept(&self, now: Timestamp) -> bool {
        match self.keep {
            Some(Keep::Forever) => true,
            Some(Keep::For(span)) => now < self.time + span,
            None => false,
        }
    }
}

/// How long a backup is exempt from pruning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// Until an operator deletes it.
    Forever,
    /// Until it has this age.
    For(Span),
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forever => f.write_str("forever"),
            Self::For(span) => span.fmt(f),
        }
    }
}

impl FromStr for Keep {
    type Err = InvalidId;
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        if text == "forever" {
            return Ok(Self::Forever);
        }
        let reason = "write `forever`, or an age such as `30d`";
        text.parse()
            .map(Self::For)
            .map_err(|_| InvalidId::new(text, "a time to keep a backup", reason))
    }
}

as_text!(Keep as "BackupKeep", "`forever`, or the age until which a backup is not pruned.", "30d");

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
    /// Time from the beginning of the restore until the copy responded.
    pub duration_ms: u64,
    /// Whether the copy was started. A grain of the template `process` is not, because it cannot be isolated.
    pub started: bool,
}

/// The results of the verifications of a target, or of one of its removable disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Verification {
    /// The removable disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Name>,
    /// When the last verification ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// Number of verifications that have read a part of the data. Each reads the next part.
    pub parts: u32,
    /// The damage that was found. Only a verification of all data clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<BackupError>,
    /// Why verifications cannot run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<BackupFailure>,
    /// Whether the server has deleted a test snapshot, although the target has `appendOnly`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub erasable: bool,
}

/// The cluster from whose backups a cluster was recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The earlier cluster.
    pub cluster: ClusterId,
    /// When the recovery began.
    pub at: Timestamp,
    /// The relation of the new cluster to the earlier one.
    pub relation: Relation,
    /// Whether the recovery has created all objects.
    pub is_complete: bool,
}

/// The relation of a recovered cluster to its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Relation {
    /// It replaces a cluster that did not answer.
    Replacement,
    /// It runs beside a cluster that still answered. No recovery prefers its backups to those of that cluster.
    Duplicate,
    /// It only tries the recovery, and writes to no target.
    Rehearsal,
}
