//! The identity of this node: one file in the data folder.
//!
//! **Invariant:** `init`, `join` and `recover` write the identity as their last step.
//!
//! **Never:** guess an identity.

use std::path::{Path, PathBuf};

use scrap_schema::id::{ClusterId, Name, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::config::Config;
use crate::data_dir::DataDir;
use crate::trust::CertificateSubject;

/// Name of the identity file in the data folder.
pub(crate) const FILE: &str = "node.json";
/// File that marks a node that was left behind when its cluster was recovered.
pub(crate) const STALE_GENERATION: &str = "left.behind";
/// File that marks a data folder in which `init` or `join` is in progress. Nothing in such a folder is in use yet.
pub(crate) const UNFINISHED: &str = "init.unfinished";
/// File that marks a data folder in which `scrapd recover` is in progress.
pub(crate) const RECOVERING: &str = "recover.unfinished";

/// The identity of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeIdentity {
    /// Name of the cluster when the node joined.
    pub cluster: Name,
    /// Id of the cluster.
    pub cluster_id: ClusterId,
    /// Id of the node in the cluster. It is never reused for another machine.
    pub node: NodeId,
    /// Name of the node.
    pub name: Name,
    /// Generation of the cluster that the node belongs to.
    #[serde(default)]
    pub generation: u64,
}

/// Why the daemon cannot use the identity of this node.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// The node does not belong to a cluster.
    #[error("`{data_dir}` does not belong to a cluster: it contains no `{FILE}`")]
    None {
        /// The data folder.
        data_dir: PathBuf,
    },
    /// The file is damaged or has an unknown format.
    #[error("`{path}` is not a valid identity of a node")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
    /// The file cannot be read.
    #[error("cannot read `{path}`")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The configuration contains another name.
    #[error("`{path}` belongs to node `{stored}`, but the configuration names node `{configured}`")]
    OtherName {
        /// The identity file.
        path: PathBuf,
        /// The name in the identity file.
        stored: Name,
        /// The name in the configuration.
        configured: Name,
    },
    /// The cluster was recovered without this node.
    #[error("node `{name}` was left behind: its cluster was recovered without it")]
    LeftBehind {
        /// The node.
        name: Name,
    },
    /// `scrapd recover` was interrupted.
    #[error(
        "`scrapd recover` was interrupted on node `{name}`: the recovery of its cluster is incomplete"
    )]
    Recovering {
        /// The node.
        name: Name,
    },
    /// The log is missing. The node cannot run without it, because it may have acknowledged entries or voted.
    #[error("node `{name}` has an identity but no log: `{log}` is missing or empty")]
    LogMissing {
        /// The node.
        name: Name,
        /// The expected path of the log.
        log: PathBuf,
    },
}

impl IdentityError {
    /// Returns what the operator can do.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::None { .. } => {
                "create a cluster with `scrapd init`, or join one with the command that `scrapctl node add NAME` prints on one of its nodes"
                    .to_owned()
            }
            Self::Damaged { .. } | Self::Unreadable { .. } => {
                "the daemon never changes this file: check its permissions and the disk"
                    .to_owned()
            }
            Self::OtherName { stored, .. } => {
                format!(
                    "set `name = \"{stored}\"`, or use another `data_dir`. Only `scrapctl node rename NODE NEW` changes the name of a node; the file keeps the first one"
                )
            }
            Self::LeftBehind { .. } => "join again as a new node, which keeps the data of its grains: `scrapd join --again INVITATION`"
                .to_owned(),
            Self::Recovering { .. } => {
                "run `scrapd recover` again to complete it".to_owned()
            }
            Self::LogMissing { name, .. } => format!(
                "a node cannot run again without its log, because it may have voted: remove it with \
                 `scrapctl node rm {name}`, then run `scrapd join --again INVITATION`, which keeps the data of its grains. \
                 If it still owns grains, join under another `name` first, then run `scrapctl failover GRAIN` for each of them"
            ),
        }
    }
}

impl NodeIdentity {
    /// Reads the identity in a data folder, if there is one.
    ///
    /// # Errors
    /// Returns an error if the file is damaged or cannot be read.
    pub fn find(data_dir: &Path) -> Result<Option<Self>, IdentityError> {
        let path = data_dir.join(FILE);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map(Some)
                .map_err(|source| IdentityError::Damaged { path, source }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(IdentityError::Unreadable { path, source }),
        }
    }

    /// Returns the identity for a daemon. Checks that it matches the configuration, and that the log exists.
    ///
    /// # Errors
    /// Returns an error if there is no identity, or if a check fails.
    pub fn of_daemon(config: &Config) -> Result<Self, IdentityError> {
        let data_dir = config.data_dir.clone();
        let identity = Self::find(&data_dir)?.ok_or(IdentityError::None { data_dir })?;
        if identity.name != config.name {
            let path = config.identity_path();
            let (stored, configured) = (identity.name, config.name.clone());
            return Err(IdentityError::OtherName { path, stored, configured });
        }
        if config.data_dir.join(STALE_GENERATION).exists() {
            return Err(IdentityError::LeftBehind { name: identity.name });
        }
        if config.data_dir.join(RECOVERING).exists() {
            return Err(IdentityError::Recovering { name: identity.name });
        }
        let log = config.raft_db_path();
        // An empty file counts as missing, because SQLite would create a new log in it without an error.
        if std::fs::metadata(&log).map_or(0, |file| file.len()) == 0 {
            return Err(IdentityError::LogMissing { name: identity.name, log });
        }
        Ok(identity)
    }

    /// Returns the subject of this node's certificate.
    #[must_use]
    pub fn subject(&self) -> CertificateSubject {
        CertificateSubject {
            cluster: self.cluster_id,
            generation: self.generation,
            node: self.node,
            name: self.name.clone(),
            ip_addresses: Vec::new(),
        }
    }

    /// Writes the identity file. This is the last step of `init`, `join` and `recover`; until then they can be
    /// repeated.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(crate) fn write(&self, data_dir: &DataDir) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(self)?;
        Ok(data_dir.write(FILE, &format!("{text}\n"))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dir: &Path) -> Config {
        let data_dir = dir.display();
        Config::parse(&format!("data_dir = \"{data_dir}\"\nrun_dir = \"/run/s\"\nname = \"ada\""))
            .unwrap()
    }

    fn write_identity(dir: &Path, name: &str) -> NodeIdentity {
        let identity = NodeIdentity {
            cluster: "home".parse().unwrap(),
            cluster_id: ClusterId(7),
            node: NodeId(3),
            name: name.parse().unwrap(),
            generation: 0,
        };
        identity.write(&DataDir::lock(dir).unwrap()).unwrap();
        identity
    }

    #[test]
    fn daemon_requires_identity_and_log() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let of_daemon = || NodeIdentity::of_daemon(&config);
        assert!(matches!(of_daemon(), Err(IdentityError::None { .. })));
        let identity = write_identity(dir.path(), "ada");
        assert!(matches!(of_daemon(), Err(IdentityError::LogMissing { .. })));
        std::fs::write(config.raft_db_path(), "").unwrap();
        assert!(
            matches!(of_daemon(), Err(IdentityError::LogMissing { .. })),
            "an empty file counts as missing"
        );
        std::fs::write(config.raft_db_path(), "SQLite").unwrap();
        assert_eq!(of_daemon().unwrap(), identity);
    }

    #[test]
    fn stale_or_recovering_node_is_rejected_with_a_hint() {
        for (mark, advice) in
            [(STALE_GENERATION, "scrapd join --again"), (RECOVERING, "scrapd recover")]
        {
            let dir = tempfile::tempdir().unwrap();
            let config = config(dir.path());
            write_identity(dir.path(), "ada");
            std::fs::write(config.raft_db_path(), "SQLite").unwrap();
            std::fs::write(dir.path().join(mark), "1").unwrap();
            let hint = NodeIdentity::of_daemon(&config).unwrap_err().hint();
            assert!(hint.contains(advice), "{hint}");
        }
    }

    #[test]
    fn identity_without_generation_is_generation_zero() {
        let old = r#"{"cluster":"home","cluster_id":"CLUSTER","node":3,"name":"ada"}"#;
        let old = old.replace("CLUSTER", &ClusterId(7).to_string());
        assert_eq!(serde_json::from_str::<NodeIdentity>(&old).unwrap().generation, 0);
    }

    #[test]
    fn another_name_or_a_damaged_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        write_identity(dir.path(), "bob");
        let error = NodeIdentity::of_daemon(&config).unwrap_err();
        assert!(matches!(error, IdentityError::OtherName { .. }));
        assert!(error.hint().contains("name = \"bob\""));
        std::fs::write(config.identity_path(), "{\"cluster\":\"home\"").unwrap();
        assert!(matches!(NodeIdentity::of_daemon(&config), Err(IdentityError::Damaged { .. })));
    }
}
