//! Commands about operations: start, phases, cancel, end.

use scrap_schema::codes::EventCode;
use scrap_schema::command::GrainDefinition;
use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::operation::{Operation, OperationBlocker, OperationState, Phase, Summary, Work};

use self::allowed::{allowed, require_stable};
use super::change::{EventSubject, StateChange};
use super::grains::{cancel_replaced_operation, insert, not_busy, not_trashed, place_clone};
use super::operation_record::{begin, finish, finish_with, running};
use super::orphans;
use super::snapshots::not_removed;
use crate::state::cluster::{Grain, Outcome, Stage};
use crate::state::refusal::{IS_DRAINED, Refusal};
use crate::state::rules::{cancellable, is_free_to_move, is_undoing};

mod allowed;

pub(super) use allowed::require_idle_owner;

pub(super) fn start(
    change: &mut StateChange<'_>,
    id: OperationId,
    work: &Work,
    definition: Option<&GrainDefinition>,
) -> Result<Outcome, Refusal> {
    if change.cluster.operations.contains_key(&id) {
        return Ok(Outcome::Operation { operation: id });
    }
    match work {
        Work::Drain { node } => drain(change, id, *node)?,
        Work::Clone { from, snapshot, grain, .. } => {
            let definition = definition
                .ok_or_else(|| Refusal::Invalid { why: "a clone needs a spec".into() })?;
            clone(change, id, work, (*from, *snapshot), *grain, definition)?;
        }
        Work::Fork { grain, .. } => {
            let definition =
                definition.ok_or_else(|| Refusal::Invalid { why: "a fork needs a spec".into() })?;
            orphans::fork(change, id, work, *grain, definition)?;
        }
        Work::Discard { by, .. } => orphans::discard(change, id, work, by.as_deref())?,
        Work::Create { .. } => {
            return Err(Refusal::out_of_date("this command does not create grains"));
        }
        Work::Update { .. } => {
            return Err(Refusal::out_of_date("an update begins with a change of the spec"));
        }
        Work::Start { grain }
        | Work::Stop { grain }
        | Work::Restart { grain }
        | Work::Migrate { grain, .. }
        | Work::Failover { grain, .. }
        | Work::Snapshot { grain, .. }
        | Work::Promote { grain, .. }
        | Work::Restore { grain, .. } => on_grain(change, id, *grain, work)?,
    }
    Ok(Outcome::Operation { operation: id })
}

fn on_grain(
    change: &mut StateChange<'_>,
    id: OperationId,
    grain: GrainId,
    work: &Work,
) -> Result<(), Refusal> {
    let before = change.grain(grain)?;
    not_trashed(before)?;
    allowed(change.cluster, before, work)?;
    match work {
        Work::Start { .. } | Work::Stop { .. } => cancel_replaced_operation(change, grain)?,
        Work::Failover { .. } => free_from_lost_owner(change, grain)?,
        Work::Migrate { .. } if is_free_to_move(change.cluster, before) => (),
        Work::Create { .. }
        | Work::Restart { .. }
        | Work::Migrate { .. }
        | Work::Drain { .. }
        | Work::Snapshot { .. }
        | Work::Restore { .. }
        | Work::Clone { .. }
        | Work::Fork { .. }
        | Work::Promote { .. }
        | Work::Update { .. }
        | Work::Discard { .. } => not_busy(before)?,
    }
    begin_on_grain(change, id, grain, work)
}

/// Begins an operation on a grain whose state permits it.
fn begin_on_grain(
    change: &mut StateChange<'_>,
    id: OperationId,
    grain: GrainId,
    work: &Work,
) -> Result<(), Refusal> {
    let (index, name) = (change.index, change.grain(grain)?.name.clone());
    begin(change, id, work.clone(), &name, work.first_phase());
    let grain = change.grain_mut(grain)?;
    grain.operation = Some(id);
    if let Work::Start { .. } | Work::Stop { .. } = work {
        let running = matches!(work, Work::Start { .. });
        if grain.program().running != running {
            grain.spec.set_running(running);
            grain.generation = grain.generation.saturating_add(1);
            grain.modified = index;
        }
    }
    if let Work::Restart { .. } = work {
        grain.stage = Stage::Restarting { operation: Some(id) };
    }
    if let Work::Restore { snapshot, .. } = work {
        grain.stage = Stage::Restoring { operation: id, snapshot: *snapshot };
    }
    Ok(())
}

/// Returns the operation that ends when a grain runs with the manifest that was applied. Begins one if the grain
/// restarts because of the manifest, or should run and does not. Returns `None` if the grain runs or should not run, or
/// if another kind of operation works on it.
pub(super) fn follow_start(
    change: &mut StateChange<'_>,
    id: GrainId,
    new: OperationId,
) -> Result<Option<OperationId>, Refusal> {
    let grain = change.grain(id)?;
    if let Some(running) = change.cluster.operation_of(grain)
        && matches!(running.work, Work::Update { .. })
    {
        return Ok(Some(running.id));
    }
    if !grain.should_run() || change.cluster.operations.contains_key(&new) {
        return Ok(None);
    }
    let owner = change.cluster.owner_of(grain);
    let is_online = owner.is_some_and(|owner| owner.liveness.is_online());
    if let Some(running) = change.cluster.operation_of(grain) {
        let starts = running.work.only_starts();
        // The present start uses the previous manifest, so its result does not count for the new one.
        let is_outdated = grain.stage == Stage::Stable && grain.needs_restart && is_online;
        if !starts || !is_outdated {
            return Ok(starts.then_some(running.id));
        }
        cancel_replaced_operation(change, id)?;
    }
    let grain = change.grain(id)?;
    let work = match grain.stage {
        Stage::Stable if grain.needs_restart && is_online => Work::Restart { grain: id },
        Stage::Unplaced | Stage::Stable if grain.started.is_none() => Work::Start { grain: id },
        Stage::Restarting { .. } => Work::Start { grain: id },
        Stage::Unplaced
        | Stage::Stable
        | Stage::PreCopy { .. }
        | Stage::Quiescing { .. }
        | Stage::Released { .. }
        | Stage::Starting { .. }
        | Stage::Restoring { .. }
        | Stage::Updating { .. }
        | Stage::Cloning { .. } => return Ok(None),
    };
    begin_on_grain(change, new, id, &work)?;
    Ok(Some(new))
}

/// Ends the operation that a lost owner was performing on a grain, or a failover that waits, so that a new failover can
/// begin. Refuses if the operation ends by itself. This applies to all steps of a migration except the start on the new
/// owner, which ends only when the grain answers.
fn free_from_lost_owner(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    let Some(running) = change.cluster.operation_of(grain) else { return Ok(()) };
    let is_free = match &grain.stage {
        Stage::Stable
        | Stage::Restarting { .. }
        | Stage::Restoring { .. }
        | Stage::Updating { .. } => match &running.work {
            Work::Create { .. }
            | Work::Start { .. }
            | Work::Stop { .. }
            | Work::Restart { .. }
            | Work::Snapshot { .. }
            | Work::Restore { .. }
            | Work::Promote { .. }
            | Work::Update { .. }
            | Work::Migrate { .. }
            | Work::Failover { .. } => true,
            Work::Drain { .. } | Work::Clone { .. } | Work::Fork { .. } | Work::Discard { .. } => {
                false
            }
        },
        Stage::Starting { .. } => true,
        Stage::Unplaced
        | Stage::PreCopy { .. }
        | Stage::Quiescing { .. }
        | Stage::Released { .. }
        | Stage::Cloning { .. } => false,
    };
    if !is_free {
        return not_busy(grain);
    }
    let (operation, drains) = (running.id, matches!(running.work, Work::Drain { .. }));
    let owner = change.cluster.owner_name(grain);
    let message = if matches!(running.work, Work::Failover { .. }) {
        "replaced by a newer failover request".to_owned()
    } else {
        format!("node {owner} did not finish it, and a failover was requested")
    };
    if grain.stage.is_migrating() {
        super::moves::leave_migration(change, id)?;
    }
    let grain = change.grain_mut(id)?;
    if let (Stage::Restoring { snapshot, .. }, Some(_), None) =
        (&grain.stage, grain.spec.app(), &grain.backups.source)
    {
        grain.app.interrupted_restore = Some(*snapshot);
    }
    (grain.stage, grain.operation, grain.app.pending) = (Stage::Stable, None, None);
    // The grain has left the drained node, and the drain continues with the other grains.
    if !drains {
        finish_with(change, operation, OperationState::Failed, message)?;
    }
    Ok(())
}

fn drain(change: &mut StateChange<'_>, id: OperationId, node: NodeId) -> Result<(), Refusal> {
    let before = change.node(node)?;
    let name = before.name.clone();
    if let Some(operation) = before.drain {
        return Err(match change.cluster.running_operation(operation).is_some() {
            true => Refusal::busy("node", &name, operation),
            false => Refusal::node_unfit(name, IS_DRAINED),
        });
    }
    change.node_mut(node)?.drain = Some(id);
    begin(change, id, Work::Drain { node }, &name, Phase::Move);
    Ok(())
}

fn clone(
    change: &mut StateChange<'_>,
    id: OperationId,
    work: &Work,
    from: (GrainId, Option<scrap_schema::snapshot::Guid>),
    grain: GrainId,
    definition: &GrainDefinition,
) -> Result<(), Refusal> {
    let source = change.grain(from.0)?;
    not_trashed(source)?;
    require_stable(source)?;
    if source.app.pending.is_some() {
        not_busy(source)?;
    }
    let architecture = source.app.architecture.clone();
    if let Some(snapshot) = from.1 {
        not_removed(source, snapshot)?;
    }
    let (owner, epoch) = (source.owner, source.epoch);
    let stage = Stage::Cloning { operation: id, from: from.0, snapshot: from.1, orphan: None };
    insert(change, grain, definition, stage)?;
    begin(change, id, work.clone(), &definition.name, Phase::Data);
    let new = change.grain_mut(grain)?;
    new.operation = Some(id);
    new.backups.is_test = matches!(work, Work::Clone { is_test: true, .. });
    (new.app.has_foreign_data, new.app.architecture) = (architecture.is_some(), architecture);
    // The clone starts on the node of its source, so that no data has to be transferred. The leader migrates it later
    // if an operator requests that.
    place_clone(change, grain, owner, epoch)
}

pub(super) fn end(
    change: &mut StateChange<'_>,
    operation: OperationId,
    failed: bool,
    cancelled: bool,
    summary: &Summary,
) -> Result<Outcome, Refusal> {
    let state = match (failed, cancelled) {
        (true, _) => OperationState::Failed,
        (false, true) => OperationState::Cancelled,
        (false, false) => OperationState::Succeeded,
    };
    // A stage of the operation ends by itself.
    let mut grains = change.cluster.grains.values();
    if let Some(grain) = grains.find(|grain| grain.stage.operation() == Some(operation)) {
        let why = format!("the operation is still changing grain {}", grain.name);
        return Err(Refusal::out_of_date(why));
    }
    finish(change, operation, state, summary)
}

pub(super) fn cancel(change: &mut StateChange<'_>, id: OperationId) -> Result<Outcome, Refusal> {
    let operation = change.operation(id)?;
    if operation.state == OperationState::Cancelled {
        return Ok(Outcome::Unchanged);
    }
    cancellable(change.cluster, operation).map_err(|why| Refusal::NotCancellable {
        operation: id.to_string(),
        why: why.to_owned(),
    })?;
    if operation.cancel_requested {
        return Ok(Outcome::Unchanged);
    }
    let message = format!("{} {}: cancellation requested", operation.work.word(), operation.target);
    change.operation_mut(id)?.cancel_requested = true;
    change.emit_info(EventCode::OperationCancelling, EventSubject::operation(id), message);
    Ok(Outcome::Operation { operation: id })
}

/// Records what a stalled operation needs. This is reported once, and again only if the need changes.
pub(super) fn record_stalled(
    change: &mut StateChange<'_>,
    id: OperationId,
    phase: Phase,
    need: &OperationBlocker,
) -> Result<Outcome, Refusal> {
    let operation = running(change, id)?;
    if operation.phases.last().is_none_or(|last| last.phase != phase) {
        return Err(Refusal::out_of_date("the operation has entered another phase"));
    }
    if operation.needs.as_ref().is_some_and(|known| known.kind == need.kind) {
        return Ok(Outcome::Unchanged);
    }
    let mut message =
        format!("{} {} makes no progress: {}", operation.work.word(), operation.target, need.what);
    message.push_str(&format!("; to investigate: {}", need.look));
    if let Some(cancel) = &need.cancel {
        message.push_str(&format!("; to cancel it: {cancel}"));
    }
    let about = EventSubject { grain: operation.work.grain(), ..EventSubject::operation(id) };
    change.operation_mut(id)?.needs = Some(need.clone());
    change.emit_warning(EventCode::OperationStalled, about, message);
    Ok(Outcome::Done)
}

/// Ends an operation as failed, because a node cannot do its part. The grain returns to its previous stage.
pub(super) fn fail_stuck_operation(
    change: &mut StateChange<'_>,
    id: OperationId,
    node: NodeId,
    why: &str,
) -> Result<Outcome, Refusal> {
    let operation = running(change, id)?;
    let grain = operation.work.grain().and_then(|id| change.cluster.grains.get(&id));
    let hint = grain.and_then(|grain| hint_for_failed_start(operation, grain));
    let moved = grain.filter(|_| matches!(operation.work, Work::Failover { .. }));
    let loss = moved.and_then(|grain| grain.last_failover.as_ref()?.loss.clone());
    // A volume that cannot adopt its dataset has nothing to keep.
    let adopts = |it: &&Grain| it.spec.adoption().is_some() && !it.has_dataset;
    let unadopted =
        grain.filter(adopts).filter(|it| super::shared::require_unused(change.cluster, it).is_ok());
    let mut never_was = unadopted.map(|it| it.id);
    if let Some(grain) = grain.filter(|grain| grain.stage.operation() == Some(id)) {
        let grain = grain.id;
        let undoes = is_undoing(operation);
        match change.grain(grain)?.stage {
            // The data cannot go back, so the new version is the only one that can run.
            Stage::Restoring { .. } if undoes => {
                let grain = change.grain_mut(grain)?;
                (grain.stage, grain.app.undone) = (Stage::Stable, None);
                (grain.app.present.before, grain.app.present.on_trial) = (None, false);
            }
            // Before the assignment the grain stays with its owner.
            Stage::PreCopy { .. } | Stage::Quiescing { .. } | Stage::Released { .. } => {
                super::moves::leave_migration(change, grain)?;
            }
            Stage::Restarting { .. } | Stage::Restoring { .. } | Stage::Updating { .. } => {
                change.grain_mut(grain)?.stage = Stage::Stable
            }
            // The new grain has no data yet.
            Stage::Cloning { .. } => never_was = Some(grain),
            // After the assignment the operation can only be completed.
            Stage::Starting { .. } => {
                return Err(Refusal::out_of_date("the operation can only be completed now"));
            }
            Stage::Unplaced | Stage::Stable => (),
        }
    }
    let message = format!("node {}: {why}", change.cluster.node_name(node));
    let summary = Summary { message, hint, loss, ..Summary::default() };
    let outcome = finish(change, id, OperationState::Failed, &summary)?;
    if let Some(grain) = never_was {
        super::child_volumes::remove_empty(change, grain)?;
    }
    Ok(outcome)
}

/// Returns the hint for an operation that ends because its grain does not run. The node does not give up.
fn hint_for_failed_start(operation: &Operation, grain: &Grain) -> Option<String> {
    // A snapshot does not start the grain.
    let starts = grain.stage == Stage::Stable && !matches!(operation.work, Work::Snapshot { .. });
    let name = &grain.name;
    (starts && grain.should_run())
        .then(|| format!("the node continues to start it; to end that: scrapctl stop {name}"))
}
