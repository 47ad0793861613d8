//! The description of a machine in the commands that add a node.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::node::{Addresses, NodeFacts, NodeRole};
use crate::spec::Labels;

/// A machine that becomes a node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewNode {
    /// Name of the node.
    pub name: Name,
    /// Role of the node.
    pub role: NodeRole,
    /// Labels of the node.
    pub labels: Labels,
    /// Addresses on which the node listens.
    pub addresses: Addresses,
    /// Facts about the machine.
    pub facts: NodeFacts,
}
