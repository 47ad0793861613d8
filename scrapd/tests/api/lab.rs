//! Starts nodes with a real log in a temporary directory, and sends requests to them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use http_body_util::BodyExt;
use scrap_decide::state::cluster::Outcome;
use scrap_host::net::AnyNet;
use scrap_host::os::clock;
use scrap_host::runtime::any::AnyRuntime;
use scrap_host::runtime::mem::MemRuntime;
use scrap_host::runtime::secrets::SecretsDir;
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::mem::MemDatasets;
use scrap_schema::command::{AssignCause, Command, NewNode, Proposal};
use scrap_schema::id::{ClusterId, Epoch, GrainId, NodeId, OperationId};
use scrap_schema::node::{Addresses, NodeFacts, NodeRole, RuntimeKind};
use scrap_schema::operation::Summary;
use scrap_schema::spec::Labels;
use scrap_schema::timing::Timing;
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use scrapd::api::{ApiLimits, ApiListener, Daemon};
use scrapd::consensus::{Consensus, RaftSettings, Timers};
use scrapd::local::Host;
use scrapd::peer::certificates::CertificateManager;
use scrapd::peer::client::PeerClient;
use scrapd::trust::{Authority, Caller, CertificateSubject, Files, NodeKey, Trust};
use scrapd::{api, leader, peer_api};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::ServiceExt;

const CATALOGUE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/platform/catalogue");
/// Time limit for every wait.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

const CLUSTER: ClusterId = ClusterId(0xA91);

/// The local root user, who is an admin.
pub(crate) const ROOT: Caller = Caller::User { user: 0, group: 0 };

/// A running node.
pub(crate) struct Node {
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) router: Router,
    pub(crate) api: SocketAddr,
    _stop: DropGuard,
}

/// A cluster of nodes. The first one has formed it.
pub(crate) struct Lab {
    pub(crate) nodes: Vec<Node>,
    _dir: tempfile::TempDir,
}

/// A response.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl Reply {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|_| panic!("no JSON: {}", self.text))
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    #[track_caller]
    pub(crate) fn ok(self, status: u16) -> Self {
        assert_eq!(self.status.as_u16(), status, "{}", self.text);
        self
    }
}

/// Waits until a condition is met.
pub(crate) async fn wait_for(description: &str, condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, wait)
        .await
        .unwrap_or_else(|_| panic!("timeout while waiting for {description}"));
}

impl Lab {
    pub(crate) async fn one() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let first = Node::start(dir.path(), 1).await;
        let lab = Self { nodes: vec![first], _dir: dir };
        lab.form().await;
        lab
    }

    /// Starts a cluster with three voters.
    pub(crate) async fn three() -> Self {
        let mut lab = Self::one().await;
        for number in [2, 3] {
            lab.more(number).await;
        }
        let voters: BTreeSet<NodeId> = lab.nodes.iter().map(|node| node.daemon.me).collect();
        let peers: BTreeMap<NodeId, String> = lab
            .nodes
            .iter()
            .map(|node| (node.daemon.me, node.daemon.addresses.peer.clone()))
            .collect();
        lab.nodes[0].daemon.consensus.set_members(voters, peers).await.unwrap();
        let index = lab.index();
        for node in &lab.nodes {
            let consensus = &node.daemon.consensus;
            consensus.applied_index().wait_for(|applied| *applied >= index).await.unwrap();
            consensus.leadership().wait_for(|present| present.leader.is_some()).await.unwrap();
        }
        lab
    }

    /// Adds a member that does not vote.
    pub(crate) async fn more(&mut self, number: u64) {
        let node = Node::start(self._dir.path(), number).await;
        self.propose(Command::AddNode { node: new_node(&node), token: None }).await;
        self.nodes.push(node);
    }

    async fn form(&self) {
        let node = &self.nodes[0];
        let consensus = &node.daemon.consensus;
        consensus.form(node.daemon.addresses.peer.clone()).await.unwrap();
        consensus.leadership().wait_for(|present| present.is_leader).await.unwrap();
        let (name, timing) = ("attic".parse().unwrap(), Timing::default());
        let node = new_node(node);
        self.propose(Command::FormCluster { first_id: None, cluster: CLUSTER, name, timing, node })
            .await;
    }

    /// Commits a command, which must not be rejected.
    pub(crate) async fn propose(&self, command: Command) -> Outcome {
        let proposal = Proposal::own(clock::wall(), command);
        let committed = self.nodes[0].daemon.consensus.propose(proposal).await.unwrap();
        committed.outcome.unwrap()
    }

    /// Ends an operation with success, as the leader would.
    pub(crate) async fn finish(&self, operation: OperationId) {
        let summary = Summary { message: "done".to_owned(), ..Summary::default() };
        let (failed, cancelled) = (false, false);
        self.propose(Command::FinishOperation { operation, failed, cancelled, summary }).await;
    }

    /// Returns the log index that the first node has applied.
    pub(crate) fn index(&self) -> u64 {
        self.nodes[0].daemon.consensus.read(|cluster| cluster.index)
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Reply {
        self.nodes[0].send(method, path, headers, body).await
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, &[], "").await
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> Reply {
        self.send("POST", path, &[JSON], body).await
    }

    /// Creates a grain and assigns it to the first node as running.
    pub(crate) async fn grain(&self, name: &str) -> GrainId {
        self.grain_of(name, &manifest(name)).await
    }

    /// Does the same with a manifest, which contains this name.
    pub(crate) async fn grain_of(&self, name: &str, manifest: &str) -> GrainId {
        let reply = self.post("/v1/grains", manifest).await.ok(202);
        let id = self.get(&format!("/v1/grains/{name}")).await.json()["metadata"]["id"].clone();
        let grain: GrainId = id.as_str().unwrap().parse().unwrap();
        let epoch = Epoch(0);
        let to = self.nodes[0].daemon.me;
        let cause = AssignCause::Place;
        self.propose(Command::AssignGrain { grain, epoch, to, base: None, cause }).await;
        let epoch = epoch.next();
        self.propose(Command::DatasetCreated { grain, epoch }).await;
        self.propose(Command::GrainStarted { grain, epoch, at: clock::wall(), seen: None }).await;
        let operation = reply.json()["id"].as_str().unwrap().parse().unwrap();
        self.finish(operation).await;
        grain
    }
}

pub(crate) const JSON: (&str, &str) = ("content-type", "application/json");
pub(crate) const YAML: (&str, &str) = ("content-type", "application/yaml");

/// Returns a small valid grain manifest as JSON.
pub(crate) fn manifest(name: &str) -> String {
    format!(
        r#"{{"apiVersion":"scrap/v1","kind":"Grain","metadata":{{"name":"{name}","labels":{{"app":"{name}"}}}},"spec":{{"command":["sleep","1000"]}}}}"#
    )
}

fn new_node(node: &Node) -> NewNode {
    NewNode {
        name: node.daemon.name.clone(),
        role: NodeRole::Data,
        labels: Labels::new(),
        addresses: node.daemon.addresses.clone(),
        facts: NodeFacts {
            cpu: MilliCpu(4000),
            memory: Bytes(8 << 30),
            disk: Bytes(100 << 30),
            arch: "x86_64".to_owned(),
            os: "linux".to_owned(),
            runtimes: [RuntimeKind::Process].into(),
            network: None,
            second_networks: BTreeSet::new(),
            mac: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        },
    }
}

/// Returns the keys of a node. One authority signs the certificates of all nodes.
fn trust(files: &Files, node: NodeId) -> Trust {
    static AUTHORITY: OnceLock<(String, String)> = OnceLock::new();
    let (now, name) = (clock::wall(), "attic".parse().unwrap());
    let (roots, authority) = AUTHORITY.get_or_init(|| Authority::generate(&name).unwrap());
    let subject = CertificateSubject {
        cluster: CLUSTER,
        generation: 0,
        node,
        name,
        ip_addresses: Vec::new(),
    };
    let key = NodeKey::generate().unwrap();
    let signed = key.signed(&Authority::open(roots, authority).unwrap(), &subject, now).unwrap();
    let trust = files.create(&key, &signed, roots).unwrap();
    files.keep_authority(authority).unwrap();
    trust
}

/// Returns backends in memory.
fn memory_host(dir: &std::path::Path, number: u64) -> Host {
    Host {
        apps: scrapd::local::app_files::AppFiles::open(
            &dir.join("images"),
            Default::default(),
            Default::default(),
        )
        .unwrap(),
        secrets: SecretsDir::of(dir),
        backups: scrap_host::backup::BackupDirs::of(dir, dir),
        guard: scrap_host::runtime::guard::AnyGuard::Off,
        datasets: AnyDatasets::Mem(MemDatasets::new(number)),
        runtime: AnyRuntime::Mem(
            MemRuntime::new().with_keeper(env!("CARGO_BIN_EXE_scrap-keeper").into()),
        ),
        net: AnyNet::Off,
        offer: Default::default(),
    }
}

impl Node {
    async fn start(root: &std::path::Path, number: u64) -> Self {
        let (me, stop) = (NodeId(number), CancellationToken::new());
        let peer = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let acceptor = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let api = acceptor.local_addr().unwrap();
        let addresses =
            Addresses { api: api.to_string(), peer: peer.local_addr().unwrap().to_string() };
        // The tests expect that the first node stays the leader, also on a busy machine. A leader must count as
        // lost well before the 10 s after which the API reports `no-quorum` instead of `no-leader`.
        let timers = Timers {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_secs(2),
            election_max: Duration::from_secs(3),
            rpc: Duration::from_secs(5),
            ..Timers::default()
        };
        let dir = root.join(number.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        let files = Files::of(&dir);
        let trust = trust(&files, me);
        let settings = RaftSettings { timers, ..RaftSettings::new(dir, me, CLUSTER, trust) };
        let consensus = Consensus::open(settings).await.unwrap();
        let peers = PeerClient::new(consensus.clone()).unwrap();
        let certificates = CertificateManager {
            me,
            cluster: CLUSTER,
            files,
            consensus: consensus.clone(),
            peers: peers.clone(),
        };
        let daemon = Arc::new(Daemon {
            me,
            name: format!("n{number}").parse().unwrap(),
            certificates,
            consensus: consensus.clone(),
            leader: leader::LeaderState::default(),
            agent: scrapd::local::agent_state::handle::Handle::default(),
            host: Arc::new(memory_host(&root.join(number.to_string()), number)),
            runtime: scrapd::config::RuntimeBackend::Process,
            peers,
            fence: Default::default(),
            audit_buffer: Default::default(),
            limits: api::ClientLimits::new(ApiLimits {
                requests: NonZeroU32::MAX,
                anonymous: NonZeroU32::MAX,
                body_within: Span::from_secs(9),
                ..ApiLimits::default()
            }),
            login: None,
            dashboard_name: None,
            catalogue: CATALOGUE.parse().unwrap(),
            log_dir: root.join(format!("{number}/log")),
            host_needs: Default::default(),
            addresses,
            shutdown: stop.clone(),
        });
        let tls = |socket| {
            ApiListener::Tls(socket, consensus.trust().acceptor().unwrap(), ApiLimits::default())
        };
        let routes =
            consensus.routes().merge(peer_api::routes(daemon.local_node(), daemon.leader.clone()));
        let routes = routes.merge(peer_api::trust::routes(daemon.certificates.clone()));
        tokio::spawn(api::serve(tls(peer), routes, stop.clone()));
        let router = api::routes(daemon.clone());
        tokio::spawn(api::serve(tls(acceptor), router.clone(), stop.clone()));
        Self { daemon, router, api, _stop: stop.drop_guard() }
    }

    /// Returns the in-memory datasets of this node.
    pub(crate) fn datasets(&self) -> &MemDatasets {
        match &self.daemon.host.datasets {
            AnyDatasets::Mem(datasets) => datasets,
            AnyDatasets::Dir(_) | AnyDatasets::Zfs(_) | AnyDatasets::Off(_) => {
                panic!("the lab uses only the in-memory datasets")
            }
        }
    }

    /// Returns the in-memory runtime of this node.
    pub(crate) fn runtime(&self) -> &MemRuntime {
        match &self.daemon.host.runtime {
            AnyRuntime::Mem(runtime) => runtime,
            _ => {
                panic!("the lab uses only the in-memory runtime")
            }
        }
    }

    pub(crate) async fn open(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Body,
    ) -> axum::response::Response {
        let request = Request::builder().method(method).uri(path);
        // Only a node can forward the requests of its users.
        let mut request = match headers.iter().any(|(name, _)| *name == "x-scrap-hop") {
            true => request.extension(Caller::Node(NodeId(1), 0)).header("x-scrap-as", "admin 0"),
            false => request.extension(ROOT),
        };
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let answer = self.router.clone().oneshot(request.body(body).unwrap());
        tokio::time::timeout(LIMIT, answer).await.expect("no response in time").unwrap()
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Reply {
        let response = self.open(method, path, headers, Body::from(body.to_owned())).await;
        let (parts, answer) = response.into_parts();
        let answer = tokio::time::timeout(LIMIT, answer.collect())
            .await
            .expect("no end of the response in time");
        let text = String::from_utf8_lossy(&answer.unwrap().to_bytes()).into_owned();
        let reply = Reply { status: parts.status, headers: parts.headers, text };
        let faults = super::contract::faults(method, path, body, &reply);
        assert!(faults.is_empty(), "{method} {path} is not as documented: {faults:#?}");
        reply
    }
}
