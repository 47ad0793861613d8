//! The snapshots of grains on this node, for users: lists them, keeps them while they are needed, and reads their
//! files.
//!
//! **Invariant:** a snapshot that a user has chosen is not pruned before the operation that needs it has begun.
//!
//! **Never:** change a snapshot or the data of a grain while showing them, or delay a start or a move of the grain for
//! that.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scrap_decide::node::{ActionLock, DatasetRole};
use scrap_host::storage::datasets::{Cause, DatasetError, DatasetId, Datasets};
use scrap_host::storage::file_tree::{FileTree, exact_view};
use scrap_schema::id::GrainId;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::unit::Bytes as Size;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use crate::local::agent_state::handle::{Handle, Views};
use crate::local::datasets::id_range;
use crate::local::{Host, LocalNode};
use crate::logging::chain;
use crate::peer::messages::SnapshotReport;

/// Limit for the measurement of snapshots. The list is also useful without it.
const MEASURE_LIMIT: Duration = Duration::from_secs(2);
/// How long a chosen snapshot stays at least. Within this time the operation that needs it has begun, or never will.
const RESERVED_FOR: Duration = Duration::from_secs(60);
/// Limit for the wait until a removal of snapshots ends, and the pause between two checks.
const REMOVAL_LIMIT: (Duration, Duration) = (Duration::from_secs(3), Duration::from_millis(20));
/// How long the views of a grain's snapshots stay, because users often read several files.
pub(crate) const VIEW_STAYS: Duration = Duration::from_secs(30);
/// Maximum number of bytes that are sent at once.
const PIECE: usize = 64 << 10;
/// Maximum number of pieces in the queue of a download.
const QUEUE: usize = 8;
/// Interval in which a download that waits for its client checks whether it has to end.
const END_CHECK: Duration = Duration::from_millis(200);

/// Returns the snapshots of a grain on this node, oldest first. The owner also returns their sizes.
pub async fn list(agent: &Handle, host: &Host, grain: GrainId) -> Vec<SnapshotReport> {
    let known = agent.with(|state| {
        let data = state.facts.data.get(&grain)?;
        Some((data.role, data.snapshots.clone()))
    });
    let Some((role, snapshots)) = known else { return Vec::new() };
    let sizes = match role {
        DatasetRole::Owner => sizes(host, grain).await,
        DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => BTreeMap::new(),
    };
    let report = |snapshot: Snapshot| {
        let written = sizes.get(&snapshot.guid).copied();
        SnapshotReport { snapshot, written }
    };
    snapshots.into_iter().map(report).collect()
}

async fn sizes(host: &Host, grain: GrainId) -> BTreeMap<Guid, Size> {
    match timeout(MEASURE_LIMIT, host.datasets.snapshot_sizes(grain)).await {
        Ok(Ok(sizes)) => sizes,
        Ok(Err(error)) => {
            debug!(%grain, error = chain(&error), "cannot measure the snapshots");
            BTreeMap::new()
        }
        Err(_) => BTreeMap::new(),
    }
}

/// Keeps a snapshot on this node until an operation that needs it has begun. Returns whether it still exists.
///
/// # Errors
/// Returns an error if it is unknown whether the snapshot is being removed.
pub async fn reserve(agent: &Handle, grain: GrainId, guid: Guid) -> Result<bool, SnapshotsBusy> {
    reserve_within(agent, grain, guid, REMOVAL_LIMIT).await
}

async fn reserve_within(
    agent: &Handle,
    grain: GrainId,
    guid: Guid,
    (limit, pause): (Duration, Duration),
) -> Result<bool, SnapshotsBusy> {
    let used = agent.use_snapshot(grain, guid);
    // A removal that began before can include the snapshot.
    let removals_ended = async {
        while agent.reserve(ActionLock::Snapshots(grain)).is_none() {
            sleep(pause).await;
        }
    };
    timeout(limit, removals_ended).await.map_err(|_| SnapshotsBusy)?;
    let exists = agent.with(|state| {
        let data = state.facts.data.get(&grain);
        data.is_some_and(|data| data.snapshots.iter().any(|snapshot| snapshot.guid == guid))
    });
    if exists {
        tokio::spawn(async move {
            sleep(RESERVED_FOR).await;
            drop(used);
        });
    }
    Ok(exists)
}

/// The snapshots of a grain are being changed for a long time.
#[derive(Debug, thiserror::Error)]
#[error("snapshots of the grain are still being taken or removed")]
pub struct SnapshotsBusy;

/// Why the files of a snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The snapshot is not on this node any more.
    #[error("the snapshot does not exist any more")]
    Gone,
    /// The storage cannot show the snapshot.
    #[error("cannot open the snapshot")]
    Storage(#[source] DatasetError),
    /// The file does not exist or cannot be read.
    #[error("cannot read the file")]
    File(#[source] io::Error),
}

impl From<DatasetError> for ReadError {
    fn from(error: DatasetError) -> Self {
        match matches!(error.cause, Cause::Missing | Cause::NoSnapshot(_)) {
            true => Self::Gone,
            false => Self::Storage(error),
        }
    }
}

/// Runs blocking work on the files of a snapshot.
///
/// # Errors
/// Returns an error if the snapshot cannot be opened, or the error of the work.
pub async fn with_files<T: Send + 'static>(
    local: Arc<LocalNode>,
    grain: GrainId,
    guid: Guid,
    work: impl FnOnce(&FileTree) -> io::Result<T> + Send + 'static,
) -> Result<T, ReadError> {
    // In its own task, so that the view is also removed if the client disconnects.
    let reading = tokio::spawn(async move {
        with_views(&local, grain, guid, read(&local, grain, guid, work)).await
    });
    reading.await.unwrap_or_else(|error| Err(ReadError::File(io::Error::other(error))))
}

/// Runs work that creates a view of a snapshot, and removes the view later. The result must be awaited to its end.
pub(crate) async fn with_views<T>(
    local: &Arc<LocalNode>,
    grain: GrainId,
    guid: Guid,
    work: impl Future<Output = T>,
) -> T {
    let (used, views) = (local.agent.use_snapshot(grain, guid), local.agent.views(grain));
    let shared = views.lock.read().await;
    let result = work.await;
    let is_first = views.keep(used);
    drop(shared);
    if is_first {
        tokio::spawn(remove_views(local.clone(), grain, views));
    }
    result
}

/// Runs blocking work on the files of a snapshot. Call it within [`with_views`].
pub(crate) async fn read<T: Send + 'static>(
    local: &LocalNode,
    grain: GrainId,
    guid: Guid,
    work: impl FnOnce(&FileTree) -> io::Result<T> + Send + 'static,
) -> Result<T, ReadError> {
    let is_container = local.consensus.read(|cluster| id_range(cluster, grain)).is_some();
    let view = exact_view(&local.host.datasets, DatasetId::Grain(grain), guid).await?;
    read_blocking(move || work(&FileTree::open(&view, is_container)?)).await
}

/// Runs work on files on a thread that may block.
pub(crate) async fn read_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, ReadError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(ReadError::File)
}

/// Removes the views of a grain's snapshots after a while, when no reader uses them.
async fn remove_views(local: Arc<LocalNode>, grain: GrainId, views: Arc<Views>) {
    loop {
        sleep(VIEW_STAYS).await;
        // This does not wait for the lock, because new readers would then wait for the end of a long download.
        let Ok(_alone) = views.lock.try_write() else { continue };
        match local.host.datasets.unmount_views(DatasetId::Grain(grain)).await {
            Ok(()) => return views.release(),
            Err(error) => {
                let (grain, error) = (local.grain_name(grain), local.with_names(&chain(&error)));
                warn!(grain, error, "cannot remove the view of a snapshot")
            }
        }
    }
}

/// Reads a file of a snapshot, or a folder as a tar archive. With `packed`, a file is packed, too.
pub fn download(
    local: Arc<LocalNode>,
    (grain, guid): (GrainId, Guid),
    path: String,
    packed: bool,
) -> mpsc::Receiver<io::Result<Bytes>> {
    let (agent, lock) = (local.agent.clone(), ActionLock::Dataset(grain));
    let is_needed = move || agent.with(|state| state.facts.busy.contains(&lock));
    stream(is_needed, move |mut out| {
        with_files(local, grain, guid, move |tree| tree.find(&path)?.write(packed, &mut out))
    })
}

/// Returns what `work` writes. The last piece is empty. If it is missing, the content is incomplete. The writer fails
/// when `is_needed` returns that an action needs the data, because a view with open files would delay this action.
pub(crate) fn stream<F: Future<Output = Result<(), ReadError>> + Send + 'static>(
    is_needed: impl Fn() -> bool + Send + 'static,
    work: impl FnOnce(Download) -> F,
) -> mpsc::Receiver<io::Result<Bytes>> {
    let ((pieces, queue), runtime) = (mpsc::channel(QUEUE), tokio::runtime::Handle::current());
    let work = work(Download { pieces: pieces.clone(), is_needed: Box::new(is_needed), runtime });
    tokio::spawn(async move {
        let end = work.await.map(|()| Bytes::new()).map_err(io::Error::other);
        // This fails only if the client has disconnected.
        drop(pieces.send(end).await);
    });
    queue
}

/// Writer to the queue of a download.
pub(crate) struct Download {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    is_needed: Box<dyn Fn() -> bool + Send>,
    runtime: tokio::runtime::Handle,
}

impl io::Write for Download {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(bytes.get(..PIECE).unwrap_or(bytes));
        if piece.is_empty() {
            return Ok(0);
        }
        while !(self.is_needed)() {
            let free = async { timeout(END_CHECK, self.pieces.reserve()).await };
            match self.runtime.block_on(free) {
                Ok(Ok(place)) => {
                    let length = piece.len();
                    place.send(Ok(piece));
                    return Ok(length);
                }
                Ok(Err(_)) => return Err(io::ErrorKind::BrokenPipe.into()),
                Err(_) => (),
            }
        }
        Err(io::Error::other("the data of the grain is being moved or changed"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use scrap_host::storage::datasets::DatasetOptions;
    use scrap_host::storage::mem::MemDatasets;
    use scrap_schema::id::Epoch;
    use scrap_schema::snapshot::{Purpose, SnapshotName};
    use scrap_schema::time::Timestamp;

    use super::*;
    use crate::local::agent_state::update::Update;

    const WEB: GrainId = GrainId(7);

    /// Returns an agent that knows one snapshot.
    async fn agent() -> (Handle, Guid) {
        let (agent, datasets) = (Handle::default(), MemDatasets::new(1));
        datasets.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
        let name = SnapshotName { epoch: Epoch(1), seq: 1, purpose: Purpose::Replication };
        let guid = datasets.snapshot(WEB, &name, Timestamp(1)).await.unwrap().guid;
        let data = datasets.get(DatasetId::Grain(WEB)).await.unwrap();
        agent.update(vec![Update::Data(WEB, data)]);
        (agent, guid)
    }

    fn is_used(agent: &Handle, guid: Guid) -> bool {
        agent.with(|state| state.facts.used_snapshots.contains_key(&(WEB, guid)))
    }

    #[tokio::test]
    async fn only_existing_snapshots_are_reserved() {
        let (agent, guid) = agent().await;
        assert!(reserve(&agent, WEB, guid).await.unwrap() && is_used(&agent, guid));
        assert!(!reserve(&agent, WEB, Guid(5)).await.unwrap() && !is_used(&agent, Guid(5)));
    }

    #[tokio::test]
    async fn snapshot_is_not_reserved_while_a_removal_continues() {
        let (agent, guid) = agent().await;
        let _removal = agent.reserve(ActionLock::Snapshots(WEB));
        let limits = (Duration::ZERO, Duration::from_millis(1));
        let reserved = reserve_within(&agent, WEB, guid, limits).await;
        assert!(reserved.is_err() && !is_used(&agent, guid));
    }

    #[tokio::test]
    async fn snapshot_is_not_reserved_if_a_removal_in_progress_includes_it() {
        let (agent, guid) = agent().await;
        let removal = agent.reserve(ActionLock::Snapshots(WEB));
        assert!(removal.is_some());
        let removing = async {
            while !is_used(&agent, guid) {
                tokio::task::yield_now().await;
            }
            agent.update(vec![Update::Data(WEB, None)]);
            drop(removal);
        };
        let (exists, ()) = tokio::join!(reserve(&agent, WEB, guid), removing);
        assert!(!exists.unwrap() && !is_used(&agent, guid));
    }
}
