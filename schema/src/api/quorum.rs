//! Bodies about the quorum of a cluster: its voters, and the effect of losing another one.

use serde::{Deserialize, Serialize};

use super::{NodeState, UpgradeView};
use crate::id::Name;
use crate::node::NodeRole;

/// `GET /v1/cluster/quorum`: the members of the consensus, and the effect of losing another voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuorumView {
    /// Name of the cluster.
    pub name: Name,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Generation of the cluster: 0 until its first recovery. The thousands count the recoveries, and the rest is the
    /// number of the node that was recovered.
    pub generation: u64,
    /// The leader, if one is known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub leader: Option<Name>,
    /// Number of voters.
    pub voters: u32,
    /// Number of voters that are reachable. `null` if no leader is known here.
    pub answering: Option<u32>,
    /// Number of voters that must be reachable. With fewer, nothing can be changed.
    pub needed: u32,
    /// Whether a change of the voters is in progress.
    pub changing: bool,
    /// Effect of losing another voter.
    pub next_loss: String,
    /// Advice on how the cluster can tolerate more failures.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
    /// All nodes, by name.
    pub members: Vec<MemberView>,
    /// Functions that wait for the upgrade of some nodes.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub upgrades: Vec<UpgradeView>,
}

/// A node and its part in the consensus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberView {
    /// Name of the node.
    pub name: Name,
    /// Role of the node.
    pub role: NodeRole,
    /// State of the node.
    pub state: NodeState,
    /// `leader`, `voter`, `learner`, `worker`, which never votes, or `none`, which takes no part.
    pub raft: String,
    /// Number of log entries that the leader has and the node does not. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub behind: Option<u64>,
    /// Effect of losing this node now. Absent if the node is unreachable, or if the responding node is not the leader.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub if_lost: Option<String>,
    /// Version of its daemon.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub version: Option<String>,
}
