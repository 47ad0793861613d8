//! The packets that a grain has sent although its `egress` does not allow them.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// Packets that the `egress` of a grain has dropped since it was started on its node. The count can begin again when
/// `scrapd` restarts there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EgressDrops {
    /// Number of packets.
    pub packets: u64,
    /// The last five destinations, newest first.
    pub destinations: Vec<DroppedDestination>,
}

/// Destination of a dropped packet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DroppedDestination {
    /// The IP address.
    #[schema(value_type = String)]
    pub address: IpAddr,
    /// `tcp`, `udp`, `icmp`, or the number of another protocol.
    pub protocol: String,
    /// The port, for TCP and UDP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl fmt::Display for DroppedDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, protocol, port } = self;
        match port {
            Some(port) => write!(f, "{}/{protocol}", SocketAddr::new(*address, *port)),
            None => write!(f, "{address}/{protocol}"),
        }
    }
}
