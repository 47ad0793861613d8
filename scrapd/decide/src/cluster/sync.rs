//! Part of the replicated state: the copy for which the answers of a grain wait.

use scrap_schema::api::SyncStatus;
use scrap_schema::id::NodeId;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Cluster, Grain};

/// Synchronous replication of a grain in its present epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncState {
    /// The synchronous copy: it has every acknowledged write.
    pub copy: Option<NodeId>,
    /// The copy that gets this role when it has caught up. Answers already wait for it.
    pub next: Option<NodeId>,
    /// Whether the leader wants to remove `copy`.
    pub is_leaving: bool,
    /// Set while no copy can be reached.
    pub interruption: Option<SyncInterruption>,
    /// Log index of the last change.
    pub changed: u64,
}

/// A time in which no synchronous copy can be reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncInterruption {
    /// When it was committed.
    pub since: Timestamp,
    /// The reason that the owner has reported.
    pub why: String,
}

impl SyncState {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the copies for which answers wait.
    pub fn required(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        self.copy.into_iter().chain(self.next)
    }

    /// Returns whether answers wait for the copy on this node.
    #[must_use]
    pub fn requires(&self, node: NodeId) -> bool {
        self.required().any(|required| required == node)
    }

    /// Returns whether the log names neither a copy nor an interruption.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.required().next().is_none() && self.interruption.is_none()
    }
}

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
