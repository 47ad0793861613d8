//! Changes a tree from one snapshot to another one. Writes only what differs: of a large file, only the changed chunks.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;

use rustix::fs::{AtFlags, Mode, OFlags, chmodat, fsync, openat, unlinkat};

use super::{DirTree, read_chunk};
use crate::dir::attributes;
use crate::dir::files::{Result, path_error};
use crate::dir::manifest::{
    CHUNK, ManifestEntry, ManifestEntryKind, SnapshotManifest, chunk_length,
};
use crate::dir::pack::Packs;
use crate::dir::path::RelPath;

/// Largest number of files and folders that are written to stable storage one by one. This does not wait for the writes
/// of other programs, as a sync of the whole file system does.
const SYNCED_ONE_BY_ONE_MAX: usize = 64;

/// The paths that differ between two snapshots.
#[derive(Default)]
struct Changes<'a> {
    /// Entries to remove.
    removed: BTreeSet<&'a RelPath>,
    /// Entries to create, after those with the same path were removed.
    created: BTreeSet<&'a RelPath>,
    /// Entries that stay, with other contents or attributes.
    changed: BTreeSet<&'a RelPath>,
}

impl<'a> Changes<'a> {
    fn between(old: &'a SnapshotManifest, new: &'a SnapshotManifest) -> Self {
        let mut changes = Self::default();
        for (rel, entry) in &new.entries {
            match old.entries.get(rel) {
                Some(before) if can_stay(before, entry, &changes.created) => {
                    if before != entry {
                        changes.changed.insert(rel);
                    }
                }
                Some(_) => {
                    changes.removed.insert(rel);
                    changes.created.insert(rel);
                }
                None => {
                    changes.created.insert(rel);
                }
            }
        }
        changes.removed.extend(old.entries.keys().filter(|rel| !new.entries.contains_key(*rel)));
        changes
    }

    /// Returns all folders in which an entry is created or removed or whose attributes change, and the folders above
    /// them.
    fn folders(&self, new: &SnapshotManifest) -> BTreeSet<RelPath> {
        let mut folders = BTreeSet::new();
        for rel in self.removed.iter().chain(&self.created).chain(&self.changed) {
            let mut next = match is_folder(new, rel) {
                true => Some((*rel).clone()),
                false => rel.split().map(|(parent, _)| parent),
            };
            while let Some(folder) = next {
                next = folder.split().map(|(parent, _)| parent);
                if !folders.insert(folder) {
                    break;
                }
            }
        }
        folders
    }
}

fn is_folder(manifest: &SnapshotManifest, rel: &RelPath) -> bool {
    manifest.entries.get(rel).is_some_and(|entry| entry.kind == ManifestEntryKind::Dir)
}

fn is_file(manifest: &SnapshotManifest, rel: &RelPath) -> bool {
    let entry = manifest.entries.get(rel);
    entry.is_some_and(|entry| matches!(entry.kind, ManifestEntryKind::File { .. }))
}

/// Returns whether an entry can be changed in place. `created` contains the entries before it that are created again.
fn can_stay(before: &ManifestEntry, entry: &ManifestEntry, created: &BTreeSet<&RelPath>) -> bool {
    match (&before.kind, &entry.kind) {
        // A link to a file that is created again would keep the old file.
        (ManifestEntryKind::HardLink { to: was }, ManifestEntryKind::HardLink { to }) => {
            was == to && !created.contains(to)
        }
        (ManifestEntryKind::Dir, ManifestEntryKind::Dir)
        | (ManifestEntryKind::File { .. }, ManifestEntryKind::File { .. }) => true,
        // All others are small, and are created again if anything has changed.
        _ => before == entry,
    }
}

impl DirTree {
    /// Changes the tree, which must contain exactly the snapshot `old`, to `new`, and puts it on stable storage. No other
    /// program may use it. If this fails, the tree contains neither of them. Returns the files that were written.
    pub(in crate::dir) fn update_entries(
        &mut self,
        old: &SnapshotManifest,
        new: &SnapshotManifest,
        packs: &mut Packs,
        owners: bool,
    ) -> Result<Vec<RelPath>> {
        let changes = Changes::between(old, new);
        let folders = changes.folders(new);
        // Parents come first.
        for rel in folders.iter().filter(|rel| is_folder(old, rel)) {
            self.make_changeable(rel)?;
        }
        // Contents are removed before their folder.
        for rel in changes.removed.iter().rev() {
            let flags = if is_folder(old, rel) { AtFlags::REMOVEDIR } else { AtFlags::empty() };
            let removed = self.with_parent(rel, |dir, name| unlinkat(dir, name, flags));
            removed.map_err(self.failed("remove", rel))?;
        }
        self.last = None;
        let mut written = Vec::new();
        for (rel, entry) in &new.entries {
            if changes.created.contains(rel) {
                self.create_entry(rel, entry, packs)?;
            } else if let Some(before) = old.entries.get(rel).filter(|before| *before != entry) {
                self.remove_attributes(rel, before, entry, owners)?;
                self.change_contents(rel, before, entry, packs)?;
            } else {
                continue;
            }
            // Hard links have the attributes of their file, and those of folders are set below.
            if !matches!(entry.kind, ManifestEntryKind::Dir | ManifestEntryKind::HardLink { .. }) {
                self.set_attributes(rel, entry, owners)?;
            }
            if is_file(new, rel) {
                written.push(rel.clone());
            }
        }
        // As in `create_entries`, folders come last, and children before parents.
        for rel in folders.iter().rev() {
            if let Some(entry) = new.entries.get(rel).filter(|_| is_folder(new, rel)) {
                self.last = None;
                self.set_attributes(rel, entry, owners)?;
            }
        }
        self.last = None;
        let only_files = changes.created.iter().all(|rel| is_file(new, rel));
        let is_small = written.len().saturating_add(folders.len()) <= SYNCED_ONE_BY_ONE_MAX;
        let folders = folders.iter().filter(|rel| is_folder(new, rel));
        if !(only_files && is_small && self.sync_entries(&written, folders)?) {
            self.sync()?;
        }
        Ok(written)
    }

    /// Puts these files and folders on stable storage. Returns false if this user may not read one of them.
    fn sync_entries<'a>(
        &mut self,
        files: &[RelPath],
        folders: impl Iterator<Item = &'a RelPath>,
    ) -> Result<bool> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        for rel in files {
            let file = self.with_parent(rel, |dir, name| openat(dir, name, flags, Mode::empty()));
            let Ok(file) = file else { return Ok(false) };
            fsync(file).map_err(self.failed("sync", rel))?;
        }
        for rel in folders {
            let Ok(folder) = self.dir(rel) else { return Ok(false) };
            fsync(folder).map_err(self.failed("sync", rel))?;
        }
        Ok(true)
    }

    /// Permits changes in a folder, from which the grain may have removed its own permissions.
    fn make_changeable(&mut self, rel: &RelPath) -> Result<()> {
        self.set_mode(rel, Mode::RWXU)?;
        attributes::remove_access_lists(&self.dir(rel).map_err(self.failed("open", rel))?);
        Ok(())
    }

    /// Sets the mode of a file or folder, which must not be a link.
    fn set_mode(&mut self, rel: &RelPath, mode: Mode) -> Result<()> {
        let set = self.with_parent(rel, |dir, name| chmodat(dir, name, mode, AtFlags::empty()));
        set.map_err(self.failed("set the mode of", rel))
    }

    /// Removes the extended attributes that an entry does not have any more. Permits changes of a file.
    fn remove_attributes(
        &mut self,
        rel: &RelPath,
        old: &ManifestEntry,
        entry: &ManifestEntry,
        owners: bool,
    ) -> Result<()> {
        if matches!(entry.kind, ManifestEntryKind::File { .. }) {
            self.set_mode(rel, Mode::RUSR | Mode::WUSR)?;
        }
        let removed = self.with_parent(rel, |dir, name| {
            attributes::remove(dir, name, &old.extended, &entry.extended, owners)
        });
        removed.map_err(self.failed("remove the attributes of", rel))
    }

    /// Writes the chunks of a file that differ from those before.
    fn change_contents(
        &mut self,
        rel: &RelPath,
        old: &ManifestEntry,
        entry: &ManifestEntry,
        packs: &mut Packs,
    ) -> Result<()> {
        let (
            ManifestEntryKind::File { size: old_size, chunks: before },
            ManifestEntryKind::File { size, chunks },
        ) = (&old.kind, &entry.kind)
        else {
            return Ok(());
        };
        if (old_size, before) == (size, chunks) {
            return Ok(());
        }
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = self.with_parent(rel, |dir, name| openat(dir, name, flags, Mode::empty()));
        let file = File::from(file.map_err(self.failed("open", rel))?);
        let path = self.path.join(rel.to_string());
        for (number, hash) in chunks.iter().enumerate() {
            if before.get(number) == Some(hash) {
                continue;
            }
            let chunk = read_chunk(packs, hash, chunk_length(*size, number), &path)?;
            // The file has a hole after its old end, which contains zeros.
            let is_in_hole = number >= before.len() && chunk.iter().all(|byte| *byte == 0);
            if !is_in_hole {
                let at = CHUNK.saturating_mul(number as u64);
                file.write_all_at(&chunk, at).map_err(path_error("write", &path))?;
            }
        }
        file.set_len(*size).map_err(path_error("set the length of", &path))
    }
}
