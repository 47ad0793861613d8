//! Reads the log of a grain on this node. The owner of a grain also requests the logs of earlier owners, and merges
//! them.
//!
//! **Invariant:** only the owner of a grain gets its logs from other nodes.

mod merge;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{Stream, unfold};
use scrap_host::runtime::{LogChunk, LogMark, Runtime as _, RuntimeError};
use scrap_schema::id::{Epoch, GrainId};

use crate::local::Host;

pub(crate) use merge::{LogSelection, MergedLog};

/// Maximum number of bytes that are read at once.
pub(crate) const PIECE: usize = 64 << 10;

/// Returns the offsets of the last `tail` lines of a grain's log on this node, or of the whole log.
///
/// # Errors
/// Returns the error of the runtime.
pub(crate) async fn find_range(
    host: &Host,
    grain: GrainId,
    tail: Option<u32>,
) -> Result<Range<u64>, RuntimeError> {
    // The start first: lines that are written in between belong to the range.
    let start = match tail {
        Some(_) => host.runtime.logs(grain, 0, tail, 0).await?.next,
        None => 0,
    };
    let end = host.runtime.logs(grain, u64::MAX, None, 0).await?.next;
    Ok(start..end)
}

/// Returns the text of a log on this node between two offsets. Each line begins with the epoch and the time in which it
/// was written.
pub(crate) fn stamped_lines(
    host: Arc<Host>,
    grain: GrainId,
    range: Range<u64>,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    unfold((range, false), move |(range, mut is_inside_line)| {
        let host = Arc::clone(&host);
        async move {
            let limit = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(PIECE);
            if limit == 0 {
                return None;
            }
            let chunk = match host.runtime.logs(grain, range.start, None, limit.min(PIECE)).await {
                Ok(chunk) if chunk.text.is_empty() => return None,
                Ok(chunk) => chunk,
                Err(error) => return Some((Err(io::Error::other(error)), (0..0, false))),
            };
            let text = with_prefixes(&chunk, &mut is_inside_line, |mark| {
                let epoch = mark.map_or(Epoch(0), |mark| mark.epoch);
                format!("{epoch} {} ", time_text(mark))
            });
            Some((Ok(Bytes::from(text)), (chunk.next..range.end, is_inside_line)))
        }
    })
}

/// Returns when a line was written, or a hyphen if this is unknown.
pub(crate) fn time_text(mark: Option<&LogMark>) -> String {
    mark.map_or_else(|| "-".to_owned(), |mark| mark.at.to_string())
}

/// Returns the text of a chunk with a prefix before each line. `is_inside_line` states whether the text continues a
/// line, and is updated.
pub(crate) fn with_prefixes(
    chunk: &LogChunk,
    is_inside_line: &mut bool,
    prefix: impl Fn(Option<&LogMark>) -> String,
) -> Vec<u8> {
    let mut text = Vec::with_capacity(chunk.text.len().saturating_mul(2));
    let mut offset = chunk.next.saturating_sub(chunk.text.len() as u64);
    let (mut marks, mut mark) = (chunk.marks.iter().peekable(), None);
    for line in chunk.text.split_inclusive(|byte| *byte == b'\n') {
        while let Some(next) = marks.next_if(|next| next.from <= offset) {
            mark = Some(next);
        }
        if !*is_inside_line {
            text.extend_from_slice(prefix(mark).as_bytes());
        }
        text.extend_from_slice(line);
        *is_inside_line = !line.ends_with(b"\n");
        offset = offset.saturating_add(line.len() as u64);
    }
    text
}

#[cfg(test)]
mod tests {
    use scrap_schema::time::Timestamp;

    use super::*;

    #[test]
    fn prefixes_are_only_at_the_beginning_of_lines() {
        let mark = |from, epoch| LogMark { from, at: Timestamp(0), epoch: Epoch(epoch) };
        // The text begins at offset 10.
        let chunk = |text: &str, marks: Vec<LogMark>| LogChunk {
            text: text.as_bytes().to_vec(),
            next: 10 + text.len() as u64,
            marks,
        };
        let mut is_inside_line = true;
        let mut prefixed = |chunk: &LogChunk| {
            let prefix =
                |mark: Option<&LogMark>| format!("{}: ", mark.map_or(Epoch(0), |mark| mark.epoch));
            String::from_utf8(with_prefixes(chunk, &mut is_inside_line, prefix)).unwrap()
        };
        let text = chunk("end\nold\nnew\npart", vec![mark(2, 1), mark(18, 2)]);
        assert_eq!(prefixed(&text), "end\n1: old\n2: new\n2: part");
        assert_eq!(prefixed(&chunk(" of it\nlast\n", Vec::new())), " of it\n0: last\n");
        assert_eq!(time_text(None), "-");
        assert_eq!(time_text(Some(&mark(0, 1))), "1970-01-01T00:00:00.000Z");
    }
}
