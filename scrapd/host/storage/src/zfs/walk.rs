//! Reads trees of files through folder descriptors only. No step follows a symbolic link, so files of a grain cannot
//! lead out of its tree. Lists paths and compares them between two trees; changes nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, open, openat, readlinkat, statat};
use rustix::io::Errno;
use scrap_host_os::sys::files::IS_SYMLINK;

use super::{Result, path_error};
use crate::datasets::Cause;

pub(super) const FOLDER: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
const PIECE: usize = 128 << 10;

/// Path below the root, as raw bytes. The root itself is empty.
pub(super) type RelativePath = Vec<u8>;

/// The tree below one folder.
pub(super) struct MountedTree {
    path: PathBuf,
    pub(super) root: OwnedFd,
    /// The folder that was used last, kept open.
    last: Option<(RelativePath, OwnedFd)>,
}

/// The reason for a call of a [`Visitor`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// An entry was found. The contents of a folder follow later.
    Found,
    /// All contents of this folder were visited.
    FolderDone,
}

/// Whether the contents of a folder that was found are visited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Descend {
    Yes,
    No,
}

/// See [`MountedTree::visit`].
pub(super) type Visitor<'a> =
    dyn FnMut(&mut MountedTree, Step, &RelativePath, &Stat) -> Result<Descend> + 'a;

/// Splits a path into its folder and its name there.
pub(super) fn split(rel: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = rel.rsplitn(2, |byte| *byte == b'/');
    let name = parts.next().unwrap_or_default();
    (parts.next().unwrap_or_default(), name)
}

pub(super) fn kind(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

impl MountedTree {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let root = open(path, FOLDER, Mode::empty()).map_err(path_error("open", path))?;
        Ok(Self { path: path.to_owned(), root, last: None })
    }

    pub(super) fn failed(&self, call: &str, rel: &[u8]) -> impl FnOnce(Errno) -> Cause + use<> {
        let path = self.path.join(String::from_utf8_lossy(rel).as_ref());
        let call = call.to_owned();
        move |error| path_error(&call, &path)(error)
    }

    /// Opens a folder component by component, from the root down.
    pub(super) fn dir(&self, rel: &[u8]) -> rustix::io::Result<OwnedFd> {
        let mut dir = openat(&self.root, c".", FOLDER, Mode::empty())?;
        for part in rel.split(|byte| *byte == b'/').filter(|part| !part.is_empty()) {
            dir = openat(&dir, part, FOLDER, Mode::empty())?;
        }
        Ok(dir)
    }

    /// Passes the parent folder of a path, and the name in it, to `call`.
    pub(super) fn with_parent<T>(
        &mut self,
        rel: &[u8],
        call: impl FnOnce(&OwnedFd, &[u8]) -> rustix::io::Result<T>,
    ) -> rustix::io::Result<T> {
        if rel.is_empty() {
            return call(&self.root, b".");
        }
        let (parent, name) = split(rel);
        let dir = match self.last.take() {
            Some((path, dir)) if path == parent => dir,
            Some(_) | None => self.dir(parent)?,
        };
        let result = call(&dir, name);
        self.last = Some((parent.to_vec(), dir));
        result
    }

    /// Returns the state of a path, or `None` if it does not exist.
    pub(super) fn stat(&mut self, rel: &[u8]) -> Result<Option<Stat>> {
        match self.with_parent(rel, |dir, name| statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)) {
            Ok(stat) => Ok(Some(stat)),
            Err(Errno::NOENT | Errno::NOTDIR | IS_SYMLINK) => Ok(None),
            Err(error) => Err(self.failed("stat", rel)(error)),
        }
    }

    /// Lists everything in the tree, including the root. See [`Self::visit`].
    pub(super) fn walk(&mut self) -> Result<BTreeMap<RelativePath, Stat>> {
        let mut all = BTreeMap::new();
        self.visit(&mut |_, step, path, stat| {
            if step == Step::Found {
                all.insert(path.clone(), *stat);
            }
            Ok(Descend::Yes)
        })?;
        Ok(all)
    }

    /// Calls `visitor` for everything in the tree, including the root. The visitor may remove the entry that it gets.
    /// Skips entries that vanish meanwhile, and everything below the mountpoints of other datasets. Keeps only the
    /// paths of unfinished folders in memory.
    pub(super) fn visit(&mut self, visitor: &mut Visitor<'_>) -> Result<()> {
        let root = statat(&self.root, c".", AtFlags::empty()).map_err(self.failed("stat", b""))?;
        let mut todo = Vec::new();
        if visitor(self, Step::Found, &RelativePath::new(), &root)? == Descend::Yes {
            todo.push((Step::Found, RelativePath::new(), root));
        }
        while let Some((step, folder, stat)) = todo.pop() {
            if step == Step::FolderDone {
                visitor(self, step, &folder, &stat)?;
                continue;
            }
            let dir = match self.dir(&folder) {
                Ok(dir) => dir,
                Err(Errno::NOENT | Errno::NOTDIR | IS_SYMLINK) => continue,
                Err(error) => return Err(self.failed("open", &folder)(error)),
            };
            todo.push((Step::FolderDone, folder.clone(), stat));
            for entry in Dir::read_from(&dir).map_err(self.failed("list", &folder))? {
                let entry = entry.map_err(self.failed("list", &folder))?;
                let name = entry.file_name().to_bytes();
                if name == b"." || name == b".." || (folder.is_empty() && name == b".zfs") {
                    continue;
                }
                let mut child = folder.clone();
                if !child.is_empty() {
                    child.push(b'/');
                }
                child.extend(name);
                let stat = match statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW) {
                    Ok(stat) => stat,
                    Err(Errno::NOENT) => continue,
                    Err(error) => return Err(self.failed("stat", &child)(error)),
                };
                let descend = visitor(self, Step::Found, &child, &stat)? == Descend::Yes;
                if descend && kind(&stat) == FileType::Directory && stat.st_dev == root.st_dev {
                    todo.push((Step::Found, child, stat));
                }
            }
        }
        Ok(())
    }

    pub(super) fn link(&mut self, rel: &[u8]) -> Result<Vec<u8>> {
        let read = self.with_parent(rel, |dir, name| readlinkat(dir, name, Vec::new()));
        read.map(|target| target.into_bytes()).map_err(self.failed("read", rel))
    }

    pub(super) fn file(&mut self, rel: &[u8]) -> Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = self.with_parent(rel, |dir, name| openat(dir, name, flags, Mode::empty()));
        file.map(File::from).map_err(self.failed("open", rel))
    }

    /// Reads the next piece of a file; empty at its end.
    pub(super) fn read_piece(
        &self,
        rel: &[u8],
        file: &mut File,
        piece: &mut Vec<u8>,
    ) -> Result<()> {
        piece.clear();
        let path = self.path.join(String::from_utf8_lossy(rel).as_ref());
        let read = file.take(PIECE as u64).read_to_end(piece);
        read.map(|_| ()).map_err(path_error("read", &path))
    }
}

/// Time in seconds since 1970. A later change may not be visible in a file's times, because some file systems store
/// only whole seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct MtimeCutoff(i64);

impl MtimeCutoff {
    /// Returns the cutoff for a snapshot that was taken at this time.
    pub(super) fn of(taken: i64) -> Self {
        Self(taken.saturating_sub(2))
    }
}

/// Returns true if a file is certainly unchanged since a snapshot: the same inode with the same times, from before the
/// cutoff.
#[allow(clippy::unnecessary_cast, reason = "the fields have other types on other systems")]
pub(super) fn is_unchanged(old: &Stat, new: &Stat, cutoff: MtimeCutoff) -> bool {
    (new.st_ctime as i64) < cutoff.0
        && old.st_ino == new.st_ino
        && (old.st_ctime, old.st_ctime_nsec as i64) == (new.st_ctime, new.st_ctime_nsec as i64)
        && has_same_stat(old, new)
}

/// Returns true if both have the same mode, owner, modification time, size and device number.
#[allow(clippy::unnecessary_cast, reason = "the fields have other types on other systems")]
pub(super) fn has_same_stat(old: &Stat, new: &Stat) -> bool {
    let size = |stat: &Stat| match kind(stat) {
        FileType::RegularFile | FileType::Symlink => stat.st_size,
        _ => 0,
    };
    old.st_mode == new.st_mode
        && (old.st_uid, old.st_gid) == (new.st_uid, new.st_gid)
        && (old.st_mtime, old.st_mtime_nsec as i64) == (new.st_mtime, new.st_mtime_nsec as i64)
        && size(old) == size(new)
        && old.st_rdev == new.st_rdev
}

/// Returns true if a path is the same in both trees. Compares the contents if the stats are not sufficient.
pub(super) fn is_same_entry(
    rel: &[u8],
    (old_tree, old): (&mut MountedTree, &Stat),
    (new_tree, new): (&mut MountedTree, &Stat),
    cutoff: MtimeCutoff,
) -> Result<bool> {
    if is_unchanged(old, new, cutoff) {
        return Ok(true);
    }
    if !has_same_stat(old, new) {
        return Ok(false);
    }
    match kind(old) {
        FileType::RegularFile => {
            let (mut a, mut b) = (old_tree.file(rel)?, new_tree.file(rel)?);
            let (mut left, mut right) = (Vec::new(), Vec::new());
            loop {
                old_tree.read_piece(rel, &mut a, &mut left)?;
                new_tree.read_piece(rel, &mut b, &mut right)?;
                if left != right {
                    return Ok(false);
                }
                if left.is_empty() {
                    return Ok(true);
                }
            }
        }
        FileType::Symlink => Ok(old_tree.link(rel)? == new_tree.link(rel)?),
        _ => Ok(true),
    }
}
