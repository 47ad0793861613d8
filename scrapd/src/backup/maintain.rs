//! The maintenance of a target: compares it with the catalog, prunes it, and saves the templates and the configuration
//! of the cluster.

use scrap_decide::leader::backup::{Content, kept, needs_description, reconcile};
use scrap_decide::node::ActionLock;
use scrap_decide::state::cluster::TargetState;
use scrap_decide::state::rules::is_trial;
use scrap_host::backup::{Label, Source, Stored, Subject};
use scrap_host::os::clock;
use scrap_host::storage::datasets::{DatasetId, Datasets as _};
use scrap_schema::backup::{Backup, BackupError};
use scrap_schema::command::{CatalogChanges, JobResult};
use scrap_schema::id::{ClusterId, GrainId, Name};
use scrap_schema::spec::BackupPolicy;
use tokio_util::sync::CancellationToken;

use super::access::{OpenTarget, local_error};
use super::configuration::{self, saved_by};
use super::images;
use super::locks::despite_stale_locks;
use crate::local::LocalNode;

/// Returns `None` if the job is cancelled.
pub(super) async fn maintain(
    local: &LocalNode,
    name: &Name,
    cancel: &CancellationToken,
) -> Result<Option<JobResult>, BackupError> {
    let open = OpenTarget::open(local, name, true).await?;
    let result = cancel.run_until_cancelled(maintain_open(local, &open)).await;
    open.close(result.transpose()).await
}

async fn maintain_open(local: &LocalNode, open: &OpenTarget) -> Result<JobResult, BackupError> {
    let explain = |error| open.explain(error);
    let state = local.consensus.read(|cluster| cluster.targets.get(&open.name).cloned());
    if state.as_ref().is_some_and(|state| state.unlock) {
        open.target.remove_locks().await.map_err(explain)?;
    }
    let stored = open.target.list().await.map_err(explain)?;
    let (me, may_prune) =
        (local.certificates.cluster, state.as_ref().is_some_and(TargetState::may_prune));
    let backups = backups_of_grains(&stored, open.disk.as_ref(), me);
    let described = match local.consensus.read(|cluster| needs_description(cluster, &backups)) {
        true => configuration::load_last(local, open, &saved_by(&stored, me)).await?,
        false => None,
    };
    let targets = described.into_iter().flat_map(|(_, saved)| saved.targets.into_values());
    let described: Vec<_> = targets.flat_map(|target| target.series).collect();
    let content = Content { stored: &backups, described: &described };
    let mut changes = local.consensus.read(|it| reconcile(it, &open.name, content, clock::wall()));
    if open.spec.read_only {
        return Ok(JobResult::Maintained { changes, error: None, on_own_disk: false });
    }
    // A prune that has failed is repeated even if nothing else has expired.
    let must_prune = state.is_some_and(|state| state.failure.is_some());
    let pruned = match may_prune {
        true => prune(local, open, &stored, &mut changes, must_prune).await,
        false => {
            changes.pruned.clear();
            Ok(())
        }
    };
    let pruned = pruned.map_err(|error| in_step("cannot prune old backups", error));
    let saved = async {
        save_templates(local, open, &stored).await?;
        configuration::save(local, open, &stored, &changes).await
    };
    let saved =
        saved.await.map_err(|error| in_step("cannot save the configuration of the cluster", error));
    let on_own_disk = is_on_own_disk(local, open).await;
    Ok(JobResult::Maintained { changes, error: saved.and(pruned).err(), on_own_disk })
}

/// Returns whether the target is a directory on a disk of this node.
async fn is_on_own_disk(local: &LocalNode, open: &OpenTarget) -> bool {
    let location = open.spec.location();
    location.starts_with('/') && local.host.backups.is_on_own_disk(&location).await
}

fn in_step(step: &str, error: BackupError) -> BackupError {
    BackupError { what: format!("{step}: {}", error.what), ..error }
}

/// Returns the backups of grains as the catalog of the cluster `maker` describes them, each with its series.
pub(super) fn backups_of_grains(
    stored: &[Stored],
    disk: Option<&Name>,
    maker: ClusterId,
) -> Vec<(GrainId, Backup)> {
    let describe = |Stored { subject, cluster, id, time, location }: &Stored| {
        let Subject::Grain(series) = *subject else { return None };
        let (disk, inherited) = (disk.cloned(), *cluster != maker);
        Some((series, Backup { disk, inherited, ..Backup::new(*id, *time, location.clone()) }))
    };
    stored.iter().filter_map(describe).collect()
}

/// Deletes what has expired. Afterwards `changes` names only the backups that are really gone.
async fn prune(
    local: &LocalNode,
    open: &OpenTarget,
    stored: &[Stored],
    changes: &mut CatalogChanges,
    must_prune: bool,
) -> Result<(), BackupError> {
    let configurations = saved_by(stored, local.certificates.cluster);
    let times: Vec<_> = configurations.iter().map(|stored| stored.time).collect();
    let rules = configurations.into_iter().zip(kept(&configuration_retention(), &times));
    let mut expired: Vec<&Stored> =
        rules.filter(|(_, rule)| rule.is_none()).map(|(it, _)| it).collect();
    let is_pruned =
        |it: &&Stored| matches!(it.subject, Subject::Grain(_)) && changes.pruned.contains(&it.id);
    expired.extend(stored.iter().filter(is_pruned));
    // They come last, so that a prune that fails in the middle leaves no backup without its images.
    let place = (&open.name, local.certificates.cluster);
    expired.extend(local.consensus.read(|cluster| images::unused(cluster, place, stored, changes)));
    if expired.is_empty() && !must_prune {
        return Ok(());
    }
    let deleted = despite_stale_locks(local, open, || open.target.delete(&expired)).await;
    if deleted.is_err() {
        let left = open.target.list().await;
        changes
            .pruned
            .retain(|id| left.as_ref().is_ok_and(|left| left.iter().all(|it| it.id != *id)));
    }
    deleted
}

/// Returns which configurations are kept. They are small, and a recovery of an older state needs the one of its time.
fn configuration_retention() -> BackupPolicy {
    BackupPolicy {
        keep_last: Some(3),
        keep_daily: Some(7),
        keep_weekly: Some(4),
        keep_monthly: Some(12),
        keep_yearly: Some(10),
        ..BackupPolicy::DEFAULT
    }
}

/// Saves the templates on this node that the target lacks. They never change, and are never pruned.
async fn save_templates(
    local: &LocalNode,
    open: &OpenTarget,
    stored: &[Stored],
) -> Result<(), BackupError> {
    let templates: Vec<_> =
        local.consensus.read(|cluster| cluster.templates.values().cloned().collect());
    for template in templates.into_iter().filter(|template| template.holders.contains(&local.me)) {
        let (subject, id) = (Subject::Template(template.id), DatasetId::Template(template.id));
        if stored.iter().any(|stored| stored.subject == subject) {
            continue;
        }
        // The template is being removed, or reported. The next maintenance saves it if it still exists.
        let Some(_lock) = local.agent.reserve(ActionLock::Template(template.id)) else { continue };
        let (cluster, time) = (local.certificates.cluster, clock::wall());
        let (name, is_trial) = (template.name, local.consensus.read(is_trial));
        let label = Label { subject, name, cluster, is_trial, id: template.guid, time };
        let source = Source::Snapshot { id, previous: None, bases: &[] };
        let save = || open.target.save(&local.host.datasets, source, &label);
        let saved = despite_stale_locks(local, open, save).await;
        let removed = local.host.datasets.unmount_views(id).await;
        saved?;
        removed.map_err(local_error)?;
    }
    Ok(())
}
