//! The steps of a migration: begin, stop, abort, roll back, end. Each command contains the epoch in which it was
//! decided. If epoch, owner or stage do not match, it is refused and has no effect. It takes the step for all grains and
//! volumes that move together.

use std::collections::BTreeSet;

use scrap_schema::codes::EventCode;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::{Operation, OperationState, Phase, Summary, Work};

use super::change::{EventSubject, StateChange};
use super::operation_record::{enter, finish, finish_with};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Grain, Outcome, Stage};
use crate::state::refusal::Refusal;
use crate::state::rules::{is_free_to_move, promotion, stopped_since};

pub(super) fn begin_migration(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
    to: NodeId,
) -> Result<Outcome, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    if grain.stage != Stage::Stable || grain.owner.is_none() || grain.owner == Some(to) {
        return Err(Refusal::out_of_date(
            "the grain has no owner, is already on this node, or is being changed",
        ));
    }
    if grain.operation.is_some_and(|held| held != operation) {
        return Err(Refusal::out_of_date("another operation works on the grain"));
    }
    change.node(to)?;
    let drain = match change.cluster.running_operation(operation).map(|running| &running.work) {
        Some(Work::Migrate { grain, .. }) if *grain == id => false,
        Some(Work::Drain { node }) if grain.owner == Some(*node) => true,
        Some(_) | None => {
            return Err(Refusal::out_of_date(
                "the operation has ended or does not move this grain",
            ));
        }
    };
    let mut members = change.cluster.moved_with(grain);
    members.retain(|it| it.owner.is_some_and(|owner| owner != to));
    if members.iter().any(|it| it.id != id && !is_free_to_move(change.cluster, it)) {
        return Err(Refusal::out_of_date("another operation works on a member of its group"));
    }
    let members: Vec<GrainId> = members.iter().map(|it| it.id).collect();
    if !drain {
        enter(change, operation, Phase::Warm)?;
    }
    let target = change.cluster.node_name(to);
    for member in &members {
        let grain = change.grain_mut(*member)?;
        (grain.operation, grain.moves_with) = (Some(operation), (members.len() > 1).then_some(id));
        grain.stage = Stage::PreCopy { to, operation };
        let message = format!("grain {} moves to node {target}: copying its data", grain.name);
        let about = EventSubject { node: Some(to), ..EventSubject::grain(*member) };
        change.emit_info(EventCode::MigrationStarted, about, message);
    }
    Ok(Outcome::Done)
}

/// Returns the grains that migrate together, the one that leads them first.
pub(super) fn companions(change: &StateChange<'_>, id: GrainId) -> Result<Vec<GrainId>, Refusal> {
    Ok(change.cluster.companions(change.grain(id)?).iter().map(|it| it.id).collect())
}

/// Ends the migration of a grain and its companions, wherever they are. A start that it has postponed continues.
pub(super) fn leave_migration(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    for id in companions(change, id)? {
        let is_start = |it: &&Operation| it.work.only_starts() && it.work.grain() == Some(id);
        let postponed = change.cluster.running_operations().find(is_start).map(|it| it.id);
        let grain = change.grain_mut(id)?;
        (grain.stage, grain.operation, grain.moves_with) = (Stage::Stable, postponed, None);
    }
    Ok(())
}

pub(super) fn quiesce(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
) -> Result<Outcome, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    let promotes = promotion(change.cluster, id, operation).map(|orphan| orphan.node);
    let can_promote = grain.stage == Stage::Stable && grain.operation == Some(operation);
    let to = if let Stage::PreCopy { to, operation: of } = &grain.stage
        && *of == operation
    {
        Some(*to)
    } else {
        promotes.filter(|_| can_promote)
    };
    let refusal = || Refusal::out_of_date("the grain is not being copied to another node");
    let to = to.ok_or_else(refusal)?;
    if is_move(change.cluster, operation) {
        enter(change, operation, Phase::Stop)?;
    }
    let ordered = change.index;
    for id in companions(change, id)? {
        change.grain_mut(id)?.stage = Stage::Quiescing { to, operation, ordered };
    }
    Ok(Outcome::Done)
}

/// Returns whether the operation migrates or promotes a single grain. A drain has many grains in different phases, and
/// only shows the phase "move".
pub(super) fn is_move(cluster: &Cluster, operation: OperationId) -> bool {
    let running = cluster.running_operation(operation);
    running.is_some_and(|it| matches!(it.work, Work::Migrate { .. } | Work::Promote { .. }))
}

pub(super) fn abort(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
    why: &str,
) -> Result<Outcome, Refusal> {
    if mutant::is(Mutant::AbortsAfterAssign) {
        let grain = change.grain_mut(id)?;
        if let Stage::Starting { from, .. } = grain.stage {
            (grain.owner, grain.stage) = (Some(from), Stage::Stable);
            grain.standbys.remove(&from);
            grain.epoch = Epoch(grain.epoch.0.saturating_sub(1));
            grain.epoch_history.pop();
            return Ok(Outcome::Done);
        }
    }
    let grain = change.grain_in_epoch(id, epoch)?;
    if grain.stage.next_owner().is_none() || grain.stage.operation() != Some(operation) {
        return Err(Refusal::out_of_date("the grain has no migration that can be aborted"));
    }
    let moves = is_move(change.cluster, operation);
    let cancelled =
        change.cluster.operations.get(&operation).is_some_and(|running| running.cancel_requested);
    for id in companions(change, id)? {
        keep_copy_on_target(change, id)?;
    }
    leave_migration(change, id)?;
    let message = format!("grain {} stays where it is: {why}", change.grain(id)?.name);
    change.emit_warning(EventCode::MigrationAborted, EventSubject::grain(id), message.clone());
    if moves {
        enter(change, operation, Phase::Undo)?;
        let state = match cancelled {
            true => OperationState::Cancelled,
            false => OperationState::Failed,
        };
        finish_with(change, operation, state, message)?;
    }
    Ok(Outcome::Done)
}

/// Keeps the copy on the target of an aborted migration if the owner is gone, because it may be the freshest one now. It
/// stays until the grain has enough copies again.
fn keep_copy_on_target(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    if grain.owner.is_some_and(|owner| change.cluster.is_online(owner)) {
        return Ok(());
    }
    let is_new =
        |it: &NodeId| change.cluster.nodes.contains_key(it) && !grain.standbys.contains(it);
    let added: BTreeSet<NodeId> = grain.each_receiver().filter(is_new).collect();
    let grain = change.grain_mut(id)?;
    // The transfer may have begun only a moment ago.
    grain.mark_as_behind(&added);
    grain.standbys.extend(added);
    Ok(())
}

/// Returns the former owner, if the grain is starting on its new owner for this operation.
fn starting_migration(
    change: &StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
) -> Result<NodeId, Refusal> {
    if let Stage::Starting { from, operation: of, .. } = &change.grain_in_epoch(id, epoch)?.stage
        && *of == operation
    {
        return Ok(*from);
    }
    Err(Refusal::out_of_date("the grain is not starting on a new node"))
}

pub(super) fn roll_back(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
    why: Option<&str>,
) -> Result<Outcome, Refusal> {
    let to = starting_migration(change, id, epoch, operation)?;
    let is_from_elsewhere =
        |it: &&Grain| matches!(it.stage, Stage::Starting { from, .. } if from != to);
    if change.cluster.companions(change.grain(id)?).iter().any(is_from_elsewhere) {
        return Err(Refusal::out_of_date("the members of the group came from different nodes"));
    }
    if is_move(change.cluster, operation) {
        enter(change, operation, Phase::Undo)?;
        let health_error = change.grain(id)?.health_error.as_ref().map(|failure| &*failure.why);
        let why = why.or(health_error).unwrap_or_default().to_owned();
        if let Some(running) = change.cluster.operations.get_mut(&operation) {
            // The final message contains it.
            running.summary.message = why;
        }
    }
    let target = change.cluster.node_name(to);
    let ordered = change.index;
    let name = not_started(change.cluster, change.grain(id)?).name.clone();
    for id in companions(change, id)? {
        let grain = change.grain_mut(id)?;
        if let Stage::Starting { from, .. } = grain.stage {
            grain.stage = Stage::Quiescing { to: from, operation, ordered };
        }
        grain.rolled_back_by = Some(operation);
    }
    let message = format!("grain {name} did not start in time: it moves back to node {target}");
    change.emit_warning(EventCode::MigrationRolledBack, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}

/// Returns the companion that should run and does not, or else the grain itself.
fn not_started<'a>(cluster: &'a Cluster, grain: &'a Grain) -> &'a Grain {
    let mut all = cluster.companions(grain).into_iter();
    all.find(|it| it.should_run() && it.started.is_none()).unwrap_or(grain)
}

/// Returns the longest time for which a migration has stopped one of its grains.
fn downtime_ms(cluster: &Cluster, grain: &Grain) -> Option<u64> {
    let of = |it: &Grain| {
        let Stage::Starting { operation, stopping, .. } = it.stage else { return None };
        Some(it.started?.since(stopped_since(cluster, it, operation, stopping)).ms())
    };
    cluster.companions(grain).into_iter().filter_map(of).max()
}

pub(super) fn end(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
) -> Result<Outcome, Refusal> {
    let from = starting_migration(change, id, epoch, operation)?;
    let grain = not_started(change.cluster, change.grain(id)?);
    let (name, owner) = (grain.name.clone(), change.cluster.owner_name(grain));
    let came_back = grain.rolled_back_by == Some(operation);
    let answers = grain.started.is_some() || !grain.should_run();
    let downtime_ms = downtime_ms(change.cluster, grain);
    let others = change.cluster.companions(grain).into_iter().filter(|it| it.id != grain.id);
    let others = others.map(Grain::title).collect::<Vec<_>>().join(", ");
    leave_migration(change, id)?;
    if !is_move(change.cluster, operation) {
        return Ok(Outcome::Done);
    }
    let (is_there, from) = (change.cluster.is_online(from), change.cluster.node_name(from));
    let shares = !others.is_empty()
        || change.grain(id).is_ok_and(|it| it.shares() || !it.spec.program().devices.is_empty());
    let stays = if is_there && shares {
        "it stays there".to_owned()
    } else {
        format!("{from} is not online")
    };
    let promoted = promotion(change.cluster, id, operation);
    let why = change.cluster.operations.get(&operation).filter(|_| came_back);
    let why = why.map(|it| it.summary.message.clone()).filter(|why| !why.is_empty());
    let orphaned = format!("its previous data is an orphan on {from}");
    let result = match (promoted, came_back, answers) {
        (Some(_), _, true) => format!("continues with the orphan on {owner}; {orphaned}"),
        (Some(_), _, false) => {
            format!("has the data of the orphan on {owner} but did not start; {orphaned}")
        }
        (None, false, true) => format!("moved from {from} to {owner}"),
        (None, false, false) => format!("moved to {owner} but did not start there; {stays}"),
        (None, true, false) => {
            format!("started neither on {from} nor on {owner}, its present owner; nothing is lost")
        }
        (None, true, true) => {
            format!("did not start on {from} and moved back to {owner}; nothing is lost")
        }
    };
    let has_succeeded = answers && (promoted.is_some() || !came_back);
    let state = if has_succeeded { OperationState::Succeeded } else { OperationState::Failed };
    let message = format!("grain {name} {result}");
    let message = if others.is_empty() { message } else { format!("{message}; with it: {others}") };
    let message = message + &why.map(|why| format!("; on {from}: {why}")).unwrap_or_default();
    finish(change, operation, state, &Summary { message, downtime_ms, ..Summary::default() })
}
