//! Results of commands, which are also stored for requests with an idempotency key.

use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::state::refusal::Refusal;

/// The result of an applied command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum Outcome {
    /// The command had its effect.
    Done,
    /// The state already was as requested; nothing changed.
    Unchanged,
    /// The node with this id was added, or existed already.
    Node { node: NodeId },
    /// The grain was created or changed.
    Grain { grain: GrainId, operation: Option<OperationId> },
    /// The operation that was started or cancelled.
    Operation { operation: OperationId },
    /// A set of objects was applied.
    Items { items: Vec<scrap_schema::api::ApplyResult> },
}

/// The response to a request with an idempotency key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IdempotentResponse {
    /// Hash of the request.
    pub fingerprint: String,
    /// When the request was applied.
    pub at: Timestamp,
    /// Log index of the request.
    pub index: u64,
    /// The response.
    pub outcome: Result<Outcome, Refusal>,
}
