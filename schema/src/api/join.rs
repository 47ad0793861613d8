//! The request with which a machine joins a cluster, and its response.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::{Name, NodeId};
use crate::node::{Addresses, NodeFacts, NodeRole};
use crate::spec::Labels;

/// Body of `POST /v1/nodes`: the request of a machine to join the cluster, with an invitation as its token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct JoinBody {
    /// Name of the new node.
    pub name: Name,
    /// Role of the new node.
    pub role: NodeRole,
    /// Labels of the new node.
    pub labels: Labels,
    /// Addresses on which it listens.
    pub addresses: Addresses,
    /// Facts about the machine.
    pub facts: NodeFacts,
    /// Request for its certificate (PKCS #10, PEM).
    pub request: String,
}

/// Response to a join request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Joined {
    /// Id of the new node.
    pub node: NodeId,
    /// Name of the cluster.
    pub cluster: Name,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Generation of the cluster: 0 until its first recovery. The thousands count the recoveries, and the rest is the
    /// number of the node that was recovered.
    #[serde(default)]
    pub generation: u64,
    /// Certificate of the new node (PEM).
    pub certificate: String,
    /// Certificates of the cluster's CA, with which the node verifies other nodes (PEM).
    pub authority: String,
    /// Addresses of all nodes.
    pub members: BTreeMap<NodeId, Addresses>,
    /// Storage backend of the responding node: `dir` or `zfs`. Absent if it stores no data.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub storage: Option<String>,
}
