//! Packs files. Follows no symbolic link, and opens no pipe and no device.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, Mode, OFlags, openat, readlinkat};
use tar::{Builder, EntryType, Header};

use crate::attributes::{Attributes, IdMap};
use crate::layer::is_whiteout;
use crate::pax::{self, Records};
use crate::{escaped_name, sparse};

/// Keyword with a number that the names of one file have in common.
pub(crate) const SAME_FILE: &[u8] = b"SCRAP.file";
/// Keyword of an entry that a mirror has to lose.
pub(crate) const REMOVAL: &[u8] = b"SCRAP.remove";
const ENTRY: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);
/// Opens an entry of any type, also a link, without reading it.
#[cfg(not(target_os = "macos"))]
const ENTRY_ITSELF: OFlags = ENTRY.union(OFlags::PATH);
/// macOS has no `O_PATH`. These flags need the permission to read, and fail for a socket.
#[cfg(target_os = "macos")]
const ENTRY_ITSELF: OFlags =
    OFlags::SYMLINK.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);
const BUFFER: usize = 64 << 10;

/// How files are packed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packing {
    /// Files that do not change.
    Snapshot,
    /// Files that programs can change and remove meanwhile.
    Live,
    /// Like `Live`, but without the zeros of holes. Not every tar reads such an archive.
    Mirror,
    /// For [`crate::unpack_missing`], which can skip any name of a file. So each name has the content.
    Candidates,
    /// Like `Candidates`, but all files are empty.
    Names,
}

/// Writes a tar archive.
pub struct Packer<'a, W: Write> {
    archive: Builder<Output<W>>,
    ids: Option<IdMap<'a>>,
    packing: Packing,
    /// The first name of each file with several names, by device and inode.
    links: BTreeMap<(u64, u64), PathBuf>,
}

impl<'a, W: Write> Packer<'a, W> {
    /// Begins an archive. Without `ids`, all files belong to root, and lose setuid bits and capabilities.
    pub fn new(out: W, ids: Option<IdMap<'a>>, packing: Packing) -> Self {
        let archive = Builder::new(Output(Some(BufWriter::with_capacity(BUFFER, out))));
        Self { archive, ids, packing, links: BTreeMap::new() }
    }

    /// Adds everything in a folder, below `path`.
    ///
    /// # Errors
    /// Returns an error with the name of a file that cannot be read, or the error of the output.
    pub fn add_content(&mut self, folder: &File, path: &Path) -> io::Result<()> {
        walk(folder, path, |parent, name, path| self.add_entry(parent, name, path))
    }

    /// Adds an entry of a folder as `path`. If it is a folder, returns it and does not add its content.
    ///
    /// # Errors
    /// Returns an error if the entry cannot be read, or the error of the output.
    pub fn add_entry(
        &mut self,
        parent: &File,
        name: &OsStr,
        path: &Path,
    ) -> io::Result<Option<File>> {
        let (file, about, target) = match open_entry(parent, name) {
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && matches!(self.packing, Packing::Live | Packing::Mirror) =>
            {
                return Ok(None);
            }
            opened => opened?,
        };
        self.append(&file, &about, target, path)?;
        Ok(about.is_dir().then_some(file))
    }

    /// Adds an open file, or a folder without its content.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read, or the error of the output.
    pub fn add_file(&mut self, file: &File, path: &Path) -> io::Result<()> {
        self.append(file, &file.metadata()?, None, path)
    }

    pub(crate) fn add_removal(&mut self, path: &Path) -> io::Result<()> {
        append_removal(&mut self.archive, path)
    }

    /// Returns the first name of the file with this device and inode, which is `path` unless it has an earlier one.
    pub(crate) fn first_name(&mut self, file: (u64, u64), path: &Path) -> &Path {
        self.links.entry(file).or_insert_with(|| path.to_owned())
    }

    /// Ends the archive.
    ///
    /// # Errors
    /// Returns the error of the output.
    pub fn finish(mut self) -> io::Result<()> {
        self.archive.finish()?;
        self.archive.get_mut().flush()
    }

    fn append(
        &mut self,
        file: &File,
        about: &Metadata,
        mut target: Option<PathBuf>,
        path: &Path,
    ) -> io::Result<()> {
        let mut kind = match about.file_type() {
            kind if kind.is_file() => EntryType::Regular,
            kind if kind.is_dir() => EntryType::Directory,
            kind if kind.is_symlink() => EntryType::Symlink,
            kind if kind.is_fifo() => EntryType::Fifo,
            _ if self.packing == Packing::Snapshot && is_whiteout(about) => {
                let mut header = empty_header(EntryType::Char);
                return self.archive.append_data(&mut header, path, io::empty());
            }
            _ => return Ok(()),
        };
        let (mut header, mut records) = (Header::new_gnu(), Records::new());
        Attributes::of_file(file, about, self.ids)?.describe(&mut header, &mut records);
        if about.nlink() > 1 && !about.is_dir() {
            match self.packing {
                Packing::Snapshot | Packing::Live | Packing::Mirror => {
                    let first = self.first_name((about.dev(), about.ino()), path);
                    if first != path {
                        (kind, target) = (EntryType::Link, Some(first.to_owned()));
                    }
                }
                Packing::Candidates | Packing::Names => {
                    records.insert(SAME_FILE.into(), about.ino().to_string().into());
                }
            }
        }
        let size = if kind.is_file() && self.packing != Packing::Names { about.len() } else { 0 };
        header.set_entry_type(kind);
        header.set_size(size);
        if self.packing == Packing::Mirror && !sparse::is_dense(size, about.blocks()) {
            let (size, data) = sparse::pack(file, size, path, &mut records);
            header.set_size(size);
            pax::append(&mut self.archive, &records)?;
            return self.archive.append_data(&mut header, path, data);
        }
        pax::append(&mut self.archive, &records)?;
        match target {
            // `append_link` would normalize a short target.
            Some(target)
                if header.set_link_name_literal(target.as_os_str().as_bytes()).is_err() =>
            {
                self.archive.append_link(&mut header, path, target)
            }
            // A program can make the file shorter or longer meanwhile.
            _ => self.archive.append_data(&mut header, path, file.chain(io::repeat(0)).take(size)),
        }
    }
}

pub(crate) fn append_removal(archive: &mut Builder<impl Write>, path: &Path) -> io::Result<()> {
    pax::append(archive, &Records::from([(REMOVAL.into(), "1".into())]))?;
    archive.append_data(&mut empty_header(EntryType::Regular), path, io::empty())
}

/// Returns the header of an entry without content and attributes.
pub(crate) fn empty_header(kind: EntryType) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header
}

/// Closes the output first. After an error, `Builder` would add zeros, which could pose as the rest of a file.
impl<W: Write> Drop for Packer<'_, W> {
    fn drop(&mut self) {
        self.archive.get_mut().0 = None;
    }
}

struct Output<W: Write>(Option<BufWriter<W>>);

impl<W: Write> Write for Output<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.as_mut().map_or(Ok(()), Write::flush)
    }
}

/// Returns the size of a file without its holes.
pub(crate) fn stored_size(parent: &File, name: &OsStr) -> io::Result<u64> {
    let (file, about, _) = open_entry(parent, name)?;
    Ok(sparse::parts(&file, about.len()).iter().map(|it| it.end - it.start).sum())
}

/// Opens an entry, and returns the target of a link. Only files and folders can be read from the result.
fn open_entry(parent: &File, name: &OsStr) -> io::Result<(File, Metadata, Option<PathBuf>)> {
    let mut file = File::from(openat(parent, name, ENTRY_ITSELF, Mode::empty())?);
    let mut about = file.metadata()?;
    if about.is_file() || about.is_dir() {
        // These flags are for an entry that was replaced meanwhile.
        let flags = ENTRY | OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
        file = File::from(openat(parent, name, flags, Mode::empty())?);
        about = file.metadata()?;
    }
    let target = about.is_symlink().then(|| readlinkat(parent, name, Vec::new())).transpose()?;
    Ok((file, about, target.map(|target| OsString::from_vec(target.into_bytes()).into())))
}

/// Calls `visit` with the parent, the name and the path of each entry of a folder, in the order of the names. If it
/// returns a folder, the entries of this one are next.
///
/// # Errors
/// Returns the first error of `visit` or of the file system, with the path of the entry.
pub fn walk(
    folder: &File,
    path: &Path,
    mut visit: impl FnMut(&File, &OsStr, &Path) -> io::Result<Option<File>>,
) -> io::Result<()> {
    let mut open = vec![(folder.try_clone()?, path.to_owned(), names(folder)?.into_iter())];
    while let Some((parent, path, rest)) = open.last_mut() {
        let Some(name) = rest.next() else {
            open.pop();
            continue;
        };
        let path = path.join(&name);
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("`{}`: {error}", escaped_name(&path)))
        };
        if let Some(folder) = visit(parent, &name, &path).map_err(named)? {
            let names = names(&folder).map_err(named)?;
            open.push((folder, path, names.into_iter()));
        }
    }
    Ok(())
}

/// Returns the names in a folder, sorted.
///
/// # Errors
/// Returns the error of the file system.
pub fn names(folder: impl AsFd) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        let name = entry?.file_name().to_bytes().to_vec();
        if name != b"." && name != b".." {
            names.push(OsString::from_vec(name));
        }
    }
    names.sort();
    Ok(names)
}

/// Returns the attributes of an entry itself, also of a link.
///
/// # Errors
/// Returns the error of the file system.
pub fn look(folder: impl AsFd, name: &OsStr) -> io::Result<Metadata> {
    File::from(openat(folder, name, ENTRY_ITSELF, Mode::empty())?).metadata()
}

/// Opens a folder in another one.
///
/// # Errors
/// Returns an error if the entry is something else, such as a link to a folder.
pub fn open_folder(parent: impl AsFd, name: &OsStr) -> io::Result<File> {
    Ok(openat(parent, name, ENTRY | OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?.into())
}
