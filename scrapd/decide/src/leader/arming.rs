//! Ends a disarm or the maintenance of a grain when its time is over, and decides which grains no longer need a lease.
//!
//! Both directions take two steps (`docs/decisions/0005`):
//!
//! - To disarm a grain, the state first records that it is not armed, so that it does not fail over automatically. Then
//!   its owner removes the deadline from the running instance.
//! - To arm a grain, its owner first sets a deadline for the running instance. Only then does the grain count as armed.
//!
//! **Invariant:** a running grain gets its deadline before the state records it as armed, and loses its deadline only
//! after the state records it as not armed.
//!
//! **Never:** disarm a grain whose owner is offline.

use scrap_schema::command::Command;
use scrap_schema::time::Timestamp;

use crate::leader::plan::{ClusterPlan, PlannerInput};
use crate::state::cluster::{Disarmed, Grain};

/// Proposes to arm the cluster and the nodes whose disarm was limited in time and is over. Also proposes to end the
/// maintenance of grains whose time is over.
pub(crate) fn decide(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    let over = |disarmed: &Option<Disarmed>| {
        let until: Option<Timestamp> = disarmed.as_ref().and_then(|disarmed| disarmed.until);
        until.is_some_and(|until| until <= view.now.wall)
    };
    if view.cluster.identity.as_ref().is_some_and(|identity| over(&identity.disarmed)) {
        plan.commands.push(Command::Arm { node: None, by: None });
    }
    let nodes = view.cluster.nodes.values().filter(|node| over(&node.disarmed));
    plan.commands.extend(nodes.map(|node| Command::Arm { node: Some(node.id), by: None }));
    let over = view.cluster.grains.values().filter(|grain| {
        grain.maintenance.as_ref().is_some_and(|maintenance| maintenance.until <= view.now.wall)
    });
    let end = |grain: &Grain| Command::SetMaintenance { grain: grain.id, until: None, by: None };
    plan.commands.extend(over.map(end));
}

/// Proposes that a grain runs without a lease if it needs none any more: it was disarmed, its policy is now `manual`,
/// or too few members are left. Returns whether it did. The caller must check that the owner is online: an unresponsive
/// owner may not receive the change.
pub(crate) fn disable_unneeded_lease(
    view: PlannerInput<'_>,
    grain: &Grain,
    plan: &mut ClusterPlan,
) -> bool {
    let unarms = grain.armed && !view.cluster.needs_lease(grain);
    if unarms {
        plan.commands.push(Command::DisableGrainLease { grain: grain.id, epoch: grain.epoch });
    }
    unarms
}
