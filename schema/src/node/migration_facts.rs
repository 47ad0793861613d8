//! Measurements of a node from which the leader forecasts the downtime of a migration.

use serde::{Deserialize, Serialize};

use crate::unit::Span;

/// What a node knows about the downtime of a migration. The durations are those of the last time on this node, since
/// the start of its daemon.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MigrationFacts {
    /// Duration of a stop, until it was verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<Span>,
    /// Duration of a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Span>,
    /// Duration of a small increment to a copy, until the copy had stored it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub increment: Option<Span>,
    /// Duration of a start, until the grain answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<Span>,
    /// Whether the node is still creating the files with which the grain can start from its copy here.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unprepared: bool,
    /// Whether the grain has moved to this node and does not run here after several attempts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub start_failed: bool,
}
