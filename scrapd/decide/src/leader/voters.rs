//! Chooses the voters, and the node that takes over when the leader is drained.
//!
//! **Invariant:** the number of voters is odd. It decreases only if an operator removes nodes or recovers the cluster.
//!
//! **Never:** make a worker a voter. A worker votes only if the cluster was recovered from it, until another node can.

use std::collections::BTreeSet;

use scrap_schema::id::NodeId;
use scrap_schema::node::NodeRole;
use scrap_schema::time::Now;
use scrap_schema::unit::Span;

use crate::facts::observed::Observed;
use crate::mutant::{self, Mutant};
pub use crate::state::cluster::wanted_voters as wanted;
use crate::state::cluster::{Cluster, Node};

/// A voter that has been offline for this long is replaced if another node can vote.
const REPLACE_AFTER: Span = Span::from_secs(600);

/// Returns whether a node needs the CA key although it may not be a voter. With fewer than three voters, every other
/// node that may vote has to be able to continue when a voter is lost (`docs/decisions/0035`).
#[must_use]
pub fn needs_ca_key(cluster: &Cluster, voters: usize, node: NodeId) -> bool {
    (1..3).contains(&voters) && cluster.nodes.get(&node).is_some_and(|node| !node.worker)
}

/// Returns whether the voters can have changed while this node was away. `known` is the number of voters that this node
/// knows. `unaware` is how many of them, including this node itself, know of no change. The others must be at least
/// half: during a change of membership two sets of voters decide together, and then half of all is sufficient.
#[must_use]
pub fn may_have_changed(known: usize, unaware: usize) -> bool {
    unaware.saturating_mul(2) <= known
}

/// Returns the voters that the cluster should have.
///
/// Present voters stay as long as they are members and have not been offline for too long. Other nodes are added when
/// they are online and their log is `caught_up`: witnesses first, because they have no other task, then the smallest
/// id. Workers are never added. A worker votes only if the cluster was recovered from it, and is replaced as soon as
/// another node can vote. Then the votes are spread over the zones. Nothing changes if no majority of the new voters is
/// online.
#[must_use]
pub fn choose(
    cluster: &Cluster,
    present: &BTreeSet<NodeId>,
    leader: NodeId,
    caught_up: &BTreeSet<NodeId>,
    observed: &Observed,
    now: Now,
) -> BTreeSet<NodeId> {
    let is_gone = |node: &Node| {
        node.liveness.is_surely_stopped() && observed.offline_for(node, now) >= REPLACE_AFTER
    };
    let able = |node: &&Node| {
        let votes = present.contains(&node.id);
        votes || (!node.worker && node.liveness.is_online() && caught_up.contains(&node.id))
    };
    let mut order: Vec<&Node> = cluster.members().filter(able).collect();
    order.sort_by_key(|node| {
        let stays = present.contains(&node.id) && !is_gone(node);
        let comes = !present.contains(&node.id);
        // The leader stays. Then come voters that are not offline for long, then nodes that can be added, and last the
        // voters that are offline for long.
        let preference = (node.id != leader, !stays, !comes, !node.liveness.is_online());
        (node.worker, preference, node.role != NodeRole::Witness, node.id)
    });
    let count = order.len().min(wanted(cluster));
    // One voter less instead of an even number, because both tolerate the same number of failures.
    let odd = if count.is_multiple_of(2) && !mutant::is(Mutant::EvenVoters) {
        count.saturating_sub(1)
    } else {
        count
    };
    let mut spare = order.split_off(odd);
    spare.retain(|node| !node.worker && node.liveness.is_online() && caught_up.contains(&node.id));
    let chosen = spread_over_zones(order, spare, leader);
    let answering = chosen.iter().filter(|node| node.liveness.is_online()).count();
    match answering * 2 > chosen.len() {
        true => chosen.iter().map(|node| node.id).collect(),
        false => present.clone(),
    }
}

/// Moves votes to spare nodes as long as their zone has at least two voters fewer. Both lists begin with the preferred
/// node. A node without a zone is alone in its own one. The leader keeps its vote.
fn spread_over_zones<'a>(
    mut voters: Vec<&'a Node>,
    mut spare: Vec<&'a Node>,
    leader: NodeId,
) -> Vec<&'a Node> {
    loop {
        let in_zone = |node: &Node| {
            let count = |zone| voters.iter().filter(|it| it.zone() == Some(zone)).count();
            node.zone().map_or(0, count)
        };
        let movable = voters.iter().copied().filter(|node| node.id != leader);
        let from = movable.max_by_key(|node| in_zone(node));
        let to = spare.iter().copied().min_by_key(|node| in_zone(node));
        let Some((from, to)) = from.zip(to) else { return voters };
        if in_zone(from).saturating_sub(in_zone(to)) < 2 {
            return voters;
        }
        voters.retain(|node| node.id != from.id);
        spare.retain(|node| node.id != to.id);
        voters.push(to);
    }
}

/// Returns the node to which a leader that is being drained should transfer the leadership, if there is one.
/// Maintenance of its machine will begin soon.
#[must_use]
pub fn leadership_transfer_target(
    cluster: &Cluster,
    voters: &BTreeSet<NodeId>,
    leader: NodeId,
    caught_up: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    cluster.nodes.get(&leader).filter(|node| node.drain.is_some())?;
    let able = cluster.members().filter(|node| {
        let votes = voters.contains(&node.id) && caught_up.contains(&node.id);
        node.id != leader && votes && node.liveness.is_online() && node.drain.is_none()
    });
    able.map(|node| node.id).min()
}

#[cfg(test)]
mod tests;
