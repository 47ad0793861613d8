//! Selects the limits that apply to the streams between two nodes.

use scrap_schema::id::NodeId;
use scrap_schema::node::NodeRole;
use scrap_schema::unit::Bytes;

use crate::state::cluster::{Cluster, Node};

/// The streams of a node that share a limit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RateScope {
    /// Those from or to this node.
    Node(NodeId),
    /// Those that enter or leave this zone.
    Zone(String),
}

/// Returns the limits in bytes per second that node `me` applies to its streams from and to `peer`. They include the
/// limit of the peer: otherwise a sender would fill the buffers of the connection, and then seem to make no progress.
#[must_use]
pub fn stream_rates(cluster: &Cluster, me: NodeId, peer: NodeId) -> Vec<(RateScope, Bytes)> {
    let of_node = |id| Some((RateScope::Node(id), cluster.nodes.get(&id)?.spec.streams?.max_rate?));
    let [here, there] = [me, peer].map(|node| cluster.nodes.get(&node).and_then(Node::zone));
    let crossed = here.into_iter().chain(there).filter(|_| here != there);
    let zones = crossed
        .filter_map(|zone| Some((RateScope::Zone(zone.to_owned()), zone_share(cluster, zone)?)));
    [me, peer].into_iter().filter_map(of_node).chain(zones).collect()
}

/// Returns the part of a zone's limit that each node may use. Every stream has one end on each side of the border, and
/// both ends apply the limit. So the sum is within the limit if it is divided among the side with fewer nodes.
fn zone_share(cluster: &Cluster, zone: &str) -> Option<Bytes> {
    let is_inside = |node: &&Node| node.zone() == Some(zone);
    let members = cluster.present_nodes().filter(is_inside);
    let limit = members.filter_map(|node| node.spec.streams?.max_zone_rate).min()?;
    let storing = || cluster.present_nodes().filter(|node| node.role != NodeRole::Witness);
    let inside = storing().filter(is_inside).count();
    let fewer = inside.min(storing().count().saturating_sub(inside));
    let share = u64::try_from(fewer).ok().and_then(|fewer| limit.0.checked_div(fewer));
    Some(share.map_or(limit, Bytes))
}
