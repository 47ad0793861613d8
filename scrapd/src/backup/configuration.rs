//! The configuration of a cluster as targets store it: the file `cluster.json`. Later versions must be able to read it,
//! so fields are only added.

use std::collections::BTreeMap;

use scrap_decide::backup::describe_grain;
use scrap_decide::cluster::Cluster;
use scrap_host::backup::{Label, Progress, Scratch, Source, Stored, Subject};
use scrap_host::clock;
use scrap_schema::backup::BackupError;
use scrap_schema::command::SeriesRecord;
use scrap_schema::id::{Name, TemplateId};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{Labels, NetworkSpec, Policy, TargetSpec};
use serde::{Deserialize, Serialize};

use super::access::{OpenTarget, local_error};
use super::locks::despite_stale_locks;
use crate::local_node::LocalNode;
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

impl Configuration {
    fn of(cluster: &Cluster, target: &Name, secrets: SealedSecrets) -> Option<Self> {
        let series = |name: &Name| {
            let here = cluster.series.iter().filter(|((of, _), _)| of == name);
            here.map(|(_, series)| series.record.clone()).collect()
        };
        let targets = cluster.targets.iter();
        let templates = cluster.templates.values().cloned();
        let grains =
            cluster.grains.values().filter(|it| it.trashed_until.is_none() && !it.backups.is_test);
        let tokens = cluster
            .tokens
            .iter()
            .filter(|(_, it)| it.used.is_none() && !it.has_ended(clock::wall()));
        Some(Self {
            cluster: cluster.identity.as_ref()?.name.clone(),
            target: target.clone(),
            nodes: cluster
                .nodes
                .values()
                .map(|node| (node.name.clone(), node.labels.clone()))
                .collect(),
            policies: cluster
                .policies
                .iter()
                .map(|(name, it)| (name.clone(), it.policy.clone()))
                .collect(),
            networks: cluster
                .networks
                .iter()
                .map(|(name, it)| (name.clone(), it.network.clone()))
                .collect(),
            targets: targets
                .map(|(name, it)| {
                    (name.clone(), SavedTarget { spec: it.spec.clone(), series: series(name) })
                })
                .collect(),
            templates: templates
                .map(|it| SavedTemplate {
                    id: it.id,
                    name: it.name,
                    arch: it.arch,
                    description: it.description,
                })
                .collect(),
            grains: grains.map(describe_grain).collect(),
            secrets,
            tokens: tokens.map(|(name, _)| name.clone()).collect(),
        })
    }
}

/// Writes the present configuration to a target.
pub(super) async fn save(local: &LocalNode, open: &OpenTarget) -> Result<(), BackupError> {
    let secrets = open.secrets_of_grains.clone();
    let configuration =
        local.consensus.read(|cluster| Configuration::of(cluster, &open.name, secrets?));
    let configuration = configuration.ok_or_else(|| BackupError::new("the job has ended"))?;
    let json = serde_json::to_vec_pretty(&configuration).map_err(local_error)?;
    let folder = Scratch::create(&local.host.datasets).await.map_err(local_error)?;
    tokio::fs::write(folder.path().join(FILE), json).await.map_err(local_error)?;
    let (cluster, time) = (local.keeper.cluster, clock::wall());
    let id = Guid(time.0.unsigned_abs());
    let label =
        Label { subject: Subject::Configuration, name: configuration.cluster, cluster, id, time };
    let save = || open.target.save(&local.host.datasets, Source::Scratch(&folder), &label);
    let saved = despite_stale_locks(local, open, save).await;
    let removed = folder.remove().await;
    saved.and(removed.map_err(local_error))
}

/// Reads a configuration from a target.
pub(super) async fn load(
    local: &LocalNode,
    open: &OpenTarget,
    stored: &Stored,
) -> Result<Configuration, BackupError> {
    let progress = Progress::default();
    let folder =
        open.target.check_out(&local.host.datasets, &stored.location, None, &progress).await;
    let folder = folder.map_err(|error| open.explain(error))?;
    let json = tokio::fs::read(folder.path().join(FILE)).await;
    folder.remove().await.map_err(local_error)?;
    serde_json::from_slice(&json.map_err(local_error)?).map_err(|error| {
        BackupError::new(format!("cannot read the configuration of {}: {error}", stored.time))
            .with_hint("use the version of SCRAP that has written it, or a later one")
    })
}
