//! Reads and creates the tree of a head, through folder descriptors only. No step follows a symbolic link, so a grain
//! that changes its tree meanwhile cannot redirect an access to a path outside it. Compares nothing.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, Dir, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_OMIT, Uid,
    chmodat, chownat, linkat, mkdirat, open, openat, readlinkat, statat, symlinkat, utimensat,
};
use rustix::io::Errno;
use scrap_host_os::sys::{self, files};

use super::attributes::{self, ExtendedAttributes};
use super::files::{Result, damaged_file, io_error, path_error};
use super::manifest::{
    CHUNK, Hash, ManifestEntry, ManifestEntryKind, SnapshotManifest, chunk_length,
};
use super::pack::Packs;
use super::path::{self, RelPath};
use super::scan::KeptAttributes;

mod update;

/// An entry that a walk found.
pub(super) struct TreeEntry {
    pub(super) stat: Stat,
    pub(super) extended: ExtendedAttributes,
    pub(super) kind: TreeEntryKind,
}

/// Type of an entry, without its contents.
pub(super) enum TreeEntryKind {
    Dir,
    File,
    /// The target, escaped as in a manifest.
    Symlink(String),
    /// Another name of a file whose first name sorts before this one.
    HardLink(RelPath),
    Fifo,
    Socket,
}

/// Returns the time at which the contents last changed, in nanoseconds.
#[allow(clippy::unnecessary_cast, reason = "the fields have other types on other systems")]
pub(super) fn mtime(stat: &Stat) -> i64 {
    (stat.st_mtime as i64).saturating_mul(1_000_000_000).saturating_add(stat.st_mtime_nsec as i64)
}

/// Returns the time at which anything last changed, in nanoseconds. Only the system sets it.
#[allow(clippy::unnecessary_cast, reason = "the fields have other types on other systems")]
pub(super) fn ctime(stat: &Stat) -> i64 {
    (stat.st_ctime as i64).saturating_mul(1_000_000_000).saturating_add(stat.st_ctime_nsec as i64)
}

/// Returns the size of a file in bytes.
pub(super) fn size(stat: &Stat) -> u64 {
    u64::try_from(stat.st_size).unwrap_or(0)
}

/// Returns the space that a file takes, without its holes and without the unused end of its last block.
#[allow(clippy::unnecessary_cast, reason = "the field has other types on other systems")]
pub(super) fn used(stat: &Stat) -> u64 {
    size(stat).min((stat.st_blocks as u64).saturating_mul(512))
}

/// The tree below one folder.
pub(super) struct DirTree {
    path: PathBuf,
    root: OwnedFd,
    /// The folder that was used last, kept open.
    last: Option<(RelPath, OwnedFd)>,
    /// Entries that a walk has found, but whose types snapshots do not contain.
    pub(super) left_out: Vec<RelPath>,
}

const FOLDER: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

impl DirTree {
    /// Opens the tree in this folder.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let root = open(path, FOLDER, Mode::empty()).map_err(path_error("open", path))?;
        Ok(Self { path: path.to_owned(), root, last: None, left_out: Vec::new() })
    }

    fn failed(&self, call: &str, rel: &RelPath) -> impl FnOnce(Errno) -> super::Cause + use<> {
        let message = format!("cannot {call} {}/{rel}", self.path.display());
        move |error| io_error(message, error)
    }

    /// Returns the result of a call, or `None` if its entry has vanished.
    fn unless_gone<T>(
        &self,
        result: rustix::io::Result<T>,
        call: &str,
        rel: &RelPath,
    ) -> Result<Option<T>> {
        match result {
            Err(error) if is_gone(error) => Ok(None),
            result => result.map(Some).map_err(|error| self.failed(call, rel)(error)),
        }
    }

    /// Opens a folder component by component, from the root down.
    fn dir(&self, rel: &RelPath) -> rustix::io::Result<OwnedFd> {
        let mut dir = openat(&self.root, c".", FOLDER, Mode::empty())?;
        for part in rel.components() {
            dir = openat(&dir, part, FOLDER, Mode::empty())?;
        }
        Ok(dir)
    }

    /// Passes the parent folder of a path, and the name in it, to `call`.
    fn with_parent<T>(
        &mut self,
        rel: &RelPath,
        call: impl FnOnce(&OwnedFd, &[u8]) -> rustix::io::Result<T>,
    ) -> rustix::io::Result<T> {
        let Some((parent, name)) = rel.split() else { return call(&self.root, b".") };
        let dir = match self.last.take() {
            Some((path, dir)) if path == parent => dir,
            Some(_) | None => self.dir(&parent)?,
        };
        let result = call(&dir, name);
        self.last = Some((parent, dir));
        result
    }

    /// Lists everything in the tree that snapshots contain. Skips entries that vanish meanwhile.
    pub(super) fn walk(&mut self, kept: KeptAttributes) -> Result<BTreeMap<RelPath, TreeEntry>> {
        let mut all = BTreeMap::new();
        let stat = statat(&self.root, c".", AtFlags::empty());
        let stat = stat.map_err(self.failed("stat", &RelPath::ROOT))?;
        let extended = kept.read_extended(&self.root, b".");
        let extended = extended.map_err(self.failed("read the attributes of", &RelPath::ROOT))?;
        all.insert(RelPath::ROOT, TreeEntry { stat, extended, kind: TreeEntryKind::Dir });
        let mut todo = vec![RelPath::ROOT];
        while let Some(rel) = todo.pop() {
            let Some(dir) = self.unless_gone(self.dir(&rel), "open", &rel)? else { continue };
            for entry in Dir::read_from(&dir).map_err(self.failed("list", &rel))? {
                let Some(entry) = self.unless_gone(entry, "list", &rel)? else { break };
                let name = entry.file_name().to_bytes();
                if name == b"." || name == b".." {
                    continue;
                }
                let too_long = || {
                    io_error(
                        format!("the path of an entry in {rel} is too long"),
                        Errno::NAMETOOLONG,
                    )
                };
                let child = rel.child(name).ok_or_else(too_long)?;
                let Some(found) = self.read_entry(&dir, name, &child, kept)? else { continue };
                if matches!(found.kind, TreeEntryKind::Dir) {
                    todo.push(child.clone());
                }
                all.insert(child, found);
            }
        }
        name_hard_links(&mut all);
        Ok(all)
    }

    fn read_entry(
        &mut self,
        dir: &OwnedFd,
        name: &[u8],
        rel: &RelPath,
        kept: KeptAttributes,
    ) -> Result<Option<TreeEntry>> {
        let stat = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW);
        let Some(stat) = self.unless_gone(stat, "stat", rel)? else { return Ok(None) };
        let kind = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => TreeEntryKind::Dir,
            FileType::RegularFile => TreeEntryKind::File,
            FileType::Symlink => match readlinkat(dir, name, Vec::new()) {
                Ok(target) => TreeEntryKind::Symlink(path::escape(target.to_bytes())),
                // It is not a link any more.
                Err(error) if is_gone(error) || error == Errno::INVAL => return Ok(None),
                Err(error) => return Err(self.failed("read", rel)(error)),
            },
            FileType::Fifo => TreeEntryKind::Fifo,
            FileType::Socket => TreeEntryKind::Socket,
            FileType::CharacterDevice if stat.st_rdev == 0 && stat.st_mode & 0o7777 == 0 => {
                TreeEntryKind::Socket
            }
            FileType::CharacterDevice | FileType::BlockDevice | FileType::Unknown => {
                self.left_out.push(rel.clone());
                return Ok(None);
            }
        };
        let extended = match kind {
            TreeEntryKind::Symlink(_) => Ok(ExtendedAttributes::new()),
            TreeEntryKind::Dir
            | TreeEntryKind::File
            | TreeEntryKind::HardLink(_)
            | TreeEntryKind::Fifo
            | TreeEntryKind::Socket => kept.read_extended(dir, name),
        };
        let extended = self.unless_gone(extended, "read the attributes of", rel)?;
        Ok(extended.map(|extended| TreeEntry { stat, extended, kind }))
    }

    /// Reads a file to its end in pieces. Returns its stat from before and after, or `None` if the file vanished.
    pub(super) fn read(
        &mut self,
        rel: &RelPath,
        mut piece: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<Option<(Stat, Stat)>> {
        // Without NONBLOCK, opening a path that has become a FIFO would block forever.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = self.with_parent(rel, |dir, name| openat(dir, name, flags, Mode::empty()));
        let Some(file) = self.unless_gone(file, "open", rel)? else { return Ok(None) };
        let file = File::from(file);
        let stat = || rustix::fs::fstat(&file).map_err(self.failed("stat", rel));
        let before = stat()?;
        if FileType::from_raw_mode(before.st_mode) != FileType::RegularFile {
            return Ok(None);
        }
        let mut buffer = Vec::new();
        loop {
            buffer.clear();
            let path = self.path.join(rel.to_string());
            let read =
                (&file).take(CHUNK).read_to_end(&mut buffer).map_err(path_error("read", &path))?;
            if read == 0 {
                break;
            }
            piece(&buffer)?;
            if (read as u64) < CHUNK {
                break;
            }
        }
        Ok(Some((before, stat()?)))
    }

    /// Returns the stat of a path that must exist.
    pub(super) fn stat(&mut self, rel: &RelPath) -> Result<Stat> {
        let stat = self.with_parent(rel, |dir, name| statat(dir, name, AtFlags::SYMLINK_NOFOLLOW));
        stat.map_err(self.failed("stat", rel))
    }

    /// Creates all entries of a manifest. The tree must be empty, and no other program may use it. Sets file owners and
    /// attributes that only root can set only if `owners` is true.
    pub(super) fn create_entries(
        &mut self,
        manifest: &SnapshotManifest,
        packs: &mut Packs,
        owners: bool,
    ) -> Result<()> {
        attributes::remove_access_lists(&self.root);
        for (rel, entry) in &manifest.entries {
            self.create_entry(rel, entry, packs)?;
            match entry.kind {
                ManifestEntryKind::File { .. }
                | ManifestEntryKind::Symlink { .. }
                | ManifestEntryKind::Fifo
                | ManifestEntryKind::Socket => self.set_attributes(rel, entry, owners)?,
                ManifestEntryKind::Dir | ManifestEntryKind::HardLink { .. } => (),
            }
        }
        // Folders come last, and children before parents: the times of a folder change with every file created in it,
        // and its mode may forbid creating any.
        for (rel, entry) in manifest.entries.iter().rev() {
            if entry.kind == ManifestEntryKind::Dir {
                self.last = None;
                self.set_attributes(rel, entry, owners)?;
            }
        }
        self.last = None;
        Ok(())
    }

    fn create_entry(
        &mut self,
        rel: &RelPath,
        entry: &ManifestEntry,
        packs: &mut Packs,
    ) -> Result<()> {
        let failed = self.failed("create", rel);
        match &entry.kind {
            ManifestEntryKind::Dir if *rel == RelPath::ROOT => Ok(()),
            ManifestEntryKind::Dir => {
                self.with_parent(rel, |dir, name| mkdirat(dir, name, Mode::RWXU)).map_err(failed)
            }
            ManifestEntryKind::Fifo => self.create_special(rel, FileType::Fifo).map_err(failed),
            ManifestEntryKind::Socket if entry.is_whiteout() => {
                self.create_special(rel, FileType::CharacterDevice).map_err(failed)
            }
            ManifestEntryKind::Socket => self.create_special(rel, FileType::Socket).map_err(failed),
            ManifestEntryKind::Symlink { target } => {
                let target = path::unescape(target).unwrap_or_default();
                self.with_parent(rel, |dir, name| symlinkat(target, dir, name)).map_err(failed)
            }
            ManifestEntryKind::HardLink { to } => {
                let created = to.split().map_or(Err(Errno::INVAL), |(parent, old)| {
                    let from = self.dir(&parent)?;
                    self.with_parent(rel, |dir, name| {
                        linkat(&from, old, dir, name, AtFlags::empty())
                    })
                });
                created.map_err(failed)
            }
            ManifestEntryKind::File { size, chunks } => {
                // EXCL also rejects a symbolic link with this name.
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let mode = Mode::RUSR | Mode::WUSR;
                let file = self.with_parent(rel, |dir, name| openat(dir, name, flags, mode));
                let path = self.path.join(rel.to_string());
                write_contents(&mut File::from(file.map_err(failed)?), &path, *size, chunks, packs)
            }
        }
    }

    fn create_special(&mut self, rel: &RelPath, kind: FileType) -> rustix::io::Result<()> {
        let mode = Mode::RUSR | Mode::WUSR;
        self.with_parent(rel, |dir, name| files::create_special(dir, name, kind, mode, 0))
    }

    /// Sets owner, extended attributes, mode and times, in this order: a change of owner clears the setuid bit and file
    /// capabilities, and the mode can forbid to set attributes.
    fn set_attributes(&mut self, rel: &RelPath, entry: &ManifestEntry, owners: bool) -> Result<()> {
        let failed = self.failed("set the attributes of", rel);
        let nofollow = AtFlags::SYMLINK_NOFOLLOW;
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec {
                tv_sec: entry.mtime.div_euclid(1_000_000_000),
                tv_nsec: entry.mtime.rem_euclid(1_000_000_000),
            },
        };
        let mode = sys::permissions(entry.mode);
        let is_link = matches!(entry.kind, ManifestEntryKind::Symlink { .. });
        let result = self.with_parent(rel, |dir, name| {
            if owners {
                let (uid, gid) = (Uid::from_raw(entry.uid), Gid::from_raw(entry.gid));
                chownat(dir, name, Some(uid), Some(gid), nofollow)?;
            }
            attributes::write(dir, name, &entry.extended, owners)?;
            if !is_link {
                // This process created the name in a tree that no other program can reach, so it is not a link.
                chmodat(dir, name, mode, AtFlags::empty())?;
            }
            utimensat(dir, name, &times, nofollow)
        });
        result.map_err(failed)
    }

    /// Puts everything in the tree on stable storage.
    pub(super) fn sync(&self) -> Result<()> {
        files::sync_tree(&self.root).map_err(self.failed("sync", &RelPath::ROOT))
    }
}

fn write_contents(
    file: &mut File,
    path: &Path,
    size: u64,
    chunks: &[Hash],
    packs: &mut Packs,
) -> Result<()> {
    use std::io::{Seek, SeekFrom};
    for (number, hash) in chunks.iter().enumerate() {
        let chunk = read_chunk(packs, hash, chunk_length(size, number), path)?;
        if chunk.iter().all(|byte| *byte == 0) {
            // Writes no zeros, so that holes are preserved.
            let length = i64::try_from(chunk.len()).unwrap_or(0);
            file.seek(SeekFrom::Current(length)).map_err(path_error("seek in", path))?;
        } else {
            file.write_all(&chunk).map_err(path_error("write", path))?;
        }
    }
    file.set_len(size).map_err(path_error("set the length of", path))
}

/// Reads a chunk for a file at this path, and checks its length.
fn read_chunk(packs: &mut Packs, hash: &Hash, length: u64, path: &Path) -> Result<Vec<u8>> {
    let chunk = packs.read(hash)?;
    if chunk.len() as u64 == length {
        Ok(chunk)
    } else {
        Err(damaged_file(path, "a chunk has an invalid length"))
    }
}

/// Returns true if an entry vanished since its folder was listed: the running grain removed or replaced it.
fn is_gone(error: Errno) -> bool {
    [Errno::NOENT, Errno::NOTDIR, files::IS_SYMLINK, Errno::STALE, files::IS_SOCKET]
        .contains(&error)
}

/// Keeps the first name of each file, and turns the other names into hard links to it.
fn name_hard_links(all: &mut BTreeMap<RelPath, TreeEntry>) {
    let mut first: HashMap<(u64, u64), RelPath> = HashMap::new();
    #[allow(
        clippy::unnecessary_cast,
        clippy::useless_conversion,
        reason = "types differ by system"
    )]
    for (rel, found) in all.iter_mut() {
        if !matches!(found.kind, TreeEntryKind::File) || (found.stat.st_nlink as u64) < 2 {
            continue;
        }
        let inode = (found.stat.st_dev as u64, found.stat.st_ino as u64);
        if let Some(to) = first.get(&inode) {
            found.kind = TreeEntryKind::HardLink(to.clone());
            found.extended.clear();
        } else {
            first.insert(inode, rel.clone());
        }
    }
}
