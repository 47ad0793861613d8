//! Finds, imports and exports the pools of removable disks.
//!
//! ZFS suspends a pool whose disk is unplugged while it is imported. Such a pool cannot be exported, so it stays
//! imported until its disk is back. Only pools that the caller names by their GUID are ever changed.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use super::ZfsStore;
use crate::datasets::Cause;
use crate::zfs::command::ZfsCommand;
use crate::zfs::{Result, ZfsDatasets};

/// The dataset for backups in a removable pool.
const ROOT: &str = "scrap-backup";
/// With the default, reads also hang until a disk that was unplugged is back.
const FAILMODE: &str = "failmode=continue";
/// Interval in which the state of a pool is read during work on it.
const WATCH_EVERY: Duration = Duration::from_secs(2);

/// The disk of an imported pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Disk {
    Attached,
    Gone,
    /// It is back, but another machine has imported it. The state of the pool in the memory of this one is outdated.
    Changed,
}

async fn is_suspended(tools: &ZfsCommand, pool: &str) -> bool {
    let health = tools.zpool(&["list", "-H", "-o", "health", pool]).await;
    health.is_ok_and(|health| health.trim() == "SUSPENDED")
}

/// Returns the paths of the devices of a pool.
async fn devices(tools: &ZfsCommand, pool: &str) -> Result<Vec<String>> {
    let rows = tools.zpool(&["list", "-H", "-P", "-v", pool]).await?;
    Ok(rows.split(['\t', '\n']).filter(|field| field.starts_with('/')).map(str::to_owned).collect())
}

async fn wait_for_suspension(tools: &ZfsCommand, pool: &str) {
    // zfs-fuse cannot list them.
    let devices = devices(tools, pool).await.unwrap_or_default();
    let inode = |device| std::fs::metadata(device).ok().map(|found| found.ino());
    let mut before = None;
    loop {
        let present: Vec<_> = devices.iter().map(inode).collect();
        // OpenZFS 2.3 repeats a write to a removed device without end. When it opens the device again, it suspends the
        // pool, or continues if the disk is back.
        let has_changed = before.as_ref().map_or(present.contains(&None), |it| *it != present);
        if has_changed && let Err(cause) = tools.zpool(&["reopen", "-n", pool]).await {
            tracing::debug!(%cause, pool, "cannot reopen the devices of a pool");
        }
        before = Some(present);
        tokio::time::sleep(WATCH_EVERY).await;
        if is_suspended(tools, pool).await {
            return;
        }
    }
}

/// Returns whether a pool has lost its disk. Writes to it, because ZFS notices the loss only then.
async fn is_lost(tools: &ZfsCommand, pool: &str) -> bool {
    if is_suspended(tools, pool).await {
        return true;
    }
    let write = ["set", FAILMODE, pool];
    tokio::select! {
        written = tools.zpool(&write) => {
            matches!(written, Err(Cause::Hanging { .. })) || is_suspended(tools, pool).await
        }
        () = wait_for_suspension(tools, pool) => true,
    }
}

/// Exports a pool, or returns [`Cause::Suspended`].
pub(super) async fn export(tools: &ZfsCommand, pool: &str) -> Result<()> {
    // An export that finds the disk missing never ends, and blocks other commands of ZFS.
    if is_lost(tools, pool).await {
        return Err(Cause::Suspended(format!("the disk of pool {pool} is gone")));
    }
    tools.retry_while_busy(|| async { tools.zpool(&["export", pool]).await }).await.map(drop)
}

/// Lets a pool continue if it has lost its disk, and the disk is back.
async fn reattach(tools: &ZfsCommand, pool: &str, guid: &str) -> Result<Disk> {
    if !is_lost(tools, pool).await {
        return Ok(Disk::Attached);
    }
    let zdb = Path::new(&tools.zpool).with_file_name("zdb").into();
    let zdb = ZfsCommand { zpool: zdb, ..tools.clone() };
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut disks = Vec::new();
    for device in devices(tools, pool).await? {
        let label = zdb.zpool(&["-l", &device]).await;
        disks.push(label.map_or(Disk::Gone, |label| judge_label(&label, guid, &host)));
    }
    if disks.contains(&Disk::Changed) {
        return Ok(Disk::Changed);
    }
    if !disks.contains(&Disk::Attached) {
        return Ok(Disk::Gone);
    }
    if let Err(cause) = tools.zpool(&["clear", pool]).await {
        tracing::warn!(%cause, pool, "cannot resume the pool of a removable disk");
    }
    Ok(if is_suspended(tools, pool).await { Disk::Gone } else { Disk::Attached })
}

/// Reads the output of `zdb -l`. A dock gives each of its disks the same path, so the label can be that of another pool.
fn judge_label(label: &str, guid: &str, host: &str) -> Disk {
    let values = |key| label.lines().filter_map(move |line| line.trim().strip_prefix(key));
    let is_active = values("state: ").all(|state| state == "0");
    let is_here = values("hostname: ").all(|name| name.trim_matches('\'') == host);
    match values("pool_guid: ").any(|found| found == guid) {
        false => Disk::Gone,
        true if is_active && is_here => Disk::Attached,
        true => Disk::Changed,
    }
}

impl ZfsDatasets {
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

    /// Returns those of the GUIDs whose pools are imported and have their disks, or can be imported from the devices in a
    /// folder.
    pub async fn available_pools(&self, devices: &str, guids: &[&str]) -> Result<Vec<String>> {
        // A pool can be imported or exported between two commands.
        let mut imported = self.imported_pools().await?;
        let found = match self.inner.tools.zpool(&["import", "-d", devices]).await {
            // There is no pool, or the folder does not exist without a disk.
            Err(Cause::Program { .. } | Cause::Missing) => String::new(),
            found => found?,
        };
        imported.extend(self.imported_pools().await?);
        let mut available = Vec::new();
        for guid in guids {
            let is_available = match imported.iter().rfind(|(_, of)| of == guid) {
                Some((pool, _)) if pool == self.inner.names.pool() => true,
                Some((pool, _)) => reattach(&self.store_tools(), pool, guid).await? != Disk::Gone,
                None => found.lines().any(|line| line.trim().strip_prefix("id: ") == Some(guid)),
            };
            available.extend(is_available.then(|| (*guid).to_owned()));
        }
        Ok(available)
    }

    /// Imports a removable pool. Its datasets can only be mounted below `mounts`.
    pub async fn import_store(&self, guid: &str, devices: &str, mounts: &Path) -> Result<ZfsStore> {
        let tools = self.store_tools();
        let failed = |message| Cause::program("zpool import", message);
        if let Some(pool) = self.imported_name(guid).await? {
            if pool == self.inner.names.pool() {
                return Err(failed(format!("pool {pool} contains the grains of this node")));
            }
            if reattach(&tools, &pool, guid).await? == Disk::Changed {
                return Err(failed(format!(
                    "the disk of pool {pool} was unplugged during a job and then used on another machine, so this node can use it only after a reboot"
                )));
            }
            // An operator has just created it, or an earlier job has not exported it.
            export(&tools, &pool).await?;
        }
        let altroot = mounts.to_string_lossy();
        let is_modern = self.inner.capabilities.modern_properties;
        let mut arguments = vec!["import", "-d", devices, "-R", &altroot, "-o", FAILMODE];
        arguments.extend(is_modern.then_some("-N"));
        match tools.zpool(&[&arguments[..], &[guid]].concat()).await {
            // Another pool has its name, such as that of a disk that is gone. The name on the disk stays.
            Err(Cause::Exists) if is_modern => {
                let temporary = ["-t", guid, &format!("scrap-{guid}")];
                tools.zpool(&[&arguments[..], &temporary].concat()).await?
            }
            imported => imported?,
        };
        let pool = self.imported_name(guid).await?;
        let pool =
            pool.ok_or_else(|| failed(format!("no pool with the GUID {guid} has appeared")))?;
        let root = format!("{pool}/{ROOT}");
        let tools = ZfsCommand { root: root.clone(), ..tools };
        Ok(ZfsStore { local: self.clone(), tools, root, imported: Some((pool, mounts.to_owned())) })
    }
}

impl ZfsStore {
    /// Returns whether this is a removable pool that has lost its disk.
    pub async fn is_lost(&self) -> bool {
        self.imported.is_some() && is_lost(&self.tools, self.pool()).await
    }

    /// Returns when ZFS has noticed that the disk is lost. Never returns for another machine.
    pub async fn wait_for_loss(&self) {
        match self.imported {
            Some(_) => wait_for_suspension(&self.tools, self.pool()).await,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_continues_only_on_a_disk_that_no_other_machine_has_imported() {
        for (guid, state, host, expected) in [
            (7, 0, "ada", Disk::Attached),
            (8, 0, "ada", Disk::Gone),
            (7, 1, "ada", Disk::Changed),
            (7, 0, "laptop", Disk::Changed),
        ] {
            let label = format!(
                "LABEL 0\n    name: 'red'\n    state: {state}\n    pool_guid: {guid}\n    hostname: '{host}'\n    top_guid: 7\n"
            );
            assert_eq!(judge_label(&label, "7", "ada"), expected, "{label}");
        }
    }
}
