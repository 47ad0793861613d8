//! Nodes: their roles and facts, the roles of their datasets, the state of their storage, and the reports that they
//! send with every renewal of their lease.
//!
//! **Invariant:** nodes are identified by an id. Their names are only for display and search.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::egress::EgressDrops;
use crate::id::{BootId, Epoch, GrainId, Name, NodeId};
use crate::snapshot::{Guid, Snapshot};
use crate::spec::PROCESS;
use crate::time::{BootTime, Timestamp};
use crate::unit::{Bytes, MilliCpu, Span};

mod child_datasets;
mod disks;
mod encryption;
mod migration_facts;
mod offer;
mod pool;
mod power;
mod restart;
mod streams;
mod sync;

pub use child_datasets::ChildDatasets;
pub use disks::{DiskFacts, DiskHealth, MemberRole, PoolMember, Smart};
pub use encryption::{NodeEncryption, PlainData, PlainKind};
pub use migration_facts::MigrationFacts;
pub use offer::{DeviceKind, Lan, NodeDevice, NodeOffer};
pub use pool::{
    POOL_FULL_PERCENT, POOL_SYNC_PERCENT, PoolFacts, PoolState, VolumePool, VolumePools,
};
pub use power::{Battery, MacAddress, PowerSupply};
pub use restart::NodeRestart;
pub use streams::StreamRates;
pub use sync::SyncReport;

/// The label that contains the zone of a node, for the voters and for the limits of streams.
pub const ZONE_LABEL: &str = "zone";

/// Role of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeRole {
    /// Runs grains and keeps copies.
    #[default]
    Data,
    /// Keeps copies, but runs no grains.
    Storage,
    /// Only votes, and has no datasets.
    Witness,
}

impl NodeRole {
    /// Returns the name of the role.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Storage => "storage",
            Self::Witness => "witness",
        }
    }
}

/// Addresses on which a node listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Addresses {
    /// HTTP API, `host:port`.
    pub api: String,
    /// Consensus, leases and streams between nodes, `host:port`.
    pub peer: String,
}

/// A runtime for grains.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum RuntimeKind {
    /// Supervised programs of the node, without isolation.
    Process,
    /// Containers with their own Linux system.
    Lxc,
    /// Jails with their own FreeBSD system.
    Jail,
}

impl RuntimeKind {
    /// Returns the operating system of the templates that the runtime can run, or `None` if it runs no templates.
    #[must_use]
    pub fn runs_systems_of(self) -> Option<&'static str> {
        match self {
            Self::Process => None,
            Self::Lxc => Some("linux"),
            Self::Jail => Some("freebsd"),
        }
    }
}

crate::text::display_as_serialized!(RuntimeKind);

/// Facts about a node, measured when its daemon starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", from = "WrittenFacts", into = "WrittenFacts")]
pub struct NodeFacts {
    /// CPU cores.
    pub cpu: MilliCpu,
    /// Main memory.
    pub memory: Bytes,
    /// Size of the storage for datasets.
    pub disk: Bytes,
    /// CPU architecture, as `uname -m` prints it.
    pub arch: String,
    /// Operating system: `linux`, `freebsd`.
    pub os: String,
    /// Available runtimes.
    #[serde(default)]
    pub runtimes: BTreeSet<RuntimeKind>,
    /// Network interface for the addresses of grains. `None` if grains cannot have addresses on this node.
    #[serde(default)]
    pub network: Option<String>,
    /// Names of the networks that grains can have here as their second one.
    #[serde(default)]
    pub second_networks: BTreeSet<Name>,
    /// Address of its interface to the local network, for Wake-on-LAN. Absent if it is unknown.
    #[serde(default)]
    pub mac: Option<MacAddress>,
    /// Version of the daemon.
    pub version: String,
}

/// Serialized form of [`NodeFacts`]. Versions without `runtimes` use `templates`, which contains at most `process`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenFacts {
    cpu: MilliCpu,
    memory: Bytes,
    disk: Bytes,
    arch: String,
    os: String,
    #[serde(default)]
    templates: BTreeSet<String>,
    #[serde(default)]
    runtimes: Option<BTreeSet<RuntimeKind>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    network: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    second_networks: BTreeSet<Name>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mac: Option<MacAddress>,
    version: String,
}

impl From<WrittenFacts> for NodeFacts {
    fn from(written: WrittenFacts) -> Self {
        let WrittenFacts { cpu, memory, disk, arch, os, templates, runtimes, .. } = written;
        let WrittenFacts { network, second_networks, mac, version, .. } = written;
        let derived = || templates.contains(PROCESS).then_some(RuntimeKind::Process);
        let runtimes = runtimes.unwrap_or_else(|| derived().into_iter().collect());
        Self { cpu, memory, disk, arch, os, runtimes, network, second_networks, mac, version }
    }
}

impl From<NodeFacts> for WrittenFacts {
    fn from(facts: NodeFacts) -> Self {
        let NodeFacts { cpu, memory, disk, arch, os, runtimes, .. } = facts;
        let NodeFacts { network, second_networks, mac, version, .. } = facts;
        let process = runtimes.contains(&RuntimeKind::Process);
        let templates = process.then(|| PROCESS.to_owned()).into_iter().collect();
        let runtimes = Some(runtimes);
        Self {
            cpu,
            memory,
            disk,
            arch,
            os,
            templates,
            runtimes,
            network,
            second_networks,
            mac,
            version,
        }
    }
}

/// Role of a dataset on its node. The dataset of a grain is an owner or a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatasetRole {
    /// The running grain may write to it.
    Owner,
    /// Only received streams change it.
    Standby,
    /// It is read-only, and kept until an operator decides what happens to it.
    Orphan,
    /// Grains are cloned from it. It is sealed once it has its snapshot.
    Template,
}

/// Current resource usage of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    /// Average CPU usage since the previous measurement.
    pub cpu: MilliCpu,
    /// Memory that is not available for programs.
    pub memory: Bytes,
    /// Used space of the storage for datasets.
    pub disk: Bytes,
}

/// Request to renew a node's lease. Contains the reports that have changed since the last renewal with an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// Id of the node.
    pub node: NodeId,
    /// The registration of its daemon.
    pub boot: BootId,
    /// Term of the leader to which the node sent the request. `None`: it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// Boot time of the node when it sent the request. The answer contains it again, and the lease counts from this
    /// moment.
    pub sent: BootTime,
    /// Wall-clock time of the node when it sent the request.
    pub wall: Timestamp,
    /// Resource usage of the node.
    pub usage: NodeUsage,
    /// State of the storage. `None` before the first check.
    #[serde(default)]
    pub pool: Option<PoolFacts>,
    /// The other pools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: VolumePools,
    /// The disks. `None`: they have not changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disks: Option<Vec<DiskFacts>>,
    /// `None`: the node has no disk key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<NodeEncryption>,
    /// Problems of the grain network that the node could not repair.
    #[serde(default)]
    pub network: Vec<String>,
    /// Why the node cannot start grains, such as `cannot start containers: …`. `None`: its runtime can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<String>,
    /// Why the node cannot start applications. `None`: it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apps: Option<String>,
    /// Why the node cannot run grains with synchronous replication. `None`: it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync: Option<String>,
    /// Why the node cannot limit the resources of programs. `None`: it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<String>,
    /// When the previous run of this node's daemon ended, if it ended cleanly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_run_end: Option<Timestamp>,
    /// The orphans on this node. `None`: they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orphans: Option<BTreeSet<(GrainId, Epoch)>>,
    /// Whether `grains` contains all reports, or only those that have changed.
    pub full: bool,
    /// Reports by grain. `None` withdraws a report.
    pub grains: BTreeMap<GrainId, Option<GrainReport>>,
}

/// Answer of the leader to a renewal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewalAnswer {
    /// `sent` of the renewal.
    pub sent: BootTime,
    /// Whether the lease is renewed.
    pub verdict: RenewalStatus,
    /// Log index that the leader had applied. The lease is valid only when the node has applied this index, too,
    /// because a node that lags behind must not act on an old epoch.
    pub index: u64,
    /// Whether the next renewal should contain all reports, because the leader has no complete report of this node.
    pub wants_full: bool,
    /// Confirmations by owners for the copies on this node since it last reported these copies. The node reports them
    /// back, so that the next leader receives them, too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub confirmed: BTreeMap<GrainId, Confirmation>,
    /// The longest time without contact between the leader and an online node. It limits when an outage has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence: Option<Span>,
}

/// An owner's confirmation that nothing was written between a snapshot and a later moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The snapshot.
    pub snapshot: Guid,
    /// Time on the owner's clock. Everything that was written before it is in the snapshot.
    pub current_to: Timestamp,
}

/// Whether a lease is renewed, or why not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RenewalStatus {
    /// The lease is renewed, counted from the time at which the request was sent.
    Granted,
    /// The countdown is running or has ended. The node has to register again.
    Suspected,
    /// The node has registered again since, or this registration is unknown. The node has to register.
    Unregistered,
    /// The node is no longer a member of the cluster.
    Removed,
}

/// Data and processes of one grain on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrainReport {
    /// The dataset, if there is one.
    pub data: Option<DataReport>,
    /// The processes, if there are any.
    pub run: Option<RunReport>,
    /// For the owner: the state of each copy.
    pub copies: BTreeMap<NodeId, CopyReport>,
    /// The last problem of the grain, until it is solved.
    #[serde(rename = "trouble")]
    pub problem: Option<String>,
    /// Whether the grain was killed when it was stopped, because it had not ended in time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub killed: bool,
    /// What the node knows about the downtime of a migration from or to it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub migration: MigrationFacts,
    /// While a backup is being restored: how much of it has arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Bytes>,
    /// Whether the last attempts to start the grain have failed. `problem` has the reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start_fails: bool,
    /// For a running grain with a network: the packets that its `egress` has dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub egress_drops: Option<EgressDrops>,
    /// For the owner of the proxy: the last check of each name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub routes: BTreeMap<crate::spec::HostName, crate::route::RouteCheck>,
    /// For a running grain with a tunnel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<crate::tunnel::TunnelReport>,
    /// For the owner and the synchronous copy of a grain with synchronous replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync: Option<SyncReport>,
}

/// A dataset, as its node reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataReport {
    /// Whether this is the writable dataset of an owner.
    pub owner: bool,
    /// Epoch in which the dataset was last created, promoted or demoted.
    pub epoch: Epoch,
    /// The newest snapshot of the dataset.
    pub head: Option<Snapshot>,
    /// Used space, including all snapshots.
    pub used: Bytes,
    /// Space of the present files. `None`: it is not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<Bytes>,
    /// Bytes that had been written since `head` at the last check.
    pub dirty: Bytes,
    /// For a copy: everything that was written before this moment is in `head`. The owner has confirmed it since this
    /// daemon started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_to: Option<Timestamp>,
}

impl DataReport {
    /// Returns the space of the present files, or all used space if it is not measured.
    #[must_use]
    pub fn live(&self) -> Bytes {
        self.live.unwrap_or(self.used)
    }
}

/// A running grain, as its node reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReport {
    /// Epoch in which the grain was started.
    pub epoch: Epoch,
    /// Whether the program runs now. It does not during the pause before a restart.
    pub up: bool,
    /// Whether the program has ended several times in a row soon after its start, and has not run for long since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unstable: bool,
    /// Whether the grain has a deadline, at which it is stopped unless the deadline is extended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub armed: bool,
    /// Result of the last health check. `None` before the first check, or without checks.
    pub healthy: Option<bool>,
    /// Error of the last failed check, while the grain is unhealthy.
    #[serde(default, rename = "ailment")]
    pub health_error: Option<String>,
    /// Number of restarts because the program ended by itself.
    pub restarts: u32,
    /// Average CPU usage since the previous measurement.
    pub cpu: MilliCpu,
    /// Used memory.
    pub memory: Bytes,
    /// How the program ended the last time.
    pub last_exit: Option<String>,
    /// Why its limits could not be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits_error: Option<String>,
    /// Set if the node has started the grain again by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_restart: Option<NodeRestart>,
    /// The services of an application that a user has stopped, and those that wait for one of them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_services: BTreeSet<String>,
}

/// State of a copy, as the owner reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The newest snapshot that the owner and the copy have in common.
    pub common: Option<Guid>,
    /// Time on the owner's clock. Everything that was written before it is on the copy.
    pub current_to: Option<Timestamp>,
    /// Estimated number of bytes that the copy lacks.
    pub pending: Bytes,
    /// Transferred bytes of the present stream, and its estimated size.
    pub sending: Option<(Bytes, Bytes)>,
    /// Bytes per second of the last streams.
    pub rate: Bytes,
    /// Number of streams to this copy that the daemon of the owner has completed.
    pub rounds: u32,
    /// Why the copy makes no progress.
    #[serde(rename = "trouble")]
    pub problem: Option<String>,
}
