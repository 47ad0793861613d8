//! The state machine: applies committed entries to the replicated state in memory and in `state.db`, and creates and
//! installs snapshots.
//!
//! `decide::apply` decides whether an entry has an effect, and `store` contains the SQL. An entry is visible and
//! acknowledged slightly before it is in `state.db`. This is safe, because it is in the log of a majority. If it cannot
//! be written, the consensus of this node stops, and the process has to end.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use scrap_decide::apply::{Applied, apply};
use scrap_decide::state::cluster::{Cluster, Key};
use scrap_host::os::sync::lock;
use scrap_schema::event::Event;
use tokio::sync::{broadcast, watch};

use super::log::LogFacts;
use super::statistics::{self, Statistics};
use super::store::crash::{self, Point};
use super::store::{
    RowChanges, RowHash, RowHashSum, StateDb, StateMeta, StoreError, StoredState, body_of, name_of,
    row_hash, snapshot,
};
use super::types::{
    ApplyResponse, Committed, LogEntry, LogId, Membership, RaftSnapshot, SnapshotMeta, Types,
};
use super::versions::old_member;

/// Number of log indexes whose hash is kept.
const HASHES_KEPT: usize = 4_096;
/// Number of event messages that a slow receiver can lag behind.
const EVENTS_WAITING: usize = 256;
/// Pause between two attempts to checkpoint `state.db` while another program reads it.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(1);

/// The algorithm with this state machine.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// The parts of the state that other modules can read.
pub(crate) struct Published {
    /// The replicated state.
    pub(crate) cluster: RwLock<Cluster>,
    /// The applied log index.
    pub(crate) applied: watch::Sender<u64>,
    /// The events, as they are applied.
    pub(crate) events: broadcast::Sender<Arc<Vec<Event>>>,
    /// The number of the snapshots that were begun. It is locked while one is built.
    pub(crate) snapshots: tokio::sync::Mutex<u64>,
    /// Whether this process has loaded a state with a member older than the last release. It is never cleared.
    pub(super) has_old_data: AtomicBool,
    hashes: RwLock<Hashes>,
    statistics: Mutex<Statistics>,
}

/// The hashes of the state after the last log indexes. There is no gap after `first`.
#[derive(Default)]
struct Hashes {
    first: u64,
    ring: VecDeque<RowHashSum>,
}

impl Hashes {
    fn push(&mut self, index: u64, hash: RowHashSum) {
        if self.first + self.ring.len() as u64 != index {
            self.ring.clear();
            self.first = index;
        }
        if self.ring.len() >= HASHES_KEPT {
            self.ring.pop_front();
            self.first += 1;
        }
        self.ring.push_back(hash);
    }

    fn at(&self, index: Option<u64>) -> Option<(u64, RowHashSum)> {
        let newest = (self.first + self.ring.len() as u64).checked_sub(1)?;
        let index = index.unwrap_or(newest);
        let place = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.ring.get(place).map(|hash| (index, *hash))
    }
}

impl Published {
    /// Calls `f` with the counters for the metrics.
    pub(crate) fn with_statistics<R>(&self, f: impl FnOnce(&mut Statistics) -> R) -> R {
        f(&mut lock(&self.statistics))
    }

    pub(crate) fn read<R>(&self, f: impl FnOnce(&Cluster) -> R) -> R {
        f(&self.cluster.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn hash_at(&self, index: Option<u64>) -> Option<(u64, RowHashSum)> {
        self.hashes.read().unwrap_or_else(PoisonError::into_inner).at(index)
    }
}

/// The state machine.
pub(crate) struct StateMachine {
    dir: PathBuf,
    db: StateDb,
    published: Arc<Published>,
    applied: Option<LogId>,
    membership: Membership,
    hash: RowHashSum,
    rows: BTreeMap<Key, RowHash>,
}

/// The results of a batch of entries, until all of them are applied.
#[derive(Default)]
struct Batch {
    rows: RowChanges,
    hashes: Vec<(u64, RowHashSum)>,
    events: Vec<Arc<Vec<Event>>>,
    replies: Vec<(ApplyResponder<Types>, ApplyResponse)>,
}

/// Returns the applied position that is stored in a file.
fn parse_position(path: &Path, meta: Option<&StateMeta>) -> Result<SnapshotMeta, StoreError> {
    let Some(meta) = meta else { return Ok(SnapshotMeta::default()) };
    let damaged = |error| StoreError::damaged(path, format!("its log position: {error}"));
    Ok(SnapshotMeta {
        last_log_id: serde_json::from_slice(&meta.applied).map_err(damaged)?,
        last_membership: serde_json::from_slice(&meta.membership).map_err(damaged)?,
    })
}

impl StateMachine {
    /// Opens `state.db` and loads the state.
    ///
    /// # Errors
    /// Returns an error if it is damaged, or older than the first entry of the log.
    pub(crate) async fn open(dir: &Path, log: &LogFacts) -> Result<Self, StoreError> {
        let path = dir.join("state.db");
        snapshot::remove_temporary(dir)
            .map_err(StoreError::file(dir, "removing temporary files"))?;
        snapshot::remove_damaged(dir).await?;
        let (db, stored) = StateDb::open(&path).await?;
        let published = Arc::new(Published {
            cluster: RwLock::default(),
            applied: watch::Sender::new(0),
            events: broadcast::Sender::new(EVENTS_WAITING),
            snapshots: tokio::sync::Mutex::default(),
            has_old_data: AtomicBool::new(false),
            hashes: RwLock::default(),
            statistics: Mutex::default(),
        });
        let mut machine = Self {
            dir: dir.to_owned(),
            db,
            published,
            applied: None,
            membership: Membership::default(),
            hash: RowHashSum::default(),
            rows: BTreeMap::new(),
        };
        machine.replace_state(&path, stored)?;
        if machine.applied.map(|applied| applied.index) < log.purged.map(|purged| purged.index) {
            let what = "it is older than the first entry of the log: it was lost or replaced";
            return Err(StoreError::Damaged { path, what: what.to_owned() });
        }
        // If the log ends before the state, it continues after the state.
        let begins = if log.last < machine.applied { machine.applied } else { log.purged };
        machine.drop_outdated(begins).await?;
        Ok(machine)
    }

    /// Removes a snapshot that ends before the log begins. It remains if the process ended after a newer snapshot was
    /// installed, but before that one was renamed. `state.db` contains the newer state, and the next snapshot is made
    /// from it.
    async fn drop_outdated(&self, begins: Option<LogId>) -> Result<(), StoreError> {
        let newest = snapshot::newest_snapshot(&self.dir);
        let Some(path) = newest.map_err(StoreError::file(&self.dir, "listing snapshots"))? else {
            return Ok(());
        };
        let position = parse_position(&path, snapshot::snapshot_meta(&path).await?.as_ref())?;
        if position.last_log_id.map(|applied| applied.index) >= begins.map(|begins| begins.index) {
            return Ok(());
        }
        tracing::warn!(
            path = %path.display(),
            "removing a snapshot that ends before the log begins"
        );
        std::fs::remove_file(&path).map_err(StoreError::file(&path, "removing it"))
    }

    /// Returns the parts of the state that other modules can read.
    pub(crate) fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published)
    }

    /// Returns the database, so that it can be closed at the end.
    pub(crate) fn db(&self) -> StateDb {
        self.db.clone()
    }

    /// Replaces the present state by a loaded one.
    fn replace_state(&mut self, path: &Path, stored: StoredState) -> Result<(), StoreError> {
        let position = parse_position(path, stored.meta.as_ref())?;
        self.applied = position.last_log_id;
        self.membership = position.last_membership;
        self.hash = stored.meta.map(|meta| meta.hash).unwrap_or_default();
        self.rows = stored.hashes;
        let mut cluster = stored.cluster;
        cluster.index = position.last_log_id.map_or(0, |applied| applied.index);
        self.published.has_old_data.fetch_or(old_member(&cluster).is_some(), Ordering::SeqCst);
        *self.published.cluster.write().unwrap_or_else(PoisonError::into_inner) = cluster;
        if let Some(applied) = position.last_log_id {
            self.publish(&[(applied.index, self.hash)]);
        }
        Ok(())
    }

    fn publish(&self, hashes: &[(u64, RowHashSum)]) {
        let mut published_hashes =
            self.published.hashes.write().unwrap_or_else(PoisonError::into_inner);
        hashes.iter().for_each(|(index, hash)| published_hashes.push(*index, *hash));
        drop(published_hashes);
        if let Some((index, _)) = hashes.last() {
            self.published.applied.send_replace(*index);
        }
    }

    /// Applies one entry in memory.
    fn apply_entry(
        &mut self,
        entry: LogEntry,
        responder: Option<ApplyResponder<Types>>,
        batch: &mut Batch,
    ) -> Result<(), StoreError> {
        let index = entry.log_id.index;
        self.applied = Some(entry.log_id);
        let reply = match entry.payload {
            EntryPayload::Blank => {
                self.advance_index(index);
                None
            }
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(entry.log_id), membership);
                self.advance_index(index);
                None
            }
            EntryPayload::Normal(logged) => {
                let published = Arc::clone(&self.published);
                let mut cluster = published.cluster.write().unwrap_or_else(PoisonError::into_inner);
                let applied = apply(&mut cluster, index, &logged.0);
                self.record_changes(&cluster, &applied, batch)?;
                if !applied.changed_rows.is_empty() && applied.outcome.is_ok() && !applied.repeated
                {
                    let down_since = |grain| statistics::down_since(&cluster, grain);
                    published.with_statistics(|it| it.record_entry(&logged.0.command, down_since));
                }
                drop(cluster);
                if !applied.events.is_empty() {
                    batch.events.push(Arc::new(applied.events));
                }
                let Applied { outcome, repeated, .. } = applied;
                Some(Committed { index, outcome, repeated })
            }
        };
        batch.hashes.push((index, self.hash));
        batch.replies.extend(responder.map(|responder| (responder, reply)));
        Ok(())
    }

    /// Fails if the log has introduced a member that is too old. The next entries would need the rules of its version.
    fn check_versions(&self) -> io::Result<()> {
        if self.published.has_old_data.load(Ordering::SeqCst) {
            return Ok(());
        }
        let hint = "upgrade the other nodes to this version, and add this node again: docs/upgrade.md#older-versions";
        match self.published.read(old_member) {
            Some(cause) => Err(io::Error::other(format!("in the log, {cause}\n  hint: {hint}"))),
            None => Ok(()),
        }
    }

    /// Advances the index of the state for an entry without a proposal.
    fn advance_index(&self, index: u64) {
        self.published.cluster.write().unwrap_or_else(PoisonError::into_inner).index = index;
    }

    /// Records the changed rows: their content for `state.db`, and their hashes for the hash of the state.
    fn record_changes(
        &mut self,
        cluster: &Cluster,
        applied: &Applied,
        batch: &mut Batch,
    ) -> Result<(), StoreError> {
        for key in &applied.changed_rows {
            let body = body_of(cluster, key).map_err(|source| StoreError::Encode {
                path: self.db.path().to_owned(),
                what: "row",
                source,
            })?;
            if let Some(old) = self.rows.remove(key) {
                self.hash.remove(&old);
            }
            let name = name_of(key);
            if let Some(body) = &body {
                let row = row_hash(name.kind, &name.id, body);
                self.hash.add(&row);
                self.rows.insert(key.clone(), row);
            }
            batch.rows.insert(name, body);
        }
        Ok(())
    }

    /// Passes a batch to the writer of `state.db`, and publishes its results.
    async fn complete_batch(&mut self, batch: Batch) -> io::Result<()> {
        let meta = StateMeta {
            applied: serde_json::to_vec(&self.applied)?,
            membership: serde_json::to_vec(&self.membership)?,
            hash: self.hash,
        };
        crash::point(Point::StateBeforeWrite);
        self.db.enqueue(batch.rows, meta).await?;
        self.publish(&batch.hashes);
        for events in batch.events {
            // This fails only if there is no receiver.
            let _ = self.published.events.send(events);
        }
        for (responder, reply) in batch.replies {
            responder.send(reply);
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = PathBuf;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Batch::default();
        while let Some((entry, responder)) = entries.try_next().await? {
            self.apply_entry(entry, responder, &mut batch).map_err(io::Error::other)?;
            self.check_versions()?;
        }
        if batch.hashes.is_empty() {
            return Ok(());
        }
        self.complete_batch(batch).await
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { dir: self.dir.clone(), db: self.db(), published: self.published() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        file: PathBuf,
    ) -> Result<(), io::Error> {
        let stored = snapshot::load_snapshot(&file).await.map_err(io::Error::other)?;
        let path = self.db.path().to_owned();
        self.db.install(file.clone()).await?;
        self.replace_state(&path, stored).map_err(io::Error::other)?;
        if self.applied != meta.last_log_id {
            return Err(io::Error::other("the snapshot does not end with the expected log entry"));
        }
        // When this function returns, `openraft` can purge the log up to this entry. So the state must be on disk
        // first.
        checkpoint(&self.db).await?;
        let name = snapshot_file(&self.dir, meta.last_log_id.as_ref());
        if name != file {
            let named = snapshot::name_snapshot(&self.dir, &file, &name).await;
            named.map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        loop {
            let Some(path) = snapshot::newest_snapshot(&self.dir)? else { return Ok(None) };
            let meta = match snapshot::snapshot_meta(&path).await {
                Ok(meta) => meta,
                // The builder has just replaced it by a newer snapshot.
                Err(_) if !path.exists() => continue,
                Err(error) => return Err(io::Error::other(error)),
            };
            let position = parse_position(&path, meta.as_ref()).map_err(io::Error::other)?;
            return Ok(Some(RaftSnapshot { meta: position, snapshot: path }));
        }
    }
}

/// Creates snapshots while entries are applied.
pub(crate) struct Builder {
    dir: PathBuf,
    db: StateDb,
    published: Arc<Published>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = PathBuf;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let mut number = self.published.snapshots.lock().await;
        let temporary = snapshot::temporary_path(&self.dir, "building", *number);
        *number += 1;
        self.db.flush().await?;
        let meta =
            snapshot::copy_state(self.db.path(), &temporary).await.map_err(io::Error::other)?;
        let position = parse_position(&temporary, meta.as_ref()).map_err(io::Error::other)?;
        let path = snapshot_file(&self.dir, position.last_log_id.as_ref());
        snapshot::name_snapshot(&self.dir, &temporary, &path).await.map_err(io::Error::other)?;
        crash::point(Point::SnapshotBeforeCheckpoint);
        // After this function has returned, `openraft` purges the log up to this entry. So the state must be on disk
        // first.
        checkpoint(&self.db).await?;
        tracing::info!(path = %path.display(), "snapshot created");
        Ok(RaftSnapshot { meta: position, snapshot: path })
    }
}

async fn checkpoint(db: &StateDb) -> io::Result<()> {
    while !db.checkpoint().await? {
        tracing::warn!(
            path = %db.path().display(),
            "another program reads this database and blocks the checkpoint: stop that program"
        );
        tokio::time::sleep(CHECKPOINT_PAUSE).await;
    }
    Ok(())
}

fn snapshot_file(dir: &Path, last: Option<&LogId>) -> PathBuf {
    let (index, term, node) =
        last.map_or((0, 0, 0), |last| (last.index, last.leader_id.term, last.leader_id.node_id));
    snapshot::snapshot_path(dir, index, term, node)
}
