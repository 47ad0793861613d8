//! Envelope around a ZFS stream: a header that describes it, pieces with a checksum each, and an end. The reader finds
//! damage before a byte of it reaches the pool.

use scrap_schema::snapshot::{Guid, Snapshot};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::datasets::{Cause, invalid_stream, read_error, write_error};

pub(super) mod features;

/// First bytes of every stream. The number is the version.
const MAGIC: &[u8; 10] = b"SCRAPZFS1\n";
/// Maximum size of a piece in bytes.
pub(super) const PIECE: usize = 128 << 10;
const HEADER_MAX: u32 = 16 << 10;
const HASH: usize = 32;
/// Size of the envelope of one piece.
const PIECE_HEAD: u64 = 4 + HASH as u64;

/// Description of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ZfsStreamHeader {
    /// Snapshot at which it begins; `None` for a full stream.
    pub(super) from: Option<Guid>,
    pub(super) snapshot: Snapshot,
    /// Whether it begins at another dataset's snapshot, and so can only become a new dataset.
    pub(super) clone: bool,
    /// Whether it is the rest of an interrupted stream.
    pub(super) rest: bool,
}

/// Estimates the length of the envelope with a ZFS stream of this length.
pub(super) fn length(inside: u64) -> u64 {
    let pieces = inside.div_ceil(PIECE as u64);
    inside + pieces * PIECE_HEAD + 2 * PIECE_HEAD + MAGIC.len() as u64 + 300
}

/// Writes an envelope.
pub(super) struct EnvelopeWriter<'a> {
    out: &'a mut (dyn AsyncWrite + Send + Unpin),
    written: u64,
    pieces: blake3::Hasher,
}

impl<'a> EnvelopeWriter<'a> {
    /// Writes the header.
    pub(super) async fn begin(
        out: &'a mut (dyn AsyncWrite + Send + Unpin),
        header: &ZfsStreamHeader,
    ) -> Result<Self, Cause> {
        let mut writer = Self { out, written: 0, pieces: blake3::Hasher::new() };
        let text = serde_json::to_vec(header).map_err(invalid_stream)?;
        writer.write(MAGIC).await?;
        writer.write_piece(&text).await?;
        Ok(writer)
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Cause> {
        self.out.write_all(bytes).await.map_err(write_error)?;
        self.written = self.written.saturating_add(bytes.len() as u64);
        Ok(())
    }

    /// Writes one piece of at most [`PIECE`] bytes. Only `end` may write an empty one, which marks the end.
    pub(super) async fn write_piece(&mut self, bytes: &[u8]) -> Result<(), Cause> {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
        let hash = frame_hash(&self.pieces, length, bytes);
        self.pieces.update(&hash);
        self.write(&length).await?;
        self.write(&hash).await?;
        self.write(bytes).await
    }

    /// Writes the end. Returns the total length.
    pub(super) async fn end(mut self) -> Result<u64, Cause> {
        self.write_piece(&[]).await?;
        self.out.flush().await.map_err(write_error)?;
        Ok(self.written)
    }
}

/// Returns the hash of a piece. It depends on all pieces before, so that none can be removed or moved.
fn frame_hash(before: &blake3::Hasher, length: [u8; 4], bytes: &[u8]) -> [u8; HASH] {
    let mut hasher = before.clone();
    hasher.update(&length).update(bytes);
    *hasher.finalize().as_bytes()
}

/// Reads an envelope.
pub(super) struct EnvelopeReader<'a> {
    input: &'a mut (dyn AsyncRead + Send + Unpin),
    pieces: blake3::Hasher,
}

impl<'a> EnvelopeReader<'a> {
    /// Reads the header.
    pub(super) async fn begin(
        input: &'a mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<(Self, ZfsStreamHeader), Cause> {
        let mut magic = [0; MAGIC.len()];
        input.read_exact(&mut magic).await.map_err(read_error)?;
        if magic != *MAGIC {
            return Err(Cause::other_backend("zfs"));
        }
        let mut reader = Self { input, pieces: blake3::Hasher::new() };
        let text = reader.read_frame(HEADER_MAX).await?;
        let header = serde_json::from_slice(&text).map_err(invalid_stream)?;
        Ok((reader, header))
    }

    async fn read_frame(&mut self, limit: u32) -> Result<Vec<u8>, Cause> {
        let mut length = [0; 4];
        self.input.read_exact(&mut length).await.map_err(read_error)?;
        if u32::from_be_bytes(length) > limit {
            return Err(invalid_stream("it contains a frame that is too long"));
        }
        let mut hash = [0; HASH];
        self.input.read_exact(&mut hash).await.map_err(read_error)?;
        let mut bytes = vec![0; usize::try_from(u32::from_be_bytes(length)).unwrap_or(0)];
        self.input.read_exact(&mut bytes).await.map_err(read_error)?;
        if frame_hash(&self.pieces, length, &bytes) != hash {
            return Err(invalid_stream("it does not match its checksum"));
        }
        self.pieces.update(&hash);
        Ok(bytes)
    }

    /// Reads the next piece; `None` at the end.
    pub(super) async fn read_piece(&mut self) -> Result<Option<Vec<u8>>, Cause> {
        let limit = u32::try_from(PIECE).unwrap_or(u32::MAX);
        let piece = self.read_frame(limit).await?;
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::Epoch;
    use scrap_schema::snapshot::{Purpose, SnapshotName};
    use scrap_schema::time::Timestamp;

    use super::*;

    fn header() -> ZfsStreamHeader {
        let name = SnapshotName { epoch: Epoch(1), seq: 2, purpose: Purpose::Replication };
        let snapshot = Snapshot { name, guid: Guid(7), created: Timestamp(5) };
        ZfsStreamHeader { from: Some(Guid(3)), snapshot, clone: false, rest: false }
    }

    async fn write_stream(pieces: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = EnvelopeWriter::begin(&mut bytes, &header()).await.unwrap();
        for piece in pieces {
            writer.write_piece(piece).await.unwrap();
        }
        let length = writer.end().await.unwrap();
        assert_eq!(length, bytes.len() as u64);
        bytes
    }

    async fn read(mut bytes: &[u8]) -> Result<(ZfsStreamHeader, Vec<Vec<u8>>), Cause> {
        let (mut reader, header) = EnvelopeReader::begin(&mut bytes).await?;
        let mut pieces = Vec::new();
        while let Some(piece) = reader.read_piece().await? {
            pieces.push(piece);
        }
        Ok((header, pieces))
    }

    #[tokio::test]
    async fn stream_chunks_round_trip() {
        let large = vec![7; PIECE];
        let bytes = write_stream(&[b"one", &large, b"three"]).await;
        let inside = 8 + PIECE as u64;
        assert!(length(inside).abs_diff(bytes.len() as u64) < 300, "{}", bytes.len());
        let (read_header, pieces) = read(&bytes).await.unwrap();
        assert_eq!(read_header, header());
        assert_eq!(pieces, [b"one".to_vec(), large, b"three".to_vec()]);
    }

    #[tokio::test]
    async fn damaged_truncated_or_reordered_stream_is_rejected() {
        let good = write_stream(&[b"first", b"other"]).await;
        for at in 0..good.len() {
            assert!(read(&good[..at]).await.is_err(), "cut at {at}");
            let mut flipped = good.clone();
            flipped[at] ^= 1;
            assert!(read(&flipped).await.is_err(), "flipped at {at}");
        }
        let piece = 4 + HASH + 5;
        let end = good.len() - 4 - HASH;
        let mut swapped = good[..end - 2 * piece].to_vec();
        swapped.extend(&good[end - piece..end]);
        swapped.extend(&good[end - 2 * piece..end - piece]);
        swapped.extend(&good[end..]);
        assert!(read(&swapped).await.is_err());
        let mut left_out = good[..end - 2 * piece].to_vec();
        left_out.extend(&good[end - piece..]);
        assert!(read(&left_out).await.is_err());
    }
}
