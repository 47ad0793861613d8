//! Recovers the cluster from one node after the majority of its voters is permanently lost (`docs/decisions/0023`).
//!
//! All other nodes become stale. Every epoch increases so much that no decision among the stale nodes can reach it.
//! Nothing fails over before an operator confirms that its owner is off.

use scrap_schema::codes::EventCode;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::OperationState;

use super::change::{EventSubject, StateChange};
use super::operation_record::finish_with;
use super::{grains, templates};
use crate::state::cluster::{Liveness, Outcome, OwnerEpoch, Stage, SyncState};
use crate::state::refusal::Refusal;

/// Number of epochs that each generation has. No grain uses that many.
const EPOCHS: u64 = 1 << 32;

/// Returns the first epoch of a grain in a generation. It is higher than all epochs of the generations before, and
/// belongs to no other generation.
fn first_of(generation: u64, before: Epoch) -> Epoch {
    let first = generation.saturating_mul(EPOCHS).saturating_add(before.0 % EPOCHS);
    Epoch(first.max(before.0.saturating_add(1)))
}

pub(super) fn apply(
    change: &mut StateChange<'_>,
    generation: u64,
    node: NodeId,
) -> Result<Outcome, Refusal> {
    let name = change.node(node)?.name.clone();
    let held = change.cluster.generation();
    if generation == held && !change.cluster.is_stale_generation(change.node(node)?) {
        return Ok(Outcome::Unchanged);
    }
    if generation <= held || change.cluster.identity.is_none() {
        return Err(Refusal::out_of_date(format!("the cluster is already at generation {held}")));
    }
    end_operations(change, &name.to_string())?;
    change.identity_mut()?.generation = generation;
    change.mark_leases_changed();
    change.node_mut(node)?.generation = generation;
    let left = fence_stale_nodes(change)?;
    let grains: Vec<GrainId> = change.cluster.grains.keys().copied().collect();
    for grain in grains {
        advance_epochs(change, grain, generation, &left)?;
    }
    let names: Vec<String> = left.iter().map(|node| change.cluster.node_name(*node)).collect();
    let message = format!(
        "the cluster was recovered from node {name} as generation {generation}; excluded nodes: {}",
        templates::several(&names)
    );
    change.emit_critical(EventCode::ClusterRecovered, EventSubject::node(node), message);
    report_waiting_grains(change, node);
    Ok(Outcome::Done)
}

/// Ends all running operations as failed, because the nodes that performed them are gone.
fn end_operations(change: &mut StateChange<'_>, from: &str) -> Result<(), Refusal> {
    let running = change.cluster.running_operations();
    let running: Vec<OperationId> = running.map(|operation| operation.id).collect();
    for operation in running {
        let held = change.cluster.grains.values().find(|grain| {
            matches!(&grain.stage, Stage::Cloning { operation: of, .. } if *of == operation)
        });
        // The new grain has no data yet.
        let never_was = held.map(|grain| grain.id);
        let message = format!("the cluster was recovered from node {from}");
        finish_with(change, operation, OperationState::Failed, message)?;
        if let Some(grain) = never_was {
            grains::remove_permanently(change, grain)?;
        }
    }
    Ok(())
}

/// Marks all nodes of earlier generations as fenced, and returns them.
fn fence_stale_nodes(change: &mut StateChange<'_>) -> Result<Vec<NodeId>, Refusal> {
    let at = change.at;
    let others =
        change.cluster.nodes.values().filter(|node| change.cluster.is_stale_generation(node));
    let others: Vec<NodeId> = others.map(|node| node.id).collect();
    for id in &others {
        let node = change.node_mut(*id)?;
        let last_contact = node.liveness.last_contact().unwrap_or(at);
        node.liveness = Liveness::Fenced { last_contact };
        node.drain = None;
        // Confirmations from before the recovery do not count any more. Operators decide again about these grains.
        (node.off, node.cold_start_since) = (None, None);
        templates::forget_holder(change, *id);
    }
    Ok(others)
}

/// Keeps the owner of a grain, in an epoch that no stale node can reach. The grain is not armed. If its owner runs it,
/// the owner arms it again. Otherwise an operator has to confirm that it does not run.
fn advance_epochs(
    change: &mut StateChange<'_>,
    id: GrainId,
    generation: u64,
    left: &[NodeId],
) -> Result<(), Refusal> {
    let grain = change.grain_mut(id)?;
    grain.standbys.retain(|standby| !left.contains(standby));
    grain.pinned_copy_bases.clear();
    grain.sync = SyncState::default();
    // This includes grains without an owner, because two nodes could both recover the cluster and assign them.
    grain.epoch = first_of(generation, grain.epoch);
    let Some(owner) = grain.owner else { return Ok(()) };
    grain.armed = false;
    (grain.stage, grain.moves_with) = (Stage::Stable, None);
    // The epoch continues the data of its owner. A later failover names another base.
    grain.begin_epoch(OwnerEpoch::new(grain.epoch, owner, None));
    Ok(())
}

fn report_waiting_grains(change: &mut StateChange<'_>, node: NodeId) {
    let lost = change.cluster.live_grains().filter(|it| it.owner.is_some_and(|it| it != node));
    let mut names: Vec<String> = lost.map(|grain| grain.name.to_string()).collect();
    if names.is_empty() {
        return;
    }
    names.sort();
    let message = format!(
        "these grains wait for an operator, because their nodes were excluded: {}",
        templates::several(&names)
    );
    change.emit_critical(EventCode::GrainsStranded, EventSubject::default(), message);
}
