//! Carries out the actions that `plan_node` returned: one match over [`HostAction`].
//!
//! **Invariant:** every action can be repeated safely.
//!
//! **Never:** decide whether an action is useful.

mod apps;
mod pause;
mod run;

use std::collections::BTreeMap;
use std::sync::Arc;

use scrap_decide::node::{Dirty, HostAction};
use scrap_decide::replication::stream_priority;
use scrap_host::os::clock;
use scrap_host::runtime::Runtime;
use scrap_host::storage::datasets::{DatasetId, DatasetOptions, DatasetRole, Datasets};
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::snapshot::{Guid, Purpose, SnapshotName};
use scrap_schema::unit::Bytes;

use super::gates;
use crate::backup::load::load;
use crate::grains::{shared, templates, transfer};
use crate::local::agent_state::update::{
    ActionResult, PROPERTY_GENERATION, PROPERTY_RESTORED, Update,
};
use crate::local::datasets::{
    choose_pool, dataset_options, hold_snapshot, orphan_facts, read_dataset, set_role,
};
use crate::local::grain_network::check_address_early;
use crate::local::{Host, LocalNode, freeze};

pub(crate) use run::stop_and_verify;

/// A request to take a snapshot with this name of the head of a grain.
pub type SnapshotRequest = (GrainId, SnapshotName);

/// Separates the snapshots from the other actions.
#[must_use]
pub fn split_snapshots(actions: Vec<HostAction>) -> (Vec<SnapshotRequest>, Vec<HostAction>) {
    let mut requests = Vec::new();
    let mut others = Vec::new();
    for action in actions {
        // The other actions run individually.
        if let HostAction::Snapshot { grain, name } = action {
            requests.push((grain, name));
        } else {
            others.push(action);
        }
    }
    (requests, others)
}

/// Takes the snapshots of several grains at once. Each has its own result.
pub async fn snapshots(
    local: &LocalNode,
    requests: Vec<SnapshotRequest>,
) -> Vec<(SnapshotRequest, ActionResult)> {
    let probed = clock::boot_time();
    let tickets = gates::begin_snapshots(local, requests.iter().map(|(grain, _)| *grain)).await;
    let now = clock::wall();
    let taken = freeze::snapshot_all(local, &requests, now).await;
    // The duration of several snapshots does not show how long each of them took.
    if let [(grain, _)] = requests.as_slice() {
        let took = clock::boot_time().since(probed);
        local.agent.with(|state| state.durations.of_mut(*grain).snapshot = Some(took));
    }
    let mut results = Vec::with_capacity(requests.len());
    for (request, (grain, taken)) in requests.into_iter().zip(taken) {
        let (_, name) = &request;
        // A snapshot that an earlier attempt has left is older than the ticket.
        let new = taken.as_ref().ok().map(|it| &it.snapshot).filter(|it| it.created == now);
        let ticket = new.map(|snapshot| snapshot.guid).zip(tickets.get(&grain).copied());
        if let Some((_, ticket)) = ticket.filter(|_| name.purpose != Purpose::Round) {
            gates::cover_flush(local, grain, ticket).await;
        }
        let ticket = ticket.map(|(guid, ticket)| Update::Ticket(grain, guid, ticket));
        let result = taken.map(|taken| {
            // The snapshot contains everything written until now. The next measurement finds later writes.
            let dirty = Dirty { bytes: Bytes(0), at: taken.snapshot.created, probed };
            let updates = [Update::Data(grain, Some(taken.dataset)), Update::Dirty(grain, dirty)];
            updates.into_iter().chain(ticket).collect()
        });
        results.push((request, result.map_err(Into::into)));
    }
    results
}

/// Carries out one action. Returns the facts that it changed.
///
/// # Errors
/// Returns the error of the backend, or of the call to another node or to the cluster.
pub async fn execute(local: &Arc<LocalNode>, action: HostAction) -> ActionResult {
    let host = &*local.host;
    match action {
        HostAction::Create { grain, epoch } => create_dataset(local, grain, epoch).await,
        HostAction::Promote { grain, epoch } => promote(local, grain, epoch).await,
        HostAction::Demote { grain, epoch } => {
            set_role(host, grain, DatasetRole::Standby, epoch).await
        }
        HostAction::Orphan { grain, base, name } => orphan_head(host, grain, base, &name).await,
        HostAction::RestoreOrphan { grain, epoch } => restore_orphan(host, grain, epoch).await,
        HostAction::Discard { grain, epoch } => discard_orphan(host, grain, epoch).await,
        HostAction::CloneFrom { grain, epoch, from, orphan, snapshot } => {
            let orphan = orphan.map(|orphan_epoch| DatasetId::Orphan(from, orphan_epoch));
            clone_dataset(local, orphan.unwrap_or(DatasetId::Grain(from)), snapshot, grain, epoch)
                .await
        }
        HostAction::CloneTemplate { grain, epoch, template, snapshot } => {
            clone_dataset(local, DatasetId::Template(template), snapshot, grain, epoch).await
        }
        HostAction::Fetch { template, from } => templates::fetch(local, template, from).await,
        HostAction::DropTemplate { template } => templates::remove_template(local, template).await,
        HostAction::Restore { grain, operation, snapshot } => {
            restore_snapshot(host, grain, operation, snapshot).await
        }
        HostAction::LoadBackup { grain, epoch, before } => load(local, grain, epoch, before).await,
        HostAction::Snapshot { grain, name } => {
            let taken = snapshots(local, vec![(grain, name)]).await;
            taken.into_iter().next().map_or_else(|| Ok(Vec::new()), |(_, result)| result)
        }
        HostAction::MeasureWrites { grain } => measure_for_gate(local, grain).await,
        HostAction::Prune { grain, snapshots } => {
            let dataset = host.datasets.prune(grain, &snapshots).await?;
            Ok(vec![Update::Data(grain, Some(dataset))])
        }
        HostAction::Hold { grain, node, snapshot } => {
            hold_snapshot(host, grain, node, snapshot).await
        }
        HostAction::Release { grain, tag } => {
            host.datasets.release(grain, &tag).await?;
            read_dataset(host, grain).await
        }
        HostAction::Destroy { grain } => remove_grain(host, grain).await,
        HostAction::WriteMetadata { grain, generation } => {
            write_metadata(local, grain, generation).await
        }
        HostAction::QueryCopy { grain, node } => {
            let snapshots = local.peers.copy(node, grain).await?;
            Ok(vec![Update::Copy(grain, node, snapshots)])
        }
        HostAction::Send { grain, node, from, to } => send(local, grain, node, from, to).await,
        HostAction::Start { grain, epoch, deadline } => {
            run::start(local, grain, epoch, deadline).await
        }
        HostAction::Stop { grain, grace, why } => run::stop(local, grain, grace, why).await,
        HostAction::Pause { grain, grace } => pause::pause(local, grain, grace).await,
        HostAction::Resume { grain, grace } => pause::resume(local, grain, grace).await,
        HostAction::Arm { grain, deadline } => run::arm(host, grain, deadline).await,
        HostAction::Disarm { grain } => run::disarm(host, grain).await,
        HostAction::SetLimits { grain, limits } => run::set_limits(host, grain, limits).await,
        HostAction::RestartService { grain, service } => {
            Ok(run::restart_service(local, grain, service).await)
        }
        HostAction::PrepareUpdate { grain, operation } => {
            apps::prepare_update(local, grain, operation).await
        }
        HostAction::CheckVolumes { grain } => apps::check_volumes(local, grain).await,
        HostAction::ExtendDeadlines { deadline } => run::extend_deadlines(local, deadline).await,
        HostAction::Report { command } => propose_report(local, *command).await,
    }
}

async fn promote(local: &Arc<LocalNode>, grain: GrainId, epoch: Epoch) -> ActionResult {
    // A volume is never mounted without its options.
    let options = grain_dataset_options(local, grain);
    if options.is_shared {
        local.host.datasets.set_options(grain, options).await?;
    }
    set_role(&local.host, grain, DatasetRole::Owner, epoch).await
}

/// Measures the writes of a grain, and passes the result to its gate.
async fn measure_for_gate(local: &Arc<LocalNode>, grain: GrainId) -> ActionResult {
    let updates = measure_writes(&local.host, grain).await?;
    gates::after_measurement(local, grain, &updates).await;
    Ok(updates)
}

fn grain_dataset_options(local: &LocalNode, grain: GrainId) -> DatasetOptions {
    local.consensus.read(|it| it.grains.get(&grain).map(dataset_options)).unwrap_or_default()
}

async fn create_dataset(local: &LocalNode, grain: GrainId, epoch: Epoch) -> ActionResult {
    let (datasets, options) = (&local.host.datasets, grain_dataset_options(local, grain));
    match local.consensus.read(|cluster| cluster.grains.get(&grain)?.spec.adoption().cloned()) {
        Some(adopt) => {
            super::child_datasets::adopt(local, grain, epoch, &adopt.dataset, options).await?
        }
        None => {
            choose_pool(local, grain).await?;
            datasets.create(grain, epoch, options).await?;
            if options.is_shared {
                shared::prepare_new_volume(&datasets.path(grain))?;
            }
        }
    }
    read_dataset(&local.host, grain).await
}

/// Removes the data, the logs and the records of a grain from this node.
async fn remove_grain(host: &Host, grain: GrainId) -> ActionResult {
    host.runtime.forget(grain).await?;
    host.datasets.destroy(DatasetId::Grain(grain)).await?;
    let mut updates = read_dataset(host, grain).await?;
    updates.push(Update::Forgotten(grain));
    Ok(updates)
}

async fn orphan_head(
    host: &Host,
    grain: GrainId,
    base: Option<Guid>,
    name: &SnapshotName,
) -> ActionResult {
    let orphan = host.datasets.orphan_head(grain, base, name, clock::wall()).await?;
    let mut updates = read_dataset(host, grain).await?;
    if let (DatasetId::Orphan(grain, epoch), Some(facts)) =
        (orphan.id, orphan_facts(host, &orphan).await?)
    {
        updates.push(Update::Orphan(grain, epoch, Some(facts)));
    }
    Ok(updates)
}

async fn clone_dataset(
    local: &LocalNode,
    from: DatasetId,
    snapshot: Guid,
    grain: GrainId,
    epoch: Epoch,
) -> ActionResult {
    let host = &*local.host;
    let options = grain_dataset_options(local, grain);
    let create = async {
        choose_pool(local, grain).await?;
        host.datasets.clone_from(from, snapshot, grain, epoch, options).await?;
        if !matches!(from, DatasetId::Template(_)) {
            return read_dataset(host, grain).await;
        }
        // Prepare the data before the start. The start finishes this work if it is interrupted.
        let (prepared, read) = tokio::join!(run::prepare(local, grain), read_dataset(host, grain));
        prepared.and(read)
    };
    let (created, ()) = tokio::join!(create, check_address_early(local, grain));
    created
}

async fn restore_orphan(host: &Host, grain: GrainId, epoch: Epoch) -> ActionResult {
    let dataset = host.datasets.restore_orphan(grain, epoch).await?;
    Ok(vec![Update::Orphan(grain, epoch, None), Update::Data(grain, Some(dataset))])
}

async fn discard_orphan(host: &Host, grain: GrainId, epoch: Epoch) -> ActionResult {
    host.datasets.destroy(DatasetId::Orphan(grain, epoch)).await?;
    Ok(vec![Update::Orphan(grain, epoch, None)])
}

async fn restore_snapshot(
    host: &Host,
    grain: GrainId,
    operation: OperationId,
    guid: Guid,
) -> ActionResult {
    host.datasets.restore(grain, guid).await?;
    let done = BTreeMap::from([(PROPERTY_RESTORED.to_owned(), operation.to_string())]);
    host.datasets.set_properties(DatasetId::Grain(grain), done).await?;
    let mut updates = read_dataset(host, grain).await?;
    updates.extend(measure_writes(host, grain).await?);
    Ok(updates)
}

async fn measure_writes(host: &Host, grain: GrainId) -> ActionResult {
    let now = clock::now();
    let written = host.datasets.written(DatasetId::Grain(grain)).await?;
    let dirty = Dirty { bytes: written.bytes, at: now.wall, probed: now.boot };
    Ok(vec![Update::Dirty(grain, dirty)])
}

async fn write_metadata(local: &LocalNode, grain: GrainId, generation: u64) -> ActionResult {
    let described = local.consensus.read(|cluster| {
        let grain = cluster.grains.get(&grain)?;
        let manifest = serde_json::to_string(&grain.spec).ok()?;
        Some((grain.name.to_string(), manifest, dataset_options(grain)))
    });
    let Some((name, manifest, options)) = described else { return Ok(Vec::new()) };
    let mut properties = BTreeMap::from([
        ("scrap:cluster".to_owned(), local.certificates.cluster.to_string()),
        ("scrap:name".to_owned(), name),
        ("scrap:manifest".to_owned(), manifest),
        (PROPERTY_GENERATION.to_owned(), generation.to_string()),
    ]);
    let host = &*local.host;
    let options_set = host.datasets.set_options(grain, options).await;
    if options_set.is_err() {
        // The generation states that all properties and limits are up to date. Without it, the agent repeats this
        // action.
        properties.remove(PROPERTY_GENERATION);
    }
    host.datasets.set_properties(DatasetId::Grain(grain), properties).await?;
    options_set?;
    read_dataset(host, grain).await
}

async fn send(
    local: &LocalNode,
    grain: GrainId,
    node: NodeId,
    from: Option<Guid>,
    to: Guid,
) -> ActionResult {
    let kind =
        local.consensus.read(|cluster| stream_priority(cluster.grains.get(&grain), node, from));
    let began = clock::boot_time();
    let bytes = transfer::send(local, grain, node, from, to).await?;
    let took = clock::boot_time().since(began);
    // Reported before the hold below, because a migration waits for the end of the stream only.
    local.agent.update(vec![Update::Sent(grain, node, to, bytes, took.ms())]);
    if !kind.is_held_at_once() {
        return Ok(Vec::new());
    }
    // The hold ensures that the next increment has a base.
    hold_snapshot(&local.host, grain, node, to).await
}

async fn propose_report(local: &LocalNode, command: Command) -> ActionResult {
    // A refusal means that the state has changed. The next round decides again, after the new state is applied here.
    local.commit(command).await?;
    Ok(Vec::new())
}
