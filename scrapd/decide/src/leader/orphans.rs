//! Plans the requests of operators for orphans: to promote, fork or discard them
//! (`docs/decisions/0026-orphan-fork-and-promotion.md`).
//!
//! **Invariant:** the work is done on the node of the orphan, and waits while this node is offline. The operation
//! reports this wait. A promotion is a change of owner: it needs the same proof that the grain is stopped, and the
//! previous data becomes an orphan. A snapshot belongs to the present state of a grain if it is reachable from the
//! newest epoch backwards. Epochs that a promotion or an older copy has bypassed do not count.
//!
//! **Never:** remove an orphan without a request of an operator in the log. An orphan is identified by its grain, node
//! and epoch, and never gets an epoch that other data on this node needs
//! (`docs/decisions/0033-orphan-epochs-and-pruning.md`).

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{NodeId, OperationId};
use scrap_schema::operation::{Operation, Summary, Work};

use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::state::cluster::{EpochRejection, Grain, Orphan, OrphanKey, Stage};
use crate::state::rules::{is_owner_confirmed_stopped, orphan_gone_with, orphan_of, promotion};

/// Returns the command that ends an operation as cancelled or as failed.
pub(crate) fn give_up(operation: OperationId, cancelled: bool, message: String) -> Command {
    let summary = Summary { message, ..Summary::default() };
    Command::FinishOperation { operation, failed: !cancelled, cancelled, summary }
}

/// Returns an orphan, unless its node has been removed or is stale.
fn available_orphan<'a>(view: PlannerInput<'a>, key: OrphanKey) -> Option<&'a Orphan> {
    let orphan = view.cluster.orphans.get(&key)?;
    orphan_gone_with(view.cluster, orphan).is_none().then_some(orphan)
}

/// Returns an orphan, unless its node does not have the data any more, for example because its disk was replaced.
fn promotable_orphan<'a>(view: PlannerInput<'a>, key: OrphanKey) -> Option<&'a Orphan> {
    available_orphan(view, key).filter(|orphan| !view.observed.has_lost_orphan(orphan))
}

const GONE: &str = "the orphan is not available any more";

/// Returns the reason to wait if an operation still needs its orphan and the node of the orphan is offline.
pub(crate) fn offline_orphan_reason(
    view: PlannerInput<'_>,
    operation: &Operation,
) -> Option<BlockedReason> {
    let key = orphan_of(&operation.work)?;
    let grain = operation.work.grain().and_then(|grain| view.cluster.grains.get(&grain));
    let begun = grain.is_some_and(|grain| match grain.stage == Stage::Stable {
        // A fork that has its data does not need the orphan any more.
        true => matches!(operation.work, Work::Fork { .. }),
        false => !matches!(grain.stage, Stage::Cloning { .. }),
    });
    (!begun && !view.is_online(key.node))
        .then(|| BlockedReason::OrphanNodeOffline { node: view.cluster.node_name(key.node) })
}

/// Begins the promotion that an operator has requested. Returns whether the grain needs no other decision in this
/// round.
pub(crate) fn begin(view: PlannerInput<'_>, grain: &Grain, plan: &mut ClusterPlan) -> bool {
    let Some(operation) = grain.operation.filter(|_| grain.stage == Stage::Stable) else {
        return false;
    };
    let Some(key) = promotion(view.cluster, grain.id, operation) else { return false };
    let (id, epoch) = (grain.id, grain.epoch);
    let cancelled =
        view.cluster.operations.get(&operation).is_some_and(|running| running.cancel_requested);
    let Some(orphan) = promotable_orphan(view, key).filter(|_| !cancelled) else {
        let message = if cancelled { "nothing was changed" } else { GONE };
        plan.commands.push(give_up(operation, cancelled, message.to_owned()));
        return true;
    };
    let owner = view.cluster.owner_of(grain);
    // An owner that has rejected the epoch runs nothing of the grain.
    let is_rejected = grain.epoch_rejection == EpochRejection::Confirmed;
    let owner_lives = owner.is_some_and(|owner| owner.liveness.is_online()) && !is_rejected;
    if !view.is_online(key.node) {
        if owner_lives {
            let node = view.cluster.node_name(key.node);
            plan.wait(Subject::Grain(id), BlockedReason::OrphanNodeOffline { node });
        }
        // If the owner is offline as well, the grain does not wait for the orphan: a copy may be promoted.
        return owner_lives;
    }
    if owner_lives {
        plan.commands.push(Command::QuiesceGrain { grain: id, epoch, operation });
        return true;
    }
    if is_rejected || is_owner_confirmed_stopped(view.cluster, grain) {
        plan.commands.push(assign(grain, key, operation, orphan));
        return true;
    }
    false
}

fn assign(grain: &Grain, key: OrphanKey, operation: OperationId, orphan: &Orphan) -> Command {
    Command::AssignGrain {
        grain: grain.id,
        epoch: grain.epoch,
        to: key.node,
        base: Some(orphan.head.clone()),
        cause: AssignCause::Promote { operation },
    }
}

/// Returns the command that follows after the owner has released the grain: the assignment to the node of the orphan,
/// or the end of the promotion. `None`: the operation is not a promotion.
pub(crate) fn hand_over(
    view: PlannerInput<'_>,
    grain: &Grain,
    to: NodeId,
    operation: OperationId,
) -> Option<Command> {
    let key = promotion(view.cluster, grain.id, operation)?;
    let cancelled = view.cluster.operations.get(&operation).is_none_or(|it| it.cancel_requested);
    let why = match (promotable_orphan(view, key), cancelled, view.is_online(to)) {
        (_, true, _) => "cancelled".to_owned(),
        (None, false, _) => GONE.to_owned(),
        (Some(_), false, false) => format!("node {} is not online", view.cluster.node_name(to)),
        (Some(orphan), false, true) => return Some(assign(grain, key, operation, orphan)),
    };
    let (grain, epoch) = (grain.id, grain.epoch);
    Some(Command::AbortMigration { grain, epoch, operation, why })
}

/// Ends the removals of orphans that are cancelled or impossible, and reports why the others wait. The others end when
/// their node reports that the orphan is removed.
pub(crate) fn plan_discards(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    for operation in view.cluster.running_operations() {
        let (Work::Discard { .. }, Some(key)) = (&operation.work, orphan_of(&operation.work))
        else {
            continue;
        };
        let id = operation.id;
        if available_orphan(view, key).is_none() {
            plan.commands.push(give_up(id, false, GONE.to_owned()));
        } else if operation.cancel_requested {
            plan.commands.push(give_up(id, true, "nothing was removed".to_owned()));
        } else {
            let reason = offline_orphan_reason(view, operation).unwrap_or_else(|| {
                let report = view.observed.report(key.node, key.grain);
                let problem = report.and_then(|report| report.problem.clone());
                BlockedReason::Removing { node: view.cluster.node_name(key.node), problem }
            });
            plan.wait(Subject::Operation(id), reason);
        }
    }
}

#[cfg(test)]
mod tests;
