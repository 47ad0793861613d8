//! Derives from the state which tunnels exist, and which of their ports are open.
//!
//! **Invariant:** a rehearsal of a recovery has no tunnels. It has the keys of the original cluster, and would take
//! over its public traffic.

use scrap_schema::spec::{Endpoint, Tunnel, TunnelPort};

use crate::state::cluster::{Cluster, Grain};
use crate::state::rules::{has_closed_ports, is_trial};

/// Returns the tunnel that the owner of a grain has to connect.
#[must_use]
pub fn active_tunnel<'a>(cluster: &Cluster, grain: &'a Grain) -> Option<&'a Tunnel> {
    grain.program().tunnel.as_ref().filter(|_| !is_trial(cluster))
}

/// Returns the ports that clients can reach through the tunnel of a grain now.
#[must_use]
pub fn open_ports(grain: &Grain) -> &[TunnelPort] {
    grain.program().tunnel.as_ref().filter(|_| !has_closed_ports(grain)).map_or(&[], |it| &it.ports)
}

/// Returns the grains outside of the trash that have a tunnel.
pub(crate) fn tunnels(cluster: &Cluster) -> impl Iterator<Item = (&Grain, &Tunnel)> {
    cluster.live_grains().filter_map(|grain| Some((grain, grain.program().tunnel.as_ref()?)))
}

/// Returns the grains with a tunnel to this endpoint.
pub fn tunnels_to<'a>(
    cluster: &'a Cluster,
    endpoint: &Endpoint,
) -> impl Iterator<Item = (&'a Grain, &'a Tunnel)> {
    tunnels(cluster).filter(move |(_, tunnel)| tunnel.endpoint == *endpoint)
}
