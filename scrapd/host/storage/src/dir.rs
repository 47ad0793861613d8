//! Datasets in ordinary directories: the default backend, for evaluation. Needs neither root nor ZFS.
//!
//! A snapshot is a manifest of paths plus the chunks that are new. Its cost therefore grows with the number of files,
//! and a changed file is read as a whole. Limitations:
//!
//! - A snapshot of a running grain is not atomic: each file has its state at some moment of the scan. A snapshot is
//!   exact if the grain is stopped, as it is for every final snapshot.
//! - A quota is stored and reported, but not enforced.
//! - Device nodes are skipped. File owners, file capabilities and other attributes that only root can set are preserved
//!   only if the daemon runs as root.
//! - A standby has no head, only manifests and packs. The head is created when the standby is promoted.
//!   The agent has its files prepared, so that this only renames a folder.
//! - A clone of a template gets a copy of all its files. Only packs are shared, as hard links.
//! - A view of a snapshot is a copy without write permissions. A view of a head is the head itself.
//!
//! Layout: `root/{grains/<id>,orphans/<id>.<epoch>,templates/<id>,views,tmp}`. A dataset consists of `meta.json`
//! (replaced atomically), `snapshots/<guid>.manifest`, `packs/<random>.pack`, `head/`, and `head.index`, a cache.
//! `ready/` contains the prepared files of a standby, which `ready.json` describes. Only one process may open a root at
//! a time.
//!
//! **Invariant:** `meta.json` of a dataset is authoritative. Unfinished work is in `tmp`, which is emptied at the next
//! start. Prepared files are used only while `ready.json` names the snapshot that they contain; this file is removed
//! before they change.
//!
//! **Never:** follow a symbolic link inside the files of a grain.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use scrap_host_os::sync::lock;
use scrap_schema::id::Epoch;
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use crate::datasets::system::blocking;
use crate::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Result, Written, check,
};

mod attributes;
mod datasets;
mod files;
mod folder;
mod head;
mod index;
mod manifest;
mod orphans;
mod pack;
mod path;
mod ready;
mod scan;
mod stream;
mod template;
#[cfg(test)]
mod tests;
mod transfer;
mod tree;
mod view;

use files::Staging;
use folder::{Folder, Meta, StoredRole};
pub use view::remove_temporary;

/// Free space that a receive and the preparation of a copy must leave, so that a node with a full disk can still work
/// and clean up.
const RESERVE: u64 = 64 << 20;

/// Backend that stores its datasets below one directory.
#[derive(Debug, Clone)]
pub struct DirDatasets {
    inner: Arc<DirBackend>,
}

type DirDatasetLock = Arc<tokio::sync::Mutex<()>>;

#[derive(Debug)]
struct DirBackend {
    root: PathBuf,
    /// One lock per dataset. A task that needs two takes the grain's before the orphan's.
    locks: Mutex<BTreeMap<DatasetId, DirDatasetLock>>,
    /// Incremented when a change to a dataset invalidates the receives that began before it.
    generations: Mutex<BTreeMap<DatasetId, u64>>,
}

impl DirBackend {
    fn tmp(&self) -> PathBuf {
        self.root.join("tmp")
    }

    fn folder(&self, id: DatasetId) -> Folder {
        Folder { path: self.root.join(id.to_string()) }
    }

    fn dataset_lock(&self, id: DatasetId) -> DirDatasetLock {
        Arc::clone(lock(&self.locks).entry(id).or_default())
    }

    fn generation(&self, id: DatasetId) -> u64 {
        lock(&self.generations).get(&id).copied().unwrap_or(0)
    }

    fn stop_receives(&self, id: DatasetId) {
        *lock(&self.generations).entry(id).or_default() += 1;
    }

    /// Lists every dataset that has a folder, in order.
    fn ids(&self) -> files::Result<Vec<DatasetId>> {
        let mut ids = Vec::new();
        for parent in ["grains", "orphans", "templates"] {
            let names = files::names(&self.root.join(parent))?;
            ids.extend(names.iter().filter_map(|name| DatasetId::parse(parent, name)));
        }
        ids.sort();
        Ok(ids)
    }

    /// Returns an error if the disk has not enough space for this many bytes.
    fn check_space(&self, bytes: u64) -> files::Result<()> {
        let free = files::space(&self.root)?.free.0;
        if bytes > free.saturating_sub(RESERVE) { Err(Cause::NoSpace) } else { Ok(()) }
    }

    /// Creates the folders of a new dataset in a staging folder.
    fn stage(&self, purpose: &str) -> files::Result<(Staging, Folder)> {
        let staging = Staging::new(&self.tmp(), purpose)?;
        let new = Folder { path: staging.path().join("dataset") };
        files::make_dir(&new.path, 0o711)?;
        files::make_dir(&new.packs_dir(), 0o700)?;
        files::make_dir(&new.snapshots_dir(), 0o700)?;
        Ok((staging, new))
    }

    /// Moves a folder to `tmp` with one rename, then deletes it. Ignores a missing one.
    fn discard(&self, path: &Path) -> files::Result<()> {
        if path.symlink_metadata().is_err() {
            return Ok(());
        }
        let staging = Staging::new(&self.tmp(), "discard")?;
        files::rename(path, &staging.path().join("discarded"))
    }

    /// Restores the last valid state of every dataset after a crash.
    fn recover_datasets(&self) -> files::Result<()> {
        for name in files::names(&self.tmp())? {
            files::remove_tree(&self.tmp().join(name))?;
        }
        files::remove_tree(&self.views())?;
        for id in self.ids()? {
            let folder = self.folder(id);
            let Some(mut meta) = folder.meta()? else { continue };
            folder.remove_unreferenced_files(&meta)?;
            match meta.role {
                // Left by an unfinished promotion, demotion or orphaning. The newest snapshot contains the head.
                StoredRole::Standby => {
                    self.discard(&folder.head())?;
                    ready::recover(self, &folder)?;
                }
                StoredRole::Orphan => {
                    self.discard(&folder.head())?;
                    ready::discard(self, &folder)?;
                }
                StoredRole::Template if meta.line.is_empty() => (),
                StoredRole::Template => self.discard(&folder.head())?,
                // Left by an interrupted restore on a system that cannot exchange folders. The caller requests it
                // again.
                StoredRole::Owner if folder.head().symlink_metadata().is_err() => {
                    transfer::promote(self, &folder, &mut meta)?;
                }
                StoredRole::Owner => ready::discard(self, &folder)?,
            }
        }
        Ok(())
    }

    fn list(&self) -> files::Result<Vec<Dataset>> {
        let mut all = Vec::new();
        for id in self.ids()? {
            // Skips a dataset that was moved or removed since `ids` listed it.
            all.extend(self.folder(id).meta()?.map(|meta| meta.describe(id)));
        }
        Ok(all)
    }

    fn create(
        &self,
        id: DatasetId,
        role: StoredRole,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> files::Result<()> {
        let (_staging, new) = self.stage("create")?;
        files::make_dir(&new.head(), 0o755)?;
        new.restrict(options)?;
        new.save(&Meta::new(role, epoch, options))?;
        self.move_into_place(id, &new)
    }

    /// Moves a finished dataset to its place.
    fn move_into_place(&self, id: DatasetId, new: &Folder) -> files::Result<()> {
        let folder = self.folder(id);
        if folder.path.symlink_metadata().is_ok() {
            return Err(Cause::Exists);
        }
        self.stop_receives(id);
        files::rename(&new.path, &folder.path)
    }

    fn set_role(&self, id: DatasetId, role: DatasetRole, epoch: Epoch) -> files::Result<()> {
        let folder = self.folder(id);
        let mut meta = folder.existing_meta()?;
        self.stop_receives(id);
        match (role, meta.role) {
            (DatasetRole::Owner, StoredRole::Standby | StoredRole::Orphan) => {
                meta.epoch = epoch;
                transfer::promote(self, &folder, &mut meta)
            }
            (DatasetRole::Standby, StoredRole::Owner) => {
                if head::written(&folder, &meta)?.bytes.0 > 0 {
                    return Err(Cause::changed_since(meta.newest()));
                }
                meta.epoch = epoch;
                meta.role = StoredRole::Standby;
                meta.head = Bytes(0);
                folder.save(&meta)?;
                self.discard(&folder.head())
            }
            (DatasetRole::Owner, StoredRole::Owner)
            | (DatasetRole::Standby, StoredRole::Standby | StoredRole::Orphan) => {
                meta.epoch = epoch;
                folder.save(&meta)
            }
            (DatasetRole::Orphan | DatasetRole::Template, _) | (_, StoredRole::Template) => {
                Err(Cause::WrongRole { is: meta.role_of(id) })
            }
        }
    }

    fn written(&self, id: DatasetId) -> files::Result<Written> {
        let folder = self.folder(id);
        let meta = folder.existing_meta()?;
        if meta.role_of(id) == DatasetRole::Owner {
            return head::written(&folder, &meta);
        }
        let size = meta.line.last().map(|row| folder.manifest(row)).transpose()?;
        Ok(Written { bytes: Bytes(0), head: Bytes(size.map_or(0, |manifest| manifest.size())) })
    }

    fn snapshot(
        &self,
        id: DatasetId,
        name: &SnapshotName,
        now: Timestamp,
    ) -> files::Result<Snapshot> {
        let folder = self.folder(id);
        let mut meta = folder.existing_meta()?;
        if let Some(row) = meta.line.iter().find(|row| row.snapshot.name == *name) {
            return Ok(row.snapshot.clone());
        }
        check::role(meta.role_of(id), DatasetRole::Owner)?;
        head::create_snapshot(&folder, &mut meta, name, now)
    }

    fn prune(&self, id: DatasetId, guids: &[Guid]) -> files::Result<()> {
        let folder = self.folder(id);
        let mut meta = folder.existing_meta()?;
        for guid in guids {
            check::prunable(*guid, &meta.holds, meta.newest())?;
        }
        let before = meta.line.len();
        meta.line.retain(|row| !guids.contains(&row.snapshot.guid));
        if meta.line.len() == before {
            return Ok(());
        }
        meta.pruned += before - meta.line.len();
        folder.save(&meta)?;
        folder.remove_unreferenced_files(&meta)?;
        // Compacting the packs costs as much as reading all manifests, so it is not done after every prune.
        if meta.pruned > meta.line.len() / 4 {
            folder.collect_garbage(&mut meta)?;
            folder.save(&meta)?;
        }
        Ok(())
    }

    /// Changes the metadata of a dataset.
    fn change(
        &self,
        id: DatasetId,
        change: impl FnOnce(&mut Meta) -> files::Result<()>,
    ) -> files::Result<()> {
        let folder = self.folder(id);
        let old = folder.existing_meta()?;
        let mut new = old.clone();
        change(&mut new)?;
        if new == old { Ok(()) } else { folder.save(&new) }
    }

    fn describe_dataset(&self, id: DatasetId) -> files::Result<Dataset> {
        Ok(self.folder(id).existing_meta()?.describe(id))
    }
}

impl DirDatasets {
    /// Opens the datasets below `root`, creates `root` if it does not exist, and cleans up after a crash.
    ///
    /// # Errors
    /// Returns an error if the file system fails or the metadata of a dataset is invalid.
    pub async fn open(root: &Path) -> std::result::Result<Self, Cause> {
        let (locks, generations) = (Mutex::default(), Mutex::default());
        let inner = Arc::new(DirBackend { root: root.to_owned(), locks, generations });
        let opened = Self { inner: Arc::clone(&inner) };
        blocking(move || {
            for (folder, mode) in
                [("grains", 0o711), ("orphans", 0o711), ("templates", 0o700), ("tmp", 0o700)]
            {
                files::make_dir(&inner.root.join(folder), mode)?;
            }
            files::sync_dir(&inner.root)?;
            inner.recover_datasets()
        })
        .await?;
        Ok(opened)
    }

    /// Runs blocking work while holding the lock of a dataset. The work keeps the lock until it ends, even if the
    /// caller stops waiting for it.
    async fn locked<T: Send + 'static>(
        &self,
        id: DatasetId,
        work: &'static str,
        action: impl FnOnce(&DirBackend) -> files::Result<T> + Send + 'static,
    ) -> Result<T> {
        let guard = self.inner.dataset_lock(id).lock_owned().await;
        let inner = Arc::clone(&self.inner);
        let result = blocking(move || {
            let _guard = guard;
            action(&inner)
        });
        result.await.map_err(DatasetError::of(work, id))
    }
}
