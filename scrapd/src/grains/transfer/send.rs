//! Sends streams of snapshots to the nodes that keep copies of a grain.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use scrap_decide::node::ActionLock;
use scrap_decide::replication::{StreamPriority, stream_priority};
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::datasets::{Cause, DatasetError, DatasetId, Datasets};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::unit::Bytes;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::frames;
use super::frames::IDLE;
use crate::local::LocalNode;
use crate::local::agent_state::SendProgress;
use crate::local::stream_limiter::{self, StreamPermit};
use crate::logging::BoxError;
use crate::peer::messages::{OfferBody, PoolFeatures};
use crate::peer::pacer::Pacer;
use crate::peer::traffic::new_stream_id;

/// Maximum number of snapshots that a sender lists. They are in the header of its request.
const LINE_MAX: usize = 1024;
/// Size of the buffer between the dataset and the frames.
pub(super) const PIPE: usize = 1 << 20;
/// Maximum number of frames that wait to be sent.
pub(super) const FRAMES: usize = 4;
/// Minimum size of streams that are resumed after an interruption. Shorter ones start again from the beginning.
const REST_MIN: u64 = 16 << 20;
/// Limit for the time that a receiver needs to write a complete stream to stable storage.
const ANSWER: Duration = Duration::from_secs(300);
/// Limit for the answer of a receiver after the stream has failed on this side.
const FINAL_ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Sends a snapshot to another node, and waits until it is on stable storage there. Returns the length of the stream.
///
/// # Errors
/// Returns an error if the other node refuses the stream, disconnects, does not respond for too long, or receives
/// another snapshot. The data there is then unchanged, or preserved as an orphan.
pub async fn send(
    local: &LocalNode,
    grain: GrainId,
    node: NodeId,
    from: Option<Guid>,
    to: Guid,
) -> Result<u64, BoxError> {
    let _turn = wait_for_permit(local, grain, node, from).await;
    let id = DatasetId::Grain(grain);
    let progress = Arc::new(SendProgress::default());
    let estimate = match is_first_final_increment(local, grain, node, from) {
        // Each command extends the time for which the grain is stopped.
        true => None,
        false => local.host.datasets.estimate_cheaply(id, from, to).await?,
    };
    progress.total.store(estimate.unwrap_or(0), Ordering::Relaxed);
    let rest = find_resume_token(local, grain, node, estimate).await;
    let receiver = match local.host.datasets {
        AnyDatasets::Zfs(_) => local.peers.pool_features(node).await,
        _ => None,
    };
    let offer = OfferBody { resumed: rest.is_some(), ..offer(local, grain, from, to) };
    local.agent.with(|state| {
        let found = state.found.get(&grain).copied().unwrap_or_default();
        let stream = state.streams.entry((grain, node)).or_default();
        stream.sending = Some(progress.clone());
        // If the size cannot be estimated without reading the stream, use the result of the last measurement of writes.
        stream.behind = estimate.map_or(found, Bytes);
    });
    let piece = StreamSource { id, from, to, rest: rest.clone(), receiver };
    let sent = transmit(local, (grain, node), &offer, piece, &progress).await;
    if sent.is_err() {
        local.peers.forget_pool_features(node);
    }
    local.agent.with(|state| {
        if let Some(stream) = state.streams.get_mut(&(grain, node)) {
            stream.sending = None;
            // A stream that could not be resumed is not resumed again. The next one starts from the beginning.
            stream.bad_rest = rest.filter(|_| sent.is_err());
        }
    });
    sent
}

/// Returns whether a stopped grain waits for this increment, and no stream to this copy has failed before. Then there
/// is nothing to resume, and the size is not needed.
fn is_first_final_increment(
    local: &LocalNode,
    grain: GrainId,
    node: NodeId,
    from: Option<Guid>,
) -> bool {
    let kind =
        local.consensus.read(|cluster| stream_priority(cluster.grains.get(&grain), node, from));
    let lock = ActionLock::Copy(grain, node);
    let has_failed = local.agent.with(|state| state.facts.failed.contains_key(&lock));
    from.is_some() && kind == StreamPriority::FinalIncrement && !has_failed
}

/// Returns the token to resume an interrupted stream, if the other node has kept its beginning and the stream is long
/// enough. Without an answer, the stream starts from the beginning.
async fn find_resume_token(
    local: &LocalNode,
    grain: GrainId,
    node: NodeId,
    estimate: Option<u64>,
) -> Option<String> {
    if estimate.is_none_or(|estimate| estimate < REST_MIN) {
        return None;
    }
    let token = local.peers.resume_token(node, grain).await.ok().flatten()?;
    let unusable = local.agent.with(|state| state.streams.get(&(grain, node))?.bad_rest.clone());
    (unusable.as_ref() != Some(&token)).then_some(token)
}

/// Waits until the number of outgoing streams permits another one. Reports the wait as the problem of the copy.
async fn wait_for_permit(
    local: &LocalNode,
    grain: GrainId,
    node: NodeId,
    from: Option<Guid>,
) -> StreamPermit {
    let traffic =
        local.consensus.read(|cluster| stream_priority(cluster.grains.get(&grain), node, from));
    let limits = &local.agent.stream_limiter.outgoing;
    let waits = |why: Option<String>| {
        local.agent.with(|state| state.streams.entry((grain, node)).or_default().waits = why);
    };
    waits(limits.wait_reason(traffic));
    let turn = stream_limiter::wait_for_permit(&local.consensus, limits, grain, node, from).await;
    waits(None);
    turn
}

async fn transmit(
    local: &LocalNode,
    (grain, node): (GrainId, NodeId),
    offer: &OfferBody,
    piece: StreamSource,
    progress: &Arc<SendProgress>,
) -> Result<u64, BoxError> {
    let (out, wire) = mpsc::channel(FRAMES);
    let body = reqwest::Body::wrap_stream(ReceiverStream::new(wire));
    let to = (node, new_stream_id());
    let answer = local.peers.stream(to, grain, offer, body);
    let reading = read(local, piece, progress, Pacer::new(&local.peers, to, out, IDLE));
    tokio::pin!(answer, reading);
    // The answer of the receiver takes precedence: if it refused the stream, the broken pipe on this side is only a
    // consequence.
    let (received, read) = tokio::select! {
        received = &mut answer => (received?, reading.await),
        read = &mut reading => {
            if read.as_ref().is_err_and(is_unsupported) {
                return read;
            }
            let time_limit = if read.is_ok() { ANSWER } else { FINAL_ANSWER_LIMIT };
            match (timeout(time_limit, answer).await, read) {
                (Ok(received), read) => (received?, read),
                (Err(_), Err(error)) => return Err(error),
                (Err(_), Ok(_)) => {
                    return Err(format!("node {node} has not confirmed that it received the snapshot").into());
                }
            }
        }
    };
    let bytes = read?;
    if received.guid != offer.to || received.bytes != bytes {
        return Err(format!(
            "node {node} received other data than was sent: snapshot {} with {} bytes",
            received.guid, received.bytes
        )
        .into());
    }
    Ok(bytes)
}

/// Returns whether a stream was not sent because the pool of the receiver lacks a feature.
fn is_unsupported(error: &BoxError) -> bool {
    let cause = error.downcast_ref::<DatasetError>().map(|error| &error.cause);
    matches!(cause, Some(Cause::Io { source, .. }) if source.kind() == std::io::ErrorKind::Unsupported)
}

/// The part of a dataset that a stream transfers.
pub(super) struct StreamSource {
    pub(super) id: DatasetId,
    pub(super) from: Option<Guid>,
    pub(super) to: Guid,
    /// The token of an interrupted stream. Only the data after it is sent.
    pub(super) rest: Option<String>,
    /// The features of the receiver's pool.
    pub(super) receiver: PoolFeatures,
}

/// Reads a stream from the dataset and sends it as frames with the trailer.
pub(super) async fn read(
    local: &LocalNode,
    piece: StreamSource,
    progress: &Arc<SendProgress>,
    mut out: Pacer,
) -> Result<u64, BoxError> {
    let (mut pipe, end) = tokio::io::duplex(PIPE);
    let read = async move {
        let datasets = &local.host.datasets;
        let StreamSource { id, from, to, rest, receiver } = piece;
        let result = match (rest, datasets, receiver) {
            (Some(token), ..) => datasets.resume_send(id, &token, to, &mut pipe).await,
            (None, AnyDatasets::Zfs(zfs), Some(receiver)) => {
                zfs.of(id)?.send_to_pool(id, (from, to), Some(&receiver), &mut pipe).await
            }
            (None, ..) => datasets.send(id, from, to, &mut pipe).await,
        };
        drop(pipe);
        result
    };
    let (read, wrapped) = tokio::join!(read, frames::write_frames(end, &mut out, progress));
    match (read, wrapped) {
        (Ok(_), Ok(trailer)) => {
            match out.send(trailer.to_bytes()).await {
                // If the receiver has disconnected, its answer contains the reason.
                Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
                Ok(()) | Err(_) => Ok(trailer.bytes),
            }
        }
        (Err(error), Ok(_)) => {
            let broken = std::io::Error::other("the sender could not read its data");
            timeout(FINAL_ANSWER_LIMIT, out.abort(broken)).await.ok();
            Err(BoxError::from(error))
        }
        // If the pipe broke because the frames could not be sent, this error is the cause.
        (_, Err(error)) => Err(BoxError::from(error)),
    }
}

/// Returns the newest snapshots, and the base even if it is older. A receiver rejects a stream whose base is not in
/// this list.
fn offered_snapshots(line: &[Snapshot], from: Option<Guid>) -> Vec<Guid> {
    let (older, newest) = line.split_at(line.len().saturating_sub(LINE_MAX));
    let base = older.iter().filter(|snapshot| Some(snapshot.guid) == from);
    base.chain(newest).map(|snapshot| snapshot.guid).collect()
}

fn offer(local: &LocalNode, grain: GrainId, from: Option<Guid>, to: Guid) -> OfferBody {
    let (index, epoch) = local.consensus.read(|cluster| {
        let epoch = cluster.grains.get(&grain).map(|grain| grain.epoch).unwrap_or_default();
        (cluster.index, epoch)
    });
    let line = local.agent.with(|state| {
        let data = state.facts.data.get(&grain);
        let snapshots = data.map(|data| data.snapshots.as_slice()).unwrap_or_default();
        offered_snapshots(snapshots, from)
    });
    OfferBody { sender: local.me, epoch, from, to, index, line, resumed: false }
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::Epoch;
    use scrap_schema::snapshot::{Purpose, SnapshotName};
    use scrap_schema::time::Timestamp;

    use super::*;

    #[test]
    fn offer_always_contains_the_base() {
        let snapshot = |seq| Snapshot {
            name: SnapshotName { epoch: Epoch(1), seq, purpose: Purpose::Replication },
            guid: Guid(seq),
            created: Timestamp(0),
        };
        let line: Vec<Snapshot> = (1..=2000).map(snapshot).collect();
        for (from, first) in
            [(None, 977), (Some(1900), 977), (Some(977), 977), (Some(3), 3), (Some(3000), 977)]
        {
            let named = offered_snapshots(&line, from.map(Guid));
            assert_eq!((named.first(), named.last()), (Some(&Guid(first)), Some(&Guid(2000))));
            assert!(named.len() <= LINE_MAX + 1, "{} snapshots", named.len());
        }
        assert_eq!(offered_snapshots(&line[..2], Some(Guid(1))), [Guid(1), Guid(2)]);
    }
}
