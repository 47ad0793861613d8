//! Checks whether a node has the networks and the tunnel of a grain.

use scrap_schema::spec::GrainSpec;

use super::unfit::Unfit;
use crate::state::cluster::{Cluster, Node};

/// Returns what the node lacks for the networks of a grain.
pub(super) fn lacks_network(cluster: &Cluster, spec: &GrainSpec, node: &Node) -> Option<Unfit> {
    let (first, facts) = (spec.program().network.as_ref()?, &node.facts);
    if facts.network.is_none() {
        return Some(Unfit::Network);
    }
    if facts.second_networks.contains(&first.name) {
        return Some(Unfit::OnlySecondNetwork { name: first.name.clone() });
    }
    let second = spec
        .program()
        .second_network
        .as_ref()
        .filter(|it| !facts.second_networks.contains(&it.name));
    let tunnel = || spec.program().tunnel.as_ref().and(node.offer.lacks_tunnel.clone());
    (second.map(|it| Unfit::NoSecondNetwork { name: it.name.clone() }))
        .or_else(|| other_subnet(cluster, spec, node))
        .or_else(|| tunnel().map(|why| Unfit::Offer { why }))
}

/// Checks that the addresses of a grain are in a subnet of the node's uplink. If no node has them there, the user
/// routes them, and each node can have them.
pub(super) fn other_subnet(cluster: &Cluster, spec: &GrainSpec, node: &Node) -> Option<Unfit> {
    let name = &spec.program().network.as_ref()?.name;
    let network = &cluster.networks.get(name)?.network;
    let address = network.v4.or(network.v6)?.first();
    let has_it = |node: &Node| node.offer.lan.subnets.iter().any(|it| it.contains(address));
    let own =
        node.offer.lan.subnets.iter().find(|it| it.address().is_ipv4() == address.is_ipv4())?;
    (!has_it(node) && cluster.present_nodes().any(has_it))
        .then(|| Unfit::OtherSubnet { has: *own, name: name.clone() })
}
