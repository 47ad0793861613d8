//! The routes for other nodes: messages of `openraft`, snapshots and forwarded proposals.
//!
//! A call from another cluster or generation, or for another node, is rejected before its body is read. A forwarded
//! proposal is never forwarded again. The sender is identified by the certificate of its connection ([`Caller`]), never
//! by the content of a call.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::{Body, BodyDataStream};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use scrap_decide::apply::proposal_policy::{authorize_proposal, require_peer_version};
use scrap_decide::state::cluster::Cluster;
use scrap_host::os::clock;
use scrap_host::os::files::ignore_not_found;
use scrap_schema::command::Proposal;
use scrap_schema::id::NodeId;
use tokio::io::AsyncWriteExt;

use super::generation::text;
use super::handle::Consensus;
use super::messages::{
    AppendRequest, AppendResponse, SnapshotResponse, TransferRequest, TransferResponse,
    VoteRequest, VoteResponse,
};
use super::propose::check_size;
use super::store::{create_private, snapshot};
use super::types::{RaftSnapshot, Vote};
use super::versions;
use super::wire::{self, KnownAddresses, ProposalAttempt, SnapshotHead};
use crate::trust::Caller;

/// Numbers the files for received snapshots.
static INCOMING: AtomicU64 = AtomicU64::new(0);

impl Consensus {
    /// Returns the routes for other nodes: `/raft/append`, `/raft/vote`, `/raft/pre-vote`, `/raft/snapshot`,
    /// `/raft/transfer`, `/raft/propose` and others. They reject nodes of other clusters.
    pub fn routes(&self) -> axum::Router {
        let consensus = self.clone();
        let cluster_guard = middleware::from_fn_with_state(consensus.clone(), require_cluster_node);
        let guard = middleware::from_fn_with_state(consensus.clone(), guard);
        let messages = Router::new()
            .route(wire::APPEND, post(append))
            .route(wire::VOTE, post(vote))
            .route(wire::PRE_VOTE, post(pre_vote))
            .route(wire::TRANSFER, post(transfer))
            .route(wire::VOTES, post(votes))
            .route(wire::PROPOSE, post(propose))
            .route(wire::STATE, post(send_state))
            .route(wire::HELLO, post(|| async { Json(()) }))
            .layer(DefaultBodyLimit::max(wire::BODY_LIMIT));
        let streams = Router::new()
            .route(wire::SNAPSHOT, post(receive_snapshot))
            .layer(DefaultBodyLimit::disable());
        let messages = messages.merge(streams).layer(guard);
        // The caller has only an address, and does not know which node uses it.
        let messages = messages.route(wire::ADDRESS, post(state_address));
        messages.layer(cluster_guard).with_state(consensus)
    }
}

/// Rejects every call that is not from a node of this cluster and generation, before its body is read. A removed node
/// is rejected from its next call on, even if its certificate is still valid. A removed voter is accepted until its
/// vote has passed to another node, because the change may need its own vote.
pub(crate) async fn require_cluster_node(
    State(consensus): State<Consensus>,
    request: Request,
    next: Next,
) -> Response {
    let generation = &consensus.inner.peers.generation;
    let caller = request.extensions().get::<Caller>().copied().unwrap_or_default();
    let response = match caller {
        Caller::Node(node, _) if consensus.is_removed(node) => {
            let why = format!("node {node} was removed from this cluster");
            (StatusCode::GONE, why).into_response()
        }
        // After the authentication, because the generation of an unauthenticated client must not be recorded.
        Caller::Node(node, certified) => {
            let proven = consensus.inner.peers.provable_generation(node, certified);
            let left = |cluster: &Cluster| {
                cluster.nodes.get(&node).is_some_and(|node| cluster.is_stale_generation(node))
            };
            let too_old = || consensus.read(|it| versions::refusal(it, request.headers()));
            match generation.refusal(request.headers(), proven).or_else(too_old) {
                Some(why) => (StatusCode::MISDIRECTED_REQUEST, why).into_response(),
                // The node reports the present generation, but was left behind.
                None if consensus.read(left) => {
                    let name = consensus.read(|cluster| cluster.node_name(node));
                    let why = format!("the cluster was recovered without node {name}");
                    (StatusCode::FORBIDDEN, why).into_response()
                }
                None => next.run(request).await,
            }
        }
        Caller::Anonymous | Caller::Plaintext | Caller::User { .. } => {
            let why = "a certificate of a node of this cluster is required";
            (StatusCode::UNAUTHORIZED, why).into_response()
        }
    };
    (generation.headers(), response).into_response()
}

/// Rejects calls that are for another node.
async fn guard(State(consensus): State<Consensus>, request: Request, next: Next) -> Response {
    let me = consensus.inner.settings.node.to_string();
    let to = text(request.headers(), wire::TO);
    if to != me {
        let text = format!("this is node {me}, not node `{to}`");
        return (StatusCode::MISDIRECTED_REQUEST, text).into_response();
    }
    next.run(request).await
}

/// Parses bytes as every kind of message between nodes. For tests with malformed input.
pub fn feed(bytes: &[u8]) {
    let _ = serde_json::from_slice::<AppendRequest>(bytes);
    let _ = serde_json::from_slice::<VoteRequest>(bytes);
    let _ = serde_json::from_slice::<TransferRequest>(bytes);
    let _ = serde_json::from_slice::<SnapshotHead>(bytes);
    let _ = serde_json::from_slice::<Proposal>(bytes);
    let _ = serde_json::from_slice::<scrap_schema::node::Renewal>(bytes);
}

/// The consensus has stopped, or a snapshot cannot be accepted.
type RequestFailure = (StatusCode, String);

fn stopped_error(error: impl std::fmt::Display) -> RequestFailure {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// Checks that a candidate or leader acts for itself and is a voter. `openraft` itself accepts any node with the newest
/// vote.
async fn check_vote_sender(
    consensus: &Consensus,
    caller: Caller,
    vote: &Vote,
) -> Result<(), RequestFailure> {
    let candidate = NodeId(vote.leader_id.node_id);
    let why = match caller.node() == Some(candidate) {
        false => "the sender is not the node in the vote",
        true if !consensus.may_campaign(candidate).await => "the sender is not a voter",
        true => return Ok(()),
    };
    tracing::warn!(
        caller = consensus.describe_caller(caller), %vote, why,
        "rejected a node that claims leadership: check which programs run on it"
    );
    Err((StatusCode::FORBIDDEN, why.to_owned()))
}

/// Answers nodes that were offline while the voters changed.
async fn votes(State(consensus): State<Consensus>, Json(node): Json<NodeId>) -> Json<bool> {
    Json(consensus.members().voters.contains(&node))
}

/// Records the address that the calling node states for itself. Returns the addresses that this node knows.
async fn state_address(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
    Json(address): Json<String>,
) -> Json<KnownAddresses> {
    if let Some(node) = caller.node() {
        consensus.record_address(node, &address);
    }
    Json(consensus.known_addresses())
}

async fn send_state(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<()>, RequestFailure> {
    let node = caller.node().ok_or_else(|| invalid_message("the caller is no node"))?;
    consensus.send_state(node).await.map(Json).map_err(stopped_error)
}

async fn append(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
    Json(mut question): Json<AppendRequest>,
) -> Result<impl IntoResponse, RequestFailure> {
    let arrived = clock::boot_time();
    check_vote_sender(&consensus, caller, &question.vote).await?;
    let committed = question.leader_commit.map_or(0, |committed| committed.index);
    if consensus.awaits_state_of(&question.vote) {
        question.leader_commit = None;
        tokio::spawn(consensus.clone().request_state(NodeId(question.vote.leader_id.node_id)));
    }
    let (_, last) = question.range();
    let answer = consensus.inner.raft.append_entries(question.into()).await;
    let answer = AppendResponse::new(answer.map_err(stopped_error)?, last);
    match &answer {
        AppendResponse::Success | AppendResponse::PartialSuccess(_) => {
            consensus.inner.record_leader_message(arrived, committed);
        }
        AppendResponse::Conflict | AppendResponse::HigherVote(_) => (),
    }
    Ok(Json(answer))
}

async fn vote(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
    Json(question): Json<VoteRequest>,
) -> Result<impl IntoResponse, RequestFailure> {
    check_vote_sender(&consensus, caller, &question.vote).await?;
    let question = question.received_with(consensus.inner.metrics().vote);
    let answer = consensus.inner.raft.vote(question).await;
    Ok(Json(VoteResponse::from(answer.map_err(stopped_error)?)))
}

async fn pre_vote(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
    Json(question): Json<VoteRequest>,
) -> Result<impl IntoResponse, RequestFailure> {
    check_vote_sender(&consensus, caller, &question.vote).await?;
    let question = question.received_with(consensus.inner.metrics().vote);
    let answer = consensus.inner.raft.pre_vote(question).await;
    Ok(Json(VoteResponse::from(answer.map_err(stopped_error)?)))
}

async fn transfer(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
    Json(question): Json<TransferRequest>,
) -> Result<impl IntoResponse, RequestFailure> {
    check_vote_sender(&consensus, caller, &question.from_leader).await?;
    let answer = consensus.inner.raft.handle_transfer_leader(question.into()).await;
    Ok(Json(TransferResponse::from(answer.map_err(stopped_error)?)))
}

async fn propose(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
    Json(proposal): Json<Proposal>,
) -> Result<Json<ProposalAttempt>, RequestFailure> {
    // A node that searches for the leader also calls followers, whose state can be too old for the check below.
    let leadership = *consensus.leadership().borrow();
    if !leadership.is_leader {
        return Ok(Json(ProposalAttempt::NotNow { leader: leadership.leader }));
    }
    let votes = caller.node().is_some_and(|node| consensus.members().voters.contains(&node));
    let proposal = if votes {
        Some(proposal)
    } else {
        let now = clock::wall();
        caller
            .node()
            .and_then(|node| consensus.read(|it| authorize_proposal(it, node, proposal, now)))
    };
    let Some(proposal) = proposal.filter(|proposal| check_size(proposal).is_ok()) else {
        // At best the report is outdated, for example because the grain has moved since.
        tracing::warn!(
            caller = consensus.describe_caller(caller),
            "rejected a proposal: the caller is not allowed to make it, or it is too large"
        );
        return Ok(Json(ProposalAttempt::NotNow { leader: None }));
    };
    if let Err(refusal) = consensus.read(|it| require_peer_version(it, &proposal.command)) {
        let text = format!("{refusal}: install scrapd {} on it", versions::VERSION);
        tracing::warn!("{text}");
        return Err((StatusCode::MISDIRECTED_REQUEST, text));
    }
    let limit = consensus.inner.settings.timers.propose;
    Ok(Json(match consensus.inner.propose_here(&proposal, limit).await {
        ProposalAttempt::Closed => ProposalAttempt::NotNow { leader: None },
        attempt => attempt,
    }))
}

/// In its own task, so that a snapshot is installed completely even if the sender disconnects.
async fn receive_snapshot(
    State(consensus): State<Consensus>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Json<SnapshotResponse>, RequestFailure> {
    let task = tokio::spawn(async move {
        let number = INCOMING.fetch_add(1, Ordering::Relaxed);
        let dir = &consensus.inner.settings.dir;
        let incoming = IncomingSnapshot(snapshot::temporary_path(dir, "incoming", number));
        receive(&consensus, caller, body.into_data_stream(), &incoming).await
    });
    task.await.map_err(stopped_error)?.map(Json)
}

/// A file that is removed when this is dropped, unless it was renamed.
struct IncomingSnapshot(PathBuf);

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if let Err(error) = ignore_not_found(std::fs::remove_file(&self.0)) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove a temporary file");
        }
    }
}

async fn receive(
    consensus: &Consensus,
    caller: Caller,
    body: BodyDataStream,
    incoming: &IncomingSnapshot,
) -> Result<SnapshotResponse, RequestFailure> {
    let mut body = BodyReader {
        body,
        rest: BytesMut::new(),
        idle: consensus.inner.settings.timers.snapshot_idle,
    };
    let length = body.take_bytes(4).await?.get_u32();
    if length > wire::HEAD_LIMIT {
        return Err(invalid_message(format!(
            "the header of the snapshot is too large: {length} bytes"
        )));
    }
    let head = body.take_bytes(length as usize).await?;
    let head: SnapshotHead = serde_json::from_slice(&head).map_err(invalid_message)?;
    check_vote_sender(consensus, caller, &head.vote).await?;
    let file = |error: std::io::Error| {
        let text = format!("file `{}`: {error}", incoming.0.display());
        (StatusCode::INSUFFICIENT_STORAGE, text)
    };
    create_private(&incoming.0).map_err(|error| file(std::io::Error::other(error)))?;
    let mut to = tokio::fs::File::create(&incoming.0).await.map_err(file)?;
    let mut missing = head.bytes;
    while missing > 0 {
        let part = body.next_bytes().await?;
        let more = part.len() as u64;
        missing =
            missing.checked_sub(more).ok_or_else(|| invalid_message("the snapshot is too long"))?;
        to.write_all(&part).await.map_err(file)?;
    }
    to.flush().await.map_err(file)?;
    to.sync_all().await.map_err(file)?;
    drop(to);
    // A damaged snapshot must be detected here. Later it would stop the consensus of this node permanently.
    let stored = snapshot::load_snapshot(&incoming.0)
        .await
        .map_err(|error| invalid_message(crate::logging::chain(&error)))?;
    let applied = stored.meta.map(|meta| meta.applied);
    let expected = head.meta.last_log_id.as_ref().map(serde_json::to_vec).transpose();
    if applied != expected.map_err(invalid_message)? {
        return Err(invalid_message("the snapshot does not end with the expected log entry"));
    }
    let snapshot = RaftSnapshot { meta: head.meta, snapshot: incoming.0.clone() };
    let answer = consensus.inner.raft.install_full_snapshot(head.vote, snapshot).await;
    answer.map(Into::into).map_err(stopped_error)
}

fn invalid_message(error: impl std::fmt::Display) -> RequestFailure {
    (StatusCode::BAD_REQUEST, error.to_string())
}

/// The body of a request in parts, with a limit for the pause between two of them.
struct BodyReader {
    body: BodyDataStream,
    rest: BytesMut,
    idle: std::time::Duration,
}

impl BodyReader {
    /// Returns the next bytes, at least one.
    async fn next_bytes(&mut self) -> Result<Bytes, RequestFailure> {
        if self.rest.has_remaining() {
            return Ok(self.rest.split().freeze());
        }
        loop {
            let part = tokio::time::timeout(self.idle, self.body.next()).await.map_err(|_| {
                (StatusCode::REQUEST_TIMEOUT, "the transfer has stalled".to_owned())
            })?;
            let part = part
                .ok_or_else(|| invalid_message("the snapshot is too short"))?
                .map_err(invalid_message)?;
            if !part.is_empty() {
                return Ok(part);
            }
        }
    }

    /// Returns exactly `count` bytes.
    async fn take_bytes(&mut self, count: usize) -> Result<Bytes, RequestFailure> {
        let mut taken = BytesMut::new();
        while taken.len() < count {
            let part = self.next_bytes().await?;
            taken.extend_from_slice(&part);
        }
        self.rest = taken.split_off(count);
        Ok(taken.freeze())
    }
}
