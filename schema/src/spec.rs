//! Specs of grains, policies, networks, nodes and backup targets, with their validation: the desired state, as
//! manifests and the API contain it.
//!
//! **Invariant:** nodes, grains and templates are identified by an id, and their names are only for display and search.
//! Policies, networks, targets and secrets are identified by their name.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::fence::FenceSpec;
use crate::id::Name;
use crate::is_default;
use crate::node::StreamRates;
use crate::unit::{Bytes, MilliCpu, Span};

pub mod app;
mod auto;
mod backup;
mod check;
mod device;
mod document;
mod env;
mod firewall;
mod health;
pub mod needs;
mod network;
mod policy;
mod route;
mod sync;
mod target;
mod template;
mod tunnel;
mod updates;
mod volume;
mod workload;

pub use auto::{AUTO, Amounts};
pub use backup::{BackupPolicy, GrainBackup, KeepRule, PreSnapshot, TimeOfDay};
pub(crate) use check::bad_key;
pub use check::{validate_labels, validate_program};
pub use device::{DeviceSource, GPUS, GrainDevice, UsbId, is_plain_path};
pub use firewall::{Egress, Ingress, Peers, Ports, Protocol};
pub use health::{Check, ExecCheck, Health, HttpCheck, ListenCheck, Probe, ServiceCheck, TcpCheck};
pub use network::{Cidr, Discovery, GrainNetwork, NetworkSpec, Range, number};
pub use policy::{Failover, FailoverMode, Policy, Replicate, SnapshotRetention};
pub use route::{
    Acme, DASHBOARD_PORT, DnsChallenge, GRAIN_DOMAIN, HostName, PROXY_SERVICE, ProxySpec,
    RETRY_AFTER, Scheme,
};
pub use sync::{ReplicationMode, WithoutCopy};
pub use target::{
    RemovableDisk, RemovableTarget, Repository, ResticTarget, SshLogin, TargetCredentials,
    TargetSpec, ZfsTarget,
};
pub use template::{PROCESS, Template};
pub use tunnel::{Endpoint, Tunnel, TunnelPort};
pub use updates::UpdateWindow;
pub use volume::{Adoption, CHILDREN_MAX, ChildVolume, FoundChild, VolumeMount, VolumeSpec};
pub use workload::Workload;

/// Labels: short texts by which objects are selected.
pub type Labels = BTreeMap<String, String>;

/// Formats labels as a selector: `app=web,tier=db`.
#[must_use]
pub fn selector(labels: &Labels) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Returns whether `labels` contains all `wanted` labels.
#[must_use]
pub fn has_all(labels: &Labels, wanted: &Labels) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

// The fields of `GrainDocument`, in the order in which they are written. The labels say where each one is after the
// conversion: in a variant of `Workload`, in `Program`, or in `GrainSpec`.
document::spec_and_document! {
    @workload
    /// The base system: the name of an imported template, or `process` for a program of the node without isolation.
    /// It cannot be changed once the grain has data. A grain with `app` has the template `OCI`.
    #[serde(default)]
    pub template: Template,
    /// Services from OCI images, instead of a template and a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<app::App>,
    /// Program and arguments, never run by a shell.
    /// With `process` the program runs in the grain's data directory. In a container it replaces the init of the
    /// template.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,

    @program
    /// Environment of the program, in addition to `SCRAP_GRAIN`, `SCRAP_EPOCH`, `SCRAP_NODE` and `SCRAP_DATA`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Names of secrets (`scrapctl secret`) that the grain reads as files.
    /// `SCRAP_SECRETS` contains the path of their directory, which is `/run/secrets` in a container. The files are in
    /// memory, and only on the node where the grain runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Name>,
    @spec
    /// Reserved resources and limits.
    #[serde(default)]
    pub resources: Resources,
    @program
    /// Volumes, and directories of the node, that the grain mounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeMount>,
    /// Devices of the node that the grain gets. Only an admin can add one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<GrainDevice>,
    /// The network in which the grain has addresses.
    /// Without a network a container cannot connect to other machines, and they cannot connect to it. A program of the
    /// template `process` uses the addresses of its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<GrainNetwork>,
    /// Another network in which the grain has addresses, such as one for devices.
    /// The grain reaches only the machines in this network through it. Everything else goes through `network`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_network: Option<GrainNetwork>,
    /// Connections that other machines and grains can open to this grain, and its names. All others are blocked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ingress: Vec<Ingress>,
    /// Connections that the grain can open. All other connections are blocked.
    /// By default the grain can reach the internet and the name servers of its node, but no other private addresses.
    #[serde(default = "Egress::default_rules", skip_serializing_if = "has_default_egress")]
    pub egress: Vec<Egress>,
    /// Makes this grain the proxy of the cluster, which serves the `host` names of all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxySpec>,
    /// Makes ports of the grain public through a VPS, on whichever node it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<Tunnel>,
    /// How the owner checks whether the grain is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    @spec
    /// Name of the policy that protects the grain.
    #[serde(rename = "protect", default = "default_policy")]
    pub policy: Name,
    @program
    /// How the grain is prepared for a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<GrainBackup>,
    @spec
    /// Requirements and preferences for the node of the grain.
    #[serde(rename = "place", default, skip_serializing_if = "is_default")]
    pub placement: Placement,
    @program
    /// How the grain is stopped.
    #[serde(default)]
    pub stop: Stop,
    /// Whether the grain should run.
    #[serde(default = "default_running")]
    pub running: bool,

    @workload
    /// Only for a volume: the pool that it prefers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Only for a volume, which the API also shows as a grain of the template `VOLUME`: its dataset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopt: Option<Adoption>,
}

fn default_policy() -> Name {
    Policy::standard_name()
}

fn default_running() -> bool {
    true
}

fn has_default_egress(rules: &[Egress]) -> bool {
    rules == Egress::default_rules()
}

impl Default for Program {
    fn default() -> Self {
        Self {
            env: BTreeMap::new(),
            secrets: Vec::new(),
            volumes: Vec::new(),
            devices: Vec::new(),
            network: None,
            second_network: None,
            ingress: Vec::new(),
            egress: Egress::default_rules(),
            proxy: None,
            tunnel: None,
            health: None,
            backup: None,
            stop: Stop::default(),
            running: default_running(),
        }
    }
}

impl Program {
    /// Returns the networks, for a change.
    pub fn networks_mut(&mut self) -> impl Iterator<Item = &mut GrainNetwork> {
        self.network.iter_mut().chain(&mut self.second_network)
    }
}

impl GrainSpec {
    /// Returns the networks of the grain.
    pub fn networks(&self) -> impl Iterator<Item = &GrainNetwork> {
        self.program().network.iter().chain(&self.program().second_network)
    }

    /// Returns the maximum number of processes of the grain. Zero means that only the machine limits them.
    #[must_use]
    pub fn pids(&self) -> u32 {
        let of_container =
            if self.has_auto_memory() { PIDS_WITH_AUTO_MEMORY } else { PIDS_OF_SYSTEM };
        self.resources.pids.unwrap_or(if self.is_isolated() { of_container } else { 0 })
    }

    /// Returns the time between the request to stop the grain and its kill. Unless `stop.timeout` is set, an application
    /// gets the time that its services need.
    #[must_use]
    pub fn stop_timeout(&self) -> Span {
        let timeout = self.program().stop.timeout;
        let is_default = timeout == Stop::default_for(self).timeout;
        let needed =
            self.app().filter(|_| is_default).map(|it| it.stop_duration() + Span::from_secs(10));
        timeout.max(needed.unwrap_or(Span::ZERO))
    }

    /// Returns the processor architecture of an application.
    #[must_use]
    pub fn architecture(&self) -> Option<&str> {
        self.app()?.architecture.as_deref()
    }

    /// Returns the number of user and group ids of a container.
    #[must_use]
    pub fn ids(&self) -> u32 {
        self.resources.ids.unwrap_or(IDS_DEFAULT)
    }

    /// Returns the limits of the grain, or `None` if it has none. A program without isolation is limited only by values
    /// that differ from the defaults, because the defaults are too small for many programs. A limit that is `auto`
    /// is zero here, because it depends on the node.
    #[must_use]
    pub fn limits(&self) -> Option<Limits> {
        let (Resources { cpu, memory, .. }, pids) = (&self.resources, self.pids());
        if self.is_isolated() {
            return Some(Limits { cpu: *cpu, memory: *memory, pids, ..Limits::default() });
        }
        let default = Resources::default();
        let cpu = if *cpu == default.cpu { MilliCpu(0) } else { *cpu };
        let memory = if *memory == default.memory { Bytes(0) } else { *memory };
        Some(Limits { cpu, memory, pids, ..Limits::default() })
            .filter(|limits| *limits != Limits::default())
    }
}

/// Default for the maximum number of processes of a container.
const PIDS_OF_SYSTEM: u32 = 4096;
/// The same for an application with automatic memory, whose services can have many threads. It is half of the process
/// ids of a kernel with default settings.
const PIDS_WITH_AUTO_MEMORY: u32 = 16_384;

/// Default for the number of user and group ids of a container. The ids in a template are always below it.
pub const IDS_DEFAULT: u32 = 65_536;
/// Largest number of user and group ids of a container.
pub const IDS_MAX: u32 = 100_000_000;

/// Reserved resources and limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Resources {
    /// CPU cores that the node reserves for the grain. The grain cannot use more.
    /// The default does not limit a program of the template `process`.
    /// With `auto`, an application can use all cores of its node. The API returns this as 0.
    #[serde(with = "auto")]
    pub cpu: MilliCpu,
    /// Main memory that the node reserves for the grain. The kernel kills a program that uses more.
    /// The default does not limit a program of the template `process`.
    /// With `auto`, an application can use the memory that no other grain has reserved. The API returns this as `0B`.
    #[serde(with = "auto")]
    pub memory: Bytes,
    /// Limit for the files of the grain.
    /// With `auto`, an application can grow while the storage of all its copies has room. The API returns this as `0B`.
    #[serde(with = "auto")]
    pub disk: Bytes,
    /// Maximum number of processes at the same time. The default is 4096 for a container, 16384 with `memory: auto`,
    /// and no limit for `process`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids: Option<u32>,
    /// Number of user and group ids of a container, at most 100000000. The default is 65536.
    /// It cannot be changed once the grain has data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<u32>,
    /// Part of `disk` that is kept free for the data of the grain. The default is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserve: Option<Bytes>,
    /// Block size of the data: a power of two from 4KiB to 128KiB. By default the storage chooses it.
    /// Small blocks suit databases. A change applies to data that is written from then on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record_size: Option<Bytes>,
}

impl Default for Resources {
    fn default() -> Self {
        Self {
            cpu: MilliCpu(100),
            memory: Bytes(64 << 20),
            disk: Bytes(1 << 30),
            pids: None,
            ids: None,
            reserve: None,
            record_size: None,
        }
    }
}

/// The limits of a grain, which can change while it runs. Zero means none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// CPU cores.
    pub cpu: MilliCpu,
    /// Main memory.
    pub memory: Bytes,
    /// Number of processes at the same time.
    pub pids: u32,
    /// Whether a container gets less CPU time than other grains when the node is busy.
    pub has_low_cpu_weight: bool,
    /// The `oom_score_adj` of a container's processes, up to 1000.
    pub oom_score: u16,
}

impl Limits {
    /// Returns the limits with which a container starts: whole processors. With a small limit, the kernel would pause
    /// the start again and again, for up to a tenth of a second each time.
    #[must_use]
    pub fn during_start(self) -> Self {
        Self { cpu: MilliCpu(self.cpu.0.div_ceil(1000).saturating_mul(1000)), ..self }
    }
}

/// Requirements and preferences for the node of a grain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Placement {
    /// Labels that the node must have.
    #[schema(value_type = BTreeMap<String, String>)]
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub require: Labels,
    /// Name of the preferred node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefer: Option<Name>,
    /// Anti-affinity: grains that have all labels of one of these sets must run on other nodes.
    #[schema(value_type = Vec<BTreeMap<String, String>>)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub apart_from: Vec<Labels>,
}

/// How a grain is stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Stop {
    /// Time between the request to stop and the kill. The default for a container is 90s, and for an application at
    /// least the time that its services need.
    pub timeout: Span,
    /// Position in the sequence of stops after a power failure and at the shutdown of a node. The default is 0.
    /// Grains with a lower number stop first. After a power failure, they start last.
    #[serde(skip_serializing_if = "is_default")]
    pub order: i32,
}

impl Stop {
    /// Returns the default for a grain. A container gets as much time as systemd gives a service.
    #[must_use]
    pub fn default_for(spec: &GrainSpec) -> Self {
        if spec.is_isolated() {
            Self { timeout: Span::from_secs(90), order: 0 }
        } else {
            Self::default()
        }
    }
}

impl Default for Stop {
    fn default() -> Self {
        Self { timeout: Span::from_secs(10), order: 0 }
    }
}

/// Settings of a node. The facts about a node are measured and not part of its spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct NodeSpec {
    /// Whether the node gets no new grains and copies. Existing ones stay.
    pub cordoned: bool,
    /// How the power of the node is cut when it becomes unresponsive. By default it is not cut.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<FenceSpec>,
    /// Limits for the streams between nodes. By default there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams: Option<StreamRates>,
}
