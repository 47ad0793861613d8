//! What a node reports about the synchronous replication of a grain.

use serde::{Deserialize, Serialize};

use crate::id::Epoch;

/// The part of a node in the synchronous replication of a grain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncReport {
    /// For the synchronous copy: the report was made after the owner had verifiably stopped the grain. Contains the
    /// epoch, and the log index at which the owner had registered.
    pub after_stop: Option<(Epoch, u64)>,
    /// For the owner: how often a round has released answers in the last minute.
    pub rounds_per_minute: u32,
    /// For the owner: the median of the longest wait in these rounds.
    pub delay_ms: u64,
    /// For the owner: for how long the oldest answer has waited.
    pub waiting_secs: u64,
}
