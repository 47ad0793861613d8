//! Chooses the node from which another one gets a template.

use scrap_schema::id::NodeId;

use crate::state::cluster::{Cluster, TemplateState};

/// Returns the node from which another one can get a template, after `failed` attempts. Workers come last: only the
/// guid shows that their data is the imported template, while a compromised voter controls the cluster anyway.
pub(crate) fn template_source(
    cluster: &Cluster,
    template: &TemplateState,
    to: NodeId,
    failed: u32,
) -> Option<NodeId> {
    let online = |node: &NodeId| cluster.is_online(*node);
    let can = template.holders.iter().copied().filter(|node| *node != to && online(node));
    let mut can: Vec<NodeId> = can.collect();
    can.sort_by_key(|node| cluster.nodes.get(node).is_some_and(|node| node.worker));
    let turn = usize::try_from(failed).unwrap_or(0).checked_rem(can.len())?;
    can.get(turn).copied()
}
