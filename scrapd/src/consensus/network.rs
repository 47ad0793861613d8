//! Calls to other nodes, over HTTP/1.1 connections that stay open. Each call goes to its target directly and is not
//! retried here; `openraft` and the callers do that.
//!
//! Never calls this node itself.

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use scrap_decide::leader::voters::{self, needs_ca_key};
use scrap_schema::command::Proposal;
use scrap_schema::id::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::addresses::AddressBook;
use super::generation::Generation;
use super::machine::Published;
use super::messages;
use super::piggyback::skip_bare_commits;
use super::settings::{RaftSettings, Timers};
use super::types::{RaftSnapshot, Types, Vote};
use super::versions;
use super::wire::{self, KnownAddresses, ProposalAttempt, SnapshotHead};
use crate::trust::{TrustError, certified_generation, certified_node, is_locked_alert};

/// Number of bytes that are read from a snapshot at once.
const CHUNK: usize = 256 << 10;

/// Why a call to another node failed. `node` is its name with its address.
#[derive(Debug, Error)]
pub(crate) enum CallError {
    /// The target is this node.
    #[error("cannot send a request to node {0}: it is this node")]
    Myself(NodeId),
    /// The address of the node is unknown.
    #[error("the peer address of node {0} is unknown")]
    NoAddress(NodeId),
    /// The HTTP request failed.
    #[error("the request to {node} failed")]
    Http {
        node: String,
        #[source]
        source: reqwest::Error,
    },
    /// The other node rejected the call.
    #[error("{node} answered {status}: {text}")]
    Refused { node: String, status: u16, text: String },
    /// The answer of the other node does not count.
    #[error("{node} needs an upgrade: {why}")]
    TooOld { node: String, why: String },
    /// The snapshot cannot be read, or its stream has stalled.
    #[error("cannot send a snapshot to {node}")]
    Snapshot {
        node: String,
        #[source]
        source: io::Error,
    },
}

impl CallError {
    /// Returns whether the other node has certainly not processed the call.
    pub(crate) fn is_unprocessed(&self) -> bool {
        match self {
            Self::Myself(_) | Self::NoAddress(_) => true,
            Self::Http { source, .. } => source.is_connect() || source.is_builder(),
            // These are the answers of the checks before the routes, so the call was not processed.
            Self::Refused { status, .. } => *status == 421 || *status == 404,
            Self::TooOld { .. } | Self::Snapshot { .. } => false,
        }
    }
}

/// The clients for calls to other nodes. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct RaftPeers {
    /// Used by `openraft` only. A connection runs on the runtime that opened it, and the one of the API can be busy.
    client: reqwest::Client,
    /// Used for all other calls.
    others: reqwest::Client,
    /// Sends no certificate.
    anonymous: reqwest::Client,
    me: NodeId,
    pub(super) timers: Timers,
    published: Arc<Published>,
    pub(super) addresses: Arc<AddressBook>,
    pub(super) generation: Generation,
}

impl RaftPeers {
    /// Creates the clients.
    ///
    /// # Errors
    /// Returns an error if a client cannot be created.
    pub(crate) fn new(
        settings: &RaftSettings,
        published: Arc<Published>,
    ) -> Result<Self, TrustError> {
        let client = || {
            let client = settings.trust.client()?.connect_timeout(settings.timers.rpc);
            client.build().map_err(TrustError::Client)
        };
        let anonymous = settings.trust.anonymous_client()?.connect_timeout(settings.timers.rpc);
        Ok(Self {
            client: client()?,
            others: client()?,
            anonymous: anonymous.build().map_err(TrustError::Client)?,
            me: settings.node,
            timers: settings.timers,
            published,
            addresses: Arc::default(),
            generation: Generation::new(settings.cluster, settings.generation),
        })
    }

    /// Returns the address at which a node is called, if the replicated state contains the node.
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        let registered = self
            .published
            .read(|cluster| cluster.nodes.get(&node).map(|node| node.addresses.peer.clone()))?;
        Some(self.addresses.present_address(node, registered))
    }

    /// Returns the name of a node with its address, for messages.
    fn describe(&self, node: NodeId) -> String {
        let name = self.published.read(|cluster| cluster.node_name(node));
        match self.address(node) {
            Some(address) => format!("node {name} at {address}"),
            None => format!("node {name}"),
        }
    }

    /// Returns the URL of a call. The address in the replicated state takes precedence over the one in the membership.
    fn url(&self, node: NodeId, fallback: Option<&str>, path: &str) -> Result<String, CallError> {
        if node == self.me {
            return Err(CallError::Myself(node));
        }
        let address = self.address(node).or_else(|| fallback.map(str::to_owned));
        let url = address.and_then(|address| scrap_wire::node_url(Some(node), &address));
        Ok(format!("{}{path}", url.ok_or(CallError::NoAddress(node))?))
    }

    fn post(&self, client: &reqwest::Client, node: NodeId, url: &str) -> reqwest::RequestBuilder {
        client
            .post(url)
            .headers(self.generation.headers())
            .header(wire::FROM, self.me.to_string())
            .header(wire::TO, node.to_string())
    }

    async fn call<Q: Serialize + ?Sized, A: DeserializeOwned>(
        &self,
        node: NodeId,
        url: String,
        question: &Q,
        limit: Duration,
    ) -> Result<A, CallError> {
        let sent = self.post(&self.others, node, &url).timeout(limit).json(question).send().await;
        self.answer(node, sent).await
    }

    /// Returns up to which generation the statements of a node count, if its certificate is of generation `certified`.
    /// There is no limit for a node that must have the CA key: it could sign any certificate, and it may have been
    /// recovered before it received the key.
    pub(super) fn provable_generation(&self, node: NodeId, certified: u64) -> u64 {
        let signs =
            self.published.read(|cluster| needs_ca_key(cluster, voters::wanted(cluster), node));
        if signs { u64::MAX } else { certified }
    }

    fn record_headers(&self, node: NodeId, answer: &reqwest::Response) {
        let proven = || self.provable_generation(node, certified_generation(answer));
        self.generation.record_headers(answer.headers(), proven);
    }

    /// Returns the other nodes of the present generation, as far as this node knows.
    pub(super) fn other_nodes(&self) -> Vec<NodeId> {
        self.published.read(|cluster| {
            let nodes = cluster.present_nodes().map(|node| node.id);
            nodes.filter(|node| *node != self.me).collect()
        })
    }

    /// Returns the nodes that the present generation has left behind, as far as this node knows.
    pub(super) fn stale_nodes(&self) -> Vec<NodeId> {
        self.published.read(|cluster| {
            let left = cluster.nodes.values().filter(|node| cluster.is_stale_generation(node));
            left.map(|node| node.id).collect()
        })
    }

    /// Queries the generation of a node. Returns whether anything accepts connections at its address, because a node
    /// can run a cluster even if the query fails.
    pub(super) async fn hello(&self, node: NodeId) -> bool {
        // The certificate of a machine that was off for long has expired. Without a certificate, this node still learns
        // of a newer generation.
        for client in [&self.others, &self.anonymous] {
            let Ok(url) = self.url(node, None, wire::HELLO) else { return false };
            let request = self.post(client, node, &url).timeout(self.timers.rpc / 2).json(&());
            if let Ok(answer) = request.send().await {
                self.record_headers(node, &answer);
                return true;
            }
        }
        let Some(address) = self.address(node) else { return false };
        let connected = tokio::net::TcpStream::connect(address);
        tokio::time::timeout(self.timers.rpc / 2, connected).await.is_ok_and(|it| it.is_ok())
    }

    /// Calls the node that uses an address, whichever it is, and states the address of this node. Returns the node that
    /// has answered, and the addresses that it knows if it accepts the call.
    pub(super) async fn state_address(
        &self,
        address: &str,
        own: &str,
    ) -> Option<(NodeId, Option<KnownAddresses>)> {
        let url = scrap_wire::node_url(None, address)?;
        let request =
            self.others.post(format!("{url}{}", wire::ADDRESS)).headers(self.generation.headers());
        let sent = request.timeout(self.timers.rpc).json(own).send().await;
        self.addresses.record_lock(is_locked(&sent), || Some(address.to_owned()));
        let answer = sent.ok()?;
        let node = certified_node(&answer)?;
        self.record_headers(node, &answer);
        let accepted = answer.status().is_success();
        Some((node, if accepted { answer.json().await.ok() } else { None }))
    }

    /// Queries the generation of all known nodes. Returns the nodes that answer.
    pub(super) async fn query_generations(&self) -> Vec<NodeId> {
        let others = self.other_nodes();
        let requests = others.iter().map(|node| async move { (*node, self.hello(*node).await) });
        let answers = join_all(requests).await;
        answers.into_iter().filter(|(_, answers)| *answers).map(|(node, _)| node).collect()
    }

    /// Returns why this node cannot run beside one of the nodes that answer.
    pub(super) async fn find_old_peer(&self) -> Option<String> {
        self.published.read(versions::old_member)?;
        let requests = self.other_nodes().into_iter().map(|node| async move {
            let url = self.url(node, None, wire::HELLO).ok()?;
            let request = self.post(&self.others, node, &url).timeout(self.timers.rpc).json(&());
            let answer = request.send().await.ok()?;
            self.published.read(|cluster| versions::refusal(cluster, answer.headers()))
        });
        join_all(requests).await.into_iter().flatten().next()
    }

    /// Returns whether nothing accepts connections at the address of a node. Then its daemon has ended, or its machine
    /// has no power or no network. The kernel also accepts connections for a daemon that hangs.
    pub(super) async fn refuses_connections(&self, node: NodeId) -> bool {
        let Some(address) = self.address(node) else { return false };
        let connected = tokio::net::TcpStream::connect(address);
        match tokio::time::timeout(self.timers.rpc / 2, connected).await {
            Ok(Ok(_)) => false,
            Ok(Err(error)) => matches!(
                error.kind(),
                io::ErrorKind::ConnectionRefused
                    | io::ErrorKind::HostUnreachable
                    | io::ErrorKind::NetworkUnreachable
                    | io::ErrorKind::TimedOut
            ),
            Err(_) => true,
        }
    }

    /// Forwards a proposal to the leader.
    pub(crate) async fn propose(
        &self,
        leader: NodeId,
        fallback: Option<&str>,
        proposal: &Proposal,
        limit: Duration,
    ) -> Result<ProposalAttempt, CallError> {
        let url = self.url(leader, fallback, wire::PROPOSE)?;
        self.call(leader, url, proposal, limit).await
    }

    /// Asks a node whether another one is a voter according to its log.
    pub(super) async fn votes(&self, voter: NodeId, candidate: NodeId) -> Result<bool, CallError> {
        let url = self.url(voter, None, wire::VOTES)?;
        // The candidate must not wait long for its answer.
        let limit = (self.timers.rpc / 2).min(self.timers.election_min / 3);
        self.call(voter, url, &candidate, limit).await
    }

    /// Asks the leader to send its state as a snapshot.
    pub(super) async fn request_state(&self, leader: NodeId) -> Result<(), CallError> {
        let url = self.url(leader, None, wire::STATE)?;
        self.call(leader, url, &(), self.timers.snapshot_install).await
    }

    /// Sends a snapshot. `fallback` is the address of the node in the membership.
    pub(super) async fn send_snapshot(
        &self,
        node: NodeId,
        fallback: Option<&str>,
        vote: Vote,
        snapshot: RaftSnapshot,
    ) -> Result<messages::SnapshotResponse, CallError> {
        let fail = |source| CallError::Snapshot { node: self.describe(node), source };
        let url = self.url(node, fallback, wire::SNAPSHOT)?;
        let file = tokio::fs::File::open(&snapshot.snapshot).await.map_err(fail)?;
        let bytes = file.metadata().await.map_err(fail)?.len();
        let head = serde_json::to_vec(&SnapshotHead { vote, meta: snapshot.meta, bytes })
            .map_err(|error| fail(error.into()))?;
        let length = u32::try_from(head.len()).map_err(|error| fail(io::Error::other(error)))?;
        let first = [length.to_be_bytes().as_slice(), &head].concat();
        let total = first.len() as u64 + bytes;
        let moved = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&moved);
        let parts = stream::once(async { Ok(Bytes::from(first)) })
            .chain(tokio_util::io::ReaderStream::with_capacity(file, CHUNK))
            .inspect_ok(move |part: &Bytes| {
                count.fetch_add(part.len() as u64, Ordering::Relaxed);
            });
        let body = reqwest::Body::wrap_stream(parts);
        let sent = self.post(&self.client, node, &url).body(body).send();
        let exchange = async { self.answer(node, sent.await).await };
        tokio::select! {
            answer = exchange => answer,
            () = wait_until_stalled(&moved, total, &self.timers) => {
                Err(fail(io::Error::new(io::ErrorKind::TimedOut, "the transfer has stalled")))
            }
        }
    }

    async fn answer<A: DeserializeOwned>(
        &self,
        node: NodeId,
        sent: Result<reqwest::Response, reqwest::Error>,
    ) -> Result<A, CallError> {
        // The URL is internal: its host name contains the address in another form.
        let http = |source: reqwest::Error| CallError::Http {
            node: self.describe(node),
            source: source.without_url(),
        };
        self.addresses.record_lock(is_locked(&sent), || self.address(node));
        let response = sent.map_err(http)?;
        self.record_headers(node, &response);
        let status = response.status();
        if let Some(why) = self.published.read(|it| versions::refusal(it, response.headers())) {
            return Err(CallError::TooOld { node: self.describe(node), why });
        }
        if status.is_success() {
            return response.json().await.map_err(http);
        }
        let text = response.text().await.unwrap_or_default();
        let text = text.chars().take(300).collect();
        Err(CallError::Refused { node: self.describe(node), status: status.as_u16(), text })
    }
}

fn is_locked(sent: &reqwest::Result<reqwest::Response>) -> bool {
    sent.as_ref().is_err_and(|error| is_locked_alert(error))
}

impl RaftNetworkFactory<Types> for RaftPeers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        Peer { peers: self.clone(), node: NodeId(target), address: node.addr.clone() }
    }
}

/// Calls one node for `openraft`.
pub(crate) struct Peer {
    peers: RaftPeers,
    node: NodeId,
    address: String,
}

type RaftResult<T> = Result<T, RPCError<Types>>;

fn unreachable_error(error: CallError) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl Peer {
    /// The request continues if the caller gives up. Cancelling it would close its connection. The next heartbeat would
    /// need a handshake and be even later, and so on until all leases expire.
    async fn call<Q: Serialize, A: DeserializeOwned + Send + 'static>(
        &self,
        path: &str,
        question: &Q,
    ) -> RaftResult<A> {
        let (peers, node) = (self.peers.clone(), self.node);
        let url = peers.url(node, Some(&self.address), path).map_err(unreachable_error)?;
        let request =
            peers.post(&peers.client, node, &url).timeout(peers.timers.rpc).json(question);
        let task = tokio::spawn(async move { peers.answer(node, request.send().await).await });
        let answer = task.await.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        answer.map_err(unreachable_error)
    }
}

/// Returns when no data has moved for too long, or when the other node takes too long to install the snapshot.
async fn wait_until_stalled(moved: &AtomicU64, total: u64, timers: &Timers) {
    loop {
        let before = moved.load(Ordering::Relaxed);
        let limit = if before >= total { timers.snapshot_install } else { timers.snapshot_idle };
        tokio::time::sleep(limit).await;
        if before == moved.load(Ordering::Relaxed) {
            return;
        }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = PathBuf;

    async fn append_entries(
        &mut self,
        question: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RaftResult<AppendResult<Types>> {
        let question = messages::AppendRequest::from(question);
        let answer: messages::AppendResponse = self.call(wire::APPEND, &question).await?;
        let conflict = || io::Error::other("the node reports a conflict before the first entry");
        answer.into_result(question.range()).ok_or_else(|| Unreachable::new(&conflict()).into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        messages: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RaftResult<BoxStream<'s, RaftResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, skip_bare_commits(messages), option)
    }

    async fn vote(
        &mut self,
        question: VoteRequest<Types>,
        _: RPCOption,
    ) -> RaftResult<VoteResponse<Types>> {
        let question = messages::VoteRequest::from(question);
        self.call(wire::VOTE, &question).await.map(messages::VoteResponse::into)
    }

    async fn pre_vote(
        &mut self,
        question: VoteRequest<Types>,
        _: RPCOption,
    ) -> RaftResult<VoteResponse<Types>> {
        let question = messages::VoteRequest::from(question);
        self.call(wire::PRE_VOTE, &question).await.map(messages::VoteResponse::into)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            sent = self.peers.send_snapshot(self.node, Some(&self.address), vote, snapshot) => {
                sent.map(Into::into).map_err(|error| StreamingError::from(unreachable_error(error)))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        question: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> RaftResult<TransferLeaderResponse<Types>> {
        let question = messages::TransferRequest::from(question);
        self.call(wire::TRANSFER, &question).await.map(messages::TransferResponse::into)
    }
}
