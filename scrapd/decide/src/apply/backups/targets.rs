//! Commands that create, change and remove backup targets, and the reports about their removable disks.

use std::sync::Arc;

use scrap_schema::codes::EventCode;
use scrap_schema::command::SeriesRecord;
use scrap_schema::id::{Name, NodeId};
use scrap_schema::spec::TargetSpec;

use super::failures::protected;
use crate::apply::change::{EventSubject, StateChange, unchanged_since};
use crate::apply::secrets::require_secrets;
use crate::state::cluster::{AttachedDisk, Key, Outcome, Series, TargetState, Task};
use crate::state::refusal::Refusal;
use crate::state::rules::{awaited_backup, node_of_target};

fn new_target(spec: &TargetSpec, modified: u64) -> TargetState {
    TargetState {
        spec: spec.clone(),
        modified,
        initialized: false,
        job: None,
        disk: None,
        needs_maintenance: false,
        unlock: false,
        maintained: None,
        failure: None,
        verifications: Vec::new(),
        verify_requested: None,
        on_disk_of: None,
    }
}

/// Creates or changes a target. Its maintenance follows at once, and shows whether the target works.
pub(in crate::apply) fn put(
    change: &mut StateChange<'_>,
    name: &Name,
    if_index: Option<u64>,
    spec: &TargetSpec,
) -> Result<Outcome, Refusal> {
    let before = change.cluster.targets.get(name);
    if let Some(before) = before {
        unchanged_since("target", name, before.modified, if_index)?;
        if before.spec == *spec {
            return Ok(Outcome::Unchanged);
        }
    }
    require_secrets(change, spec.secrets())?;
    require_own_location(change, name, spec)?;
    let word = if before.is_some() { "changed" } else { "created" };
    let is_moved = before.is_some_and(|before| before.spec.location() != spec.location());
    if is_moved {
        forget_results(change, name)?;
    }
    let index = change.index;
    let target = change.cluster.targets.entry(name.clone());
    let target = target.or_insert_with(|| new_target(spec, index));
    let is_same_node = target.spec.node == spec.node;
    target.initialized &= target.spec.location() == spec.location();
    target.on_disk_of.take_if(|_| is_moved || !is_same_node);
    // A restore test ends by itself. Other jobs are repeated with the new spec.
    target.job.take_if(|job| !matches!(job.task, Task::Test { .. }));
    let is_listed = |name: &Name| spec.disks().iter().any(|disk| disk.name == *name);
    target.disk.take_if(|disk| !is_same_node || !is_listed(&disk.name));
    let is_removable = spec.removable.is_some();
    target.verifications.retain(|it| it.disk.as_ref().map_or(!is_removable, is_listed));
    (target.spec, target.modified) = (spec.clone(), index);
    for id in change.series_ids(name) {
        // A disk that is not listed any more is lost or retired.
        if let Some(series) = change.series_mut(name, id) {
            series.record.backups.retain(|it| it.disk.as_ref().map_or(!is_removable, is_listed));
        }
    }
    change.retry_target(name)?;
    let message = format!("target {name} was {word}");
    change.emit_info(EventCode::TargetPut, EventSubject::target(name), message);
    Ok(Outcome::Done)
}

/// Forgets the tests and verifications of a target, because they were those of other storage.
fn forget_results(change: &mut StateChange<'_>, name: &Name) -> Result<(), Refusal> {
    let target = change.target_mut(name)?;
    (target.maintained, target.verifications) = (None, Vec::new());
    for id in change.series_ids(name) {
        if let Some(series) = change.series_mut(name, id) {
            (series.last_test, series.test_failure) = (None, None);
        }
    }
    Ok(())
}

/// Lets the next job create the repository, for example on a new disk. An existing repository stays as it is.
pub(super) fn initialize(change: &mut StateChange<'_>, name: &Name) -> Result<Outcome, Refusal> {
    if change.target(name)?.spec.read_only {
        return Err(protected(name, "readOnly"));
    }
    let target = change.target_mut(name)?;
    target.initialized = false;
    // Its node has opened the target without creating it.
    target.job.take_if(|job| !matches!(job.task, Task::Test { .. }));
    forget_results(change, name)?;
    change.retry_target(name)?;
    Ok(Outcome::Done)
}

/// Refuses storage that another target uses, because each of them would prune the backups of the other one.
fn require_own_location(
    change: &StateChange<'_>,
    name: &Name,
    spec: &TargetSpec,
) -> Result<(), Refusal> {
    let location = |spec: &TargetSpec| spec.location().trim_end_matches('/').to_owned();
    let is_same = |other: &TargetSpec| match spec.disks() {
        [] => {
            let on_two_nodes =
                spec.node.as_ref().zip(other.node.as_ref()).is_some_and(|(a, b)| a != b);
            let is_directory = spec.location().starts_with('/');
            location(other) == location(spec) && !(is_directory && on_two_nodes)
        }
        disks => disks.iter().any(|disk| other.disks().iter().any(|it| it.guid == disk.guid)),
    };
    let mut others = change.cluster.targets.iter().filter(|(other, _)| *other != name);
    match others.find(|(_, other)| is_same(&other.spec)) {
        None => Ok(()),
        Some((other, _)) => Err(Refusal::Impossible {
            why: format!("target {other} uses the same storage as target {name}"),
            hint: format!("use another location, or name target {other} in the policy"),
        }),
    }
}

pub(super) fn import(
    change: &mut StateChange<'_>,
    name: &Name,
    spec: &TargetSpec,
    series: &[SeriesRecord],
) -> Result<Outcome, Refusal> {
    if change.cluster.targets.contains_key(name) {
        return Err(Refusal::name_taken("target", name));
    }
    require_secrets(change, spec.secrets())?;
    require_own_location(change, name, spec)?;
    let initialized = series.iter().any(|record| !record.backups.is_empty());
    let target = TargetState { initialized, ..new_target(spec, change.index) };
    change.cluster.targets.insert(name.clone(), target);
    change.touch(Key::Target(name.clone()));
    for record in series {
        let key = (name.clone(), record.id);
        change.cluster.series.insert(key.clone(), Arc::new(Series::new(record.clone())));
        change.touch(Key::Series(key));
    }
    let message = format!("target {name} was recovered");
    change.emit_info(EventCode::TargetRecovered, EventSubject::target(name), message);
    Ok(Outcome::Done)
}

pub(super) fn delete(
    change: &mut StateChange<'_>,
    name: &Name,
    if_index: Option<u64>,
) -> Result<Outcome, Refusal> {
    let target = change.target(name)?;
    unchanged_since("target", name, target.modified, if_index)?;
    let policy = change.cluster.policies.iter().find(|(_, state)| {
        state.policy.backup.iter().flat_map(|it| &it.targets).any(|named| named.contains(name))
    });
    let mut grains = change.cluster.grains.values();
    let restored = grains.find(|grain| awaited_backup(grain).is_some_and(|it| it.target == *name));
    let is_tested = target.job.as_ref().is_some_and(|job| matches!(job.task, Task::Test { .. }));
    let user = policy
        .map(|(policy, _)| format!("policy {policy}"))
        .or_else(|| is_tested.then(|| "a restore test".to_owned()))
        .or_else(|| restored.map(|grain| format!("the restore of grain {}", grain.name)));
    if let Some(by) = user {
        return Err(Refusal::in_use("target", name, by));
    }
    for id in change.series_ids(name) {
        change.cluster.series.remove(&(name.clone(), id));
        change.touch(Key::Series((name.clone(), id)));
    }
    change.cluster.targets.remove(name);
    change.touch(Key::Target(name.clone()));
    change.maintain_possible_copies()?;
    let message = format!("target {name} was removed; the backups on it stay");
    change.emit_warning(EventCode::TargetRemoved, EventSubject::target(name), message);
    Ok(Outcome::Done)
}

pub(super) fn report_disk(
    change: &mut StateChange<'_>,
    name: &Name,
    node: NodeId,
    disk: Option<&Name>,
) -> Result<Outcome, Refusal> {
    let target = change.target(name)?;
    let is_listed = disk.is_none_or(|disk| target.spec.disks().iter().any(|it| it.name == *disk));
    if node_of_target(change.cluster, target) != Some(node) || !is_listed {
        return Err(Refusal::out_of_date("the target was changed"));
    }
    let before = target.disk_name().cloned();
    if before.as_ref() == disk {
        return Ok(Outcome::Unchanged);
    }
    let since = change.at;
    let target = change.target_mut(name)?;
    target.disk = disk.map(|name| AttachedDisk { name: name.clone(), since, released: None });
    if let Some(before) = before {
        if disk.is_some() {
            // Its result would be recorded for the wrong disk.
            target.job.take_if(|job| !matches!(job.task, Task::Test { .. }));
        }
        let message = format!("disk {before} of target {name} was unplugged");
        change.emit_info(EventCode::DiskUnplugged, EventSubject::target(name), message);
    }
    if let Some(disk) = disk {
        change.retry_target(name)?;
        let message = format!("disk {disk} of target {name} is plugged in: do not unplug it yet");
        change.emit_info(EventCode::DiskPluggedIn, EventSubject::target(name), message);
    }
    Ok(Outcome::Done)
}
