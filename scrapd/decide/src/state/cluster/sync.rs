//! Part of the replicated state: the copy for which the answers of a grain wait.

use scrap_schema::id::NodeId;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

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
