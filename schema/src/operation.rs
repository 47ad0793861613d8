//! Operations: long-running tasks that operators start, with their phases, results and data loss. They are replicated,
//! so they survive the failure of any node.
//!
//! **Invariant:** operations are identified by an id.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use serde::{Deserialize, Serialize};

use crate::id::{Epoch, GrainId, Name, NodeId, OperationId};
use crate::problem::Code;
use crate::snapshot::Guid;
use crate::time::Timestamp;
use crate::unit::{Bytes, Span};

/// Task of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(tag = "kind", rename_all = "kebab-case", rename_all_fields = "camelCase")]
pub enum Work {
    /// Places a new grain on a node and starts it.
    Create {
        /// The grain.
        grain: GrainId,
    },
    /// Starts a stopped grain.
    Start {
        /// The grain.
        grain: GrainId,
    },
    /// Stops a grain and keeps it stopped.
    Stop {
        /// The grain.
        grain: GrainId,
    },
    /// Stops a grain and starts it again on the same node.
    Restart {
        /// The grain.
        grain: GrainId,
    },
    /// Moves a grain to another node without data loss.
    Migrate {
        /// The grain.
        grain: GrainId,
        /// Target node. The default is the best one.
        to: Option<NodeId>,
    },
    /// Starts a grain from a copy because its owner has failed.
    Failover {
        /// The grain.
        grain: GrainId,
        /// Target node. The default is the one with the newest copy.
        to: Option<NodeId>,
        /// Data loss that the operator accepts, instead of the limit in the policy.
        accept_loss: Option<Span>,
        /// The operator has confirmed that the old owner is off. Required if the grain runs without a lease.
        owner_is_off: bool,
    },
    /// Moves all grains off a node, and keeps new ones away.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// Takes a snapshot with a name.
    Snapshot {
        /// The grain.
        grain: GrainId,
        /// Name of the snapshot.
        name: Name,
    },
    /// Makes the data of a grain equal to one of its snapshots. The previous state is kept as a snapshot.
    Restore {
        /// The grain.
        grain: GrainId,
        /// The snapshot.
        snapshot: Guid,
        /// Whether an operator undoes the last change of an application's version. This also returns the access that
        /// the change has removed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_undo: bool,
    },
    /// Creates a new grain from the data of another one.
    Clone {
        /// The grain whose data is copied.
        from: GrainId,
        /// The snapshot that is copied. The default is the present state.
        snapshot: Option<Guid>,
        /// The new grain.
        grain: GrainId,
        /// Whether the new grain is for a test, so that it gets neither copies nor backups.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_test: bool,
    },
    /// Gives an application another version, and goes back to the previous one with its data if the new one fails.
    Update {
        /// The grain.
        grain: GrainId,
    },
    /// Creates a new grain from an orphan. The orphan stays.
    Fork {
        /// The new grain.
        grain: GrainId,
        /// The grain to which the orphan belongs.
        of: GrainId,
        /// Epoch of the orphan.
        epoch: Epoch,
        /// The node that has the orphan.
        node: NodeId,
    },
    /// Makes an orphan the present state of its grain. The previous state becomes an orphan.
    Promote {
        /// The grain.
        grain: GrainId,
        /// Epoch of the orphan.
        epoch: Epoch,
        /// The node that has the orphan.
        node: NodeId,
    },
    /// Deletes an orphan permanently.
    Discard {
        /// The grain to which the orphan belongs.
        of: GrainId,
        /// Epoch of the orphan.
        epoch: Epoch,
        /// The node that has the orphan.
        node: NodeId,
        /// Name of the operator who requested it, as the request states it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
}

impl Work {
    /// Returns the grain that the operation works on, if there is one.
    #[must_use]
    pub fn grain(&self) -> Option<GrainId> {
        match self {
            Self::Create { grain }
            | Self::Start { grain }
            | Self::Stop { grain }
            | Self::Restart { grain }
            | Self::Update { grain }
            | Self::Migrate { grain, .. }
            | Self::Failover { grain, .. }
            | Self::Snapshot { grain, .. }
            | Self::Restore { grain, .. }
            | Self::Clone { grain, .. }
            | Self::Fork { grain, .. }
            | Self::Promote { grain, .. } => Some(*grain),
            Self::Drain { .. } | Self::Discard { .. } => None,
        }
    }

    /// Returns whether the work is done as soon as the grain answers.
    #[must_use]
    pub fn only_starts(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::Start { .. } | Self::Restart { .. })
    }

    /// Returns whether the operation only changes whether a grain runs. A newer request of this kind replaces it.
    #[must_use]
    pub fn only_starts_or_stops(&self) -> bool {
        self.only_starts() || matches!(self, Self::Stop { .. })
    }

    /// Returns the phase in which an operation on an existing grain begins.
    #[must_use]
    pub fn first_phase(&self) -> Phase {
        match self {
            Self::Stop { .. } | Self::Restart { .. } => Phase::Stop,
            Self::Start { .. } => Phase::Start,
            Self::Snapshot { .. }
            | Self::Restore { .. }
            | Self::Fork { .. }
            | Self::Discard { .. } => Phase::Data,
            Self::Create { .. }
            | Self::Clone { .. }
            | Self::Promote { .. }
            | Self::Migrate { .. }
            | Self::Failover { .. }
            | Self::Update { .. }
            | Self::Drain { .. } => Phase::Prepare,
        }
    }

    /// Returns the name of the task.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Start { .. } => "start",
            Self::Stop { .. } => "stop",
            Self::Restart { .. } => "restart",
            Self::Migrate { .. } => "migrate",
            Self::Failover { .. } => "failover",
            Self::Drain { .. } => "drain",
            Self::Snapshot { .. } => "snapshot",
            Self::Restore { .. } => "restore",
            Self::Update { .. } => "update",
            Self::Clone { .. } => "clone",
            Self::Fork { .. } => "fork",
            Self::Promote { .. } => "promote",
            Self::Discard { .. } => "discard",
        }
    }
}

/// State of an operation.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum OperationState {
    /// In progress, or waiting for a reason that is shown.
    Running,
    /// Completed successfully.
    Succeeded,
    /// Failed. The summary contains the reason. Earlier steps are undone, or stay as the summary describes.
    Failed,
    /// Cancelled by an operator, and undone.
    Cancelled,
}

impl OperationState {
    /// Returns whether the operation has ended.
    #[must_use]
    pub fn is_final(self) -> bool {
        match self {
            Self::Running => false,
            Self::Succeeded | Self::Failed | Self::Cancelled => true,
        }
    }
}

/// Phase of an operation.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Checks the conditions and chooses nodes.
    Prepare,
    /// Copies data while the grain runs.
    Warm,
    /// Stops the grain and takes a snapshot of its last state.
    Stop,
    /// Copies the last state.
    Final,
    /// Starts the grain and waits until it answers.
    Start,
    /// Moves grains off a node.
    Move,
    /// Works on the data of the grain.
    Data,
    /// Cancels the operation and undoes its steps.
    Undo,
}

crate::text::display_as_serialized!(OperationState, Phase);

/// A phase that the operation has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PhaseRecord {
    /// The phase.
    pub phase: Phase,
    /// When the phase began.
    pub began: Timestamp,
}

/// Result of an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Summary {
    /// Description of the result in one sentence.
    pub message: String,
    /// Code of the problem, if the operation failed for a reason on which programs can act.
    #[serde(
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::problem::optional_known_or_internal"
    )]
    pub code: Option<Code>,
    /// Downtime of the grain: from the order to stop it until it responded again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub downtime_ms: Option<u64>,
    /// Upper limit of the data loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// Advice for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// The condition for which a stalled operation waits, according to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = Need)]
pub struct OperationBlocker {
    /// Reason in one word. It stays the same while only numbers change.
    pub kind: String,
    /// Description of the missing condition.
    pub what: String,
    /// Command that shows more.
    pub look: String,
    /// Command that cancels the operation, if this is still possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancel: Option<String>,
}

/// Data loss of a failover, as an upper limit: everything that was written in a window of time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// Everything that was written before this moment is kept.
    pub from: Timestamp,
    /// Nothing can have been written after this moment.
    pub until: Timestamp,
    /// Upper limit for the time of the lost writes. It can be shorter than the time between `from` and `until`, for
    /// example if the nodes had no power for a part of it.
    pub window_ms: u64,
    /// Time of the owner's last renewal, on the owner's clock. If the owner failed then, nothing was written later.
    /// Absent if the owner is online.
    #[serde(rename = "heard", default, skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<Timestamp>,
    /// Bytes that were written and not copied, according to the last report of the owner. More can have followed.
    /// Absent without such a report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_known_bytes: Option<Bytes>,
    /// Whether it is proven that no acknowledged write is lost. The window then contains only writes that were not
    /// acknowledged to a client, or that the grain had not made durable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_acknowledged: bool,
}

impl Loss {
    /// Describes a failover with [`Self::keeps_acknowledged`].
    pub const NONE_ACKNOWLEDGED: &str = "no acknowledged write was lost";

    /// Returns the upper limit for the time of the lost writes that clients had an answer for.
    #[must_use]
    pub fn acknowledged_ms(&self) -> u64 {
        if self.keeps_acknowledged { 0 } else { self.window_ms }
    }

    /// Returns the data loss for the case that the owner failed when it became unresponsive, as a part of a sentence.
    /// Returns `None` if this is not less than the upper limit.
    ///
    /// The leader cannot distinguish a failed owner from one that is cut off. The latter continues to write until its
    /// lease has expired.
    #[must_use]
    pub fn describe_loss_at_last_renewal(&self) -> Option<String> {
        let last_contact = self.last_contact.filter(|last_contact| *last_contact < self.until)?;
        let less = last_contact.max(self.from).since(self.from);
        let is_less = less.ms() < self.window_ms;
        is_less.then(|| {
            format!(
                "about {} if the old node failed right after its last renewal",
                less.rounded_up()
            )
        })
    }
}

/// An operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Id of the operation.
    pub id: OperationId,
    /// Its task.
    pub work: Work,
    /// Name of the target, such as a grain or a node, when the operation was requested.
    pub target: Name,
    /// Its state.
    pub state: OperationState,
    /// Phases that have started, oldest first. The last one is in progress.
    pub phases: Vec<PhaseRecord>,
    /// Whether an operator has requested to cancel it.
    pub cancel_requested: bool,
    /// When it was requested.
    pub created: Timestamp,
    /// Log index of the request.
    pub created_index: u64,
    /// When it ended.
    pub finished: Option<Timestamp>,
    /// Its result.
    pub summary: Summary,
    /// The missing condition, if the operation is stalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs: Option<OperationBlocker>,
}
