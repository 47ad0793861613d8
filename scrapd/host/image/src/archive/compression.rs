//! Detects the compression of an archive by its first bytes, never by its name, and decompresses it.

use std::io::{self, Cursor, Read};

/// Limits for the memory that an archive can make a decoder allocate: 128 MiB for zstd, 256 MiB for xz.
const WINDOW_LOG_MAX: u32 = 27;
const MEMORY_MAX: u64 = 256 << 20;

/// Returns the decompressed bytes of a stream in zstd, xz or gzip format, and those of any other stream unchanged.
///
/// # Errors
/// Returns an error if the first bytes cannot be read or a decoder cannot be created.
pub fn decompress(mut input: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    let mut head = Vec::with_capacity(6);
    input.by_ref().take(6).read_to_end(&mut head)?;
    let archive = Cursor::new(head.clone()).chain(input);
    Ok(match head.as_slice() {
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            let mut decoder = zstd::stream::read::Decoder::new(archive)?;
            decoder.window_log_max(WINDOW_LOG_MAX)?;
            Box::new(decoder)
        }
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => {
            let flags = liblzma::stream::CONCATENATED;
            let stream = liblzma::stream::Stream::new_stream_decoder(MEMORY_MAX, flags)?;
            Box::new(liblzma::read::XzDecoder::new_stream(archive, stream))
        }
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(archive)),
        _ => Box::new(archive),
    })
}
