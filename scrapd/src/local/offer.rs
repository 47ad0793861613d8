//! The devices, the directories and the network that this node can attach to grains.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use scrap_host::net::{GATEWAY4, read_lan, tunnel};
use scrap_host::os::devices::{DeviceTree, is_available};
use scrap_host::runtime::forbid_setuid;
use scrap_host::storage::any::AnyDatasets;
use scrap_schema::id::Name;
use scrap_schema::node::{NodeOffer, NodeRole};

use crate::config::{Config, RuntimeBackend};

/// The part of the configuration that determines them.
#[derive(Debug, Clone, Default)]
pub struct Offer {
    directories: BTreeMap<Name, PathBuf>,
    named: BTreeMap<Name, PathBuf>,
    /// Whether the grains have a `/dev` of their own. Other programs can open every device of the node anyway.
    is_isolated: bool,
    has_containers: bool,
    lacks_idmap: Option<String>,
    uplink: Option<String>,
    /// Where the proxy on this node reaches its API.
    pub(crate) api: Option<SocketAddr>,
}

impl Offer {
    /// Returns what a node with this configuration offers.
    #[must_use]
    pub fn new(config: &Config, datasets: &AnyDatasets) -> Self {
        let runtime = (config.role == NodeRole::Data).then_some(config.host.runtime);
        let mut api = config.listen.api;
        if api.ip().is_unspecified() {
            api = (GATEWAY4, api.port()).into();
        }
        Self {
            uplink: config.network.uplink.clone().filter(|_| runtime.is_some()),
            api: Some(api),
            directories: config.directories.clone(),
            named: config.devices.clone(),
            is_isolated: matches!(runtime, Some(RuntimeBackend::Lxc | RuntimeBackend::Jail)),
            has_containers: runtime == Some(RuntimeBackend::Lxc),
            lacks_idmap: datasets.lacks_idmap().filter(|_| runtime == Some(RuntimeBackend::Lxc)),
        }
    }

    /// Returns whether a scan can ever find anything.
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_isolated && self.directories.is_empty() && self.named.is_empty()
    }

    /// Returns the present devices, with these directories.
    pub(crate) fn scan(&self, directories: BTreeSet<Name>) -> NodeOffer {
        let (tree, mut devices) = (DeviceTree::default(), Vec::new());
        match self.is_isolated {
            true => devices = tree.scan(&self.named),
            false => tree.add_named(&mut devices, &self.named),
        }
        NodeOffer {
            devices,
            directories,
            lacks_idmap: self.lacks_idmap.clone(),
            lan: self.uplink.as_deref().map(read_lan).unwrap_or_default(),
            lacks_tunnel: self.uplink.as_ref().and_then(|_| tunnel::lacks_tunnel()),
        }
    }

    /// Returns the path of a directory if it is available. Blocks while its file server does not answer.
    pub(crate) fn directory(&self, name: &Name) -> Option<&Path> {
        self.directories.get(name).map(PathBuf::as_path).filter(|path| is_available(path))
    }

    /// Lets the node ignore the setuid bits in a directory that containers can change. Blocks in the same way.
    pub(crate) fn protect(&self, name: &Name) -> io::Result<()> {
        self.directory(name).filter(|_| self.has_containers).map_or(Ok(()), forbid_setuid)
    }

    /// Returns the names of the available directories. Blocks in the same way.
    pub(crate) fn directories(&self) -> BTreeSet<Name> {
        self.directories.keys().filter(|name| self.directory(name).is_some()).cloned().collect()
    }
}
