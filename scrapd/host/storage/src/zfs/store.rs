//! A dataset outside of the pool of the node that stores backups: in a removable pool, or on another machine. Never
//! forces an import or a receive.

mod damage;
mod disk;
mod resume;
mod transfer;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::command::ZfsCommand;
use super::{Result, ZfsDatasets, if_exists};
use crate::datasets::Cause;

pub use transfer::{Destination, Sent};

/// The state of the dataset of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encryption {
    /// It is encrypted, and its key is loaded.
    On,
    /// It is not encrypted, or cannot be created with encryption.
    Off,
    /// It does not exist.
    NoDataset,
    /// It cannot be created, because its parent does not exist.
    NoParent,
}

/// An open store.
pub struct ZfsStore {
    local: ZfsDatasets,
    /// Runs the commands for the store, on its machine.
    tools: ZfsCommand,
    root: String,
    /// For a removable pool: its name, and the folder below which it is mounted.
    imported: Option<(String, PathBuf)>,
}

impl ZfsDatasets {
    /// Returns the store on another machine. `ssh` is the command line that runs a program there.
    pub fn remote_store(&self, ssh: Vec<String>, program: Option<&str>, dataset: &str) -> ZfsStore {
        let (zfs, root) = (OsString::from(program.unwrap_or("zfs")), dataset.to_owned());
        let zpool = Path::new(&zfs).with_file_name("zpool").into();
        let tools = ZfsCommand { zfs, zpool, ssh, root: root.clone(), ..self.store_tools() };
        ZfsStore { local: self.clone(), tools, root, imported: None }
    }

    /// Returns commands that do not invalidate what this backend has cached about its own pool.
    fn store_tools(&self) -> ZfsCommand {
        ZfsCommand { topology_changes: std::sync::Arc::default(), ..self.inner.tools.clone() }
    }
}

impl ZfsStore {
    /// Returns the name of the dataset that contains all backups.
    pub fn root(&self) -> &str {
        &self.root
    }

    fn pool(&self) -> &str {
        self.root.split('/').next().unwrap_or_default()
    }

    fn below(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    /// Loads the key of the dataset. With `create`, a missing dataset is created: without encryption if `is_plain`.
    pub async fn unlock(&self, password: &str, is_plain: bool, create: bool) -> Result<Encryption> {
        // Versions without encryption reject the name of its property, but not `all`.
        let all =
            match self.tools.zfs(&["get", "-H", "-o", "property,value", "all", &self.root]).await {
                Err(Cause::Missing) if create => {
                    return match self.create(password, is_plain).await {
                        Err(Cause::Missing) => Ok(Encryption::NoParent),
                        created => created,
                    };
                }
                Err(Cause::Missing) => return Ok(Encryption::NoDataset),
                all => all?,
            };
        match all.lines().find_map(|line| line.strip_prefix("keystatus\t")) {
            Some("available") => Ok(Encryption::On),
            Some("unavailable") => {
                self.tools.with_key(&["load-key", "-L", "prompt", &self.root], password).await?;
                Ok(Encryption::On)
            }
            Some(_) | None => Ok(Encryption::Off),
        }
    }

    async fn create(&self, password: &str, is_plain: bool) -> Result<Encryption> {
        let mut arguments = vec!["create", "-o", "mountpoint=none", "-o", "readonly=on"];
        if is_plain {
            arguments.push(&self.root);
            return self.tools.zfs(&arguments).await.map(|_| Encryption::Off);
        }
        arguments.extend(["-o", "encryption=on", "-o", "keyformat=passphrase", &self.root]);
        match self.tools.with_key(&arguments, password).await {
            Err(Cause::Program { message, .. }) if message.contains("ncryption") => {
                Ok(Encryption::Off)
            }
            created => created.map(|()| Encryption::On),
        }
    }

    /// Exports a removable pool, or unloads the key on another machine.
    pub async fn close(&self) -> Result<()> {
        match &self.imported {
            Some((pool, _)) => disk::export(&self.tools, pool).await,
            None => {
                // This fails if the dataset has no key of its own, or while another node reads a backup.
                let unloaded = self.tools.zfs(&["unload-key", &self.root]).await;
                tracing::debug!(unloaded = unloaded.is_ok(), "closed a ZFS target");
                Ok(())
            }
        }
    }

    /// Returns the names of all snapshots, relative to the root.
    pub async fn snapshots(&self) -> Result<Vec<String>> {
        let out = self
            .tools
            .zfs(&["list", "-H", "-r", "-t", "snapshot", "-o", "name", &self.root])
            .await?;
        let prefix = self.below("");
        Ok(out.lines().filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned).collect())
    }

    /// Returns the datasets below the root in which a property has a value, each with this value. Returns `None` if this
    /// version of ZFS lacks the property.
    async fn chains_with(&self, property: &str) -> Result<Option<Vec<(String, String)>>> {
        let columns = format!("name,{property}");
        let out = match self.tools.zfs(&["list", "-H", "-d", "1", "-o", &columns, &self.root]).await
        {
            Err(Cause::Program { message, .. }) if message.contains("invalid property") => {
                return Ok(None);
            }
            out => out?,
        };
        let prefix = self.below("");
        let rows = out.lines().filter_map(|row| row.strip_prefix(&prefix)?.split_once('\t'));
        let rows = rows.filter(|(_, value)| *value != "-");
        Ok(Some(rows.map(|(chain, value)| (chain.to_owned(), value.to_owned())).collect()))
    }

    /// Destroys a snapshot, or a dataset without snapshots. Ignores a missing one.
    pub async fn destroy(&self, name: &str) -> Result<()> {
        if_exists(self.tools.zfs(&["destroy", &self.below(name)]).await).map(drop)
    }
}
