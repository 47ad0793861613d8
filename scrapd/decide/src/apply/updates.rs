//! The steps of an update: prepare, stop, snapshot, trial, and its end. The spec keeps the old version until the trial
//! begins.

use std::collections::BTreeSet;

use scrap_schema::codes::EventCode;
use scrap_schema::command::UpdateStep;
use scrap_schema::feature::Feature;
use scrap_schema::id::{Epoch, GrainId, OperationId};
use scrap_schema::operation::{OperationState, Phase, Work};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::{CONVERT_FOR, Version};

use super::change::{EventSubject, StateChange};
use super::operation_record::{begin_for, enter, finish_with};
use super::undo_update::undo;
use super::{app_data, grains, operations, snapshots};
use crate::state::cluster::{Cluster, Grain, Outcome, PendingUpdate, Period, Stage, mark_of};
use crate::state::refusal::Refusal;
use crate::state::rules::{BEFORE_UPDATE, undo_snapshot};

/// Number of snapshots from before updates that stay.
const SNAPSHOTS_KEPT: usize = 3;

/// Splits a new spec into the part that applies at once, and the version that an update has to bring.
pub(super) fn split(
    cluster: &Cluster,
    grain: &Grain,
    spec: &GrainSpec,
) -> Result<(GrainSpec, Option<Version>), Refusal> {
    let is_empty =
        !grain.has_dataset && grain.backups.source.is_none() && grain.stage.operation().is_none();
    let (Some(present), Some(new)) = (Version::of(&grain.spec), Version::of(spec)) else {
        return Ok((spec.clone(), None));
    };
    if present.is_in(spec) || is_empty || grain.app.is_blank && grain.app.pending.is_none() {
        return Ok((spec.clone(), None));
    }
    let rest = present.applied_to(spec.clone());
    if grain.app.pending.as_ref().is_some_and(|pending| pending.version == new) {
        return Ok((rest, None));
    }
    grains::require_replaceable_operation(cluster, grain)?;
    operations::require_idle_owner(cluster, grain)?;
    Ok((rest, Some(new)))
}

/// Begins an update that [`split`] has permitted.
pub(super) fn start(
    change: &mut StateChange<'_>,
    id: GrainId,
    operation: OperationId,
    version: Version,
) -> Result<(), Refusal> {
    grains::cancel_replaced_operation(change, id)?;
    begin_for(change, operation, Work::Update { grain: id }, Phase::Prepare)?;
    let pending = PendingUpdate { operation, version, prepared: BTreeSet::new(), before: None };
    change.grain_mut(id)?.app.pending = Some(pending);
    Ok(())
}

pub(super) fn advance(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    step: &UpdateStep,
) -> Result<Outcome, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    let outdated = || Refusal::out_of_date("the update is not at this step");
    let pending = |operation: &OperationId| {
        grain.app.pending.clone().filter(|it| it.operation == *operation).ok_or_else(outdated)
    };
    let is_stopping = matches!(grain.stage, Stage::Updating { .. });
    match step {
        UpdateStep::Prepared { operation, node } => {
            let mut pending = pending(operation)?;
            pending.prepared.insert(*node);
            change.grain_mut(id)?.app.pending = Some(pending);
        }
        UpdateStep::Abort { operation, why } => {
            let errors = errors_of_new_digests(grain, &pending(operation)?.version, why);
            if is_stopping {
                change.grain_mut(id)?.stage = Stage::Stable;
            }
            abort(change, (id, *operation), errors, why)?;
        }
        UpdateStep::Stop { operation } if grain.stage == Stage::Stable => {
            pending(operation)?;
            enter(change, *operation, Phase::Stop)?;
            change.grain_mut(id)?.stage = Stage::Updating { operation: *operation };
        }
        UpdateStep::Stopped { operation, before } if is_stopping => {
            let pending =
                Some(pending(operation)?).filter(|it| it.before.is_none()).ok_or_else(outdated)?;
            enter(change, *operation, Phase::Final)?;
            let grain = change.grain_mut(id)?;
            grain.clear_run_state();
            grain.snapshots.push(before.clone());
            grain.app.pending = Some(PendingUpdate { before: Some(before.clone()), ..pending });
        }
        UpdateStep::Try { operation } if is_stopping => {
            let PendingUpdate { version, before, .. } = pending(operation)?;
            let before = before.ok_or_else(outdated)?;
            enter(change, *operation, Phase::Start)?;
            try_version(change, id, &version, &before)?;
        }
        UpdateStep::Undo { before, why, seen }
            if undo_snapshot(change.cluster, grain) == Some(*before) =>
        {
            change.up_to_date(grain, *seen)?;
            undo(change, id, *before, why)?;
        }
        UpdateStep::Checked { errors } => {
            change.grain_mut(id)?.app.update_errors.clone_from(errors)
        }
        UpdateStep::Stop { .. }
        | UpdateStep::Stopped { .. }
        | UpdateStep::Try { .. }
        | UpdateStep::Undo { .. } => {
            return Err(outdated());
        }
    }
    Ok(Outcome::Done)
}

/// Ends an update before its trial. `errors` are recorded unless a user has cancelled it.
fn abort(
    change: &mut StateChange<'_>,
    (id, operation): (GrainId, OperationId),
    errors: Vec<(String, String)>,
    why: &str,
) -> Result<(), Refusal> {
    let state = match change.operation(operation)?.cancel_requested {
        true => OperationState::Cancelled,
        false => OperationState::Failed,
    };
    if state == OperationState::Failed && change.cluster.all_run(Feature::UpdateErrors.since()) {
        change.grain_mut(id)?.app.update_errors.extend(errors);
    }
    finish_with(change, operation, state, format!("nothing was changed: {why}")).map(drop)
}

/// Returns an error for each service that gets another image of the same tag, as in a nightly update.
fn errors_of_new_digests(grain: &Grain, version: &Version, why: &str) -> Vec<(String, String)> {
    let services = grain.spec.app().into_iter().flat_map(|app| &app.services);
    let moved = services.filter(|(name, old)| {
        version
            .services
            .get(*name)
            .is_some_and(|new| new.image == old.image && new.digest != old.digest)
    });
    moved.map(|(name, _)| (name.clone(), why.to_owned())).collect()
}

/// Lets the new version start. During maintenance an operator works on the data, so no failure undoes the update.
fn try_version(
    change: &mut StateChange<'_>,
    id: GrainId,
    version: &Version,
    before: &Snapshot,
) -> Result<(), Refusal> {
    let grain = change.grain_mut(id)?;
    // A confirmation applies to one update.
    grain.annotations.remove(CONVERT_FOR);
    (grain.stage, grain.app.pending, grain.app.granted) = (Stage::Stable, None, None);
    grain.clear_run_state();
    let on_trial = grain.maintenance.is_none();
    let period = Period { after: mark_of(&before.name), before: Some(before.guid), on_trial };
    app_data::switch(change, id, version, period)
}

/// Ends the trial of a grain that has answered, which opens its ports.
pub(super) fn pass(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    let grain = change.grain_mut(id)?;
    (grain.app.present.on_trial, grain.app.undone) = (false, None);
    let images = Version::of(&grain.spec).map(|it| app_data::images(&it)).unwrap_or_default();
    let message = format!("grain {} is updated: {images}", grain.name);
    let is_of_update = |it: &&Snapshot| matches!(&it.name.purpose, Purpose::User(name) if name.as_str().starts_with(BEFORE_UPDATE));
    let old = grain.snapshots.iter().rev().filter(is_of_update).skip(SNAPSHOTS_KEPT);
    let old: Vec<Guid> =
        old.map(|it| it.guid).filter(|it| Some(*it) != grain.app.present.before).collect();
    change.emit_info(EventCode::GrainUpdated, EventSubject::grain(id), message);
    old.into_iter().try_for_each(|guid| snapshots::remove(change, id, guid).map(drop))
}

/// Begins an interrupted restore again, if the grain is free.
pub(super) fn repeat_restore(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    let Some(snapshot) = grain.app.interrupted_restore.filter(|_| grain.is_free()) else {
        return Ok(());
    };
    let Period { before, on_trial, .. } = grain.app.present;
    let is_undo = on_trial
        && before == Some(snapshot)
        && change.cluster.all_run(Feature::NarrowRestores.since());
    let operation = change.operation_id(id);
    begin_for(change, operation, Work::Restore { grain: id, snapshot, is_undo }, Phase::Data)?;
    let grain = change.grain_mut(id)?;
    (grain.stage, grain.app.interrupted_restore) = (Stage::Restoring { operation, snapshot }, None);
    Ok(())
}

pub(super) fn record_volumes(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    has_postgres: bool,
    seen: u64,
) -> Result<Outcome, Refusal> {
    change.up_to_date(change.grain_in_epoch(id, epoch)?, Some(seen))?;
    change.grain_mut(id)?.app.has_postgres = Some(has_postgres);
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests;
