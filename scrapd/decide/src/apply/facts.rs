//! Reports of nodes about their own work. A report from an older epoch is refused.

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::command::{Command, RestartTarget};
use scrap_schema::id::{Epoch, GrainId, OperationId};
use scrap_schema::operation::{OperationState, Phase, Work};
use scrap_schema::snapshot::{Purpose, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;

use super::change::{EventSubject, StateChange};
use super::operation_record::{enter, finish_with, running};
use super::{app_data, child_datasets, moves, orphans, updates};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{
    EpochRejection, Grain, HealthFailure, HealthRestart, Orphan, OrphanKey, Outcome, RejectedEpoch,
    Stage,
};
use crate::state::refusal::Refusal;

#[expect(clippy::wildcard_enum_match_arm, reason = "the dispatcher sends only facts here")]
pub(super) fn apply(change: &mut StateChange<'_>, command: &Command) -> Result<Outcome, Refusal> {
    match command {
        Command::DatasetCreated { grain, epoch } => dataset_created(change, *grain, *epoch),
        Command::GrainLeaseEnabled { grain, epoch, seen } => {
            grain_lease_enabled(change, *grain, *epoch, *seen)
        }
        Command::GrainStarted { grain, epoch, at, seen } => {
            record_start(change, *grain, *epoch, *at, *seen)
        }
        Command::GrainStopped { grain, epoch, at, seen } => {
            record_stop(change, *grain, *epoch, *at, *seen)
        }
        Command::GrainReleased { grain, epoch, operation, last, stopping, quiesced } => {
            record_release(change, *grain, *epoch, (*operation, *quiesced), last, *stopping)
        }
        Command::SnapshotTaken { grain, epoch, operation, snapshot } => {
            snapshot_taken(change, *grain, *epoch, *operation, snapshot)
        }
        Command::GrainRestored { grain, epoch, operation, before, restored } => {
            record_restore(change, *grain, *epoch, *operation, before, restored.as_ref())
        }
        Command::GrainHealth { grain, epoch, health_error, restart, seen } => {
            let restart = restart.as_ref().zip(health_error.as_deref());
            health(change, *grain, *epoch, (health_error.as_deref(), restart), *seen)
        }
        Command::EpochRejected { grain, epoch, verified } => {
            record_rejection(change, *grain, *epoch, *verified)
        }
        Command::OrphanCreated {
            grain,
            orphan_epoch,
            node,
            base,
            head,
            newer,
            used,
            shared_until,
            seen,
        } => {
            let key = OrphanKey { grain: *grain, epoch: *orphan_epoch, node: *node };
            let orphan = Orphan {
                key,
                head: head.clone(),
                shared_until: *shared_until,
                stopped: stopped_at(change, &key),
                base: *base,
                newer: *newer,
                used: *used,
                kept: change.at,
                left_on: None,
                discard: None,
            };
            orphans::created(change, orphan, *seen)
        }
        Command::OrphanRemoved { grain, orphan_epoch, node, head_again, seen } => {
            let key = OrphanKey { grain: *grain, epoch: *orphan_epoch, node: *node };
            orphans::removed(change, key, *head_again, *seen)
        }
        Command::ChildDatasetsFound { grain, node, datasets } => {
            child_datasets::record(change, *grain, *node, datasets.as_ref())
        }
        _ => Err(Refusal::out_of_date("not a report of a node")),
    }
}

/// Returns when the grain had verifiably stopped on the node of an orphan, if the failover that ended this epoch is
/// known.
fn stopped_at(change: &StateChange<'_>, key: &OrphanKey) -> Option<Timestamp> {
    let grain = change.cluster.grains.get(&key.grain)?;
    let ended = grain.last_failover.as_ref();
    let ended = ended.filter(|it| it.from == key.node && it.epoch == key.epoch.next())?;
    Some(ended.loss.as_ref()?.until)
}

/// Returns a grain if the report is from its present epoch and it has an owner. Only owners report facts.
fn owned_in<'a>(
    change: &'a StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
) -> Result<&'a Grain, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    match grain.owner {
        Some(_) => Ok(grain),
        None => Err(Refusal::out_of_date("the grain has no owner")),
    }
}

fn dataset_created(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
) -> Result<Outcome, Refusal> {
    if owned_in(change, id, epoch)?.has_dataset {
        return Ok(Outcome::Unchanged);
    }
    let grain = change.grain_mut(id)?;
    grain.has_dataset = true;
    let is_restored = grain.backups.source.take().is_some();
    if grain.spec.app().is_some() {
        grain.app.is_blank = !is_restored && !matches!(grain.stage, Stage::Cloning { .. });
        grain.app.has_foreign_data |= is_restored;
    }
    if matches!(grain.stage, Stage::Cloning { .. }) {
        grain.stage = Stage::Stable;
    }
    Ok(Outcome::Done)
}

/// Records the rejection of an epoch in two steps. After the first report the owner begins nothing in this epoch. When
/// it has applied that, it confirms the rejection. Only then is it certain that the epoch has never begun. So its base
/// is removed, and newer data of other nodes does not count as diverged because of it.
fn record_rejection(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    verified: bool,
) -> Result<Outcome, Refusal> {
    let grain = owned_in(change, id, epoch)?;
    let owner = change.cluster.owner_name(grain);
    match (grain.epoch_rejection, verified) {
        (EpochRejection::Reported, false) | (EpochRejection::Confirmed, _) => {
            return Ok(Outcome::Unchanged);
        }
        (EpochRejection::No, true) => {
            return Err(Refusal::out_of_date("the owner has not reported the rejection yet"));
        }
        (EpochRejection::No, false) if grain.started.is_some() || grain.stage != Stage::Stable => {
            return Err(Refusal::out_of_date("the epoch has already begun"));
        }
        (EpochRejection::No, false) => {
            change.grain_mut(id)?.epoch_rejection = EpochRejection::Reported;
            return Ok(Outcome::Done);
        }
        (EpochRejection::Reported, true) => (),
    }
    let at = change.at;
    let grain = change.grain_mut(id)?;
    grain.epoch_rejection = EpochRejection::Confirmed;
    // An epoch that never began leaves the choice between all copies. If it had begun and its disk was replaced, newer
    // data of earlier epochs has diverged. After the promotion of an orphan, copies can have its data although the
    // grain is stopped.
    if let Some((last, earlier)) = grain.epoch_history.split_last_mut() {
        let promoted = last.base.as_ref().filter(|base| base.name.purpose == Purpose::Orphan);
        let promotes =
            promoted.is_some_and(|base| !earlier.iter().any(|it| it.starts_from(base.guid)));
        let removes_base = !(last.answered || promotes);
        if last.epoch == epoch {
            let base = if removes_base { last.base.take() } else { None };
            last.rejected = Some(RejectedEpoch { at, base });
        }
    }
    let message = format!(
        "grain {}: node {owner} does not have the data to continue from; the leader chooses another copy",
        grain.name
    );
    change.emit_warning(EventCode::EpochRejected, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}

fn grain_lease_enabled(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    seen: Option<u64>,
) -> Result<Outcome, Refusal> {
    let grain = owned_in(change, id, epoch)?;
    if grain.armed {
        return Ok(Outcome::Unchanged);
    }
    change.up_to_date(grain, seen)?;
    // The owner may have removed the deadline while no lease was needed.
    let leases = change.cluster.identity.as_ref().map_or(0, |identity| identity.leases);
    if seen.is_some_and(|seen| seen < leases) && !mutant::is(Mutant::LateReports) {
        return Err(Refusal::out_of_date(
            "the node had not applied the last change of which grains need a lease",
        ));
    }
    // The policy may not require a lease any more. Then instances that were started since have no deadline.
    if !change.cluster.needs_lease(change.grain(id)?) {
        return Err(Refusal::out_of_date("the grain needs no lease"));
    }
    let grain = change.grain_mut(id)?;
    grain.armed = true;
    // Without a lease the owner can have written for any time without a connection to the leader. The leader removes
    // the mark when the copy is in step.
    grain.mark_as_behind(&grain.receivers());
    Ok(Outcome::Done)
}

fn record_start(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    at: Timestamp,
    seen: Option<u64>,
) -> Result<Outcome, Refusal> {
    let grain = owned_in(change, id, epoch)?;
    if grain.started.is_some() {
        return Ok(Outcome::Unchanged);
    }
    change.up_to_date(grain, seen)?;
    if !grain.stage.allows_running() {
        return Err(Refusal::out_of_date("the grain should be stopped"));
    }
    // The owner will stop the grain as soon as it has applied the rejection.
    if change.grain(id)?.epoch_rejection != EpochRejection::No {
        return Err(Refusal::out_of_date("the owner has rejected this epoch"));
    }
    let volumes = change.cluster.volumes_of(&grain.spec).filter(|it| it.owner == grain.owner);
    for id in volumes.map(|it| it.id).chain([id]).collect::<Vec<_>>() {
        let grain = change.grain_mut(id)?;
        let present = grain.epoch_history.last_mut().filter(|it| it.epoch == grain.epoch);
        present.into_iter().for_each(|it| it.answered = true);
    }
    let grain = change.grain_mut(id)?;
    grain.started = Some(at);
    let (name, owner) = (grain.name.clone(), grain.owner);
    let node = owner.map_or_else(String::new, |owner| change.cluster.node_name(owner));
    let message = format!("grain {name} is running on node {node}, epoch {epoch}");
    let about = EventSubject { node: owner, ..EventSubject::grain(id) };
    let about = about.with(Values { epoch: Some(epoch), ..Values::default() });
    change.emit_info(EventCode::GrainStarted, about, message);
    app_data::record_answer(change, id)?;
    if change.grain(id)?.app.present.on_trial {
        updates::pass(change, id)?;
    }
    Ok(Outcome::Done)
}

fn record_stop(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    at: Timestamp,
    seen: Option<u64>,
) -> Result<Outcome, Refusal> {
    let grain = owned_in(change, id, epoch)?;
    let restarting = matches!(grain.stage, Stage::Restarting { .. });
    let operation = grain.stage.operation().filter(|_| restarting);
    if grain.started.is_none() && !restarting && grain.health_error.is_none() {
        return Ok(Outcome::Unchanged);
    }
    change.up_to_date(grain, seen)?;
    if let Some(operation) = operation {
        enter(change, operation, Phase::Start)?;
    }
    let grain = change.grain_mut(id)?;
    grain.clear_run_state();
    grain.health_error = None;
    grain.suspended = grain.suspended.and(Some(at));
    if restarting {
        grain.stage = Stage::Stable;
    }
    let message = format!("grain {} is stopped", grain.name);
    change.emit_info(EventCode::GrainStopped, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}

fn record_release(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    order: (OperationId, u64),
    last: &Snapshot,
    stopping: Timestamp,
) -> Result<Outcome, Refusal> {
    let operation = order.0;
    let to = if let Stage::Quiescing { to, operation: of, ordered } =
        &owned_in(change, id, epoch)?.stage
        && (*of, *ordered) == order
    {
        *to
    } else {
        return Err(Refusal::out_of_date("it was not asked for"));
    };
    if moves::is_move(change.cluster, operation) {
        enter(change, operation, Phase::Final)?;
    }
    let grain = change.grain_mut(id)?;
    grain.clear_run_state();
    grain.stage = Stage::Released { to, operation, last: last.clone(), stopping };
    Ok(Outcome::Done)
}

fn snapshot_taken(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
    snapshot: &Snapshot,
) -> Result<Outcome, Refusal> {
    owned_in(change, id, epoch)?;
    let restores = matches!(running(change, operation)?.work, Work::Restore { grain, .. } | Work::Update { grain } if grain == id);
    if restores {
        // The state before the restore.
        record_user_snapshot(change, id, snapshot)?;
        return Ok(Outcome::Done);
    }
    if !matches!(running(change, operation)?.work, Work::Snapshot { grain, .. } if grain == id) {
        return Err(Refusal::out_of_date("it was not asked for"));
    }
    record_user_snapshot(change, id, snapshot)?;
    let name = snapshot.name_or_guid();
    let message = format!("snapshot {name} is taken");
    finish_with(change, operation, OperationState::Succeeded, message)
}

/// Records changes of the health, not every check, and the first restart of each kind that a failure causes.
fn health(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    (health_error, restart): (Option<&str>, Option<(&RestartTarget, &str)>),
    seen: Option<u64>,
) -> Result<Outcome, Refusal> {
    let grain = owned_in(change, id, epoch)?;
    let has_changed = grain.health_error.is_some() != health_error.is_some();
    let restart = restart.filter(|(target, _)| grain.present_restart() != Some(*target));
    if !has_changed && restart.is_none() {
        return Ok(Outcome::Unchanged);
    }
    change.up_to_date(grain, seen)?;
    let (name, owner) = (grain.name.clone(), grain.owner);
    let node = owner.map_or_else(String::new, |owner| change.cluster.node_name(owner));
    let about = EventSubject { node: owner, ..EventSubject::grain(id) };
    let at = change.at;
    if has_changed {
        change.grain_mut(id)?.health_error = health_error.map(|why| HealthFailure {
            since: at,
            why: why.to_owned(),
            restarted: None,
        });
        if let Some(why) = health_error {
            let message = format!("grain {name} is unhealthy on node {node}: {why}");
            change.emit_warning(EventCode::GrainUnhealthy, about.clone(), message);
        } else {
            let message = format!("grain {name} is healthy again on node {node}");
            change.emit_info(EventCode::GrainHealthy, about.clone(), message);
        }
    }
    if let Some((target, why)) = restart {
        let (target, why) = (target.clone(), why.to_owned());
        let what = match &target {
            RestartTarget::Service(service) => format!("service {service} in grain {name}"),
            RestartTarget::Grain => format!("grain {name}"),
        };
        let message = format!("node {node} restarts {what}, because a health check fails");
        let grain = change.grain_mut(id)?;
        if let Some(health_error) = &mut grain.health_error {
            health_error.restarted = Some(target.clone());
        }
        grain.health_restart = Some(HealthRestart { at, target, why });
        change.emit_warning(EventCode::GrainRestarting, about, message);
    }
    Ok(Outcome::Done)
}

fn record_user_snapshot(
    change: &mut StateChange<'_>,
    id: GrainId,
    snapshot: &Snapshot,
) -> Result<(), Refusal> {
    let grain = change.grain_mut(id)?;
    let is_known = grain.snapshots.iter().any(|known| known.guid == snapshot.guid);
    // A user can remove a snapshot before its node has reported it.
    if !is_known && !grain.removed_snapshots.contains(&snapshot.guid) {
        grain.snapshots.push(snapshot.clone());
    }
    Ok(())
}

fn record_restore(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    operation: OperationId,
    before: &Snapshot,
    restored: Option<&SnapshotName>,
) -> Result<Outcome, Refusal> {
    let stage = &owned_in(change, id, epoch)?.stage;
    if !matches!(stage, Stage::Restoring { operation: of, .. } if *of == operation) {
        return Err(Refusal::out_of_date("it was not asked for"));
    }
    enter(change, operation, Phase::Start)?;
    record_user_snapshot(change, id, before)?;
    let grain = change.grain_mut(id)?;
    grain.clear_run_state();
    grain.stage = Stage::Stable;
    let message =
        format!("grain {} was restored; its previous data is snapshot {}", grain.name, before.guid);
    change.emit_warning(EventCode::GrainRestored, EventSubject::grain(id), message);
    app_data::follow_restore(change, id, restored, before)?;
    Ok(Outcome::Done)
}
