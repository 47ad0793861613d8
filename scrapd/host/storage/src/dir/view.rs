//! Shows datasets to people: read-only views, and the differences between a head and a snapshot. Changes no dataset.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use scrap_schema::snapshot::Guid;

use super::files::{self, Result, Staging, path_error};
use super::manifest::{ManifestEntry, ManifestEntryKind, SnapshotManifest};
use super::path::RelPath;
use super::{DirBackend, DirDatasets, head, scan};
use crate::datasets::system::blocking;
use crate::datasets::{self, Cause, DatasetId, Diff};

/// Mode bits that a file keeps in a view: neither write nor execute permissions.
const FILE_BITS: u32 = 0o444;
/// Mode bits that a folder keeps in a view.
const DIR_BITS: u32 = 0o555;

impl DirDatasets {
    /// Returns a view of a snapshot for a backup. `Datasets::unmount_views` removes it.
    pub(crate) async fn exact_view(&self, id: DatasetId, guid: Guid) -> datasets::Result<PathBuf> {
        self.locked(id, "create a view of", move |inner| inner.exact_view(id, guid)).await
    }

    /// Returns the path for a temporary folder, which the next start removes.
    pub fn temporary_path(&self, name: &str) -> PathBuf {
        self.inner.tmp().join(name)
    }
}

/// Removes a temporary folder, also if it contains folders that cannot be written.
pub async fn remove_temporary(path: PathBuf) -> Result<()> {
    blocking(move || files::remove_tree(&path)).await
}

impl DirBackend {
    pub(super) fn views(&self) -> PathBuf {
        self.root.join("views")
    }

    /// See `Datasets::view`. Copies a snapshot, but returns the path of the head itself.
    pub(super) fn view(&self, id: DatasetId, guid: Option<Guid>) -> Result<PathBuf> {
        let folder = self.folder(id);
        let meta = folder.existing_meta()?;
        let row = match guid {
            Some(guid) => meta.snapshot_record(guid)?,
            None if folder.head().exists() => return Ok(folder.head()),
            None => meta.line.last().ok_or(Cause::Missing)?,
        };
        let path = self.views().join(id.to_string()).join(row.snapshot.guid.to_string());
        if path.exists() {
            return Ok(path);
        }
        let mut manifest = folder.manifest(row)?;
        for entry in manifest.entries.values_mut() {
            // Files are copied from the view of a grain back into the grain, so they keep their modes.
            if !matches!(id, DatasetId::Grain(_)) {
                make_read_only(entry);
            }
            make_readable(entry);
            // An access control list could permit more than the mode.
            entry.extended.clear();
        }
        self.create_view(id, manifest, path)
    }

    /// Copies a snapshot with all attributes of its files, for a backup. Only this user can reach the copy.
    fn exact_view(&self, id: DatasetId, guid: Guid) -> Result<PathBuf> {
        let folder = self.folder(id);
        let manifest = folder.manifest(folder.existing_meta()?.snapshot_record(guid)?)?;
        let views = self.views().join(id.to_string());
        let path = views.join("exact").join(guid.to_string());
        if path.exists() {
            return Ok(path);
        }
        files::make_dir(&views, 0o711)?;
        files::make_dir(files::parent(&path), 0o700)?;
        self.create_view(id, manifest, path)
    }

    fn create_view(
        &self,
        id: DatasetId,
        mut manifest: SnapshotManifest,
        path: PathBuf,
    ) -> Result<PathBuf> {
        // Ordinary users can move only folders that they can write.
        let root = manifest.entries.get_mut(&RelPath::ROOT);
        let mode = root.map_or(0o500, |root| std::mem::replace(&mut root.mode, 0o700));
        let staging = Staging::new(&self.tmp(), "view")?;
        let new = staging.path().join("view");
        head::create_view(&self.folder(id), &manifest, &new)?;
        files::make_dir(files::parent(&path), 0o711)?;
        files::rename(&new, &path)?;
        let permissions = fs::Permissions::from_mode(mode);
        fs::set_permissions(&path, permissions).map_err(path_error("set the mode of", &path))?;
        Ok(path)
    }

    /// See `Datasets::unmount_views`.
    pub(super) fn remove_views(&self, id: DatasetId) -> Result<()> {
        files::remove_tree(&self.views().join(id.to_string()))
    }

    /// See `Datasets::diff`.
    pub(super) fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> Result<Diff> {
        let folder = self.folder(id);
        let meta = folder.existing_meta()?;
        let mut old = folder.manifest(meta.snapshot_record(from)?)?.entries;
        let mut new = if folder.head().exists() {
            // Hashes the files whose stat differs, and stores nothing.
            let base = folder.scan_base(&meta)?;
            scan::scan(&folder.head(), &base, |_, _| Ok(()))?.entries
        } else {
            let newest = meta.line.last().map(|row| folder.manifest(row)).transpose()?;
            newest.map(|manifest| manifest.entries).unwrap_or_default()
        };
        // The time of the root folder changes with every name in it.
        old.remove(&RelPath::ROOT);
        new.remove(&RelPath::ROOT);
        Ok(Diff::between(&old, &new, RelPath::bytes, limit))
    }
}

fn make_read_only(entry: &mut ManifestEntry) {
    entry.mode &= match entry.kind {
        ManifestEntryKind::Dir => DIR_BITS,
        ManifestEntryKind::File { .. }
        | ManifestEntryKind::Symlink { .. }
        | ManifestEntryKind::HardLink { .. }
        | ManifestEntryKind::Fifo
        | ManifestEntryKind::Socket => FILE_BITS,
    };
}

/// Lets the user that makes the copy read the entry.
fn make_readable(entry: &mut ManifestEntry) {
    if !entry.is_whiteout() {
        entry.mode |= if entry.kind == ManifestEntryKind::Dir { 0o500 } else { 0o400 };
    }
}
