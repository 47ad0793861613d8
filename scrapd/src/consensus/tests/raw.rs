//! Writes log entries of a term directly, without `openraft`.

use openraft::alias::CommittedLeaderIdOf;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, alias::LeaderIdOf};

use crate::consensus::log::RaftLog;
use crate::consensus::types::{LogEntry, LogId, Types};

fn log_id(term: u64, index: u64) -> LogId {
    let leader: CommittedLeaderIdOf<Types> = LeaderIdOf::<Types>::new(term, 1).to_committed();
    LogId { leader_id: leader, index }
}

/// Appends empty entries and waits until they are on disk.
pub(super) async fn append(log: &RaftLog, term: u64, indexes: std::ops::Range<u64>) {
    let entries =
        indexes.map(|index| LogEntry { log_id: log_id(term, index), payload: EntryPayload::Blank });
    let (reply_sender, answer) = Types::oneshot();
    log.clone().append(entries, IOFlushed::signal(reply_sender)).await.unwrap();
    answer.await.unwrap().unwrap();
}

/// Removes everything after an entry.
pub(super) async fn truncate(log: &RaftLog, term: u64, last: u64) {
    log.clone().truncate_after(Some(log_id(term, last))).await.unwrap();
}

/// Returns the term of each entry, ordered by index from 0.
pub(super) async fn terms(log: &RaftLog) -> Vec<u64> {
    let entries = log.clone().try_get_log_entries(0..u64::MAX).await.unwrap();
    for (at, entry) in entries.iter().enumerate() {
        assert_eq!(entry.log_id.index, at as u64);
    }
    entries.iter().map(|entry| entry.log_id.leader_id.term).collect()
}

/// Returns the expected terms: each term repeated `count` times.
pub(super) fn expected(parts: &[(u64, usize)]) -> Vec<u64> {
    parts.iter().flat_map(|(term, count)| std::iter::repeat_n(*term, *count)).collect()
}
