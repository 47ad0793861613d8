//! Writes the entries of an archive below a tree. Resolves each name component by component from the tree's own
//! descriptor, never through a symbolic link.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, Mode, OFlags, chownat, fchmod, linkat, mkdirat, openat, renameat, symlinkat, unlinkat,
    utimensat,
};
use rustix::io::Errno;

use crate::attributes::{Attributes, permissions};
use crate::mirror::{remove_tree, unless_missing};
use crate::read::{Item, Kind};
use crate::{
    ArchiveError, Destination, bad_entry, cannot_write, escaped_name, holes, look, open_folder,
};

const NEW: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);
const PRIVATE: Mode = Mode::RUSR.union(Mode::WUSR);

type Result<T> = std::result::Result<T, ArchiveError>;

/// The treatment of an existing entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Replace,
    Keep,
}

/// The tree that an archive is unpacked into.
pub(crate) struct Target {
    root: File,
    destination: Destination,
    existing: Existing,
    /// Folder of the last entry, cached because the next entry is usually in the same folder.
    last: Option<(PathBuf, File)>,
    /// Attributes of folders. They are set at the end, because modes and times change while folders are filled.
    folders: Vec<(PathBuf, Attributes)>,
    /// The first entry that has not got all its attributes.
    incomplete: Option<PathBuf>,
}

impl Target {
    pub(crate) fn new(root: File, destination: Destination, existing: Existing) -> Self {
        Self { root, destination, existing, last: None, folders: Vec::new(), incomplete: None }
    }

    /// Writes one entry. Returns `false` if an existing one is kept.
    pub(crate) fn write(&mut self, item: Item, data: &mut dyn Read) -> Result<bool> {
        let path = item.path.clone();
        let Some((folder, name)) = path.parent().zip(path.file_name()) else {
            // The root of the tree.
            if matches!(item.kind, Kind::Folder) && self.existing == Existing::Replace {
                self.folders.push((path, item.attributes));
            }
            return Ok(false);
        };
        let parent = self.folder(folder)?;
        let is_written = match item.kind {
            Kind::Folder => self.write_folder(&parent, name, item).map_err(cannot_write(&path)),
            _ => self.write_other(&parent, name, &item, data),
        };
        self.last = Some((folder.to_owned(), parent));
        is_written
    }

    /// Removes an entry with all below it, if it exists.
    pub(crate) fn remove(&mut self, path: &Path) -> Result<()> {
        let parts = path.parent().zip(path.file_name());
        let (folder, name) = parts.ok_or_else(|| bad_entry(path, "removes the whole tree"))?;
        self.last = None;
        unless_missing(remove_tree(&self.folder(folder)?, name)).map_err(cannot_write(path))
    }

    /// Sets the attributes of the folders, the last one first, up to one that contains `next`.
    pub(crate) fn finish_folders(&mut self, next: Option<&Path>) -> Result<()> {
        while let Some((path, attributes)) =
            self.folders.pop_if(|(path, _)| next.is_none_or(|it| !it.starts_with(path)))
        {
            let folder = self.folder(&path)?;
            self.apply(&attributes, &folder, &path).map_err(cannot_write(&path))?;
        }
        Ok(())
    }

    /// Sets the attributes of all folders. Returns a warning if attributes are lost.
    pub(crate) fn finish(mut self) -> Result<Option<String>> {
        self.finish_folders(None)?;
        Ok(self.incomplete.map(|path| {
            let path = escaped_name(&path);
            format!("the file system cannot store the owner, an ACL or another attribute of some files, such as `{path}`")
        }))
    }

    fn apply(&mut self, attributes: &Attributes, file: &File, path: &Path) -> io::Result<()> {
        if !attributes.apply(file, self.destination)? {
            self.incomplete.get_or_insert_with(|| path.to_owned());
        }
        Ok(())
    }

    /// Opens a folder of the tree and creates it if it is missing. Fails if a component of its path is a link.
    fn folder(&mut self, path: &Path) -> Result<File> {
        if let Some((_, folder)) = self.last.take_if(|(last, _)| last == path) {
            return Ok(folder);
        }
        let mut folder = self.root.try_clone().map_err(cannot_write(path))?;
        for name in path {
            folder = match open_folder(&folder, name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    mkdirat(&folder, name, Mode::from(0o755)).map_err(cannot_write(path))?;
                    open_folder(&folder, name)
                }
                Err(_) if look(&folder, name).is_ok_and(|about| !about.is_dir()) => {
                    return Err(bad_entry(path, "goes through a link or a file"));
                }
                opened => opened,
            }
            .map_err(cannot_write(path))?;
        }
        Ok(folder)
    }

    fn write_folder(&mut self, parent: &File, name: &OsStr, item: Item) -> io::Result<bool> {
        let is_new = match mkdirat(parent, name, Mode::RWXU) {
            Err(Errno::EXIST) if self.existing == Existing::Keep => return Ok(false),
            Err(Errno::EXIST) if look(parent, name)?.is_dir() => false,
            Err(Errno::EXIST) => {
                unlinkat(parent, name, AtFlags::empty())?;
                mkdirat(parent, name, Mode::RWXU).map(|()| true)?
            }
            created => created.map(|()| true)?,
        };
        if self.destination == Destination::Grain {
            let folder = open_folder(parent, name)?;
            // Programs of the grain can use the folder meanwhile, and after an interruption.
            if is_new && item.attributes.access.is_some() {
                // New files would inherit the default list.
                let early = Attributes { default: None, ..item.attributes.clone() };
                self.apply(&early, &folder, &item.path)?;
            }
            let mode = folder.metadata()?.mode();
            if mode & 0o700 != 0o700 && !rustix::process::geteuid().is_root() {
                fchmod(&folder, permissions(mode | 0o700))?;
            }
        }
        self.folders.push((item.path, item.attributes));
        Ok(true)
    }

    /// Writes anything but a folder. In a grain, it gets its name only when it is complete.
    fn write_other(
        &mut self,
        parent: &File,
        name: &OsStr,
        item: &Item,
        data: &mut dyn Read,
    ) -> Result<bool> {
        let is_link = matches!(item.kind, Kind::Link(_));
        if self.destination != Destination::Grain && !is_link {
            remove_file(parent, name).map_err(cannot_write(&item.path))?;
            return self.create(parent, name, item, data).map(|()| true);
        }
        let temporary = temporary_name(name);
        remove_file(parent, &temporary).map_err(cannot_write(&item.path))?;
        let placed = self
            .create(parent, &temporary, item, data)
            .and_then(|()| self.place(parent, &temporary, name).map_err(cannot_write(&item.path)));
        // A rename leaves the old name if both are names of the same file.
        remove_file(parent, &temporary).map_err(cannot_write(&item.path)).and(placed)
    }

    /// Gives a complete file its name.
    fn place(&self, parent: &File, temporary: &OsStr, name: &OsStr) -> rustix::io::Result<bool> {
        let rename = || renameat(parent, temporary, parent, name);
        match self.existing {
            // Unlike a rename, a link never replaces a file.
            Existing::Keep => match linkat(parent, temporary, parent, name, AtFlags::empty()) {
                Err(Errno::EXIST) => return Ok(false),
                linked => linked?,
            },
            Existing::Replace => match rename() {
                Err(Errno::ISDIR) if unlinkat(parent, name, AtFlags::REMOVEDIR).is_ok() => {
                    rename()?
                }
                renamed => renamed?,
            },
        }
        Ok(true)
    }

    fn create(
        &mut self,
        parent: &File,
        name: &OsStr,
        item: &Item,
        data: &mut dyn Read,
    ) -> Result<()> {
        let Item { path, attributes, .. } = item;
        let file = match &item.kind {
            Kind::Folder => return Ok(()),
            Kind::Link(target) => return self.create_link(target, parent, name, path),
            Kind::Symlink(target) => {
                let created = create_symlink(parent, name, target, attributes, self.destination);
                return created.map_err(cannot_write(path));
            }
            Kind::Pipe => create_pipe(parent, name).map_err(cannot_write(path))?,
            Kind::File(size) => {
                let mut file = create_file(parent, name).map_err(cannot_write(path))?;
                copy(data, *size, &mut file, path)?;
                file
            }
            Kind::Sparse(sparse) => {
                let mut file = create_file(parent, name).map_err(cannot_write(path))?;
                let parts = sparse.read_parts(&mut &mut *data).map_err(ArchiveError::Damaged)?;
                for (offset, length) in parts {
                    file.seek(SeekFrom::Start(offset)).map_err(cannot_write(path))?;
                    copy(data, length, &mut file, path)?;
                }
                file.set_len(sparse.size).map_err(cannot_write(path))?;
                file
            }
        };
        self.apply(attributes, &file, path).map_err(cannot_write(path))
    }

    fn create_link(
        &mut self,
        target: &Path,
        parent: &File,
        name: &OsStr,
        path: &Path,
    ) -> Result<()> {
        let Some((folder, file)) = target.parent().zip(target.file_name()) else {
            return Err(bad_entry(path, "is a hard link to the root of the archive"));
        };
        let folder = self.folder(folder)?;
        let about = look(&folder, file).map_err(|_| {
            bad_entry(path, "is a hard link to a file that is not earlier in the archive")
        })?;
        if about.is_dir() {
            return Err(bad_entry(path, "is a hard link to a folder"));
        }
        linkat(&folder, file, parent, name, AtFlags::empty()).map_err(cannot_write(path))
    }
}

/// Returns the name of an incomplete file. It is the same in each attempt, so a repetition removes what a killed
/// process has left. Mail servers ignore names that begin with a dot.
fn temporary_name(name: &OsStr) -> OsString {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    format!(".scrap-{:016x}.part", hasher.finish()).into()
}

fn remove_file(parent: &File, name: &OsStr) -> rustix::io::Result<()> {
    match unlinkat(parent, name, AtFlags::empty()) {
        Err(Errno::NOENT) => Ok(()),
        removed => removed,
    }
}

fn create_file(parent: &File, name: &OsStr) -> io::Result<File> {
    Ok(openat(parent, name, NEW | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL, PRIVATE)?.into())
}

#[cfg(not(target_os = "macos"))]
fn make_fifo(parent: &File, name: &OsStr) -> rustix::io::Result<()> {
    rustix::fs::mknodat(parent, name, rustix::fs::FileType::Fifo, PRIVATE, 0)
}

/// rustix has no `mknodat` for macOS.
#[cfg(target_os = "macos")]
fn make_fifo(_parent: &File, _name: &OsStr) -> rustix::io::Result<()> {
    Err(Errno::OPNOTSUPP)
}

fn create_pipe(parent: &File, name: &OsStr) -> io::Result<File> {
    make_fifo(parent, name)?;
    let flags = NEW | OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
    let pipe = File::from(openat(parent, name, flags, Mode::empty())?);
    // The owner of the folder could have put another file there, to get it with the attributes of the pipe.
    match pipe.metadata()?.file_type().is_fifo() {
        true => Ok(pipe),
        false => Err(Errno::EXIST.into()),
    }
}

fn create_symlink(
    parent: &File,
    name: &OsStr,
    target: &Path,
    attributes: &Attributes,
    destination: Destination,
) -> io::Result<()> {
    let flags = AtFlags::SYMLINK_NOFOLLOW;
    symlinkat(target, parent, name)?;
    attributes
        .set_owner(destination, |user, group| chownat(parent, name, user, Some(group), flags))?;
    Ok(utimensat(parent, name, &attributes.times(), flags)?)
}

/// Copies this many bytes of the archive to a file.
fn copy(from: &mut dyn Read, length: u64, to: &mut File, path: &Path) -> Result<()> {
    let copied =
        holes::copy(&mut from.take(length), to, ArchiveError::Damaged, cannot_write(path))?;
    match copied == length {
        true => Ok(()),
        false => Err(ArchiveError::Damaged(io::ErrorKind::UnexpectedEof.into())),
    }
}
