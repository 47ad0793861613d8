//! Streams of snapshots between nodes, with backpressure, and with a byte count and a BLAKE3 hash at the end.
//!
//! A stream consists of frames: the length of the frame (4 bytes, big-endian), then its data. A length of zero begins
//! the trailer: the number of bytes in the stream (8 bytes, big-endian) and their BLAKE3 hash (32 bytes). The receiver
//! holds the last bytes back until it has checked the trailer. `scrap_decide::replication` decides whether a node may
//! send a stream.
//!
//! If the highest bit of its length is set, a frame is compressed with zstd. The trailer describes the data before
//! compression. Only receivers that answer the queries of `peer::pacer` get such frames.
//!
//! **Invariant:** a stream without a valid trailer has no effect. `replicate` is asked before a stream is received, and
//! again after each change of the state while it is received.
//!
//! **Never:** wait forever. A stream without progress ends after a minute.

mod blob;
mod compression;
mod frames;
mod receive;
mod send;
mod template;

use crate::peer::messages::OfferBody;

pub use blob::offer_blob;
pub use frames::IDLE;
pub(crate) use receive::CATCH_UP;
pub use receive::{ReceiveError, pool_features, receive};
pub use send::send;
pub use template::{offer_template, receive_template};

/// Parses bytes as an offer and as the frames of a stream. For tests with malformed input.
///
/// # Panics
/// If a complete stream returns another amount of data than its trailer states.
pub async fn feed(bytes: &[u8]) {
    let _ = serde_json::from_slice::<OfferBody>(bytes);
    let (mut writer, mut reader) = tokio::io::duplex(bytes.len().saturating_add(1));
    let pieces = bytes.chunks(1_000).map(|piece| Ok::<_, std::io::Error>(piece.to_vec().into()));
    let wire = futures_util::stream::iter(pieces);
    let unwrapped = frames::read_frames(wire, &mut writer, IDLE).await;
    drop(writer);
    let mut data = Vec::new();
    let read = tokio::io::AsyncReadExt::read_to_end(&mut reader, &mut data).await;
    // The length is known only for a complete stream.
    let length = unwrapped.unwrap_or(data.len() as u64);
    assert!(read.is_ok() && length == data.len() as u64, "{length} bytes are {}", data.len());
}
