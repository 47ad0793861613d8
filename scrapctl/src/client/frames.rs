//! Parses the response of an exec: frames of kind (1 byte), length (4 bytes, big endian) and payload. No I/O.

use scrap_schema::api::ExecEnd;
use thiserror::Error;

/// Maximum size of a payload.
const PAYLOAD_BYTES_MAX: usize = 16 << 20;
const HEAD_BYTES: usize = 5;

/// One frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExecFrame {
    /// Output of the program on stdout.
    Stdout(Vec<u8>),
    /// Output of the program on stderr.
    Stderr(Vec<u8>),
    /// The exit status of the program, or the error that ended it.
    End(ExecEnd),
}

/// Why bytes are not a valid frame.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum InvalidFrame {
    /// The kind is unknown: a newer version, or not a frame at all.
    #[error("frame of unknown kind {0}")]
    Kind(u8),
    /// The payload is larger than any that a node sends.
    #[error("frame of {0} bytes is too large")]
    TooLong(usize),
    /// The last frame cannot be parsed.
    #[error("cannot parse the exit status of the program: {0}")]
    End(String),
}

/// A parser that buffers incomplete frames.
#[derive(Debug, Default)]
pub(crate) struct ExecFrameParser(Vec<u8>);

impl ExecFrameParser {
    /// Adds received bytes and returns the frames that are now complete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<Vec<ExecFrame>, InvalidFrame> {
        self.0.extend_from_slice(bytes);
        let mut frames = Vec::new();
        let mut at = 0;
        while let Some((frame, length)) = parse_first(self.0.get(at..).unwrap_or_default())? {
            frames.push(frame);
            at += length;
        }
        self.0.drain(..at);
        Ok(frames)
    }
}

fn parse_first(bytes: &[u8]) -> Result<Option<(ExecFrame, usize)>, InvalidFrame> {
    let Some((head, rest)) = bytes.split_first_chunk::<HEAD_BYTES>() else { return Ok(None) };
    let [kind, length @ ..] = *head;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if !(1..=3).contains(&kind) {
        return Err(InvalidFrame::Kind(kind));
    }
    if length > PAYLOAD_BYTES_MAX {
        return Err(InvalidFrame::TooLong(length));
    }
    let Some(payload) = rest.get(..length) else { return Ok(None) };
    let frame = match kind {
        1 => ExecFrame::Stdout(payload.to_vec()),
        2 => ExecFrame::Stderr(payload.to_vec()),
        _ => ExecFrame::End(
            serde_json::from_slice(payload)
                .map_err(|error| InvalidFrame::End(error.to_string()))?,
        ),
    };
    Ok(Some((frame, HEAD_BYTES + length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&[kind][..], &length, payload].concat()
    }

    #[test]
    fn parser_returns_same_frames_for_any_split() {
        let end = ExecEnd { status: Some(3), error: None };
        let stream = [
            frame(1, b"out"),
            frame(2, b""),
            frame(2, b"err"),
            frame(3, &serde_json::to_vec(&end).unwrap()),
        ]
        .concat();
        let expected = vec![
            ExecFrame::Stdout(b"out".to_vec()),
            ExecFrame::Stderr(Vec::new()),
            ExecFrame::Stderr(b"err".to_vec()),
            ExecFrame::End(end),
        ];
        for size in 1..=stream.len() {
            let mut frames = ExecFrameParser::default();
            let got = stream.chunks(size).flat_map(|part| frames.push(part).unwrap());
            assert_eq!(got.collect::<Vec<_>>(), expected, "in pieces of {size}");
        }
    }

    #[test]
    fn parser_rejects_invalid_frames() {
        assert_eq!(ExecFrameParser::default().push(b"HTTP/1.1"), Err(InvalidFrame::Kind(b'H')));
        assert_eq!(
            ExecFrameParser::default().push(&[1, 0xff, 0, 0, 0]),
            Err(InvalidFrame::TooLong(0xff00_0000))
        );
    }
}
