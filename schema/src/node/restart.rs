//! Restarts of a grain by its node that no operator has requested.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The last time that a node started a grain again by itself, for example after a power failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeRestart {
    /// When the grain was started again.
    pub at: Timestamp,
    /// Why it had ended.
    pub why: String,
    /// Number of such restarts since the grain was started on request or has moved, without those by health checks.
    pub count: u32,
}
