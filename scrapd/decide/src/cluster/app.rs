//! Part of the replicated state: which version of an application has written which of its data.
//!
//! A restore changes the files and keeps the snapshots, and a failover begins a new epoch. So the marks of all
//! snapshots only grow, and each version has written those of one or more periods.

use std::collections::BTreeSet;

use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::Version;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Grain, Orphan};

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
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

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

impl Grain {
    /// Returns the spec with the version that has written a snapshot.
    #[must_use]
    pub fn spec_for(&self, snapshot: &SnapshotName) -> GrainSpec {
        self.spec_at(mark_of(snapshot))
    }

    /// Returns the spec with the version that has written an orphan.
    #[must_use]
    pub fn spec_for_orphan(&self, orphan: &Orphan) -> GrainSpec {
        self.spec_at(self.mark_on(orphan.key.node, &orphan.head.name, orphan.shared_until))
    }

    fn spec_at(&self, mark: Mark) -> GrainSpec {
        match self.app.earlier_period(mark) {
            Some(earlier) => earlier.version.applied_to(self.spec.clone()),
            None => self.spec.clone(),
        }
    }

    /// Returns the mark of a snapshot that a node has taken. The last one of an orphan has a number of its own, but
    /// contains nothing newer than `shared_until` unless the node has owned the epoch.
    pub(crate) fn mark_on(
        &self,
        node: NodeId,
        name: &SnapshotName,
        shared_until: Option<u64>,
    ) -> Mark {
        let has_owned =
            self.epoch_history.iter().any(|it| (it.epoch, it.node) == (name.epoch, node));
        (name.epoch, shared_until.filter(|_| !has_owned).unwrap_or(name.seq))
    }

    /// Returns the snapshot from before the update to the present version, if it still exists.
    #[must_use]
    pub fn before_update(&self) -> Option<&Snapshot> {
        self.snapshots.iter().find(|it| Some(it.guid) == self.app.present.before)
    }

    /// Returns the other versions whose images the nodes keep: that of an update, and those of listed snapshots.
    pub fn kept_versions(&self) -> impl Iterator<Item = &Version> {
        let is_needed = |it: &&EarlierPeriod| it.snapshots(&self.snapshots).next().is_some();
        let earlier = self.app.earlier.iter().filter(is_needed).map(|it| &it.version);
        earlier.chain(self.app.pending.as_ref().map(|pending| &pending.version))
    }

    /// Returns the version that may have to start next: that of an update, or the one before a trial.
    #[must_use]
    pub fn next_version(&self) -> Option<&Version> {
        let before = self.before_update().filter(|_| self.app.present.on_trial);
        let earlier = || Some(&self.app.earlier_period(mark_of(&before?.name))?.version);
        self.app.pending.as_ref().map(|pending| &pending.version).or_else(earlier)
    }
}
