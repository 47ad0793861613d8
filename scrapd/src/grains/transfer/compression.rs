//! Compresses the frames of a stream with zstd as long as this takes less time than it saves on the link.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;

/// The level of zstd. Higher ones are too slow for small machines.
const LEVEL: i32 = 3;
/// Number of frames that are sent as they are after one that was not worth it.
const SKIPPED: u32 = 8;

/// Decides for each frame of a stream whether it is compressed.
#[derive(Default)]
pub(super) struct Compressor {
    skip: u32,
}

impl Compressor {
    /// Returns the compressed data if they are smaller. The link carries `rate` bytes per second.
    pub(super) fn compress(&mut self, data: &[u8], rate: usize) -> Option<Vec<u8>> {
        if let Some(left) = self.skip.checked_sub(1) {
            self.skip = left;
            return None;
        }
        let began = Instant::now();
        let packed = zstd::bulk::compress(data, LEVEL).ok()?;
        let saved = data.len().saturating_sub(packed.len());
        let saved_time = Duration::from_micros(saved as u64 * 1_000_000 / (rate as u64).max(1));
        // On a link that is much slower than the processor, each frame is worth an attempt.
        let link_time = Duration::from_micros(data.len() as u64 * 1_000_000 / (rate as u64).max(1));
        if began.elapsed() > saved_time.max(link_time / SKIPPED) {
            self.skip = SKIPPED;
        }
        (saved > 0).then_some(packed)
    }
}

/// Returns the data of a compressed frame, which must not exceed `limit`.
pub(super) fn decompress(packed: &[u8], limit: usize) -> io::Result<Bytes> {
    let data = zstd::bulk::decompress(packed, limit).map_err(|error| {
        io::Error::new(io::ErrorKind::InvalidData, format!("cannot decompress a frame: {error}"))
    })?;
    Ok(data.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_pauses_when_the_link_is_faster() {
        for (rate, expected) in [(1, [true, true]), (usize::MAX, [true, false])] {
            let mut compressor = Compressor::default();
            let compressed = [(); 2].map(|()| compressor.compress(&[7; 1 << 16], rate).is_some());
            assert_eq!(compressed, expected, "{rate} B/s");
        }
    }
}
