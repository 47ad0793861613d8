//! The state of the tunnel of a grain, and the file for its VPS.
//!
//! **Invariant:** a tunnel counts as open only after a connection from the internet has arrived through it.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// How far a tunnel works.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TunnelState {
    /// The grain does not run, or the cluster is a rehearsal of a recovery.
    #[default]
    Off,
    /// The VPS has not responded yet.
    Connecting,
    /// The VPS responds. Not all ports are known to work.
    Connected,
    /// The VPS responds, and a connection has arrived at each TCP port except 25.
    Open,
    /// The VPS responds, but does not forward the connections of the node's check.
    NotForwarded,
    /// The VPS does not respond.
    Silent,
    /// The node cannot create the tunnel.
    Failed,
}
crate::text::display_as_serialized!(TunnelState);

/// A tunnel, as the owner of its grain reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TunnelReport {
    /// How far it works.
    pub state: TunnelState,
    /// The address to which the endpoint was last resolved.
    pub address: Option<SocketAddr>,
    /// Why it has failed, or the ports that are not forwarded.
    pub error: Option<String>,
}

/// The tunnel of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TunnelView {
    /// How far it works.
    pub state: TunnelState,
    /// Why it does not work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The configuration of a VPS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TunnelFile {
    /// The file for `wg-quick`, with the private key of the VPS and all grains that have this endpoint.
    pub text: String,
}
