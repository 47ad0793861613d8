//! Part of the replicated state: one grain and its history.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use scrap_schema::command::RestartTarget;
use scrap_schema::id::{Epoch, GrainId, Name, NodeId, OperationId, TemplateId};
use scrap_schema::is_default;
use scrap_schema::node::ChildDatasets;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::spec::{Amounts, ChildVolume, GrainNetwork, GrainSpec, Labels, Program};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use serde::{Deserialize, Serialize};

use super::addresses::{AddressPair, GrainAddresses};
use super::app::AppState;
use super::backups::GrainBackups;
use super::epochs::{EPOCH_HISTORY_MAX, EpochLineage, EpochRejection, FailoverRecord, OwnerEpoch};
use super::node::Liveness;
use super::stage::Stage;
use super::sync::SyncState;
use crate::mutant::{self, Mutant};

/// Records that a grain is unhealthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthFailure {
    /// When the checks began to fail.
    pub since: Timestamp,
    /// The error of its health check.
    pub why: String,
    /// What was last restarted because of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted: Option<RestartTarget>,
}

/// The last restart because of failed health checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthRestart {
    /// When it was reported.
    pub at: Timestamp,
    /// What was restarted.
    pub target: RestartTarget,
    /// The error of the health check.
    pub why: String,
}

/// Maintenance of a grain: failed health checks restart nothing. Only the leader compares its end with a clock, so a
/// wrong clock of the owner does not end it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// When it began.
    pub since: Timestamp,
    /// When it ends automatically.
    pub until: Timestamp,
    /// The user who began it.
    pub by: String,
}

/// What the leader has granted for the resources of a grain that are `auto`. It is not part of the spec, so it never
/// conflicts with a change by a user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoSize {
    /// The reservations.
    pub reserved: Amounts,
    /// Limit for the files. Zero: there is none yet.
    pub disk_limit: Bytes,
    /// Number of changes of `disk_limit`.
    pub disk_changes: u64,
}

/// The first id that a grain can have in a cluster that version 0.1.5 or earlier has formed.
pub const IDS_FIRST: u32 = 1_000_000;

/// A grain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Grain {
    /// Grain id.
    pub id: GrainId,
    /// Name, for display and look-up.
    pub name: Name,
    /// Earlier names that no other grain has taken since. `apply` creates no grain with them, because an old manifest
    /// would create an empty grain instead of changing this one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_names: BTreeSet<Name>,
    /// Labels.
    pub labels: Labels,
    /// Annotations.
    pub annotations: Labels,
    /// The requested configuration.
    pub spec: GrainSpec,
    /// Number of changes of the spec.
    pub generation: u64,
    /// When it was created.
    pub created: Timestamp,
    /// Log index of the last change by a user.
    pub modified: u64,
    /// The fencing token. It increases with every change of owner.
    pub epoch: Epoch,
    /// The node that may run the grain in this epoch.
    pub owner: Option<NodeId>,
    /// Stage between two owners.
    pub stage: Stage,
    /// Nodes that keep copies.
    pub standbys: BTreeSet<NodeId>,
    /// The newest common snapshot of each copy that is behind: its node is offline, its owner cannot reach it, or it is
    /// older than [`crate::facts::freshness::behind_after`] permits. No node prunes this snapshot until the copy has
    /// advanced, not even after a change of owner. `None`: the snapshot is unknown.
    ///
    /// An offline copy without an entry can still get one from the leader. Until then an owner that has not received
    /// the state of this copy prunes nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "away")]
    pub pinned_copy_bases: BTreeMap<NodeId, Option<Guid>>,
    /// The copy for which its answers wait.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sync: SyncState,
    /// Datasets that administrators have created on each node below those of the grain. They are not copied.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub child_datasets: BTreeMap<NodeId, ChildDatasets>,
    /// Whether the first dataset exists. From then on no node may create an empty one for the grain.
    #[serde(rename = "born")]
    pub has_dataset: bool,
    /// Whether the owner runs the grain under the lease in this epoch. Only then does the end of the fencing countdown
    /// prove that the grain has stopped.
    pub armed: bool,
    /// Whether the owner has rejected this epoch.
    #[serde(rename = "declined", default, skip_serializing_if = "is_default")]
    pub epoch_rejection: EpochRejection,
    /// Since when the grain answers in this epoch. `None`: it is verified stopped or has not answered yet.
    pub started: Option<Timestamp>,
    /// Whether the running instance was started before a change that requires a restart. The restart follows as soon as
    /// no operation works on the grain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "outdated")]
    pub needs_restart: bool,
    /// The operation that works on the grain. There is at most one.
    pub operation: Option<OperationId>,
    /// While it migrates as a member of a group: the member whose commands move all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_with: Option<GrainId>,
    /// Volumes that were removed from the spec since the last verified stop. A running instance still has them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_volumes: BTreeSet<Name>,
    /// For a volume: those that were made of its child datasets, at any depth.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<ChildVolume>,
    /// The operation whose migration was rolled back because the grain did not answer on the target.
    #[serde(default)]
    #[serde(rename = "came_back")]
    pub rolled_back_by: Option<OperationId>,
    /// The epochs with their owners, oldest first. They show where data has diverged.
    #[serde(rename = "tenures")]
    pub epoch_history: Vec<OwnerEpoch>,
    /// Snapshots that users requested, and the states before a restore.
    pub snapshots: Vec<Snapshot>,
    /// Snapshots that users have removed, oldest removal first. A node prunes them as soon as no copy needs them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_snapshots: Vec<Guid>,
    /// The last failover.
    pub last_failover: Option<FailoverRecord>,
    /// When its data may be purged; `None` outside the trash.
    pub trashed_until: Option<Timestamp>,
    /// The template from which the grain was or will be created; `None`: it runs a program of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<TemplateId>,
    /// IPv4 address, in use while the spec has a network. It stays reserved until the grain is purged, or gets another
    /// address while it is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// IPv6 address, with the same rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address6: Option<Ipv6Addr>,
    /// Addresses in the second network, with the same rules.
    #[serde(default, skip_serializing_if = "AddressPair::is_empty")]
    pub second_addresses: AddressPair,
    /// MAC address of its interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<[u8; 6]>,
    /// The first of its user and group ids, which are the same on every node. [`GrainSpec::ids`] is their number.
    /// `None`: it has no ids of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<u32>,
    /// Why the grain is unhealthy; `None` while it is healthy or its health is unknown.
    #[serde(default, rename = "ailment", skip_serializing_if = "Option::is_none")]
    pub health_error: Option<HealthFailure>,
    /// The last restart because of failed health checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_restart: Option<HealthRestart>,
    /// Set during maintenance of the grain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Maintenance>,
    /// Set while the grain must not run because of a power failure: the time of this decision, and then of its stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Timestamp>,
    /// Its relations to backups.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: GrainBackups,
    /// The versions of an application.
    #[serde(default, skip_serializing_if = "is_default")]
    pub app: AppState,
    /// Its current size, for the resources that are `auto`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub size: AutoSize,
    /// Log index of the last entry that changed the grain or its orphans. [`crate::apply`] rejects a report from a node
    /// that had not applied this entry when it read the state.
    #[serde(default)]
    #[serde(rename = "touched")]
    pub changed_at: u64,
}

impl Grain {
    /// Returns the name for error messages. It mentions the trash, because grains in the trash are hidden by default.
    pub(crate) fn display_name(&self) -> String {
        match self.trashed_until {
            Some(_) => format!("{}, which is in the trash", self.title()),
            None => self.title(),
        }
    }

    /// Returns whether it is verified that the grain does not run on a node with this liveness.
    #[must_use]
    pub fn is_verified_stopped_on(&self, liveness: &Liveness) -> bool {
        match liveness {
            Liveness::ShutDown { .. } => true,
            Liveness::Fenced { .. } => self.armed,
            Liveness::Joining | Liveness::Online | Liveness::Suspect { .. } => false,
        }
    }

    /// Returns what was last restarted since the grain became unhealthy.
    pub(crate) fn present_restart(&self) -> Option<&RestartTarget> {
        self.health_error.as_ref()?.restarted.as_ref()
    }

    /// See [`GrainSpec::program`].
    #[must_use]
    pub fn program(&self) -> &Program {
        self.spec.program()
    }

    /// Returns the network addresses of the grain, if its spec has a network.
    #[must_use]
    pub fn attachment(&self) -> Option<GrainAddresses> {
        self.program().network.as_ref()?;
        let second = self.program().second_network.as_ref().map(|_| self.second_addresses);
        Some(GrainAddresses {
            mac: self.mac?,
            v4: self.address,
            v6: self.address6,
            second: second.unwrap_or_default(),
        })
    }

    /// Returns every address that is reserved for the grain, also while its spec has no network.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.first_addresses().addresses().chain(self.second_addresses.addresses())
    }

    /// Returns the addresses in the first network.
    #[must_use]
    pub fn first_addresses(&self) -> AddressPair {
        AddressPair { v4: self.address, v6: self.address6 }
    }

    /// Returns the addresses that the grain has in this network.
    #[must_use]
    pub fn addresses_in(&self, network: &Name) -> AddressPair {
        let is_this = |other: Option<&GrainNetwork>| other.is_some_and(|it| it.name == *network);
        if is_this(self.program().network.as_ref()) {
            self.first_addresses()
        } else if is_this(self.program().second_network.as_ref()) {
            self.second_addresses
        } else {
            AddressPair::default()
        }
    }

    /// Returns whether the grain has never answered anywhere, so that no client can have its address yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.started.is_none() && self.epoch_history.len() <= 1 && self.last_failover.is_none()
    }

    /// Clears the state of the last run. The next run starts with the spec of that time.
    pub(crate) fn clear_run_state(&mut self) {
        (self.started, self.needs_restart) = (None, false);
        self.former_volumes.clear();
    }

    /// Records that an epoch begins, and clears what applied to the one before.
    pub(crate) fn begin_epoch(&mut self, epoch: OwnerEpoch) {
        self.clear_run_state();
        (self.epoch_rejection, self.health_error) = (EpochRejection::No, None);
        self.epoch_history.push(epoch);
        if self.epoch_history.len() > EPOCH_HISTORY_MAX {
            self.epoch_history.remove(0);
        }
    }

    /// Marks copies as behind, because they may lack any time of writes. The leader removes the mark when a copy is in
    /// step.
    pub(crate) fn mark_as_behind(&mut self, nodes: &BTreeSet<NodeId>) {
        for node in nodes {
            self.pinned_copy_bases.entry(*node).or_insert(None);
        }
    }

    /// Returns whether nothing works on the grain.
    #[must_use]
    pub fn is_free(&self) -> bool {
        self.stage == Stage::Stable && self.operation.is_none()
    }

    /// Returns whether the grain should run now.
    #[must_use]
    pub fn should_run(&self) -> bool {
        self.is_wanted() && self.suspended.is_none()
    }

    /// Returns whether its users want the grain to run.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.program().running && self.trashed_until.is_none()
    }

    /// Returns the nodes that have to receive copies: the standbys and the target of a migration.
    #[must_use]
    pub fn receivers(&self) -> BTreeSet<NodeId> {
        self.each_receiver().collect()
    }

    /// Iterates over the same nodes in the same order without a set. Planners do this several times for each grain.
    pub fn each_receiver(&self) -> impl Iterator<Item = NodeId> {
        // `None` is less than every node.
        let target = self.stage.next_owner();
        let lower = self.standbys.iter().copied().filter(move |node| Some(*node) < target);
        let higher = self.standbys.iter().copied().filter(move |node| Some(*node) > target);
        lower.chain(target).chain(higher).filter(|node| self.owner != Some(*node))
    }

    /// Returns the node to which the grain is moving, until it answers there.
    #[must_use]
    pub fn moving_to(&self) -> Option<NodeId> {
        let starts = matches!(self.stage, Stage::Starting { .. });
        self.stage.next_owner().or(self.owner.filter(|_| starts))
    }

    /// Returns whether the copy on this node is about to be promoted by a migration: from the stop of the grain until it
    /// answers there.
    #[must_use]
    pub fn expects_promotion_on(&self, node: NodeId) -> bool {
        self.moving_to() == Some(node) && !matches!(self.stage, Stage::PreCopy { .. })
    }

    /// Returns whether this node has to receive a copy.
    #[must_use]
    pub fn receives(&self, node: NodeId) -> bool {
        let is_receiver = self.standbys.contains(&node) || self.stage.next_owner() == Some(node);
        is_receiver && self.owner != Some(node)
    }

    /// Returns whether the history does not show if a snapshot belongs to the present state: the snapshot is too old,
    /// or the history has a gap.
    pub(crate) fn predates_history(&self, head: &Snapshot) -> bool {
        let epoch = head.name.epoch;
        match self.epoch_lineage(epoch) {
            EpochLineage::Whole => !self.history_covers(epoch),
            EpochLineage::Unknown => true,
            EpochLineage::Until(..) | EpochLineage::Nothing => false,
        }
    }

    /// Returns whether the history contains the starts of all epochs after this one. Older data is never promoted.
    pub(crate) fn history_covers(&self, epoch: Epoch) -> bool {
        let oldest = self.epoch_history.first().map_or(epoch, |oldest| oldest.epoch);
        self.epoch_history.len() < EPOCH_HISTORY_MAX || oldest <= epoch
    }

    /// Returns how much of an epoch led to the present state. This follows the epochs backwards from the newest one:
    /// each continues from a snapshot of an earlier epoch. The epochs between these two do not count. They result from
    /// a failover to an older copy, or from the promotion of an orphan.
    pub(crate) fn epoch_lineage(&self, epoch: Epoch) -> EpochLineage<'_> {
        let Some((mut owner_epoch, mut older)) = self.epoch_history.split_last() else {
            return EpochLineage::Whole;
        };
        while epoch < owner_epoch.epoch {
            let before = match &owner_epoch.base {
                Some(base) if epoch > base.name.epoch => return EpochLineage::Nothing,
                Some(base) if epoch == base.name.epoch => {
                    let shared = owner_epoch.shared_until.map(|until| until.saturating_add(1));
                    return EpochLineage::Until(base, shared.unwrap_or(base.name.seq));
                }
                Some(base) => {
                    let before = older.iter().rposition(|it| it.epoch <= base.name.epoch);
                    let found = before.and_then(|before| older.get(before));
                    if found.is_some_and(|found| found.epoch < base.name.epoch) {
                        // The start of that epoch was lost with a part of the log.
                        return EpochLineage::Unknown;
                    }
                    before
                }
                // It continued the data that its owner already had, so all of the previous epoch counts.
                None => older.len().checked_sub(1),
            };
            // The base is older than the history, or is a snapshot of the grain from which this one was cloned.
            let earlier = before.and_then(|before| older.get(..=before)?.split_last());
            let Some((last, rest)) = earlier else { return EpochLineage::Whole };
            if owner_epoch.base.is_none() && epoch > last.epoch {
                return EpochLineage::Nothing;
            }
            (owner_epoch, older) = (last, rest);
        }
        EpochLineage::Whole
    }

    /// Describes a snapshot by the name that a user gave it, or else by its guid.
    pub(crate) fn describe_snapshot(&self, guid: Guid) -> String {
        let known = self.snapshots.iter().find(|snapshot| snapshot.guid == guid);
        format!("snapshot {}", known.map_or_else(|| guid.to_string(), Snapshot::name_or_guid))
    }

    /// Returns whether an epoch started from exactly this snapshot.
    #[must_use]
    pub fn is_base(&self, guid: Guid) -> bool {
        self.epoch_history.iter().any(|owner_epoch| owner_epoch.starts_from(guid))
    }

    /// Returns whether a snapshot belongs to the present state of the grain, which means that no later epoch has
    /// abandoned it. Returns `false` if the history does not show this. The last snapshot of an orphan does not count,
    /// unless an epoch started from it. Otherwise an orphan that is only half created would look like the freshest
    /// copy.
    pub(crate) fn lineage_contains(&self, head: &Snapshot) -> bool {
        if mutant::is(Mutant::TakesDiverged) {
            return true;
        }
        let is_whole = head.name.purpose != Purpose::Orphan || self.is_base(head.guid);
        is_whole
            && match self.epoch_lineage(head.name.epoch) {
                EpochLineage::Whole => self.history_covers(head.name.epoch),
                EpochLineage::Until(base, end) => head.name.seq < end || head.guid == base.guid,
                EpochLineage::Nothing | EpochLineage::Unknown => false,
            }
    }
}
