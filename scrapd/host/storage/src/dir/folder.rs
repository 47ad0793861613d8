//! The folder of one dataset: metadata, manifests, packs and head. `meta.json` is authoritative: files that it does not
//! name are left over from unfinished work. Takes no locks.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use scrap_host_os::files::if_present;
use scrap_schema::id::Epoch;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::unit::Bytes;
use serde::{Deserialize, Serialize};

use super::files::{self, Result, damaged_file, io_error, path_error};
use super::index::Index;
use super::manifest::{Hash, SnapshotManifest};
use super::pack::{PackWriter, Packs};
use super::scan::ScanBase;
use crate::datasets::{Cause, Dataset, DatasetId, DatasetOptions, DatasetRole, ORIGIN_TAG};

/// Maximum number of packs. If there are more, small ones are merged.
const PACKS_MAX: usize = 64;
const PACK_SMALL: u64 = 4 << 20;

/// Role of a dataset as it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoredRole {
    Owner,
    Standby,
    Orphan,
    Template,
}

/// One snapshot of a dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SnapshotRecord {
    pub(super) snapshot: Snapshot,
    /// BLAKE3 hash of its manifest.
    pub(super) manifest: Hash,
}

impl SnapshotRecord {
    /// Reads the manifest of this snapshot from a file and verifies its checksum.
    pub(super) fn read_manifest(&self, path: &Path) -> Result<SnapshotManifest> {
        let bytes = fs::read(path).map_err(path_error("read", path))?;
        if Hash::of(&bytes) != self.manifest {
            return Err(damaged_file(path, "it does not match its checksum"));
        }
        SnapshotManifest::decode(&bytes).map_err(|why| damaged_file(path, &why))
    }
}

/// Contents of `meta.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Meta {
    /// Version of this format.
    pub(super) version: u32,
    pub(super) role: StoredRole,
    pub(super) epoch: Epoch,
    pub(super) quota: Bytes,
    /// Only stored: ordinary directories support neither reservations nor record sizes.
    pub(super) reservation: Bytes,
    pub(super) record_size: Bytes,
    pub(super) properties: BTreeMap<String, String>,
    pub(super) holds: BTreeMap<String, Guid>,
    pub(super) base: Option<Guid>,
    /// Oldest first.
    pub(super) line: Vec<SnapshotRecord>,
    /// Size of the packs, and of the head or the prepared files, as last measured.
    pub(super) packed: Bytes,
    pub(super) head: Bytes,
    /// Number of snapshots pruned since the packs were last compacted.
    pub(super) pruned: usize,
}

impl Meta {
    /// Returns the metadata of a new dataset.
    pub(super) fn new(role: StoredRole, epoch: Epoch, options: DatasetOptions) -> Self {
        Self {
            version: 1,
            role,
            epoch,
            quota: options.quota,
            reservation: options.reservation,
            record_size: options.record_size,
            properties: BTreeMap::new(),
            holds: BTreeMap::new(),
            base: None,
            line: Vec::new(),
            packed: Bytes(0),
            head: Bytes(0),
            pruned: 0,
        }
    }

    /// Makes a snapshot of another dataset the first one of this new dataset.
    pub(super) fn set_origin(&mut self, row: SnapshotRecord) {
        self.holds.insert(ORIGIN_TAG.to_owned(), row.snapshot.guid);
        self.line.push(row);
    }

    pub(super) fn newest(&self) -> Option<Guid> {
        self.line.last().map(|row| row.snapshot.guid)
    }

    pub(super) fn snapshot_record(&self, guid: Guid) -> Result<&SnapshotRecord> {
        let row = self.line.iter().find(|row| row.snapshot.guid == guid);
        row.ok_or(Cause::NoSnapshot(guid))
    }

    /// Converts the metadata to the type that the trait returns.
    pub(super) fn describe(&self, id: DatasetId) -> Dataset {
        Dataset {
            id,
            role: self.role_of(id),
            epoch: self.epoch,
            snapshots: self.line.iter().map(|row| row.snapshot.clone()).collect(),
            bookmarks: Vec::new(),
            properties: self.properties.clone(),
            used: Bytes(self.packed.0.saturating_add(self.head.0)),
            live: self.head,
            quota: self.quota,
            base: self.base,
            holds: self.holds.clone(),
        }
    }

    /// Returns the role. A dataset below `orphans` or `templates` has that role even if its metadata does not state it
    /// yet.
    pub(super) fn role_of(&self, id: DatasetId) -> DatasetRole {
        match (id, self.role) {
            (DatasetId::Template(_), _) | (_, StoredRole::Template) => DatasetRole::Template,
            (DatasetId::Orphan(..), _) | (_, StoredRole::Orphan) => DatasetRole::Orphan,
            (DatasetId::Grain(_), StoredRole::Owner) => DatasetRole::Owner,
            (DatasetId::Grain(_), StoredRole::Standby) => DatasetRole::Standby,
        }
    }
}

/// The folder of one dataset.
#[derive(Debug, Clone)]
pub(super) struct Folder {
    pub(super) path: PathBuf,
}

impl Folder {
    /// Lets only the user of the daemon enter a volume. Grains can leave setuid programs of any user of the node.
    pub(super) fn restrict(&self, options: DatasetOptions) -> Result<()> {
        if options.is_shared {
            let private = fs::Permissions::from_mode(0o700);
            fs::set_permissions(&self.path, private).map_err(path_error("protect", &self.path))?;
        }
        Ok(())
    }

    pub(super) fn head(&self) -> PathBuf {
        self.path.join("head")
    }

    pub(super) fn packs_dir(&self) -> PathBuf {
        self.path.join("packs")
    }

    pub(super) fn snapshots_dir(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    pub(super) fn index_path(&self) -> PathBuf {
        self.path.join("head.index")
    }

    fn meta_path(&self) -> PathBuf {
        self.path.join("meta.json")
    }

    pub(super) fn manifest_path(&self, guid: Guid) -> PathBuf {
        self.snapshots_dir().join(format!("{guid}.manifest"))
    }

    /// Reads the metadata; `None` if the dataset does not exist.
    pub(super) fn meta(&self) -> Result<Option<Meta>> {
        let path = self.meta_path();
        let bytes = if_present(fs::read(&path)).map_err(path_error("read", &path))?;
        let Some(bytes) = bytes else { return Ok(None) };
        let meta: Meta = serde_json::from_slice(&bytes)
            .map_err(|error| io_error(format!("cannot parse {}", path.display()), error))?;
        if meta.version == 1 {
            Ok(Some(meta))
        } else {
            Err(damaged_file(&path, &format!("it has the unknown version {}", meta.version)))
        }
    }

    /// Reads the metadata; [`Cause::Missing`] if the dataset does not exist.
    pub(super) fn existing_meta(&self) -> Result<Meta> {
        self.meta()?.ok_or(Cause::Missing)
    }

    /// Replaces the metadata atomically. This is the step that commits a change.
    pub(super) fn save(&self, meta: &Meta) -> Result<()> {
        let text = serde_json::to_vec_pretty(meta)
            .map_err(|error| io_error("cannot write meta.json", error))?;
        files::replace(&self.meta_path(), &text)
    }

    /// Stores a manifest and returns its checksum. It takes effect once `meta.json` names it.
    pub(super) fn store_manifest(&self, manifest: &SnapshotManifest) -> Result<Hash> {
        let bytes =
            manifest.encode().map_err(|error| io_error("cannot write the manifest", error))?;
        files::replace(&self.manifest_path(manifest.snapshot.guid), &bytes)?;
        Ok(Hash::of(&bytes))
    }

    /// Reads the manifest of a snapshot and verifies its checksum.
    pub(super) fn manifest(&self, row: &SnapshotRecord) -> Result<SnapshotManifest> {
        row.read_manifest(&self.manifest_path(row.snapshot.guid))
    }

    /// Returns the newest snapshot and the stat index of the head.
    pub(super) fn scan_base(&self, meta: &Meta) -> Result<ScanBase> {
        let Some(row) = meta.line.last() else { return Ok(ScanBase::default()) };
        let index = Index::load(&self.index_path(), row.snapshot.guid);
        Ok(ScanBase { entries: self.manifest(row)?.entries, index })
    }

    pub(super) fn packs(&self) -> Result<Packs> {
        Packs::load(&self.packs_dir())
    }

    /// Removes manifests that `meta` does not name, and files that were never finished.
    pub(super) fn remove_unreferenced_files(&self, meta: &Meta) -> Result<()> {
        let named: HashSet<PathBuf> =
            meta.line.iter().map(|row| self.manifest_path(row.snapshot.guid)).collect();
        for dir in [self.path.clone(), self.packs_dir(), self.snapshots_dir()] {
            for path in files::names(&dir)?.iter().map(|name| dir.join(name)) {
                let extension = path.extension();
                let unnamed =
                    extension.is_some_and(|is| is == "manifest") && !named.contains(&path);
                if unnamed || extension.is_some_and(|is| is == "tmp") {
                    files::remove_file(&path)?;
                }
            }
        }
        Ok(())
    }

    /// Removes packs that no snapshot needs, and rewrites those of which less than half is needed.
    pub(super) fn collect_garbage(&self, meta: &mut Meta) -> Result<()> {
        let mut live = HashSet::new();
        for row in &meta.line {
            live.extend(self.manifest(row)?.chunks().into_keys());
        }
        let mut packs = self.packs()?;
        let many = packs.packs.len() > PACKS_MAX;
        let (mut doomed, mut keep): (Vec<PathBuf>, Vec<Hash>) = (Vec::new(), Vec::new());
        for (number, pack) in packs.packs.iter().enumerate() {
            let needed = pack
                .rows
                .iter()
                .filter(|(hash, _)| live.contains(hash) && packs.reads_from(number, hash));
            let bytes: u64 = needed.clone().map(|(_, length)| u64::from(*length)).sum();
            if bytes.saturating_mul(2) < pack.size || (many && pack.size < PACK_SMALL) {
                doomed.push(pack.path.clone());
                keep.extend(needed.map(|(hash, _)| *hash));
            }
        }
        if !keep.is_empty() {
            let mut writer = PackWriter::new(&self.packs_dir())?;
            for hash in keep {
                writer.add(hash, &packs.read(&hash)?)?;
            }
            writer.finish()?;
        }
        for path in doomed {
            files::remove_file(&path)?;
        }
        meta.pruned = 0;
        meta.packed = Bytes(self.packs()?.size());
        Ok(())
    }

    /// Adds the packs and some snapshots of another dataset to this new one as hard links. Copies no data.
    pub(super) fn link_from(&self, other: &Self, rows: &[SnapshotRecord]) -> Result<()> {
        let link =
            |from: &Path, to: &Path| fs::hard_link(from, to).map_err(path_error("link", from));
        for name in files::names(&other.packs_dir())?.iter().filter(|name| name.ends_with(".pack"))
        {
            link(&other.packs_dir().join(name), &self.packs_dir().join(name))?;
        }
        for row in rows {
            let guid = row.snapshot.guid;
            link(&other.manifest_path(guid), &self.manifest_path(guid))?;
        }
        files::sync_dir(&self.packs_dir())?;
        files::sync_dir(&self.snapshots_dir())
    }
}
