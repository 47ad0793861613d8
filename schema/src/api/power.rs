//! Bodies about the power supply of nodes, and about waking them.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::node::{MacAddress, PowerSupply};
use crate::unit::Span;

/// Body of `POST /v1/nodes/{name}/power`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PowerBody {
    /// The current supply of the node.
    pub supply: PowerSupply,
    /// How long the battery lasts from now, such as `20m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<Span>,
}

/// Body of `POST /v1/nodes/{name}/wake`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WakeBody {
    /// Address of the interface that wakes the machine. The default is the one that the node has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<MacAddress>,
}

/// Response of `POST /v1/nodes/{name}/wake`. The protocol has no confirmation that the packet has arrived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WakeView {
    /// The node to wake.
    pub node: Name,
    /// The address in the packet.
    pub mac: MacAddress,
    /// The node that has sent the packet to its local network.
    pub from: Name,
}
