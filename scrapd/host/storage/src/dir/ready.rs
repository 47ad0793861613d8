//! Keeps the files of copies ready, so that a promotion only renames a folder.
//!
//! `ready/` contains exactly the files of one snapshot as long as `ready.json` names this snapshot. That file is
//! removed before the folder changes, and written when all changes are on stable storage. After a crash at any moment,
//! the folder is therefore complete, or the next start removes it. `ready.base` is the manifest of the snapshot, and
//! `ready.index` the stat index of its files.

use std::fs;
use std::path::{Path, PathBuf};

use scrap_schema::unit::Bytes;
use serde::{Deserialize, Serialize};

use super::files::{self, Result, io_error, path_error};
use super::folder::{Folder, Meta, SnapshotRecord, StoredRole};
use super::index::Index;
use super::tree::DirTree;
use super::{DirBackend, attributes, head};
use crate::datasets::DatasetId;

/// Contents of `ready.json`.
#[derive(Debug, Serialize, Deserialize)]
struct ReadyFiles {
    /// The snapshot that `ready/` contains.
    snapshot: SnapshotRecord,
    /// Total size of its files.
    size: Bytes,
}

impl Folder {
    fn ready(&self) -> PathBuf {
        self.path.join("ready")
    }

    fn ready_record(&self) -> PathBuf {
        self.path.join("ready.json")
    }

    fn ready_base(&self) -> PathBuf {
        self.path.join("ready.base")
    }

    fn ready_index(&self) -> PathBuf {
        self.path.join("ready.index")
    }

    /// Returns what `ready/` contains. `None`: nothing, or incomplete files.
    fn ready_files(&self) -> Option<ReadyFiles> {
        let record = fs::read(self.ready_record()).ok()?;
        let present = serde_json::from_slice(&record).ok()?;
        self.ready().is_dir().then_some(present)
    }

    /// Records which snapshot `ready/` contains. `manifest` is the path of its manifest.
    fn record_ready_files(&self, manifest: &Path, present: &ReadyFiles) -> Result<()> {
        files::remove_file(&self.ready_base())?;
        fs::hard_link(manifest, self.ready_base()).map_err(path_error("link", manifest))?;
        let record = serde_json::to_vec(present)
            .map_err(|error| io_error("cannot write ready.json", error))?;
        files::replace(&self.ready_record(), &record)
    }

    /// Must be called before anything in `ready/` changes.
    fn forget_ready_files(&self) -> Result<()> {
        files::remove_file(&self.ready_record())?;
        files::sync_dir(&self.path)
    }
}

/// Removes the prepared files of a dataset, if there are any.
pub(super) fn discard(inner: &DirBackend, folder: &Folder) -> Result<()> {
    for path in [folder.ready_record(), folder.ready_base(), folder.ready_index()] {
        files::remove_file(&path)?;
    }
    inner.discard(&folder.ready())
}

/// Removes incomplete files after a crash.
pub(super) fn recover(inner: &DirBackend, folder: &Folder) -> Result<()> {
    if folder.ready_files().is_some() { Ok(()) } else { discard(inner, folder) }
}

/// See `Datasets::set_prepared`. Must run on a thread that may block.
pub(super) fn set_prepared(inner: &DirBackend, id: DatasetId, prepared: bool) -> Result<()> {
    let (folder, lock) = (inner.folder(id), inner.dataset_lock(id));
    let guard = lock.blocking_lock();
    let Some((mut meta, newest)) = copy(&folder)? else { return Ok(()) };
    if !prepared {
        discard(inner, &folder)?;
        return save_size(&folder, &mut meta, Bytes(0));
    }
    if let Some(present) = folder.ready_files() {
        if present.snapshot == newest {
            return save_size(&folder, &mut meta, present.size);
        }
        let manifest = folder.manifest_path(newest.snapshot.guid);
        let advanced = advance(inner, &folder, &present, &newest);
        let advanced = advanced.map(|size| ReadyFiles { snapshot: newest, size });
        return record(inner, &folder, &mut meta, &manifest, advanced);
    }
    // Left by an attempt that has failed. They could take the space for the new files.
    discard(inner, &folder)?;
    let (staging, source) = inner.stage("ready")?;
    // Streams and prunes continue meanwhile. The links keep the data of this snapshot.
    source.link_from(&folder, std::slice::from_ref(&newest))?;
    drop(guard);
    let manifest = source.manifest(&newest)?;
    inner.check_space(manifest.size())?;
    let created = staging.path().join("head");
    let index = head::create_head(&source, &newest, &created)?;

    let _guard = lock.blocking_lock();
    // The copy can have been promoted or removed.
    let Some((mut meta, _)) = copy(&folder)? else { return Ok(()) };
    discard(inner, &folder)?;
    index.save(&folder.ready_index(), newest.snapshot.guid)?;
    files::rename(&created, &folder.ready())?;
    let (path, size) = (source.manifest_path(newest.snapshot.guid), Bytes(manifest.size()));
    record(inner, &folder, &mut meta, &path, Ok(ReadyFiles { snapshot: newest, size }))
}

/// Records what `ready/` contains. If this or the work before has failed, removes the files, because they would only
/// fill the disk.
fn record(
    inner: &DirBackend,
    folder: &Folder,
    meta: &mut Meta,
    manifest: &Path,
    present: Result<ReadyFiles>,
) -> Result<()> {
    let recorded = present.and_then(|present| {
        folder.record_ready_files(manifest, &present)?;
        Ok(present.size)
    });
    match recorded {
        Ok(size) => save_size(folder, meta, size),
        Err(cause) => {
            discard(inner, folder)?;
            save_size(folder, meta, Bytes(0))?;
            Err(cause)
        }
    }
}

/// Makes the prepared files the head of a dataset that is being promoted with the state of `newest`. Returns their
/// size, or `None` if the head has to be created.
///
/// The caller then stores the role Owner. Until it has, the next start after a crash removes the head again, because
/// the snapshot contains all of it.
pub(super) fn become_head(
    inner: &DirBackend,
    folder: &Folder,
    newest: &SnapshotRecord,
) -> Result<Option<Bytes>> {
    let Some(present) = folder.ready_files() else {
        discard(inner, folder)?;
        return Ok(None);
    };
    let size = if present.snapshot == *newest {
        present.size
    } else {
        match advance(inner, folder, &present, newest) {
            Ok(size) => size,
            Err(cause) => {
                let path = folder.path.display();
                tracing::warn!(%path, %cause, "cannot use the prepared files of a copy; creating them again");
                return Ok(None);
            }
        }
    };
    folder.forget_ready_files()?;
    // Left by an unfinished demotion. The newest snapshot contains it.
    inner.discard(&folder.head())?;
    if let Err(error) = fs::rename(folder.ready_index(), folder.index_path()) {
        tracing::debug!(%error, "no stat index: the files of the head will be read again");
    }
    files::rename(&folder.ready(), &folder.head())?;
    files::remove_file(&folder.ready_base())?;
    Ok(Some(size))
}

/// Returns the metadata of a copy and its newest snapshot. `None`: the dataset is no copy.
fn copy(folder: &Folder) -> Result<Option<(Meta, SnapshotRecord)>> {
    let meta = folder.meta()?.filter(|meta| meta.role == StoredRole::Standby);
    Ok(meta.and_then(|meta| {
        let newest = meta.line.last()?.clone();
        Some((meta, newest))
    }))
}

/// Stores the size of the prepared files.
fn save_size(folder: &Folder, meta: &mut Meta, size: Bytes) -> Result<()> {
    if meta.head == size {
        return Ok(());
    }
    meta.head = size;
    folder.save(meta)
}

/// Changes the files in `ready/` to those of a newer snapshot, and puts them on stable storage. Returns their size. The
/// caller has to record the snapshot. If this fails, nothing is prepared any more.
fn advance(
    inner: &DirBackend,
    folder: &Folder,
    present: &ReadyFiles,
    newest: &SnapshotRecord,
) -> Result<Bytes> {
    let size = change_files(inner, folder, present, newest);
    if size.is_err() {
        discard(inner, folder)?;
    }
    size
}

fn change_files(
    inner: &DirBackend,
    folder: &Folder,
    present: &ReadyFiles,
    newest: &SnapshotRecord,
) -> Result<Bytes> {
    let old = present.snapshot.read_manifest(&folder.ready_base())?;
    let new = folder.manifest(newest)?;
    inner.check_space(new.size().saturating_sub(old.size()))?;
    let mut packs = folder.packs()?;
    let mut index = Index::load(&folder.ready_index(), present.snapshot.snapshot.guid);
    folder.forget_ready_files()?;
    let mut tree = DirTree::open(&folder.ready())?;
    let written = tree.update_entries(&old, &new, &mut packs, attributes::is_root())?;
    index.stats.retain(|path, _| new.entries.contains_key(path));
    head::add_to_index(&mut index, &mut tree, written.iter(), &folder.path)?;
    index.save(&folder.ready_index(), newest.snapshot.guid)?;
    Ok(Bytes(new.size()))
}
