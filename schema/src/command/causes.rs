//! Why a grain gets an owner, and what health checks restart.

use serde::{Deserialize, Serialize};

use crate::id::{GrainId, OperationId};
use crate::operation::Loss;

/// What a node restarts because health checks keep failing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartTarget {
    /// A service in the container.
    Service(String),
    /// The whole grain.
    Grain,
}

/// Why a grain gets an owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "why", rename_all = "kebab-case")]
pub enum AssignCause {
    /// The grain is new.
    Place,
    /// The old owner has released the grain, and the new owner has its last state.
    Migrate {
        /// The operation that moves the grain.
        operation: OperationId,
    },
    /// The old owner does not run the grain any more: it is fenced, has shut down, or has rejected its epoch.
    Failover {
        /// Upper limit of the data loss. `None` if the old owner itself continues the grain.
        loss: Option<Loss>,
    },
    /// An operator promotes an orphan on the new owner to the present state of the grain.
    Promote {
        /// The operation that promotes the orphan.
        operation: OperationId,
    },
}

/// The end of a process of a grain that nothing has requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// The grain.
    pub grain: GrainId,
    /// How its program has ended. `None`: another process was killed, and the program still runs.
    pub exit: Option<String>,
    /// Whether the kernel has killed a process for lack of memory.
    pub out_of_memory: bool,
}
