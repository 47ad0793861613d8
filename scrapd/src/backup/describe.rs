//! Stores a description of its grain with each dataset on this node, so that a new cluster can be built from the disks
//! that remain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::leader::backup::FoundData;
use scrap_decide::node::ActionLock;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::rules::describe_grain;
use scrap_host::os::clock;
use scrap_host::storage::datasets::{Dataset, DatasetError, DatasetId, DatasetRole, Datasets as _};
use scrap_schema::command::{GrainDefinition, SeriesRecord};
use scrap_schema::id::GrainId;
use scrap_schema::spec::{GrainNetwork, Labels};
use tokio_util::sync::CancellationToken;

use crate::local::LocalNode;
use crate::logging::chain;
use crate::peer::messages::{DatasetDescription, FoundDatasets, FoundGrain};

/// The property that contains a [`DatasetDescription`] as JSON.
const PROPERTY: &str = "scrap:description";
/// Interval in which outdated descriptions are replaced.
const INTERVAL: Duration = Duration::from_secs(10);

fn description(cluster: &Cluster, grain: &Grain) -> DatasetDescription {
    let network = |it: &GrainNetwork| {
        Some((it.name.clone(), cluster.networks.get(&it.name)?.network.clone()))
    };
    DatasetDescription {
        record: describe_grain(grain),
        policy: Some(cluster.policy_of(grain).into_owned()),
        networks: grain.spec.networks().filter_map(network).collect(),
        template: grain.template,
        is_removed: grain.trashed_until.is_some() || grain.backups.is_test,
    }
}

/// Keeps the descriptions up to date until `shutdown` is cancelled.
pub(super) async fn describe_regularly(local: Arc<LocalNode>, shutdown: CancellationToken) {
    // For each dataset: its oldest snapshot, which shows whether it was replaced, and the state that it describes.
    let mut written = BTreeMap::new();
    while shutdown.run_until_cancelled(clock::sleep_aligned(INTERVAL)).await.is_some() {
        let mut present = local.with_states(|cluster, state| {
            let describe = |(id, data): (&GrainId, &scrap_decide::node::DataFacts)| {
                let grain = cluster.grains.get(id).filter(|it| it.has_dataset && it.is_free())?;
                let oldest = data.snapshots.first().map(|snapshot| snapshot.guid);
                let json = serde_json::to_string(&description(cluster, grain)).ok()?;
                Some((*id, (oldest, data.epoch, json.into_boxed_str())))
            };
            state.facts.data.iter().filter_map(describe).collect::<BTreeMap<_, _>>()
        });
        let mut failed = Vec::new();
        for (grain, state) in
            present.iter().filter(|(grain, state)| written.get(*grain) != Some(*state))
        {
            if !write(&local, *grain, &state.2).await {
                failed.push(*grain);
            }
        }
        present.retain(|grain, _| !failed.contains(grain));
        written = present;
    }
}

/// Returns whether the dataset has this description afterwards.
async fn write(local: &LocalNode, grain: GrainId, json: &str) -> bool {
    let (datasets, id) = (&local.host.datasets, DatasetId::Grain(grain));
    let Some(_lock) = local.agent.reserve(ActionLock::Metadata(grain)) else { return false };
    let written = match datasets.get_existing(id).await {
        Ok(found) if found.properties.get(PROPERTY).is_some_and(|it| it == json) => Ok(()),
        Ok(_) => datasets.set_properties(id, [(PROPERTY.to_owned(), json.to_owned())].into()).await,
        Err(error) => Err(error),
    };
    written
        .inspect_err(|it| tracing::debug!(error = chain(it), "cannot describe a dataset"))
        .is_ok()
}

/// Returns the description of a dataset. An owner of an older version has stored only the name and the spec.
fn read(grain: GrainId, dataset: &Dataset) -> Option<DatasetDescription> {
    let property = |name: &str| dataset.properties.get(name);
    property(PROPERTY).and_then(|json| serde_json::from_str(json).ok()).or_else(|| {
        let name = property("scrap:name")?.parse().ok()?;
        let spec = serde_json::from_str(property("scrap:manifest")?).ok()?;
        let definition =
            GrainDefinition { name, labels: Labels::new(), annotations: Labels::new(), spec };
        let record = SeriesRecord {
            id: grain,
            definition,
            networks: Vec::new(),
            children: Vec::new(),
            backups: Vec::new(),
        };
        Some(DatasetDescription {
            record,
            policy: None,
            networks: BTreeMap::new(),
            template: None,
            is_removed: false,
        })
    })
}

/// Returns the templates on this node, and the datasets of grains that are not in the replicated state.
///
/// # Errors
/// Returns an error if the storage cannot be read.
pub async fn found_datasets(local: &LocalNode) -> Result<FoundDatasets, DatasetError> {
    let mut found = FoundDatasets::default();
    let is_known = |grain| {
        local.consensus.read(|it| it.grains.contains_key(&grain) || it.purged.contains(&grain))
    };
    // A pool that is missing can have the newest data.
    if let Some(pools) = local.host.datasets.pools() {
        for (name, _) in pools.roots() {
            let listed = DatasetError::of_storage("list the volumes of a pool");
            pools.named(Some(name)).map_err(listed)?.list().await?;
        }
    }
    for dataset in local.host.datasets.list().await? {
        let first = dataset.snapshots.first().map(|snapshot| snapshot.guid);
        match dataset.id {
            DatasetId::Template(id) => {
                found.templates.extend(first.map(|guid| (id, guid, dataset.used)))
            }
            DatasetId::Grain(id) if !is_known(id) => {
                let (is_owner, newest) =
                    (dataset.role == DatasetRole::Owner, dataset.snapshots.last().cloned());
                let data = FoundData { node: local.me, is_owner, epoch: dataset.epoch, newest };
                found.grains.push(FoundGrain { id, data, first, description: read(id, &dataset) });
            }
            DatasetId::Grain(_) | DatasetId::Orphan(..) => (),
        }
    }
    Ok(found)
}
