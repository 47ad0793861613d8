//! The manifest of a snapshot: every path with its type, attributes, size and chunks. Its bytes are the same on every
//! node, so that one checksum verifies a copy. Contains neither the position of chunks nor the current state of a head.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::LazyLock;

use scrap_schema::snapshot::Snapshot;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::attributes::{ExtendedAttributes, is_kept};
use super::path::{self, RelPath};

/// Size of the chunks that files are split into.
pub(super) const CHUNK: u64 = 1 << 20;
/// Maximum length of a line without its path and chunks.
const LINE_MAX: u64 = 256;
/// Length of one chunk in a line.
const HASH_TEXT: u64 = 67;

/// BLAKE3 hash of a chunk or manifest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Hash(pub(super) [u8; 32]);

impl Hash {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }
}

/// Hash of a whole chunk of zeros. In a head, it is a hole, which takes no space.
static HOLE: LazyLock<Hash> = LazyLock::new(|| Hash::of(&vec![0; CHUNK as usize]));

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Hash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Hash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let hash = blake3::Hash::from_hex(text).map_err(de::Error::custom)?;
        Ok(Self(*hash.as_bytes()))
    }
}

/// Type of an entry, with its contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum ManifestEntryKind {
    /// A folder.
    Dir,
    /// A file with its chunks in order, all of [`CHUNK`] bytes except the last.
    File { size: u64, chunks: Vec<Hash> },
    /// A symbolic link with its target, escaped like a path. It may point anywhere, because this backend never follows
    /// it.
    Symlink { target: String },
    /// Another name of the file at the path `to`, which sorts before this one.
    HardLink { to: RelPath },
    /// A named pipe.
    Fifo,
    /// The place of a Unix socket. The socket itself ends with the program that created it. Without permissions, it
    /// stands for a whiteout, which marks a deleted file in the writable layer of a service.
    Socket,
}

/// One entry of a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ManifestEntry {
    /// The permission bits, including setuid, setgid and sticky.
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Nanoseconds since 1970.
    pub(super) mtime: i64,
    /// Extended attributes. Those of a hard link are in the entry of the file.
    pub(super) extended: ExtendedAttributes,
    pub(super) kind: ManifestEntryKind,
}

impl ManifestEntry {
    pub(super) fn is_whiteout(&self) -> bool {
        self.kind == ManifestEntryKind::Socket && self.mode == 0
    }
}

/// One line of a manifest or a stream.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ManifestLine {
    path: RelPath,
    mode: u32,
    uid: u32,
    gid: u32,
    mtime: i64,
    #[serde(default, skip_serializing_if = "ExtendedAttributes::is_empty")]
    extended: ExtendedAttributes,
    kind: ManifestEntryKind,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ManifestHeader {
    scrap_manifest: u32,
    snapshot: Snapshot,
}

/// All entries of a snapshot. A parent comes before its children.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SnapshotManifest {
    pub(super) snapshot: Snapshot,
    pub(super) entries: BTreeMap<RelPath, ManifestEntry>,
}

/// Returns the length of the chunk with this number, for a file of this size.
pub(super) fn chunk_length(size: u64, number: usize) -> u64 {
    size.saturating_sub(CHUNK.saturating_mul(number as u64)).min(CHUNK)
}

/// Encodes one entry as a line, including the newline.
pub(super) fn encode_line(
    path: &RelPath,
    entry: &ManifestEntry,
) -> Result<String, serde_json::Error> {
    let ManifestEntry { mode, uid, gid, mtime, extended, kind } = entry.clone();
    let line = ManifestLine { path: path.clone(), mode, uid, gid, mtime, extended, kind };
    let mut text = serde_json::to_string(&line)?;
    text.push('\n');
    Ok(text)
}

/// Decodes one line.
pub(super) fn parse_line(text: &str) -> Result<(RelPath, ManifestEntry), String> {
    let line: ManifestLine = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let ManifestLine { path, mode, uid, gid, mtime, extended, kind } = line;
    Ok((path, ManifestEntry { mode, uid, gid, mtime, extended, kind }))
}

/// Returns an upper bound for the line of an entry. `size` is the size of its file, and `texts` the length of its link
/// target and its extended attributes.
pub(super) fn max_line_length(path: &RelPath, size: u64, texts: u64) -> u64 {
    path.text_length() + LINE_MAX + texts * 3 + size.div_ceil(CHUNK) * HASH_TEXT
}

impl SnapshotManifest {
    /// Encodes the manifest: a header line, then one line per path.
    pub(super) fn encode(&self) -> Result<Vec<u8>, serde_json::Error> {
        let header = ManifestHeader { scrap_manifest: 1, snapshot: self.snapshot.clone() };
        let mut text = serde_json::to_string(&header)?;
        text.push('\n');
        for (path, entry) in &self.entries {
            text.push_str(&encode_line(path, entry)?);
        }
        Ok(text.into_bytes())
    }

    /// Decodes and checks the result of [`Self::encode`].
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(bytes).map_err(|error| error.to_string())?;
        let mut lines = text.lines();
        let header = lines.next().ok_or("it is empty")?;
        let header: ManifestHeader =
            serde_json::from_str(header).map_err(|error| error.to_string())?;
        if header.scrap_manifest != 1 {
            return Err(format!("it has the unknown version {}", header.scrap_manifest));
        }
        let entries = lines.map(parse_line).collect::<Result<_, _>>()?;
        let manifest = Self { snapshot: header.snapshot, entries };
        manifest.check()?;
        Ok(manifest)
    }

    /// Checks that all entries can be created in order in an empty folder without leaving it. Each parent must be a
    /// folder of this manifest, and so never a link. Hard links must refer to files, and sizes must match the chunks.
    /// Only attributes that snapshots contain are valid.
    pub(super) fn check(&self) -> Result<(), String> {
        let kind = |path: &RelPath| self.entries.get(path).map(|entry| &entry.kind);
        if kind(&RelPath::ROOT) != Some(&ManifestEntryKind::Dir) {
            return Err("its root is not a folder".to_owned());
        }
        for (path, entry) in &self.entries {
            if let Some((parent, _)) = path.split()
                && kind(&parent) != Some(&ManifestEntryKind::Dir)
            {
                return Err(format!("the parent of `{path}` is not a folder"));
            }
            let is_valid = match &entry.kind {
                ManifestEntryKind::Dir | ManifestEntryKind::Fifo | ManifestEntryKind::Socket => {
                    true
                }
                ManifestEntryKind::File { size, chunks } => {
                    chunks.len() as u64 == size.div_ceil(CHUNK)
                }
                ManifestEntryKind::Symlink { target } => path::unescape(target)
                    .is_some_and(|target| !target.is_empty() && !target.contains(&0)),
                ManifestEntryKind::HardLink { to } => {
                    to < path && matches!(kind(to), Some(ManifestEntryKind::File { .. }))
                }
            };
            let is_known = entry.extended.keys().all(|name| is_kept(name, true));
            if !is_valid || !is_known || entry.mode > 0o7777 {
                return Err(format!("the entry `{path}` is invalid"));
            }
        }
        Ok(())
    }

    /// Returns the chunks of all files with their lengths, in the order of the paths.
    pub(super) fn ordered_chunks(&self) -> impl Iterator<Item = (Hash, u64)> {
        self.files().flat_map(|(_, size, chunks)| {
            chunks.iter().enumerate().map(move |(number, hash)| (*hash, chunk_length(size, number)))
        })
    }

    /// Returns every distinct chunk with its length.
    pub(super) fn chunks(&self) -> HashMap<Hash, u64> {
        self.ordered_chunks().collect()
    }

    /// Returns the path, the size and the chunks of each file.
    pub(super) fn files(&self) -> impl Iterator<Item = (&RelPath, u64, &[Hash])> {
        self.entries.iter().filter_map(|(path, entry)| {
            let ManifestEntryKind::File { size, chunks } = &entry.kind else { return None };
            Some((path, *size, chunks.as_slice()))
        })
    }

    /// Returns the total size of all files, without their holes.
    pub(super) fn size(&self) -> u64 {
        let sizes = self.files().map(|(_, size, chunks)| {
            let holes = chunks.iter().filter(|hash| **hash == *HOLE).count() as u64;
            size.saturating_sub(holes.saturating_mul(CHUNK))
        });
        sizes.fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use scrap_schema::id::Epoch;
    use scrap_schema::snapshot::{Guid, Purpose, SnapshotName};
    use scrap_schema::time::Timestamp;

    fn manifest(entries: &[(&str, ManifestEntryKind)]) -> SnapshotManifest {
        let name = SnapshotName { epoch: Epoch(1), seq: 1, purpose: Purpose::Replication };
        let snapshot = Snapshot { name, guid: Guid(7), created: Timestamp(5) };
        let entry = |kind: &ManifestEntryKind| ManifestEntry {
            mode: 0o644,
            uid: 0,
            gid: 0,
            mtime: -5,
            extended: ExtendedAttributes::new(),
            kind: kind.clone(),
        };
        let entries =
            entries.iter().map(|(path, kind)| (path.parse().unwrap(), entry(kind))).collect();
        SnapshotManifest { snapshot, entries }
    }

    fn file(size: u64) -> ManifestEntryKind {
        ManifestEntryKind::File {
            size,
            chunks: vec![Hash([1; 32]); usize::try_from(size.div_ceil(CHUNK)).unwrap()],
        }
    }

    #[test]
    fn manifest_round_trips_as_text() {
        let link = ManifestEntryKind::Symlink { target: "../%ff".to_owned() };
        let hard = ManifestEntryKind::HardLink { to: "a/f".parse().unwrap() };
        let mut valid = manifest(&[
            (".", ManifestEntryKind::Dir),
            ("a", ManifestEntryKind::Dir),
            ("a/f", file(CHUNK + 1)),
            ("b", link),
            ("c", hard),
            ("d", ManifestEntryKind::Fifo),
            ("e", ManifestEntryKind::Socket),
        ]);
        let plain = encode_line(&RelPath::ROOT, &valid.entries[&RelPath::ROOT]).unwrap();
        assert!(!plain.contains("extended"), "checksums of stored manifests would change: {plain}");
        let note = [("user.note".to_owned(), "a%00".to_owned())].into();
        valid.entries.get_mut(&RelPath::ROOT).unwrap().extended = note;
        let bytes = valid.encode().unwrap();
        assert_eq!(SnapshotManifest::decode(&bytes), Ok(valid.clone()));
        for (path, entry) in &valid.entries {
            let bound = max_line_length(path, 2 * CHUNK, 9);
            assert!(encode_line(path, entry).unwrap().len() as u64 <= bound);
        }
    }

    #[test]
    fn holes_take_no_space() {
        let sparse = ManifestEntryKind::File {
            size: 2 * CHUNK + 5,
            chunks: vec![*HOLE, Hash([1; 32]), Hash([2; 32])],
        };
        let all = manifest(&[(".", ManifestEntryKind::Dir), ("a", sparse), ("b", file(7))]);
        assert_eq!(all.size(), CHUNK + 12);
    }

    #[test]
    fn manifest_with_escaping_path_is_rejected() {
        let link = || ManifestEntryKind::Symlink { target: "/etc".to_owned() };
        let hard = |to: &str| ManifestEntryKind::HardLink { to: to.parse().unwrap() };
        let dir = (".", ManifestEntryKind::Dir);
        let bad = [
            vec![("a", file(0))],
            vec![dir.clone(), ("a", link()), ("a/passwd", file(0))],
            vec![dir.clone(), ("a/b", file(0))],
            vec![dir.clone(), ("a", hard("b")), ("b", file(0))],
            vec![dir.clone(), ("a", link()), ("b", hard("a"))],
            vec![dir.clone(), ("b", hard("a"))],
            vec![dir.clone(), ("a", ManifestEntryKind::File { size: 5, chunks: Vec::new() })],
            vec![dir.clone(), ("a", ManifestEntryKind::Symlink { target: String::new() })],
        ];
        for entries in bad {
            assert!(manifest(&entries).check().is_err(), "{entries:?}");
        }
        let mut labelled = manifest(std::slice::from_ref(&dir));
        let label = [("security.selinux".to_owned(), String::new())].into();
        labelled.entries.get_mut(&RelPath::ROOT).unwrap().extended = label;
        assert!(labelled.check().is_err());
        assert_eq!(manifest(&[dir]).check(), Ok(()));
    }
}
