//! Rules about the addresses of grains.

use std::collections::BTreeSet;
use std::net::IpAddr;

use scrap_schema::spec::{Cidr, GrainNetwork};

use crate::state::cluster::Cluster;

/// Addresses that no grain may reach, or that do not count as internet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReservedAddresses {
    /// Addresses of the nodes, if they are IP addresses and not names.
    pub nodes: BTreeSet<IpAddr>,
    /// Blocks from which grains get their addresses.
    pub pools: BTreeSet<Cidr>,
}

/// Returns whether a network sees the MAC address of a grain.
pub(crate) fn keeps_mac(cluster: &Cluster, requested: &GrainNetwork) -> bool {
    let default = cluster.networks.get(&requested.name).is_some_and(|it| it.network.keep_mac);
    requested.keep_mac.unwrap_or(default)
}

/// Returns the addresses of the nodes and the address blocks of grains.
#[must_use]
pub fn reserved_addresses(cluster: &Cluster) -> ReservedAddresses {
    let addresses = cluster.nodes.values().flat_map(|node| {
        [&node.addresses.api, &node.addresses.peer].into_iter().filter_map(|text| {
            text.parse::<std::net::SocketAddr>().ok().map(|address| address.ip())
        })
    });
    let networks = cluster.networks.values().flat_map(|state| {
        [state.network.v4, state.network.v6].into_iter().flatten().flat_map(|pool| pool.blocks())
    });
    ReservedAddresses { nodes: addresses.collect(), pools: networks.collect() }
}
