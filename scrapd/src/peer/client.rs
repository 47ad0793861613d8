//! The client for calls to other nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::{Method, StatusCode};
use futures_util::stream::BoxStream;
use scrap_host::backup::RepositoryLock;
use scrap_host::os::sync::lock;
use scrap_schema::id::{BootId, GrainId, Name, NodeId, TemplateId};
use scrap_schema::image::Digest;
use scrap_schema::node::{Renewal, RenewalAnswer};
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;
use serde::de::DeserializeOwned;

use super::messages::{
    CertificateRequest, DecryptedSecrets, FoundDatasets, HEADER_FEATURES, HEADER_OFFER,
    HEADER_STREAM, MembershipStatus, OfferBody, PREFETCH, PoolFeatures, RecoverySlotRequest,
    SnapshotReport, StreamReceipt, TargetKeys,
};
use super::traffic::{StreamId, Traffic, new_stream_id};
use crate::consensus::Consensus;
use crate::logging::chain;
use crate::trust::TrustError;

mod error;

pub use error::{PeerError, PeerResult};

/// Limit for a query to another node.
const ASK: Duration = Duration::from_secs(5);
/// Limit for a query for which the other node reads its whole pool.
const SCAN: Duration = Duration::from_secs(120);
/// Limit for a query about the arrival of a stream. The stream itself gives up earlier.
const ARRIVAL: Duration = Duration::from_secs(75);
/// Limit for connecting to another node.
const CONNECT: Duration = Duration::from_secs(2);
/// Idle time after which the kernel checks whether the other machine is still reachable, and interval of these checks.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// The data of a response, within the limits for streams.
pub type Download = BoxStream<'static, reqwest::Result<bytes::Bytes>>;

type FeatureCache = BTreeMap<NodeId, (Option<BootId>, PoolFeatures)>;

/// The client for calls to other nodes.
#[derive(Clone)]
pub struct PeerClient {
    consensus: Consensus,
    http: reqwest::Client,
    /// Used for lease renewals only. A connection runs on the runtime that opened it, and the one of the API can be
    /// busy.
    leases: reqwest::Client,
    /// The answers of [`Self::pool_features`], each with the run of the daemon that gave it.
    features: Arc<Mutex<FeatureCache>>,
    traffic: Traffic,
}

impl PeerClient {
    /// Creates the client.
    ///
    /// # Errors
    /// Returns an error if TLS or the HTTP client cannot be set up.
    pub fn new(consensus: Consensus) -> Result<Self, TrustError> {
        let client = || {
            let client = consensus.trust().client()?.connect_timeout(CONNECT);
            client
                // Detects during a call that the other machine is gone.
                .tcp_keepalive(KEEPALIVE)
                .tcp_keepalive_interval(KEEPALIVE)
                .tcp_keepalive_retries(3)
                // Without these headers every node would reject the call.
                .default_headers(consensus.signature())
                .build()
                .map_err(TrustError::Client)
        };
        let (http, leases) = (client()?, client()?);
        let traffic = Traffic::new(consensus.clone());
        Ok(Self { consensus, http, leases, features: Arc::default(), traffic })
    }

    /// Returns what the streams of this node share.
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    fn url(&self, node: NodeId, path: &str) -> PeerResult<String> {
        let address = self.consensus.peer_address(node);
        let door = address.and_then(|address| scrap_wire::node_url(Some(node), &address));
        Ok(format!("{}{path}", door.ok_or(PeerError::Unknown(self.name(node)))?))
    }

    /// Creates a request to the API of another node, with the identity of this node.
    ///
    /// # Errors
    /// Returns an error if `address` is invalid.
    pub fn api(
        &self,
        node: NodeId,
        address: &str,
        method: Method,
        path: &str,
    ) -> PeerResult<reqwest::RequestBuilder> {
        let url =
            scrap_wire::node_url(Some(node), address).ok_or(PeerError::Unknown(self.name(node)))?;
        Ok(self.http.request(method, format!("{url}{path}")))
    }

    /// Renews the lease of this node at the leader.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached within `limit`, or if that node does not lead.
    pub async fn renew(
        &self,
        leader: NodeId,
        renewal: &Renewal,
        limit: Duration,
    ) -> PeerResult<RenewalAnswer> {
        let request = self.leases.post(self.url(leader, "/peer/renew")?);
        self.parse_answer(leader, "a lease renewal", request.json(renewal).timeout(limit)).await
    }

    /// Reports to the leader why this node is not ready.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached, or if that node does not lead.
    pub async fn report_not_ready(&self, leader: NodeId, why: &str) -> PeerResult<()> {
        let request = self.http.post(self.url(leader, "/peer/not-ready")?).json(why).timeout(ASK);
        self.parse_answer(leader, "a report", request).await
    }

    /// Returns the snapshots of another node's copy of a grain, oldest first.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, or if its dataset is not a copy yet.
    pub async fn copy(&self, node: NodeId, grain: GrainId) -> PeerResult<Vec<Guid>> {
        self.query(node, "a copy query", &format!("/peer/copies/{grain}")).await
    }

    /// Returns the snapshots of a grain on another node, oldest first, whatever the role of the data there is.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn snapshots(&self, node: NodeId, grain: GrainId) -> PeerResult<Vec<SnapshotReport>> {
        self.query(node, "a snapshot query", &format!("/peer/snapshots/{grain}")).await
    }

    /// Keeps a snapshot on another node until an operation that needs it has begun. Returns whether it still exists.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn reserve_snapshot(
        &self,
        node: NodeId,
        grain: GrainId,
        guid: Guid,
    ) -> PeerResult<bool> {
        let url = self.url(node, &format!("/peer/snapshots/{grain}/{guid}"))?;
        self.parse_answer(node, "a snapshot query", self.http.post(url).timeout(ASK)).await
    }

    /// Returns the token to resume an interrupted stream to another node, if that node has kept its beginning.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn resume_token(&self, node: NodeId, grain: GrainId) -> PeerResult<Option<String>> {
        self.query(node, "a copy query", &format!("/peer/unfinished/{grain}")).await
    }

    /// Returns the features of another node's pool. Queries them once for each run of its daemon, and again after
    /// [`Self::forget_pool_features`]. They are unknown if the node does not answer.
    pub async fn pool_features(&self, node: NodeId) -> PoolFeatures {
        let boot = self.consensus.read(|cluster| cluster.nodes.get(&node)?.boot);
        let cache = || lock(&self.features);
        if let Some((_, features)) = cache().get(&node).filter(|(of, _)| *of == boot) {
            return features.clone();
        }
        let features: PoolFeatures =
            self.query(node, "a pool query", "/peer/pool-features").await.ok()?;
        cache().insert(node, (boot, features.clone()));
        features
    }

    /// Discards the stored features of a node's pool, which an operator can change at any time.
    pub fn forget_pool_features(&self, node: NodeId) {
        lock(&self.features).remove(&node);
    }

    /// Requests that a node reports the datasets that administrators have created below those of grains.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, or if its storage does not answer.
    pub async fn refresh_child_datasets(&self, node: NodeId) -> PeerResult<()> {
        let request = self.http.post(self.url(node, "/peer/child-datasets")?).timeout(ASK);
        self.parse_answer(node, "a list of datasets", request).await
    }

    /// Returns a description of what snapshots of a grain on another node do not contain.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn left_out(&self, node: NodeId, grain: GrainId) -> PeerResult<Vec<String>> {
        self.query(node, "a list of files", &format!("/peer/left-out/{grain}")).await
    }

    /// Requests the secrets of a grain that this node owns.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, cannot decrypt them, or does not consider this node the owner.
    pub async fn secrets(&self, node: NodeId, grain: GrainId) -> PeerResult<DecryptedSecrets> {
        let applied = self.consensus.read(|cluster| cluster.index);
        self.query(node, "a secrets request", &format!("/peer/secrets/{grain}/{applied}")).await
    }

    /// Requests the keys for the tunnel of a grain that this node owns.
    pub(super) async fn tunnel_keys(
        &self,
        node: NodeId,
        grain: GrainId,
    ) -> PeerResult<super::messages::TunnelKeys> {
        let applied = self.consensus.read(|cluster| cluster.index);
        self.query(node, "a secrets request", &format!("/peer/tunnels/{grain}/{applied}")).await
    }

    /// Requests the secrets of a backup target on which this node works.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, cannot decrypt them, or knows of no such work.
    pub async fn target_keys(&self, node: NodeId, target: &Name) -> PeerResult<TargetKeys> {
        let applied = self.consensus.read(|cluster| cluster.index);
        self.query(node, "a secrets request", &format!("/peer/targets/{target}/{applied}")).await
    }

    /// Returns whether the process that has locked a repository has ended. `None`: it is not of that machine.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn is_lock_owner_gone(
        &self,
        node: NodeId,
        lock: &RepositoryLock,
    ) -> PeerResult<Option<bool>> {
        let request = self.http.post(self.url(node, "/peer/lock-owner")?).json(lock).timeout(ASK);
        self.parse_answer(node, "a query about a lock", request).await
    }

    /// Returns what another node has stored before it joined this cluster.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, or cannot read its storage.
    pub async fn found_datasets(&self, node: NodeId) -> PeerResult<FoundDatasets> {
        let request = self.http.get(self.url(node, "/peer/found-datasets")?).timeout(SCAN);
        self.parse_answer(node, "a list of datasets", request).await
    }

    /// Requests the CA key. Returns `None` if the other node does not have it.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, or if this node may not have the key.
    pub async fn authority(&self, node: NodeId) -> PeerResult<Option<String>> {
        self.query(node, "a CA key request", "/peer/authority").await
    }

    /// Sends the CA key to a node that is about to become a voter.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached or does not accept the key.
    pub async fn give_authority(&self, node: NodeId, key: &str) -> PeerResult<()> {
        let request = self.http.post(self.url(node, "/peer/authority")?).json(key).timeout(ASK);
        self.parse_answer(node, "a CA key request", request).await
    }

    /// Requests the recovery slot for the disk key of this node. Returns `None` if the other node lacks the CA key.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn recovery_slot(
        &self,
        node: NodeId,
        request: &RecoverySlotRequest,
    ) -> PeerResult<Option<String>> {
        let request = self.http.post(self.url(node, "/peer/recovery-slot")?).json(request);
        self.parse_answer(node, "a recovery slot request", request.timeout(ASK)).await
    }

    /// Returns the membership status of this node from another node's point of view.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn membership_status(&self, node: NodeId) -> PeerResult<MembershipStatus> {
        self.query(node, "a membership query", "/peer/standing").await
    }

    /// Requests a new certificate for this node. Returns `None` if the other node cannot sign.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached or refuses the request.
    pub async fn certificate(
        &self,
        node: NodeId,
        request: &CertificateRequest,
    ) -> PeerResult<Option<String>> {
        let what = "a certificate request";
        let strange =
            self.consensus.trust().anonymous_client().and_then(|client| {
                client.connect_timeout(CONNECT).build().map_err(TrustError::Client)
            });
        let refused =
            |error| PeerError::Refused { node: self.name(node), what, why: chain(&error) };
        let client = strange.map_err(refused)?;
        let url = self.url(node, "/peer/certificate")?;
        self.parse_answer(node, what, client.post(url).json(request).timeout(ASK)).await
    }

    /// Requests a template. The body of the response is the stream, in frames. `is_needed` states whether a grain of
    /// this node needs the template now. `features` are those of this node's pool.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached or does not have the template.
    pub async fn template(
        &self,
        node: NodeId,
        template: TemplateId,
        is_needed: bool,
        features: &PoolFeatures,
    ) -> PeerResult<Download> {
        let query = if is_needed { String::new() } else { format!("?{PREFETCH}") };
        let url = self.url(node, &format!("/peer/templates/{template}{query}"))?;
        let features = serde_json::to_string(features).unwrap_or_default();
        let request = self.http.get(url).header(HEADER_FEATURES, features);
        self.download(node, "a template request", request).await
    }

    /// Requests a part of an image.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, or does not have it.
    pub async fn blob(&self, node: NodeId, digest: &Digest) -> PeerResult<Download> {
        let request = self.http.get(self.url(node, &format!("/peer/blobs/{digest}"))?);
        self.download(node, "a request for an image", request).await
    }

    /// Lets another node remove its unused images as soon as it has applied this log index. Returns their size.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached.
    pub async fn prune_images(&self, node: NodeId, applied: u64) -> PeerResult<Bytes> {
        let request = self.http.post(self.url(node, &format!("/peer/prune-images/{applied}"))?);
        self.parse_answer(node, "a removal of images", request.timeout(ASK)).await
    }

    /// Requests what another node has written to the log of a grain that this node owns, or only the last `tail` lines.
    /// The body of the response consists of lines, each with its epoch and time.
    ///
    /// # Errors
    /// Returns an error if the node cannot be reached, or does not consider this node the owner.
    pub async fn log(
        &self,
        node: NodeId,
        grain: GrainId,
        tail: Option<u32>,
    ) -> PeerResult<reqwest::Response> {
        let applied = self.consensus.read(|cluster| cluster.index);
        let tail = tail.map(|tail| format!("&tail={tail}")).unwrap_or_default();
        let url = self.url(node, &format!("/peer/logs/{grain}?applied={applied}{tail}"))?;
        self.open_stream(node, "a log request", self.http.get(url)).await
    }

    /// Sends a request whose response the other node paces.
    async fn download(
        &self,
        node: NodeId,
        what: &'static str,
        request: reqwest::RequestBuilder,
    ) -> PeerResult<Download> {
        let id = new_stream_id();
        let response = self.open_stream(node, what, request.header(HEADER_STREAM, id)).await?;
        Ok(Box::pin(self.traffic.receive(node, id, response.bytes_stream())))
    }

    /// Waits until another node has received this number of bytes of a stream.
    pub(super) async fn received(&self, node: NodeId, id: StreamId, bytes: u64) -> PeerResult<()> {
        let request = self.http.get(self.url(node, &format!("/peer/received/{id}/{bytes}"))?);
        self.parse_answer(node, "a stream query", request.timeout(ARRIVAL)).await
    }

    /// Sends a request whose response is a stream, which the caller reads.
    async fn open_stream(
        &self,
        node: NodeId,
        what: &'static str,
        request: reqwest::RequestBuilder,
    ) -> PeerResult<reqwest::Response> {
        let unreachable = |source| self.unreachable(node, what, source);
        let response = request.send().await.map_err(unreachable)?;
        if !response.status().is_success() {
            let why = response.text().await.map_err(unreachable)?;
            return Err(PeerError::Refused { node: self.name(node), what, why });
        }
        Ok(response)
    }

    /// Sends a stream, and waits until the receiver has confirmed it.
    ///
    /// # Errors
    /// Returns an error if the receiver refuses the stream, or if the connection breaks.
    pub async fn stream(
        &self,
        (node, id): (NodeId, StreamId),
        grain: GrainId,
        offer: &OfferBody,
        body: reqwest::Body,
    ) -> PeerResult<StreamReceipt> {
        let url = self.url(node, &format!("/peer/streams/{grain}"))?;
        // An offer contains only ids and numbers, so it can always be serialized.
        let offer = serde_json::to_string(offer).unwrap_or_default();
        let request =
            self.http.post(url).header(HEADER_OFFER, offer).header(HEADER_STREAM, id).body(body);
        self.parse_answer(node, "a stream", request).await
    }

    /// Sends a `GET` request with the usual time limit.
    async fn query<T: DeserializeOwned>(
        &self,
        node: NodeId,
        what: &'static str,
        path: &str,
    ) -> PeerResult<T> {
        self.parse_answer(node, what, self.http.get(self.url(node, path)?).timeout(ASK)).await
    }

    async fn parse_answer<T: DeserializeOwned>(
        &self,
        node: NodeId,
        what: &'static str,
        request: reqwest::RequestBuilder,
    ) -> PeerResult<T> {
        let unreachable = |source| self.unreachable(node, what, source);
        let began = tokio::time::Instant::now();
        let response = request.send().await.map_err(unreachable)?;
        self.traffic.with_peer(node, |peer| peer.link.record_call(began.elapsed()));
        if response.status() == StatusCode::GONE {
            return Err(PeerError::Removed(self.name(node)));
        }
        if !response.status().is_success() {
            let why = response.text().await.map_err(unreachable)?;
            return Err(PeerError::Refused { node: self.name(node), what, why });
        }
        response.json().await.map_err(unreachable)
    }

    fn unreachable(&self, node: NodeId, what: &'static str, source: reqwest::Error) -> PeerError {
        // The URL contains only the address and internal ids.
        PeerError::Unreachable { node: self.name(node), what, source: source.without_url() }
    }

    fn name(&self, node: NodeId) -> String {
        self.consensus.read(|cluster| cluster.node_name(node))
    }
}
