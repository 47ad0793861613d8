//! Commands about orphans: reported by their node, forked into a new grain, promoted, or discarded.

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::command::GrainDefinition;
use scrap_schema::id::{GrainId, Name, NodeId, OperationId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::{OperationState, Phase, Work};
use scrap_schema::snapshot::Snapshot;

use super::change::{EventSubject, StateChange};
use super::grains::{insert, place_clone};
use super::operation_record::{begin, finish_with};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{
    Cluster, EpochRejection, Grain, Key, Orphan, OrphanKey, Outcome, Stage,
};
use crate::state::refusal::Refusal;
use crate::state::rules::{
    is_owner_confirmed_stopped, is_same_orphan, orphan_gone_with, orphan_of, promotion,
};

/// Returns the id that users see.
fn display_id(cluster: &Cluster, key: OrphanKey) -> String {
    format!("{}.{}@{}", key.grain, key.epoch, cluster.node_name(key.node))
}

fn key_of(work: &Work) -> Result<OrphanKey, Refusal> {
    orphan_of(work).ok_or_else(|| Refusal::out_of_date("the operation concerns no orphan"))
}

/// Returns an orphan that can be used: its node is a member, and no operation uses it.
fn available_orphan(cluster: &Cluster, key: OrphanKey) -> Result<&Orphan, Refusal> {
    let orphan = idle_orphan(cluster, key)?;
    match orphan_gone_with(cluster, orphan) {
        Some((node, why)) => {
            let why = format!("{why}: its orphans can be used when that machine joins again");
            Err(Refusal::NodeUnfit { node, why })
        }
        None => Ok(orphan),
    }
}

/// Returns an orphan that no operation uses.
fn idle_orphan(cluster: &Cluster, key: OrphanKey) -> Result<&Orphan, Refusal> {
    let missing = || Refusal::not_found("orphan", display_id(cluster, key));
    let orphan = cluster.orphans.get(&key).ok_or_else(missing)?;
    let mut running = cluster.running_operations();
    match running.find(|operation| orphan_of(&operation.work) == Some(key)) {
        Some(operation) => {
            let by = format!("operation {}, a {}", operation.id, operation.work.word());
            Err(Refusal::in_use("orphan", display_id(cluster, key), by))
        }
        None => Ok(orphan),
    }
}

/// Checks that a node runs grains.
pub(super) fn runs_grains(cluster: &Cluster, node: NodeId) -> Result<(), Refusal> {
    let node = cluster.nodes.get(&node).ok_or_else(|| Refusal::no_node(node))?;
    match node.role {
        NodeRole::Data => Ok(()),
        NodeRole::Storage | NodeRole::Witness => {
            Err(Refusal::node_unfit(&node.name, "does not run grains"))
        }
    }
}

/// Refuses an outdated report about an orphan, if its grain still exists.
fn up_to_date(change: &StateChange<'_>, grain: GrainId, seen: Option<u64>) -> Result<(), Refusal> {
    let grain = change.cluster.grains.get(&grain);
    grain.map_or(Ok(()), |grain| change.up_to_date(grain, seen))
}

/// Makes all earlier reports about the orphans of a grain outdated.
fn invalidate_reports(change: &mut StateChange<'_>, grain: GrainId) {
    // The grain may not exist any more.
    let _ = change.grain_mut(grain);
}

pub(super) fn created(
    change: &mut StateChange<'_>,
    orphan: Orphan,
    seen: Option<u64>,
) -> Result<Outcome, Refusal> {
    let key = orphan.key;
    // The same key can belong to other data later.
    let known = change.cluster.orphans.get(&key);
    if known.is_some_and(|known| known.head.guid == orphan.head.guid) {
        return Ok(Outcome::Unchanged);
    }
    up_to_date(change, key.grain, seen)?;
    // The node may have been removed since its report. Then nothing would ever remove the entry.
    change.node(key.node)?;
    let discard = known.and_then(|known| known.discard);
    invalidate_reports(change, key.grain);
    let message = format!(
        "grain {}: node {} had diverged data of epoch {} and keeps it as an orphan ({} exists only there)",
        change.cluster.grain_name(key.grain),
        change.cluster.node_name(key.node),
        key.epoch,
        orphan.newer.rounded(),
    );
    if let Some(operation) = discard {
        let message = "the orphan was replaced by other data".to_owned();
        finish_with(change, operation, OperationState::Failed, message)?;
    }
    // The same orphan is listed under a former node of this machine. It is available again under the present one.
    let same = change.cluster.orphans.values().filter(|old| is_same_orphan(old, &orphan));
    let old = same.filter(|old| orphan_gone_with(change.cluster, old).is_some());
    for old in old.map(|old| old.key).collect::<Vec<_>>() {
        change.cluster.orphans.remove(&old);
        change.touch(Key::Orphan(old));
    }
    let values = Values { epoch: Some(key.epoch), bytes: Some(orphan.newer), ..Values::default() };
    if !mutant::is(Mutant::LosesOrphans) {
        change.cluster.orphans.insert(key, orphan);
    }
    change.touch(Key::Orphan(key));
    change.emit_warning(EventCode::OrphanCreated, event_subject(key).with(values), message);
    Ok(Outcome::Done)
}

fn event_subject(key: OrphanKey) -> EventSubject {
    EventSubject { node: Some(key.node), ..EventSubject::grain(key.grain) }
}

/// Removes an orphan from the list, because its node has removed it for an operator, or has made it the present data of
/// its grain.
pub(super) fn removed(
    change: &mut StateChange<'_>,
    key: OrphanKey,
    head_again: bool,
    seen: Option<u64>,
) -> Result<Outcome, Refusal> {
    if !change.cluster.orphans.contains_key(&key) {
        return Ok(Outcome::Unchanged);
    }
    up_to_date(change, key.grain, seen)?;
    invalidate_reports(change, key.grain);
    let Some(orphan) = change.cluster.orphans.remove(&key) else { return Ok(Outcome::Unchanged) };
    change.touch(Key::Orphan(key));
    let (grain, node) = (change.cluster.grain_name(key.grain), change.cluster.node_name(key.node));
    let newer = orphan.newer.rounded();
    let subject = format!("orphan of grain {grain} on node {node}, epoch {}", key.epoch);
    let values = Values { epoch: Some(key.epoch), bytes: Some(orphan.newer), ..Values::default() };
    let about = event_subject(key).with(values);
    let (state, message) = if head_again {
        let message = format!("{subject}, became the data of the grain again");
        change.emit_info(EventCode::OrphanReused, about, message.clone());
        (OperationState::Failed, message)
    } else {
        let message = format!("{subject}, was deleted permanently: {newer} existed only there");
        change.emit_warning(EventCode::OrphanDeleted, about, message.clone());
        (OperationState::Succeeded, message)
    };
    if let Some(operation) = orphan.discard {
        finish_with(change, operation, state, message)?;
    }
    Ok(Outcome::Done)
}

/// Creates a new grain from an orphan, on the node of the orphan.
pub(super) fn fork(
    change: &mut StateChange<'_>,
    id: OperationId,
    work: &Work,
    grain: GrainId,
    definition: &GrainDefinition,
) -> Result<(), Refusal> {
    let key = key_of(work)?;
    let head = available_orphan(change.cluster, key)?.head.clone();
    runs_grains(change.cluster, key.node)?;
    let (snapshot, orphan) = (Some(head.guid), Some(key.epoch));
    let stage = Stage::Cloning { operation: id, from: key.grain, snapshot, orphan };
    insert(change, grain, definition, stage)?;
    begin(change, id, work.clone(), &definition.name, Phase::Data);
    change.grain_mut(grain)?.operation = Some(id);
    place_clone(change, grain, Some(key.node), key.epoch.max(head.name.epoch))
}

/// Orders the node of an orphan to remove it. If the node is gone, the orphan is only removed from the list, because
/// nothing else is possible.
pub(super) fn discard(
    change: &mut StateChange<'_>,
    id: OperationId,
    work: &Work,
    by: Option<&str>,
) -> Result<(), Refusal> {
    let key = key_of(work)?;
    let gone = orphan_gone_with(change.cluster, idle_orphan(change.cluster, key)?);
    let target: Name = match change.cluster.grains.get(&key.grain) {
        Some(grain) => grain.name.clone(),
        // No other grain has this name.
        None => key.grain.to_string().parse().map_err(|_| Refusal::no_grain(key.grain))?,
    };
    begin(change, id, work.clone(), &target, Phase::Data);
    if let Some((node, why)) = gone {
        return remove_entry(change, id, key, &format!("node {node} {why}"));
    }
    if let Some(orphan) = change.cluster.orphans.get_mut(&key) {
        orphan.discard = Some(id);
    }
    change.touch(Key::Orphan(key));
    let by = by.map_or_else(String::new, |by| format!(" ({by})"));
    let message = format!(
        "node {} deletes its orphan of grain {}, epoch {}, as an operator requested{by}",
        change.cluster.node_name(key.node),
        change.cluster.grain_name(key.grain),
        key.epoch
    );
    change.emit_warning(EventCode::OrphanDiscarded, event_subject(key), message);
    Ok(())
}

/// Removes an orphan from the list, because its node is gone. Its data stays unchanged.
fn remove_entry(
    change: &mut StateChange<'_>,
    operation: OperationId,
    key: OrphanKey,
    why: &str,
) -> Result<(), Refusal> {
    invalidate_reports(change, key.grain);
    change.cluster.orphans.remove(&key);
    change.touch(Key::Orphan(key));
    let grain = change.cluster.grain_name(key.grain);
    let message = format!(
        "orphan of grain {grain}, epoch {}, was removed from the list, because {why}; its data may still be on the disks of that machine",
        key.epoch
    );
    change.emit_warning(EventCode::OrphanForgotten, event_subject(key), message.clone());
    finish_with(change, operation, OperationState::Succeeded, message).map(drop)
}

/// Checks whether an orphan can be promoted. The caller checks the state of the grain.
pub(super) fn promotable(cluster: &Cluster, work: &Work) -> Result<(), Refusal> {
    let key = key_of(work)?;
    available_orphan(cluster, key)?;
    runs_grains(cluster, key.node)
}

/// Checks whether an orphan may replace the data of its grain now: the owner has released the grain or is verified to
/// be stopped.
pub(super) fn can_be_replaced_by_orphan(
    cluster: &Cluster,
    grain: &Grain,
    to: NodeId,
    operation: OperationId,
    base: Option<&Snapshot>,
) -> Result<(), Refusal> {
    let key = promotion(cluster, grain.id, operation).filter(|key| key.node == to);
    let orphan = key.and_then(|key| cluster.orphans.get(&key));
    if orphan.is_none_or(|orphan| Some(orphan.head.guid) != base.map(|base| base.guid)) {
        return Err(Refusal::out_of_date("no operator requested this promotion"));
    }
    let owner = cluster.owner_of(grain);
    let has_stopped = match &grain.stage {
        Stage::Released { operation: of, to: promised, .. } => *of == operation && *promised == to,
        Stage::Stable => {
            let is_sure = owner.is_some_and(|owner| grain.is_verified_stopped_on(&owner.liveness));
            let is_confirmed = grain.epoch_rejection == EpochRejection::Confirmed
                || is_owner_confirmed_stopped(cluster, grain);
            is_sure || is_confirmed
        }
        Stage::Unplaced
        | Stage::PreCopy { .. }
        | Stage::Quiescing { .. }
        | Stage::Starting { .. }
        | Stage::Restarting { .. }
        | Stage::Restoring { .. }
        | Stage::Updating { .. }
        | Stage::Cloning { .. } => false,
    };
    match has_stopped {
        true => Ok(()),
        false => Err(Refusal::out_of_date("the owner may still run the grain")),
    }
}
