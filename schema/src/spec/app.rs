//! An application: services from OCI images that run together in one grain.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use super::{Check, Cidr, GrainSpec, Health, Protocol, ServiceCheck, is_default};
use crate::id::Name;
use crate::time::Timestamp;
use crate::unit::{Bytes, MilliCpu, Span};

mod access;
mod check;
mod digests;
mod edits;
mod layers;
mod mounts;
mod private;
mod version;

pub use access::Withheld;
pub use check::{is_service_name, is_tmpfs_option, is_volume_path};
pub use edits::{EditedFile, PENDING_EDITS, PendingEdits};
pub use layers::{IMPORTED_LAYERS, LAYER_FILES, LAYERS, TEMPORARY_DIRECTORIES};
pub use mounts::{HASHED_COPIES, image_volume, is_hashed_copy};
pub use private::{PrivateValues, ProjectFile, escape};
pub use version::{Version, named_secrets};

/// The name under which a health check asks for all services of an application.
pub const ALL_SERVICES: &str = "all-services";
/// The annotation with the digests of the images for which a user has confirmed the conversion of a database.
pub const CONVERT_FOR: &str = "scrap/convert-for";
/// Part of the message of an update that lacks this confirmation.
pub const NEEDS_CONVERSION: &str = "The conversion needs a confirmation";

/// Returns the health check of an application whose manifest has none.
#[must_use]
pub fn default_health() -> Health {
    let service = Some(ServiceCheck { name: ALL_SERVICES.to_owned() });
    Health { grace: Span::from_secs(300), ..Health::of(Check { service, ..Check::default() }) }
}

impl GrainSpec {
    /// Returns the time after a start in which failed checks do not count, if the grain has a health check. The default
    /// of an application grows by the start periods of its services.
    #[must_use]
    pub fn health_grace(&self) -> Option<Span> {
        let grace = self.program().health.as_ref()?.grace;
        let period = |it: &Service| it.health.as_ref().and_then(|it| it.grace).unwrap_or_default();
        let app = self.app().filter(|_| grace == default_health().grace);
        Some(grace + app.map_or(Span::ZERO, |app| app.longest_chain(period)))
    }
}

/// Services from OCI images that run together in one grain. `scrapctl apply -f compose.yaml` and
/// `scrapctl launch --image` write this block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct App {
    /// The services by name. They reach each other by these names.
    pub services: BTreeMap<String, Service>,
    /// The secret that contains the variables and the files of the services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Name>,
    /// A secret with the logins for private images: Docker's `config.json`, or `user:password` if all images come from
    /// one registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_secret: Option<Name>,
    /// The CPU architecture on which the grain starts, as `uname -m` prints it. `scrapctl` chooses one if it is
    /// missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// Whether the grain may move to nodes with another architecture.
    #[serde(default, skip_serializing_if = "is_default")]
    pub other_architectures: OtherArchitectures,
    /// The IPv4 subnet of the services that name no `networks`. It is needed only for fixed addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet: Option<Cidr>,
    /// Networks inside the grain. A service reaches only the services that share a network with it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<String, AppNetwork>,
    /// Data that `scrapctl` still has to copy. Until it removes this block, no service runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incoming: Option<Incoming>,
}

/// The first data of an application, while it is copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Incoming {
    /// Their paths below `/volumes`.
    pub paths: BTreeSet<String>,
    /// Their size, which the grain reserves.
    pub size: Bytes,
    /// When the copy began, by the clock of its source.
    pub since: Timestamp,
    /// The name of the machine on which `scrapctl import` runs. `scrapctl apply` sets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docker_host: Option<String>,
}

/// A network that connects services of an application.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct AppNetwork {
    /// Whether its services cannot open connections to the outside through it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
    /// Its IPv4 subnet. It is needed only for fixed addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet: Option<Cidr>,
}

/// The settings of a service in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct NetworkAttachment {
    /// Further names of the service in this network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Its fixed address in the subnet of this network.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub address: Option<Ipv4Addr>,
}

/// Whether an application may continue with its data on another CPU architecture. All its images must have it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct OtherArchitectures {
    /// By default it may, unless a volume contains data of PostgreSQL, or the change is between 32 and 64 bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow: Option<bool>,
    /// Runs after each change and each restore, before the ports open. It can rebuild the indexes of a database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<ServiceCommand>,
}

/// A program that runs in a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ServiceCommand {
    /// The service.
    pub service: String,
    /// The program and its arguments.
    pub command: Vec<String>,
}

/// One program with the files of an image. In `entrypoint`, `command`, the values of `env` and the command of `health`,
/// `${NAME}` stands for a variable of the application's secret, and `$$` for `$`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Service {
    /// The image, such as `docker.io/library/redis:7`.
    pub image: String,
    /// The digest of the image that runs, such as `sha256:…`. `scrapctl` pulls the image and adds it if it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The CPU architectures that this image has. `scrapctl` adds them with the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub architectures: Vec<String>,
    /// Replaces the entrypoint of the image, and removes its command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the command of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
    /// Environment variables in addition to those of the image.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Replaces the user of the image: a name or a number, optionally with `:` and a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Further groups, by name or number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Replaces the working directory of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// Volumes and files. What the service writes elsewhere is lost at a move or an update.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<ServiceMount>,
    /// Paths of `devices` of the grain. A device goes to the services that name it, or to all if none does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// Entries of `secrets` of the grain. A secret goes to the services that name it, or to all if none does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Name>,
    /// Ports of the grain that lead to this service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PublishedPort>,
    /// The services that start first, each with the state that it must reach.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub depends_on: BTreeMap<String, Dependency>,
    /// Replaces parts of the health check of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<ServiceHealth>,
    /// When the service starts again after it has ended.
    #[serde(default)]
    pub restart: RestartPolicy,
    /// Its place in the network.
    #[serde(default, skip_serializing_if = "is_default")]
    pub network: ServiceNetwork,
    /// Its limits and permissions, and how it is stopped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub process: ServiceProcess,
}

/// A volume or a file in a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ServiceMount {
    /// What is mounted.
    pub kind: MountKind,
    /// For `volume` and `folder`: a relative path below `/volumes` of the grain. For `project`: a path among the files
    /// of the application's secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// The absolute path in the service.
    pub target: String,
    /// Whether the service cannot write to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The limit of a `tmpfs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// Options of a `tmpfs`: `noexec`, `mode=OCTAL`, `uid=NUMBER` and `gid=NUMBER`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// The `name` of a volume in a compose file. The volume keeps its `source` if only its key changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl ServiceMount {
    /// Returns a writable mount without options.
    #[must_use]
    pub fn new(kind: MountKind, source: String, target: String) -> Self {
        Self { kind, source, target, read_only: false, size: None, options: Vec::new(), name: None }
    }
}

/// What a mount contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MountKind {
    /// Data of the grain. At its first use, it gets the files that the image has at this path.
    Volume,
    /// Data of the grain. At its first use, it gets the files of the secret below `source`, if there are any.
    Folder,
    /// An entry of `volumes` of the grain: `source` is its name, optionally with a path below it.
    Shared,
    /// A file or folder of the secret. It is in memory, unless a service can write to the file: then it is data of the
    /// grain.
    Project,
    /// An empty folder in memory.
    Tmpfs,
    /// The time zone of the node, for `/etc/localtime` and `/etc/timezone`.
    TimeZone,
}

/// Ports of the grain that lead to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PublishedPort {
    /// The port of the grain. Other machines also need an entry in `ingress`.
    pub port: u16,
    /// The port of the service.
    pub target: u16,
    /// The protocol.
    #[serde(default = "tcp")]
    pub protocol: Protocol,
}

fn tcp() -> Protocol {
    Protocol::Tcp
}

/// The state that a service must reach before another one starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Dependency {
    /// It was started.
    Started,
    /// Its health check has passed.
    Healthy,
    /// It has ended with the exit status 0.
    Completed,
}

/// When a service starts again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    /// Whenever it has ended.
    #[default]
    Always,
    /// Unless its exit status was 0.
    OnFailure,
    /// Only with the grain.
    Never,
}

/// The health check of a service. Missing values are those of the image, or the defaults of Docker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct ServiceHealth {
    /// A program with arguments that runs in the service. An empty list turns the check off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
    /// Time between two checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<Span>,
    /// Time limit of one check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// Time after the start in which failures do not count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace: Option<Span>,
    /// Time between two checks during `grace`, until the first one passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_every: Option<Span>,
    /// Number of failures in a row after which the service is unhealthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
}

/// The place of a service in the network of its grain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct ServiceNetwork {
    /// `grain`: it uses the addresses and ports of the grain. `none`: it has no network. `service:NAME`: it shares the
    /// network of this service. By default it has an address of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// Its host name. The default is the name of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Further names by which the other services reach it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The entries of the application's `networks` that it joins. Without any, it joins the network of `subnet`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<String, NetworkAttachment>,
    /// Its fixed address in `subnet`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub address: Option<Ipv4Addr>,
    /// Further entries of its `/etc/hosts`: for each name an address, or `host-gateway` for the grain.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, String>,
    /// Replaces the name servers of the grain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub dns: Vec<IpAddr>,
    /// Settings of the kernel whose names begin with `net.`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Whether it can open IPv6 connections to other machines. By default it can, unless it or a service that shares
    /// its network has `NET_ADMIN`: IPv6 would bypass a VPN that routes only IPv4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<bool>,
}

/// Limits and permissions of a service. None of them exceeds those of the grain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct ServiceProcess {
    /// Limit of its memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
    /// Limit on its CPU time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<MilliCpu>,
    /// Limit of the number of its processes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids: Option<u32>,
    /// Size of its `/dev/shm`. The default is 64MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<Bytes>,
    /// Resource limits by name, such as `nofile`: the soft and the hard limit. -1 is the highest possible one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Vec<i64>>)]
    pub ulimits: BTreeMap<String, [i64; 2]>,
    /// Capabilities in addition to those that Docker grants, such as `NET_ADMIN`, or `ALL`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cap_add: Vec<String>,
    /// Capabilities that it does not get, or `ALL`. `capAdd` applies afterwards.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cap_drop: Vec<String>,
    /// Whether its programs cannot gain permissions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_new_privileges: bool,
    /// Whether it cannot write outside of its mounts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Whether a small init starts the program, passes signals on and reaps orphaned processes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub init: bool,
    /// Whether its program runs on a terminal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
    /// Whether the standard input of its program stays open. Otherwise it is `/dev/null`, or the terminal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stdin_open: bool,
    /// Replaces the signal of the image that asks it to end, such as `SIGINT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Time between this signal and the kill. The default is 10s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<Span>,
    /// The permission bits that its new files do not get. The default is 18, which is 022 in octal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub umask: Option<u32>,
}

impl ServiceProcess {
    /// Returns the time between the signal that asks the service to end, and its kill.
    #[must_use]
    pub fn stop_timeout(&self) -> Span {
        self.stop_timeout.unwrap_or(Span::from_secs(10))
    }
}

impl App {
    /// Returns the longest time that the services need to stop. A service stops after those that depend on it.
    #[must_use]
    pub fn stop_duration(&self) -> Span {
        self.longest_chain(|service| service.process.stop_timeout())
    }

    /// Returns whether a service with a network of its own has a default route for IPv6.
    #[must_use]
    pub fn routes_ipv6(&self, name: &str) -> bool {
        let mode = Some(format!("service:{name}"));
        let members = self.services.iter().filter(|it| it.0 == name || it.1.network.mode == mode);
        let mut capabilities = members.flat_map(|(_, it)| &it.process.cap_add);
        let chosen = self.services.get(name).and_then(|it| it.network.ipv6);
        chosen.unwrap_or_else(|| !capabilities.any(|it| it == "NET_ADMIN" || it == "ALL"))
    }

    /// Returns the highest sum of a time over services that depend on each other.
    fn longest_chain(&self, time: impl Fn(&Service) -> Span) -> Span {
        let mut chains: BTreeMap<&str, Span> = BTreeMap::new();
        for name in self.start_order() {
            let Some(service) = self.services.get(name) else { continue };
            let below = service.depends_on.keys().filter_map(|it| chains.get(it.as_str())).max();
            chains.insert(name, below.copied().unwrap_or(Span::ZERO) + time(service));
        }
        chains.into_values().max().unwrap_or(Span::ZERO)
    }
}
