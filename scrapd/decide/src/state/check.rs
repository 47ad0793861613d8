//! Finds contradictions in the replicated state. Tests run this after every step, and every daemon runs it every half
//! minute. A daemon reports a contradiction as an event.
//!
//! **Invariant:** the list of contradictions is empty after every log entry.
//!
//! **Never:** repair the state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use scrap_schema::id::{Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::operation::{Operation, OperationState};

use crate::state::cluster::{Cluster, Grain, Stage};
use crate::state::rules::promotion;

/// A condition that must never be true in the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Contradiction {
    /// The owner of a grain is not a member.
    OwnerUnknown { grain: GrainId, owner: NodeId },
    /// A grain without an owner has an epoch or has started.
    Ownerless { grain: GrainId },
    /// A node owns a grain and also keeps a copy of it.
    OwnerIsStandby { grain: GrainId, owner: NodeId },
    /// An epoch is not higher than the one before.
    EpochsOutOfOrder { grain: GrainId, epoch: Epoch },
    /// The newest epoch in the history is not that of the present owner.
    EpochHistoryMismatch { grain: GrainId },
    /// Two grains outside the trash have the same name.
    NameTwice { name: Name },
    /// Two nodes have the same name.
    NodeNameTwice { name: Name },
    /// A node has an id that was never assigned.
    NodeFromNowhere { node: NodeId },
    /// A node belongs to a generation that has not begun, or is online although it is stale.
    NodeOutOfTime { node: NodeId },
    /// The stage of a grain belongs to another operation than the grain.
    StageOfOther { grain: GrainId },
    /// The operation of a grain has ended or does not exist.
    StaleGrainOperation { grain: GrainId, operation: OperationId },
    /// A grain answers after its owner has released it.
    RunsWhileReleased { grain: GrainId },
    /// A grain migrates to its own owner.
    MovesInPlace { grain: GrainId },
    /// Two grains have the same IP or MAC address.
    AddressTwice { address: String },
    /// Two grains have the same user ids.
    IdsTwice { grain: GrainId },
    /// The template of a grain does not exist.
    TemplateUnknown { grain: GrainId },
    /// Two templates have the same name.
    TemplateNameTwice { name: Name },
    /// A template has a replica on a node that is not a member.
    HolderUnknown { node: NodeId },
    /// A node is confirmed off, but something may still run there.
    OffAndAlive { node: NodeId },
    /// The operation that discards an orphan has ended or does not exist.
    StaleDiscard { grain: GrainId, operation: OperationId },
    /// A copy is on a node that is not a member.
    StandbyUnknown { grain: GrainId, node: NodeId },
    /// A drain that failed or was cancelled still reserves its node.
    StaleDrain { node: NodeId, operation: OperationId },
    /// The cluster waits for a node that is online.
    AwaitedAndOnline { node: NodeId },
    /// A grain outside the trash mounts a volume that does not exist.
    VolumeUnknown { grain: GrainId },
    /// Some members of a migrating group have their new owner, and others do not.
    GroupTorn { grain: GrainId },
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Returns all contradictions, in order. An empty list means that the state is consistent.
#[must_use]
pub fn check_invariants(cluster: &Cluster) -> Vec<Contradiction> {
    let mut found = Vec::new();
    let mut names = BTreeSet::new();
    for grain in cluster.grains.values() {
        if grain.trashed_until.is_none() && !names.insert(&grain.name) {
            found.push(Contradiction::NameTwice { name: grain.name.clone() });
        }
        ownership(cluster, grain, &mut found);
        stage(cluster, grain, &mut found);
    }
    check_allocations(cluster, &mut found);
    for orphan in cluster.orphans.values() {
        let has_ended = |id: &OperationId| cluster.running_operation(*id).is_none();
        if let Some(operation) = orphan.discard.filter(has_ended) {
            let grain = orphan.key.grain;
            found.push(Contradiction::StaleDiscard { grain, operation });
        }
    }
    let next = cluster.identity.as_ref().map_or(0, |identity| identity.next_node);
    let mut node_names = BTreeSet::new();
    for node in cluster.nodes.values() {
        if node.id.0 >= next {
            found.push(Contradiction::NodeFromNowhere { node: node.id });
        }
        let behind = cluster.is_stale_generation(node) && node.liveness.is_online();
        if behind || node.generation > cluster.generation() {
            found.push(Contradiction::NodeOutOfTime { node: node.id });
        }
        for name in [Some(&node.name), node.joined_as.as_ref()].into_iter().flatten() {
            if !node_names.insert(name) {
                found.push(Contradiction::NodeNameTwice { name: name.clone() });
            }
        }
        if node.off.is_some() && !node.liveness.is_surely_stopped() {
            found.push(Contradiction::OffAndAlive { node: node.id });
        }
        if node.cold_start_since.is_some() && node.liveness.is_online() {
            found.push(Contradiction::AwaitedAndOnline { node: node.id });
        }
        let drain = node.drain.and_then(|id| cluster.operations.get(&id));
        let in_vain = |operation: &&Operation| {
            matches!(operation.state, OperationState::Failed | OperationState::Cancelled)
        };
        if let Some(operation) = drain.filter(in_vain).map(|it| it.id) {
            found.push(Contradiction::StaleDrain { node: node.id, operation });
        }
    }
    found
}

/// Checks values that only one grain may have, such as names and addresses, and the templates.
fn check_allocations(cluster: &Cluster, found: &mut Vec<Contradiction>) {
    let (mut addresses, mut ids) = (BTreeSet::new(), BTreeMap::<u32, u32>::new());
    for grain in cluster.grains.values() {
        let own = grain.addresses().map(|address| address.to_string());
        for address in own.chain(grain.mac.map(|mac| format!("{mac:02x?}"))) {
            if !addresses.insert(address.clone()) {
                found.push(Contradiction::AddressTwice { address });
            }
        }
        if let Some(base) = grain.ids {
            let end = base.saturating_add(grain.spec.ids());
            // Of the ranges that begin before this one ends, the last one also ends last.
            if ids.range(..end).next_back().is_some_and(|(_, other_end)| *other_end > base) {
                found.push(Contradiction::IdsTwice { grain: grain.id });
            }
            ids.insert(base, end);
        }
        if grain.template.is_some_and(|id| !cluster.templates.contains_key(&id)) {
            found.push(Contradiction::TemplateUnknown { grain: grain.id });
        }
    }
    let mut names = BTreeSet::new();
    for template in cluster.templates.values() {
        if !names.insert(&template.name) {
            found.push(Contradiction::TemplateNameTwice { name: template.name.clone() });
        }
        let unknown = template.holders.iter().filter(|it| !cluster.nodes.contains_key(it));
        found.extend(unknown.map(|node| Contradiction::HolderUnknown { node: *node }));
    }
}

fn ownership(cluster: &Cluster, grain: &Grain, found: &mut Vec<Contradiction>) {
    let id = grain.id;
    let unknown = grain.standbys.iter().filter(|it| !cluster.nodes.contains_key(it));
    found.extend(unknown.map(|node| Contradiction::StandbyUnknown { grain: id, node: *node }));
    match grain.owner {
        None => {
            // A recovery raises the epochs of all grains.
            let had_owner = grain.epoch != Epoch::default() && cluster.generation() == 0;
            if had_owner || grain.started.is_some() {
                found.push(Contradiction::Ownerless { grain: id });
            }
        }
        Some(owner) => {
            if !cluster.nodes.contains_key(&owner) {
                found.push(Contradiction::OwnerUnknown { grain: id, owner });
            }
            if grain.standbys.contains(&owner) {
                found.push(Contradiction::OwnerIsStandby { grain: id, owner });
            }
            let newest = grain.epoch_history.last();
            if newest.is_none_or(|owner_epoch| {
                owner_epoch.node != owner || owner_epoch.epoch != grain.epoch
            }) {
                found.push(Contradiction::EpochHistoryMismatch { grain: id });
            }
        }
    }
    let epochs = grain.epoch_history.iter().map(|owner_epoch| owner_epoch.epoch);
    for (before, after) in epochs.clone().zip(epochs.skip(1)) {
        if after <= before {
            found.push(Contradiction::EpochsOutOfOrder { grain: id, epoch: after });
        }
    }
}

fn stage(cluster: &Cluster, grain: &Grain, found: &mut Vec<Contradiction>) {
    let id = grain.id;
    if matches!(grain.stage, Stage::Released { .. }) && grain.started.is_some() {
        found.push(Contradiction::RunsWhileReleased { grain: id });
    }
    if grain.trashed_until.is_none()
        && grain.spec.volume_names().any(|it| cluster.volume_named(it).is_none())
    {
        found.push(Contradiction::VolumeUnknown { grain: id });
    }
    let lead = grain
        .moves_with
        .map(|lead| cluster.grains.get(&lead).map(|it| (it.stage.next_owner(), it.operation)));
    if lead.is_some_and(|lead| lead != Some((grain.stage.next_owner(), grain.stage.operation()))) {
        found.push(Contradiction::GroupTorn { grain: id });
    }
    let to = grain.stage.next_owner();
    let of = grain.stage.operation();
    let promotes = of.is_some_and(|of| promotion(cluster, grain.id, of).is_some());
    if to.is_some() && to == grain.owner && !promotes {
        found.push(Contradiction::MovesInPlace { grain: id });
    }
    if of.is_some() && of != grain.operation {
        found.push(Contradiction::StageOfOther { grain: id });
    }
    if let Some(operation) = grain.operation.filter(|id| cluster.running_operation(*id).is_none()) {
        found.push(Contradiction::StaleGrainOperation { grain: id, operation });
    }
}
