//! Relations between grains, backup targets and the catalog.

use scrap_schema::backup::{Backup, Origin, Relation};
use scrap_schema::command::{GrainDefinition, SeriesRecord};
use scrap_schema::feature::Feature;
use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::app::{MountKind, Version};
use scrap_schema::spec::{BackupPolicy, GrainNetwork, GrainSpec, Policy, Workload};

use crate::state::cluster::{BackupSource, Cluster, Grain, Series, Stage, TargetState};

/// A backup in the catalog.
#[derive(Debug, Clone, Copy)]
pub struct CatalogEntry<'a> {
    /// Name of its target.
    pub target: &'a Name,
    /// Its series.
    pub series: &'a Series,
    /// The backup.
    pub backup: &'a Backup,
}

/// Finds a backup that can be restored.
#[must_use]
pub fn find_backup(cluster: &Cluster, id: Guid) -> Option<CatalogEntry<'_>> {
    cluster.series.iter().find_map(|((target, _), series)| {
        let backup = series.backups().find(|backup| backup.id == id)?;
        Some(CatalogEntry { target, series, backup })
    })
}

/// Returns the id of the series that contains the backups of a grain.
#[must_use]
pub fn series_id(grain: &Grain) -> GrainId {
    grain.backups.series.unwrap_or(grain.id)
}

/// Returns the grain whose backups a series contains, even if it is in the trash.
#[must_use]
pub fn grain_of_series(cluster: &Cluster, series: GrainId) -> Option<&Grain> {
    let continues = || cluster.grains.values().find(|grain| grain.backups.series == Some(series));
    cluster.grains.get(&series).or_else(continues)
}

/// Returns the backup settings that apply under a policy.
#[must_use]
pub fn backup_settings<'a>(cluster: &'a Cluster, policy: &'a Policy) -> Option<&'a BackupPolicy> {
    if policy.backup.is_some() || !cluster.all_run(Feature::DefaultBackups.since()) {
        return policy.backup.as_ref();
    }
    let standard = cluster.policies.get(&Policy::standard_name());
    Some(policy.effective_backup(standard.map(|it| &it.policy)))
}

/// Returns the backup settings of a grain. Grains in the trash and copies for restore tests have none.
pub(crate) fn backup_policy<'a>(cluster: &'a Cluster, grain: &Grain) -> Option<&'a BackupPolicy> {
    let policy = backup_settings(cluster, &cluster.policies.get(&grain.spec.policy)?.policy);
    policy.filter(|_| grain.trashed_until.is_none() && !grain.backups.is_test)
}

/// Returns the targets that get backups under these settings.
pub(crate) fn targets_of<'a>(cluster: &'a Cluster, policy: &'a BackupPolicy) -> Vec<&'a Name> {
    policy.targets_among(cluster.targets.iter().map(|(name, target)| (name, &target.spec)))
}

/// Returns the targets of a grain.
#[must_use]
pub fn backup_targets<'a>(cluster: &'a Cluster, grain: &Grain) -> Vec<&'a Name> {
    if cluster.targets.is_empty() {
        return Vec::new();
    }
    backup_policy(cluster, grain).map(|policy| targets_of(cluster, policy)).unwrap_or_default()
}

/// Returns the backup settings of a grain if they use this target.
pub(crate) fn policy_for<'a>(
    cluster: &'a Cluster,
    grain: &Grain,
    target: &Name,
) -> Option<&'a BackupPolicy> {
    backup_policy(cluster, grain).filter(|policy| targets_of(cluster, policy).contains(&target))
}

/// Returns the volumes that have data of a grain, and backups of their own.
pub(crate) fn volumes_with_data<'a>(
    cluster: &'a Cluster,
    grain: &'a Grain,
) -> impl Iterator<Item = &'a Grain> {
    cluster.volumes_of(&grain.spec).chain(cluster.children_of(grain))
}

/// Describes the data of a grain that no backup contains. `has_backup` decides about its volumes.
pub(crate) fn data_without_backup(
    cluster: &Cluster,
    grain: &Grain,
    has_backup: impl Fn(&Grain) -> bool,
) -> Vec<String> {
    let volumes = volumes_with_data(cluster, grain).filter(|it| !has_backup(it)).map(Grain::title);
    let directories = grain.program().volumes.iter().filter_map(|it| it.directory.as_ref());
    let parents = volumes_with_data(cluster, grain).chain([grain]);
    let datasets = parents.filter(|it| !it.child_datasets.is_empty());
    volumes
        .chain(directories.map(|name| format!("directory {name}")))
        .chain(datasets.map(|it| format!("child datasets of {}", it.name)))
        .collect()
}

/// Returns the definition of a backup with the settings and the access that its grain has now.
#[must_use]
pub fn with_present_access(saved: &GrainDefinition, grain: &Grain) -> GrainDefinition {
    let mut spec = match Version::of(&saved.spec) {
        Some(version) => grain.spec_with(&version),
        None => grain.spec.clone(),
    };
    if let Some((app, saved)) = spec.app_mut().zip(saved.spec.app()) {
        app.architecture.clone_from(&saved.architecture);
    }
    spec.set_running(saved.spec.program().running);
    GrainDefinition { labels: grain.labels.clone(), spec, ..saved.clone() }
}

/// Returns a series without backups that describes a grain as it is now.
#[must_use]
pub fn describe_grain(grain: &Grain) -> SeriesRecord {
    let with_addresses = |network: &GrainNetwork| {
        let addresses = grain.addresses_in(&network.name);
        GrainNetwork { address: addresses.v4, address6: addresses.v6, ..network.clone() }
    };
    SeriesRecord {
        id: series_id(grain),
        children: grain.children.clone(),
        definition: GrainDefinition {
            name: grain.name.clone(),
            labels: grain.labels.clone(),
            annotations: grain.annotations.clone(),
            spec: grain.spec.clone(),
        },
        networks: grain.spec.networks().map(with_addresses).collect(),
        backups: Vec::new(),
    }
}

/// Returns the only node that can reach a target, if the target names one and it is a member.
#[must_use]
pub fn node_of_target(cluster: &Cluster, target: &TargetState) -> Option<NodeId> {
    cluster.node_named(target.spec.node.as_ref()?).map(|node| node.id)
}

/// Returns the nodes that need the data of a grain, because only they can reach one of its targets.
pub(crate) fn backup_nodes(cluster: &Cluster, grain: &Grain) -> impl Iterator<Item = NodeId> {
    let targets = backup_targets(cluster, grain).into_iter();
    targets.filter_map(|name| node_of_target(cluster, cluster.targets.get(name)?))
}

/// Returns the backup whose data a grain is waiting for.
#[must_use]
pub fn awaited_backup(grain: &Grain) -> Option<&BackupSource> {
    let is_waiting = !grain.has_dataset || matches!(grain.stage, Stage::Restoring { .. });
    grain.backups.source.as_ref().filter(|_| is_waiting && grain.trashed_until.is_none())
}

/// Returns the only node on which a new grain can get its data, because no other node can reach its backup.
pub(crate) fn restore_node(cluster: &Cluster, grain: &Grain) -> Option<NodeId> {
    node_of_target(cluster, cluster.targets.get(&awaited_backup(grain)?.target)?)
}

/// Returns the cluster from whose backups this one was recovered.
#[must_use]
pub fn origin(cluster: &Cluster) -> Option<Origin> {
    cluster.identity.as_ref()?.origin
}

/// Returns whether the cluster was recovered beside its origin, which the operator still uses.
#[must_use]
pub fn is_trial(cluster: &Cluster) -> bool {
    origin(cluster).is_some_and(|origin| origin.relation != Relation::Replacement)
}

/// Returns whether a node may have the password and the other secrets of a target.
#[must_use]
pub fn may_open_target(cluster: &Cluster, node: NodeId, name: &Name) -> bool {
    let Some(target) = cluster.targets.get(name) else { return false };
    let worker = target.job.as_ref().and_then(|job| job.worker);
    let restores = |grain: &Grain| {
        grain.owner == Some(node) && awaited_backup(grain).is_some_and(|it| it.target == *name)
    };
    worker.is_some_and(|(worker, _)| worker == node)
        || node_of_target(cluster, target) == Some(node)
        || cluster.grains.values().any(restores)
}

/// Returns the spec of a grain that cannot reach anything. A program without isolation is not started.
#[must_use]
pub fn isolated(mut spec: GrainSpec) -> GrainSpec {
    match &mut spec.workload {
        Workload::Process { program, .. } => program.running = false,
        Workload::System { .. } => {}
        Workload::Application { app, .. } => {
            let mounts = app.services.values_mut().flat_map(|it| &mut it.mounts);
            for mount in mounts.filter(|it| it.kind == MountKind::Shared) {
                (mount.kind, mount.source) = (MountKind::Tmpfs, String::new());
            }
        }
        Workload::Volume { pool, adopt } => (*pool, *adopt) = (None, None),
    }
    if let Some(it) = spec.program_mut() {
        (it.network, it.second_network, it.proxy, it.tunnel) = (None, None, None, None);
        (it.ingress, it.volumes, it.devices) = (Vec::new(), Vec::new(), Vec::new());
    }
    spec
}

/// Returns the node that has the dataset which a volume has adopted.
#[must_use]
pub fn adopting_node(cluster: &Cluster, volume: &Grain) -> Option<NodeId> {
    cluster.node_named(&volume.spec.adoption()?.node).map(|node| node.id)
}
