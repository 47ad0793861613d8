//! The synchronous replication of a grain, as the API shows it.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::text::display_as_serialized;
use crate::time::Timestamp;

/// Synchronous replication of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SyncView {
    /// Whether acknowledged writes are on another node.
    pub state: SyncStatus,
    /// The node with the synchronous copy.
    pub copy: Option<Name>,
    /// Since when no copy can be reached.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub since: Option<Timestamp>,
    /// Why no copy can be reached.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub why: Option<String>,
    /// Number of transfers for which responses have waited in the last minute.
    pub rounds_per_minute: u32,
    /// Median latency that these transfers have added to a response.
    pub delay_ms: u64,
    /// How long the oldest response has waited, if this is longer than `replicate.timeout`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub waiting_ms: Option<u64>,
}

/// State of the synchronous replication of a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SyncStatus {
    /// The owner chooses the first copy. Answers wait meanwhile.
    Starting,
    /// Every acknowledged write is on the synchronous copy.
    Active,
    /// No copy can be reached, and the grain answers. A failover can lose acknowledged writes.
    Suspended,
    /// No copy can be reached, and the grain does not answer after a write.
    Silent,
}

display_as_serialized!(SyncStatus);
