//! Commands that begin, advance and end the job of a target.

use scrap_schema::backup::{Backup, BackupError, RestoreTest};
use scrap_schema::codes::EventCode;
use scrap_schema::command::{JobResult, NewJob, SeriesRecord};
use scrap_schema::event::Severity;
use scrap_schema::id::{BootId, Epoch, GrainId, Name, NodeId};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::failures::{READ_RETRY, RETRY, count_failure};
use super::{maintenance, restores, verification};
use crate::apply::change::{EventSubject, StateChange};
use crate::state::cluster::{Cluster, DaemonVersion, Grain, Job, Outcome, Series, Task};
use crate::state::refusal::Refusal;
use crate::state::rules::{
    backup_targets, data_without_backup, describe_grain, grain_of_series, series_id,
};

fn worker(change: &StateChange<'_>, node: NodeId) -> Result<Option<(NodeId, BootId)>, Refusal> {
    let boot = change.node(node)?.boot;
    Ok(Some((node, boot.unwrap_or(BootId(0)))))
}

pub(super) fn begin(
    change: &mut StateChange<'_>,
    name: &Name,
    job: &NewJob,
) -> Result<Outcome, Refusal> {
    if change.target(name)?.job.is_some() {
        return Err(Refusal::out_of_date("the target has a job"));
    }
    let mut began = change.at;
    let (task, worker) = match job {
        NewJob::Backup { grain } => {
            let present = change.grain(*grain)?;
            let owner = present.owner.ok_or_else(|| Refusal::out_of_date("it has no owner"))?;
            let (epoch, worker) = (present.epoch, worker(change, owner)?);
            match change.series_of_grain(name, *grain).and_then(|it| take_prepared(it, epoch)) {
                Some(prepared) => {
                    began = prepared.began;
                    (prepared.task, None)
                }
                None => (Task::Snapshot { grain: *grain, epoch }, worker),
            }
        }
        NewJob::Maintain { node } => (Task::Maintain, worker(change, *node)?),
        NewJob::Verify { node } => {
            (verification::task(change.target(name)?), worker(change, *node)?)
        }
        NewJob::Test { backup } => match restores::begin_test(change, *backup)? {
            Ok(task) => (task, None),
            Err((series, refusal)) => {
                let error = BackupError::new(format!("cannot create the copy: {refusal}"));
                record_test(change, name, series, change.index, Err(&error));
                return Ok(Outcome::Done);
            }
        },
    };
    let (id, task_began) = (change.index, change.at);
    let target = change.target_mut(name)?;
    target.job = Some(Job { id, began, task_began, task, worker });
    target.disk.iter_mut().for_each(|disk| disk.released = None);
    Ok(Outcome::Done)
}

/// Removes the prepared backup of a series. Returns it unless the grain has moved, or a newer one was requested.
fn take_prepared(series: &mut Series, present: Epoch) -> Option<Job> {
    let prepared = series.prepared.take().filter(|job| series.requested < Some(job.id));
    prepared.filter(|job| matches!(job.task, Task::Save { epoch, .. } if epoch == present))
}

fn running(change: &StateChange<'_>, name: &Name, id: u64) -> Result<Job, Refusal> {
    let job = change.target(name)?.job.clone().filter(|job| job.id == id);
    job.ok_or_else(|| Refusal::out_of_date("the job has ended"))
}

pub(super) fn assign(
    change: &mut StateChange<'_>,
    name: &Name,
    id: u64,
    node: NodeId,
) -> Result<Outcome, Refusal> {
    let job = running(change, name, id)?;
    if job.worker.is_some() || !matches!(job.task, Task::Save { .. }) {
        return Err(Refusal::out_of_date("the job needs no node"));
    }
    let job = Job { worker: worker(change, node)?, ..job };
    change.target_mut(name)?.job = Some(job);
    Ok(Outcome::Done)
}

pub(super) fn end(
    change: &mut StateChange<'_>,
    name: &Name,
    id: u64,
    error: Option<&BackupError>,
) -> Result<Outcome, Refusal> {
    let job = running(change, name, id)?;
    match (&job.task, error) {
        (Task::Test { series, backup, copy, .. }, error) => {
            let started = change.cluster.grains.get(copy).is_some_and(|it| it.started.is_some());
            restores::remove_copy(change, *copy)?;
            let (at, duration_ms) = (change.at, change.at.since(job.began).ms());
            let passed = RestoreTest { at, backup: *backup, duration_ms, started };
            record_test(change, name, *series, id, error.map_or(Ok(passed), Err));
        }
        (Task::Snapshot { grain, .. } | Task::Save { grain, .. }, Some(error)) => {
            record_failed_backup(change, name, id, *grain, error);
        }
        (Task::Maintain, Some(error)) => maintenance::record_result(change, name, Some(error))?,
        (Task::Verify { part }, Some(error)) => {
            verification::record_result(change, name, (id, *part), Err(error))?;
        }
        (
            Task::Snapshot { .. } | Task::Save { .. } | Task::Maintain | Task::Verify { .. },
            None,
        ) => (),
    }
    let target = change.target_mut(name)?;
    target.job = None;
    target.needs_maintenance |= match job.task {
        // A prune can free the space that the backup lacks.
        Task::Save { .. } => true,
        // The maintenance ends with the message that the disk can be unplugged.
        Task::Snapshot { .. } | Task::Test { .. } => target.disk.is_some(),
        Task::Maintain | Task::Verify { .. } => false,
    };
    Ok(Outcome::Done)
}

pub(super) fn report(
    change: &mut StateChange<'_>,
    name: &Name,
    id: u64,
    node: NodeId,
    result: &JobResult,
) -> Result<Outcome, Refusal> {
    let job = running(change, name, id)?;
    if job.worker.is_none_or(|(worker, _)| worker != node) {
        return Err(Refusal::out_of_date("another node performs the job"));
    }
    let next = match (&job.task, result) {
        (_, JobResult::Failed { error }) => return end(change, name, id, Some(error)),
        (Task::Snapshot { grain, epoch }, JobResult::Snapshot { snapshot, warning, group }) => {
            let of_grain = change.cluster.grains.get(grain).map(|it| (name.clone(), series_id(it)));
            let keep = of_grain.and_then(|key| change.cluster.series.get(&key)?.keep_requested);
            for (grain, snapshot, warning) in group.iter().cloned() {
                if change.grain(grain).is_ok_and(|it| it.owner == Some(node))
                    && let Some(series) = change.series_of_grain(name, grain)
                {
                    let task = Task::Save { grain, epoch: snapshot.name.epoch, snapshot, warning };
                    series.keep_requested =
                        series.keep_requested.or(keep.filter(|(first, _)| *first < id));
                    series.prepared = Some(Job { task, worker: None, ..job });
                }
            }
            let (snapshot, warning) = (snapshot.clone(), warning.clone());
            let task = Task::Save { grain: *grain, epoch: *epoch, snapshot, warning };
            Some(Job { task, task_began: change.at, worker: None, ..job })
        }
        (Task::Save { grain, .. }, JobResult::Saved { backup }) => {
            record_backup(change, name, id, (*grain, node), backup);
            let target = change.target_mut(name)?;
            (target.initialized, target.needs_maintenance) = (true, true);
            // The target works again.
            target.failure.iter_mut().for_each(|failure| failure.retry_at = job.began);
            None
        }
        (Task::Maintain, JobResult::Maintained { changes, error, on_own_disk }) => {
            // Only the node that exports a shared directory can find it on its own disk.
            let known = &mut change.target_mut(name)?.on_disk_of;
            *known = on_own_disk.then_some(node).or(known.filter(|known| *known != node));
            maintenance::update_catalog(change, name, changes)?;
            maintenance::record_result(change, name, error.as_ref())?;
            None
        }
        (Task::Verify { part }, JobResult::Verified { damage, erasable }) => {
            verification::record_result(
                change,
                name,
                (id, *part),
                Ok((damage.as_ref(), *erasable)),
            )?;
            None
        }
        (
            _,
            JobResult::Snapshot { .. }
            | JobResult::Saved { .. }
            | JobResult::Maintained { .. }
            | JobResult::Verified { .. },
        ) => {
            return Err(Refusal::out_of_date("the job has another task"));
        }
    };
    change.target_mut(name)?.job = next;
    Ok(Outcome::Done)
}

fn record_failed_backup(
    change: &mut StateChange<'_>,
    name: &Name,
    job: u64,
    grain: GrainId,
    error: &BackupError,
) {
    let (at, grain_name) = (change.at, change.cluster.grain_name(grain));
    let Some(series) = change.series_of_grain(name, grain) else { return };
    series.requested.take_if(|requested| *requested < job);
    if count_failure(&mut series.failure, error, at, RETRY) {
        let message = format!("the backup of grain {grain_name} to target {name} failed: {error}");
        let about = EventSubject::backups(name, Some(grain));
        change.emit_warning(EventCode::BackupFailed, about, message);
    }
}

fn record_backup(
    change: &mut StateChange<'_>,
    name: &Name,
    job: u64,
    (grain, node): (GrainId, NodeId),
    backup: &Backup,
) {
    let Some(saved) = change.cluster.grains.get(&grain) else { return };
    let (record, mut message) = (describe_grain(saved), saved_message(change.cluster, saved, name));
    // The clock may have been ahead for an earlier backup, or may be behind now.
    let of_grain = change.cluster.series.values().filter(|it| it.record.id == record.id);
    let last = of_grain.flat_map(|series| &series.record.backups).map(Backup::order).max();
    let last = last.filter(|last| *last > backup.time);
    let sorts_as = last.map(|last| Timestamp(last.0.saturating_add(1)));
    let Some(series) = change.series_of_grain(name, grain) else { return };
    series.requested.take_if(|requested| *requested < job);
    let keep = series.keep_requested.filter(|(first, _)| *first < job).map(|(_, keep)| keep);
    series.keep_requested.take_if(|_| keep.is_some() && series.requested.is_none());
    (series.failure, series.reader) = (None, Some(node));
    let mut backups = std::mem::take(&mut series.record.backups);
    backups.push(Backup { sorts_as, keep, ..backup.clone() });
    backups.sort_by_key(Backup::order);
    series.record = SeriesRecord { backups, ..record };
    message.extend(backup.warning.iter().map(|warning| format!(", but {warning}")));
    let severity = if backup.warning.is_some() { Severity::Warning } else { Severity::Info };
    let about = EventSubject::backups(name, Some(grain));
    change.emit_event(EventCode::BackupSucceeded, severity, about, message);
}

/// Describes a new backup. The volumes of its grain have events of their own, unless they have no target.
fn saved_message(cluster: &Cluster, grain: &Grain, target: &Name) -> String {
    let lacks = data_without_backup(cluster, grain, |it| !backup_targets(cluster, it).is_empty());
    let name = &grain.name;
    match lacks.is_empty() || !cluster.all_run(DaemonVersion::V0_1_8) {
        true => format!("grain {name} is backed up to target {target}"),
        false => format!(
            "grain {name} has a new backup on target {target}, without {}",
            lacks.join(", ")
        ),
    }
}

fn record_test(
    change: &mut StateChange<'_>,
    name: &Name,
    id: GrainId,
    job: u64,
    result: Result<RestoreTest, &BackupError>,
) {
    let (at, grain) = (change.at, grain_of_series(change.cluster, id).map(|grain| grain.id));
    let Some(series) = change.series_mut(name, id) else { return };
    series.test_requested.take_if(|requested| *requested < job);
    let test =
        format!("the restore test of grain {} from target {name}", series.record.definition.name);
    let (code, severity, message) = match result {
        Ok(passed) => {
            let took = Span::from_ms(passed.duration_ms).rounded();
            (series.last_test, series.test_failure) = (Some(passed), None);
            (EventCode::RestoreTestPassed, Severity::Info, format!("{test} passed in {took}"))
        }
        Err(error) => {
            count_failure(&mut series.test_failure, error, at, READ_RETRY);
            (EventCode::RestoreTestFailed, Severity::Warning, format!("{test} failed: {error}"))
        }
    };
    change.emit_event(code, severity, EventSubject::backups(name, grain), message);
}
