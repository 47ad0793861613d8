//! Planned migrations, which lose nothing: copy the data while the grain runs, stop it, copy the last state, assign the
//! grain to the target, and start it there.
//!
//! If something fails before the assignment, the grain stays on its source unchanged. After the assignment it stays on
//! the target, or goes back with another migration if it does not answer.
//!
//! **Invariant:** the new owner is assigned only when it has the last snapshot, so no write is lost. Until then the
//! migration can be cancelled, and the grain stays on its node unchanged.
//!
//! **Never:** move a grain back more than once.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{NodeId, OperationId};
use scrap_schema::node::CopyReport;
use scrap_schema::operation::{Summary, Work};
use scrap_schema::snapshot::Snapshot;
use scrap_schema::unit::{Bytes, Span};

use crate::facts::observed::TimerKey;
use crate::leader::operations::{start_failure, starting, succeed};
use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::leader::{failover, orphans};
use crate::mutant::{self, Mutant};
use crate::placement::{Loads, Ranking};
use crate::state::cluster::{Grain, Stage};
use crate::state::rules::{is_free_to_move, lacks_offer, promotion};

/// The grain is stopped when the transfer of the rest would take at most this long.
pub(crate) const SWITCH_WITHIN: Span = Span::from_secs(2);
/// After this time the increments do not get smaller any more, and the grain is stopped anyway. If the target receives
/// nothing, the migration fails instead.
const PRE_COPY_MAX: Span = Span::from_secs(600);
/// Up to this lag a copy is current enough to stop the grain.
const FRESH: Span = Span::from_secs(8);
/// Time in which the grain has to answer on its new owner, in addition to the grace period of its health check. A
/// stopped grain also waits for this time if the target does not receive its last state.
const START_WITHIN: Span = Span::from_secs(60);
/// Transfer rate that is assumed before a stream was measured, in bytes per second.
const RATE_ASSUMED: u64 = 50 << 20;

/// Begins the migration that an operator has requested. Returns whether the grain needs no other decision in this
/// round.
pub(crate) fn begin(
    view: PlannerInput<'_>,
    grain: &Grain,
    loads: &mut Loads,
    plan: &mut ClusterPlan,
) -> bool {
    let running = view.cluster.operation_of(grain).filter(|it| !it.state.is_final());
    let Some(operation) = running else { return false };
    let Work::Migrate { to, .. } = operation.work else { return false };
    let owner = view.cluster.owner_name(grain);
    let fail = |message| orphans::give_up(operation.id, false, message);
    let command = if operation.cancel_requested {
        orphans::give_up(operation.id, true, "nothing was changed".to_owned())
    } else if to.is_some() && to == grain.owner {
        let message = format!("grain {} is on node {owner} already", grain.name);
        succeed(operation.id, Summary { message, ..Summary::default() })
    } else if view.observed.has_lost_data(grain) {
        fail(format!("its data is missing on node {owner}"))
    } else if let Some(member) = busy_member(view, grain) {
        fail(format!("{} has to move with it, and is busy or not online", member.title()))
    } else {
        match target(view, grain, to, loads) {
            Ok(to) => {
                view.cluster.moved_with(grain).iter().for_each(|it| loads.will_run(to, it));
                let (grain, epoch, operation) = (grain.id, grain.epoch, operation.id);
                Command::BeginMigration { grain, epoch, operation, to }
            }
            Err(refusals) if to.is_some() => fail(format!("it cannot move there: {refusals}")),
            Err(refusals) => {
                let reason = BlockedReason::NoPlace { refusals };
                plan.wait(Subject::Grain(grain.id), reason.clone());
                plan.wait(Subject::Operation(operation.id), reason);
                return true;
            }
        }
    };
    plan.commands.push(command);
    true
}

/// Returns another member that a migration would take along, and that cannot move now.
pub(crate) fn busy_member<'a>(view: PlannerInput<'a>, grain: &'a Grain) -> Option<&'a Grain> {
    view.cluster.moved_with(grain).into_iter().find(|it| {
        let is_ready =
            |owner| view.is_online(owner) && it.has_dataset && is_free_to_move(view.cluster, it);
        it.id != grain.id && !it.owner.is_none_or(is_ready)
    })
}

/// Returns the requested node if it can run the grain, or the best node if none was requested. `Err`: what the nodes
/// lack.
pub(crate) fn target(
    view: PlannerInput<'_>,
    grain: &Grain,
    to: Option<NodeId>,
    loads: &Loads,
) -> Result<NodeId, String> {
    let mut ranking = loads.rank_group(view.cluster, grain, &view.cluster.moved_with(grain));
    ranking.fit.retain(|candidate| Some(candidate.node) != grain.owner);
    ranking.unfit.retain(|node, _| Some(*node) != grain.owner);
    match to {
        None => ranking.best().ok_or_else(|| ranking.refusals(view.cluster)),
        Some(to) if ranking.fit.iter().any(|candidate| candidate.node == to) => Ok(to),
        Some(to) => {
            let unfit = ranking.unfit.remove_entry(&to).into_iter().collect();
            Err(Ranking { fit: Vec::new(), unfit }.refusals(view.cluster))
        }
    }
}

/// What a migration can do next for one of its grains.
enum Step {
    Ready,
    Waits(BlockedReason),
    Abort(String),
}

/// Plans the next step of a migration that has begun. The grains of a group take it together, when all are ready.
pub(crate) fn step(view: PlannerInput<'_>, grain: &Grain, plan: &mut ClusterPlan) {
    let all = view.cluster.companions(grain);
    let Some(operation) =
        grain.stage.operation().filter(|_| all.first().is_some_and(|it| it.id == grain.id))
    else {
        return;
    };
    let (id, epoch) = (grain.id, grain.epoch);
    let next = match &grain.stage {
        Stage::PreCopy { .. } => Some(Command::QuiesceGrain { grain: id, epoch, operation }),
        Stage::Released { .. } if grain.owner.is_some_and(|it| view.may_run_alone(it)) => {
            let why = format!("node {} may have started it again", view.cluster.owner_name(grain));
            return plan.commands.push(Command::AbortMigration {
                grain: id,
                epoch,
                operation,
                why,
            });
        }
        Stage::Released { to, last, .. } => {
            if let Some(command) = orphans::hand_over(view, grain, *to, operation) {
                return plan.commands.push(command);
            }
            let (to, base, cause) = (*to, Some(last.clone()), AssignCause::Migrate { operation });
            Some(Command::AssignGrain { grain: id, epoch, to, base, cause })
        }
        Stage::Starting { .. } => return finish_migration(view, grain, &all, operation, plan),
        Stage::Quiescing { .. }
        | Stage::Unplaced
        | Stage::Stable
        | Stage::Restarting { .. }
        | Stage::Restoring { .. }
        | Stage::Updating { .. }
        | Stage::Cloning { .. } => None,
    };
    let mut blocked = None;
    for member in &all {
        match step_of(view, member, operation) {
            Step::Ready => (),
            Step::Waits(reason) => blocked = blocked.or(Some((*member, reason))),
            Step::Abort(why) => {
                let why = if member.id == id { why } else { format!("{}: {why}", member.title()) };
                let abort = Command::AbortMigration { grain: id, epoch, operation, why };
                return plan.commands.push(abort);
            }
        }
    }
    match blocked {
        Some((member, reason)) => report_blocked(&all, member, operation, &reason, plan),
        None => plan.commands.extend(next),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the companions of a grain are in these stages")]
fn step_of(view: PlannerInput<'_>, grain: &Grain, operation: OperationId) -> Step {
    let stopping =
        || Step::Waits(BlockedReason::Stopping { owner: view.cluster.owner_name(grain) });
    match &grain.stage {
        Stage::PreCopy { to, .. } => pre_copy(view, grain, *to, operation),
        Stage::Quiescing { to, .. } => {
            obstacle(view, grain, *to, operation).map_or_else(stopping, Step::Abort)
        }
        Stage::Released { to, last, .. } => released(view, grain, *to, operation, last),
        _ => stopping(),
    }
}

/// Returns whether a grain that did not start on the other node goes back. A cancellation does not stop this.
fn goes_back(view: PlannerInput<'_>, grain: &Grain, operation: OperationId) -> bool {
    grain.rolled_back_by == Some(operation)
        && view.cluster.companions(grain).iter().any(|it| it.should_run())
}

/// Returns why the migration must be aborted, if it must: it was cancelled, one of the two nodes is offline, or the
/// owner has lost the data.
fn obstacle(
    view: PlannerInput<'_>,
    grain: &Grain,
    to: NodeId,
    operation: OperationId,
) -> Option<String> {
    let returns = goes_back(view, grain, operation);
    if view.cluster.running_operation(operation).is_none_or(|it| it.cancel_requested && !returns) {
        return Some("cancelled".to_owned());
    }
    let gone = |node: NodeId| {
        (!view.is_online(node))
            .then(|| format!("node {} is not online", view.cluster.node_name(node)))
    };
    let has_no_data = |owner: NodeId| {
        let name = view.cluster.node_name(owner);
        view.observed.has_lost_data(grain).then(|| format!("its data is missing on node {name}"))
    };
    let owner = grain.owner.filter(|_| !awaits_owner(view, grain));
    gone(to).or_else(|| owner.and_then(|owner| gone(owner).or_else(|| has_no_data(owner))))
}

/// Returns whether the owner flaps and is gone at the moment. Its migrations wait until it is back or fenced, because it
/// may never be online for a whole one.
fn awaits_owner(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let owner = view.cluster.owner_of(grain);
    owner.is_some_and(|it| it.flapping_drain().is_some() && it.liveness.countdown().is_some())
}

/// Reports that all grains of a migration wait for one of them.
fn report_blocked(
    all: &[&Grain],
    member: &Grain,
    operation: OperationId,
    reason: &BlockedReason,
    plan: &mut ClusterPlan,
) {
    for grain in all {
        plan.wait(Subject::Grain(grain.id), reason.clone().of_member(member, grain));
    }
    let lead = all.first().copied().unwrap_or(member);
    plan.wait(Subject::Operation(operation), reason.clone().of_member(member, lead));
}

/// Returns how long the transfer of the rest would take.
#[must_use]
pub fn predict(copy: &CopyReport) -> Span {
    let rate = if copy.rate.0 == 0 { RATE_ASSUMED } else { copy.rate.0 };
    Span::from_ms(copy.pending.0.saturating_mul(1000).checked_div(rate).unwrap_or(u64::MAX))
}

fn pre_copy(view: PlannerInput<'_>, grain: &Grain, to: NodeId, operation: OperationId) -> Step {
    if let Some(why) = obstacle(view, grain, to, operation) {
        return Step::Abort(why);
    }
    let copy = view.observed.copy(grain, to);
    let lag = view.observed.lag_by_owner(grain, to, view.now);
    let begun = TimerKey::PreCopy(grain.id);
    let long_enough = view.elapsed(begun) >= PRE_COPY_MAX;
    // A copy that has received data before can be complete enough although the target receives nothing now.
    let problem = view.observed.transfer_problem(grain, to);
    let failing = view.elapsed(TimerKey::CopyFails(grain.id));
    if let Some(why) = problem.clone().filter(|_| failing >= PRE_COPY_MAX) {
        return Step::Abort(why);
    }
    // Otherwise the target would create the files while the grain is stopped.
    let report = view.observed.report(to, grain.id);
    let unprepared = report.is_some_and(|report| report.migration.unprepared);
    let complete = problem.is_none() && copy.is_some_and(|copy| copy.common.is_some());
    let fits = copy.is_some_and(|copy| predict(copy) <= SWITCH_WITHIN)
        && lag.is_some_and(|lag| lag <= FRESH);
    if complete && (fits && !unprepared || long_enough) && !awaits_owner(view, grain) {
        return Step::Ready;
    }
    let pending = copy.map_or(Bytes(0), |copy| copy.pending);
    let predicted = copy.map_or(Span::ZERO, predict);
    let to = view.cluster.node_name(to);
    if complete && fits {
        return Step::Waits(BlockedReason::PreparingCopy { to });
    }
    Step::Waits(BlockedReason::PreCopy { to, pending, predicted })
}

/// Returns whether the target has the last state of the grain. During the transfer, the owner reports this first. Its
/// report counts only if the target has reported data since its last start, because its disk may have been replaced.
fn has_last_state(view: PlannerInput<'_>, grain: &Grain, to: NodeId, last: &Snapshot) -> bool {
    let Some(data) = view.observed.data(to, grain.id) else { return false };
    let head = data.head.as_ref().map(|head| head.guid);
    let received = |node: NodeId| view.observed.nodes.get(&node).map(|report| report.last);
    // A later report of the target shows what it has now.
    let is_newer = grain.owner.is_some_and(|owner| received(owner) >= received(to));
    let by_owner = view.observed.copy(grain, to).and_then(|copy| copy.common).filter(|_| is_newer);
    [head, by_owner].contains(&Some(last.guid))
}

fn released(
    view: PlannerInput<'_>,
    grain: &Grain,
    to: NodeId,
    operation: OperationId,
    last: &Snapshot,
) -> Step {
    let complete = has_last_state(view, grain, to, last) || mutant::is(Mutant::MovesUnfinished);
    // The owner has released the grain. When the target has the last state, it does not matter whether the owner is
    // online.
    let target_lives = view.is_online(to);
    let cancelled = !goes_back(view, grain, operation)
        && view.cluster.operations.get(&operation).is_none_or(|it| it.cancel_requested);
    if complete && target_lives && !cancelled {
        return Step::Ready;
    }
    let problem = view.observed.transfer_problem(grain, to);
    let failing = view.elapsed(TimerKey::CopyFails(grain.id));
    let fails = problem.filter(|_| failing >= START_WITHIN);
    if let Some(why) = obstacle(view, grain, to, operation).or(fails) {
        return Step::Abort(why);
    }
    let pending = view.observed.copy(grain, to).map_or(Bytes(0), |copy| copy.pending);
    let to = view.cluster.node_name(to);
    Step::Waits(BlockedReason::SendingFinalIncrement { to, pending })
}

/// Ends a migration when all its grains answer. `lead` is the first one of `all`.
fn finish_migration(
    view: PlannerInput<'_>,
    lead: &Grain,
    all: &[&Grain],
    operation: OperationId,
    plan: &mut ClusterPlan,
) {
    let end = Command::EndMigration { grain: lead.id, epoch: lead.epoch, operation };
    let is_promoted = |it: &Grain| {
        let data = view.owner_report(it).and_then(|report| report.data.as_ref());
        data.is_some_and(|data| data.owner && data.epoch == it.epoch)
    };
    let has_failed = |it: &Grain| {
        is_promoted(it) && view.owner_report(it).is_some_and(|it| it.migration.start_failed)
    };
    let pending = all
        .iter()
        .copied()
        .filter(|it| it.started.is_none() && (it.should_run() || !is_promoted(it)));
    let Some(grain) = pending.min_by_key(|it| !has_failed(it)) else {
        return plan.commands.push(end);
    };
    let (Some(owner), Stage::Starting { from, .. }) = (grain.owner, &grain.stage) else { return };
    let (id, from, start_failed) = (grain.id, *from, has_failed(grain));
    if !view.is_online(owner) {
        // The failover of a group begins when its migration has ended.
        if all.len() > 1 || view.cluster.group_of(grain).len() > 1 {
            return plan.commands.push(end);
        }
        // The grain should not run, so it can wait until the node is back or an operator decides.
        if !grain.should_run() {
            let reason = BlockedReason::StoppedThere { owner: view.cluster.node_name(owner) };
            return report_blocked(all, grain, operation, &reason, plan);
        }
        let mut loads = Loads::of(view.cluster, view.observed, Some(id));
        return failover::decide(view, grain, &mut loads, plan);
    }
    let grace = grain.spec.health_grace().unwrap_or_default();
    let wait_limit = START_WITHIN + grace;
    // The owner can have restarted in the meantime.
    let boot = view.cluster.nodes.get(&owner).and_then(|node| node.boot);
    let timers = [Some(TimerKey::Starting(id)), boot.map(|boot| TimerKey::Online(owner, boot))];
    let mut waited = timers.into_iter().flatten().map(|it| view.elapsed(it));
    let too_long = waited.all(|waited| waited >= wait_limit);
    if too_long || start_failed {
        // A grain goes back once. If it answers on neither node it stays there, and its owner continues to start it. A
        // promoted orphan stays as well, because an operator has chosen this data.
        let promoted = promotion(view.cluster, id, operation).is_some();
        let back = grain.rolled_back_by != Some(operation)
            && view.is_online(from)
            && !promoted
            && can_return(view, grain, from);
        let why = start_failure(view, grain);
        plan.commands.push(match back {
            true => {
                Command::RollBackMigration { grain: lead.id, epoch: lead.epoch, operation, why }
            }
            false => end,
        });
        return;
    }
    report_blocked(all, grain, operation, &starting(view, grain), plan);
}

/// Returns whether a grain can go back. A group that has come together stays, as does one that has followed its device.
fn can_return(view: PlannerInput<'_>, grain: &Grain, from: NodeId) -> bool {
    view.cluster.group_of(grain).iter().filter(|it| it.owner.is_some()).all(|it| {
        matches!(it.stage, Stage::Starting { from: its, .. } if its == from)
            && lacks_offer(view.cluster, it, from).filter(|_| it.should_run()).is_none()
    })
}

#[cfg(test)]
mod tests;
