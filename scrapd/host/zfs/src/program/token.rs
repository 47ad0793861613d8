//! Tokens of interrupted receives: what was received, and where the rest begins. OpenZFS formats them as
//! `version-checksum-length-hex`, where `hex` is a compressed list.

use std::io::Read;

use flate2::read::ZlibDecoder;
use zfs_core_sys::lzc_send_flags as send;

use super::error::{LzcError, LzcErrorCode, Result};
use super::list::{List, NvlistValue};

/// Maximum length of a token and of the list in it. Both have a few hundred bytes.
const BYTES_MAX: usize = 16 << 10;

/// The first block of a stream, and the format of its blocks.
#[derive(Debug)]
pub(super) struct StreamStart {
    pub(super) object: u64,
    pub(super) offset: u64,
    pub(super) flags: send::Type,
}

impl StreamStart {
    /// A whole stream in the format of `zfs send -L -c`.
    pub(super) const BEGINNING: Self = Self {
        object: 0,
        offset: 0,
        flags: send::LZC_SEND_FLAG_LARGE_BLOCK | send::LZC_SEND_FLAG_COMPRESS,
    };

    /// Parses a token.
    pub(super) fn parse(text: &str) -> Result<Self> {
        Self::read(text).ok_or_else(|| LzcError::new("resume", "a stream", LzcErrorCode::NoToken))
    }

    fn read(text: &str) -> Option<Self> {
        if text.len() > BYTES_MAX {
            return None;
        }
        let mut parts = text.splitn(4, '-');
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        let (version, sum, length) = (number()?, number()?, number()?);
        let compressed = unhex(parts.next()?)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= BYTES_MAX)?;
        if version != 1 || checksum(&compressed) != sum {
            return None;
        }
        let mut packed = Vec::with_capacity(length);
        ZlibDecoder::new(compressed.as_slice())
            .take(u64::try_from(length).ok()?)
            .read_to_end(&mut packed)
            .ok()
            .filter(|read| *read == length)?;
        let entries = List::unpack(&mut packed).ok()?.entries();
        let find = |name: &str| entries.iter().find(|(is, _)| is == name).map(|(_, value)| value);
        let number = |name| find(name).and_then(NvlistValue::number);
        let flags = [
            ("largeblockok", send::LZC_SEND_FLAG_LARGE_BLOCK),
            ("compressok", send::LZC_SEND_FLAG_COMPRESS),
            ("embedok", send::LZC_SEND_FLAG_EMBED_DATA),
            ("rawok", send::LZC_SEND_FLAG_RAW),
        ];
        let flags = flags.into_iter().filter_map(|(name, flag)| find(name).map(|_| flag)).sum();
        Some(Self { object: number("object")?, offset: number("offset")?, flags })
    }
}

/// Returns the first word of the checksum that OpenZFS uses: the sum of all words of four bytes.
fn checksum(bytes: &[u8]) -> u64 {
    let words = bytes.as_chunks().0.iter().copied();
    words.map(u32::from_le_bytes).fold(0, |sum, word| sum.wrapping_add(u64::from(word)))
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    text.len().is_multiple_of(2).then(|| text.as_bytes().chunks(2).map(byte).collect())?
}
