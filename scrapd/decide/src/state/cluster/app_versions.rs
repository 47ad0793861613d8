//! Finds the versions of an application: the one that has written some data, and those that it may need again.

use scrap_schema::id::NodeId;
use scrap_schema::snapshot::{Snapshot, SnapshotName};
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::{Version, Withheld};

use super::app::{EarlierPeriod, Mark, mark_of};
use super::grain::Grain;
use super::orphan::Orphan;

impl Grain {
    /// Returns the spec with the version that has written a snapshot.
    #[must_use]
    pub fn spec_for(&self, snapshot: &SnapshotName) -> GrainSpec {
        self.spec_at(mark_of(snapshot))
    }

    /// Returns whether it is still recorded which version has written a snapshot.
    #[must_use]
    pub fn knows_version_of(&self, snapshot: &SnapshotName) -> bool {
        let mark = mark_of(snapshot);
        self.app.earlier.is_empty()
            || mark > self.app.present.after
            || self.app.earlier_period(mark).is_some()
    }

    /// Returns the spec with the version that has written an orphan.
    #[must_use]
    pub fn spec_for_orphan(&self, orphan: &Orphan) -> GrainSpec {
        self.spec_at(self.mark_on(orphan.key.node, &orphan.head.name, orphan.shared_until))
    }

    /// Returns the version that the restore of a snapshot selects, unless that is the present one.
    #[must_use]
    pub fn restored_version(
        &self,
        snapshot: &SnapshotName,
        is_undo: bool,
    ) -> Option<(Version, Withheld)> {
        Some(self.permitted(&self.app.earlier_period(mark_of(snapshot))?.version, is_undo))
    }

    /// Returns whether a snapshot has the last state before the present version, so that its restore undoes one change.
    #[must_use]
    pub fn precedes_version(&self, snapshot: &SnapshotName) -> bool {
        self.spec.app().is_some() && mark_of(snapshot) == self.app.present.after
    }

    /// Returns an earlier version without the access that was removed since. The undo of a change also returns what
    /// this change has removed, unless a restore or an edit has followed it.
    pub(crate) fn permitted(&self, version: &Version, is_undo: bool) -> (Version, Withheld) {
        match &self.app.granted {
            None if is_undo => version.without_removed_volumes(&self.spec),
            None => version.within(&self.spec),
            Some(granted) => version.within(&granted.applied_to(self.spec.clone())),
        }
    }

    /// Returns the spec with an earlier version, and without the access that was removed since.
    pub(crate) fn spec_with(&self, version: &Version) -> GrainSpec {
        self.permitted(version, false).0.applied_to(self.spec.clone())
    }

    fn spec_at(&self, mark: Mark) -> GrainSpec {
        match self.app.earlier_period(mark) {
            Some(earlier) => self.spec_with(&earlier.version),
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

    /// Returns whether the present version follows the one that has waited for the first data.
    #[must_use]
    pub fn has_just_received_data(&self) -> bool {
        let before = self.before_update().and_then(|it| self.app.earlier_period(mark_of(&it.name)));
        before.is_some_and(|it| it.version.incoming.is_some())
    }

    /// Returns whether its services have to stay up for a while before its ports open. The first data of an application
    /// meet no new version, so it is enough that the checks of all services pass once.
    #[must_use]
    pub fn has_long_trial(&self) -> bool {
        let mut services = self.spec.app().into_iter().flat_map(|app| app.services.values());
        self.app.present.on_trial
            && self.spec.incoming().is_none()
            && !(self.has_just_received_data() && services.all(|it| it.is_checked()))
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
