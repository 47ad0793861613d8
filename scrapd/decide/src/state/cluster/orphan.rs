//! Part of the replicated state: diverged data that nodes have preserved.

use scrap_schema::id::{Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use serde::{Deserialize, Serialize};

/// Identifies an orphan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OrphanKey {
    /// The grain.
    pub grain: GrainId,
    /// The epoch of the orphan; usually the one in which its data was written.
    pub epoch: Epoch,
    /// The node that has it.
    pub node: NodeId,
}

/// Diverged data that a node has preserved.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Orphan {
    /// Key.
    pub key: OrphanKey,
    /// Its last snapshot.
    pub head: Snapshot,
    /// Number of its newest snapshot in the epoch of `head` that other data can contain, too. `None`: the one before
    /// `head`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_until: Option<u64>,
    /// When the grain had verifiably stopped on this node, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<Timestamp>,
    /// The newest snapshot that it has in common with the grain.
    pub base: Option<Guid>,
    /// Approximate size of the data that only the orphan has.
    pub newer: Bytes,
    /// Space that it uses.
    pub used: Bytes,
    /// When its node reported it.
    pub kept: Timestamp,
    /// Former name of its node, if the node is not a member any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_on: Option<Name>,
    /// The operation that discards it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discard: Option<OperationId>,
}

impl Orphan {
    /// Returns the time after which nothing can have been written to the orphan, by the clock of its node. The last
    /// snapshot alone is not sufficient: it is taken when the node is back, which may be days later.
    #[must_use]
    pub fn written_until(&self) -> Timestamp {
        self.stopped.map_or(self.head.created, |stopped| stopped.min(self.head.created))
    }
}
