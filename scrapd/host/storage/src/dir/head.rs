//! The heads (writable files) of datasets: creates them from a snapshot, creates snapshots of them, and compares the
//! two. Never writes into a live head.

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::attributes;
use super::files::{self, Result, path_error};
use super::folder::{Folder, Meta, SnapshotRecord};
use super::index::{Index, IndexedStat};
use super::manifest::SnapshotManifest;
use super::pack::PackWriter;
use super::scan;
use super::tree::{self, DirTree};
use crate::datasets::Written;

/// Number of attempts, one per millisecond, to see the file system's clock advance.
const SETTLE_TRIES: u32 = 100;

/// Creates the files of a snapshot in a new folder and puts them on stable storage. Returns their stat index.
pub(super) fn create_head(folder: &Folder, row: &SnapshotRecord, head: &Path) -> Result<Index> {
    let manifest = folder.manifest(row)?;
    let mut packs = folder.packs()?;
    files::make_dir(head, 0o700)?;
    let mut tree = DirTree::open(head)?;
    tree.create_entries(&manifest, &mut packs, attributes::is_root())?;
    let (mut index, paths) = (Index::default(), manifest.files().map(|(path, ..)| path));
    add_to_index(&mut index, &mut tree, paths, files::parent(head))?;
    tree.sync()?;
    Ok(index)
}

/// Creates the files of a manifest in a new folder, for people to inspect. `folder` must have its chunks.
pub(super) fn create_view(folder: &Folder, manifest: &SnapshotManifest, path: &Path) -> Result<()> {
    files::make_dir(path, 0o700)?;
    DirTree::open(path)?.create_entries(manifest, &mut folder.packs()?, attributes::is_root())
}

/// Records the stats of files that this process has just written. `beside` is a folder of the same file system.
pub(super) fn add_to_index<'a>(
    index: &mut Index,
    tree: &mut DirTree,
    files: impl Iterator<Item = &'a super::path::RelPath>,
    beside: &Path,
) -> Result<()> {
    let mut stats = Vec::new();
    for path in files {
        stats.push((path.clone(), tree.stat(path)?));
    }
    let newest = stats.iter().map(|(_, stat)| tree::ctime(stat)).max().unwrap_or(i64::MIN);
    let settled = wait_for_newer_timestamp(beside, newest)?;
    for (path, stat) in stats {
        let indexed =
            if settled { IndexedStat::non_racy(&stat) } else { IndexedStat::new(&stat, newest) };
        index.stats.insert(path, indexed);
    }
    Ok(())
}

/// Waits until a new file would get a later time than `newest`, so that every later write to the head changes its stat.
/// Returns false if the file system's clock is too coarse for that; the files are then read again by a later scan.
fn wait_for_newer_timestamp(beside: &Path, newest: i64) -> Result<bool> {
    let probe = beside.join("probe.tmp");
    let mut settled = false;
    for _ in 0..SETTLE_TRIES {
        let mut file = files::create_file(&probe)?;
        file.write_all(b"x").map_err(path_error("write", &probe))?;
        let meta = file.metadata().map_err(path_error("stat", &probe))?;
        let now = meta.ctime().saturating_mul(1_000_000_000).saturating_add(meta.ctime_nsec());
        settled = now > newest;
        if settled {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    files::remove_file(&probe)?;
    Ok(settled)
}

/// Creates a snapshot of the head: writes the chunks, the manifest, and then the metadata that names them.
pub(super) fn create_snapshot(
    folder: &Folder,
    meta: &mut Meta,
    name: &SnapshotName,
    now: Timestamp,
) -> Result<Snapshot> {
    let base = folder.scan_base(meta)?;
    let packs = folder.packs()?;
    let mut writer = None;
    let scanned = scan::scan(&folder.head(), &base, |hash, piece| {
        if packs.length(&hash).is_some() {
            return Ok(());
        }
        if writer.is_none() {
            writer = Some(PackWriter::new(&folder.packs_dir())?);
        }
        writer.as_mut().map_or(Ok(()), |writer| writer.add(hash, piece))
    })?;
    let pack = writer.map(PackWriter::finish).transpose()?.flatten();
    if let Some(pack) = pack {
        let size = fs::metadata(&pack).map_err(path_error("stat", &pack))?.len();
        meta.packed = Bytes(packs.size().saturating_add(size));
    }
    let snapshot = Snapshot { name: name.clone(), guid: Guid(files::random()?), created: now };
    let manifest = SnapshotManifest { snapshot: snapshot.clone(), entries: scanned.entries };
    meta.head = Bytes(scanned.used);
    add_snapshot(folder, meta, &manifest)?;
    scanned.index.save(&folder.index_path(), snapshot.guid)?;
    Ok(snapshot)
}

/// Adds a snapshot to the metadata. Its chunks must be stored already.
pub(super) fn add_snapshot(
    folder: &Folder,
    meta: &mut Meta,
    manifest: &SnapshotManifest,
) -> Result<()> {
    let checksum = folder.store_manifest(manifest)?;
    meta.line.push(SnapshotRecord { snapshot: manifest.snapshot.clone(), manifest: checksum });
    folder.save(meta)
}

/// Measures what was written to the head since the newest snapshot.
pub(super) fn written(folder: &Folder, meta: &Meta) -> Result<Written> {
    let base = folder.scan_base(meta)?;
    let compared = scan::compare(&folder.head(), &base)?;
    if let (Some(index), Some(newest)) = (compared.index, meta.newest()) {
        index.save(&folder.index_path(), newest)?;
    }
    Ok(Written { bytes: Bytes(compared.bytes), head: Bytes(compared.used) })
}
