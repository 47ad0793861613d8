//! The checked values of a configuration.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use scrap_host::os::fence::FenceDirs;
use scrap_schema::access::Role;
use scrap_schema::id::Name;
use scrap_schema::node::{Addresses, NodeRole};
use scrap_schema::spec::Labels;
use scrap_schema::timing::Timing;
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use serde::{Deserialize, Serialize};

use super::limits::ApiLimits;
use crate::logging::LogConfig;

/// The configuration of a node's daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The folder for the state of the node: databases, identity, and datasets of the `dir` backend.
    pub data_dir: PathBuf,
    /// The folder for pid files, sockets and logs of running grains.
    pub run_dir: PathBuf,
    /// The name of the node in the cluster.
    pub name: Name,
    /// The role of the node.
    pub role: NodeRole,
    /// The labels with which the node joins. After that they belong to the replicated state.
    pub labels: Labels,
    /// The addresses on which the node listens.
    pub listen: Listen,
    /// The addresses under which others reach the node.
    pub advertise: Addresses,
    /// The network interfaces that `listen` and `advertise` name, with the addresses that were used for them.
    pub interfaces: BTreeMap<String, Ipv4Addr>,
    /// Addresses of other nodes, which this node calls if there is no leader. The names are for operators only.
    pub peers: BTreeMap<String, SocketAddr>,
    /// The host backends.
    pub host: HostConfig,
    /// The network of the grains.
    pub network: NetworkConfig,
    /// The base URLs that replace each of some registries of images.
    pub registries: BTreeMap<String, Vec<String>>,
    /// The directories that grains can mount, by name.
    pub directories: BTreeMap<Name, PathBuf>,
    /// The devices that have a name, with their paths.
    pub devices: BTreeMap<Name, PathBuf>,
    /// The folders of the programs and settings that cut the power of other nodes.
    pub fence: FenceDirs,
    /// Values that replace measured facts.
    pub reserve: Reserve,
    /// Whether running grains continue when the daemon ends.
    pub on_shutdown: OnShutdown,
    /// The limits for API clients.
    pub limits: ApiLimits,
    /// The identity provider. `None`: users need tokens.
    pub login: Option<LoginConfig>,
    /// The certificate for browsers. `None`: they get the one of the node, and show a warning.
    pub dashboard: Option<DashboardConfig>,
    /// The catalogue of applications for the dashboard.
    pub catalogue: scrap_wire::catalogue::Source,
    /// The log of the daemon.
    pub log: LogConfig,
    /// The lease timeouts. Only `init` uses them, because they are fixed when the cluster is created.
    pub timing: Timing,
    /// The timers of the consensus.
    pub raft: RaftConfig,
    /// The configuration as TOML with all keys. It has the present addresses of network interfaces instead of their
    /// names.
    pub complete_text: String,
}

/// The addresses on which a node listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    /// For the HTTP API.
    pub api: SocketAddr,
    /// For consensus, leases and streams between nodes.
    pub peer: SocketAddr,
}

/// The backends of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostConfig {
    /// The storage backend.
    pub datasets: DatasetsBackend,
    /// The runtime of grains.
    pub runtime: RuntimeBackend,
    /// The program that supervises each grain. `None`: `scrap-keeper` in the folder of `scrapd`.
    pub keeper: Option<PathBuf>,
    /// The program that supervises the keepers. `None`: `scrap-guard` in the folder of `scrapd`.
    pub guard: Option<PathBuf>,
    /// The watchdog device that the guard feeds. `None`: there is none.
    pub watchdog: Option<PathBuf>,
    /// The folder for images and for the roots of applications. `None`: `images` in the data folder.
    pub images: Option<PathBuf>,
    /// The settings of the `zfs` backend. `None` for other backends.
    pub zfs: Option<ZfsConfig>,
}

/// The settings of the `zfs` backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZfsConfig {
    /// The parent of all datasets. It is created if it is missing; its pool must exist.
    pub dataset: String,
    /// The same for each other pool, by its name.
    pub pools: BTreeMap<Name, String>,
    /// The folder in which the datasets are mounted.
    pub mount: PathBuf,
    /// Time after which the pool is scrubbed if this has not been done by others. Zero: SCRAP starts no scrubs.
    pub scrub_every: Span,
}

/// The network of the grains.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkConfig {
    /// The network interface of the node for grains. `None`: grains have no addresses of their own on this node.
    pub uplink: Option<String>,
    /// The interfaces of other networks, in which grains can have a second address.
    pub others: BTreeMap<Name, String>,
}

/// A storage backend.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DatasetsBackend {
    /// Ordinary directories, for evaluation.
    #[default]
    Dir,
    /// ZFS.
    Zfs,
}

/// A runtime of grains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuntimeBackend {
    /// Supervised process groups without isolation, for evaluation.
    #[default]
    Process,
    /// Whole systems in unprivileged Linux containers.
    Lxc,
    /// Whole systems in FreeBSD jails.
    Jail,
}

/// Values that replace measured facts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reserve {
    /// Processor cores that grains can reserve.
    pub cpu: Option<MilliCpu>,
    /// Memory that grains can reserve.
    pub memory: Option<Bytes>,
    /// Disk space for grains and copies.
    pub disk: Option<Bytes>,
}

/// Whether running grains continue when the daemon ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnShutdown {
    /// They continue as long as their lease allows. For restarts and upgrades of the daemon.
    #[default]
    Keep,
    /// They are stopped, and the node shuts down cleanly.
    Stop,
}

/// An identity provider (OpenID Connect), and the roles of its users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginConfig {
    /// The address of the provider, exactly as in its own metadata.
    pub issuer: String,
    /// The client id of this cluster.
    pub client: String,
    /// The file with the client secret. `None`: the provider requires none.
    pub secret: Option<PathBuf>,
    /// The file with the trusted certificate authorities (PEM). `None`: those of this machine.
    pub authority: Option<PathBuf>,
    /// Additional scopes that are requested, separated by spaces.
    pub scopes: String,
    /// The claim that contains the name of a user.
    pub name_claim: String,
    /// The claim that contains the groups of a user.
    pub groups_claim: String,
    /// The roles and their groups. `*` means all users.
    pub roles: Vec<(Role, String)>,
    /// How long a login is valid.
    pub lifetime: Span,
}

/// The timers of the consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftConfig {
    /// Time between two heartbeats of the leader.
    pub heartbeat: Span,
    /// Shortest time without a message of the leader after which an election begins. A random part of up to a third is
    /// added.
    pub election: Span,
}

impl Default for RaftConfig {
    fn default() -> Self {
        // An election begins after four missing heartbeats.
        Self { heartbeat: Span::from_ms(500), election: Span::from_secs(2) }
    }
}

/// The certificate with which this node answers browsers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DashboardConfig {
    /// The host name in the certificate.
    pub name: String,
    /// The file with the certificate and its chain, as PEM.
    pub certificate: PathBuf,
    /// The file with its key, as PEM.
    pub key: PathBuf,
}
