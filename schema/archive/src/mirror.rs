//! Makes a tree equal to another one, and sends only what differs. The receiver writes an index of its copy
//! ([`write_index`]). The sender compares it with the original, and packs the changes ([`Original::pack`]), which
//! [`unpack_changes`] applies.
//!
//! **Invariant:** both sides visit paths in the same order, so neither holds a whole tree in memory.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufWriter, ErrorKind, Read, Write};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, openat, readlinkat, statat, unlinkat};

use crate::read::read_entries;
use crate::target::{Existing, Target};
use crate::{
    ArchiveError, ArchiveLimits, Destination, Packer, Packing, invalid, open_folder, walk,
};

/// A file or directory with the path of its copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Original {
    /// Its path on this machine, without links.
    pub path: PathBuf,
    /// The relative path of the copy.
    pub name: PathBuf,
    /// Paths below `name` that have another original. They are neither sent nor removed.
    pub except: Vec<PathBuf>,
}

/// The extent of a tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extent {
    /// Number of entries, including the tree itself.
    pub entries: u64,
    /// Size of the files, without holes.
    pub bytes: u64,
    /// The highest id of a user or group.
    pub highest_id: u32,
    /// Whether it has more than ordinary files and directories of this user.
    pub is_special: bool,
}

/// An entry of a tree.
struct Entry<'a> {
    parent: &'a File,
    name: &'a OsStr,
    path: &'a Path,
    stat: Stat,
    /// The entry itself, if it is a directory.
    folder: Option<&'a File>,
}

impl Entry<'_> {
    fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }

    /// Returns what an index states about the entry. It begins with `d` for a directory.
    fn stamp(&self) -> String {
        let Stat { st_mode, st_size, st_uid, st_gid, st_mtime, st_mtime_nsec, .. } = self.stat;
        let (kind, mode, size) = match self.kind() {
            FileType::Directory => ('d', st_mode, 0),
            FileType::Symlink => ('l', 0, st_size),
            _ => ('f', st_mode, st_size),
        };
        format!("{kind}{mode:o} {size} {st_uid}:{st_gid} {st_mtime}.{st_mtime_nsec}")
    }

    /// Returns whether a copy with this stamp is equal. Its file system may store only whole seconds.
    fn matches(&self, stamp: &[u8]) -> bool {
        let own = self.stamp();
        let seconds = own.rsplit_once('.').map(|it| it.0.as_bytes());
        stamp == own.as_bytes() || stamp.strip_suffix(b".0") == seconds
    }
}

/// Visits an entry of `parent` as `path`, and all below it. Skips the entries that disappear meanwhile.
fn visit_tree(
    (parent, name): (&File, &OsStr),
    path: &Path,
    except: &[PathBuf],
    mut visit: impl FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut step = |parent: &File, name: &OsStr, path: &Path| {
        let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let is_folder = FileType::from_raw_mode(stat.st_mode).is_dir();
        let folder = is_folder.then(|| open_folder(parent, name)).transpose()?;
        visit(&Entry { parent, name, path, stat, folder: folder.as_ref() }).map(|()| folder)
    };
    let Some(folder) = step(parent, name, path)? else { return Ok(()) };
    walk(&folder, path, |parent, name, path| match except.iter().any(|it| it == path) {
        true => Ok(None),
        false => unless_missing(step(parent, name, path)),
    })
}

pub(crate) fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(it) })
}

/// Writes the index of an entry and of all below it: a stamp and a relative path for each, both ended by a zero byte.
/// The index of a missing entry is empty.
///
/// # Errors
/// Returns the error of the file system or of `out`.
pub fn write_index(parent: &File, name: &OsStr, out: impl Write) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(64 << 10, out);
    unless_missing(visit_tree((parent, name), Path::new(""), &[], |it| {
        out.write_all(&[it.stamp().as_bytes(), it.path.as_os_str().as_bytes(), b""].join(&0))
    }))?;
    out.flush()
}

/// Returns the paths in an index.
pub fn indexed_paths(index: impl BufRead) -> impl Iterator<Item = io::Result<PathBuf>> {
    index.split(0).skip(1).step_by(2).map(|it| Ok(OsString::from_vec(it?).into()))
}

/// Removes an entry with all below it. Follows no link.
///
/// # Errors
/// Returns the error of the file system.
pub fn remove_tree(parent: &File, name: &OsStr) -> io::Result<()> {
    let mut open: Vec<(PathBuf, File, OsString)> = Vec::new();
    let remove = |(_, parent, name)| unlinkat(parent, name, AtFlags::REMOVEDIR);
    visit_tree((parent, name), Path::new(name), &[], |entry| {
        while let Some(emptied) = open.pop_if(|(path, ..)| !entry.path.starts_with(path)) {
            remove(emptied)?;
        }
        match entry.folder {
            Some(_) => open.push((entry.path.into(), entry.parent.try_clone()?, entry.name.into())),
            None => unlinkat(entry.parent, entry.name, AtFlags::empty())?,
        }
        Ok(())
    })?;
    Ok(open.into_iter().rev().try_for_each(remove)?)
}

impl Original {
    /// Visits the entries that an archive can contain.
    fn visit(&self, mut visit: impl FnMut(&Entry<'_>) -> io::Result<()>) -> io::Result<()> {
        use FileType::{Directory, Fifo, RegularFile, Symlink};
        let (parent, name) = match self.path.parent().zip(self.path.file_name()) {
            Some(file) if !self.path.is_dir() => file,
            _ => (self.path.as_path(), OsStr::new(".")),
        };
        visit_tree((&File::open(parent)?, name), &self.name, &self.except, |it| match it.kind() {
            RegularFile | Directory | Symlink | Fifo => visit(it),
            _ => Ok(()),
        })
    }

    /// Returns its extent.
    ///
    /// # Errors
    /// Returns an error with the path of an entry that this user cannot read.
    pub fn measure(&self) -> io::Result<Extent> {
        let (mut extent, user) = (Extent::default(), rustix::process::geteuid());
        self.visit(|entry| {
            let Stat { st_mode, st_size, st_uid, st_gid, st_nlink, .. } = entry.stat;
            if entry.kind().is_file() {
                let size = st_size.unsigned_abs();
                let is_dense = crate::sparse::is_dense(size, entry.stat.st_blocks as u64);
                let bytes = match is_dense && user.is_root() {
                    true => size,
                    false => crate::pack::stored_size(entry.parent, entry.name)?,
                };
                extent.bytes += bytes / st_nlink.max(1) as u64;
            }
            let is_ordinary = entry.folder.is_some() || entry.kind().is_file() && st_nlink == 1;
            extent.entries += 1;
            extent.highest_id = extent.highest_id.max(st_uid).max(st_gid);
            extent.is_special |= !is_ordinary || st_mode & 0o7000 != 0 || st_uid != user.as_raw();
            Ok(())
        })?;
        Ok(extent)
    }

    /// Writes what a reader of the tree depends on: names, content and the permissions to read. The result is the same
    /// for each clone of a repository. Each entry counts as at least 4 KiB.
    ///
    /// # Errors
    /// Returns an error if the tree exceeds `limit` bytes or cannot be read, or the error of `out`.
    pub fn write_content(&self, mut limit: u64, mut out: impl Write) -> io::Result<()> {
        self.visit(|entry| {
            let left = limit.checked_sub(entry.stat.st_size.unsigned_abs().max(4 << 10));
            left.map(|it| limit = it).ok_or_else(|| ErrorKind::FileTooLarge.into())
        })?;
        self.visit(|entry @ Entry { parent, name, path, stat, .. }| {
            let owner = if stat.st_mode & 0o4 == 0 { [stat.st_uid, stat.st_gid] } else { [0; 2] };
            out.write_all(path.as_os_str().as_bytes())?;
            write!(out, "\0{:o} {owner:?} ", stat.st_mode & !0o2222)?;
            if entry.kind().is_symlink() {
                out.write_all(readlinkat(parent, *name, [])?.as_bytes_with_nul())?;
            } else if entry.kind().is_file() {
                let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
                writeln!(out, "{}", stat.st_size)?;
                io::copy(&mut File::from(openat(parent, *name, flags, Mode::empty())?), &mut out)?;
            }
            Ok(())
        })
    }

    /// Packs what differs from the copy with this index. A file can change and keep its size and its modification
    /// time, so the entries whose change time is at least `since` seconds are packed, too. Returns the number of
    /// differences from the index.
    ///
    /// # Errors
    /// Returns an error if the index is malformed or a file cannot be read, or the error of `out`.
    pub fn pack(&self, index: impl BufRead, since: i64, out: impl Write) -> io::Result<u64> {
        let mut changes = Changes {
            original: self,
            index,
            next: None,
            archive: Packer::new(out, Some(&Some), Packing::Mirror),
            folders: Vec::new(),
            count: 0,
        };
        changes.advance()?;
        self.visit(|entry| changes.compare(entry, since))?;
        while changes.next.is_some() {
            changes.remove_next()?;
        }
        changes.archive.finish().map(|()| changes.count)
    }
}

/// A comparison in progress.
struct Changes<'a, R, W: Write> {
    original: &'a Original,
    index: R,
    /// The next entry of the index: its path and its stamp.
    next: Option<(PathBuf, Vec<u8>)>,
    archive: Packer<'a, W>,
    /// The unchanged directories above the present entry. A change in one has to restore its modification time.
    folders: Vec<(PathBuf, File)>,
    count: u64,
}

impl<R: BufRead, W: Write> Changes<'_, R, W> {
    /// Reads the next entry of the index, and returns the previous one.
    fn advance(&mut self) -> io::Result<Option<(PathBuf, Vec<u8>)>> {
        let previous = self.next.take();
        while self.next.is_none() && !self.index.fill_buf()?.is_empty() {
            let mut fields = (&mut self.index).split(0);
            let mut field = || fields.next().ok_or_else(|| invalid("the index is incomplete"))?;
            let (stamp, path) = (field()?, self.original.name.join(OsString::from_vec(field()?)));
            let is_own = !self.original.except.iter().any(|it| path.starts_with(it));
            self.next = is_own.then_some((path, stamp));
        }
        Ok(previous)
    }

    fn compare(&mut self, entry: &Entry<'_>, since: i64) -> io::Result<()> {
        let is_gone = |(path, stamp): &(PathBuf, Vec<u8>)| {
            path.as_path() < entry.path
                || path == entry.path && stamp.starts_with(b"d") && entry.folder.is_none()
        };
        while self.next.as_ref().is_some_and(is_gone) {
            self.remove_next()?;
        }
        let is_listed = self.next.as_ref().is_some_and(|(path, _)| path == entry.path);
        let listed = if is_listed { self.advance()? } else { None };
        let differs = listed.is_none_or(|(_, stamp)| !entry.matches(&stamp));
        self.count += u64::from(differs);
        if !differs && (entry.stat.st_ctime as i64) < since {
            if let Some(folder) = entry.folder {
                self.folders.retain(|(path, _)| entry.path.starts_with(path));
                self.folders.push((entry.path.to_owned(), folder.try_clone()?));
                return Ok(());
            }
            // Further names are linked again, because their file can have been replaced.
            let file = (entry.stat.st_dev as u64, entry.stat.st_ino as u64);
            if entry.stat.st_nlink == 1 || self.archive.first_name(file, entry.path) == entry.path {
                return Ok(());
            }
        }
        self.add_folders_above(entry.path)?;
        self.archive.add_entry(entry.parent, entry.name, entry.path).map(drop)
    }

    fn add_folders_above(&mut self, path: &Path) -> io::Result<()> {
        let mut above = self.folders.drain(..).filter(|(folder, _)| path.starts_with(folder));
        above.try_for_each(|(path, folder)| self.archive.add_file(&folder, &path))
    }

    fn remove_next(&mut self) -> io::Result<()> {
        let Some((path, _)) = self.advance()? else { return Ok(()) };
        if self.original.except.iter().any(|it| it.starts_with(&path)) {
            return Ok(());
        }
        while self.next.as_ref().is_some_and(|(next, _)| next.starts_with(&path)) {
            self.advance()?;
        }
        self.count += 1;
        self.add_folders_above(&path)?;
        self.archive.add_removal(&path)
    }
}

/// Applies the archive of [`Original::pack`] to a directory. Returns a warning if attributes are lost.
///
/// # Errors
/// Returns an error if the archive is invalid, or if the file system fails. The changes before the error stay.
pub fn unpack_changes(input: impl Read, folder: File) -> Result<Option<String>, ArchiveError> {
    let mut target = Target::new(folder, Destination::Mirror, Existing::Replace);
    read_entries(input, ArchiveLimits::NONE, |item, data| {
        target.finish_folders(Some(&item.path))?;
        match item.is_removal {
            true => target.remove(&item.path),
            false => target.write(item, data).map(drop),
        }
    })?;
    target.finish()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
