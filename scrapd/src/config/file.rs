//! The keys of the configuration file, for reading and for printing. A key whose default depends on others is an
//! `Option` until its section is checked.

use std::collections::BTreeMap;
use std::path::PathBuf;

use scrap_host::os::fence::FenceDirs;
use scrap_schema::id::Name;
use scrap_schema::node::NodeRole;
use scrap_schema::spec::Labels;
use scrap_schema::timing::Preset;
use scrap_schema::unit::Span;
use serde::{Deserialize, Serialize};

use super::limits::{ApiLimits, number};
use super::types::{DatasetsBackend, OnShutdown, Reserve, RuntimeBackend};
use crate::logging::LogConfig;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ConfigFile {
    pub(super) data_dir: Option<PathBuf>,
    pub(super) run_dir: Option<PathBuf>,
    pub(super) name: Option<Name>,
    pub(super) role: NodeRole,
    pub(super) on_shutdown: OnShutdown,
    pub(super) catalogue: Option<String>,
    pub(super) labels: Labels,
    pub(super) listen: AddressSection,
    pub(super) advertise: AddressSection,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) peers: BTreeMap<String, String>,
    pub(super) host: HostSection,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) pools: BTreeMap<Name, String>,
    pub(super) network: NetworkSection,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) second_networks: BTreeMap<Name, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) registries: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) directories: BTreeMap<Name, PathBuf>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) devices: BTreeMap<Name, PathBuf>,
    pub(super) fence: FenceDirs,
    pub(super) reserve: Reserve,
    pub(super) limits: ApiLimits,
    pub(super) login: LoginSection,
    pub(super) dashboard: DashboardSection,
    pub(super) log: LogConfig,
    pub(super) timing: TimingSection,
    pub(super) raft: RaftSection,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AddressSection {
    pub(super) api: Option<String>,
    pub(super) peer: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HostSection {
    pub(super) datasets: DatasetsBackend,
    pub(super) runtime: RuntimeBackend,
    pub(super) keeper: Option<PathBuf>,
    pub(super) guard: Option<PathBuf>,
    pub(super) watchdog: Option<PathBuf>,
    pub(super) dataset: Option<String>,
    pub(super) mount: Option<PathBuf>,
    pub(super) images: Option<PathBuf>,
    pub(super) scrub_every: Option<Span>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NetworkSection {
    pub(super) uplink: Option<String>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DashboardSection {
    pub(super) name: Option<String>,
    pub(super) certificate: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LoginSection {
    pub(super) issuer: Option<String>,
    pub(super) client: Option<String>,
    pub(super) secret: Option<PathBuf>,
    pub(super) authority: Option<PathBuf>,
    pub(super) scopes: Option<String>,
    pub(super) name_claim: Option<String>,
    pub(super) groups_claim: Option<String>,
    pub(super) lasts: Option<Span>,
    pub(super) viewer: Option<String>,
    pub(super) owner: Option<String>,
    pub(super) operator: Option<String>,
    pub(super) admin: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TimingSection {
    pub(super) preset: Option<Preset>,
    pub(super) renew: Option<Span>,
    pub(super) suspect: Option<Span>,
    pub(super) stop: Option<Span>,
    pub(super) lease: Option<Span>,
    pub(super) kill: Option<Span>,
    pub(super) tick: Option<Span>,
    #[serde(deserialize_with = "number")]
    pub(super) ticks: Option<u32>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RaftSection {
    pub(super) heartbeat: Option<Span>,
    pub(super) election: Option<Span>,
}
