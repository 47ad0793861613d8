//! A log entry, and the key by which its repetitions are recognized.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::time::Timestamp;

/// One log entry: a command, the client that requested it, and the time. The proposer sets the time and all ids,
/// because `apply` must return the same result on every node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Wall-clock time of the proposer.
    pub at: Timestamp,
    /// Idempotency key of the request. A repeated request has no further effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<IdempotencyKey>,
    /// The client that requested the change. `None` for a change that the cluster makes by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The change.
    pub command: Command,
}

impl Proposal {
    /// Creates a proposal for a change that the cluster makes by itself.
    #[must_use]
    pub fn own(at: Timestamp, command: Command) -> Self {
        Self { at, key: None, by: None, command }
    }
}

/// Identifies the repetitions of one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The text of the `Idempotency-Key` header.
    pub key: String,
    /// Hash of method, path and body. Another request with the same key is rejected.
    pub fingerprint: String,
}
