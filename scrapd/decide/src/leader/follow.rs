//! Begins the migrations that no user requests: a grain follows its volumes, its device, and its clients.
//!
//! **Invariant:** these are ordinary migrations, so no write is lost.
//!
//! **Never:** move a grain that has everything it requires.

use scrap_schema::command::Command;
use scrap_schema::id::{NodeId, OperationId};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::unit::Span;

use crate::leader::migration::{busy_member, target};
use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::placement::Loads;
use crate::state::cluster::Grain;
use crate::state::rules::{NodeDevices, data_left_behind, is_free_to_move, lacks_offer};

/// Time in which a device can return to its node before another one replaces it.
const REPLUGGED_WITHIN: Span = Span::from_secs(5);
/// Pause after a migration that has failed or was cancelled. Each attempt can stop the whole group.
const RETRY_AFTER: Span = Span::from_secs(300);

/// Begins a migration if a grain cannot run on its owner, but can on another node.
pub(crate) fn begin(
    view: PlannerInput<'_>,
    grain: &Grain,
    loads: &mut Loads,
    plan: &mut ClusterPlan,
) {
    let is_misplaced = loads.anchors.misplaced(view.cluster, grain).is_some();
    let needs_nothing =
        grain.program().volumes.is_empty() && grain.program().devices.is_empty() && !is_misplaced;
    if needs_nothing || !grain.should_run() || loads.has_placed(grain) {
        return;
    }
    let (cluster, group) = (view.cluster, view.cluster.group_of(grain));
    let becomes_suspect = |owner| {
        plan.commands
            .iter()
            .any(|it| matches!(it, Command::SuspectNode { node, .. } if *node == owner))
    };
    let is_known = |it: &&Grain| {
        it.owner
            .is_some_and(|owner| view.observed.has_full_report(owner) && !becomes_suspect(owner))
    };
    let Some(to) = destination(view, grain, &group, loads).filter(|_| group.iter().all(is_known))
    else {
        return;
    };
    let Some(lead) = group.iter().rev().find(|it| it.owner != Some(to)) else { return };
    let has_failed = cluster.operations.values().any(|it| {
        let is_recent = it.finished.is_some_and(|at| view.now.wall.since(at) < RETRY_AFTER);
        is_recent
            && it.state != OperationState::Succeeded
            && it.work == Work::Migrate { grain: lead.id, to: Some(to) }
    });
    let is_ready = lead.has_dataset
        && lead.owner.is_some_and(|owner| view.is_online(owner))
        && is_free_to_move(cluster, lead)
        && busy_member(view, lead).is_none();
    if has_failed || !is_ready {
        return;
    }
    let leaving = group.iter().filter(|it| it.owner != Some(to));
    let left =
        leaving.filter_map(|it| Some((it.name.to_string(), data_left_behind(cluster, it)?))).next();
    let reason = match (left, target(view, lead, Some(to), loads)) {
        (Some((grain, data)), _) => BlockedReason::LeavesData { grain, data },
        (None, Err(refusals)) => {
            BlockedReason::NoPlaceFor { grain: lead.name.to_string(), refusals }
        }
        (None, Ok(_)) => {
            group.iter().for_each(|it| loads.will_run(to, it));
            // Like the ids that the API creates, this one begins with the time.
            let time = u128::from(view.now.wall.0.unsigned_abs()) << 80;
            let operation = OperationId(time | lead.id.0 & ((1 << 80) - 1));
            let work = Work::Migrate { grain: lead.id, to: Some(to) };
            return plan.commands.push(Command::StartOperation {
                operation,
                work,
                definition: None,
            });
        }
    };
    plan.wait(Subject::Grain(grain.id), reason);
}

/// Returns the node to which the group of a grain has to move; `None`: there is no need, or no such node.
fn destination(
    view: PlannerInput<'_>,
    grain: &Grain,
    group: &[&Grain],
    loads: &Loads,
) -> Option<NodeId> {
    let (cluster, owner) = (view.cluster, view.cluster.owner_of(grain)?);
    let has_all = |node: NodeId| group.iter().all(|it| lacks_offer(cluster, it, node).is_none());
    if cluster.volumes_of(&grain.spec).any(|it| it.owner != grain.owner) {
        // The grains may need a device that is not beside the largest volume.
        let home = loads.home(cluster, group)?;
        return [home, owner.id].into_iter().find(|node| has_all(*node)).or(Some(home));
    }
    let is_settled =
        owner.offer_changed.is_none_or(|at| view.now.wall.since(at) >= REPLUGGED_WITHIN);
    if is_settled && loads.anchors.misplaced(cluster, grain).is_some() {
        return target(view, grain, None, loads).ok();
    }
    lacks_offer(cluster, grain, owner.id)?;
    // A directory can be missing while its server starts, and an operator has to decide about another version of ZFS.
    let devices = NodeDevices::of(cluster, owner.id).filter(|_| is_settled)?;
    grain
        .program()
        .devices
        .iter()
        .find(|it| !it.optional && devices.find(Some(grain), it).is_err())?;
    // If the node with the device cannot take the group, the user should learn why.
    let has_it =
        || cluster.nodes.keys().copied().find(|node| view.is_online(*node) && has_all(*node));
    target(view, grain, None, loads).ok().or_else(has_it)
}
