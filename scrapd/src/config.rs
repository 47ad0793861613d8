//! The configuration of a node: reads a TOML file and returns checked values.
//!
//! All errors of a file are reported together, with their lines.
//!
//! **Invariant:** unknown keys in the configuration are errors.
//!
//! **Never:** resolve a host name from the configuration, open a socket, or change a file.

mod dashboard;
mod fault;
mod file;
mod host;
mod limits;
mod login;
mod types;
mod values;

use scrap_host::os::checks::HostNeeds;
use std::path::{Path, PathBuf};

use scrap_schema::node::NodeRole;
use scrap_schema::problem::FieldError;
use scrap_schema::strict::{TomlText, decode_text};

pub use fault::{BadConfig, ConfigFault};
pub(crate) use host::system_runtime;
pub use limits::ApiLimits;
pub use types::{
    Config, DashboardConfig, DatasetsBackend, HostConfig, Listen, LoginConfig, NetworkConfig,
    OnShutdown, RaftConfig, Reserve, RuntimeBackend, ZfsConfig,
};

pub use crate::logging::{LogConfig, LogFormat};

/// The path of the configuration if none is given.
pub const DEFAULT_PATH: &str = scrap_host::os::sys::paths::CONFIG;

impl Config {
    /// Reads and checks a configuration file.
    ///
    /// # Errors
    /// Returns all errors together, in the order of the file.
    pub fn load(path: &Path) -> Result<Self, BadConfig> {
        let bad = |faults| BadConfig { path: path.to_owned(), faults };
        let bytes =
            std::fs::read(path).map_err(|error| bad(vec![fault::unreadable_file(&error)]))?;
        let text = decode_text(&bytes).map_err(|error| bad(vec![fault::wrong_encoding(&error)]))?;
        Self::parse(&text).map_err(bad)
    }

    /// Reads and checks a configuration from a text.
    ///
    /// # Errors
    /// Returns all errors together, in the order of the text.
    pub fn parse(text: &str) -> Result<Self, Vec<ConfigFault>> {
        let sorted = |mut errors: Vec<FieldError>| {
            errors.sort_by_key(|error| error.line);
            errors.into_iter().map(ConfigFault::from).collect::<Vec<_>>()
        };
        let text = TomlText::parse(text).map_err(sorted)?;
        let (file, found) = text.read();
        let mut faults = fault::Faults { text: &text, found };
        let config = file.and_then(|file| values::check(file, &mut faults));
        config.filter(|_| faults.found.is_empty()).ok_or_else(|| sorted(faults.found))
    }

    /// Returns the path of the node's identity.
    #[must_use]
    pub fn identity_path(&self) -> PathBuf {
        self.data_dir.join("node.json")
    }

    /// Returns the path of the socket for users of this machine.
    #[must_use]
    pub fn socket_path(&self) -> PathBuf {
        self.run_dir.join("scrapd.sock")
    }

    /// Returns the ZFS dataset that contains the grains and copies. A witness has none.
    #[must_use]
    pub fn root_dataset(&self) -> Option<&str> {
        self.host.zfs.as_ref().filter(|_| self.role != NodeRole::Witness).map(|zfs| &*zfs.dataset)
    }

    /// Returns this dataset, and those of the pools for volumes.
    pub fn root_datasets(&self) -> impl Iterator<Item = &str> {
        let zfs = self.host.zfs.iter().filter(|_| self.role != NodeRole::Witness);
        zfs.flat_map(|zfs| [&zfs.dataset].into_iter().chain(zfs.pools.values())).map(String::as_str)
    }

    /// Returns what these settings require of the machine.
    #[must_use]
    pub fn host_needs(&self, is_encrypted: bool) -> HostNeeds {
        let runs_grains = self.role == NodeRole::Data;
        HostNeeds {
            has_data: self.role != NodeRole::Witness,
            runs_grains,
            has_lxc: runs_grains && self.host.runtime == RuntimeBackend::Lxc,
            datasets: self.root_datasets().map(str::to_owned).collect(),
            watchdog: self.host.watchdog.clone(),
            is_encrypted,
        }
    }

    /// Returns the folder with the log of the daemon.
    #[must_use]
    pub fn log_dir(&self) -> PathBuf {
        self.run_dir.join("daemon")
    }

    /// Returns the path of the database with the log.
    #[must_use]
    pub fn raft_db_path(&self) -> PathBuf {
        self.data_dir.join("raft.db")
    }
}

#[cfg(test)]
mod tests;
