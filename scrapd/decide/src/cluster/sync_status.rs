//! Derives the state of the synchronous replication of a grain from the log and from its policy.

use scrap_schema::api::SyncStatus;

use super::{Cluster, Grain};

impl Cluster {
    /// Returns the state of the synchronous replication; `None`: the answers of the grain wait for nothing. Only a log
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

    /// Describes the synchronous replication of a grain in a sentence.
    pub(crate) fn describe_sync(&self, grain: &Grain) -> String {
        let name = &grain.name;
        let why = grain.sync.interruption.as_ref().map_or("", |it| &it.why);
        match (self.sync_status(grain), grain.sync.copy) {
            (Some(SyncStatus::Active), Some(copy)) => {
                format!(
                    "grain {name} answers only when node {} has its writes",
                    self.node_name(copy)
                )
            }
            (Some(SyncStatus::Suspended), _) => format!(
                "grain {name} answers without a synchronous copy, so a failover can lose acknowledged writes: {why}"
            ),
            (Some(SyncStatus::Silent), _) => {
                format!("grain {name} does not answer until another node has its writes: {why}")
            }
            (Some(SyncStatus::Starting | SyncStatus::Active) | None, _) => {
                format!("grain {name} has no synchronous copy yet")
            }
        }
    }
}
