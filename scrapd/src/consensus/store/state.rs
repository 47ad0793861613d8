//! `state.db`: the replicated state as rows. Each transaction contains the changes of whole log entries, and the new
//! position in the log.
//!
//! One task owns the writing connection. No change waits for it, so the end of the process can lose the last changes,
//! and a power failure the last commits (`synchronous=NORMAL`). They are still in the log, because
//! [`StateDb::checkpoint`] runs before any part of the log is purged.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::TryStreamExt;
use scrap_decide::state::cluster::{Cluster, Key};
use scrap_host::os::sync::lock;
use sqlx::sqlite::SqliteSynchronous;
use sqlx::{Connection, SqliteConnection};
use tokio::sync::{mpsc, oneshot};

use super::batch;
use super::crash::{self, Point};
use super::error::StoreError;
use super::hash::{RowHash, RowHashSum, row_hash};
use super::open::{checkpoint, open_writer};
use super::rows::{RowName, put_row};
use crate::consensus::pace::Pace;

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

/// Changed rows with their new content. `None` deletes a row.
pub(crate) type RowChanges = BTreeMap<RowName, Option<Vec<u8>>>;

/// The writer executes each operation after it has written the pending changes.
enum StateOp {
    /// There are pending changes. Others may join them before they are written.
    Changed,
    Flush,
    Install(PathBuf),
    Checkpoint(oneshot::Sender<bool>),
    Close,
}

/// What the handles share with the writer.
#[derive(Default)]
struct Shared {
    pending: Mutex<Option<(RowChanges, StateMeta)>>,
    /// Why the writer has stopped.
    failure: OnceLock<String>,
}

/// The open database. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct StateDb {
    path: Arc<PathBuf>,
    shared: Arc<Shared>,
    ops: mpsc::Sender<(StateOp, oneshot::Sender<()>)>,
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
        let shared = Arc::<Shared>::default();
        tokio::spawn(write(connection, queue, Arc::clone(&shared)));
        Ok((Self { path: Arc::new(path.to_owned()), shared, ops }, stored))
    }

    /// Returns the path of the database.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Passes changed rows and the new position to the writer, and does not wait for it.
    ///
    /// # Errors
    /// Returns an error if an earlier write failed.
    pub(crate) async fn enqueue(&self, rows: RowChanges, meta: StateMeta) -> io::Result<()> {
        let is_first = {
            let mut pending = lock(&self.shared.pending);
            let is_first = pending.is_none();
            let (all, position) = pending.get_or_insert_default();
            all.extend(rows);
            *position = meta;
            is_first
        };
        if is_first {
            // The next check covers a failure.
            let _ = self.ops.send((StateOp::Changed, oneshot::channel().0)).await;
        }
        if self.ops.is_closed() { Err(self.stopped()) } else { Ok(()) }
    }

    /// Waits until other connections can read all changes.
    ///
    /// # Errors
    /// Returns an error if the write failed. Nothing can be written after that.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        self.submit(StateOp::Flush).await
    }

    /// Returns the reason when a write has failed.
    pub(crate) async fn failed(&self) -> io::Error {
        self.ops.closed().await;
        match self.shared.failure.get() {
            Some(_) => self.stopped(),
            None => std::future::pending().await,
        }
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
        answer.await.map_err(|_| self.stopped())
    }

    fn stopped(&self) -> io::Error {
        let path = self.path.display();
        let why = self.shared.failure.get().map_or("it is closed", String::as_str);
        io::Error::other(format!("cannot write `{path}`: {why}"))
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
    mut queue: mpsc::Receiver<(StateOp, oneshot::Sender<()>)>,
    shared: Arc<Shared>,
) {
    let mut pace = Pace::new();
    while let Some((op, done)) = queue.recv().await {
        if matches!(op, StateOp::Changed) {
            pace.next_round().await;
        }
        let closes = matches!(op, StateOp::Close);
        if let Err(error) = execute(&mut connection, &shared, op).await {
            tracing::error!(%error, "cannot write the state; no further writes are attempted");
            shared.failure.get_or_init(|| error.to_string());
            return;
        }
        if closes {
            // The last connection that closes writes the WAL into the database file.
            if let Err(error) = connection.close().await {
                tracing::warn!(%error, "the state was not closed cleanly");
            }
            let _ = done.send(());
            return;
        }
        // The caller may have given up.
        let _ = done.send(());
    }
}

async fn execute(
    connection: &mut SqliteConnection,
    shared: &Shared,
    op: StateOp,
) -> Result<(), sqlx::Error> {
    let pending = lock(&shared.pending).take();
    if let Some((rows, meta)) = pending {
        write_rows(connection, &rows, &meta).await?;
    }
    match op {
        StateOp::Changed | StateOp::Flush | StateOp::Close => (),
        StateOp::Install(snapshot) => install(connection, &snapshot).await?,
        StateOp::Checkpoint(complete) => drop(complete.send(checkpoint(connection).await?)),
    }
    Ok(())
}

async fn write_rows(
    connection: &mut SqliteConnection,
    rows: &RowChanges,
    meta: &StateMeta,
) -> Result<(), sqlx::Error> {
    let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await?;
    let (present, removed): (Vec<_>, Vec<_>) = rows.iter().partition(|(_, body)| body.is_some());
    let insert = "INSERT OR REPLACE INTO object (kind, id, body) ";
    batch::execute_with_rows(&mut transaction, (insert, ""), &present, |mut row, (name, body)| {
        row.push_bind(name.kind).push_bind(name.id.as_str()).push_bind(body.as_deref());
    })
    .await?;
    // `IN (VALUES …)` would read the whole table. This form uses the index.
    let delete = ("WITH gone AS (", ") DELETE FROM object WHERE (kind, id) IN gone");
    batch::execute_with_rows(&mut transaction, delete, &removed, |mut values, (name, _)| {
        values.push_bind(name.kind).push_bind(name.id.as_str());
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
