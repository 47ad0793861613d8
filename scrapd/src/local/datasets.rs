//! Reads and changes datasets, and returns the facts that result. The agent, the actions and the streams use these
//! functions.
//!
//! **Never:** decide which step is due. `scrap-decide` does that.

pub(crate) mod rescan;

use scrap_decide::node::{OrphanFacts, hold_tag};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_host::os::clock;
use scrap_host::os::ids::IdRange;
use scrap_host::storage::datasets::{
    Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets,
};
use scrap_schema::id::{Epoch, GrainId, NodeId};
use scrap_schema::node::RuntimeKind;
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;

use super::agent_state::update::{ActionResult, Update};
use super::{Host, LocalNode};
use crate::logging::{BoxError, chain};

/// Reads everything that is on this host, when the daemon starts.
///
/// # Errors
/// Returns the error of the backend.
pub(crate) async fn scan_datasets(host: &Host) -> ActionResult {
    let mut updates = Vec::new();
    for dataset in host.datasets.list().await? {
        match dataset.id {
            DatasetId::Grain(grain) => {
                updates.push(Update::Data(grain, Some(dataset)));
            }
            // The storage scan measures orphans later, because it can take long.
            DatasetId::Orphan(grain, epoch) => {
                if let Some(facts) = facts_without_size(&dataset) {
                    updates.push(Update::Orphan(grain, epoch, Some(facts)));
                }
            }
            // A template without a seal is left from an interrupted import, so it is removed.
            DatasetId::Template(template) => match dataset.snapshots.last() {
                Some(sealed) => updates.push(Update::Template(template, Some(sealed.guid))),
                None => {
                    if let Err(error) = host.datasets.destroy(dataset.id).await {
                        let error = chain(&error);
                        tracing::warn!(%template, error, "cannot remove an incomplete template");
                    }
                }
            },
        }
    }
    Ok(updates)
}

/// Reads the dataset of one grain.
///
/// # Errors
/// Returns the error of the backend.
pub(crate) async fn read_dataset(host: &Host, grain: GrainId) -> ActionResult {
    let began = clock::boot_time();
    let dataset = host.datasets.get(DatasetId::Grain(grain)).await?;
    Ok(vec![Update::Listed(grain, dataset, began)])
}

/// Returns what is known about an orphan before it is measured, or `None` if it has no snapshot yet.
fn facts_without_size(orphan: &Dataset) -> Option<OrphanFacts> {
    let head = orphan.snapshots.last().cloned()?;
    let line = orphan.snapshots.iter().map(|snapshot| snapshot.guid).collect();
    let shared_until = OrphanFacts::shared_until(orphan.snapshots.iter());
    let (base, used) = (orphan.base, orphan.used);
    Some(OrphanFacts { head, base, line, shared_until, newer: None, used })
}

/// Returns the facts about an orphan that the node reports to the cluster, or `None` if it has no snapshot yet.
///
/// # Errors
/// Returns the error of the backend.
pub(crate) async fn orphan_facts(
    host: &Host,
    orphan: &Dataset,
) -> Result<Option<OrphanFacts>, BoxError> {
    let Some(facts) = facts_without_size(orphan) else { return Ok(None) };
    // The size of an increment from the common snapshot is the amount of data that only the orphan has.
    let newer = host.datasets.estimate(orphan.id, orphan.base, facts.head.guid).await?;
    Ok(Some(OrphanFacts { newer: Some(Bytes(newer)), ..facts }))
}

/// Sets role and epoch of the dataset of a grain. Returns the changed dataset.
///
/// # Errors
/// Returns the error of the backend.
pub(crate) async fn set_role(
    host: &Host,
    grain: GrainId,
    role: DatasetRole,
    epoch: Epoch,
) -> ActionResult {
    let dataset = host.datasets.set_role(grain, role, epoch).await?;
    Ok(vec![Update::Data(grain, Some(dataset))])
}

/// Holds the newest snapshot that this node and another one have in common.
///
/// # Errors
/// Returns the error of the backend.
pub(crate) async fn hold_snapshot(
    host: &Host,
    grain: GrainId,
    node: NodeId,
    common: Guid,
) -> ActionResult {
    let dataset = host.datasets.hold(grain, common, &hold_tag(node)).await?;
    Ok(vec![Update::Data(grain, Some(dataset))])
}

/// Chooses the pool of a volume, before this node creates or receives its first dataset.
///
/// # Errors
/// Returns an error if that pool is not available.
pub(crate) async fn choose_pool(local: &LocalNode, grain: GrainId) -> Result<(), DatasetError> {
    let Some(pools) = local.host.datasets.pools() else { return Ok(()) };
    let preferred =
        local.consensus.read(|cluster| cluster.grains.get(&grain)?.spec.pool().cloned());
    pools.prefer(grain, preferred.as_ref()).await
}

/// Returns the range of user and group ids of a grain that runs as a container or a jail.
pub(crate) fn id_range(cluster: &Cluster, grain: GrainId) -> Option<IdRange> {
    let grain = cluster.grains.get(&grain).filter(|grain| grain.spec.is_isolated())?;
    let os = cluster.template_of(grain).map(|template| template.os.as_str());
    match os == RuntimeKind::Jail.runs_systems_of() {
        true => Some(IdRange::UNMAPPED),
        false => Some(IdRange { base: grain.ids?, count: grain.spec.ids() }),
    }
}

/// Returns the dataset options that a grain requires.
pub(crate) fn dataset_options(grain: &Grain) -> DatasetOptions {
    let spec = &grain.spec;
    DatasetOptions {
        quota: grain.disk_limit(),
        reservation: spec.resources.reserve.unwrap_or_default(),
        record_size: spec.resources.record_size.unwrap_or_default(),
        is_shared: spec.is_volume(),
    }
}
