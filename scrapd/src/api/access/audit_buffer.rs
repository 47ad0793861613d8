//! Collects audit entries for actions that do not change the replicated state: rejected requests, and sessions inside
//! grains. Reports them to the cluster.
//!
//! **Invariant:** no request waits for its audit entry. Repeated entries are merged, so clients cannot fill the log.
//!
//! **Never:** record changes. `apply` does that.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use scrap_host::os::clock;
use scrap_host::os::sync::lock;
use scrap_schema::audit::Note;
use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::time::Timestamp;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::consensus::Consensus;

/// Maximum number of different entries in one report. The rest is merged into one entry with their number.
const MAX_ENTRIES: usize = 40;
/// Pause between two reports.
const PAUSE: Duration = Duration::from_secs(5);
/// Maximum length of a text, in characters.
const TEXT_MAX: usize = 160;

/// Interval in which [`AuditBuffer::record_rate_limited`] records a client at most once.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3_600);

/// The client, its request, and why the request was rejected.
type EntryKey = (String, String, Option<String>);

/// Entries that are not reported yet. Cloning is cheap, and all clones share the entries.
#[derive(Debug, Clone, Default)]
pub struct AuditBuffer(
    Arc<Mutex<BTreeMap<EntryKey, (Timestamp, u32)>>>,
    Arc<Mutex<BTreeMap<String, Instant>>>,
);

fn truncate(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

impl AuditBuffer {
    /// Records the request of a client, or why it was rejected.
    pub fn record(&self, client: &str, request: &str, refused: Option<&str>) {
        self.add((truncate(client), truncate(request), refused.map(truncate)), (clock::wall(), 1));
    }

    /// Like [`Self::record`], for rejections that repeat without a user's request, such as those of a machine that
    /// connects again and again. Records each client at most once per hour, and only a limited number of clients.
    pub fn record_rate_limited(&self, client: &str, request: &str, refused: &str) {
        let mut lately = lock(&self.1);
        lately.retain(|_, since| since.elapsed() < REPEAT_INTERVAL);
        if lately.len() < MAX_ENTRIES && !lately.contains_key(client) {
            lately.insert(client.to_owned(), Instant::now());
            self.record(client, request, Some(refused));
        }
    }

    fn add(&self, entry_key: EntryKey, (at, times): (Timestamp, u32)) {
        let mut notes = lock(&self.0);
        let full = notes.len() >= MAX_ENTRIES && !notes.contains_key(&entry_key);
        let why = entry_key.2.as_ref().map(|_| "several reasons".to_owned());
        let rest = || ("several clients".to_owned(), "further requests".to_owned(), why);
        let entry = notes.entry(if full { rest() } else { entry_key }).or_insert((at, 0));
        entry.1 = entry.1.saturating_add(times);
    }

    fn take_all(&self) -> Vec<Note> {
        let notes = std::mem::take(&mut *lock(&self.0));
        let note = |((by, what, refused), (at, times))| Note { at, by, what, refused, times };
        notes.into_iter().map(note).collect()
    }

    /// Reports the entries to the cluster until `shutdown` is cancelled, and once more after that.
    pub async fn report_entries(
        self,
        me: NodeId,
        consensus: Consensus,
        shutdown: CancellationToken,
    ) {
        loop {
            let ends = tokio::select! {
                () = clock::sleep_aligned(PAUSE) => false,
                () = shutdown.cancelled() => true,
            };
            let notes = self.take_all();
            if !notes.is_empty() {
                let command = Command::AppendAuditEntries { node: me, notes: notes.clone() };
                if let Err(error) = consensus.propose_own(command).await {
                    warn!(%error, "cannot write audit entries yet; retrying");
                    for Note { at, by, what, refused, times } in notes {
                        self.add((by, what, refused), (at, times));
                    }
                }
            }
            if ends {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_requests_are_merged() {
        let notes = AuditBuffer::default();
        for number in 0..1_000 {
            notes.record(
                "unauthenticated client at 10.0.0.9",
                "GET /v1/grains",
                Some("there is no token"),
            );
            notes.record(
                "unauthenticated client at 10.0.0.9",
                &format!("GET /{number}"),
                Some("no"),
            );
        }
        let all = notes.take_all();
        assert_eq!(all.len(), MAX_ENTRIES + 1);
        assert_eq!(all.iter().map(|note| note.times).sum::<u32>(), 2_000);
        assert!(all.iter().any(|note| note.times == 1_000), "{all:?}");
        assert!(notes.take_all().is_empty());
        for number in 0..1_000 {
            notes.record_rate_limited("unauthenticated client at 10.0.0.9", "connect", "no");
            notes.record_rate_limited(
                &format!("unauthenticated client at {number}"),
                "connect",
                "no",
            );
        }
        let all = notes.take_all();
        assert!(all.len() <= MAX_ENTRIES && all.iter().all(|note| note.times == 1), "{all:?}");
    }
}
