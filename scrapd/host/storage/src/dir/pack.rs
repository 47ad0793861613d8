//! Packs: each is a file with the chunks that one snapshot added, followed by a table of their hashes. A pack is
//! written under a temporary name, synced, renamed, and never changed. This module does not determine which chunks are
//! needed.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::files::{self, Result, Temporary, damaged_file, path_error};
use super::manifest::{CHUNK, Hash};
use crate::datasets::Cause;

const MAGIC: &[u8; 8] = b"SCRAPPK1";
/// Size of a row: a hash and a length.
const ROW: usize = 36;
/// Size of the trailer: the number of rows and their hash.
const TRAILER: usize = 40;

/// Free space that a pack must leave. With a full disk the cluster's log could not be written, and the node would fail.
const MIN_FREE: u64 = 8 << 20;
/// The free space is checked each time this many bytes were written.
const SPACE_CHECK_INTERVAL: u64 = 1 << 20;

/// A pack that is being written.
pub(super) struct PackWriter {
    temporary: Temporary,
    file: BufWriter<File>,
    hashes: HashSet<Hash>,
    /// The rows of the table, in the order of their chunks.
    footer: Vec<u8>,
    bytes: u64,
    floor: u64,
}

impl PackWriter {
    /// Creates a pack in this folder. It takes effect with [`Self::finish`].
    pub(super) fn new(folder: &Path) -> Result<Self> {
        let id = files::random()?;
        let (temporary, file) = Temporary::create(folder.join(format!("{id:016x}.tmp")))?;
        let mut file = BufWriter::new(file);
        file.write_all(MAGIC).map_err(path_error("write", temporary.path()))?;
        let (hashes, footer) = (HashSet::new(), Vec::new());
        Ok(Self { temporary, file, hashes, footer, bytes: 0, floor: MIN_FREE })
    }

    /// Adds a chunk unless the pack contains it already.
    pub(super) fn add(&mut self, hash: Hash, chunk: &[u8]) -> Result<()> {
        if self.hashes.contains(&hash) {
            return Ok(());
        }
        let length = u32::try_from(chunk.len())
            .map_err(|_| damaged_file(self.temporary.path(), "a chunk is too long"))?;
        let before = self.bytes / SPACE_CHECK_INTERVAL;
        self.bytes = self.bytes.saturating_add(u64::from(length));
        if self.bytes / SPACE_CHECK_INTERVAL != before
            && files::space(files::parent(self.temporary.path()))?.free.0 < self.floor
        {
            return Err(Cause::NoSpace);
        }
        self.file.write_all(chunk).map_err(path_error("write", self.temporary.path()))?;
        self.hashes.insert(hash);
        self.footer.extend(hash.0.into_iter().chain(length.to_be_bytes()));
        Ok(())
    }

    /// Syncs the pack and gives it its final name. Discards a pack without chunks.
    pub(super) fn finish(self) -> Result<Option<PathBuf>> {
        let Self { temporary, mut file, hashes, mut footer, .. } = self;
        if hashes.is_empty() {
            return Ok(None);
        }
        let checksum = Hash::of(&footer);
        footer.extend_from_slice(&(hashes.len() as u64).to_be_bytes());
        footer.extend_from_slice(&checksum.0);
        file.write_all(&footer).map_err(path_error("write", temporary.path()))?;
        let file = file
            .into_inner()
            .map_err(|error| path_error("write", temporary.path())(error.into_error()))?;
        file.sync_all().map_err(path_error("sync", temporary.path()))?;
        let path = temporary.path().with_extension("pack");
        temporary.persist(&path)?;
        Ok(Some(path))
    }
}

#[derive(Debug, Clone, Copy)]
struct ChunkLocation {
    pack: usize,
    offset: u64,
    length: u32,
}

/// A stored pack.
#[derive(Debug)]
pub(super) struct Pack {
    pub(super) path: PathBuf,
    /// Size of the whole file in bytes.
    pub(super) size: u64,
    /// Its chunks with their lengths.
    pub(super) rows: Vec<(Hash, u32)>,
}

/// All packs of a dataset, and the position of each chunk.
pub(super) struct Packs {
    pub(super) packs: Vec<Pack>,
    locations: HashMap<Hash, ChunkLocation>,
    /// The pack that was read last.
    open: Option<(usize, File)>,
}

impl Packs {
    /// Reads the tables of all packs in this folder.
    pub(super) fn load(folder: &Path) -> Result<Self> {
        let mut all = Self { packs: Vec::new(), locations: HashMap::new(), open: None };
        for name in files::names(folder)?.iter().filter(|name| name.ends_with(".pack")) {
            let pack = read_table(&folder.join(name))?;
            let mut offset = MAGIC.len() as u64;
            for (hash, length) in &pack.rows {
                let location = ChunkLocation { pack: all.packs.len(), offset, length: *length };
                all.locations.insert(*hash, location);
                offset = offset.saturating_add(u64::from(*length));
            }
            all.packs.push(pack);
        }
        Ok(all)
    }

    /// Returns the length of a chunk, or `None` if no pack contains it.
    pub(super) fn length(&self, hash: &Hash) -> Option<u32> {
        self.locations.get(hash).map(|location| location.length)
    }

    /// Returns true if this chunk is read from this pack, and not from another copy of it.
    pub(super) fn reads_from(&self, pack: usize, hash: &Hash) -> bool {
        self.locations.get(hash).is_some_and(|location| location.pack == pack)
    }

    /// Returns the total size of all packs in bytes.
    pub(super) fn size(&self) -> u64 {
        self.packs.iter().map(|pack| pack.size).fold(0, u64::saturating_add)
    }

    /// Reads a chunk and verifies its hash.
    pub(super) fn read(&mut self, hash: &Hash) -> Result<Vec<u8>> {
        let missing =
            || damaged_file(Path::new("the pack folder"), &format!("chunk {hash} is missing"));
        let location = *self.locations.get(hash).ok_or_else(missing)?;
        let pack = self.packs.get(location.pack).ok_or_else(missing)?;
        let file = match self.open.take() {
            Some((number, file)) if number == location.pack => file,
            Some(_) | None => File::open(&pack.path).map_err(path_error("open", &pack.path))?,
        };
        let length = usize::try_from(location.length).map_err(|_| missing())?;
        let mut chunk = vec![0; length];
        file.read_exact_at(&mut chunk, location.offset).map_err(path_error("read", &pack.path))?;
        self.open = Some((location.pack, file));
        if Hash::of(&chunk) != *hash {
            return Err(damaged_file(&pack.path, &format!("chunk {hash} does not match its hash")));
        }
        Ok(chunk)
    }
}

fn read_table(path: &Path) -> Result<Pack> {
    let file = File::open(path).map_err(path_error("open", path))?;
    let size = file.metadata().map_err(path_error("stat", path))?.len();
    let invalid_table = || damaged_file(path, "its table of chunks is invalid");
    let mut trailer = [0; TRAILER];
    let trailer_at = size.checked_sub(TRAILER as u64).ok_or_else(invalid_table)?;
    file.read_exact_at(&mut trailer, trailer_at).map_err(path_error("read", path))?;
    let (count, checksum) = trailer.split_first_chunk::<8>().ok_or_else(invalid_table)?;
    let count = u64::from_be_bytes(*count);
    let length = count.checked_mul(ROW as u64).filter(|length| *length <= trailer_at);
    let length = length.ok_or_else(invalid_table)?;
    let mut footer = vec![0; usize::try_from(length).map_err(|_| invalid_table())?];
    file.read_exact_at(&mut footer, trailer_at - length).map_err(path_error("read", path))?;
    if Hash::of(&footer).0.as_slice() != checksum {
        return Err(invalid_table());
    }
    let row = |row: &[u8]| {
        let (hash, length) = row.split_first_chunk::<32>()?;
        let length = u32::from_be_bytes(*length.first_chunk()?);
        (u64::from(length) <= CHUNK).then_some((Hash(*hash), length))
    };
    let rows = footer.as_chunks::<ROW>().0.iter().map(|it| row(it));
    let rows = rows.collect::<Option<Vec<_>>>().ok_or_else(invalid_table)?;
    Ok(Pack { path: path.to_owned(), size, rows })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pack_leaves_no_file_when_disk_is_full() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = PackWriter::new(folder.path()).unwrap();
        writer.floor = u64::MAX;
        let chunk = vec![7; 600 << 10];
        writer.add(Hash([1; 32]), &chunk).unwrap();
        let refused = writer.add(Hash([2; 32]), &chunk).unwrap_err();
        assert!(matches!(refused, Cause::NoSpace), "{refused:?}");
        assert_eq!(files::names(folder.path()).unwrap().len(), 1);
        drop(writer);
        assert_eq!(files::names(folder.path()).unwrap(), [""; 0]);
    }
}
