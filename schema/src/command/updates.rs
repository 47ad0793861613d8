//! The steps of an update of an application.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::{NodeId, OperationId};
use crate::snapshot::{Guid, Snapshot};

/// A step of an update. The last one is the ordinary `GrainStarted` of the new version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum UpdateStep {
    /// A node reports that it has unpacked the new images.
    Prepared { operation: OperationId, node: NodeId },
    /// The owner or the leader ends the update before the new version has started.
    Abort { operation: OperationId, why: String },
    /// The leader orders the owner to stop the grain and to take a snapshot.
    Stop { operation: OperationId },
    /// The owner reports this snapshot.
    Stopped { operation: OperationId, before: Snapshot },
    /// The leader lets the new version start with closed ports.
    Try { operation: OperationId },
    /// The owner or the leader ends a trial: the data and the version of the snapshot `before` return.
    Undo {
        before: Guid,
        why: String,
        /// As in `GrainLeaseEnabled`.
        seen: Option<u64>,
    },
    /// The leader has checked the registries for a nightly update. `errors` has the services that it cannot update,
    /// with the reasons.
    Checked { errors: BTreeMap<String, String> },
}

impl UpdateStep {
    /// Returns the name of the step.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Prepared { .. } => "prepared",
            Self::Abort { .. } => "abort",
            Self::Stop { .. } => "stop",
            Self::Stopped { .. } => "stopped",
            Self::Try { .. } => "try",
            Self::Undo { .. } => "undo",
            Self::Checked { .. } => "checked",
        }
    }
}
