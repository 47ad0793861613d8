//! Reads the entries of an archive, checks their names, and enforces its limits.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use scrap_schema::unit::Bytes;
use tar::{EntryType, Header};

use crate::attributes::Attributes;
use crate::pack::{REMOVAL, SAME_FILE};
use crate::sparse::Sparse;
use crate::{ArchiveError, ArchiveLimits, Unpacked, bad_entry, invalid, pax};

/// Maximum number of bytes between the contents of two files: headers, long names, attributes and maps of sparse files.
const HEADERS_MAX: usize = 8 << 20;
const NAME_MAX: usize = 4096;

/// An entry of an archive.
pub(crate) struct Item {
    /// The path below the target folder. Empty for this folder itself.
    pub(crate) path: PathBuf,
    pub(crate) kind: Kind,
    pub(crate) attributes: Attributes,
    /// A text that the names of one file have in common, if each of them has the content.
    pub(crate) same_file: Option<Vec<u8>>,
    /// Whether it only names an entry that a mirror has to lose.
    pub(crate) is_removal: bool,
}

pub(crate) enum Kind {
    /// A file with this many bytes in the archive.
    File(u64),
    Sparse(Sparse),
    Folder,
    Symlink(PathBuf),
    /// Another name of an earlier entry.
    Link(PathBuf),
    Pipe,
}

/// Passes each entry and its content to `write`, except for devices.
pub(crate) fn read_entries(
    input: impl Read,
    limits: ArchiveLimits,
    mut write: impl FnMut(Item, &mut dyn Read) -> Result<(), ArchiveError>,
) -> Result<Unpacked, ArchiveError> {
    let headers = RefCell::new(None);
    let mut archive = tar::Archive::new(Recorder { input, headers: &headers });
    let mut unpacked = Unpacked::default();
    let mut entries = archive.entries().map_err(ArchiveError::Damaged)?;
    loop {
        headers.replace(Some(Vec::new()));
        let Some(entry) = entries.next() else { return Ok(unpacked) };
        let mut entry = entry.map_err(ArchiveError::Damaged)?;
        let records = pax::parse(&headers.take().unwrap_or_default());
        let item = item(entry.header(), entry.size(), &records.map_err(ArchiveError::Damaged)?)?;
        let kind = entry.header().entry_type();
        let size = match item.as_ref().map(|item| &item.kind) {
            Some(Kind::Sparse(sparse)) => sparse.size,
            _ => entry.size(),
        };
        unpacked.entries += 1;
        unpacked.devices += u64::from(kind.is_character_special() || kind.is_block_special());
        unpacked.bytes = Bytes(unpacked.bytes.0.saturating_add(size));
        if unpacked.entries > limits.entries {
            return Err(ArchiveError::TooMany(limits.entries));
        } else if unpacked.bytes > limits.bytes {
            return Err(ArchiveError::TooLarge(limits.bytes));
        } else if let Some(item) = item {
            write(item, &mut entry)?;
        }
        // Skip unread content here. Otherwise it would count as a part of the next headers.
        io::copy(&mut entry, &mut io::sink()).map_err(ArchiveError::Damaged)?;
    }
}

/// Returns `None` for a device, and for a header that describes no file.
fn item(header: &Header, size: u64, records: &pax::Records) -> Result<Option<Item>, ArchiveError> {
    let long = |key: &str| records.get(key.as_bytes()).cloned();
    let name = long("path").unwrap_or_else(|| header.path_bytes().into());
    let mut path = relative_path(&name)?;
    let target = || {
        let name = long("linkpath").or_else(|| header.link_name_bytes().map(Into::into));
        let name = name.filter(|it| !it.is_empty() && !it.contains(&0) && it.len() <= NAME_MAX);
        name.ok_or_else(|| bad_entry(&path, "has an invalid link target"))
    };
    let kind = match header.entry_type() {
        EntryType::Directory => Kind::Folder,
        EntryType::Symlink => Kind::Symlink(OsStr::from_bytes(&target()?).into()),
        EntryType::Link => Kind::Link(relative_path(&target()?)?),
        EntryType::Fifo => Kind::Pipe,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            match Sparse::of(records).map_err(ArchiveError::Damaged)? {
                Some(sparse) => {
                    path = relative_path(&sparse.name)?;
                    Kind::Sparse(sparse)
                }
                None => Kind::File(size),
            }
        }
        _ => return Ok(None),
    };
    let attributes = Attributes::of_entry(header, records).map_err(ArchiveError::Damaged)?;
    let (same_file, is_removal) = (records.get(SAME_FILE).cloned(), records.contains_key(REMOVAL));
    Ok(Some(Item { path, kind, attributes, same_file, is_removal }))
}

/// Converts a name from the archive to a path relative to the tree.
fn relative_path(raw: &[u8]) -> Result<PathBuf, ArchiveError> {
    let path = Path::new(OsStr::from_bytes(raw));
    if raw.contains(&0) || raw.len() > NAME_MAX {
        return Err(bad_entry(path, "is not a valid path"));
    }
    let mut relative = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => relative.push(name),
            Component::CurDir | Component::RootDir => (),
            Component::ParentDir | Component::Prefix(_) => {
                return Err(bad_entry(path, "points outside the archive with `..`"));
            }
        }
    }
    Ok(relative)
}

/// Reader that also appends to `headers` while this is `Some`, and then fails after [`HEADERS_MAX`] bytes. The `tar`
/// crate reads long names and attributes completely into memory.
struct Recorder<'a, R> {
    input: R,
    headers: &'a RefCell<Option<Vec<u8>>>,
}

impl<R: Read> Read for Recorder<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        if let Some(headers) = self.headers.borrow_mut().as_mut() {
            headers.extend_from_slice(buffer.get(..length).unwrap_or_default());
            if headers.len() > HEADERS_MAX {
                return Err(invalid("a header is too large"));
            }
        }
        Ok(length)
    }
}
