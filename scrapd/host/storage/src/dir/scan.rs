//! Finds what changed in a head since its newest snapshot. Compares the stat of every file, and reads only files that
//! differ. Stores nothing and never changes the head.
//!
//! If the grain writes during a scan, the result is a state that the head never had as a whole: each file has its state
//! at some moment of the scan. The result is exact if the grain is stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::Stat;
use scrap_host_os::clock;

use super::attributes::{self, ExtendedAttributes};
use super::files::Result;
use super::index::{Index, IndexedStat};
use super::manifest::{CHUNK, Hash, ManifestEntry, ManifestEntryKind, max_line_length};
use super::path::RelPath;
use super::tree::{self, DirTree, TreeEntry, TreeEntryKind};

/// Starting point of a scan: the newest snapshot and the stat index.
#[derive(Default)]
pub(super) struct ScanBase {
    pub(super) entries: BTreeMap<RelPath, ManifestEntry>,
    pub(super) index: Index,
}

/// Contents of a head in the form of a snapshot.
pub(super) struct ScannedHead {
    pub(super) entries: BTreeMap<RelPath, ManifestEntry>,
    pub(super) index: Index,
    /// Space that all files take.
    pub(super) used: u64,
}

/// Result of a comparison.
pub(super) struct ScanResult {
    /// Upper bound for the size of a stream; zero if and only if nothing changed.
    pub(super) bytes: u64,
    /// Space that all files take.
    pub(super) used: u64,
    /// The new stat index, if it differs from the old one.
    pub(super) index: Option<Index>,
}

/// Upper bounds for what a stream contains besides its lines and chunks: in total, and per chunk.
const STREAM_OVERHEAD: u64 = 1024;
const CHUNK_OVERHEAD: u64 = 16;

enum EntryComparison {
    Same,
    Changed,
    /// The stat does not prove that the contents are the same, so the file must be read.
    Unsure,
}

/// Selects the attributes that snapshots contain. Owners and some others are compared only if this user can restore
/// them.
#[derive(Clone, Copy)]
pub(super) struct KeptAttributes {
    owners: bool,
}

impl KeptAttributes {
    /// Returns the attributes that this user can restore.
    fn for_current_user() -> Self {
        Self { owners: attributes::is_root() }
    }

    /// Reads the extended attributes of an entry, as far as snapshots contain them.
    pub(super) fn read_extended(
        self,
        folder: &OwnedFd,
        name: &[u8],
    ) -> rustix::io::Result<ExtendedAttributes> {
        attributes::read(folder, name, self.owners)
    }

    fn attributes(self, entry: &ManifestEntry, found: &TreeEntry) -> bool {
        let stat = &found.stat;
        let bits = if self.owners { 0o7777 } else { 0o1777 };
        let owners = !self.owners || (entry.uid == stat.st_uid && entry.gid == stat.st_gid);
        let of_user = |name: &str| attributes::is_kept(name, self.owners);
        let extended = entry.extended.iter().filter(|(name, _)| of_user(name));
        owners
            && entry.mtime == tree::mtime(stat)
            && entry.mode & bits == mode(stat) & bits
            && extended.eq(&found.extended)
    }

    fn compare_entry(
        self,
        found: &TreeEntry,
        entry: &ManifestEntry,
        indexed: Option<&IndexedStat>,
    ) -> EntryComparison {
        let same = |same: bool| if same { EntryComparison::Same } else { EntryComparison::Changed };
        let stat = &found.stat;
        match (&found.kind, &entry.kind) {
            (TreeEntryKind::Dir, ManifestEntryKind::Dir) => same(self.attributes(entry, found)),
            (TreeEntryKind::Fifo, ManifestEntryKind::Fifo)
            | (TreeEntryKind::Socket, ManifestEntryKind::Socket) => {
                // Its time changes with each use, but snapshots do not contain the data in it.
                let entry = ManifestEntry { mtime: tree::mtime(stat), ..entry.clone() };
                same(self.attributes(&entry, found))
            }
            (TreeEntryKind::Symlink(now), ManifestEntryKind::Symlink { target }) => {
                // The mode of a link has no effect and differs between systems.
                let entry = ManifestEntry { mode: mode(stat), ..entry.clone() };
                same(now == target && self.attributes(&entry, found))
            }
            (TreeEntryKind::HardLink(now), ManifestEntryKind::HardLink { to }) => same(now == to),
            (TreeEntryKind::File, ManifestEntryKind::File { size, .. }) => {
                if *size != tree::size(stat) || !self.attributes(entry, found) {
                    EntryComparison::Changed
                } else if indexed.is_some_and(|indexed| indexed.proves_unchanged(stat)) {
                    EntryComparison::Same
                } else {
                    EntryComparison::Unsure
                }
            }
            (
                TreeEntryKind::Dir
                | TreeEntryKind::Symlink(_)
                | TreeEntryKind::HardLink(_)
                | TreeEntryKind::File
                | TreeEntryKind::Fifo
                | TreeEntryKind::Socket,
                ManifestEntryKind::Dir
                | ManifestEntryKind::Symlink { .. }
                | ManifestEntryKind::HardLink { .. }
                | ManifestEntryKind::File { .. }
                | ManifestEntryKind::Fifo
                | ManifestEntryKind::Socket,
            ) => EntryComparison::Changed,
        }
    }
}

#[allow(clippy::unnecessary_cast, reason = "the field has other types on other systems")]
fn mode(stat: &Stat) -> u32 {
    (stat.st_mode as u32) & 0o7777
}

fn entry(stat: &Stat, extended: ExtendedAttributes, kind: ManifestEntryKind) -> ManifestEntry {
    let (uid, gid) = (stat.st_uid, stat.st_gid);
    ManifestEntry { mode: mode(stat), uid, gid, mtime: tree::mtime(stat), extended, kind }
}

/// Returns the time in nanoseconds since 1970, from the clock that file systems use.
fn file_time() -> i64 {
    clock::wall().0.saturating_mul(1_000_000)
}

/// Returns the head in the form of a snapshot. Passes each chunk of the files that may have changed to `store`.
pub(super) fn scan(
    head: &Path,
    base: &ScanBase,
    mut store: impl FnMut(Hash, &[u8]) -> Result<()>,
) -> Result<ScannedHead> {
    let kept = KeptAttributes::for_current_user();
    let began = file_time();
    let mut tree = DirTree::open(head)?;
    let found = tree.walk(kept)?;
    let mut scanned = ScannedHead { entries: BTreeMap::new(), index: Index::default(), used: 0 };
    for (path, mut found) in found {
        first_name_or_file(&mut found.kind, &scanned.entries);
        if matches!(found.kind, TreeEntryKind::File) {
            scanned.used = scanned.used.saturating_add(tree::used(&found.stat));
        }
        let old = base.entries.get(&path);
        let indexed = base.index.stats.get(&path);
        let verdict =
            old.map_or(EntryComparison::Changed, |old| kept.compare_entry(&found, old, indexed));
        if let (EntryComparison::Same, Some(old)) = (&verdict, old) {
            if let Some(indexed) = indexed {
                scanned.index.stats.insert(path.clone(), indexed.clone());
            }
            scanned.entries.insert(path, old.clone());
            continue;
        }
        let kind = match found.kind {
            TreeEntryKind::Dir => ManifestEntryKind::Dir,
            TreeEntryKind::Symlink(target) => ManifestEntryKind::Symlink { target },
            TreeEntryKind::HardLink(to) => ManifestEntryKind::HardLink { to },
            TreeEntryKind::Fifo => ManifestEntryKind::Fifo,
            TreeEntryKind::Socket => ManifestEntryKind::Socket,
            TreeEntryKind::File => {
                let Some((read, indexed)) = read_file(&mut tree, &path, began, &mut store)? else {
                    continue;
                };
                scanned.index.stats.insert(path.clone(), indexed);
                // Keeps the known owner and mode if this user cannot compare them.
                let entry = match old.filter(|old| kept.attributes(old, &found)) {
                    Some(old) => ManifestEntry { kind: read.kind, ..old.clone() },
                    None => ManifestEntry { extended: found.extended, ..read },
                };
                scanned.entries.insert(path, entry);
                continue;
            }
        };
        scanned.entries.insert(path, entry(&found.stat, found.extended, kind));
    }
    remove_dangling_entries(&mut scanned.entries);
    Ok(scanned)
}

/// Turns a hard link into a file if the first name of that file vanished before it was read.
fn first_name_or_file(kind: &mut TreeEntryKind, entries: &BTreeMap<RelPath, ManifestEntry>) {
    if let TreeEntryKind::HardLink(to) = kind
        && !matches!(entries.get(to).map(|first| &first.kind), Some(ManifestEntryKind::File { .. }))
    {
        *kind = TreeEntryKind::File;
    }
}

/// Reads a file in chunks, without its extended attributes. A file that changed meanwhile is marked to be read again
/// next time.
fn read_file(
    tree: &mut DirTree,
    path: &RelPath,
    began: i64,
    store: &mut impl FnMut(Hash, &[u8]) -> Result<()>,
) -> Result<Option<(ManifestEntry, IndexedStat)>> {
    let (mut chunks, mut size) = (Vec::new(), 0_u64);
    let read = tree.read(path, |piece| {
        let hash = Hash::of(piece);
        chunks.push(hash);
        size = size.saturating_add(piece.len() as u64);
        store(hash, piece)
    })?;
    Ok(read.map(|(before, after)| {
        let indexed = IndexedStat::new(&before, began);
        let quiet = IndexedStat::new(&after, began) == indexed && size == tree::size(&before);
        let indexed = if quiet { indexed } else { indexed.into_racy() };
        let kind = ManifestEntryKind::File { size, chunks };
        (entry(&before, ExtendedAttributes::new(), kind), indexed)
    }))
}

/// Removes entries whose folder vanished between the walk and the reading.
fn remove_dangling_entries(entries: &mut BTreeMap<RelPath, ManifestEntry>) {
    let mut removed = BTreeSet::new();
    for path in entries.keys() {
        let lost = path.split().is_some_and(|(dir, _)| {
            let parent = entries.get(&dir).filter(|_| !removed.contains(&dir));
            parent.is_none_or(|parent| parent.kind != ManifestEntryKind::Dir)
        });
        if lost {
            removed.insert(path.clone());
        }
    }
    entries.retain(|path, _| !removed.contains(path));
}

/// Describes what snapshots of a head do not contain.
pub(super) fn left_out(head: &Path) -> Result<Vec<String>> {
    let kept = KeptAttributes::for_current_user();
    let mut tree = DirTree::open(head)?;
    let found = tree.walk(kept)?;
    tree.left_out.sort();
    let special: Vec<&RelPath> = tree.left_out.iter().collect();
    let user = rustix::process::geteuid().as_raw();
    let is_foreign = |found: &TreeEntry| !kept.owners && found.stat.st_uid != user;
    let foreign = found.iter().filter(|(_, found)| is_foreign(found)).map(|(path, _)| path);
    let foreign: Vec<&RelPath> = foreign.collect();
    let described = [("the special file", special), ("the owner of the file", foreign)];
    let describe = |(what, paths): (&str, Vec<&RelPath>)| match paths.as_slice() {
        [] => None,
        [only] => Some(format!("{what} `{only}`")),
        [first, more @ ..] => Some(format!("{what} `{first}` and {} more", more.len())),
    };
    Ok(described.into_iter().filter_map(describe).collect())
}

/// Compares the head with the newest snapshot. Reads only files whose stat does not show whether they changed.
pub(super) fn compare(head: &Path, base: &ScanBase) -> Result<ScanResult> {
    let kept = KeptAttributes::for_current_user();
    let began = file_time();
    let mut tree = DirTree::open(head)?;
    let found = tree.walk(kept)?;
    let old = &base.entries;
    let mut compared = ScanResult { bytes: 0, used: 0, index: None };
    let mut index = Index::default();
    for (path, present) in &found {
        let (size, used) = match present.kind {
            TreeEntryKind::File => (tree::size(&present.stat), tree::used(&present.stat)),
            TreeEntryKind::Dir
            | TreeEntryKind::Symlink(_)
            | TreeEntryKind::HardLink(_)
            | TreeEntryKind::Fifo
            | TreeEntryKind::Socket => (0, 0),
        };
        compared.used = compared.used.saturating_add(used);
        let indexed = base.index.stats.get(path);
        let verdict = old
            .get(path)
            .map_or(EntryComparison::Changed, |entry| kept.compare_entry(present, entry, indexed));
        let same = match (verdict, old.get(path)) {
            (EntryComparison::Same, _) => {
                index.stats.extend(indexed.map(|indexed| (path.clone(), indexed.clone())));
                true
            }
            (EntryComparison::Unsure, Some(entry)) => {
                let read = read_file(&mut tree, path, began, &mut |_, _| Ok(()))?;
                let same = read.as_ref().is_some_and(|(read, _)| read.kind == entry.kind);
                index
                    .stats
                    .extend(read.filter(|_| same).map(|(_, indexed)| (path.clone(), indexed)));
                same
            }
            (EntryComparison::Changed | EntryComparison::Unsure, _) => {
                // Without a snapshot, a head that contains nothing counts as unchanged.
                old.is_empty() && *path == RelPath::ROOT
            }
        };
        if !same {
            compared.bytes = compared.bytes.saturating_add(max_entry_length(path, present, size));
        }
    }
    let removed = old.keys().filter(|path| !found.contains_key(*path));
    let removed = removed.map(RelPath::text_length).fold(0, u64::saturating_add);
    compared.bytes = compared.bytes.saturating_add(removed);
    if compared.bytes > 0 {
        compared.bytes = compared.bytes.saturating_add(STREAM_OVERHEAD);
    }
    compared.index = (index != base.index).then_some(index);
    Ok(compared)
}

fn max_entry_length(path: &RelPath, found: &TreeEntry, size: u64) -> u64 {
    let target = match &found.kind {
        TreeEntryKind::Symlink(target) => target.len() as u64,
        TreeEntryKind::HardLink(to) => to.text_length(),
        TreeEntryKind::Dir | TreeEntryKind::File | TreeEntryKind::Fifo | TreeEntryKind::Socket => 0,
    };
    let lengths = found.extended.iter().map(|(name, value)| (name.len() + value.len() + 8) as u64);
    let texts = lengths.fold(target, u64::saturating_add);
    let frames = size.div_ceil(CHUNK).saturating_mul(CHUNK_OVERHEAD);
    size.saturating_add(frames).saturating_add(max_line_length(path, size, texts))
}
