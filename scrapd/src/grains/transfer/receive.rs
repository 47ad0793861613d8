//! Receives streams of snapshots from the owner of a grain: checks whether a stream is permitted, receives it, and
//! holds its snapshot.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use scrap_decide::node::{ActionLock, OrphanAction};
use scrap_decide::replication::{
    Admitted, NotAdmitted, StreamPriority, admit, expects_rounds, still_wanted, stream_priority,
};
use scrap_decide::state::cluster::Cluster;
use scrap_host::os::clock;
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetRole, Datasets, Incoming,
};
use scrap_schema::id::GrainId;
use thiserror::Error;

use super::frames;
use super::send::PIPE;
use crate::local::LocalNode;
use crate::local::agent_state::expected_copy::ExpectedCopy;
use crate::local::agent_state::update::Update;
use crate::local::datasets::rescan::{ChangedBy, rescan_dataset};
use crate::local::datasets::{choose_pool, hold_snapshot, read_dataset, set_role};
use crate::local::stream_limiter::{self, StreamPermit};
use crate::logging::{BoxError, chain};
use crate::peer::messages::{OfferBody, PoolFeatures, StreamReceipt};

/// Limit for the wait until this node has applied the same log index as a node that calls it.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(3);

/// Why a stream was not received.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct ReceiveError(String);

/// Receives a stream. When this returns `Ok`, the snapshot is on stable storage, and in the facts of the agent. It is
/// also held, except if the grain is stopped until the stream is complete; then the agent holds it later. Aborts a
/// stream if its sender sends no data for `idle`, or if the cluster no longer needs it on this node.
///
/// # Errors
/// Returns an error if the stream is not permitted, breaks or is damaged. The earlier data is then unchanged, or
/// preserved as an orphan if it does not continue the sender's snapshots.
pub async fn receive<S, E>(
    local: &LocalNode,
    grain: GrainId,
    offer: &OfferBody,
    wire: S,
    idle: Duration,
) -> Result<StreamReceipt, ReceiveError>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin + Send,
    E: std::error::Error + Send + Sync + 'static,
{
    // If this node is still behind the sender after the wait, it decides with the state that it has. Offers of another
    // epoch are rejected below.
    let is_round =
        |cluster: &Cluster| expects_rounds(local.me, cluster.grains.get(&grain), offer.epoch);
    if !local.consensus.read(is_round) {
        local.consensus.wait_applied(offer.index, CATCH_UP).await;
    }
    let kind = local
        .consensus
        .read(|cluster| stream_priority(cluster.grains.get(&grain), local.me, offer.from));
    let _turn = wait_for_permit(local, grain, offer, kind, idle / 2).await?;
    let busy = || ReceiveError(format!("the dataset of grain {grain} is busy"));
    let lock = local.agent.reserve(ActionLock::Dataset(grain)).ok_or_else(busy)?;
    let failed = |cause: BoxError| {
        ReceiveError(format!("cannot receive the stream of grain {grain}: {}", chain(&*cause)))
    };
    let mut wire = wire;
    let mut first = None;
    match check_offer(local, grain, offer)? {
        Admitted::Receive => (),
        Admitted::OrphanFirst(plan) => {
            // The earlier data is preserved as an orphan only after the sender has begun to send.
            let piece = tokio::time::timeout(idle, wire.next()).await;
            let piece = piece.ok().flatten().and_then(Result::ok);
            first = Some(Ok(piece.ok_or_else(|| failed("received no data of the stream".into()))?));
            orphan_old_data(local, grain, plan).await.map_err(failed)?;
        }
    }
    let _expected = ExpectedCopy::announce(&local.agent, grain);
    let wire = stream::iter(first).chain(wire);
    let (received, dataset) = match receive_dataset(local, grain, offer, kind, wire, idle).await {
        Ok(taken) => taken,
        Err(error) => {
            // An operator or another program may have changed the dataset. The sender then queries the copy again. A
            // full stream may itself have removed the data that it replaces.
            let changed_by =
                if offer.from.is_some() { ChangedBy::Operator } else { ChangedBy::FailedAction };
            rescan_dataset(local, grain, changed_by).await;
            return Err(failed(error));
        }
    };
    if received.guid != offer.to {
        let why = format!("received snapshot {} instead of {}", received.guid, offer.to);
        return Err(ReceiveError(why));
    }
    finish(local, grain, offer, kind, dataset).await.map_err(failed)?;
    drop(lock);
    Ok(received)
}

/// Returns the features that streams to this node may use.
pub async fn pool_features(local: &LocalNode) -> PoolFeatures {
    match &local.host.datasets {
        AnyDatasets::Zfs(zfs) => zfs.main().stream_features().await,
        _ => None,
    }
}

/// Waits until the number of incoming streams permits another one. The limit is shorter than the one of the sender, so
/// that the sender receives the reason.
async fn wait_for_permit(
    local: &LocalNode,
    grain: GrainId,
    offer: &OfferBody,
    kind: StreamPriority,
    time_limit: Duration,
) -> Result<StreamPermit, ReceiveError> {
    let limits = &local.agent.stream_limiter.incoming;
    let why = limits.wait_reason(kind).unwrap_or_default();
    let turn =
        stream_limiter::wait_for_permit(&local.consensus, limits, grain, local.me, offer.from);
    let taken = tokio::time::timeout(time_limit, turn).await;
    taken.map_err(|_| ReceiveError(format!("the stream of grain {grain} cannot start yet: {why}")))
}

fn check_offer(
    local: &LocalNode,
    grain: GrainId,
    offer: &OfferBody,
) -> Result<Admitted, ReceiveError> {
    let admitted = local.with_states(|cluster, state| {
        admit(local.me, cluster, cluster.grains.get(&grain), &offer.to_offer(), &state.facts)
    });
    admitted.map_err(|why| {
        ReceiveError(format!("the stream of grain {grain} is rejected: {}", chain(&why)))
    })
}

/// Returns when the cluster no longer needs the stream on this node: the owner or the epoch has changed, or the grain
/// has no copy here any more.
async fn wait_until_unwanted(local: &LocalNode, grain: GrainId, offer: &OfferBody) -> NotAdmitted {
    let offer = offer.to_offer();
    let refusal = |it: &Cluster| still_wanted(local.me, it.grains.get(&grain), &offer).err();
    local.consensus.wait_for(refusal).await
}

/// Preserves the earlier data as an orphan. Its size is measured later, because the sender waits.
async fn orphan_old_data(
    local: &LocalNode,
    grain: GrainId,
    plan: OrphanAction,
) -> Result<(), BoxError> {
    let host = &*local.host;
    let done = async {
        if let Some(epoch) = plan.epoch {
            let updates = set_role(host, grain, DatasetRole::Standby, epoch).await?;
            local.agent.update(updates);
        }
        let orphan = host.datasets.orphan_head(grain, plan.base, &plan.name, clock::wall());
        orphan.await.map_err(BoxError::from)
    };
    let done = done.await;
    // Also after an error, because a part of the work may be done.
    local.agent.update(read_dataset(host, grain).await?);
    done.map(|_| ())
}

async fn receive_dataset<S, E>(
    local: &LocalNode,
    grain: GrainId,
    offer: &OfferBody,
    kind: StreamPriority,
    wire: S,
    idle: Duration,
) -> Result<(StreamReceipt, Option<Dataset>), BoxError>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin + Send,
    E: std::error::Error + Send + Sync + 'static,
{
    let (mut pipe, mut end) = tokio::io::duplex(PIPE);
    let unwrapped = async move {
        // Without the end of the pipe, the backend aborts. So its work is finished when this function returns, and
        // never continues while the copy is promoted.
        let result = tokio::select! {
            result = frames::read_frames(wire, &mut pipe, idle) => result,
            why = wait_until_unwanted(local, grain, offer) => Err(std::io::Error::other(why)),
        };
        drop(pipe);
        result
    };
    let (resumed, is_final_increment) = (offer.resumed, !kind.is_held_at_once());
    let incoming =
        Incoming { resumed, is_final_increment, ..Incoming::new(offer.epoch, offer.from) };
    let taken = async move {
        if incoming.from.is_none() {
            choose_pool(local, grain).await?;
        }
        let taken = local.host.datasets.receive(grain, incoming, &mut end).await;
        // The writing side of the pipe gets an error if it has more data.
        drop(end);
        taken
    };
    let (unwrapped, taken) = tokio::join!(unwrapped, taken);
    match (unwrapped, taken) {
        (Ok(bytes), Ok(dataset)) => {
            let newest = dataset.snapshots.last().ok_or("the stream contained no snapshot")?;
            Ok((StreamReceipt { guid: newest.guid, bytes }, Some(dataset)))
        }
        // The snapshot is already here, because the answer to an earlier stream was lost.
        (unwrapped, Err(DatasetError { cause: Cause::Exists, .. })) => {
            Ok((StreamReceipt { guid: offer.to, bytes: unwrapped.unwrap_or(0) }, None))
        }
        // If one side fails, the other one fails, too. The error that came first is returned.
        (Err(error), Ok(_)) => Err(error.into()),
        (Err(error), Err(taken)) => Err(cause_of(error, taken)),
        (Ok(_), Err(error)) => Err(error.into()),
    }
}

/// Returns the first of two errors. If the dataset failed first, the stream has a broken pipe.
pub(super) fn cause_of(stream: std::io::Error, dataset: DatasetError) -> BoxError {
    match stream.kind() {
        std::io::ErrorKind::BrokenPipe => dataset.into(),
        _ => stream.into(),
    }
}

async fn finish(
    local: &LocalNode,
    grain: GrainId,
    offer: &OfferBody,
    kind: StreamPriority,
    dataset: Option<Dataset>,
) -> Result<(), BoxError> {
    let host = &*local.host;
    let updates = match (kind.is_held_at_once(), dataset) {
        (false, Some(dataset)) => vec![Update::Data(grain, Some(dataset))],
        // The backend reports that the snapshot exists, so this is verified.
        (false, None) => {
            let found = host.datasets.get_existing(DatasetId::Grain(grain)).await?;
            if !found.snapshots.iter().any(|snapshot| snapshot.guid == offer.to) {
                let cause = Cause::NoSnapshot(offer.to);
                let dataset = Some(found.id);
                return Err(DatasetError { work: "receive into", dataset, cause }.into());
            }
            vec![Update::Data(grain, Some(found))]
        }
        (true, _) => hold_snapshot(host, grain, offer.sender, offer.to).await?,
    };
    local.agent.update(updates);
    Ok(())
}
