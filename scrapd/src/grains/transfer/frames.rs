//! Writes and reads the frames of a stream. The reader passes a frame on only after it has received the header of the
//! next one, so that a damaged end never looks like a complete stream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::local::agent_state::SendProgress;

/// Time without data after which the other side of a stream is considered gone, in either direction. A machine that
/// loses its power does not close its connections.
pub const IDLE: Duration = Duration::from_secs(60);
/// Maximum size of a frame.
pub(super) const FRAME_MAX: usize = 256 * 1024;
/// Length of the trailer after its zero.
const TRAILER: usize = 8 + blake3::OUT_LEN;

/// Reads data and sends it as frames. Returns the trailer, which the caller sends if the data is complete.
pub(super) async fn write_frames(
    mut from: impl AsyncRead + Unpin,
    out: &mpsc::Sender<io::Result<Bytes>>,
    progress: &Arc<SendProgress>,
    idle: Duration,
) -> io::Result<Trailer> {
    let mut trailer = Trailer::default();
    loop {
        let mut frame = BytesMut::with_capacity(FRAME_MAX + 4);
        frame.put_u32(0);
        let mut payload = frame.split_off(4);
        while payload.len() < FRAME_MAX {
            let room = FRAME_MAX - payload.len();
            if (&mut from).take(room as u64).read_buf(&mut payload).await? == 0 {
                break;
            }
            // Data from a slow source is sent without waiting for a full frame.
            if payload.len() >= FRAME_MAX / 4 {
                break;
            }
        }
        if payload.is_empty() {
            return Ok(trailer);
        }
        trailer.add(&payload);
        let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
        let mut head = BytesMut::with_capacity(4);
        head.put_u32(length);
        head.unsplit(payload);
        progress.bytes.store(trailer.bytes, Ordering::Relaxed);
        let sent = timeout(idle, out.send(Ok(head.freeze()))).await;
        sent.map_err(|_| timeout_error("the receiver accepted no data", idle))?
            .map_err(|_| closed_error())?;
    }
}

fn timeout_error(who: &str, idle: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{who} for {idle:?}"))
}

fn closed_error() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the receiver closed the connection")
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
        let mut wire = BytesMut::with_capacity(4 + TRAILER);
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
    let mut wire = BufferedStream { stream: wire, buffer: BytesMut::new(), idle };
    let mut trailer = Trailer::default();
    let mut held: Option<Bytes> = None;
    loop {
        let length = wire.take(4).await?;
        let length = length.iter().fold(0_usize, |value, byte| (value << 8) | usize::from(*byte));
        if length > FRAME_MAX {
            return Err(invalid_stream(format!("a frame of {length} bytes is too large")));
        }
        if length == 0 {
            let end = wire.take(TRAILER).await?;
            if end.as_ref() != trailer.to_bytes().get(4..).unwrap_or_default() {
                return Err(invalid_stream("the byte count or the hash does not match".to_owned()));
            }
            if let Some(last) = held.take() {
                into.write_all(&last).await?;
            }
            into.shutdown().await?;
            return Ok(trailer.bytes);
        }
        let payload = wire.take(length).await?;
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
    buffer: BytesMut,
    idle: Duration,
}

impl<S, E> BufferedStream<S>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
    E: std::error::Error + Send + Sync + 'static,
{
    async fn take(&mut self, length: usize) -> io::Result<Bytes> {
        while self.buffer.len() < length {
            let next = timeout(self.idle, self.stream.next()).await;
            match next.map_err(|_| timeout_error("the sender sent no data", self.idle))? {
                Some(Ok(bytes)) => self.buffer.extend_from_slice(&bytes),
                Some(Err(error)) => return Err(io::Error::other(error)),
                None => {
                    return Err(io::Error::new(
                        io::ErrorKind::UnexpectedEof,
                        "the stream ended before its trailer",
                    ));
                }
            }
        }
        Ok(self.buffer.split_to(length).freeze())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use tokio::io::AsyncReadExt;

    use super::*;

    const IDLE: Duration = Duration::from_secs(60);
    const SHORT: Duration = Duration::from_millis(20);

    async fn wire_of(data: &[u8]) -> Vec<u8> {
        let (out, mut wire) = mpsc::channel(1000);
        let trailer = write_frames(data, &out, &Arc::default(), IDLE).await.unwrap();
        out.send(Ok(trailer.to_bytes())).await.unwrap();
        drop(out);
        let mut bytes = Vec::new();
        while let Some(frame) = wire.recv().await {
            bytes.extend_from_slice(&frame.unwrap());
        }
        bytes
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
    async fn writer_times_out_when_the_receiver_stalls() {
        let (out, _wire) = mpsc::channel(1);
        let data = vec![1; 4 * FRAME_MAX];
        let result = write_frames(data.as_slice(), &out, &Arc::default(), SHORT).await;
        assert_eq!(result.err().map(|error| error.kind()), Some(io::ErrorKind::TimedOut));
    }
}
