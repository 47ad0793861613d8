//! Distinguishes a power failure of some nodes from one of the whole cluster, and evaluates `stop.order`.

use std::collections::BTreeMap;

use scrap_schema::node::NodeRole;
use scrap_schema::unit::Span;

use crate::state::cluster::{Cluster, Grain, Node};

/// Returns whether a node is online and has mains power, as far as it has reported.
pub(crate) fn is_on_mains(node: &Node) -> bool {
    node.liveness.is_online() && node.battery.is_none()
}

/// Returns whether a node that can run grains has mains power. A worker does not count, because the cluster cannot
/// continue with workers alone.
pub(crate) fn has_mains(cluster: &Cluster) -> bool {
    cluster.members().any(|node| node.role == NodeRole::Data && !node.worker && is_on_mains(node))
}

/// Returns whether power has failed for the whole cluster: a node runs on its battery, and no node that can run grains
/// has mains power.
pub(crate) fn is_outage(cluster: &Cluster) -> bool {
    cluster.members().any(|node| node.battery.is_some() && node.liveness.is_online())
        && !has_mains(cluster)
}

/// Returns the `stop.order` of the suspended grains that start next.
pub(crate) fn next_order_to_resume(cluster: &Cluster) -> Option<i32> {
    let suspended = cluster.grains.values().filter(|grain| grain.suspended.is_some());
    suspended.map(|grain| grain.program().stop.order).max()
}

/// Returns the longest time that these grains need to stop, one `stop.order` after the other.
#[must_use]
pub fn stop_duration<'a>(grains: impl Iterator<Item = &'a Grain>) -> Span {
    let mut timeouts: BTreeMap<i32, Span> = BTreeMap::new();
    for grain in grains {
        let longest = timeouts.entry(grain.program().stop.order).or_insert(Span::ZERO);
        *longest = grain.spec.stop_timeout().max(*longest);
    }
    timeouts.into_values().fold(Span::ZERO, |sum, longest| sum + longest)
}
