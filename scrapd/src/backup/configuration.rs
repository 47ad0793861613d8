//! The configuration of a cluster as targets store it: the file `cluster.json`. Later versions must be able to read it,
//! so fields are only added.

use std::collections::BTreeMap;

use scrap_decide::state::cluster::{Cluster, TargetState, TemplateState};
use scrap_decide::state::rules::{describe_grain, is_trial, origin};
use scrap_host::backup::{Label, Progress, Scratch, Source, Stored, Subject, TargetErrorKind};
use scrap_host::os::clock;
use scrap_schema::backup::{Backup, BackupError, Origin};
use scrap_schema::command::{CatalogChanges, SeriesRecord};
use scrap_schema::id::{ClusterId, Name, TemplateId};
use scrap_schema::kind::ObjectSpec;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{Labels, NetworkSpec, Policy, TargetSpec};
use serde::{Deserialize, Serialize};

use super::access::{OpenTarget, local_error};
use super::locks::despite_stale_locks;
use crate::local::LocalNode;
use crate::peer::messages::SealedSecrets;

const FILE: &str = "cluster.json";

/// Everything except the data of grains that a new cluster needs to replace this one. It contains no tokens, and no keys
/// of nodes.
#[derive(Serialize, Deserialize)]
pub(super) struct Configuration {
    /// Name of the cluster.
    pub(super) cluster: Name,
    /// Name of the target that contains this file.
    pub(super) target: Name,
    /// The labels of the nodes.
    pub(super) nodes: BTreeMap<Name, Labels>,
    pub(super) policies: BTreeMap<Name, Policy>,
    pub(super) networks: BTreeMap<Name, NetworkSpec>,
    pub(super) targets: BTreeMap<Name, SavedTarget>,
    pub(super) templates: Vec<SavedTemplate>,
    /// The grains outside the trash.
    pub(super) grains: Vec<SeriesRecord>,
    pub(super) secrets: SealedSecrets,
    /// The names of the tokens, which have to be created again.
    pub(super) tokens: Vec<Name>,
    /// The cluster from which this one was recovered.
    #[serde(default)]
    pub(super) origin: Option<Origin>,
    /// How a recovery detects that the cluster still runs.
    #[serde(default)]
    pub(super) contact: Option<Contact>,
    /// The objects of the other kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) objects: Vec<(Name, ObjectSpec)>,
}

/// Where the nodes of a cluster answer, and how they are recognized.
#[derive(Serialize, Deserialize)]
pub(super) struct Contact {
    /// The certificates of its CA, as PEM.
    pub(super) authorities: String,
    /// The address of the API of each node.
    pub(super) addresses: BTreeMap<Name, String>,
}

/// A target with its catalog.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedTarget {
    pub(super) spec: TargetSpec,
    pub(super) series: Vec<SeriesRecord>,
}

/// A template, whose files are a backup of their own.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedTemplate {
    pub(super) id: TemplateId,
    pub(super) name: Name,
    pub(super) arch: String,
    pub(super) description: Option<String>,
}

impl SavedTemplate {
    fn of(template: &TemplateState) -> Self {
        let TemplateState { id, name, arch, description, .. } = template.clone();
        Self { id, name, arch, description }
    }
}

impl Configuration {
    /// Returns the catalog of the target that contains this file.
    pub(super) fn catalog(&self) -> &[SeriesRecord] {
        self.targets.get(&self.target).map_or(&[], |target| &target.series)
    }

    /// Adds what the maintenance has found. The replicated state gets it only after this file is saved.
    fn add_found(&mut self, changes: &CatalogChanges) {
        let Some(SavedTarget { series, .. }) = self.targets.get_mut(&self.target) else { return };
        let is_new = |record: &&SeriesRecord| series.iter().all(|known| known.id != record.id);
        let has_found = |it: &&SeriesRecord| changes.found.iter().any(|(id, _)| *id == it.id);
        let new = changes.series.iter().chain(&self.grains).filter(is_new).filter(has_found);
        series.extend(new.cloned().collect::<Vec<_>>());
        for (id, backup) in &changes.found {
            let Some(record) = series.iter_mut().find(|record| record.id == *id) else { continue };
            record.backups.retain(|known| known.id != backup.id);
            record.backups.push(backup.clone());
            record.backups.sort_by_key(Backup::order);
        }
    }

    fn of(
        cluster: &Cluster,
        target: &Name,
        secrets: SealedSecrets,
        authorities: String,
    ) -> Option<Self> {
        // Without `..`, so that a new part of the state does not compile until its place is stated here.
        let Cluster {
            identity,
            nodes,
            policies,
            networks,
            templates,
            grains,
            tokens,
            targets,
            series,
            objects,
            // The caller has encrypted them with the recovery key.
            secrets: _,
            // These describe data and work on the nodes, which a recovery replaces.
            removed_templates: _,
            purged: _,
            orphans: _,
            outages: _,
            operations: _,
            // These belong to the log, which begins again.
            index: _,
            idempotency_cache: _,
            audit: _,
            events: _,
            // Derived from `grains`.
            names: _,
        } = cluster;
        let addresses = nodes.values().map(|it| (it.name.clone(), it.addresses.api.clone()));
        let series = |name: &Name| {
            let here = series.iter().filter(|((of, _), _)| of == name);
            here.map(|(_, series)| series.record.clone()).collect()
        };
        let networks = networks.iter().map(|(name, it)| (name.clone(), it.network.clone()));
        let saved = |(name, it): (&Name, &TargetState)| {
            (name.clone(), SavedTarget { spec: it.spec.clone(), series: series(name) })
        };
        let grains = grains.values().filter(|it| it.trashed_until.is_none() && !it.backups.is_test);
        let tokens =
            tokens.iter().filter(|(_, it)| it.used.is_none() && !it.has_ended(clock::wall()));
        Some(Self {
            cluster: identity.as_ref()?.name.clone(),
            target: target.clone(),
            nodes: nodes.values().map(|node| (node.name.clone(), node.labels.clone())).collect(),
            policies: policies.iter().map(|(name, it)| (name.clone(), it.policy.clone())).collect(),
            networks: networks.collect(),
            targets: targets.iter().map(saved).collect(),
            templates: templates.values().map(SavedTemplate::of).collect(),
            grains: grains.map(describe_grain).collect(),
            secrets,
            tokens: tokens.map(|(name, _)| name.clone()).collect(),
            objects: objects
                .iter()
                .map(|((_, name), it)| (name.clone(), it.object.clone()))
                .collect(),
            origin: origin(cluster),
            contact: Some(Contact { authorities, addresses: addresses.collect() }),
        })
    }
}

/// Returns the configurations that a cluster has saved, in the order in which it has saved them.
pub(super) fn saved_by(stored: &[Stored], cluster: ClusterId) -> Vec<&Stored> {
    let own =
        stored.iter().filter(|it| it.subject == Subject::Configuration && it.cluster == cluster);
    let mut own: Vec<&Stored> = own.collect();
    own.sort_by_key(|it| it.id);
    own
}

/// Writes the present configuration to a target, which contains `stored`.
pub(super) async fn save(
    local: &LocalNode,
    open: &OpenTarget,
    stored: &[Stored],
    changes: &CatalogChanges,
) -> Result<(), BackupError> {
    let secrets = open.secrets_of_grains.clone();
    let authorities = local.certificates.files.roots().map_err(local_error)?;
    let configuration = local
        .consensus
        .read(|cluster| Configuration::of(cluster, &open.name, secrets?, authorities));
    let mut configuration = configuration.ok_or_else(|| BackupError::new("the job has ended"))?;
    configuration.add_found(changes);
    let json = serde_json::to_vec_pretty(&configuration).map_err(local_error)?;
    let folder = Scratch::create(&local.host.datasets).await.map_err(local_error)?;
    tokio::fs::write(folder.path().join(FILE), json).await.map_err(local_error)?;
    let (cluster, time) = (local.certificates.cluster, clock::wall());
    // The ids order the configurations, also after a clock was ahead.
    let last = saved_by(stored, cluster).last().map_or(0, |last| last.id.0);
    let id = Guid(time.0.unsigned_abs().max(last.saturating_add(1)));
    let (name, is_trial) = (configuration.cluster, local.consensus.read(is_trial));
    let label = Label { subject: Subject::Configuration, name, cluster, is_trial, id, time };
    let save = || open.target.save(&local.host.datasets, Source::Scratch(&folder), &label);
    let saved = despite_stale_locks(local, open, save).await;
    let removed = folder.remove().await;
    saved.and(removed.map_err(local_error))
}

/// Reads the last of these configurations that is not damaged. Returns `None` if there is none.
pub(super) async fn load_last<'a>(
    local: &LocalNode,
    open: &OpenTarget,
    candidates: &[&'a Stored],
) -> Result<Option<(&'a Stored, Configuration)>, BackupError> {
    let (datasets, progress) = (&local.host.datasets, Progress::default());
    for stored in candidates.iter().rev() {
        let folder = match open.target.check_out(datasets, &stored.location, None, &progress).await
        {
            Ok(folder) => folder,
            Err(error) if error.kind == TargetErrorKind::Damaged => {
                let error = open.explain(error);
                tracing::warn!(%error, "a saved configuration is damaged");
                continue;
            }
            Err(error) => return Err(open.explain(error)),
        };
        let json = tokio::fs::read(folder.path().join(FILE)).await;
        folder.remove().await.map_err(local_error)?;
        match json.map(|json| serde_json::from_slice(&json)) {
            Ok(Ok(configuration)) => return Ok(Some((stored, configuration))),
            Ok(Err(error)) if error.is_data() => {
                let what = format!("cannot read the configuration of {}: {error}", stored.time);
                let hint = "use the version of SCRAP that has written it, or a later one";
                return Err(BackupError::new(what).with_hint(hint));
            }
            // A repair has emptied or removed the file.
            Ok(Err(_)) | Err(_) => (),
        }
    }
    Ok(None)
}
