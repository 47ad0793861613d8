//! Nodes in one process that communicate over real HTTP on loopback, and helpers for the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use scrap_schema::command::{Command, IdempotencyKey, NewNode, Proposal};
use scrap_schema::id::{ClusterId, Name, NodeId};
use scrap_schema::node::{Addresses, NodeFacts, NodeRole};
use scrap_schema::spec::{Labels, Policy};
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Timing;
use tokio_util::sync::CancellationToken;

use crate::api::serve;
use crate::api::{ApiLimits, ApiListener};
use crate::consensus::{Committed, Compaction, Consensus, FormError, RaftSettings, Timers};
use crate::trust::{Authority, CertificateSubject, NodeKey, Trust};

/// Limit for every wait.
pub(super) const LIMIT: Duration = Duration::from_secs(30);

pub(super) const CLUSTER: ClusterId = ClusterId(0x5C4A9);

/// Waits until `condition` returns a value.
pub(super) async fn wait_for<R>(description: &str, mut condition: impl FnMut() -> Option<R>) -> R {
    let began = tokio::time::Instant::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(began.elapsed() < LIMIT, "never: {description}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(super) fn settings(dir: PathBuf, node: NodeId) -> RaftSettings {
    let timers = Timers {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(800),
        election_max: Duration::from_millis(1_600),
        ..Timers::default()
    };
    RaftSettings { timers, ..RaftSettings::new(dir, node, CLUSTER, trust(node, 0)) }
}

/// Returns the certificates of a node. The same authority has signed all of them.
pub(super) fn trust(node: NodeId, generation: u64) -> Trust {
    static AUTHORITY: OnceLock<(String, String)> = OnceLock::new();
    let now = scrap_host::os::clock::wall();
    let name: Name = "lab".parse().unwrap();
    let (roots, key) = AUTHORITY.get_or_init(|| Authority::generate(&name).unwrap());
    let subject =
        CertificateSubject { cluster: CLUSTER, generation, node, name, ip_addresses: Vec::new() };
    let own = NodeKey::generate().unwrap();
    let certificate = own.signed(&Authority::open(roots, key).unwrap(), &subject, now).unwrap();
    own.trust(&certificate, roots).unwrap()
}

/// A running node.
pub(super) struct Node {
    pub(super) consensus: Consensus,
    pub(super) address: SocketAddr,
    stop: CancellationToken,
    served: tokio::task::JoinHandle<()>,
}

impl Node {
    pub(super) async fn start(settings: RaftSettings, at: Option<SocketAddr>) -> Self {
        let at = at.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 0)));
        let listener = tokio::net::TcpListener::bind(at).await.unwrap();
        let address = listener.local_addr().unwrap();
        let settings = RaftSettings { peer_address: Some(address.to_string()), ..settings };
        let consensus = Consensus::open(settings).await.unwrap();
        let stop = CancellationToken::new();
        let acceptor = consensus.trust().acceptor().unwrap();
        let served = tokio::spawn(serve(
            ApiListener::Tls(listener, acceptor, ApiLimits::default()),
            consensus.routes(),
            stop.clone(),
        ));
        Self { consensus, address, stop, served }
    }

    /// Returns the URL of the node.
    pub(super) fn acceptor(&self) -> String {
        scrap_wire::node_url(None, &self.address.to_string()).unwrap()
    }

    /// Stops the node cleanly.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        self.served.await.unwrap();
        self.consensus.close().await;
    }
}

/// A cluster for tests.
pub(super) struct Lab {
    dir: PathBuf,
    /// The folder, if it has to be removed together with the nodes.
    _own: Option<tempfile::TempDir>,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    compaction: Compaction,
}

impl Lab {
    fn empty(dir: PathBuf, own: Option<tempfile::TempDir>, compaction: Compaction) -> Self {
        let (nodes, addresses) = (BTreeMap::new(), BTreeMap::new());
        Self { dir, _own: own, nodes, addresses, compaction }
    }

    /// Creates a cluster of one node.
    pub(super) async fn one() -> Self {
        Self::with(Compaction::default()).await
    }

    pub(super) async fn with(compaction: Compaction) -> Self {
        let own = tempfile::tempdir().unwrap();
        let mut lab = Self::empty(own.path().to_owned(), Some(own), compaction);
        lab.form().await;
        lab
    }

    pub(super) async fn at(dir: PathBuf, compaction: Compaction) -> Self {
        let mut lab = Self::empty(dir, None, compaction);
        lab.form().await;
        lab
    }

    /// Creates a cluster of three voters.
    pub(super) async fn three(compaction: Compaction) -> Self {
        let mut lab = Self::with(compaction).await;
        lab.add_members().await;
        lab
    }

    pub(super) async fn three_at(dir: PathBuf, compaction: Compaction) -> Self {
        let mut lab = Self::at(dir, compaction).await;
        lab.add_members().await;
        lab
    }

    /// Starts nodes from the files that another process has left. Forms the cluster if that process had not done so.
    pub(super) async fn reopen(dir: PathBuf, numbers: &[u64], compaction: Compaction) -> Self {
        let mut lab = Self::empty(dir, None, compaction);
        let book = std::fs::read_to_string(lab.dir.join("book")).unwrap_or_default();
        for line in book.lines() {
            let (node, address) = line.split_once(' ').unwrap();
            let node = NodeId(node.parse().unwrap());
            lab.addresses.insert(node, address.parse().unwrap());
        }
        for number in numbers {
            lab.start(*number).await;
        }
        if numbers.len() == 1 {
            lab.form_here().await;
        }
        lab
    }

    async fn form(&mut self) {
        self.start(1).await;
        self.form_here().await;
    }

    async fn form_here(&self) {
        let node = &self.nodes[&NodeId(1)];
        match node.consensus.form(node.address.to_string()).await {
            Ok(()) | Err(FormError::AlreadyFormed) => (),
            Err(error) => panic!("{error:?}"),
        }
        self.leader().await;
        // Has no effect if this was done earlier.
        node.consensus.propose(form(node.address)).await.unwrap();
    }

    async fn add_members(&mut self) {
        for number in [2, 3] {
            self.start(number).await;
            let address = self.addresses[&NodeId(number)];
            let join = Command::AddNode { node: new_node(number, address), token: None };
            self.nodes[&NodeId(1)].consensus.propose(proposal(join)).await.unwrap();
        }
        self.nodes[&NodeId(1)]
            .consensus
            .set_members(ids([1, 2, 3]), self.peer_addresses())
            .await
            .unwrap();
    }

    /// Stops all nodes cleanly.
    pub(super) async fn close(mut self) {
        while let Some((_, node)) = self.nodes.pop_first() {
            node.stop().await;
        }
    }

    /// Returns the peer addresses of all nodes.
    pub(super) fn peer_addresses(&self) -> BTreeMap<NodeId, String> {
        self.addresses.iter().map(|(node, address)| (*node, address.to_string())).collect()
    }

    pub(super) fn path(&self, node: NodeId) -> PathBuf {
        self.dir.join(format!("n{node}"))
    }

    /// Starts a node, at its previous address if it had one.
    pub(super) async fn start(&mut self, number: u64) -> NodeId {
        let node = NodeId(number);
        let settings =
            RaftSettings { compaction: self.compaction, ..settings(self.path(node), node) };
        let started = Node::start(settings, self.addresses.get(&node).copied()).await;
        self.addresses.insert(node, started.address);
        self.nodes.insert(node, started);
        node
    }

    /// Lets the next start of the node use another address and port.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.addresses.remove(&node);
    }

    /// Lets the next start of the node use another address with the same port.
    pub(super) fn change_ip(&mut self, node: NodeId, ip: [u8; 4]) {
        self.addresses.get_mut(&node).unwrap().set_ip(ip.into());
    }

    pub(super) async fn stop(&mut self, node: NodeId) {
        self.nodes.remove(&node).unwrap().stop().await;
    }

    /// Returns the leader, as soon as all running nodes agree on one that runs.
    pub(super) async fn leader(&self) -> NodeId {
        let leader = wait_for("a leader that all agree on", || {
            let seen: BTreeSet<Option<NodeId>> = self
                .nodes
                .values()
                .map(|node| node.consensus.leadership().borrow().leader)
                .collect();
            let leader = seen.iter().next().copied().flatten()?;
            (seen.len() == 1 && self.nodes.contains_key(&leader)).then_some(leader)
        });
        leader.await
    }

    /// Waits until all running nodes have applied the index, and compares their hashes.
    pub(super) async fn agree_at(&self, index: u64) {
        let mut hashes = BTreeMap::new();
        for (node, running) in &self.nodes {
            wait_for("the index to be applied", || {
                (*running.consensus.applied_index().borrow() >= index).then_some(())
            })
            .await;
            hashes.insert(*node, running.consensus.hash_at(Some(index)));
        }
        let known: BTreeSet<_> = hashes.values().flatten().collect();
        assert_eq!(known.len(), 1, "the states differ: {hashes:?}");
    }
}

pub(super) fn ids<const N: usize>(numbers: [u64; N]) -> BTreeSet<NodeId> {
    numbers.into_iter().map(NodeId).collect()
}

pub(super) fn proposal(command: Command) -> Proposal {
    Proposal::own(Timestamp(1_700_000_000_000), command)
}

pub(super) fn proposal_with_key(command: Command, key: &str) -> Proposal {
    let key = IdempotencyKey { key: key.to_owned(), fingerprint: format!("{command:?}") };
    Proposal { key: Some(key), ..proposal(command) }
}

pub(super) fn new_node(number: u64, peer: SocketAddr) -> NewNode {
    NewNode {
        name: format!("n{number}").parse().unwrap(),
        role: NodeRole::Data,
        labels: Labels::new(),
        addresses: Addresses { api: format!("127.0.0.1:{number}"), peer: peer.to_string() },
        facts: NodeFacts { version: env!("CARGO_PKG_VERSION").to_owned(), ..NodeFacts::default() },
    }
}

pub(super) fn form(peer: SocketAddr) -> Proposal {
    proposal(Command::FormCluster {
        first_id: None,
        cluster: CLUSTER,
        name: "lab".parse().unwrap(),
        timing: Timing::default(),
        node: new_node(1, peer),
    })
}

/// Returns a command that changes the policy `name`. Each `number` results in a different policy.
pub(super) fn put_policy(name: &str, number: u64) -> Command {
    let mut policy = Policy::standard();
    policy.replicate.every = scrap_schema::unit::Span::from_secs(10 + number);
    Command::PutPolicy { name: name.parse().unwrap(), if_index: None, policy }
}

pub(super) fn policy_seconds(consensus: &Consensus, name: &str) -> Option<u64> {
    let name: Name = name.parse().unwrap();
    consensus
        .read(|cluster| cluster.policies.get(&name).map(|it| it.policy.replicate.every.ms() / 1000))
}

/// Proposes a command, and checks that it was accepted.
pub(super) async fn change(consensus: &Consensus, command: Command) -> Committed {
    let committed = consensus.propose(proposal(command)).await.unwrap();
    committed.outcome.clone().unwrap();
    committed
}
