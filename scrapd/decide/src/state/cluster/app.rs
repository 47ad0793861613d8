//! Part of the replicated state: which version of an application has written which of its data.
//!
//! A restore changes the files and keeps the snapshots, and a failover begins a new epoch. So the marks of all
//! snapshots only grow, and each version has written those of one or more periods.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::spec::app::Version;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

/// The position of a snapshot among all snapshots of a grain: its epoch and its number.
pub(crate) type Mark = (Epoch, u64);

/// The versions and the platform of an application. The present version is that of the spec.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppState {
    /// The update that the operation of the grain performs, until its version may start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingUpdate>,
    /// The period of the present version.
    pub present: Period,
    /// Periods that have ended, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<EarlierPeriod>,
    /// The last version that was given up, until another one passes its trial.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone: Option<Undone>,
    /// Whether the grain was created empty and has never answered. Then it has no data that an update could harm.
    pub is_blank: bool,
    /// The snapshot of a restore that a failover request has interrupted. Its owner may have replaced the files
    /// already, so the restore is repeated unless a copy takes over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interrupted_restore: Option<Guid>,
    /// The architecture on which it last answered, if that has ever differed from that of the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// Whether another architecture may have written the data since the grain last answered.
    pub has_foreign_data: bool,
    /// Whether its volumes contain data of PostgreSQL. `None`: they were not checked since they were last replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_postgres: Option<bool>,
    /// The version with the access that a user has last granted, if a restore or an edit has followed the last update.
    /// No restore exceeds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted: Option<Version>,
    /// The services whose nightly update fails, with the reasons.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub update_errors: BTreeMap<String, String>,
}

/// An update whose version has not started yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PendingUpdate {
    /// The operation.
    pub operation: OperationId,
    /// The new version.
    pub version: Version,
    /// The nodes that have unpacked its images.
    pub prepared: BTreeSet<NodeId>,
    /// The last state of the present version, when the grain has stopped.
    pub before: Option<Snapshot>,
}

/// The time in which one version has the data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// It has written the snapshots after this one.
    pub after: Mark,
    /// The snapshot from which its update has started.
    pub before: Option<Guid>,
    /// Whether the version has not answered yet. No client reaches it.
    pub on_trial: bool,
}

/// A period that has ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EarlierPeriod {
    /// Its version.
    pub version: Version,
    /// Its begin.
    pub period: Period,
    /// Its last snapshot.
    pub until: Mark,
    /// When it ended.
    pub ended: Timestamp,
}

/// A version that was given up.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undone {
    /// When.
    pub at: Timestamp,
    /// Why it has failed. `None`: a user has restored older data.
    pub why: Option<String>,
    /// The digests of its images.
    pub digests: BTreeSet<String>,
}

impl AppState {
    /// Returns the period in which a snapshot was taken. `None`: it is the present one, or it is not known any more.
    pub(crate) fn earlier_period(&self, mark: Mark) -> Option<&EarlierPeriod> {
        self.earlier.iter().find(|it| it.contains(mark))
    }
}

impl EarlierPeriod {
    fn contains(&self, mark: Mark) -> bool {
        self.period.after < mark && mark <= self.until
    }

    /// Returns those of the snapshots that were taken in this period.
    pub fn snapshots<'a>(&'a self, all: &'a [Snapshot]) -> impl Iterator<Item = Guid> + 'a {
        all.iter().filter(|it| self.contains(mark_of(&it.name))).map(|it| it.guid)
    }
}

pub(crate) fn mark_of(name: &SnapshotName) -> Mark {
    (name.epoch, name.seq)
}
