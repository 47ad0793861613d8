//! Begins restores of backups: into an existing grain, into a new one, or into the copy of a restore test. Also
//! creates grains from the datasets of an earlier cluster.

use scrap_schema::command::{GrainDefinition, SeriesRecord};
use scrap_schema::id::{Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::spec::{GrainSpec, Labels, Placement, Program};
use scrap_schema::unit::Bytes;

use crate::apply::change::StateChange;
use crate::apply::{child_volumes, grains, operations};
use crate::state::cluster::{
    BackupSource, Cluster, GrainBackups, Outcome, OwnerEpoch, Stage, Task,
};
use crate::state::refusal::Refusal;
use crate::state::rules::{find_backup, grain_of_series, isolated, node_of_target};

/// Returns a backup with its series. Refuses one on a removable disk that is not plugged in.
fn source(
    cluster: &Cluster,
    operation: OperationId,
    id: Guid,
) -> Result<(BackupSource, SeriesRecord), Refusal> {
    let entry = find_backup(cluster, id).ok_or_else(|| Refusal::not_found("backup", id))?;
    let target =
        cluster.targets.get(entry.target).ok_or_else(|| Refusal::not_found("backup", id))?;
    if let Some(disk) = entry.backup.disk.as_ref().filter(|disk| target.disk_name() != Some(disk)) {
        let node = target.spec.node.as_ref().map_or("", Name::as_str);
        return Err(Refusal::Impossible {
            why: format!("backup {id} is on disk {disk}, which is not plugged in"),
            hint: format!("plug it into node {node}; `scrapctl target ls` shows when it is found"),
        });
    }
    let (target, backup) = (entry.target.clone(), entry.backup.clone());
    Ok((BackupSource { operation, target, backup }, entry.series.record.clone()))
}

pub(super) fn begin(
    change: &mut StateChange<'_>,
    operation: OperationId,
    backup: Guid,
    grain: GrainId,
    definition: Option<&GrainDefinition>,
) -> Result<Outcome, Refusal> {
    if change.cluster.operations.contains_key(&operation) {
        return Ok(Outcome::Operation { operation });
    }
    let (source, record) = source(change.cluster, operation, backup)?;
    match definition {
        Some(definition) => {
            let spec = source.backup.with_own_images(definition.spec.clone());
            let mut spec = crate::apply::hosts::without_taken(change.cluster, grain, spec);
            spec.replace_adoption(None);
            let definition = GrainDefinition { spec, ..definition.clone() };
            create(change, operation, grain, &definition, &record)?;
        }
        None => {
            require_restorable(change, grain, &source, &record)?;
            operations::start(
                change,
                operation,
                &Work::Restore { grain, snapshot: backup, is_undo: false },
                None,
            )?;
        }
    }
    // A prune moves the data that the restore reads. It is repeated later.
    let job = &mut change.target_mut(&source.target)?.job;
    job.take_if(|job| matches!(job.task, Task::Maintain | Task::Verify { .. }));
    change.grain_mut(grain)?.backups.source = Some(source);
    postpone_tests(change)?;
    Ok(Outcome::Operation { operation })
}

/// Ends all restore tests without a result, because a node restores one grain at a time. They are repeated later.
fn postpone_tests(change: &mut StateChange<'_>) -> Result<(), Refusal> {
    for name in change.cluster.targets.keys().cloned().collect::<Vec<_>>() {
        let task = change.target(&name)?.job.as_ref().map(|job| &job.task);
        // The copy stays while an operator works on it.
        if let Some(&Task::Test { copy, .. }) = task
            && remove_copy(change, copy).is_ok()
        {
            let target = change.target_mut(&name)?;
            target.job = None;
            target.needs_maintenance |= target.disk.is_some();
        }
    }
    Ok(())
}

/// Moves the copy of a restore test to the trash. The leader purges it as soon as it has stopped.
pub(super) fn remove_copy(change: &mut StateChange<'_>, copy: GrainId) -> Result<(), Refusal> {
    if change.cluster.grains.get(&copy).is_some_and(|copy| copy.trashed_until.is_none()) {
        grains::trash(change, copy, None, change.at)?;
    }
    Ok(())
}

/// Refuses to replace the data of a grain if it cannot run with the backup, or if its owner cannot read it.
fn require_restorable(
    change: &StateChange<'_>,
    grain: GrainId,
    source: &BackupSource,
    record: &SeriesRecord,
) -> Result<(), Refusal> {
    let (grain, target) = (change.grain(grain)?, &source.target);
    let (name, backed_up) = (&grain.name, &record.definition.spec);
    let as_new = format!("restore it as a new grain: scrapctl backup restore {name} --as NEW");
    if backed_up.is_isolated() != grain.spec.is_isolated()
        || backed_up.is_volume() != grain.is_volume()
        || backed_up.architecture() != grain.spec.architecture()
        || backed_up.ids() > grain.spec.ids()
    {
        let why = format!("the backup is of another kind of grain than {name} is now");
        return Err(Refusal::Impossible { why, hint: as_new });
    }
    match node_of_target(change.cluster, change.target(target)?) {
        Some(node) if grain.owner != Some(node) => {
            let node = change.cluster.node_name(node);
            Err(Refusal::Impossible {
                why: format!(
                    "only node {node} can read target {target}, and {} is not there",
                    grain.title()
                ),
                hint: format!(
                    "move it first: `scrapctl migrate {name} --to {node}`, choose another `--target`, or {as_new}"
                ),
            })
        }
        Some(_) | None => Ok(()),
    }
}

/// Creates a grain that waits for a backup. If it replaces the grain of the backup, it continues the series.
fn create(
    change: &mut StateChange<'_>,
    operation: OperationId,
    id: GrainId,
    definition: &GrainDefinition,
    record: &SeriesRecord,
) -> Result<(), Refusal> {
    let name = &definition.name;
    match (*name == record.definition.name, grain_of_series(change.cluster, record.id)) {
        (true, None) => {
            child_volumes::require_own_children(change.cluster, record)?;
            create_successor(change, operation, id, definition, record)
        }
        (true, Some(grain)) if grain.trashed_until.is_some() => Err(Refusal::Impossible {
            why: format!(
                "{} is in the trash, with its newest data and its addresses",
                grain.title()
            ),
            hint: format!("bring it back with `scrapctl undelete {name}`, or add `--as NEW`"),
        }),
        (true, Some(_)) | (false, _) => grains::create(change, id, operation, definition).map(drop),
    }
}

/// Creates a grain that continues a series, and that gets the former addresses if they are free.
fn create_successor(
    change: &mut StateChange<'_>,
    operation: OperationId,
    id: GrainId,
    definition: &GrainDefinition,
    record: &SeriesRecord,
) -> Result<(), Refusal> {
    let mut with_addresses = definition.clone();
    for network in with_addresses.spec.program_mut().into_iter().flat_map(Program::networks_mut) {
        let former = record.networks.iter().find(|former| former.name == network.name);
        *network = former.unwrap_or(network).clone();
    }
    if grains::create(change, id, operation, &with_addresses).is_err() {
        grains::create(change, id, operation, definition)?;
    }
    let grain = change.grain_mut(id)?;
    (grain.spec, grain.children) = (definition.spec.clone(), record.children.clone());
    grain.backups.series = Some(record.id).filter(|series| *series != id);
    Ok(())
}

/// Creates a grain whose data a node has already. Its epoch is higher than those of all its datasets, so the other
/// nodes convert theirs to copies, and preserve what has diverged.
pub(super) fn adopt(
    change: &mut StateChange<'_>,
    operation: OperationId,
    id: GrainId,
    record: &SeriesRecord,
    (node, epoch): (NodeId, Epoch),
    base: Option<&Snapshot>,
) -> Result<Outcome, Refusal> {
    change.node(node)?;
    if grain_of_series(change.cluster, record.id).is_some() {
        return Err(Refusal::name_taken("grain", &record.definition.name));
    }
    // The node of an adopted dataset may not be a member yet.
    let mut definition = record.definition.clone();
    let adopt = definition.spec.replace_adoption(None);
    create_successor(change, operation, id, &definition, record)?;
    change.grain_mut(id)?.spec.replace_adoption(adopt);
    let armed = change.cluster.needs_lease_on(change.grain(id)?, Some(node));
    let grain = change.grain_mut(id)?;
    (grain.owner, grain.epoch, grain.stage) = (Some(node), epoch.next(), Stage::Stable);
    (grain.has_dataset, grain.armed) = (true, armed);
    grain.epoch_history.push(OwnerEpoch::new(grain.epoch, node, base.cloned()));
    Ok(Outcome::Operation { operation })
}

/// Creates the copy for a restore test, and returns the task that waits for it. If the copy cannot be created, returns
/// the series and the reason.
pub(super) fn begin_test(
    change: &mut StateChange<'_>,
    backup: Guid,
) -> Result<Result<Task, (GrainId, Refusal)>, Refusal> {
    // Like the ids that the API creates, this one begins with the time.
    let id = u128::from(change.at.0.unsigned_abs()) << 80 | u128::from(change.index);
    let (copy, operation) = (GrainId(id), OperationId(id | 1 << 79));
    let (source, record) = source(change.cluster, operation, backup)?;
    let name = format!("restore-test-{}", change.index).parse();
    let name = name.map_err(|_| Refusal::out_of_date("the copy has no valid name"))?;
    let annotations = [("restore-test".to_owned(), record.definition.name.to_string())].into();
    let spec = source.backup.with_own_images(record.definition.spec);
    let spec = spec_of_copy(spec, source.backup.size);
    let definition = GrainDefinition { name, labels: Labels::new(), annotations, spec };
    if let Err(refusal) = grains::create(change, copy, operation, &definition) {
        return Ok(Err((record.id, refusal)));
    }
    change.grain_mut(copy)?.backups =
        GrainBackups { series: None, source: Some(source), is_test: true };
    Ok(Ok(Task::Test { series: record.id, backup, copy, operation }))
}

/// Returns the spec of the copy for a restore test. It reserves only the disk space that a backup of this size needs,
/// because no node may have room for the whole limit of the grain.
fn spec_of_copy(mut spec: GrainSpec, size: Option<Bytes>) -> GrainSpec {
    const FOR_WRITES: u64 = 256 << 20;
    let needed = size.map(|size| Bytes(size.0.saturating_mul(2).saturating_add(FOR_WRITES)));
    let limit = Some(spec.resources.disk).filter(|limit| limit.0 > 0);
    spec.resources.disk = needed.into_iter().chain(limit).min().unwrap_or_default();
    spec.resources.reserve = None;
    spec.placement = Placement::default();
    spec.program_mut().into_iter().for_each(|it| (it.backup, it.running) = (None, true));
    isolated(spec)
}
