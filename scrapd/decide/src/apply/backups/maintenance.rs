//! Records the results of the maintenance of a target.

use std::sync::Arc;

use scrap_schema::backup::{Backup, BackupError};
use scrap_schema::codes::EventCode;
use scrap_schema::command::CatalogChanges;
use scrap_schema::id::Name;
use scrap_schema::snapshot::Guid;

use super::failures::{RETRY, count_failure};
use crate::apply::change::{EventSubject, StateChange};
use crate::state::cluster::{AttachedDisk, Grain, Key, Series};
use crate::state::refusal::Refusal;
use crate::state::rules::{find_backup, grain_of_series, policy_for, series_id};

/// Makes the catalog equal to the content of the target.
pub(super) fn update_catalog(
    change: &mut StateChange<'_>,
    name: &Name,
    changes: &CatalogChanges,
) -> Result<(), Refusal> {
    let target = change.target_mut(name)?;
    target.initialized = true;
    // Otherwise its server or another cluster prunes it, and only the loss of a kept backup is unexpected.
    let is_pruned_here = target.spec.permits_deletion();
    let is_kept =
        |id: Guid| find_backup(change.cluster, id).is_some_and(|it| it.backup.is_kept(change.at));
    let lost = changes.missing.iter().filter(|id| is_pruned_here || is_kept(**id)).count();
    for record in &changes.series {
        let series = change.cluster.series.entry((name.clone(), record.id));
        series.or_insert_with(|| Arc::new(Series::new(record.clone())));
    }
    for (id, backup) in &changes.found {
        let series = match grain_of_series(change.cluster, *id).map(|grain| grain.id) {
            Some(grain) => change.series_of_grain(name, grain),
            None => change.series_mut(name, *id),
        };
        let Some(backups) = series.map(|series| &mut series.record.backups) else { continue };
        backups.retain(|known| known.id != backup.id);
        backups.push(backup.clone());
        backups.sort_by_key(Backup::order);
    }
    let is_gone = |id: &_| changes.missing.contains(id) || changes.pruned.contains(id);
    for id in change.series_ids(name) {
        let key = (name.clone(), id);
        let Some(before) = change.cluster.series.get(&key) else { continue };
        let left = before.record.backups.iter().filter(|backup| !is_gone(&backup.id)).count();
        if left == 0 && grain_of_series(change.cluster, id).is_none() {
            change.cluster.series.remove(&key);
            change.touch(Key::Series(key));
        } else if left < before.record.backups.len()
            && let Some(series) = change.series_mut(name, id)
        {
            series.record.backups.retain(|backup| !is_gone(&backup.id));
            series.discarded.retain(|id| !is_gone(id));
        }
    }
    if lost > 0 {
        let message = format!("target {name} lacks backups that SCRAP has not deleted: {lost}");
        change.emit_warning(EventCode::BackupsMissing, EventSubject::target(name), message);
    }
    Ok(())
}

/// Records whether the maintenance has succeeded. A removable disk can be unplugged in both cases.
pub(super) fn record_result(
    change: &mut StateChange<'_>,
    name: &Name,
    error: Option<&BackupError>,
) -> Result<(), Refusal> {
    let at = change.at;
    let target = change.target_mut(name)?;
    target.unlock = false;
    // A further attempt could begin while the operator unplugs the disk.
    target.needs_maintenance = error.is_some() && target.disk.is_none();
    target.disk.iter_mut().for_each(|disk| disk.released = Some(at));
    let disk = target.disk.clone();
    let Some(error) = error else {
        (target.maintained, target.failure) = (Some(at), None);
        if let Some(disk) = disk {
            release_disk(change, name, &disk);
        }
        return Ok(());
    };
    if count_failure(&mut target.failure, error, at, RETRY) || disk.is_some() {
        let message = format!("target {name}: {error}");
        change.emit_warning(EventCode::TargetFailed, EventSubject::target(name), message);
    }
    Ok(())
}

/// Reports that a disk can be unplugged, with the grains that it lacks.
fn release_disk(change: &mut StateChange<'_>, name: &Name, disk: &AttachedDisk) {
    let cluster = &*change.cluster;
    let lacks = |grain: &&Grain| {
        let series = cluster.series.get(&(name.clone(), series_id(grain)));
        let mut backups = series.into_iter().flat_map(|series| series.backups());
        policy_for(cluster, grain, name).is_some()
            && !backups.any(|it| it.disk.as_ref() == Some(&disk.name) && it.time >= disk.since)
    };
    let is_written = cluster.targets.get(name).is_some_and(|target| !target.spec.read_only);
    let lacking = cluster.grains.values().filter(|grain| is_written && lacks(grain));
    let lacking: Vec<&str> = lacking.map(|grain| grain.name.as_str()).collect();
    let message = format!("disk {} of target {name} can be unplugged", disk.name);
    if lacking.is_empty() {
        return change.emit_info(EventCode::DiskReleased, EventSubject::target(name), message);
    }
    let message = format!("{message}, but has no new backup of {}", lacking.join(", "));
    change.emit_warning(EventCode::DiskReleased, EventSubject::target(name), message);
}
