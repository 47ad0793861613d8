//! Events for operators: what happened in the cluster.
//!
//! **Invariant:** `apply` creates the events, so every node has the same ones.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use serde::{Deserialize, Serialize};

use crate::codes::{EventCode, Values};
use crate::id::{GrainId, NodeId, OperationId};
use crate::text::display_as_serialized;
use crate::time::Timestamp;

/// How important an event is.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// For information only.
    Info,
    /// An operator should check it.
    Warning,
    /// Something is down or lost.
    Critical,
}

/// Subject of an event: a fixed list, for filters.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// The cluster itself.
    Cluster,
    /// Membership, shutdown and fencing of a node.
    Node,
    /// Spec or state of a grain.
    Grain,
    /// A failover of a grain.
    Failover,
    /// Copies of grains.
    Replication,
    /// Orphans.
    Orphan,
    /// Start, progress and end of an operation.
    Operation,
    /// A policy.
    Policy,
    /// A network.
    Network,
    /// A template.
    Template,
    /// Backups, restore tests and their targets.
    Backup,
}

display_as_serialized!(Severity, Topic);

/// An event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// Log index of the entry that caused the event. All events of one entry have the same index.
    pub index: u64,
    /// Position among the events of the entry, from 0.
    pub place: u32,
    /// Time on the clock of the node that proposed the entry.
    pub at: Timestamp,
    /// Subject of the event.
    pub topic: Topic,
    /// How important the event is.
    pub severity: Severity,
    /// The grain that the event is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grain: Option<GrainId>,
    /// The node that the event is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The operation to which the event belongs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationId>,
    /// Description of the event in one sentence.
    pub message: String,
    /// What has happened, such as `node-fenced`. Newer versions add codes. Absent, like the following fields, if a node
    /// had a version before 0.1.6 at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub code: Option<EventCode>,
    /// The main object with its name at that time, such as `grains/web`. Absent for the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Further facts.
    #[serde(skip_serializing_if = "crate::is_default", default)]
    pub values: Values,
    /// The suggested action. It is not stored: the API adds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}
