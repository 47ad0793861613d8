//! `state.db`: the replicated state as rows. Each batch of log entries is one transaction, which also contains the new
//! position in the log.
//!
//! One task owns the writing connection. A power failure can lose the last commits (`synchronous=NORMAL`). They are
//! still in the log, because [`StateDb::checkpoint`] runs before any part of the log is purged.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use scrap_decide::cluster::{Cluster, Key};
use sqlx::sqlite::SqliteSynchronous;
use sqlx::{Connection, SqliteConnection};
use tokio::sync::{mpsc, oneshot};

use super::batch;
use super::crash::{self, Point};
use super::error::StoreError;
use super::hash::{RowHash, RowHashSum, row_hash};
use super::open::{checkpoint, open_writer};
use super::rows::{RowName, put_row};

/// The present format of the rows.
const FORMAT: &str = "1";
/// Maximum number of operations that wait for the writer.
const QUEUE: usize = 16;
/// Longest wait of the writer for another program that reads the file.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

/// The log position and the hash of the stored rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StateMeta {
    /// The last applied entry.
    pub(crate) applied: Vec<u8>,
    /// The last membership.
    pub(crate) membership: Vec<u8>,
    /// The hash of all rows.
    pub(crate) hash: RowHashSum,
}

/// The state as loaded from a file.
#[derive(Debug, Default)]
pub(crate) struct StoredState {
    /// The replicated state. Its index is not set.
    pub(crate) cluster: Cluster,
    /// The hash of each row.
    pub(crate) hashes: BTreeMap<Key, RowHash>,
    /// The log position and the hash of the rows. `None` in a new file.
    pub(crate) meta: Option<StateMeta>,
}

/// A changed row.
#[derive(Debug)]
pub(crate) struct RowChange {
    /// The name of the row.
    pub(crate) name: RowName,
    /// Its new content. `None` deletes the row.
    pub(crate) body: Option<Vec<u8>>,
}

enum StateOp {
    Write(Vec<RowChange>, StateMeta),
    Install(PathBuf),
    Checkpoint(oneshot::Sender<bool>),
    Close,
}

/// The open database. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct StateDb {
    path: Arc<PathBuf>,
    ops: mpsc::Sender<(StateOp, oneshot::Sender<io::Result<()>>)>,
}

impl StateDb {
    /// Opens or creates the database, verifies it and loads everything.
    ///
    /// # Errors
    /// Returns an error if it is damaged, or if SQLite fails.
    pub(crate) async fn open(path: &Path) -> Result<(Self, StoredState), StoreError> {
        let migrations = super::migrations::state();
        let mut connection = open_writer(path, SqliteSynchronous::Normal, &migrations).await?;
        let milliseconds = BUSY_TIMEOUT.as_millis();
        sqlx::query(sqlx::AssertSqlSafe(format!("PRAGMA busy_timeout = {milliseconds}")))
            .execute(&mut connection)
            .await
            .map_err(StoreError::sql(path, "setting its busy timeout"))?;
        let stored = load(path, &mut connection).await?;
        let (ops, queue) = mpsc::channel(QUEUE);
        tokio::spawn(write(connection, queue));
        Ok((Self { path: Arc::new(path.to_owned()), ops }, stored))
    }

    /// Returns the path of the database.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes changed rows and the new position in one transaction.
    ///
    /// # Errors
    /// Returns an error if the write failed. Nothing can be written after that.
    pub(crate) async fn write(&self, rows: Vec<RowChange>, meta: StateMeta) -> io::Result<()> {
        self.submit(StateOp::Write(rows, meta)).await
    }

    /// Replaces the whole state by a snapshot in one transaction, and waits until it is on disk. The caller must have
    /// verified the snapshot.
    ///
    /// # Errors
    /// Returns an error if the write failed. Nothing can be written after that.
    pub(crate) async fn install(&self, snapshot: PathBuf) -> io::Result<()> {
        self.submit(StateOp::Install(snapshot)).await
    }

    /// Makes sure that all commits are on disk. Returns `false` if another program reads the file, which prevents this.
    ///
    /// # Errors
    /// Returns an error if the write failed. Nothing can be written after that.
    pub(crate) async fn checkpoint(&self) -> io::Result<bool> {
        let (reply_sender, complete) = oneshot::channel();
        self.submit(StateOp::Checkpoint(reply_sender)).await?;
        complete.await.map_err(|_| self.stopped())
    }

    /// Writes pending operations and closes the database.
    pub(crate) async fn close(&self) {
        if self.submit(StateOp::Close).await.is_err() {
            tracing::debug!(path = %self.path.display(), "the state is already closed");
        }
    }

    async fn submit(&self, op: StateOp) -> io::Result<()> {
        let (reply_sender, answer) = oneshot::channel();
        self.ops.send((op, reply_sender)).await.map_err(|_| self.stopped())?;
        answer.await.map_err(|_| self.stopped())?
    }

    fn stopped(&self) -> io::Error {
        let path = self.path.display();
        io::Error::other(format!("the writer of `{path}` has stopped after a failed write"))
    }
}

/// Reads all rows, and compares their hash with the stored one.
pub(super) async fn load(
    path: &Path,
    connection: &mut SqliteConnection,
) -> Result<StoredState, StoreError> {
    let sql = |what| move |source| StoreError::Sql { path: path.to_owned(), what, source };
    let damaged = |what| StoreError::Damaged { path: path.to_owned(), what };
    let mut stored =
        StoredState { meta: read_meta(path, connection).await?, ..StoredState::default() };
    let mut hash = RowHashSum::default();
    let mut rows =
        sqlx::query_as::<_, (String, String, Vec<u8>)>("SELECT kind, id, body FROM object")
            .fetch(connection);
    while let Some((kind, id, body)) = rows.try_next().await.map_err(sql("reading its rows"))? {
        let row = row_hash(&kind, &id, &body);
        hash.add(&row);
        let key = put_row(&mut stored.cluster, &kind, &id, &body).map_err(damaged)?;
        stored.hashes.insert(key, row);
    }
    stored.cluster.derive();
    let stored_hash = stored.meta.as_ref().map(|meta| meta.hash).unwrap_or_default();
    if hash != stored_hash {
        return Err(damaged(format!(
            "the hash of its rows is {hash}, but the stored hash is {stored_hash}"
        )));
    }
    Ok(stored)
}

/// Reads the log position and the stored hash.
pub(super) async fn read_meta(
    path: &Path,
    connection: &mut SqliteConnection,
) -> Result<Option<StateMeta>, StoreError> {
    let damaged = |what: String| StoreError::Damaged { path: path.to_owned(), what };
    let found: Vec<(String, Vec<u8>)> = sqlx::query_as("SELECT name, body FROM meta")
        .fetch_all(connection)
        .await
        .map_err(StoreError::sql(path, "reading its log position"))?;
    let mut found: BTreeMap<String, Vec<u8>> = found.into_iter().collect();
    if found.is_empty() {
        return Ok(None);
    }
    let mut take =
        |name: &str| found.remove(name).ok_or_else(|| damaged(format!("`{name}` is missing")));
    let format = String::from_utf8_lossy(&take("format")?).into_owned();
    if format != FORMAT {
        let what = format!(
            "it has format {format}, but this version of scrapd supports only format {FORMAT}"
        );
        return Err(damaged(what));
    }
    let hash = String::from_utf8_lossy(&take("hash")?).into_owned();
    let hash = RowHashSum::parse(&hash)
        .ok_or_else(|| damaged(format!("its stored hash `{hash}` is invalid")))?;
    Ok(Some(StateMeta { applied: take("applied")?, membership: take("membership")?, hash }))
}

/// The writing task. It ends when the database is closed, when all handles are dropped, or after a failed write.
async fn write(
    mut connection: SqliteConnection,
    mut queue: mpsc::Receiver<(StateOp, oneshot::Sender<io::Result<()>>)>,
) {
    while let Some((op, reply_sender)) = queue.recv().await {
        let result = match op {
            StateOp::Write(rows, meta) => write_rows(&mut connection, &rows, &meta).await,
            StateOp::Install(snapshot) => install(&mut connection, &snapshot).await,
            StateOp::Checkpoint(complete) => checkpoint(&mut connection).await.map(|done| {
                // The caller may have given up.
                let _ = complete.send(done);
            }),
            StateOp::Close => {
                // The last connection that closes writes the WAL into the database file.
                if let Err(error) = connection.close().await {
                    tracing::warn!(%error, "the state was not closed cleanly");
                }
                let _ = reply_sender.send(Ok(()));
                return;
            }
        };
        let failed = result.is_err();
        if let Err(error) = &result {
            tracing::error!(%error, "cannot write the state; no further writes are attempted");
        }
        let _ = reply_sender.send(result.map_err(io::Error::other));
        if failed {
            return;
        }
    }
}

async fn write_rows(
    connection: &mut SqliteConnection,
    rows: &[RowChange],
    meta: &StateMeta,
) -> Result<(), sqlx::Error> {
    let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await?;
    let (present, removed): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.body.is_some());
    let insert = "INSERT OR REPLACE INTO object (kind, id, body) ";
    batch::execute_with_rows(&mut transaction, (insert, ""), &present, |mut values, row| {
        values
            .push_bind(row.name.kind)
            .push_bind(row.name.id.as_str())
            .push_bind(row.body.as_deref());
    })
    .await?;
    // `IN (VALUES …)` would read the whole table. This form uses the index.
    let delete = ("WITH gone AS (", ") DELETE FROM object WHERE (kind, id) IN gone");
    batch::execute_with_rows(&mut transaction, delete, &removed, |mut values, row| {
        values.push_bind(row.name.kind).push_bind(row.name.id.as_str());
    })
    .await?;
    let hash = meta.hash.to_string();
    let values = [
        ("format", FORMAT.as_bytes()),
        ("applied", meta.applied.as_slice()),
        ("membership", meta.membership.as_slice()),
        ("hash", hash.as_bytes()),
    ];
    let insert = "INSERT OR REPLACE INTO meta (name, body) ";
    batch::execute_with_rows(&mut transaction, (insert, ""), &values, |mut row, (name, body)| {
        row.push_bind(*name).push_bind(*body);
    })
    .await?;
    crash::point(Point::StateBeforeCommit);
    transaction.commit().await?;
    crash::point(Point::StateAfterCommit);
    Ok(())
}

async fn install(connection: &mut SqliteConnection, snapshot: &Path) -> Result<(), sqlx::Error> {
    let text = snapshot.to_str().ok_or_else(|| {
        sqlx::Error::Configuration("the path of the snapshot is not UTF-8".into())
    })?;
    sqlx::query("ATTACH ? AS snapshot").bind(text).execute(&mut *connection).await?;
    let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await?;
    sqlx::raw_sql(
        "DELETE FROM main.object;
         INSERT INTO main.object (kind, id, body) SELECT kind, id, body FROM snapshot.object;
         DELETE FROM main.meta;
         INSERT INTO main.meta (name, body) SELECT name, body FROM snapshot.meta;",
    )
    .execute(&mut *transaction)
    .await?;
    crash::point(Point::InstallBeforeCommit);
    transaction.commit().await?;
    crash::point(Point::InstallAfterCommit);
    sqlx::query("DETACH snapshot").execute(&mut *connection).await?;
    Ok(())
}
