//! Stream format of the in-memory backend: a magic number, the length and checksum of the header, the header, and the
//! file contents, whose checksum is in the header. Only tests use it.

use scrap_schema::snapshot::{Guid, Snapshot};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::MemTree;
use crate::datasets::{Cause, invalid_stream};

const MAGIC: &[u8; 10] = b"SCRAPMEM1\n";
const HEADER_MAX: u64 = 64 << 20;
/// Upper bound for the size of magic number, checksums and header without the paths.
const OVERHEAD: u64 = 512;

/// Header of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MemStreamHeader {
    pub(super) from: Option<Guid>,
    pub(super) snapshot: Snapshot,
    pub(super) removed: Vec<String>,
    files: Vec<(String, u64)>,
    checksum: String,
}

impl MemStreamHeader {
    /// Returns the total size of the contents that follow.
    pub(super) fn length(&self) -> u64 {
        self.files.iter().fold(0, |sum, (_, length)| sum.saturating_add(*length))
    }
}

fn changed_files<'a>(
    old: &'a MemTree,
    new: &'a MemTree,
) -> impl Iterator<Item = (&'a String, &'a std::sync::Arc<Vec<u8>>)> {
    new.iter().filter(|(path, contents)| old.get(*path) != Some(contents))
}

/// Returns an upper bound for the size of a stream between two trees; zero if and only if they are equal.
pub(super) fn stream_bound(old: &MemTree, new: &MemTree) -> u64 {
    let entry = |path: &String| path.len() as u64 * 6 + 64;
    let added: u64 =
        changed_files(old, new).map(|(path, contents)| contents.len() as u64 + entry(path)).sum();
    let removed: u64 = old.keys().filter(|path| !new.contains_key(*path)).map(entry).sum();
    if added + removed == 0 { 0 } else { added + removed + OVERHEAD }
}

/// Encodes a whole stream.
pub(super) fn encode(
    from: Option<Guid>,
    snapshot: &Snapshot,
    old: &MemTree,
    new: &MemTree,
) -> Result<Vec<u8>, Cause> {
    let removed = old.keys().filter(|path| !new.contains_key(*path)).cloned().collect();
    let files =
        changed_files(old, new).map(|(path, bytes)| (path.clone(), bytes.len() as u64)).collect();
    let body: Vec<u8> =
        changed_files(old, new).flat_map(|(_, bytes)| bytes.iter().copied()).collect();
    let checksum = blake3::hash(&body).to_string();
    let header = MemStreamHeader { from, snapshot: snapshot.clone(), removed, files, checksum };
    let text = serde_json::to_vec(&header).map_err(invalid_stream)?;
    let mut out = MAGIC.to_vec();
    out.extend((text.len() as u64).to_be_bytes());
    out.extend(blake3::hash(&text).as_bytes());
    out.extend(text);
    out.extend(body);
    Ok(out)
}

/// Reads and verifies the header of a stream.
pub(super) async fn read_header(
    input: &mut (dyn AsyncRead + Send + Unpin),
) -> Result<MemStreamHeader, Cause> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic).await.map_err(invalid_stream)?;
    if magic != *MAGIC {
        return Err(Cause::BadStream("it is not a stream of the `mem` backend".to_owned()));
    }
    let length = input.read_u64().await.map_err(invalid_stream)?;
    if length > HEADER_MAX {
        return Err(Cause::BadStream("its header is too long".to_owned()));
    }
    let mut hash = [0; 32];
    input.read_exact(&mut hash).await.map_err(invalid_stream)?;
    let mut text = Vec::new();
    let mut limited = input.take(length);
    limited.read_to_end(&mut text).await.map_err(invalid_stream)?;
    if blake3::hash(&text) != hash {
        return Err(Cause::BadStream("its header does not match its checksum".to_owned()));
    }
    serde_json::from_slice(&text).map_err(invalid_stream)
}

/// Reads the contents that the header lists, and verifies their checksum.
pub(super) async fn read_body(
    header: &MemStreamHeader,
    input: &mut (dyn AsyncRead + Send + Unpin),
) -> Result<MemTree, Cause> {
    let mut tree = MemTree::new();
    let mut hasher = blake3::Hasher::new();
    for (path, length) in &header.files {
        let mut contents = Vec::new();
        let mut limited = (&mut *input).take(*length);
        limited.read_to_end(&mut contents).await.map_err(invalid_stream)?;
        if contents.len() as u64 != *length {
            return Err(Cause::BadStream(format!("it ends within `{path}`")));
        }
        hasher.update(&contents);
        tree.insert(path.clone(), contents.into());
    }
    if hasher.finalize().to_string() != header.checksum {
        return Err(Cause::BadStream("it does not match its checksum".to_owned()));
    }
    Ok(tree)
}
