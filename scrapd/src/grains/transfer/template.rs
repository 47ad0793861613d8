//! Transfers templates between nodes. The node that needs a template requests it. The answer has the same frames and
//! trailer as the stream of a grain.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use scrap_decide::replication::StreamPriority;
use scrap_host::storage::datasets::{Cause, DatasetError, DatasetId, Datasets};
use scrap_schema::id::{NodeId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::frames;
use super::receive::cause_of;
use super::send::{FRAMES, PIPE, StreamSource, read};
use crate::local::LocalNode;
use crate::local::agent_state::SendProgress;
use crate::local::stream_limiter::StreamPermit;
use crate::logging::{BoxError, chain};
use crate::peer::messages::PoolFeatures;
use crate::peer::pacer::Pacer;
use crate::peer::traffic::StreamId;

/// Limit for the time that a request for a template waits because of other streams.
const TURN: Duration = Duration::from_secs(30);

/// Limit for the search of a sealed template before a stream of it begins.
const FIND_LIMIT: Duration = Duration::from_secs(10);

/// Returns the stream of a template on this node, as the body of a response. A template that no grain needs yet does
/// not count as a stream, because its receiver limits the transfer rate.
///
/// # Errors
/// Returns an error if the template is not here, if the pool of the receiver cannot store it, or if too many streams
/// leave this node at present.
pub async fn offer_template(
    local: Arc<LocalNode>,
    template: TemplateId,
    is_needed: bool,
    receiver: PoolFeatures,
    caller: (NodeId, StreamId),
) -> Result<Body, BoxError> {
    let to = sealed_snapshot(&local, template).await?;
    let turn = if is_needed { wait_for_permit(&local).await? } else { None };
    let (out, mut wire) = mpsc::channel(FRAMES);
    let out = Pacer::new(&local.peers, caller, out, frames::IDLE);
    let id = DatasetId::Template(template);
    let piece = StreamSource { id, from: None, to, rest: None, receiver };
    // This task ends when the client disconnects, because nothing reads its frames any more.
    let reading = tokio::spawn(async move {
        let _turn = turn;
        let sent = read(&local, piece, &Arc::new(SendProgress::default()), out).await;
        sent.inspect_err(|error| {
            tracing::debug!(%template, error = chain(error.as_ref()), "template not sent");
        })
    });
    // An error before the first frame becomes the answer, so that the receiver can report it.
    let Some(Ok(first)) = wire.recv().await else {
        return Err(reading.await?.err().unwrap_or_else(|| "the stream is empty".into()));
    };
    Ok(Body::from_stream(stream::iter([Ok(first)]).chain(ReceiverStream::new(wire))))
}

/// Waits until the number of outgoing streams permits another one.
async fn wait_for_permit(local: &LocalNode) -> Result<StreamPermit, BoxError> {
    let limits = &local.agent.stream_limiter.outgoing;
    let turn = tokio::time::timeout(TURN, limits.acquire(StreamPriority::Full)).await;
    turn.map_err(|_| limits.wait_reason(StreamPriority::Full).unwrap_or_default().into())
}

/// Receives a template. When this returns `Ok`, the template is sealed and on stable storage. A template that no grain
/// needs yet does not wait for other streams, and does not delay them.
///
/// # Errors
/// Returns an error if the stream breaks or is damaged. Then nothing of the template is stored here.
pub async fn receive_template<S, E>(
    local: &LocalNode,
    template: TemplateId,
    is_needed: bool,
    wire: S,
    idle: Duration,
) -> Result<Snapshot, BoxError>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin + Send,
    E: std::error::Error + Send + Sync + 'static,
{
    let limits = &local.agent.stream_limiter.incoming;
    let _turn = if is_needed { limits.acquire(StreamPriority::Full).await } else { None };
    let (mut pipe, mut end) = tokio::io::duplex(PIPE);
    let unwrapped = async move {
        let result = frames::read_frames(wire, &mut pipe, idle).await;
        drop(pipe);
        result
    };
    let datasets = &local.host.datasets;
    let taken = async move {
        let taken = datasets.receive_template(template, &mut end).await;
        drop(end);
        taken
    };
    match tokio::join!(unwrapped, taken) {
        (Ok(_), Ok(snapshot)) => Ok(snapshot),
        // An earlier stream was complete, but the daemon ended before the agent recorded the template.
        (_, Err(DatasetError { cause: Cause::Exists, .. })) => {
            let here = datasets.get(DatasetId::Template(template)).await?;
            let sealed = here.and_then(|dataset| dataset.snapshots.last().cloned());
            sealed.ok_or_else(|| format!("template {template} on this node is not sealed").into())
        }
        (Err(error), Ok(_)) => Err(error.into()),
        (Err(error), Err(taken)) => Err(cause_of(error, taken)),
        (Ok(_), Err(error)) => Err(error.into()),
    }
}

/// Returns the sealed snapshot of a template on this node.
///
/// # Errors
/// Returns an error if the template is not here or not sealed.
async fn sealed_snapshot(local: &LocalNode, template: TemplateId) -> Result<Guid, BoxError> {
    let query = local.host.datasets.get(DatasetId::Template(template));
    let dataset = tokio::time::timeout(FIND_LIMIT, query).await??;
    let sealed = dataset.and_then(|dataset| dataset.snapshots.last().map(|last| last.guid));
    sealed.ok_or_else(|| format!("template {template} is not on this node").into())
}
