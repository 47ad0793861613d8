//! Plans for a node that cannot register, after an operator has confirmed that the only voter is off
//! (`docs/decisions/0004-no-actions-before-registration.md`).
//!
//! **Never:** change a dataset or report anything, because the replicated state of this node can be outdated.

use scrap_schema::id::NodeId;
use scrap_schema::time::Now;

use super::context::GrainContext;
use super::{run, startable_actions};
use crate::facts::host::{HostAction, HostFacts};
use crate::state::cluster::{Cluster, Grain, Liveness, Stage};

/// Returns the starts of this node's own grains, and the stops that the first entries of a returning voter require.
#[must_use]
pub fn plan_without_voter(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
) -> Vec<HostAction> {
    let mut actions = Vec::new();
    for grain in cluster.grains.values().filter(|grain| !grain.is_volume()) {
        // Only a leader can end the suspension after a power failure.
        let resumed = grain.suspended.map(|_| Grain { suspended: None, ..grain.clone() });
        let context = GrainContext::new(me, cluster, host, now, resumed.as_ref().unwrap_or(grain));
        let may_start = obstacle(cluster, grain).is_none();
        let mut planned = Vec::new();
        run::decide(context, &mut planned);
        planned.retain(|it| may_start || matches!(it, HostAction::Stop { .. }));
        actions.extend(planned);
    }
    startable_actions(host, now, actions)
}

/// Describes what happens after the confirmation, in one sentence for each grain.
#[must_use]
pub fn steps_without_voter(me: NodeId, cluster: &Cluster, voter: NodeId) -> Vec<String> {
    let (node, voter) = (cluster.node_name(me), cluster.node_name(voter));
    let step = |grain: &Grain| {
        let elsewhere = (grain.owner != Some(me)).then_some("it belongs to another node");
        match elsewhere.or_else(|| obstacle(cluster, grain)) {
            Some(why) => format!("leave grain {} stopped: {why}", grain.name),
            None => {
                format!("start grain {} on node {node}, without copies and backups", grain.name)
            }
        }
    };
    let wanted = cluster.grains.values().filter(|grain| grain.is_wanted() && !grain.is_volume());
    let has_left =
        cluster.nodes.get(&me).is_some_and(|it| matches!(it.liveness, Liveness::ShutDown { .. }));
    let likely = if has_left { ", as it does some minutes after a clean shutdown" } else { "" };
    let last = format!(
        "if node {voter} has taken over a grain while {node} was off{likely}, that grain starts with outdated data, and its new writes become an orphan when {voter} is back"
    );
    wanted.map(step).chain([last]).collect()
}

/// Returns why a grain cannot start without a leader.
fn obstacle(cluster: &Cluster, grain: &Grain) -> Option<&'static str> {
    if cluster.is_under_lease(grain) {
        return Some("it needs a lease");
    }
    if cluster.is_gated(grain) {
        return Some("its answers would wait for its synchronous copy");
    }
    let is_busy = cluster.group_of(grain).iter().any(|it| it.stage != Stage::Stable);
    is_busy.then_some("an operation on it was interrupted")
}
