//! The stage of a grain between two owners.

use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Stage of a grain between two owners.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum Stage {
    /// The grain has no owner yet.
    Unplaced,
    /// The owner runs the grain, or keeps it stopped if the spec requires that.
    #[serde(rename = "settled")]
    Stable,
    /// The grain runs while its data is copied to the next owner.
    #[serde(rename = "warming")]
    PreCopy { to: NodeId, operation: OperationId },
    /// The owner stops the grain and takes a snapshot of its last state.
    Quiescing {
        to: NodeId,
        operation: OperationId,
        /// Log index of the order to stop. A report that answers an earlier order is outdated.
        #[serde(default)]
        ordered: u64,
    },
    /// The grain is verified stopped, and `last` is its last snapshot. It waits until the next owner has this snapshot.
    Released { to: NodeId, operation: OperationId, last: Snapshot, stopping: Timestamp },
    /// The grain has its new owner and has not answered there yet.
    #[serde(rename = "landing")]
    Starting { from: NodeId, operation: OperationId, stopping: Timestamp },
    /// The owner stops the grain to start it again.
    Restarting { operation: Option<OperationId> },
    /// The owner stops the grain and restores a snapshot.
    Restoring { operation: OperationId, snapshot: Guid },
    /// The owner stops an application and takes the snapshot from which its new version starts.
    Updating { operation: OperationId },
    /// The owner creates the first dataset from the data of another grain.
    Cloning {
        operation: OperationId,
        from: GrainId,
        snapshot: Option<Guid>,
        /// The epoch of the orphan from which the data is copied; `None`: the data is copied from the grain itself.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        orphan: Option<Epoch>,
    },
}

impl Stage {
    /// Returns the operation to which this stage belongs.
    #[must_use]
    pub fn operation(&self) -> Option<OperationId> {
        match self {
            Self::Unplaced | Self::Stable => None,
            Self::PreCopy { operation, .. }
            | Self::Quiescing { operation, .. }
            | Self::Released { operation, .. }
            | Self::Starting { operation, .. }
            | Self::Restoring { operation, .. }
            | Self::Updating { operation }
            | Self::Cloning { operation, .. } => Some(*operation),
            Self::Restarting { operation } => *operation,
        }
    }

    /// Returns whether the grain is moving to another owner.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        match self {
            Self::PreCopy { .. }
            | Self::Quiescing { .. }
            | Self::Released { .. }
            | Self::Starting { .. } => true,
            Self::Unplaced
            | Self::Stable
            | Self::Restarting { .. }
            | Self::Restoring { .. }
            | Self::Updating { .. }
            | Self::Cloning { .. } => false,
        }
    }

    /// Returns the node to which the grain is moving, until this node is the owner.
    #[must_use]
    pub fn next_owner(&self) -> Option<NodeId> {
        match self {
            Self::PreCopy { to, .. } | Self::Quiescing { to, .. } | Self::Released { to, .. } => {
                Some(*to)
            }
            Self::Unplaced
            | Self::Stable
            | Self::Starting { .. }
            | Self::Restarting { .. }
            | Self::Restoring { .. }
            | Self::Updating { .. }
            | Self::Cloning { .. } => None,
        }
    }

    /// Returns the node that gets the final increment, while the grain is stopped for it.
    #[must_use]
    pub fn final_increment_to(&self) -> Option<NodeId> {
        match self {
            Self::Quiescing { to, .. } | Self::Released { to, .. } => Some(*to),
            Self::Unplaced
            | Self::Stable
            | Self::PreCopy { .. }
            | Self::Starting { .. }
            | Self::Restarting { .. }
            | Self::Restoring { .. }
            | Self::Updating { .. }
            | Self::Cloning { .. } => None,
        }
    }

    /// Returns whether the owner may run the grain.
    #[must_use]
    pub fn allows_running(&self) -> bool {
        match self {
            Self::Stable | Self::PreCopy { .. } | Self::Starting { .. } => true,
            Self::Unplaced
            | Self::Quiescing { .. }
            | Self::Released { .. }
            | Self::Restarting { .. }
            | Self::Restoring { .. }
            | Self::Updating { .. }
            | Self::Cloning { .. } => false,
        }
    }

    /// Returns whether only the operation may take a snapshot, because it needs the last one.
    #[must_use]
    pub fn reserves_snapshots(&self) -> bool {
        match self {
            Self::Quiescing { .. }
            | Self::Released { .. }
            | Self::Restoring { .. }
            | Self::Updating { .. } => true,
            Self::Unplaced
            | Self::Stable
            | Self::PreCopy { .. }
            | Self::Starting { .. }
            | Self::Restarting { .. }
            | Self::Cloning { .. } => false,
        }
    }
}
