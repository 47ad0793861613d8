//! A dataset outside of the pool of the node that stores backups: in a removable pool, or on another machine. Never
//! forces an import or a receive.

mod transfer;

use std::path::{Path, PathBuf};

use super::command::ZfsCommand;
use super::{Result, ZfsDatasets};
use crate::datasets::Cause;

pub(crate) use transfer::Destination;

/// The dataset for backups in a removable pool.
const ROOT: &str = "scrap-backup";

/// The state of the dataset of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encryption {
    /// It is encrypted, and its key is loaded.
    On,
    /// It is not encrypted, or cannot be created with encryption.
    Off,
    /// It does not exist.
    NoDataset,
}

/// An open store.
pub(crate) struct ZfsStore {
    local: ZfsDatasets,
    /// Runs the commands for the store, on its machine.
    tools: ZfsCommand,
    root: String,
    /// For a removable pool: its name, and the folder below which it is mounted.
    imported: Option<(String, PathBuf)>,
}

impl ZfsDatasets {
    /// Returns the store on another machine. `ssh` is the command line that runs a program there.
    pub(crate) fn remote_store(
        &self,
        ssh: Vec<String>,
        program: Option<&str>,
        dataset: &str,
    ) -> ZfsStore {
        let (zfs, root) = (program.unwrap_or("zfs").into(), dataset.to_owned());
        let tools = ZfsCommand { zfs, ssh, root: root.clone(), ..self.store_tools() };
        ZfsStore { local: self.clone(), tools, root, imported: None }
    }

    /// Returns commands that do not invalidate what this backend has cached about its own pool.
    fn store_tools(&self) -> ZfsCommand {
        ZfsCommand { topology_changes: std::sync::Arc::default(), ..self.inner.tools.clone() }
    }

    /// Returns the name and the GUID of each imported pool.
    async fn imported_pools(&self) -> Result<Vec<(String, String)>> {
        let out = self.inner.tools.zpool(&["list", "-H", "-o", "name,guid"]).await?;
        let rows = out.lines().filter_map(|line| line.split_once('\t'));
        Ok(rows.map(|(name, guid)| (name.to_owned(), guid.trim().to_owned())).collect())
    }

    async fn imported_name(&self, guid: &str) -> Result<Option<String>> {
        let pools = self.imported_pools().await?.into_iter();
        Ok(pools.into_iter().find(|(_, of)| of == guid).map(|(name, _)| name))
    }

    /// Returns the GUIDs of the pools that are imported, or that can be imported from the devices in a folder.
    pub(crate) async fn available_pools(&self, devices: &str) -> Result<Vec<String>> {
        // A pool can be imported or exported between two commands.
        let before = self.imported_pools().await?;
        let found = match self.inner.tools.zpool(&["import", "-d", devices]).await {
            // There is no pool, or the folder does not exist without a disk.
            Err(Cause::Program { .. } | Cause::Missing) => String::new(),
            found => found?,
        };
        let ids = found.lines().filter_map(|line| line.trim().strip_prefix("id: "));
        let imported = before.into_iter().chain(self.imported_pools().await?).map(|(_, guid)| guid);
        Ok(ids.map(str::to_owned).chain(imported).collect())
    }

    /// Imports a removable pool. Its datasets can only be mounted below `mounts`.
    pub(crate) async fn import_store(
        &self,
        guid: &str,
        devices: &str,
        mounts: &Path,
    ) -> Result<ZfsStore> {
        let tools = self.store_tools();
        let failed =
            |message: String| Cause::Program { program: "zpool import".to_owned(), message };
        if let Some(pool) = self.imported_name(guid).await? {
            if pool == self.inner.names.pool() {
                return Err(failed(format!("pool {pool} contains the grains of this node")));
            }
            // An operator has just created it, or an earlier daemon has not exported it.
            tools.retry_while_busy(|| async { tools.zpool(&["export", &pool]).await }).await?;
        }
        let altroot = mounts.to_string_lossy();
        // With the default `failmode`, commands hang until a disk that was unplugged is back.
        let mut arguments =
            vec!["import", "-d", devices, "-R", &altroot, "-o", "failmode=continue"];
        arguments.extend(self.inner.capabilities.modern_properties.then_some("-N"));
        arguments.push(guid);
        tools.zpool(&arguments).await?;
        let pool = self.imported_name(guid).await?;
        let pool =
            pool.ok_or_else(|| failed(format!("no pool with the GUID {guid} has appeared")))?;
        let root = format!("{pool}/{ROOT}");
        let tools = ZfsCommand { root: root.clone(), ..tools };
        Ok(ZfsStore { local: self.clone(), tools, root, imported: Some((pool, mounts.to_owned())) })
    }
}

impl ZfsStore {
    /// Returns the name of the dataset that contains all backups.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    fn below(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    /// Loads the key of the dataset. With `create`, a missing dataset is created: without encryption if `is_plain`.
    pub(crate) async fn unlock(
        &self,
        password: &str,
        is_plain: bool,
        create: bool,
    ) -> Result<Encryption> {
        // Versions without encryption reject the name of its property, but not `all`.
        let all =
            match self.tools.zfs(&["get", "-H", "-o", "property,value", "all", &self.root]).await {
                Err(Cause::Missing) if create => return self.create(password, is_plain).await,
                Err(Cause::Missing) => return Ok(Encryption::NoDataset),
                all => all?,
            };
        match all.lines().find_map(|line| line.strip_prefix("keystatus\t")) {
            Some("available") => Ok(Encryption::On),
            Some("unavailable") => {
                self.with_password(&["load-key", "-L", "prompt", &self.root], password).await?;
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
        match self.with_password(&arguments, password).await {
            Err(Cause::Program { message, .. }) if message.contains("ncryption") => {
                Ok(Encryption::Off)
            }
            created => created.map(|()| Encryption::On),
        }
    }

    async fn with_password(&self, arguments: &[&str], password: &str) -> Result<()> {
        let arguments: Vec<String> = arguments.iter().map(|&text| text.to_owned()).collect();
        let mut command = self.tools.start_input_stream(&arguments)?;
        command.write(format!("{password}\n").as_bytes()).await?;
        command.end().await
    }

    /// Exports a removable pool, or unloads the key on another machine.
    pub(crate) async fn close(self) -> Result<()> {
        match &self.imported {
            Some((pool, _)) => {
                let export = || async { self.tools.zpool(&["export", pool]).await };
                self.tools.retry_while_busy(export).await.map(drop)
            }
            None => {
                // This fails if the dataset has no key of its own, or while another node reads a backup.
                let unloaded = self.tools.zfs(&["unload-key", &self.root]).await;
                tracing::debug!(unloaded = unloaded.is_ok(), "closed a ZFS target");
                Ok(())
            }
        }
    }

    /// Returns the names of all snapshots, relative to the root.
    pub(crate) async fn snapshots(&self) -> Result<Vec<String>> {
        let out = self
            .tools
            .zfs(&["list", "-H", "-r", "-t", "snapshot", "-o", "name", &self.root])
            .await?;
        let prefix = self.below("");
        Ok(out.lines().filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned).collect())
    }

    /// Destroys a snapshot, or a dataset without snapshots. Ignores a missing one.
    pub(crate) async fn destroy(&self, name: &str) -> Result<()> {
        match self.tools.zfs(&["destroy", &self.below(name)]).await {
            Ok(_) | Err(Cause::Missing) => Ok(()),
            Err(cause) => Err(cause),
        }
    }
}
