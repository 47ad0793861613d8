//! Passes arbitrary input to everything in this backend that parses external data. For fuzz tests: nothing may panic.

use std::path::Path;

use super::stream::EnvelopeReader;
use super::{dataset, diff, health, members, output, probe};

/// Parses the bytes as output of `zfs` and `zpool`.
pub fn parse_output(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let table = output::parse_properties(&text);
    for dataset in table.keys() {
        let _ = dataset::snapshots(dataset, &table);
    }
    let _ = output::parse_error("zfs", &text, "tank");
    let _ = (output::parse_estimate(&text), output::parse_token_guids(&text));
    let _ = diff::parse_diff(&text, Path::new("/tank"), usize::MAX);
    let _ = (probe::ZfsVersion::parse(&text), probe::KernelVersion::parse(&text));
    let _ = (health::parse_status(&text), members::parse_members("tank", &text, &text));
}

/// Parses the bytes as a stream of another node. Returns how many bytes would have reached the pool, or `None` if the
/// stream is invalid.
pub async fn parse_stream(mut bytes: &[u8]) -> Option<u64> {
    let (mut reader, _) = EnvelopeReader::begin(&mut bytes).await.ok()?;
    let mut inside = 0;
    while let Some(piece) = reader.read_piece().await.ok()? {
        inside += piece.len() as u64;
    }
    Some(inside)
}
