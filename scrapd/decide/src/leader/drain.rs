//! Drains a node: all grains that it owns migrate to other nodes.
//!
//! **Invariant:** each grain moves with an ordinary migration, so no write is lost.
//!
//! **Never:** begin a migration while two grains of the drained node are moving.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::command::Command;
use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::operation::{Operation, Summary, Work};
use scrap_schema::unit::Span;

use crate::facts::observed::TimerKey;
use crate::leader::migration;
use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::placement::Loads;
use crate::state::cluster::{Cluster, Grain, Node, Stage};
use crate::state::rules::{count, data_left_behind};

/// Maximum number of grains of one drain that migrate at the same time. More of them would share the same network link.
const AT_ONCE: usize = 2;
/// A node that was drained for its lost leases is undrained when it has been online for this time.
pub(crate) const STABLE_AFTER: Span = Span::from_secs(600);

/// Returns the grains on which each operation works.
pub(crate) fn moving(cluster: &Cluster) -> BTreeMap<OperationId, BTreeSet<GrainId>> {
    let mut moving: BTreeMap<OperationId, BTreeSet<GrainId>> = BTreeMap::new();
    for grain in cluster.grains.values() {
        if let Some(operation) = grain.operation {
            moving.entry(operation).or_default().insert(grain.id);
        }
    }
    moving
}

fn running(view: PlannerInput<'_>, node: NodeId) -> Option<&Operation> {
    view.cluster.running_operation(view.cluster.nodes.get(&node)?.drain?)
}

/// Begins the migration of a grain whose node is being drained. Returns whether the grain needs no other decision in
/// this round.
pub(crate) fn begin(
    view: PlannerInput<'_>,
    grain: &Grain,
    owner: NodeId,
    loads: &mut Loads,
    moving: &mut BTreeMap<OperationId, BTreeSet<GrainId>>,
    plan: &mut ClusterPlan,
) -> bool {
    let Some(drain) = running(view, owner) else { return false };
    if drain.cancel_requested {
        return false;
    }
    if loads.has_placed(grain) {
        return true;
    }
    let is_busy = grain.operation.is_some_and(|held| held != drain.id);
    if let Some(busy) = is_busy.then_some(grain).or_else(|| migration::busy_member(view, grain)) {
        let reason = BlockedReason::GrainBusy { grain: busy.name.to_string() };
        plan.wait(Subject::Operation(drain.id), reason);
        // The other operation can be a start that waits until the grain has followed its device.
        return false;
    }
    // A grain that runs on neither node moves again and then stays there, so that it does not block the drain.
    let members = view.cluster.moved_with(grain);
    let came_back = |it: &&&Grain| {
        let runs_here = it.epoch_history.last().is_none_or(|owner_epoch| owner_epoch.answered);
        it.rolled_back_by == Some(drain.id) && it.should_run() && runs_here
    };
    if let Some(grain) = members.iter().find(came_back) {
        let reason = BlockedReason::MigrationRolledBack { grain: grain.name.to_string() };
        plan.wait(Subject::Operation(drain.id), reason);
        return false;
    }
    if view.observed.has_lost_data(grain) {
        // A grain that should run starts from a copy automatically, and leaves this node in this way.
        if !grain.should_run() {
            let (grain, owner) = (grain.name.to_string(), view.cluster.node_name(owner));
            plan.wait(Subject::Operation(drain.id), BlockedReason::DataGone { grain, owner });
        }
        return false;
    }
    if let Some((grain, data)) =
        members.iter().find_map(|it| Some((it, data_left_behind(view.cluster, it)?)))
    {
        let grain = grain.name.to_string();
        plan.wait(Subject::Operation(drain.id), BlockedReason::LeavesData { grain, data });
        return false;
    }
    let under_way = moving.entry(drain.id).or_default();
    if under_way.len() >= AT_ONCE {
        return true;
    }
    match migration::target(view, grain, None, loads) {
        Ok(to) => {
            under_way.extend(members.iter().map(|it| it.id));
            members.iter().for_each(|it| loads.will_run(to, it));
            let (grain, epoch, operation) = (grain.id, grain.epoch, drain.id);
            plan.commands.push(Command::BeginMigration { grain, epoch, operation, to });
        }
        Err(refusals) => {
            plan.wait(
                Subject::Grain(grain.id),
                BlockedReason::NoPlace { refusals: refusals.clone() },
            );
            let grain = grain.name.to_string();
            plan.wait(Subject::Operation(drain.id), BlockedReason::NoPlaceFor { grain, refusals });
        }
    }
    true
}

/// Returns the summary of a drain, with the number of copies that are still on the node.
fn drain_summary(view: PlannerInput<'_>, node: NodeId) -> String {
    let name = view.cluster.node_name(node);
    let is_copy = |grain: &&Grain| {
        let report = view.observed.report(node, grain.id);
        grain.standbys.contains(&node) || report.is_some_and(|report| report.data.is_some())
    };
    match view.cluster.grains.values().filter(is_copy).count() {
        0 => format!("node {name} is empty and gets no grains until it is undrained"),
        copies => {
            let copies = count(copies, "copy");
            format!(
                "node {name} owns no grains; it keeps {copies} until other copies are up to date"
            )
        }
    }
}

/// Ends the drains whose node owns no grain any more and gets none from a migration, and the cancelled ones whose last
/// migration is over.
pub(crate) fn finish(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    for operation in view.cluster.running_operations() {
        let Work::Drain { node } = &operation.work else { continue };
        let grains = view.cluster.grains.values();
        let mut owned = grains.clone().filter(|grain| grain.owner == Some(*node));
        let arriving = grains.clone().filter(|grain| {
            let returns = matches!(grain.stage, Stage::Starting { from, .. } if from == *node);
            grain.owner != Some(*node) && (grain.stage.next_owner() == Some(*node) || returns)
        });
        let (left, lost) = (owned.clone().count() + arriving.count(), owned.next());
        let under_way = grains.filter(|grain| grain.operation == Some(operation.id)).count();
        let name = view.cluster.node_name(*node);
        let (cancelled, message) = match (operation.cancel_requested, left, under_way) {
            (true, 1, 0) => (true, format!("1 grain is still on node {name}")),
            (true, left, 0) => (true, format!("{left} grains are still on node {name}")),
            (false, 0, 0) => (false, drain_summary(view, *node)),
            (_, left, _) => {
                let stranded = lost.filter(|_| !view.is_online(*node)).map(|grain| {
                    let (grain, node) = (grain.name.to_string(), name.clone());
                    BlockedReason::Stranded { grain, node }
                });
                let reason = stranded.unwrap_or(BlockedReason::Moving { left });
                plan.wait(Subject::Operation(operation.id), reason);
                continue;
            }
        };
        let gone = !view.cluster.nodes.contains_key(node);
        plan.commands.push(Command::FinishOperation {
            operation: operation.id,
            failed: gone,
            cancelled,
            summary: Summary { message, ..Summary::default() },
        });
    }
}

/// Returns the next step that undoes the drain of a node.
pub(crate) fn undo(view: PlannerInput<'_>, node: NodeId) -> Option<Command> {
    match running(view, node) {
        Some(drain) if drain.cancel_requested => None,
        Some(drain) => Some(Command::CancelOperation { operation: drain.id }),
        None => Some(Command::UndrainNode { node }),
    }
}

/// Undoes the drain of a node that has stopped losing its lease.
pub(crate) fn undo_if_stable(view: PlannerInput<'_>, node: &Node) -> Option<Command> {
    node.flapping_drain()?;
    let online = view.elapsed(TimerKey::Online(node.id, node.boot?));
    undo(view, node.id).filter(|_| online >= STABLE_AFTER)
}
