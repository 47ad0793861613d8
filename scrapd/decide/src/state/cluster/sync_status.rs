//! Derives the state of the synchronous replication of a grain from the log and from its policy.

use scrap_schema::api::SyncStatus;

use super::{Cluster, Grain};

impl Cluster {
    /// Returns the state of the synchronous replication; `None`: no answer waits for this dataset. Only a log
    /// entry ends it, also after a change of the policy.
    #[must_use]
    pub fn sync_status(&self, grain: &Grain) -> Option<SyncStatus> {
        let (sync, policy) = (&grain.sync, self.policy_of(grain));
        // The copy of a restore test has no clients and no copies.
        if sync.is_empty() && (!policy.replicate.is_sync() || grain.backups.is_test) {
            return None;
        }
        Some(match (sync.copy, &sync.interruption) {
            (None, None) => SyncStatus::Starting,
            (Some(_), None) => SyncStatus::Active,
            (None, Some(_)) if policy.replicate.continues_without_copy() => SyncStatus::Suspended,
            (_, Some(_)) => SyncStatus::Silent,
        })
    }

    /// Returns for whose copies the answers of a grain wait: the grain itself, and the volumes to which it writes.
    pub fn awaited_by<'a>(&'a self, grain: &'a Grain) -> impl Iterator<Item = &'a Grain> {
        // A stopped grain can be on another node than its volumes.
        let counts =
            |it: &&Grain| it.owner == grain.owner || grain.is_wanted() || grain.started.is_some();
        let all = [grain].into_iter().chain(self.written_volumes(grain).filter(counts));
        all.filter(|it| self.sync_status(it).is_some())
    }

    /// Returns whether the answers of a grain wait for any copy.
    #[must_use]
    pub fn is_gated(&self, grain: &Grain) -> bool {
        self.awaited_by(grain).next().is_some()
    }

    /// Returns the grain or its volume, if the lack of a copy of it keeps the grain from answering.
    #[must_use]
    pub fn silenced_by<'a>(&'a self, grain: &'a Grain) -> Option<&'a Grain> {
        self.awaited_by(grain).find(|it| self.sync_status(it) == Some(SyncStatus::Silent))
    }

    /// Describes the synchronous replication of a grain in a sentence.
    pub(crate) fn describe_sync(&self, grain: &Grain) -> String {
        let title = grain.title();
        let who = if grain.is_volume() {
            format!("a grain that writes to {title}")
        } else {
            title.clone()
        };
        let why = grain.sync.interruption.as_ref().map_or("", |it| &it.why);
        match (self.sync_status(grain), grain.sync.copy) {
            (Some(SyncStatus::Active), Some(copy)) => {
                format!("{who} answers only when node {} has its writes", self.node_name(copy))
            }
            (Some(SyncStatus::Suspended), _) => format!(
                "{who} answers without a synchronous copy, so a failover can lose acknowledged writes: {why}"
            ),
            (Some(SyncStatus::Silent), _) => {
                format!("{who} does not answer until another node has its writes: {why}")
            }
            (Some(SyncStatus::Starting | SyncStatus::Active) | None, _) => {
                format!("{title} has no synchronous copy yet")
            }
        }
    }
}
