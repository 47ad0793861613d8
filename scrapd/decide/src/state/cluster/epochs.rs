//! Part of the replicated state: the epochs of a grain, and the failovers that began them.

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::operation::Loss;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Whether the owner of a grain has rejected its epoch (`docs/decisions/0020`). The value only advances within one
/// epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EpochRejection {
    /// The owner has not rejected the epoch.
    #[default]
    No,
    /// The owner has reported that it cannot begin the epoch. As soon as its node has applied this, it begins nothing
    /// in this epoch.
    #[serde(rename = "said")]
    Reported,
    /// The owner has applied its rejection, and nothing of the grain runs there. The leader chooses a copy again. The
    /// present data of this node is a candidate, too.
    #[serde(rename = "sure")]
    Confirmed,
}

/// Maximum number of epochs in the history of a grain.
pub(crate) const EPOCH_HISTORY_MAX: usize = 64;

/// One epoch of a grain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OwnerEpoch {
    /// The epoch.
    pub epoch: Epoch,
    /// The owner.
    pub node: NodeId,
    /// The snapshot from which the epoch started. Newer data of earlier epochs has diverged. `None`: the epoch started
    /// without data, or from the data that its owner already had, or its owner rejected it.
    pub base: Option<Snapshot>,
    /// If `base` is the last snapshot of an orphan: the newest number in its epoch that belongs to the orphan. `None`:
    /// the one before `base`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_until: Option<u64>,
    /// Whether the grain has answered in this epoch. Entries of the first version do not contain this and count as
    /// answered.
    #[serde(default = "default_true")]
    pub answered: bool,
    /// Set if the owner rejected the epoch, because it did not have the data to continue from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<RejectedEpoch>,
}

/// An epoch whose owner did not have the data to continue from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RejectedEpoch {
    /// When the rejection was committed. The owner wrote nothing later.
    pub at: Timestamp,
    /// The former base of the epoch. It counts again if another node has data of this epoch.
    pub base: Option<Snapshot>,
}

fn default_true() -> bool {
    true
}

impl OwnerEpoch {
    /// Creates the record of an epoch that begins.
    #[must_use]
    pub fn new(epoch: Epoch, node: NodeId, base: Option<Snapshot>) -> Self {
        Self { epoch, node, base, shared_until: None, answered: false, rejected: None }
    }

    /// Returns whether the epoch started from this snapshot.
    pub(crate) fn starts_from(&self, guid: Guid) -> bool {
        self.base.as_ref().is_some_and(|base| base.guid == guid)
    }
}

/// How much of the data of an epoch belongs to the present state of a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EpochLineage<'a> {
    /// All of it.
    Whole,
    /// The snapshot from which a later epoch started, and all snapshots with a lower sequence number than this one.
    Until(&'a Snapshot, u64),
    /// Nothing: the epoch was abandoned.
    Nothing,
    /// Unknown, because the history has a gap after a recovery of the cluster.
    Unknown,
}

/// A failover.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FailoverRecord {
    /// When it was committed.
    pub at: Timestamp,
    /// The old owner.
    pub from: NodeId,
    /// The new owner.
    pub to: NodeId,
    /// The epoch that it started.
    pub epoch: Epoch,
    /// The most that was lost; `None`: nothing was lost.
    pub loss: Option<Loss>,
}
