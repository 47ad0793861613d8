//! Opens a pool: creates the parents, and restores the last valid state of every dataset after a crash. A dataset that
//! cannot be restored is logged and does not block the others.

use scrap_host_os::sys::files::ZFS_ACL_TYPE;

use super::dataset::ZfsDataset;
use super::names::PARENTS;
use super::role::{INHERITED_IN_INCOMING, RECORD_MAX, STANDBY_PROPERTIES, UNSHARED, pairs};
use super::{Result, ZfsBackend, blocking, if_exists};
use crate::datasets::system::make_dir;
use crate::datasets::{Cause, DatasetId, DatasetRole};

/// Property with which `zfs-auto-snapshot` selects datasets.
const AUTO_SNAPSHOT: &str = "com.sun:auto-snapshot";

impl ZfsBackend {
    /// Creates the root if it is missing.
    pub(super) async fn ensure_root(&self) -> Result<()> {
        match self.check_root_exists().await {
            Err(Cause::PoolMissing { .. }) => self.make_root().await,
            result => result,
        }
    }

    /// Creates the parents and the folders for mountpoints if they are missing.
    pub(super) async fn prepare(&self) -> Result<()> {
        self.disable_auto_snapshots().await?;
        let existing = self.tools.list_with_children(self.names.root()).await?;
        let exists = |name: &String| existing.lines().any(|line| line == name);
        let parents = PARENTS.map(|parent| self.names.parent(parent));
        let incomplete = self.disable_sharing(parents.into_iter().filter(exists).collect()).await?;
        for parent in PARENTS {
            let name = self.names.parent(parent);
            if exists(&name) && !incomplete.contains(&name) {
                continue;
            }
            let record = RECORD_MAX.to_string();
            let mut properties = pairs(&[
                ("canmount", "off"),
                ("mountpoint", "none"),
                ("atime", "off"),
                ("recordsize", &record),
                UNSHARED[0],
                UNSHARED[1],
            ]);
            if self.capabilities.modern_properties {
                properties.extend(pairs(&[("xattr", "sa"), ("acltype", ZFS_ACL_TYPE)]));
            }
            if parent == "incoming" {
                let mut shut = pairs(&STANDBY_PROPERTIES);
                shut.retain(|(property, _)| INHERITED_IN_INCOMING.contains(&property.as_str()));
                properties.extend(shut);
            }
            match exists(&name) {
                true => self.set(&name, &properties).await?,
                false => self.create_dataset(&["create"], &properties, &name).await?,
            }
        }
        self.make_folders().await
    }

    /// Excludes all datasets from `zfs-auto-snapshot`, whose snapshots would keep removed data. If the operator has set
    /// the property of the root, it stays.
    async fn disable_auto_snapshots(&self) -> Result<()> {
        let get = ["get", "-Hp", "-o", "source", AUTO_SNAPSHOT, self.names.root()];
        match self.tools.zfs(&get).await?.trim() {
            "local" => Ok(()),
            _ => self.set(self.names.root(), &pairs(&[(AUTO_SNAPSHOT, "false")])).await,
        }
    }

    /// Disables NFS and SMB sharing of existing parents, from which the datasets below inherit it. Returns the parents
    /// whose creation was interrupted by a power failure: they exist without their properties.
    async fn disable_sharing(&self, parents: Vec<String>) -> Result<Vec<String>> {
        if parents.is_empty() {
            return Ok(Vec::new());
        }
        let mut arguments = vec!["sharenfs,sharesmb,canmount"];
        arguments.extend(parents.iter().map(String::as_str));
        let mut incomplete = Vec::new();
        for (name, shared) in self.property_table(&arguments).await? {
            let is = |property: &str| shared.get(property).map(|found| found.value.as_str());
            if is("canmount") != Some("off") {
                incomplete.push(name.clone());
            }
            let differ = UNSHARED.into_iter().filter(|(name, value)| is(name) != Some(*value));
            self.set(&name, &pairs(&differ.collect::<Vec<_>>())).await?;
        }
        Ok(incomplete)
    }

    async fn make_root(&self) -> Result<()> {
        self.tools.zpool(&["list", "-H", "-o", "name", self.names.pool()]).await?;
        // The root inherits the encryption of its parent.
        let (parent, _) = self.names.root().rsplit_once('/').unwrap_or((self.names.pool(), ""));
        // Without a parent, the next command fails, too.
        if_exists(self.check_key(parent).await)?;
        let mut properties = pairs(&[("canmount", "off"), ("mountpoint", "none")]);
        if self.capabilities.modern_properties {
            properties.extend(pairs(&[("compression", "lz4")]));
        }
        match self.create_dataset(&["create"], &properties, self.names.root()).await {
            Err(Cause::Missing) => Err(Cause::PoolMissing { pool: self.names.root().to_owned() }),
            result => result,
        }
    }

    /// Creates the folders for mountpoints. Users of grains can traverse them, but not list them. Only the daemon's
    /// user can access templates and views.
    async fn make_folders(&self) -> Result<()> {
        let root = self.names.mounts().to_owned();
        blocking(move || {
            for (folder, mode) in
                [("", 0o711), ("grains", 0o711), ("templates", 0o700), ("views", 0o700)]
            {
                make_dir(&root.join(folder), mode)?;
            }
            Ok(())
        })
        .await
    }

    /// Restores the last valid state of every dataset.
    pub(super) async fn recover_datasets(&self) -> Result<()> {
        for (parent, name) in self.list_temporary_datasets().await? {
            let swept = match parent {
                "views" => self.destroy_view(&name).await,
                "incoming" => self.recover_incoming(&name).await,
                _ => self.remove_named(&name).await,
            };
            log_dataset_error(&name, swept)?;
        }
        for found in self.read_all_datasets().await? {
            let settled = self.enforce_role(&found).await;
            log_dataset_error(&found.name, settled)?;
        }
        Ok(())
    }

    /// Lists the datasets below the parents that contain only temporary ones.
    async fn list_temporary_datasets(&self) -> Result<Vec<(&'static str, String)>> {
        let mut all = Vec::new();
        // Trash comes last: a dataset that waits in `incoming` must replace the old one before that is destroyed.
        for parent in ["views", "incoming", "trash"] {
            let name = self.names.parent(parent);
            let out = self.tools.list_with_children(&name).await?;
            let below = out.lines().filter(|line| **line != name);
            all.extend(below.map(|line| (parent, line.to_owned())));
        }
        Ok(all)
    }

    /// Moves a ready dataset to its place, keeps a receive that can be resumed, and removes everything else.
    async fn recover_incoming(&self, name: &str) -> Result<()> {
        let short = name.rsplit('/').next().unwrap_or_default();
        if self.is_ready(name).await?
            && let Ok(grain) = short.parse()
        {
            return self.move_into_place(DatasetId::Grain(grain)).await;
        }
        if self.read_resume_token(name).await?.is_some() {
            return Ok(());
        }
        self.remove_named(name).await
    }

    /// Makes the properties and the mount of a dataset match its role.
    async fn enforce_role(&self, found: &ZfsDataset) -> Result<()> {
        for full in &found.snaps.temporary {
            self.destroy_snapshots(&found.name, std::slice::from_ref(full)).await?;
        }
        match found.role()? {
            DatasetRole::Owner => self.mount_writable(found).await,
            DatasetRole::Template if found.newest().is_none() => Ok(()),
            DatasetRole::Standby => {
                if found.clone_of().is_some_and(|of| self.is_orphan_snapshot(of)) {
                    self.promote_over_orphan(found.id).await?;
                }
                self.enforce_closed(found).await
            }
            DatasetRole::Orphan | DatasetRole::Template => self.enforce_closed(found).await,
        }
    }

    async fn enforce_closed(&self, found: &ZfsDataset) -> Result<()> {
        if found.is_mounted() {
            self.unmount(&found.name).await?;
        }
        self.enforce_standby_properties(found).await
    }
}

/// Logs an error that concerns one dataset. Returns an error that concerns all of them, which aborts the start.
fn log_dataset_error(name: &str, result: Result<()>) -> Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(
            cause @ (Cause::PoolMissing { .. }
            | Cause::Suspended(_)
            | Cause::Hanging { .. }
            | Cause::ProgramMissing { .. }),
        ) => Err(cause),
        Err(cause) => {
            tracing::warn!(dataset = name, %cause, "cannot restore this dataset to a valid state");
            Ok(())
        }
    }
}
