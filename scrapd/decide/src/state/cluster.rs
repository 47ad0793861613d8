//! The replicated state, which is the same on every node after the same log entry.
//!
//! The store writes the rows ([`Key`]) that an entry changed, and the hash of the state is calculated from the same
//! rows. The state contains nothing that is derived from a clock or from reports.
//!
//! **Invariant:** only `apply` changes the replicated state. Every object is one row with a key, from which the
//! database and the hash of the state are made.
//!
//! **Never:** contain values that change all the time, such as load or lag. Those are in `observed`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use scrap_schema::audit::{AuditEntry, AuditKind};
use scrap_schema::backup::Origin;
use scrap_schema::event::Event;
use scrap_schema::id::{ClusterId, GrainId, Name, NodeId, OperationId, TemplateId};
use scrap_schema::is_default;
use scrap_schema::operation::Operation;
use scrap_schema::spec::{FailoverMode, GrainSpec, Policy};
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Timing;
use serde::{Deserialize, Serialize};

use crate::mutant::{self, Mutant};

mod addresses;
mod app;
mod app_versions;
mod backups;
mod epochs;
mod grain;
mod groups;
mod key;
mod names;
mod node;
mod objects;
mod orphan;
mod outages;
mod outcome;
mod sizes;
mod stage;
mod sync;
mod sync_status;

pub use addresses::{AddressPair, GrainAddresses};
pub use app::{AppState, EarlierPeriod, PendingUpdate, Period, Undone};
pub(crate) use app::{Mark, mark_of};
pub use backups::{
    AttachedDisk, BackupSource, GrainBackups, Job, Series, SeriesKey, TargetState, Task,
};
pub(crate) use epochs::EpochLineage;
pub use epochs::{EpochRejection, FailoverRecord, OwnerEpoch, RejectedEpoch};
pub use grain::{AutoSize, Grain, HealthFailure, HealthRestart, IDS_FIRST, Maintenance};
pub use key::Key;
pub use node::{ConfirmedOff, Disarmed, Liveness, LostLeases, Node};
pub use objects::{
    NetworkState, NotifierRecord, ObjectKey, ObjectState, PolicyState, SecretState, TemplateState,
    TokenState,
};
pub use orphan::{Orphan, OrphanKey};
#[cfg(test)]
pub(crate) use outages::OUTAGES_MAX;
pub use outages::{MonthSum, Outage, OutageHistory};
pub use outcome::{IdempotentResponse, Outcome};
pub(crate) use scrap_schema::version::DaemonVersion;
pub use stage::Stage;
pub use sync::{SyncInterruption, SyncState};

/// Minimum number of voters for grains to run under a lease. With fewer voters the rest has no majority when a node
/// fails.
pub(crate) const LEASE_VOTERS: usize = 3;

/// A generation is the number of recoveries times this value, plus the number of the node.
const GENERATION_STRIDE: u64 = 1_000;

/// Returns the generation that starts when the cluster is recovered from node `from`. The thousands count the
/// recoveries, the rest is the number of the node. So two nodes that both recover the same cluster never get the same
/// generation, and the higher generation makes the nodes of the lower one stale.
#[must_use]
pub fn generation_after(held: u64, from: NodeId) -> u64 {
    (held / GENERATION_STRIDE)
        .saturating_add(1)
        .saturating_mul(GENERATION_STRIDE)
        .saturating_add(from.0 % GENERATION_STRIDE)
}

/// The whole replicated state.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Cluster {
    /// Log index of the last applied entry.
    pub index: u64,
    /// Identity of the cluster; `None` before its first entry.
    pub identity: Option<Identity>,
    /// Members.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Policies.
    pub policies: BTreeMap<Name, PolicyState>,
    /// Networks.
    pub networks: BTreeMap<Name, NetworkState>,
    /// Templates (base systems) from which grains are created.
    pub templates: BTreeMap<TemplateId, TemplateState>,
    /// Removed templates. A node that comes back removes its data of them.
    pub removed_templates: BTreeSet<TemplateId>,
    /// Grains, including those in the trash.
    pub grains: BTreeMap<GrainId, Grain>,
    /// Purged grains. A node that comes back removes its data of them.
    pub purged: BTreeSet<GrainId>,
    /// All running operations and the newest finished ones.
    pub operations: BTreeMap<OperationId, Operation>,
    /// Orphans: diverged data that nodes have preserved.
    pub orphans: BTreeMap<OrphanKey, Orphan>,
    /// The outages of each grain that has answered.
    pub outages: BTreeMap<GrainId, Arc<OutageHistory>>,
    /// API tokens of users and programs, and invitations for new machines.
    pub tokens: BTreeMap<Name, TokenState>,
    /// Responses to requests with an idempotency key.
    pub idempotency_cache: BTreeMap<String, IdempotentResponse>,
    /// Encrypted secrets of grains.
    pub secrets: BTreeMap<Name, SecretState>,
    /// Backup targets.
    pub targets: BTreeMap<Name, TargetState>,
    /// The catalog of backups. The rows are shared, like those of the history.
    pub series: BTreeMap<SeriesKey, Arc<Series>>,
    /// The objects of the kinds that no decision depends on.
    pub objects: BTreeMap<ObjectKey, ObjectState>,
    /// Audit log by kind, log index and position within the entry. The entries are shared, as those of all history,
    /// because the state is copied for every plan and history is most of it.
    pub audit: BTreeMap<AuditKind, BTreeMap<(u64, u32), Arc<AuditEntry>>>,
    /// The newest events, by log index and position within the entry.
    pub events: BTreeMap<(u64, u32), Arc<Event>>,
    /// Names of the grains that are not in the trash. Derived from `grains`.
    pub names: BTreeMap<Name, GrainId>,
}

/// Identity and settings of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Identity {
    /// Cluster id.
    pub id: ClusterId,
    /// Name.
    pub name: Name,
    /// The lease timeouts.
    pub timing: Timing,
    /// Set while they are interim ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timing_change: Option<TimingChange>,
    /// The lowest user id for grains. `None`: [`IDS_FIRST`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_id: Option<u32>,
    /// The id of the next node.
    pub next_node: u64,
    /// When the cluster was formed.
    pub formed: Timestamp,
    /// Set while automatic failover is switched off for the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disarmed: Option<Disarmed>,
    /// Generation of the cluster: 0, or the value of the last recovery from one node (`docs/decisions/0023`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub generation: u64,
    /// Log index of the last entry that may have changed which grains need a lease.
    #[serde(default)]
    pub leases: u64,
    /// The encrypted recovery key. `None`: it is derived from the CA key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<String>,
    /// The cluster from whose backups this one was recovered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// A change of the lease timeouts that waits for the end of the old leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimingChange {
    /// The new timeouts.
    pub to: Timing,
    /// Log index at which the change began.
    pub began: u64,
}

impl Cluster {
    /// Returns the policy of a grain, or the standard policy if that policy does not exist.
    #[must_use]
    pub fn policy_of(&self, grain: &Grain) -> Cow<'_, Policy> {
        self.policy_of_spec(&grain.spec)
    }

    /// Returns the policy that a spec names.
    #[must_use]
    pub fn policy_of_spec(&self, spec: &GrainSpec) -> Cow<'_, Policy> {
        match self.policies.get(&spec.policy) {
            Some(state) => Cow::Borrowed(&state.policy),
            None => Cow::Owned(Policy::standard()),
        }
    }

    /// Returns a grain on which an operation works now. A drain can work on two.
    pub(crate) fn grain_of_operation(&self, id: OperationId) -> Option<&Grain> {
        self.grains.values().find(|grain| grain.operation == Some(id))
    }

    /// Returns the operations that have not ended.
    pub(crate) fn running_operations(&self) -> impl Iterator<Item = &Operation> {
        self.operations.values().filter(|operation| !operation.state.is_final())
    }

    /// Returns an operation, unless it has ended.
    pub(crate) fn running_operation(&self, id: OperationId) -> Option<&Operation> {
        self.operations.get(&id).filter(|operation| !operation.state.is_final())
    }

    /// Returns the grains and volumes outside the trash.
    pub fn live_grains(&self) -> impl Iterator<Item = &Grain> {
        self.grains.values().filter(|grain| grain.trashed_until.is_none())
    }

    pub(crate) fn online_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.liveness.is_online())
    }

    /// Returns the operation that works on a grain.
    pub(crate) fn operation_of(&self, grain: &Grain) -> Option<&Operation> {
        self.operations.get(&grain.operation?)
    }

    /// Returns the owner of a grain, if it is a member.
    pub(crate) fn owner_of(&self, grain: &Grain) -> Option<&Node> {
        self.nodes.get(&grain.owner?)
    }

    /// Returns the name of the owner of a grain. It is empty if the grain has no owner.
    pub(crate) fn owner_name(&self, grain: &Grain) -> String {
        grain.owner.map_or_else(String::new, |owner| self.node_name(owner))
    }

    /// Returns whether a node is a member whose lease is renewed.
    #[must_use]
    pub fn is_online(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.liveness.is_online())
    }

    /// Returns the lease timeouts.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.identity.as_ref().map_or_else(Timing::default, |identity| identity.timing)
    }

    pub(crate) fn timing_change(&self) -> Option<TimingChange> {
        self.identity.as_ref()?.timing_change
    }

    /// Returns the lease timeouts after a change that is in progress. Their `kill` is the timeout of watchdogs.
    #[must_use]
    pub fn target_timing(&self) -> Timing {
        self.timing_change().map_or_else(|| self.timing(), |change| change.to)
    }

    pub(crate) fn offline_member(&self) -> Option<&Node> {
        self.members().find(|node| !node.liveness.is_online())
    }

    /// Returns the grain with this name, unless it is in the trash.
    #[must_use]
    pub fn grain_named(&self, name: &Name) -> Option<&Grain> {
        self.names.get(name).and_then(|id| self.grains.get(id))
    }

    /// Returns the grain that had this name until a user renamed it.
    #[must_use]
    pub fn grain_formerly_named(&self, name: &Name) -> Option<&Grain> {
        self.live_grains().find(|grain| grain.former_names.contains(name))
    }

    /// Returns the node with this name. The name with which a renamed node has joined is valid, too.
    #[must_use]
    pub fn node_named(&self, name: &Name) -> Option<&Node> {
        self.nodes.values().find(|node| node.has_name(name))
    }

    /// Returns the template with this name.
    #[must_use]
    pub fn template_named(&self, name: &Name) -> Option<&TemplateState> {
        self.templates.values().find(|template| template.name == *name)
    }

    /// Returns the template from which a grain was or will be created.
    #[must_use]
    pub fn template_of(&self, grain: &Grain) -> Option<&TemplateState> {
        grain.template.and_then(|id| self.templates.get(&id))
    }

    /// Returns the name of a node, or its number if it is not a member any more.
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> String {
        self.nodes
            .get(&node)
            .map_or_else(|| format!("removed-node-{node}"), |node| node.name.to_string())
    }

    /// Returns the name of a grain, or its id if the grain does not exist any more.
    #[must_use]
    pub fn grain_name(&self, grain: GrainId) -> String {
        self.grains.get(&grain).map_or_else(|| grain.to_string(), |grain| grain.name.to_string())
    }

    /// Returns whether a node was a member and has been removed, as far as this state shows.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        let given = self.identity.as_ref().is_some_and(|identity| node.0 < identity.next_node);
        given && !self.nodes.contains_key(&node)
    }

    /// Returns the generation of the cluster: 0, or the result of [`generation_after`] for the last recovery.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.identity.as_ref().map_or(0, |identity| identity.generation)
    }

    /// Returns whether a node belongs to an earlier generation of the cluster. Such a node takes no part, even if it
    /// still considers itself a member.
    #[must_use]
    pub fn is_stale_generation(&self, node: &Node) -> bool {
        node.generation < self.generation() && !mutant::is(Mutant::IgnoresGeneration)
    }

    /// Returns an entry of the audit log.
    #[must_use]
    pub fn audited(&self, kind: AuditKind, at: (u64, u32)) -> Option<&AuditEntry> {
        self.audit.get(&kind)?.get(&at).map(Arc::as_ref)
    }

    /// Returns the nodes of the present generation.
    pub fn present_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| !self.is_stale_generation(node))
    }

    /// Returns whether every member runs at least this version. Nodes of all versions must derive the same state from
    /// the same log. So [`crate::apply`] uses behaviour that a version introduced only if this returns `true`.
    #[must_use]
    pub fn all_run(&self, version: DaemonVersion) -> bool {
        self.outdated_member(version).is_none()
    }

    /// Returns whether every member can map the ids of a template's files. Otherwise a failover could have to change
    /// the owners of all files of a grain.
    #[must_use]
    pub fn maps_template_ids(&self) -> bool {
        self.members().all(|node| node.offer.lacks_idmap.is_none())
    }

    /// Returns a member that runs an older version.
    #[must_use]
    pub fn outdated_member(&self, version: DaemonVersion) -> Option<&Node> {
        self.members().find(|node| DaemonVersion::parse(&node.facts.version) < Some(version))
    }

    /// Returns the nodes of the present generation whose daemon has started at least once. All of them except workers
    /// can vote.
    pub fn members(&self) -> impl Iterator<Item = &Node> {
        self.present_nodes().filter(|node| node.boot.is_some())
    }

    /// Returns whether a grain has to run under the lease of its node (`docs/decisions/0005`). With fewer than three
    /// voters there is no automatic failover, so no grain has to stop automatically.
    #[must_use]
    pub fn needs_lease(&self, grain: &Grain) -> bool {
        self.needs_lease_on(grain, grain.owner)
    }

    /// Returns the same for a grain with another owner.
    #[must_use]
    pub fn needs_lease_on(&self, grain: &Grain, owner: Option<NodeId>) -> bool {
        if self.disarmed(owner).is_some() {
            return false;
        }
        match self.policy_of(grain).failover.mode {
            FailoverMode::Auto => wanted_voters(self) >= LEASE_VOTERS,
            FailoverMode::Manual => false,
        }
    }

    /// Returns whether a grain runs under the lease: as soon as the cluster requires it, and as long as it is armed.
    pub(crate) fn is_under_lease(&self, grain: &Grain) -> bool {
        grain.armed || self.needs_lease(grain)
    }

    /// Returns the setting that switches off automatic failover for a node, from the cluster or from the node itself.
    #[must_use]
    pub fn disarmed(&self, node: Option<NodeId>) -> Option<&Disarmed> {
        let cluster_wide = self.identity.as_ref().and_then(|identity| identity.disarmed.as_ref());
        let node = node.and_then(|node| self.nodes.get(&node));
        cluster_wide.or_else(|| node.and_then(|node| node.disarmed.as_ref()))
    }

    /// Rebuilds the derived fields after the rows are loaded.
    pub fn derive(&mut self) {
        self.names = self.live_grains().map(|grain| (grain.name.clone(), grain.id)).collect();
    }

    /// Returns the keys of all rows, in order.
    #[must_use]
    pub fn keys(&self) -> Vec<Key> {
        let mut keys: Vec<Key> = self.identity.iter().map(|_| Key::Identity).collect();
        keys.extend(self.nodes.keys().copied().map(Key::Node));
        keys.extend(self.policies.keys().cloned().map(Key::Policy));
        keys.extend(self.networks.keys().cloned().map(Key::Network));
        keys.extend(self.templates.keys().copied().map(Key::Template));
        keys.extend(self.removed_templates.iter().copied().map(Key::RemovedTemplate));
        keys.extend(self.grains.keys().copied().map(Key::Grain));
        keys.extend(self.purged.iter().copied().map(Key::Purged));
        keys.extend(self.operations.keys().copied().map(Key::Operation));
        keys.extend(self.orphans.keys().copied().map(Key::Orphan));
        keys.extend(self.outages.keys().copied().map(Key::Outages));
        keys.extend(self.tokens.keys().cloned().map(Key::Token));
        keys.extend(self.secrets.keys().cloned().map(Key::Secret));
        keys.extend(self.targets.keys().cloned().map(Key::Target));
        keys.extend(self.series.keys().cloned().map(Key::Series));
        keys.extend(self.objects.keys().cloned().map(Key::Object));
        keys.extend(self.idempotency_cache.keys().cloned().map(Key::Idempotency));
        for (kind, entries) in &self.audit {
            keys.extend(entries.keys().map(|(index, place)| Key::Audit(*kind, *index, *place)));
        }
        keys.extend(self.events.keys().map(|(index, place)| Key::Event(*index, *place)));
        keys
    }
}

/// Returns how many voters a cluster with these members should have: the largest odd number that is possible, and at
/// most five. With two eligible nodes only one votes; two voters would tolerate no failure.
#[must_use]
pub fn wanted_voters(cluster: &Cluster) -> usize {
    match cluster.members().filter(|node| !node.worker).count() {
        0..=2 => 1,
        3 => 3,
        4 if mutant::is(Mutant::EvenVoters) => 4,
        4 => 3,
        _ => 5,
    }
}
