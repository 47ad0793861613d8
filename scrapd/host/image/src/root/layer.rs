//! Applies layers to a tree in one pass. `scrap-archive` writes the files, but rejects paths through links and has no
//! whiteouts. So it reads a layer through a filter, which resolves each name and removes what the entry replaces. It
//! does not read ahead, so the filter finds all earlier entries in the tree.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::hash::BuildHasher as _;
use std::io::{self, BufReader, Cursor, Read, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use tar::EntryType;

use crate::archive::{self, ArchiveError, ArchiveLimits, Unpacked};
use crate::error::{ImageError, Result, shown};
use crate::oci::{OPAQUE, WHITEOUT};
use crate::paths::{children, is_folder, remove, resolve};
use crate::tar_entry::{Entry, invalid, padding};

/// The id that a container sees for all ids that it does not have.
const OVERFLOW_ID: u64 = 65_534;
const BUFFER: usize = 128 << 10;

/// The state that all layers of an image share.
struct Totals {
    limits: ArchiveLimits,
    /// Number of entries, and of the folders that were created for them without an entry of their own.
    files: u64,
    bytes: u64,
    /// The first file with an owner that the grain lacks.
    foreign: Option<String>,
}

impl Totals {
    fn count_file(&mut self) -> io::Result<()> {
        self.files += 1;
        match self.files > self.limits.entries {
            true => Err(invalid(too_many(self.limits.entries))),
            false => Ok(()),
        }
    }
}

fn too_many(limit: u64) -> String {
    format!("there are more than {limit} files in total")
}

/// Applies layers, the lowest first. The grain has `count` ids.
pub(super) fn apply_all(
    layers: Vec<File>,
    tree: &Path,
    count: u64,
    limits: ArchiveLimits,
) -> Result<()> {
    let mut totals = Totals { limits, files: 0, bytes: 0, foreign: None };
    for (at, layer) in layers.into_iter().enumerate() {
        let unpacked = apply(layer, tree, count, &mut totals);
        totals.bytes += unpacked.map_err(|error| explain(at + 1, limits, error))?.bytes.0;
    }
    if let Some(name) = totals.foreign {
        let warning = "some files get another owner, because the grain lacks their ids, such as";
        let _has_reader = writeln!(io::stderr(), "{warning} `{name}`");
    }
    Ok(())
}

fn apply(
    layer: File,
    tree: &Path,
    count: u64,
    totals: &mut Totals,
) -> std::result::Result<Unpacked, ArchiveError> {
    let plain = archive::decompress(BufReader::with_capacity(BUFFER, layer));
    let input = BufReader::with_capacity(BUFFER, plain.map_err(ArchiveError::Damaged)?).take(0);
    let mut limits = totals.limits;
    limits.bytes.0 -= totals.bytes;
    let (headers, written) = Default::default();
    let filter = Filter { input, size: 0, headers, tree, count, written, folder: None, totals };
    match archive::unpack(filter, tree, limits) {
        Err(ArchiveError::Empty) => Ok(Unpacked::default()),
        other => other,
    }
}

fn explain(number: usize, limits: ArchiveLimits, error: ArchiveError) -> ImageError {
    let ArchiveLimits { bytes, entries } = limits;
    let why = match error {
        ArchiveError::Write { .. } => return ImageError::of_disk(error),
        ArchiveError::TooLarge(_) => format!("the files exceed {bytes} in total"),
        ArchiveError::TooMany(_) => too_many(entries),
        ArchiveError::Damaged(cause) => cause.to_string(),
        ArchiveError::Empty | ArchiveError::BadEntry { .. } => error.to_string(),
    };
    ImageError::damaged(format!("layer {number}: {}", why.replace(char::is_control, " ")))
}

struct Filter<'a, R> {
    /// The layer, limited to the rest of the content of the present entry.
    input: io::Take<R>,
    /// The size of this content.
    size: u64,
    /// The bytes that precede it.
    headers: Cursor<Vec<u8>>,
    tree: &'a Path,
    count: u64,
    /// The hashes of the paths of this layer and of their parents. Whiteouts apply only to lower layers.
    written: HashSet<u64>,
    /// The folder of the last entry, if its path has no links.
    folder: Option<PathBuf>,
    totals: &'a mut Totals,
}

impl<R: Read> Read for Filter<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.headers.read(buffer)? {
                0 if buffer.is_empty() => return Ok(0),
                0 if self.input.limit() == 0 => self.advance()?,
                0 => {
                    let read = Some(self.input.read(buffer)?).filter(|read| *read > 0);
                    return read.ok_or_else(|| invalid("it ends within a file"));
                }
                read => return Ok(read),
            }
        }
    }
}

impl<R: Read> Filter<'_, R> {
    /// Prepares the next entry, or a block of zeros at the end of the layer.
    fn advance(&mut self) -> io::Result<()> {
        let mut headers = Vec::new();
        io::repeat(0).take(padding(self.size)).read_to_end(&mut headers)?;
        match Entry::read(self.input.get_mut(), std::mem::take(&mut self.size))? {
            Some(mut entry) => {
                self.totals.count_file()?;
                let name = shown(&entry.path.to_string_lossy());
                self.prepare(&mut entry).map_err(|error| invalid(format!("`{name}`: {error}")))?;
                self.size = entry.size;
                entry.write(&mut headers)?;
            }
            None => headers.extend([0; 512]),
        }
        self.input.set_limit(self.size);
        self.headers = Cursor::new(headers);
        Ok(())
    }

    fn prepare(&mut self, entry: &mut Entry) -> io::Result<()> {
        let kind = entry.header.entry_type();
        if kind.is_pax_global_extensions() {
            return Ok(());
        } else if kind.is_hard_link() {
            entry.link = self.resolve(&entry.link)?;
        }
        entry.path = self.resolve(&entry.path)?;
        let (Some(folder), Some(name)) = (entry.path.parent(), entry.path.file_name()) else {
            // The root keeps its owner and its mode. Its entry has those of the folder that the layer was packed from.
            entry.header.set_entry_type(EntryType::Char);
            return Ok(());
        };
        if entry.path.iter().any(|part| part.as_bytes().starts_with(WHITEOUT)) {
            match name.as_bytes().strip_prefix(WHITEOUT) {
                _ if name.as_bytes() == OPAQUE => self.remove_lower_in(folder)?,
                None | Some(b"" | b"." | b"..") => (),
                Some(deleted) => self.remove_lower(&folder.join(OsStr::from_bytes(deleted)))?,
            }
            // `scrap-archive` skips a device.
            entry.header.set_entry_type(EntryType::Char);
            return Ok(());
        }
        let path = self.tree.join(&entry.path);
        let is_device = kind.is_character_special() || kind.is_block_special();
        if is_device || !kind.is_dir() && is_folder(&path) {
            remove(&path)?;
        }
        for path in entry.path.ancestors() {
            if !self.written.insert(self.written.hasher().hash_one(path)) {
                break;
            } else if path != entry.path && !is_folder(&self.tree.join(path)) {
                self.totals.count_file()?;
            }
        }
        self.limit_owner(entry)
    }

    /// Returns a name relative to the tree whose parents are not links.
    fn resolve(&mut self, name: &Path) -> io::Result<PathBuf> {
        if name.components().any(|part| part == Component::ParentDir) {
            return Err(invalid("a name points outside the image with `..`"));
        }
        let name: PathBuf =
            name.components().filter(|it| matches!(it, Component::Normal(_))).collect();
        let Some((folder, last)) = name.parent().zip(name.file_name()) else {
            return Ok(".".into());
        };
        if self.folder.as_deref() == Some(folder) {
            return Ok(name);
        }
        let resolved = resolve(self.tree, folder, true);
        let resolved = resolved.ok_or_else(|| invalid("its path has too many links"))?;
        self.folder = (resolved == folder).then(|| resolved.clone());
        Ok(resolved.join(last))
    }

    /// Removes the part of a file or a folder that comes from lower layers.
    fn remove_lower(&self, name: &Path) -> io::Result<()> {
        match self.written.contains(&self.written.hasher().hash_one(name)) {
            true => self.remove_lower_in(name),
            false if name.parent().is_some_and(|it| !is_folder(&self.tree.join(it))) => Ok(()),
            false => remove(&self.tree.join(name)),
        }
    }

    fn remove_lower_in(&self, folder: &Path) -> io::Result<()> {
        let paths = children(&self.tree.join(folder))?;
        let mut names = paths.iter().filter_map(|path| path.file_name());
        names.try_for_each(|name| self.remove_lower(&folder.join(name)))
    }

    /// Replaces the ids that the grain lacks. Images that were built on workstations often have such owners.
    fn limit_owner(&mut self, entry: &mut Entry) -> io::Result<()> {
        for (id, set_id_bit) in entry.owner.iter_mut().zip([0o4000, 0o2000]) {
            if *id >= self.count {
                *id = OVERFLOW_ID.min(self.count.saturating_sub(1));
                entry.header.set_mode(entry.header.mode()? & !set_id_bit);
                self.totals.foreign.get_or_insert_with(|| shown(&entry.path.to_string_lossy()));
            }
        }
        Ok(())
    }
}
