//! Ends operations that have reached their goal, and returns why the others wait. Also ends the creation or the start
//! of a grain that no node can take.
//!
//! **Invariant:** a stalled operation does not fail. `stalled` records what it needs.
//!
//! **Never:** end a migration or a drain. Their modules do that.

pub(crate) mod stalled;

use scrap_schema::command::Command;
use scrap_schema::id::OperationId;
use scrap_schema::operation::{Operation, Summary, Work};
use scrap_schema::problem::Code;
use scrap_schema::snapshot::{Guid, Purpose};
use scrap_schema::spec::Amounts;
use scrap_schema::unit::Span;

use crate::facts::observed::TimerKey;
use crate::leader::orphans;
use crate::leader::plan::{BlockedReason, ClusterPlan, Next, PlannerInput, Subject};
use crate::leader::update_progress::{self, unchecked};
use crate::placement::{other_system, platform_hint};
use crate::state::cluster::{EpochRejection, Grain, Stage};
use crate::state::rules::{
    awaited_backup, common_limit, has_changed_owner, is_owner_confirmed_stopped, loss_text,
    missing_label_hint, shared_hint, start_obstacle, template_source,
};

/// How long the leader looks for a node for a new grain before the operation fails. All nodes have reported to a new
/// leader by then.
const PLACE_WITHIN: Span = Span::from_secs(5);

/// Returns the command that ends an operation as succeeded.
pub(crate) fn succeed(operation: OperationId, summary: Summary) -> Command {
    Command::FinishOperation { operation, failed: false, cancelled: false, summary }
}

fn succeeded(message: String) -> Next {
    Next::Done(Summary { message, ..Summary::default() })
}

pub(crate) fn finish(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    for operation in view.cluster.running_operations() {
        let Some(id) = operation.work.grain() else { continue };
        let end = match view.cluster.grains.get(&id) {
            Some(grain) => match orphans::offline_orphan_reason(view, operation) {
                Some(reason) => Next::Waits(reason),
                None => end(view, operation, grain),
            },
            None => Next::Failed("the grain was removed".to_owned()),
        };
        let operation = operation.id;
        match end {
            Next::Step(command) => plan.commands.push(*command),
            Next::Done(summary) => plan.commands.push(succeed(operation, summary)),
            Next::Failed(message) => {
                plan.commands.push(orphans::give_up(operation, false, message))
            }
            Next::Cancelled(message) => {
                plan.commands.push(orphans::give_up(operation, true, message))
            }
            Next::Waits(reason) => plan.wait(Subject::Operation(operation), reason),
            Next::Elsewhere => (),
        }
    }
}

fn end(view: PlannerInput<'_>, operation: &Operation, grain: &Grain) -> Next {
    let owner = view.cluster.owner_name(grain);
    if matches!(operation.work, Work::Update { .. }) {
        return update_progress::next(view, operation, grain)
            .unwrap_or_else(|| Next::Waits(starting(view, grain)));
    }
    let begun = grain.stage != Stage::Stable;
    if matches!(operation.work, Work::Migrate { .. }) && operation.cancel_requested && !begun {
        return Next::Cancelled("nothing was changed".to_owned());
    }
    let is_failover = matches!(operation.work, Work::Failover { .. });
    if grain.owner.is_some_and(|owner| !view.is_online(owner)) && !is_failover {
        let is_stopped = !grain.should_run() && is_owner_confirmed_stopped(view.cluster, grain);
        if matches!(operation.work, Work::Stop { .. }) && is_stopped {
            return succeeded(format!(
                "grain {} is stopped, because node {owner} is fenced or shut down",
                grain.name
            ));
        }
        return Next::Waits(BlockedReason::OwnerSilent { owner });
    }
    match &operation.work {
        Work::Create { .. } | Work::Clone { .. } | Work::Fork { .. } => {
            match (grain.should_run(), grain.started) {
                (true, Some(_)) => succeeded(start_text(grain, &owner) + &unchecked(grain)),
                (false, _) if grain.has_dataset && !adopts_children(view, grain) => {
                    let state = if grain.is_volume() { "" } else { ", stopped" };
                    succeeded(format!("grain {} is on node {owner}{state}", grain.name))
                }
                (true, None) | (false, _) if grain.stage == Stage::Unplaced => Next::Elsewhere,
                (true, None) | (false, _) if matches!(grain.stage, Stage::Cloning { .. }) => {
                    Next::Waits(BlockedReason::Working { owner })
                }
                (true, None) | (false, _) => Next::Waits(starting(view, grain)),
            }
        }
        Work::Start { .. } => start_end(view, grain, owner),
        Work::Stop { .. } => match (grain.should_run(), is_stopped(view, grain)) {
            (true, _) => Next::Failed("it was started again".to_owned()),
            (false, true) => Next::Done(stop_result(view, grain)),
            (false, false) => Next::Waits(BlockedReason::Stopping { owner }),
        },
        Work::Restart { .. } => match (grain.stage == Stage::Stable, grain.started) {
            (true, Some(_)) => {
                succeeded(format!("grain {} is running again on node {owner}", grain.name))
            }
            (true, None) => Next::Waits(starting(view, grain)),
            (false, _) => Next::Waits(BlockedReason::Stopping { owner }),
        },
        Work::Restore { snapshot, .. } => restore_end(view, operation, grain, *snapshot),
        Work::Failover { .. } => failover_end(view, operation, grain),
        Work::Snapshot { .. } => Next::Waits(BlockedReason::Working { owner }),
        Work::Migrate { .. }
        | Work::Drain { .. }
        | Work::Promote { .. }
        | Work::Discard { .. }
        | Work::Update { .. } => Next::Elsewhere,
    }
}

fn restore_end(view: PlannerInput<'_>, restore: &Operation, grain: &Grain, snapshot: Guid) -> Next {
    let owner = view.cluster.owner_name(grain);
    match (grain.stage == Stage::Stable, grain.started.is_some() == grain.should_run()) {
        (true, true) => {
            let source = restored_state(grain, snapshot);
            let children = if grain.children.is_empty() {
                ""
            } else {
                " (its child volumes were not restored)"
            };
            let text = format!("grain {} has the data of {source}{children}", grain.name);
            match is_restore_copied(view, restore, grain) {
                None => Next::Waits(BlockedReason::Working { owner }),
                Some(true) => succeeded(text),
                Some(false) => succeeded(format!(
                    "{text}, but no synchronous copy has them yet, so a failover would undo this"
                )),
            }
        }
        (true, false) => Next::Waits(starting(view, grain)),
        (false, _) => Next::Waits(
            loading_backup(view, grain, &owner).unwrap_or(BlockedReason::Working { owner }),
        ),
    }
}

/// Returns whether a restore has reached the synchronous copy, if the policy has one; `None`: it is on its way.
fn is_restore_copied(view: PlannerInput<'_>, restore: &Operation, grain: &Grain) -> Option<bool> {
    let before = grain.snapshots.iter().rfind(|it| it.name.purpose == Purpose::Final(restore.id));
    let is_promised = view.cluster.sync_status(grain).is_some();
    let Some(before) = before.filter(|_| is_promised) else { return Some(true) };
    let Some(copy) = grain.sync.copy.filter(|it| view.is_online(*it)) else { return Some(false) };
    let head = view.observed.data(copy, grain.id).and_then(|it| it.head.as_ref());
    if head.is_some_and(|it| (it.name.epoch, it.name.seq) > (before.name.epoch, before.name.seq)) {
        return Some(true);
    }
    let own = view.observed.report(grain.owner?, grain.id)?;
    (own.problem.is_some() || own.copies.get(&copy)?.problem.is_some()).then_some(false)
}

fn start_text(grain: &Grain, owner: &str) -> String {
    format!("grain {} is running on node {owner}", grain.name)
}

fn start_end(view: PlannerInput<'_>, grain: &Grain, owner: String) -> Next {
    match (grain.should_run(), grain.started) {
        (false, _) if grain.is_wanted() => Next::Waits(BlockedReason::PowerFailure),
        (false, _) => Next::Failed("it was stopped again".to_owned()),
        // `plan_cluster` reports the reason.
        (true, _) if grain.stage == Stage::Unplaced => Next::Elsewhere,
        // The grain restarts because of a changed spec.
        (true, Some(_)) if matches!(grain.stage, Stage::Restarting { .. }) => {
            Next::Waits(BlockedReason::Stopping { owner })
        }
        (true, Some(_)) if !is_failing(view, grain) => succeeded(start_text(grain, &owner)),
        (true, _) => Next::Waits(starting(view, grain)),
    }
}

/// Returns the command that ends the creation or the start of a grain because no node can take it. The grain is placed
/// as soon as a node can.
pub(crate) fn fail_without_place(
    view: PlannerInput<'_>,
    grain: &Grain,
    reason: &BlockedReason,
) -> Option<Command> {
    let operation = view.cluster.operation_of(grain)?;
    let waits = match operation.work {
        Work::Create { .. } => true,
        Work::Start { .. } => grain.should_run(),
        Work::Stop { .. }
        | Work::Restart { .. }
        | Work::Migrate { .. }
        | Work::Failover { .. }
        | Work::Drain { .. }
        | Work::Snapshot { .. }
        | Work::Restore { .. }
        | Work::Clone { .. }
        | Work::Fork { .. }
        | Work::Promote { .. }
        | Work::Update { .. }
        | Work::Discard { .. } => false,
    };
    let phase = operation.phases.last()?.phase;
    let waited = view.elapsed(TimerKey::Phase(operation.id, phase));
    if !waits || waited < PLACE_WITHIN {
        return None;
    }
    let name = &grain.name;
    let obstacle = platform_hint(view.cluster, grain)
        .or_else(|| missing_label_hint(view.cluster, grain))
        .or_else(|| shared_hint(view.cluster, grain));
    let hint = obstacle.unwrap_or_else(|| {
        let explain = format!("what each node lacks: scrapctl place {name} --explain");
        if grain.is_volume() {
            return format!("volume {name} is created as soon as a node can take it; {explain}");
        }
        let Amounts { memory, disk, .. } = grain.reserved();
        format!(
            "grain {name} starts as soon as a node can take it; {explain}. It reserves {memory} of memory and {disk} of disk; \
             to lower its `resources`: scrapctl edit grain {name}"
        )
    });
    let code = Some(Code::NoPlacement);
    let summary =
        Summary { message: reason.to_string(), code, hint: Some(hint), ..Summary::default() };
    let (operation, failed, cancelled) = (operation.id, true, false);
    Some(Command::FinishOperation { operation, failed, cancelled, summary })
}

/// Returns whether the owner has reported since the start of a grain that its program does not run, or is unhealthy.
/// During maintenance, health checks can fail on purpose.
fn is_failing(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let Some(node) = grain.owner.and_then(|owner| view.observed.nodes.get(&owner)) else {
        return false;
    };
    let run = node.grains.get(&grain.id).and_then(|report| report.run.as_ref());
    let is_current = !node.precedes_start(grain, view.cluster.timing());
    let run = run.filter(|run| run.epoch == grain.epoch && is_current);
    let counts = grain.maintenance.is_none();
    run.is_some_and(|run| !run.up || counts && run.healthy == Some(false))
}

/// Returns why a grain does not answer yet, with the problem that its owner reports.
pub(crate) fn starting(view: PlannerInput<'_>, grain: &Grain) -> BlockedReason {
    if grain.suspended.is_some() {
        return BlockedReason::PowerFailure;
    }
    let owner = view.cluster.owner_name(grain);
    let backup = loading_backup(view, grain, &owner);
    if let Some(waits) = backup.or_else(|| missing_template(view, grain, &owner)) {
        return waits;
    }
    if grain.epoch_rejection != EpochRejection::No {
        return BlockedReason::EpochRejected { owner };
    }
    if let Some(what) = start_obstacle(view.cluster, grain) {
        return BlockedReason::Lacks { what };
    }
    match start_failure(view, grain) {
        None if grain.is_volume() && !grain.has_dataset => BlockedReason::Working { owner },
        problem => BlockedReason::Starting { owner, problem },
    }
}

/// Returns why a grain does not run, as its owner reports it: an action has failed, or the program ends again and again.
pub(crate) fn start_failure(view: PlannerInput<'_>, grain: &Grain) -> Option<String> {
    let owner = grain.owner?;
    if let Some(unfit) = other_system(view.cluster, grain, owner) {
        let name = &grain.name;
        return Some(format!(
            "the node {unfit}; move the grain: `scrapctl stop {name}`, `scrapctl migrate {name}`"
        ));
    }
    let report = view.observed.report(owner, grain.id)?;
    let run = report.run.as_ref().filter(|run| run.epoch == grain.epoch && run.unstable);
    let exit = run.and_then(|run| run.last_exit.as_ref());
    let exit = exit.map(|exit| format!("its program ends again and again ({exit})"));
    report.problem.clone().or(exit)
}

/// Returns the reason to wait if a grain has no data yet and its owner does not have the template.
fn missing_template(view: PlannerInput<'_>, grain: &Grain, owner: &str) -> Option<BlockedReason> {
    let template = view.cluster.template_of(grain).filter(|_| !grain.has_dataset)?;
    let to = grain.owner.filter(|to| !template.holders.contains(to))?;
    let (owner, name) = (owner.to_owned(), template.name.to_string());
    Some(match template_source(view.cluster, template, to, 0) {
        Some(from) => {
            let from = view.cluster.node_name(from);
            BlockedReason::Fetching { owner, template: name, from }
        }
        None => BlockedReason::NoTemplate { owner, template: name },
    })
}

/// Returns the reason to wait if a grain has not received its backup yet.
fn loading_backup(view: PlannerInput<'_>, grain: &Grain, owner: &str) -> Option<BlockedReason> {
    let source = awaited_backup(grain)?;
    let report = view.owner_report(grain);
    let (owner, done) = (owner.to_owned(), report.and_then(|report| report.restored));
    Some(match report.and_then(|report| report.problem.clone()).filter(|_| done.is_none()) {
        Some(problem) => BlockedReason::Starting { owner, problem: Some(problem) },
        None => {
            let (target, size) = (source.target.to_string(), source.backup.size);
            BlockedReason::LoadingBackup { owner, target, done: done.unwrap_or_default(), size }
        }
    })
}

/// Describes what a restore has restored: a backup, or a snapshot by its name or its guid.
fn restored_state(grain: &Grain, guid: Guid) -> String {
    if let Some(source) = &grain.backups.source {
        return format!("the backup of {} on target {}", source.backup.time, source.target);
    }
    grain.describe_snapshot(guid)
}

/// Returns whether the grain is committed as stopped and its owner reports no process of it.
pub(crate) fn is_stopped(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let Some(owner) = grain.owner else { return true };
    let has_reported = view.observed.has_full_report(owner);
    let runs = view.observed.report(owner, grain.id).is_some_and(|report| report.run.is_some());
    grain.started.is_none() && has_reported && !runs
}

/// Returns the result of a stop. The owner reports whether it had to kill the grain.
fn stop_result(view: PlannerInput<'_>, grain: &Grain) -> Summary {
    let report = view.owner_report(grain);
    let name = &grain.name;
    if !report.is_some_and(|report| report.killed) {
        return Summary { message: format!("grain {name} is stopped"), ..Summary::default() };
    }
    let hint =
        format!("if it needs more time, raise its `stop.timeout`: scrapctl edit grain {name}");
    Summary {
        message: format!("grain {name} did not stop in time and was killed"),
        hint: Some(hint),
        ..Summary::default()
    }
}

fn failover_end(view: PlannerInput<'_>, operation: &Operation, grain: &Grain) -> Next {
    let owner = view.cluster.owner_name(grain);
    let record = grain.last_failover.as_ref().filter(|_| has_changed_owner(operation));
    match record {
        Some(record) if grain.started.is_some() || !grain.should_run() => {
            let mut message =
                format!("grain {} is now on node {owner}, epoch {}", grain.name, grain.epoch);
            let mut loss = record.loss.clone();
            for member in view.cluster.group_of(grain).into_iter().filter(|it| it.id != grain.id) {
                let moved = member.last_failover.as_ref().filter(|it| it.at >= operation.created);
                let Some(moved) = moved else { continue };
                let lost = loss_text(moved.loss.as_ref());
                message.push_str(&format!("; {}: {lost}", member.title()));
                let both = loss.into_iter().chain(moved.loss.clone());
                loss = both.reduce(|one, other| common_limit(&one, &other));
            }
            Next::Done(Summary { message, loss, ..Summary::default() })
        }
        Some(_) => Next::Waits(starting(view, grain)),
        None if operation.cancel_requested => Next::Cancelled("nothing was changed".to_owned()),
        None if grain.owner.is_some_and(|owner| view.is_online(owner))
            && grain.epoch_rejection != EpochRejection::Confirmed =>
        {
            Next::Failed(format!("node {owner} is back: no failover is needed"))
        }
        // `leader::failover` reports the reason.
        None => Next::Elsewhere,
    }
}

fn adopts_children(view: PlannerInput<'_>, volume: &Grain) -> bool {
    view.cluster
        .children_of(volume)
        .any(|it| it.spec.adoption().is_some() && it.operation.is_some())
}

#[cfg(test)]
mod tests;
