//! The two tasks of a backup: the owner takes a snapshot, and a node that has it writes it to the target.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scrap_decide::leader::backup::{backed_up_with, snapshot_name};
use scrap_decide::node::ActionLock;
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::rules::{is_trial, series_id};
use scrap_host::backup::{Label, Source, Subject, base_key};
use scrap_host::os::clock;
use scrap_host::runtime::{Exec, Runtime as _};
use scrap_host::storage::datasets::DatasetId;
use scrap_schema::backup::{Backup, BackupError};
use scrap_schema::command::JobResult;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{GrainSpec, PreSnapshot, Workload};
use scrap_schema::time::Timestamp;
use tokio::io::AsyncRead;
use tokio_util::sync::CancellationToken;

use super::access::{OpenTarget, local_error};
use super::images::{self, Version};
use super::locks::despite_stale_locks;
use crate::grains::snapshots;
use crate::local::agent_state::update::Update;
use crate::local::datasets::read_dataset;
use crate::local::{LocalNode, freeze};
use crate::logging::chain;

/// Limit for the wait until this node may take a snapshot, and the pause between two checks.
const SNAPSHOT_WAIT: (Duration, Duration) = (Duration::from_secs(300), Duration::from_millis(50));
/// After this time, a backup leaves out the members of the group that are busy.
const GROUP_WAIT: Duration = Duration::from_secs(30);

/// Runs the `preSnapshot` programs of a grain and its group, and takes their snapshots.
pub(super) async fn take_snapshot(
    local: &Arc<LocalNode>,
    target: &Name,
    grain: GrainId,
) -> Result<JobResult, BackupError> {
    let (members, left_out) =
        local.consensus.read(|cluster| backed_up_with(cluster, target, grain));
    let warnings = join_all(members.iter().map(|it| prepare(local, *it))).await;
    let reserve = |member: &GrainId| {
        let lock = local.agent.reserve(ActionLock::Snapshots(*member))?;
        let name = local.with_states(|cluster, it| {
            snapshot_name(local.me, cluster, &it.facts, clock::now(), *member)
        })?;
        Some((lock, (*member, name)))
    };
    let permitted = async {
        let began = tokio::time::Instant::now();
        loop {
            let (locks, names): (Vec<_>, Vec<_>) = members.iter().filter_map(reserve).unzip();
            let is_enough = began.elapsed() >= GROUP_WAIT && names.iter().any(|it| it.0 == grain);
            if is_enough || names.len() == members.len() {
                return (locks, names);
            }
            drop(locks);
            tokio::time::sleep(SNAPSHOT_WAIT.1).await;
        }
    };
    let permitted = tokio::time::timeout(SNAPSHOT_WAIT.0, permitted).await;
    let (locks, names) =
        permitted.map_err(|_| BackupError::new("the data of the grain are missing or busy"))?;
    // In its own task, so that the facts contain the snapshots even if the job is cancelled.
    let node = local.clone();
    let taken = tokio::spawn(async move {
        let taken = freeze::snapshot_all(&node, &names, clock::wall()).await;
        let updates = taken.iter().filter_map(|(id, it)| {
            Some(Update::Data(*id, Some(it.as_ref().ok()?.dataset.clone())))
        });
        node.agent.update(updates.collect());
        drop(locks);
        taken
    });
    let mut taken = BTreeMap::from_iter(taken.await.map_err(local_error)?);
    let own = taken.remove(&grain).ok_or_else(|| BackupError::new("the grain has no snapshot"))?;
    let (snapshot, mut notes, mut group) =
        (own.map_err(local_error)?.snapshot, Vec::new(), Vec::new());
    for (member, warning) in
        members.into_iter().zip(warnings).chain(left_out.into_iter().map(|it| (it, None)))
    {
        match taken.remove(&member) {
            _ if member == grain => notes.extend(warning),
            Some(Ok(taken)) => group.push((member, taken.snapshot, warning)),
            Some(Err(_)) | None => notes.push(format!(
                "{} of its group has no backup from the same moment",
                local.grain_name(member)
            )),
        }
    }
    let warning = (!notes.is_empty()).then(|| notes.join(", and "));
    Ok(JobResult::Snapshot { snapshot, warning, group })
}

/// Runs the `preSnapshot` program of a running grain. Returns a warning if it fails.
async fn prepare(local: &Arc<LocalNode>, grain: GrainId) -> Option<String> {
    let backup =
        local.consensus.read(|cluster| cluster.grains.get(&grain)?.spec.program().backup.clone());
    let is_running = local.agent.with(|state| state.is_alive(grain));
    let why =
        run_program(local, grain, &backup.filter(|_| is_running)?.pre_snapshot).await.err()?;
    Some(format!("its `preSnapshot` program failed: {why}"))
}

async fn run_program(
    local: &LocalNode,
    grain: GrainId,
    program: &PreSnapshot,
) -> Result<(), String> {
    let command = program.command.clone();
    let order = Exec { grain, command, env: BTreeMap::new(), tty: None, user: None };
    let run = async {
        let mut child = local.host.runtime.exec(order).await.map_err(|error| chain(&error))?.child;
        drop(child.stdin.take());
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let ((), (), status) = tokio::join!(discard(stdout), discard(stderr), child.wait());
        match status.map_err(|error| error.to_string())? {
            status if status.success() => Ok(()),
            status => Err(format!(
                "{status}; for its output, run it with `scrapctl exec GRAIN -- COMMAND`"
            )),
        }
    };
    let ended = tokio::time::timeout(Duration::from_millis(program.timeout.ms()), run).await;
    ended.unwrap_or_else(|_| Err(format!("it was killed after {}", program.timeout)))
}

/// Discards the output of a program. It can contain passwords or data, and viewers and notifiers get the warning.
async fn discard(pipe: Option<impl AsyncRead + Unpin>) {
    if let Some(mut pipe) = pipe {
        drop(tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await);
    }
}

/// The snapshot that a backup contains.
#[derive(Clone, Copy)]
pub(super) struct Order {
    pub(super) grain: GrainId,
    pub(super) snapshot: Guid,
    pub(super) time: Timestamp,
}

/// Returns the keys of the bookmarks that ZFS targets need.
fn base_keys(cluster: &Cluster) -> Vec<String> {
    let specs = cluster.targets.values().map(|target| &target.spec);
    let remote = specs.clone().filter(|spec| spec.zfs.is_some()).map(|spec| base_key(spec, None));
    let disks =
        specs.flat_map(|spec| spec.disks().iter().map(move |disk| base_key(spec, Some(disk))));
    remote.chain(disks).collect()
}

/// Writes a snapshot to a target. Returns `None` if the job is cancelled.
pub(super) async fn save(
    local: &Arc<LocalNode>,
    name: &Name,
    Order { grain, snapshot: id, time }: Order,
    warning: Option<String>,
    cancel: &CancellationToken,
) -> Result<Option<JobResult>, BackupError> {
    let described = local.consensus.read(|cluster| {
        let grain = cluster.grains.get(&grain)?;
        let series = cluster.series.get(&(name.clone(), series_id(grain)));
        // After a repair, all files are read again, so that they replace what the repair has removed.
        let target = cluster.targets.get(name)?;
        let is_here = |it: &&Backup| it.disk.as_ref() == target.disk_name();
        let previous = series.and_then(|series| series.backups().rfind(is_here));
        let previous = previous.filter(|_| target.damage().is_none()).map(|it| it.location.clone());
        let label = Label {
            subject: Subject::Grain(series_id(grain)),
            name: grain.name.clone(),
            cluster: local.certificates.cluster,
            is_trial: is_trial(cluster),
            id,
            time,
        };
        Some((label, previous, base_keys(cluster), grain.spec.clone(), !target.awaits_creation()))
    });
    let Some((label, previous, bases, spec, may_create)) = described else { return Ok(None) };
    let datasets = local.host.datasets.beside(grain).map_err(local_error)?;
    let open = OpenTarget::open_in(local, &datasets, name, may_create).await?;
    let source = Source::Snapshot {
        id: DatasetId::Grain(grain),
        previous: previous.as_deref(),
        bases: &bases,
    };
    let write = async {
        let backup = Backup { disk: open.disk.clone(), ..Backup::new(id, time, String::new()) };
        let backup = match &spec.workload {
            Workload::Application { .. } => {
                add_images(local, &open, (grain, spec), &label, backup).await?
            }
            Workload::Process { .. } | Workload::System { .. } | Workload::Volume { .. } => backup,
        };
        let save = || open.target.save(&local.host.datasets, source, &label);
        let saved = despite_stale_locks(local, &open, save).await?;
        let (size, added) = (Some(saved.size), Some(saved.added));
        let warning = warning.or(saved.warning).or(backup.warning);
        Ok(Backup { location: saved.location, size, added, warning, ..backup })
    };
    let saved = snapshots::with_views(local, grain, id, cancel.run_until_cancelled(write)).await;
    // A ZFS target can have added a hold.
    if open.spec.restic.is_none()
        && let Some(_lock) = local.agent.reserve(ActionLock::Snapshots(grain))
        && let Some(_data) = local.agent.reserve(ActionLock::Dataset(grain))
    {
        local.agent.update(read_dataset(&local.host, grain).await.unwrap_or_default());
    }
    Ok(open.close(saved.transpose()).await?.map(|backup| JobResult::Saved { backup }))
}

/// Saves the images with which an application is restored from a backup, and adds their names to it.
async fn add_images(
    local: &LocalNode,
    open: &OpenTarget,
    (grain, spec): (GrainId, GrainSpec),
    label: &Label,
    mut backup: Backup,
) -> Result<Backup, BackupError> {
    let version = Version::read(local, grain, backup.id).await.unwrap_or_else(|why| {
        backup.warning = Some(why);
        Version::default()
    });
    let architecture = version.architecture(&spec);
    backup.images = version.services;
    let lack =
        images::save(local, open, &backup.with_own_images(spec), &architecture, label).await?;
    Ok(Backup { warning: backup.warning.or(lack), ..backup })
}
