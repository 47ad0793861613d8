//! Stream format between two pools of this backend: a magic number, then frames of a tag, a length and a payload. The
//! frames are one header, removed paths, entries, chunks, and an end with the hash of everything before. Accesses no
//! folders, and verifies everything that it reads.

use std::collections::BTreeSet;

use scrap_schema::snapshot::{Guid, Snapshot};
use serde::{Deserialize, Serialize};

use super::manifest::{CHUNK, Hash, SnapshotManifest, encode_line, parse_line};
use super::path::RelPath;
use crate::datasets::{Cause, invalid_stream};

/// First bytes of every stream. The number is the version.
pub(super) const MAGIC: &[u8; 10] = b"SCRAPDIR1\n";
/// Size of a tag and a length.
const FRAME_HEAD: u64 = 5;
/// Maximum length of a payload: a batch of lines and one more line, for a file of up to 2 TiB.
const PAYLOAD_MAX: u32 = 256 << 20;
/// Approximate size of a batch of lines.
const BATCH: usize = 512 << 10;
/// Maximum size of all lines of one stream. Limits the memory that an untrusted sender can use.
const LINES_MAX: u64 = 1 << 30;

/// Type of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Tag {
    Header = b'H',
    Removed = b'R',
    Entries = b'E',
    Chunk = b'C',
    End = b'Z',
}

impl Tag {
    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        let all = [Self::Header, Self::Removed, Self::Entries, Self::Chunk, Self::End];
        all.into_iter().find(|tag| *tag as u8 == byte)
    }

    /// Returns the maximum length of a payload with this tag.
    pub(super) fn limit(self) -> u32 {
        match self {
            Self::Header | Self::End => 64 << 10,
            Self::Chunk => 1 << 20,
            Self::Removed | Self::Entries => PAYLOAD_MAX,
        }
    }
}

/// First frame of a stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DirStreamHeader {
    /// Snapshot at which the stream begins; `None` for a full one.
    pub(super) from: Option<Guid>,
    pub(super) snapshot: Snapshot,
    /// BLAKE3 hash of the manifest that must result.
    pub(super) manifest: Hash,
    /// Total size of the chunks that follow.
    pub(super) bytes: u64,
}

/// Encodes a frame.
pub(super) fn frame(tag: Tag, payload: &[u8]) -> Result<Vec<u8>, Cause> {
    let length = u32::try_from(payload.len()).ok().filter(|length| *length <= tag.limit());
    let length = length
        .ok_or_else(|| invalid_stream(format!("a frame of {} bytes is too long", payload.len())))?;
    Ok([&[tag as u8][..], &length.to_be_bytes(), payload].concat())
}

/// A stream without its chunks, and the list of these chunks.
pub(super) struct DirStreamPlan {
    /// Frames with the header, removed paths and entries.
    pub(super) frames: Vec<Vec<u8>>,
    pub(super) chunks: Vec<(Hash, u64)>,
}

impl DirStreamPlan {
    /// Plans the stream that turns `old` into `new`.
    pub(super) fn new(
        old: Option<&SnapshotManifest>,
        new: &SnapshotManifest,
        checksum: Hash,
    ) -> Result<Self, Cause> {
        let mut existing_chunks = old.map(SnapshotManifest::chunks).unwrap_or_default();
        let is_new =
            |(hash, length): &(Hash, u64)| existing_chunks.insert(*hash, *length).is_none();
        // In the order of the paths, so that packs are read forwards.
        let chunks: Vec<_> = new.ordered_chunks().filter(is_new).collect();
        let header = DirStreamHeader {
            from: old.map(|old| old.snapshot.guid),
            snapshot: new.snapshot.clone(),
            manifest: checksum,
            bytes: chunks.iter().map(|(_, length)| *length).fold(0, u64::saturating_add),
        };
        let mut frames =
            vec![frame(Tag::Header, &serde_json::to_vec(&header).map_err(invalid_stream)?)?];
        if let Some(old) = old {
            let removed = old.entries.keys().filter(|path| !new.entries.contains_key(*path));
            let lines = removed.map(|path| serde_json::to_string(path).map(|t| t + "\n"));
            batches(Tag::Removed, lines, &mut frames)?;
        }
        let changed = new
            .entries
            .iter()
            .filter(|(path, entry)| old.and_then(|old| old.entries.get(*path)) != Some(entry));
        batches(Tag::Entries, changed.map(|(path, entry)| encode_line(path, entry)), &mut frames)?;
        Ok(Self { frames, chunks })
    }

    /// Returns the exact length of the stream in bytes.
    pub(super) fn length(&self) -> u64 {
        let frames: u64 = self.frames.iter().map(|frame| frame.len() as u64).sum();
        let chunks: u64 = self.chunks.iter().map(|(_, length)| length + FRAME_HEAD).sum();
        MAGIC.len() as u64 + frames + chunks + FRAME_HEAD + 32
    }
}

fn batches(
    tag: Tag,
    lines: impl Iterator<Item = serde_json::Result<String>>,
    frames: &mut Vec<Vec<u8>>,
) -> Result<(), Cause> {
    let mut batch = String::new();
    for line in lines {
        batch.push_str(&line.map_err(invalid_stream)?);
        if batch.len() >= BATCH {
            frames.push(frame(tag, batch.as_bytes())?);
            batch.clear();
        }
    }
    if !batch.is_empty() {
        frames.push(frame(tag, batch.as_bytes())?);
    }
    Ok(())
}

/// Builds a manifest from a base and the lines of a stream.
pub(super) struct Assembly {
    header: DirStreamHeader,
    manifest: SnapshotManifest,
    lines: u64,
}

impl Assembly {
    /// Starts with the entries of the base, or with none.
    pub(super) fn new(header: DirStreamHeader, base: Option<SnapshotManifest>) -> Self {
        let entries = base.map(|base| base.entries).unwrap_or_default();
        let manifest = SnapshotManifest { snapshot: header.snapshot.clone(), entries };
        Self { header, manifest, lines: 0 }
    }

    fn lines<'a>(&mut self, payload: &'a [u8]) -> Result<std::str::Lines<'a>, Cause> {
        self.lines = self.lines.saturating_add(payload.len() as u64);
        if self.lines > LINES_MAX {
            return Err(invalid_stream("its file list is too large"));
        }
        Ok(std::str::from_utf8(payload).map_err(invalid_stream)?.lines())
    }

    /// Removes paths.
    pub(super) fn remove(&mut self, payload: &[u8]) -> Result<(), Cause> {
        for line in self.lines(payload)? {
            let path: RelPath = serde_json::from_str(line).map_err(invalid_stream)?;
            self.manifest.entries.remove(&path);
        }
        Ok(())
    }

    /// Adds or replaces entries.
    pub(super) fn add(&mut self, payload: &[u8]) -> Result<(), Cause> {
        for line in self.lines(payload)? {
            let (path, entry) = parse_line(line).map_err(invalid_stream)?;
            self.manifest.entries.insert(path, entry);
        }
        Ok(())
    }

    /// Returns the manifest if it matches the announced checksum and none of its paths leaves the dataset.
    pub(super) fn finish(self) -> Result<SnapshotManifest, Cause> {
        self.manifest.check().map_err(invalid_stream)?;
        let bytes = self.manifest.encode().map_err(invalid_stream)?;
        if Hash::of(&bytes) != self.header.manifest {
            return Err(invalid_stream("its file list does not match its checksum"));
        }
        Ok(self.manifest)
    }
}

/// The chunks that are still missing.
pub(super) struct MissingChunks {
    missing: BTreeSet<Hash>,
    /// Number of bytes that may still be received.
    left: u64,
}

impl MissingChunks {
    /// Collects the chunks of a manifest for which `have` returns no length.
    pub(super) fn new(
        manifest: &SnapshotManifest,
        header: &DirStreamHeader,
        have: impl Fn(&Hash) -> Option<u32>,
    ) -> Result<Self, Cause> {
        let mut missing = BTreeSet::new();
        for (hash, length) in manifest.chunks() {
            match have(&hash) {
                Some(here) if u64::from(here) == length => (),
                Some(_) => {
                    return Err(invalid_stream(format!(
                        "chunk {hash} has a different length on this node"
                    )));
                }
                None => {
                    missing.insert(hash);
                }
            }
        }
        Ok(Self { missing, left: header.bytes })
    }

    /// Checks a received chunk. Returns its hash, or `None` if it is not needed.
    pub(super) fn take(&mut self, chunk: &[u8]) -> Result<Option<Hash>, Cause> {
        let length = chunk.len() as u64;
        self.left = self
            .left
            .checked_sub(length)
            .ok_or_else(|| invalid_stream("it is longer than its header states"))?;
        if length == 0 || length > CHUNK {
            return Err(invalid_stream("a chunk has an invalid length"));
        }
        let hash = Hash::of(chunk);
        Ok(self.missing.remove(&hash).then_some(hash))
    }

    /// Returns an error if chunks are missing.
    pub(super) fn finish(&self) -> Result<(), Cause> {
        match self.missing.len() {
            0 => Ok(()),
            missing => Err(invalid_stream(format!("{missing} chunks are missing or damaged"))),
        }
    }
}
