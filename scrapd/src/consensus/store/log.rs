//! `raft.db`: the log, the vote and the marks of the consensus. Each write is on disk before it is acknowledged.
//!
//! One task owns the writing connection. It collects the waiting operations, writes them in one transaction with one
//! sync, and then acknowledges all of them. After a failed write it ends, because the content of the file is unknown
//! until it is opened again. This module does not interpret the entries.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use sqlx::sqlite::{SqlitePool, SqlitePoolOptions, SqliteSynchronous};
use sqlx::{Connection, Row, SqliteConnection};
use tokio::sync::{mpsc, oneshot};

use super::batch;
use super::crash::{self, Point};
use super::error::StoreError;
use super::open::{open_writer, options};

/// The present format of the entries. Entries of older formats must always remain readable.
const FORMAT: i64 = 1;
/// Maximum number of operations that wait for the writer. Further callers wait until there is space.
const QUEUE: usize = 1024;
/// Maximum number of operations in one transaction.
const BATCH: usize = 256;
/// Number of connections that read old entries.
const READERS: u32 = 2;

/// Called when an operation is on disk or has failed.
pub(crate) type WriteCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// An entry as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogRow {
    /// Its log index.
    pub(crate) index: u64,
    /// Its JSON.
    pub(crate) body: Vec<u8>,
}

/// A value that is stored in addition to the log entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogMetadata {
    /// The owner of the database.
    Owner,
    /// A cluster was formed on this node.
    Formed,
    /// The vote.
    Vote,
    /// The last entry that is known to be committed.
    Committed,
    /// The last entry that was purged from the beginning of the log.
    Purged,
}

impl LogMetadata {
    fn name(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::Formed => "formed",
            Self::Vote => "vote",
            Self::Committed => "committed",
            Self::Purged => "purged",
        }
    }
}

/// A change of the database.
pub(crate) enum LogOp {
    /// Appends entries. Also writes the newest value of [`LogMetadata::Committed`] if it is not on disk yet, because it
    /// is not worth a sync of its own.
    Append(Vec<LogRow>, Option<Vec<u8>>),
    /// Changes the value of a mark.
    Set(LogMetadata, Vec<u8>),
    /// Deletes the entries from this index on.
    Truncate(u64),
    /// Deletes the entries up to this index. The second value is the new one of [`LogMetadata::Purged`].
    Purge(u64, Vec<u8>),
    /// Closes the database.
    Close,
}

/// The node that a database belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The cluster.
    pub(crate) cluster: scrap_schema::id::ClusterId,
    /// The node.
    pub(crate) node: scrap_schema::id::NodeId,
}

/// The content of the database when it was opened.
#[derive(Debug, Default)]
pub(crate) struct StoredLog {
    /// Whether a cluster was formed on this node.
    pub(crate) formed: bool,
    /// The vote.
    pub(crate) vote: Option<Vec<u8>>,
    /// The last entry that is known to be committed.
    pub(crate) committed: Option<Vec<u8>>,
    /// The last entry that was purged from the beginning of the log.
    pub(crate) purged: Option<Vec<u8>>,
    /// The last entries.
    pub(crate) tail: Vec<LogRow>,
    /// Index of the first entry.
    pub(crate) first: Option<u64>,
}

/// The open database. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct LogDb {
    path: Arc<PathBuf>,
    ops: mpsc::Sender<(LogOp, WriteCallback)>,
    readers: SqlitePool,
}

impl LogDb {
    /// Opens or creates the database and verifies every entry.
    ///
    /// # Errors
    /// Returns an error if it is damaged or belongs to another node, or if SQLite fails.
    pub(crate) async fn open(
        path: &Path,
        owner: &Owner,
        tail: usize,
    ) -> Result<(Self, StoredLog), StoreError> {
        let mut connection =
            open_writer(path, SqliteSynchronous::Full, &super::migrations::log()).await?;
        check_owner(path, &mut connection, owner).await?;
        let mut stored = read_log(path, &mut connection, tail).await?;
        let mut read = async |mark| read_mark(path, &mut connection, mark).await;
        stored.formed = read(LogMetadata::Formed).await?.is_some();
        stored.vote = read(LogMetadata::Vote).await?;
        stored.committed = read(LogMetadata::Committed).await?;
        stored.purged = read(LogMetadata::Purged).await?;
        let readers = SqlitePoolOptions::new()
            .min_connections(0)
            .max_connections(READERS)
            .connect_lazy_with(options(path, SqliteSynchronous::Full).read_only(true));
        let (ops, queue) = mpsc::channel(QUEUE);
        tokio::spawn(write(connection, queue));
        Ok((Self { path: Arc::new(path.to_owned()), ops, readers }, stored))
    }

    /// Queues an operation for the writer, and calls `done` when it is on disk. Operations are executed in the order of
    /// these calls.
    ///
    /// # Errors
    /// Returns an error if the writer has stopped.
    pub(crate) async fn submit(&self, op: LogOp, done: WriteCallback) -> io::Result<()> {
        self.ops.send((op, done)).await.map_err(|_| self.stopped())
    }

    /// Executes an operation and waits until it is on disk.
    ///
    /// # Errors
    /// Returns an error if the write failed. Nothing can be written after that.
    pub(crate) async fn write(&self, op: LogOp) -> io::Result<()> {
        let (reply_sender, answer) = oneshot::channel();
        let done: WriteCallback = Box::new(move |result| {
            let _ = reply_sender.send(result);
        });
        self.submit(op, done).await?;
        answer.await.map_err(|_| self.stopped())?
    }

    fn stopped(&self) -> io::Error {
        let path = self.path.display();
        io::Error::other(format!("the writer of `{path}` has stopped after a failed write"))
    }

    /// Returns the stored entries with `from <= index < to` in order, up to a total size of `bytes`. Returns at least
    /// one entry if there is one.
    ///
    /// # Errors
    /// Returns an error if an entry is damaged, or if SQLite fails.
    pub(crate) async fn read(
        &self,
        from: u64,
        to: u64,
        bytes: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        let mut rows = sqlx::query(
            "SELECT position, format, checksum, body FROM log
             WHERE position >= ? AND position < ? ORDER BY position",
        )
        .bind(position(from))
        .bind(position(to))
        .fetch(&self.readers);
        let mut found = Vec::new();
        let mut size = 0_usize;
        let failed = StoreError::sql(&self.path, "reading entries");
        while let Some(row) = rows.try_next().await.map_err(&failed)? {
            let row = checked_row(&self.path, &row)?;
            size = size.saturating_add(row.body.len());
            found.push(row);
            if size >= bytes {
                break;
            }
        }
        Ok(found)
    }

    /// Writes pending operations and closes the database.
    pub(crate) async fn close(&self) {
        if self.write(LogOp::Close).await.is_err() {
            tracing::debug!(path = %self.path.display(), "the log is already closed");
        }
        self.readers.close().await;
    }
}

/// Converts an index to the signed numbers of SQLite. The difference does not matter for the values that occur.
fn position(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

fn checksum(position: i64, format: i64, body: &[u8]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&position.to_le_bytes()).update(&format.to_le_bytes()).update(body);
    let mut short = [0; 16];
    hasher.finalize_xof().fill(&mut short);
    short
}

fn mark_checksum(name: &str, body: &[u8]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(name.as_bytes()).update(&[0]).update(body);
    let mut short = [0; 16];
    hasher.finalize_xof().fill(&mut short);
    short
}

fn checked_row(path: &Path, row: &sqlx::sqlite::SqliteRow) -> Result<LogRow, StoreError> {
    let damaged = |what: String| StoreError::Damaged { path: path.to_owned(), what };
    let read = || -> Result<(i64, i64, Vec<u8>, Vec<u8>), sqlx::Error> {
        Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?, row.try_get(3)?))
    };
    let (position, format, sum, body) =
        read().map_err(|error| damaged(format!("an entry cannot be read: {error}")))?;
    if checksum(position, format, &body) != sum.as_slice() {
        return Err(damaged(format!("the checksum of entry {position} is wrong")));
    }
    if format != FORMAT {
        return Err(damaged(format!(
            "entry {position} has format {format}, but this version of scrapd supports only format {FORMAT}"
        )));
    }
    let index = u64::try_from(position)
        .map_err(|_| damaged(format!("entry {position} has a negative index")))?;
    Ok(LogRow { index, body })
}

/// Verifies every entry. Returns the last ones.
async fn read_log(
    path: &Path,
    connection: &mut SqliteConnection,
    tail: usize,
) -> Result<StoredLog, StoreError> {
    let mut rows =
        sqlx::query("SELECT position, format, checksum, body FROM log ORDER BY position")
            .fetch(connection);
    let mut stored = StoredLog::default();
    let mut newest = std::collections::VecDeque::new();
    let mut last: Option<u64> = None;
    while let Some(row) = rows.try_next().await.map_err(StoreError::sql(path, "reading the log"))? {
        let row = checked_row(path, &row)?;
        if let Some(last) = last
            && last + 1 != row.index
        {
            let what = format!("entries between {last} and {} are missing", row.index);
            return Err(StoreError::Damaged { path: path.to_owned(), what });
        }
        stored.first.get_or_insert(row.index);
        last = Some(row.index);
        if newest.len() >= tail {
            newest.pop_front();
        }
        newest.push_back(row);
    }
    stored.tail = newest.into();
    Ok(stored)
}

async fn read_mark(
    path: &Path,
    connection: &mut SqliteConnection,
    mark: LogMetadata,
) -> Result<Option<Vec<u8>>, StoreError> {
    let found: Option<(Vec<u8>, Vec<u8>)> =
        sqlx::query_as("SELECT checksum, body FROM meta WHERE name = ?")
            .bind(mark.name())
            .fetch_optional(connection)
            .await
            .map_err(StoreError::sql(path, "reading its metadata"))?;
    let Some((sum, body)) = found else { return Ok(None) };
    if mark_checksum(mark.name(), &body) != sum.as_slice() {
        let what = format!("the checksum of metadata `{}` is wrong", mark.name());
        return Err(StoreError::Damaged { path: path.to_owned(), what });
    }
    Ok(Some(body))
}

/// Checks that the database belongs to this node. Its owner never changes.
async fn check_owner(
    path: &Path,
    connection: &mut SqliteConnection,
    owner: &Owner,
) -> Result<(), StoreError> {
    let encode = |source| StoreError::Encode { path: path.to_owned(), what: "owner", source };
    let own = serde_json::to_vec(owner).map_err(encode)?;
    match read_mark(path, connection, LogMetadata::Owner).await? {
        Some(found) if found == own => Ok(()),
        Some(found) => Err(StoreError::Foreign {
            path: path.to_owned(),
            theirs: String::from_utf8_lossy(&found).into_owned(),
            ours: String::from_utf8_lossy(&own).into_owned(),
        }),
        None => set_mark(connection, LogMetadata::Owner, &own)
            .await
            .map_err(StoreError::sql(path, "writing its owner")),
    }
}

async fn set_mark(
    connection: &mut SqliteConnection,
    mark: LogMetadata,
    body: &[u8],
) -> Result<(), sqlx::Error> {
    sqlx::query("INSERT OR REPLACE INTO meta (name, checksum, body) VALUES (?, ?, ?)")
        .bind(mark.name())
        .bind(mark_checksum(mark.name(), body).as_slice())
        .bind(body)
        .execute(connection)
        .await?;
    Ok(())
}

/// The writing task. It ends when the database is closed, when all handles are dropped, or after a failed write.
async fn write(
    mut connection: SqliteConnection,
    mut queue: mpsc::Receiver<(LogOp, WriteCallback)>,
) {
    let mut batch = Vec::with_capacity(BATCH);
    while queue.recv_many(&mut batch, BATCH).await > 0 {
        let (ops, dones): (Vec<LogOp>, Vec<WriteCallback>) = batch.drain(..).unzip();
        let ops = join_appends(ops);
        let result = commit(&mut connection, &ops).await;
        let failed = result.err().map(|error| error.to_string());
        if let Some(error) = &failed {
            tracing::error!(%error, "cannot write the log; no further writes are attempted");
        } else {
            crash::point(Point::LogAfterCommit);
        }
        let close = failed.is_none() && ops.iter().any(|op| matches!(op, LogOp::Close));
        if close {
            // The last connection that closes writes the WAL into the database file.
            if let Err(error) = connection.close().await {
                tracing::warn!(%error, "the log was not closed cleanly");
            }
            dones.into_iter().for_each(|done| done(Ok(())));
            return;
        }
        for done in dones {
            done(failed.as_ref().map_or(Ok(()), |error| Err(io::Error::other(error.clone()))));
        }
        if failed.is_some() {
            return;
        }
    }
}

/// Makes one operation of each run of appends, because each statement costs more than its rows.
fn join_appends(mut ops: Vec<LogOp>) -> Vec<LogOp> {
    ops.dedup_by(|later, earlier| {
        let (LogOp::Append(more, newer), LogOp::Append(rows, committed)) = (later, earlier) else {
            return false;
        };
        rows.append(more);
        *committed = newer.take().or(committed.take());
        true
    });
    ops
}

/// Executes operations in one transaction with one sync.
async fn commit(connection: &mut SqliteConnection, ops: &[LogOp]) -> Result<(), sqlx::Error> {
    // A single statement is a transaction by itself.
    if let [op @ LogOp::Append(rows, None)] = ops
        && rows.len() <= batch::ROWS
    {
        crash::point(Point::LogBeforeCommit);
        return execute(connection, op).await;
    }
    let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await?;
    for op in ops {
        execute(&mut transaction, op).await?;
    }
    for op in ops {
        match op {
            LogOp::Append(..) => crash::point(Point::LogBeforeCommit),
            LogOp::Truncate(_) => crash::point(Point::TruncateBeforeCommit),
            LogOp::Purge(..) => crash::point(Point::PurgeBeforeCommit),
            LogOp::Set(..) | LogOp::Close => (),
        }
    }
    transaction.commit().await?;
    if ops.iter().any(|op| matches!(op, LogOp::Purge(..))) {
        crash::point(Point::PurgeAfterCommit);
    }
    Ok(())
}

async fn execute(connection: &mut SqliteConnection, op: &LogOp) -> Result<(), sqlx::Error> {
    match op {
        LogOp::Append(rows, committed) => {
            if let Some(committed) = committed {
                set_mark(connection, LogMetadata::Committed, committed).await?;
            }
            let insert = "INSERT OR REPLACE INTO log (position, format, checksum, body) ";
            batch::execute_with_rows(connection, (insert, ""), rows, |mut values, row| {
                let position = position(row.index);
                values
                    .push_bind(position)
                    .push_bind(FORMAT)
                    .push_bind(checksum(position, FORMAT, &row.body).as_slice())
                    .push_bind(row.body.as_slice());
            })
            .await?;
        }
        LogOp::Set(mark, body) => set_mark(connection, *mark, body).await?,
        LogOp::Truncate(from) => {
            sqlx::query("DELETE FROM log WHERE position >= ?")
                .bind(position(*from))
                .execute(connection)
                .await?;
        }
        LogOp::Purge(upto, body) => {
            set_mark(connection, LogMetadata::Purged, body).await?;
            sqlx::query("DELETE FROM log WHERE position <= ?")
                .bind(position(*upto))
                .execute(connection)
                .await?;
        }
        LogOp::Close => (),
    }
    Ok(())
}
