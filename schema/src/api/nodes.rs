//! The view of a node.

use serde::{Deserialize, Serialize};

use super::{GrainUsage, MetadataView};
use crate::fence::ConfirmedBy;
use crate::id::Name;
use crate::node::{
    Addresses, Battery, DiskFacts, NodeEncryption, NodeFacts, NodeRole, NodeUsage, PoolFacts,
};
use crate::spec::NodeSpec;

/// A node, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `Node`.
    pub kind: String,
    /// Name, id and labels.
    pub metadata: MetadataView,
    /// Desired state.
    pub spec: NodeSpec,
    /// Current state.
    pub status: NodeStatus,
}

/// State of a node in one word. `scrapctl` shows `away` as `shut-down`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// Its lease is renewed.
    Online,
    /// It is unresponsive, and the countdown is running.
    Suspect,
    /// It is fenced: no grain that needs the lease runs there any more.
    Fenced,
    /// It has shut down cleanly, or has never registered.
    #[serde(rename = "away")]
    ShutDown,
}

/// A pool of a node that stores only volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct VolumePoolView {
    /// Its name under `[pools]` in the configuration of the node.
    pub name: Name,
    /// The dataset that contains those of SCRAP.
    pub dataset: String,
    /// Its state.
    pub storage: PoolFacts,
    /// The volumes that it stores, including copies.
    pub volumes: Vec<Name>,
}

/// Current state of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// State in one word.
    pub state: NodeState,
    /// Role of the node.
    pub role: NodeRole,
    /// `leader`, `voter`, `learner`, or `worker`, which never votes.
    pub raft: String,
    /// Addresses on which the node listens.
    pub addresses: Addresses,
    /// Facts about the machine.
    pub facts: NodeFacts,
    /// Resource usage. `null` if the node is not online, or if the leader has no report of it yet.
    pub usage: Option<NodeUsage>,
    /// State of the storage. Absent if the leader has no report of the node yet.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pool: Option<PoolFacts>,
    /// The pools that the node has for volumes, besides the one in `pool`.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub pools: Vec<VolumePoolView>,
    /// The disks of the pools and of the system. Only nodes with ZFS report them.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub disks: Vec<DiskFacts>,
    /// Its encryption at rest. Absent if the node has no disk key, or the leader has no report of it yet.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub encryption: Option<NodeEncryption>,
    /// Problems of the grain network.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub network: Vec<String>,
    /// Why the node cannot start grains. Absent if its runtime can.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub runtime: Option<String>,
    /// Whether the node can run grains with `replicate.mode: sync` now.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub can_sync: bool,
    /// Resources that its grains reserve.
    pub reserved: GrainUsage,
    /// Milliseconds since the leader received the last renewal of the node.
    pub silent_ms: Option<u64>,
    /// The operator or program that has confirmed that the node is off. Absent without a confirmation.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub off: Option<ConfirmedBy>,
    /// Whether the node is being drained, or is drained and stays so until `undrain`.
    pub draining: bool,
    /// The battery on which the node runs. Absent while it has mains power.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub battery: Option<Battery>,
    /// For a node with a low battery: the grains that have to move, or to stop and send their last state, before the
    /// node should shut down.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub shutdown_waits_for: Vec<Name>,
    /// Grains that the node owns.
    pub grains: Vec<Name>,
    /// Volumes that the node owns.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub volumes: Vec<Name>,
    /// Grains and volumes of which the node keeps copies.
    pub copies: Vec<Name>,
    /// Its devices, as it has last reported them.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub devices: Vec<super::NodeDeviceView>,
    /// The names of the directories that it offers to grains.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub directories: Vec<Name>,
    /// Why its containers cannot write to volumes. Absent if they can.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub cannot_write_volumes: Option<String>,
}
