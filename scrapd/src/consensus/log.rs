//! The log storage for `openraft`: `raft.db`, with the newest entries also in memory.
//!
//! New entries are read from memory, so that reading them does not wait for the disk. An entry is removed from memory
//! only after it is on disk.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use serde::de::DeserializeOwned;

use super::pace::Pace;
use super::store::{LogDb, LogMetadata, LogOp, LogRow, Owner, StoreError, WriteCallback};
use super::types::{LogEntry, LogId, Types, Vote};

/// Maximum number of entries that stay in memory after they are on disk.
const TAIL: usize = 256;
/// Maximum size of the entries that stay in memory after they are on disk, in bytes.
const TAIL_BYTES: usize = 4 << 20;
/// Maximum size of the entries in one message to a follower, in bytes. A message contains at least one entry.
const MESSAGE_BYTES: usize = 1 << 20;
/// Maximum number of entries in one message to a follower.
const MESSAGE_ENTRIES: u64 = 512;

struct Tail {
    /// The newest entries without a gap, with the size of each. Contains all entries that are not on disk yet.
    entries: BTreeMap<u64, (LogEntry, usize)>,
    bytes: usize,
    /// All entries below this index are on disk.
    durable: u64,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// Whether `committed` is newer than the value on disk.
    committed_unsaved: bool,
    committed_pace: Pace,
    purged: Option<LogId>,
    last: Option<LogId>,
}

impl Tail {
    fn push(&mut self, entry: LogEntry, size: usize) {
        self.last = Some(entry.log_id());
        if let Some((_, old)) = self.entries.insert(entry.log_id().index, (entry, size)) {
            self.bytes -= old;
        }
        self.bytes += size;
    }

    fn trim(&mut self) {
        while self.entries.len() > TAIL || self.bytes > TAIL_BYTES {
            match self.entries.first_entry() {
                Some(first) if *first.key() < self.durable => {
                    let (_, size) = first.remove();
                    self.bytes -= size;
                }
                Some(_) | None => return,
            }
        }
    }

    fn recount(&mut self) {
        self.bytes = self.entries.values().map(|(_, size)| size).sum();
    }
}

/// The log. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct RaftLog {
    db: LogDb,
    tail: Arc<RwLock<Tail>>,
    path: Arc<std::path::PathBuf>,
}

/// The history of this node, as far as the log contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogFacts {
    /// Whether a cluster was formed here.
    pub(crate) formed: bool,
    /// The last entry that was purged from the beginning of the log.
    pub(crate) purged: Option<LogId>,
    /// The last entry.
    pub(crate) last: Option<LogId>,
}

impl RaftLog {
    /// Opens `raft.db`.
    ///
    /// # Errors
    /// Returns an error if it is damaged or belongs to another node, or if SQLite fails.
    pub(crate) async fn open(path: &Path, owner: &Owner) -> Result<(Self, LogFacts), StoreError> {
        let (db, stored) = LogDb::open(path, owner, TAIL).await?;
        let purged: Option<LogId> = decode(path, "purged", stored.purged.as_deref())?;
        let expected = purged.map_or(0, |purged| purged.index + 1);
        if let Some(first) = stored.first.filter(|first| *first != expected) {
            let what = format!(
                "the log should begin with entry {expected}, but begins with entry {first}"
            );
            return Err(StoreError::Damaged { path: path.to_owned(), what });
        }
        let mut tail = Tail {
            entries: BTreeMap::new(),
            bytes: 0,
            durable: 0,
            vote: decode(path, "vote", stored.vote.as_deref())?,
            committed: decode::<Option<_>>(path, "committed", stored.committed.as_deref())?
                .flatten(),
            committed_unsaved: false,
            committed_pace: Pace::new(),
            purged,
            last: purged,
        };
        for row in stored.tail {
            let entry = parse(path, &row)?;
            tail.durable = row.index + 1;
            tail.push(entry, row.body.len());
        }
        tail.trim();
        let facts = LogFacts { formed: stored.formed, purged, last: tail.last };
        let tail = Arc::new(RwLock::new(tail));
        Ok((Self { db, tail, path: Arc::new(path.to_owned()) }, facts))
    }

    /// Returns whether an entry is on disk.
    #[cfg(test)]
    pub(super) fn is_durable(&self, index: u64) -> bool {
        self.with_tail(|tail| index < tail.durable)
    }

    /// Records that a cluster was formed here.
    ///
    /// # Errors
    /// Returns an error if this cannot be written.
    pub(crate) async fn mark_formed(&self) -> io::Result<()> {
        self.db.write(LogOp::Set(LogMetadata::Formed, b"true".to_vec())).await
    }

    /// Returns the vote and the last entry.
    pub(super) fn position(&self) -> (Option<Vote>, Option<LogId>) {
        self.with_tail(|tail| (tail.vote, tail.last))
    }

    /// Appends an entry and waits until it is on disk. Does not update the entries in memory, so it is only for a log
    /// that `openraft` does not use.
    ///
    /// # Errors
    /// Returns an error if the entry cannot be written.
    pub(super) async fn add(&self, entry: &LogEntry) -> io::Result<()> {
        let row = LogRow { index: entry.log_id().index, body: serde_json::to_vec(entry)? };
        self.db.write(LogOp::Append(vec![row], None)).await
    }

    /// Writes pending values and closes the database.
    pub(crate) async fn close(&self) {
        let unsaved = self.with_tail_mut(|tail| {
            std::mem::take(&mut tail.committed_unsaved).then_some(tail.committed)
        });
        if let Some(committed) = unsaved
            && let Ok(body) = serde_json::to_vec(&committed)
            && let Err(error) = self.db.write(LogOp::Set(LogMetadata::Committed, body)).await
        {
            tracing::warn!(%error, "cannot save the index of the last committed entry");
        }
        self.db.close().await;
    }

    fn with_tail<R>(&self, f: impl FnOnce(&Tail) -> R) -> R {
        f(&self.tail.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn with_tail_mut<R>(&self, f: impl FnOnce(&mut Tail) -> R) -> R {
        f(&mut self.tail.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the entries with `from <= index < to` in order, up to a total size of `bytes`. Returns at least one
    /// entry if there is one.
    async fn entries(&self, from: u64, to: u64, bytes: usize) -> io::Result<Vec<LogEntry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let (recent, first) = self.with_tail(|tail| {
            let mut size = 0_usize;
            let mut recent = Vec::new();
            for (entry, more) in tail.entries.range(from..to).map(|(_, entry)| entry) {
                if size >= bytes {
                    break;
                }
                size = size.saturating_add(*more);
                recent.push(entry.clone());
            }
            (recent, tail.entries.keys().next().copied())
        });
        let first = first.unwrap_or(u64::MAX);
        if from >= first {
            return Ok(recent);
        }
        let old = self.db.read(from, to.min(first), bytes).await.map_err(io::Error::other)?;
        let size: usize = old.iter().map(|row| row.body.len()).sum();
        let parsed = old.iter().map(|row| parse(&self.path, row).map_err(io::Error::other));
        let mut entries = parsed.collect::<io::Result<Vec<_>>>()?;
        // Only if the entries from the disk reach up to those in memory. The result may be short, but must not have a
        // gap.
        let complete = entries.last().is_none_or(|last| last.log_id().index + 1 == first);
        if complete && size < bytes {
            entries.extend(recent);
        }
        Ok(entries)
    }
}

fn decode<T: DeserializeOwned>(
    path: &Path,
    name: &str,
    body: Option<&[u8]>,
) -> Result<Option<T>, StoreError> {
    let parsed = body.map(serde_json::from_slice).transpose();
    parsed.map_err(|error| StoreError::damaged(path, format!("metadata `{name}`: {error}")))
}

fn parse(path: &Path, row: &LogRow) -> Result<LogEntry, StoreError> {
    let damaged = |what| StoreError::Damaged { path: path.to_owned(), what };
    let entry: LogEntry = serde_json::from_slice(&row.body)
        .map_err(|error| damaged(format!("entry {}: {error}", row.index)))?;
    let index = entry.log_id().index;
    if index != row.index {
        return Err(damaged(format!("entry {} contains the index {index}", row.index)));
    }
    Ok(entry)
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        let (from, to) = bounds(&range);
        self.entries(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, io::Error> {
        self.entries(start, end.min(start.saturating_add(MESSAGE_ENTRIES)), MESSAGE_BYTES).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.with_tail(|tail| tail.vote))
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        Ok(self
            .with_tail(|tail| LogState { last_purged_log_id: tail.purged, last_log_id: tail.last }))
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.db.write(LogOp::Set(LogMetadata::Vote, serde_json::to_vec(vote)?)).await?;
        self.with_tail_mut(|tail| tail.vote = Some(*vote));
        Ok(())
    }

    /// Is written with later entries. The value only determines how many entries are applied immediately after a
    /// restart, and `state.db` is almost always newer. So this call cannot fail, and needs no sync of its own.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.with_tail_mut(|tail| {
            tail.committed_unsaved |= tail.committed != committed;
            tail.committed = committed;
        });
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.with_tail(|tail| tail.committed))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut rows = Vec::new();
        let mut added = Vec::new();
        for entry in entries {
            let body = serde_json::to_vec(&entry)?;
            let index = entry.log_id().index;
            added.push((entry, body.len()));
            rows.push(LogRow { index, body });
        }
        let end = rows.last().map(|row| row.index + 1);
        let committed = self.with_tail_mut(|tail| {
            added.into_iter().for_each(|(entry, size)| tail.push(entry, size));
            let saves = tail.committed_unsaved && tail.committed_pace.try_round();
            tail.committed_unsaved &= !saves;
            saves.then_some(tail.committed)
        });
        let committed = committed.map(|committed| serde_json::to_vec(&committed)).transpose()?;
        let tail = Arc::clone(&self.tail);
        let done: WriteCallback = Box::new(move |result| {
            if let (Ok(()), Some(end)) = (&result, end) {
                let mut tail = tail.write().unwrap_or_else(PoisonError::into_inner);
                tail.durable = tail.durable.max(end);
                tail.trim();
            }
            callback.io_completed(result);
        });
        self.db.submit(LogOp::Append(rows, committed), done).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |last| last.index + 1);
        self.db.write(LogOp::Truncate(from)).await?;
        self.with_tail_mut(|tail| {
            tail.entries.split_off(&from);
            tail.recount();
            tail.durable = tail.durable.min(from);
            if tail.last.is_some_and(|end| end.index >= from) {
                tail.last = last.or(tail.purged);
            }
        });
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.db.write(LogOp::Purge(upto.index, serde_json::to_vec(&upto)?)).await?;
        self.with_tail_mut(|tail| {
            tail.entries = tail.entries.split_off(&(upto.index + 1));
            tail.recount();
            tail.purged = Some(upto);
            if tail.last < Some(upto) {
                tail.last = Some(upto);
            }
        });
        Ok(())
    }
}
