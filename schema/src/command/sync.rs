//! The changes of the synchronous copy of a grain.

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// A change of the synchronous copy. The owner proposes all except `Replace`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum SyncStep {
    /// Answers also wait for this copy from now on. `None` withdraws the last choice.
    Choose { node: Option<NodeId> },
    /// This copy has every acknowledged write, and is the only one for which answers wait.
    Confirm { node: NodeId },
    /// No copy can be reached. With `keeps_copy`, answers still wait for the present one.
    Interrupt { why: String, keeps_copy: bool },
    /// The leader wants to remove the copy, so the owner has to choose another one.
    Replace,
    /// The policy is not synchronous any more.
    End,
}

impl SyncStep {
    /// Returns the name of the step.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Choose { .. } => "choose",
            Self::Confirm { .. } => "confirm",
            Self::Interrupt { .. } => "interrupt",
            Self::Replace => "replace",
            Self::End => "end",
        }
    }
}
