//! Commands of users about grains: create, and the trash.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::command::GrainDefinition;
use scrap_schema::event::Severity;
use scrap_schema::id::{Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::operation::{Operation, OperationState, Phase, Work};
use scrap_schema::spec::GrainSpec;
use scrap_schema::time::Timestamp;

use super::allocations::Allocation;
use super::change::{EventSubject, StateChange, unchanged_since};
use super::names::claim;
use super::operation_record::{begin, finish_with};
use super::{app_data, hosts, secrets, shared, sync};
use crate::state::cluster::{
    AppState, AutoSize, Cluster, EpochRejection, Grain, GrainBackups, Key, Outcome, OwnerEpoch,
    Stage, SyncState,
};
use crate::state::refusal::Refusal;
use crate::state::rules::{has_changed_owner, may_run};

fn require_unused_name(
    cluster: &Cluster,
    id: GrainId,
    definition: &GrainDefinition,
) -> Result<(), Refusal> {
    if let Some(other) = cluster.grain_named(&definition.name) {
        shared::with_origin(other, &definition.spec)?;
        return Err(Refusal::name_taken(other.noun(), &definition.name));
    }
    if cluster.grains.contains_key(&id) || cluster.purged.contains(&id) {
        return Err(Refusal::out_of_date("the id of the grain is already in use"));
    }
    Ok(())
}

/// Adds a new grain. Refuses a name or id that is taken, and an unknown policy or secret.
pub(super) fn insert(
    change: &mut StateChange<'_>,
    id: GrainId,
    definition: &GrainDefinition,
    stage: Stage,
) -> Result<(), Refusal> {
    require_unused_name(change.cluster, id, definition)?;
    known_policy(change, &definition.spec)?;
    secrets::require_secrets(change, &definition.spec.program().secrets)?;
    hosts::require_free(change.cluster, id, &definition.spec)?;
    shared::require_adoptable(change.cluster, &definition.spec)?;
    let allocation = Allocation::of(change.cluster, id, None, &definition.spec)?;
    let policy = change.cluster.policy_of_spec(&definition.spec);
    sync::check_supported(change.cluster, &definition.name, &definition.spec, &policy)?;
    let Allocation { template, first, second, mac, ids } = allocation;
    let grain = Grain {
        id,
        name: definition.name.clone(),
        former_names: BTreeSet::new(),
        labels: definition.labels.clone(),
        annotations: definition.annotations.clone(),
        spec: definition.spec.clone(),
        generation: 1,
        created: change.at,
        modified: change.index,
        epoch: Epoch::default(),
        owner: None,
        stage,
        standbys: BTreeSet::new(),
        pinned_copy_bases: BTreeMap::new(),
        sync: SyncState::default(),
        child_datasets: BTreeMap::new(),
        has_dataset: false,
        armed: false,
        started: None,
        needs_restart: false,
        operation: None,
        moves_with: None,
        former_volumes: BTreeSet::new(),
        children: Vec::new(),
        rolled_back_by: None,
        epoch_history: Vec::new(),
        snapshots: Vec::new(),
        removed_snapshots: Vec::new(),
        last_failover: None,
        trashed_until: None,
        template,
        address: first.v4,
        address6: first.v6,
        second_addresses: second,
        mac,
        ids,
        health_error: None,
        health_restart: None,
        maintenance: None,
        suspended: None,
        backups: GrainBackups::default(),
        app: AppState::default(),
        size: AutoSize::default(),
        epoch_rejection: EpochRejection::No,
        changed_at: change.index,
    };
    change.cluster.grains.insert(id, grain);
    change.touch(Key::Grain(id));
    claim(change, &definition.name, id)?;
    let message = format!("grain {} was created", definition.name);
    change.emit_info(EventCode::GrainCreated, EventSubject::grain(id), message);
    Ok(())
}

pub(super) fn known_policy(change: &StateChange<'_>, spec: &GrainSpec) -> Result<(), Refusal> {
    if change.cluster.policies.contains_key(&spec.policy) {
        Ok(())
    } else {
        Err(Refusal::not_found("policy", &spec.policy))
    }
}

/// Refuses while an operation works on the grain.
pub(super) fn not_busy(grain: &Grain) -> Result<(), Refusal> {
    match grain.operation {
        None => Ok(()),
        Some(operation) => Err(Refusal::busy(grain.noun(), &grain.name, operation)),
    }
}

/// Cancels the operation that starts or stops a grain, or that only waits until the grain answers, because a user has
/// requested something else. Otherwise a grain that never starts could neither be stopped nor removed. Refuses while
/// any other operation works on the grain.
pub(super) fn cancel_replaced_operation(
    change: &mut StateChange<'_>,
    id: GrainId,
) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    require_replaceable_operation(change.cluster, grain)?;
    let Some(running) = change.cluster.operation_of(grain) else { return Ok(()) };
    let message = "replaced by a newer request".to_owned();
    let operation = running.id;
    if let Stage::Restarting { operation } = &mut change.grain_mut(id)?.stage {
        *operation = None;
    }
    finish_with(change, operation, OperationState::Cancelled, message)?;
    Ok(())
}

/// Refuses unless [`cancel_replaced_operation`] would succeed.
pub(super) fn require_replaceable_operation(
    cluster: &Cluster,
    grain: &Grain,
) -> Result<(), Refusal> {
    let is_replaceable =
        |it: &Operation| it.work.only_starts_or_stops() || only_waits_for_start(grain, it);
    if cluster.operation_of(grain).is_none_or(is_replaceable) { Ok(()) } else { not_busy(grain) }
}

/// Returns whether an operation has done its work on the data and only waits until the grain answers.
#[expect(clippy::wildcard_enum_match_arm, reason = "other operations do not end with a start")]
fn only_waits_for_start(grain: &Grain, running: &Operation) -> bool {
    let is_done = match &running.work {
        Work::Restore { .. } => {
            running.phases.last().is_some_and(|record| record.phase == Phase::Start)
        }
        Work::Clone { .. } | Work::Fork { .. } => grain.has_dataset,
        Work::Failover { .. } => has_changed_owner(running),
        Work::Update { .. } => grain.app.pending.is_none() && !grain.app.present.on_trial,
        _ => false,
    };
    is_done && grain.stage == Stage::Stable
}

/// Refuses a grain in the trash.
pub(super) fn not_trashed(grain: &Grain) -> Result<(), Refusal> {
    match grain.trashed_until {
        None => Ok(()),
        Some(_) => Err(Refusal::wrong_state(&grain.name, "in the trash")),
    }
}

pub(super) fn create(
    change: &mut StateChange<'_>,
    id: GrainId,
    operation: OperationId,
    definition: &GrainDefinition,
) -> Result<Outcome, Refusal> {
    if change.cluster.operations.contains_key(&operation) {
        return Err(Refusal::out_of_date(format!("operation id {operation} is already in use")));
    }
    insert(change, id, definition, Stage::Unplaced)?;
    begin(change, operation, Work::Create { grain: id }, &definition.name, Phase::Prepare);
    change.grain_mut(id)?.operation = Some(operation);
    Ok(Outcome::Grain { grain: id, operation: Some(operation) })
}

/// Gives a clone or a fork its first owner. It starts with a snapshot of `epoch`, so its own epoch must not be lower.
pub(super) fn place_clone(
    change: &mut StateChange<'_>,
    id: GrainId,
    owner: Option<NodeId>,
    epoch: Epoch,
) -> Result<(), Refusal> {
    let armed = change.cluster.needs_lease(change.grain(id)?);
    let new = change.grain_mut(id)?;
    (new.owner, new.epoch, new.armed) = (owner, new.epoch.next().max(epoch), armed);
    new.epoch_history.extend(owner.map(|node| OwnerEpoch::new(new.epoch, node, None)));
    Ok(())
}

pub(super) fn trash(
    change: &mut StateChange<'_>,
    id: GrainId,
    if_index: Option<u64>,
    keep_until: Timestamp,
) -> Result<Outcome, Refusal> {
    let grain = change.grain(id)?;
    not_trashed(grain)?;
    unchanged_since("grain", &grain.name, grain.modified, if_index)?;
    shared::require_unused(change.cluster, grain)?;
    shared::require_at_home(change.cluster, grain)?;
    let is_cloning = matches!(grain.stage, Stage::Cloning { .. });
    match running_create_operation(change, grain) {
        Some(operation) => {
            let message = "the grain was removed".to_owned();
            finish_with(change, operation, OperationState::Cancelled, message)?;
        }
        None if is_cloning => not_busy(grain)?,
        None => cancel_replaced_operation(change, id)?,
    }
    if is_cloning {
        // The clone has no data yet, so there is nothing to keep in the trash.
        remove_permanently(change, id)?;
        return Ok(Outcome::Done);
    }
    let index = change.index;
    let grain = change.grain_mut(id)?;
    grain.trashed_until = Some(keep_until);
    grain.maintenance = None;
    grain.modified = index;
    let (name, noun, severity) = (grain.name.clone(), grain.noun(), severity_of_removal(grain));
    change.cluster.names.remove(&name);
    let message = format!("{noun} {name} is in the trash until {keep_until}");
    let about =
        EventSubject::grain(id).with(Values { until: Some(keep_until), ..Values::default() });
    change.emit_event(EventCode::GrainTrashed, severity, about, message);
    Ok(Outcome::Done)
}

fn severity_of_removal(grain: &Grain) -> Severity {
    if grain.backups.is_test { Severity::Info } else { Severity::Warning }
}

/// Returns the operation that creates this grain, if it is still in progress. A user cancels it by removing the grain.
fn running_create_operation(change: &StateChange<'_>, grain: &Grain) -> Option<OperationId> {
    let operation = change.cluster.running_operation(grain.operation?)?;
    let makes =
        matches!(operation.work, Work::Create { .. } | Work::Clone { .. } | Work::Fork { .. });
    makes.then_some(operation.id)
}

/// Restarts running grains that lack a change of their spec, as soon as nothing else works on them.
pub(super) fn restart_outdated(change: &mut StateChange<'_>) {
    for id in change.changed_grains() {
        if let Some(grain) = change.cluster.grains.get_mut(&id)
            && grain.needs_restart
            && grain.is_free()
            && grain.should_run()
        {
            grain.stage = Stage::Restarting { operation: None };
        }
    }
}

/// Removes a grain permanently.
pub(super) fn remove_permanently(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    let (name, severity) = (grain.name.clone(), severity_of_removal(grain));
    let message = match grain.spec.adoption() {
        Some(it) => format!(
            "volume {name} was released: node {} keeps dataset {}, and all copies are deleted",
            it.node, it.dataset
        ),
        None => format!(
            "{} was purged: online nodes delete its data now, offline nodes when they are back",
            grain.title()
        ),
    };
    let of_app = app_data::secrets_of(grain).filter(|_| grain.spec.app().is_some());
    let secrets: Vec<Name> = of_app.cloned().collect();
    let sources: Vec<Name> = grain.source_secrets().collect();
    if let Some(removed) = change.cluster.grains.remove(&id) {
        change.close_series(&removed);
    }
    app_data::remove_unused_secrets(change, &secrets);
    app_data::remove_unused_sources(change, &sources);
    change.cluster.purged.insert(id);
    // While the grain was in the trash, another one may have taken its name.
    if change.cluster.names.get(&name) == Some(&id) {
        change.cluster.names.remove(&name);
    }
    change.touch(Key::Grain(id));
    change.touch(Key::Purged(id));
    let about = EventSubject::grain(id).named("grains", &name);
    change.emit_event(EventCode::GrainPurged, severity, about, message);
    Ok(())
}

pub(super) fn undelete(change: &mut StateChange<'_>, id: GrainId) -> Result<Outcome, Refusal> {
    let grain = change.grain(id)?;
    if grain.trashed_until.is_none() {
        return Ok(Outcome::Unchanged);
    }
    let name: Name = grain.name.clone();
    if change.cluster.names.contains_key(&name) {
        return Err(Refusal::name_taken("grain", &name));
    }
    shared::require_available(change.cluster, grain.template, &grain.spec)?;
    let spec = hosts::without_taken(change.cluster, id, grain.spec.clone());
    let has_lost = spec != grain.spec;
    let index = change.index;
    let grain = change.grain_mut(id)?;
    grain.trashed_until = None;
    grain.former_names.clear();
    (grain.spec, grain.generation) = (spec, grain.generation.saturating_add(has_lost.into()));
    grain.modified = index;
    claim(change, &name, id)?;
    let lost = if has_lost {
        ", without the host names or the role of the proxy that another grain has taken"
    } else {
        ""
    };
    let message = format!("grain {name} is out of the trash{lost}");
    change.emit_info(EventCode::GrainUndeleted, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}

pub(super) fn purge(
    change: &mut StateChange<'_>,
    id: GrainId,
    if_index: Option<u64>,
) -> Result<Outcome, Refusal> {
    let grain = change.grain(id)?;
    unchanged_since("grain", &grain.name, grain.modified, if_index)?;
    not_busy(grain)?;
    if grain.trashed_until.is_none() {
        return Err(Refusal::wrong_state(&grain.name, "not in the trash"));
    }
    if may_run(change.cluster, grain) {
        return Err(Refusal::wrong_state(&grain.name, "still running: it is being stopped"));
    }
    remove_permanently(change, id)?;
    Ok(Outcome::Done)
}
