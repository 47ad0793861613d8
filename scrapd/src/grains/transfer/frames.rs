//! Writes and reads the frames of a stream. The reader passes a frame on only after it has received the header of the
//! next one, so that a damaged end never looks like a complete stream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use super::compression::{Compressor, decompress};
use crate::local::agent_state::SendProgress;
use crate::peer::pacer::Pacer;

/// Time without data after which the other side of a stream is considered gone, in either direction. A machine that
/// loses its power does not close its connections.
pub const IDLE: Duration = Duration::from_secs(60);
/// Maximum size of a frame.
pub(super) const FRAME_MAX: usize = 256 * 1024;
/// Size of the length at the beginning of a frame.
const LENGTH: usize = 4;
/// The bit in the length of a frame that marks it as compressed.
const COMPRESSED: usize = 1 << 31;
/// Length of the trailer after its zero.
const TRAILER: usize = 8 + blake3::OUT_LEN;

/// The destination of frames.
pub(super) trait FrameSink {
    /// Returns the rate of the link in bytes per second, if frames may be compressed.
    fn rate(&self) -> Option<usize>;
    /// Sends a frame that compression has shortened by `saved` bytes.
    fn put(
        &mut self,
        frame: Bytes,
        saved: usize,
        progress: &SendProgress,
    ) -> impl Future<Output = io::Result<()>> + Send;
}

impl FrameSink for Pacer {
    fn rate(&self) -> Option<usize> {
        self.rate_for_compression()
    }

    async fn put(&mut self, frame: Bytes, saved: usize, progress: &SendProgress) -> io::Result<()> {
        self.record_saved(saved);
        self.send_counted(frame, &progress.on_wire).await
    }
}

/// Reads data and sends it as frames. Returns the trailer, which the caller sends if the data is complete.
pub(super) async fn write_frames(
    mut from: impl AsyncRead + Unpin,
    out: &mut impl FrameSink,
    progress: &Arc<SendProgress>,
) -> io::Result<Trailer> {
    let (mut trailer, mut compressor) = (Trailer::default(), Compressor::default());
    loop {
        // The length is filled in below. Data from a slow source is sent without waiting for a full frame.
        let mut frame = BytesMut::with_capacity(LENGTH + FRAME_MAX);
        frame.put_u32(0);
        let mut source = (&mut from).take(FRAME_MAX as u64);
        while frame.len() < LENGTH + FRAME_MAX / 4 && source.read_buf(&mut frame).await? > 0 {}
        let mut payload = frame.split_off(LENGTH);
        let (size, mut mark) = (payload.len(), 0);
        if size == 0 {
            return Ok(trailer);
        }
        trailer.add(&payload);
        if let Some(packed) = out.rate().and_then(|rate| compressor.compress(&payload, rate)) {
            payload.clear();
            payload.put_slice(&packed);
            mark = COMPRESSED;
        }
        let (saved, length) = (size - payload.len(), u32::try_from(payload.len() | mark));
        frame.copy_from_slice(&length.map_err(io::Error::other)?.to_be_bytes());
        frame.unsplit(payload);
        out.put(frame.freeze(), saved, progress).await?;
        progress.bytes.store(trailer.bytes, Ordering::Relaxed);
    }
}

/// The byte count and the hash of a stream.
#[derive(Default)]
pub(super) struct Trailer {
    pub(super) bytes: u64,
    hash: blake3::Hasher,
}

impl Trailer {
    fn add(&mut self, payload: &[u8]) {
        self.bytes = self.bytes.saturating_add(payload.len() as u64);
        self.hash.update(payload);
    }

    /// Returns the trailer as it is sent, including the zero before it.
    pub(super) fn to_bytes(&self) -> Bytes {
        let mut wire = BytesMut::with_capacity(LENGTH + TRAILER);
        wire.put_u32(0);
        wire.put_u64(self.bytes);
        wire.put_slice(self.hash.finalize().as_bytes());
        wire.freeze()
    }
}

/// Reads frames and writes their data to `into`. Closes `into` only after a valid trailer. If the stream breaks, does
/// not match the trailer, or sends no data for `idle`, `into` is left without an end, and its reader gets an error.
pub(super) async fn read_frames<S, E>(
    wire: S,
    into: &mut DuplexStream,
    idle: Duration,
) -> io::Result<u64>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
    E: std::error::Error + Send + Sync + 'static,
{
    let mut wire = BufferedStream { stream: wire, unread: Bytes::new(), idle };
    let mut trailer = Trailer::default();
    let mut held: Option<Bytes> = None;
    loop {
        let length = wire.take(LENGTH).await?;
        let length = length.iter().fold(0_usize, |value, byte| (value << 8) | usize::from(*byte));
        let (length, is_compressed) = (length & !COMPRESSED, length & COMPRESSED != 0);
        if length > FRAME_MAX {
            return Err(invalid_stream(format!("a frame of {length} bytes is too large")));
        }
        if length == 0 && !is_compressed {
            let end = wire.take(TRAILER).await?;
            if end.as_ref() != trailer.to_bytes().get(LENGTH..).unwrap_or_default() {
                return Err(invalid_stream("the byte count or the hash does not match".to_owned()));
            }
            if let Some(last) = held.take() {
                into.write_all(&last).await?;
            }
            into.shutdown().await?;
            return Ok(trailer.bytes);
        }
        let payload = wire.take(length).await?;
        let payload = if is_compressed { decompress(&payload, FRAME_MAX)? } else { payload };
        if payload.is_empty() {
            return Err(invalid_stream("a compressed frame is empty".to_owned()));
        }
        trailer.add(&payload);
        if let Some(before) = held.replace(payload) {
            into.write_all(&before).await?;
        }
    }
}

fn invalid_stream(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

struct BufferedStream<S> {
    stream: S,
    unread: Bytes,
    idle: Duration,
}

impl<S, E> BufferedStream<S>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
    E: std::error::Error + Send + Sync + 'static,
{
    async fn take(&mut self, length: usize) -> io::Result<Bytes> {
        let mut taken = BytesMut::with_capacity(length);
        while taken.len() + self.unread.len() < length {
            taken.put(std::mem::take(&mut self.unread));
            let next = timeout(self.idle, self.stream.next()).await;
            let silent = || format!("the sender sent no data for {:?}", self.idle);
            let next = next.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, silent()))?;
            let ended = "the stream ended before its trailer";
            let next = next.ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, ended))?;
            self.unread = next.map_err(io::Error::other)?;
        }
        taken.put(self.unread.split_to(length - taken.len()));
        Ok(taken.freeze())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use tokio::io::AsyncReadExt;

    use super::*;

    const IDLE: Duration = Duration::from_secs(60);
    const SHORT: Duration = Duration::from_millis(20);

    /// The rate of a link, and the bytes that it has carried.
    impl FrameSink for (Option<usize>, Vec<u8>) {
        fn rate(&self) -> Option<usize> {
            self.0
        }

        async fn put(&mut self, frame: Bytes, _: usize, _: &SendProgress) -> io::Result<()> {
            self.1.extend_from_slice(&frame);
            Ok(())
        }
    }

    async fn wire_of(data: &[u8]) -> Vec<u8> {
        wire_at(None, data).await
    }

    async fn wire_at(rate: Option<usize>, data: &[u8]) -> Vec<u8> {
        let mut out = (rate, Vec::new());
        let trailer = write_frames(data, &mut out, &Arc::default()).await.unwrap();
        [out.1.as_slice(), &trailer.to_bytes()].concat()
    }

    /// Returns the data that a reader gets, and the result of the stream.
    async fn read(wire: &[u8], piece: usize) -> (Vec<u8>, io::Result<u64>) {
        let pieces: Vec<_> = wire
            .chunks(piece)
            .map(|piece| Ok::<_, io::Error>(Bytes::copy_from_slice(piece)))
            .collect();
        let (mut into, mut from) = tokio::io::duplex(1 << 22);
        let result = read_frames(stream::iter(pieces), &mut into, IDLE).await;
        drop(into);
        let mut got = Vec::new();
        from.read_to_end(&mut got).await.unwrap();
        (got, result)
    }

    #[tokio::test]
    async fn frames_round_trip() {
        for length in [0, 1, FRAME_MAX - 1, FRAME_MAX, FRAME_MAX + 1, 3 * FRAME_MAX + 17] {
            let data: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let wire = wire_of(&data).await;
            let (got, result) = read(&wire, 1000).await;
            assert_eq!(result.unwrap(), length as u64);
            assert!(got == data, "length {length}");
        }
    }

    #[tokio::test]
    async fn truncated_stream_is_rejected() {
        let data: Vec<u8> = (0..2 * FRAME_MAX + 5).map(|at| (at % 251) as u8).collect();
        let wire = wire_of(&data).await;
        for twentieth in 0..20 {
            let cut = wire.len() * twentieth / 20;
            let (got, result) = read(&wire[..cut], 4096).await;
            assert!(result.is_err(), "cut at {cut}");
            assert!(got.len() < data.len(), "cut at {cut}");
        }
        let (got, result) = read(&wire[..wire.len() - 1], 4096).await;
        assert!(result.is_err());
        assert!(got.len() < data.len());
    }

    #[tokio::test]
    async fn flipped_bit_is_detected_at_any_position() {
        let data: Vec<u8> = (0..FRAME_MAX + 5).map(|at| (at % 251) as u8).collect();
        let wire = wire_of(&data).await;
        for at in [0, 3, 4, 1000, FRAME_MAX, wire.len() - 40, wire.len() - 33, wire.len() - 1] {
            let mut damaged = wire.clone();
            damaged[at] ^= 1;
            let (got, result) = read(&damaged, 4096).await;
            assert!(result.is_err(), "flipped at {at}");
            assert!(got.len() < data.len(), "flipped at {at}");
        }
    }

    /// The stream transfers a part of its data, and then nothing more without an end.
    #[tokio::test]
    async fn reader_times_out_when_the_sender_stalls() {
        let data: Vec<u8> = (0..2 * FRAME_MAX).map(|at| (at % 251) as u8).collect();
        let wire = wire_of(&data).await;
        let part = stream::iter([Ok::<_, io::Error>(Bytes::copy_from_slice(&wire[..FRAME_MAX]))]);
        let (mut into, _from) = tokio::io::duplex(1 << 22);
        let result = read_frames(part.chain(stream::pending()), &mut into, SHORT).await;
        let error = result.unwrap_err();
        assert_eq!(error.to_string(), "the sender sent no data for 20ms");
    }

    #[tokio::test]
    async fn compressed_and_plain_frames_round_trip() {
        let mut data = vec![7; 3 * FRAME_MAX];
        blake3::Hasher::new().finalize_xof().fill(&mut data[FRAME_MAX..2 * FRAME_MAX]);
        let wire = wire_at(Some(1), &data).await;
        assert!((FRAME_MAX..FRAME_MAX + 1000).contains(&wire.len()), "{} bytes", wire.len());
        let (got, result) = read(&wire, 1000).await;
        assert_eq!(result.unwrap(), data.len() as u64);
        assert!(got == data);
    }

    #[tokio::test]
    async fn compressed_frame_is_rejected_when_it_is_damaged_or_too_large() {
        let too_large = zstd::bulk::compress(&vec![0; FRAME_MAX + 1], 1).unwrap();
        for packed in [too_large, b"no zstd".to_vec(), Vec::new()] {
            let length = u32::try_from(packed.len() | COMPRESSED).unwrap();
            let (got, result) = read(&[&length.to_be_bytes(), &*packed].concat(), 1000).await;
            assert_eq!((got.len(), result.unwrap_err().kind()), (0, io::ErrorKind::InvalidData));
        }
    }
}
