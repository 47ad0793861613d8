//! Starts real clusters on this machine: `scrapd` processes with their own data folders, ports on loopback, and short
//! leases. Nothing is left when a test ends, however it ends. Only after a failure the folder with the logs stays.

pub mod api;
pub mod disk;
pub mod grain;
pub mod node;
pub mod ports;
pub mod processes;
mod programs;
pub mod single_instance_check;
pub mod writer;

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use scrap_schema::api::{GrainState, GrainView, NodeState, NodeView, QuorumView, StateHash};
use scrap_schema::codes::FindingCode;
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use api::ClusterApi;
use grain::Guestbook;
use node::NodeUnderTest;
use ports::PortBlock;
pub use programs::program;
use single_instance_check::SingleInstanceCheck;

/// Names of nodes, in the order of their ids.
pub const NAMES: [&str; 5] = ["ada", "bob", "cy", "dan", "eve"];
/// Longest time for events that should happen soon. It is not a measure of speed, because the machine can be busy.
pub const SOON: Duration = Duration::from_secs(60);

/// Settings of a cluster.
#[derive(Debug, Clone)]
pub struct LocalClusterSpec {
    /// Number of nodes, up to five.
    pub nodes: usize,
    /// Lease timeouts.
    pub timing: Timing,
    /// Heartbeat interval and election timeout of the consensus.
    pub raft_timeouts: (Span, Span),
    /// Whether a daemon keeps or stops its grains when it is asked to end: `keep` or `stop`.
    pub on_shutdown: &'static str,
    /// Filter of the daemons' logs.
    pub log_filter: &'static str,
    /// Node whose data is on a file system of its own, and the size of this file system in MiB.
    pub small_disk: Option<(&'static str, u32)>,
    /// Node that only votes.
    pub witness: Option<&'static str>,
    /// Node that never votes.
    pub worker: Option<&'static str>,
    /// Additional sections for the configuration of each node.
    pub extra_config: String,
    /// Further options of `scrapd init` and `scrapd join`.
    pub setup_options: Vec<String>,
    /// Folder with the programs of the nodes. `None`: those of this workspace.
    pub programs: Option<PathBuf>,
}

impl LocalClusterSpec {
    /// Returns settings for this number of nodes, with short leases.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        let ms = Span::from_ms;
        let timing = Timing {
            renew: ms(200),
            suspect: ms(1000),
            stop: ms(1500),
            lease: ms(2200),
            kill: ms(2000),
            tick: ms(900),
            ticks: 9,
        };
        Self {
            nodes,
            timing,
            raft_timeouts: (ms(100), ms(1800)),
            on_shutdown: "keep",
            log_filter: "info,scrapd=debug",
            small_disk: None,
            witness: None,
            worker: None,
            extra_config: String::new(),
            setup_options: Vec::new(),
            programs: None,
        }
    }

    /// Sets the lease timeouts.
    #[must_use]
    pub fn timing(self, timing: Timing) -> Self {
        Self { timing, ..self }
    }

    /// Sets the timeouts that a cluster has by default.
    #[must_use]
    pub fn default_timing(self) -> Self {
        let raft_timeouts = (Span::from_ms(500), Span::from_secs(2));
        Self { timing: Timing::default(), raft_timeouts, log_filter: "info", ..self }
    }
}

/// A cluster under test.
pub struct LocalCluster {
    /// Its nodes.
    pub nodes: Vec<NodeUnderTest>,
    /// Client of its API, which uses all nodes.
    pub api: ClusterApi,
    spec: LocalClusterSpec,
    ports: PortBlock,
    root: Option<TempDir>,
    janitor: Child,
    passed: bool,
}

impl LocalCluster {
    /// Starts a cluster and waits until every node is online and the right number of nodes vote.
    ///
    /// # Errors
    /// A program is missing, or the cluster does not start.
    pub async fn start(spec: LocalClusterSpec) -> anyhow::Result<Self> {
        let mut cluster = Self::create_nodes(spec)?;
        let options = Vec::from_iter(cluster.spec.setup_options.iter().map(String::as_str));
        let first = cluster.nodes.first_mut().context("the cluster has no nodes")?;
        first.prepare(&[&["init", "--cluster", "test"], &*options].concat()).await?;
        first.start()?;
        let api = cluster.api.clone();
        for node in cluster.nodes.iter_mut().skip(1) {
            let is_worker = cluster.spec.worker == Some(&node.name);
            let role = if is_worker { "worker" } else { node.role };
            let invitation = api.invitation(&node.name, role).await?;
            node.prepare(&[&["join", &invitation, "--timeout", "60s"], &*options].concat()).await?;
            node.start()?;
        }
        cluster.wait_for_all_nodes().await?;
        Ok(cluster)
    }

    /// Creates folders, ports and configurations. Starts no daemon.
    fn create_nodes(spec: LocalClusterSpec) -> anyhow::Result<Self> {
        // The name of the folder is short, because the path of a socket may have only about 100 bytes.
        let root = tempfile::Builder::new().prefix("scrap-").rand_bytes(6).tempdir_in("/tmp")?;
        let janitor = janitor(root.path())?;
        let mut ports = PortBlock::reserve()?;
        let mut nodes = Vec::new();
        for name in NAMES.iter().take(spec.nodes) {
            let node = NodeUnderTest::new(
                root.path().join(name),
                name,
                (ports.next_port()?, ports.next_port()?),
                &spec,
            )?;
            if let Some((_, mib)) = spec.small_disk.filter(|(small, _)| small == name) {
                disk::mount(&node.data(), mib)?;
            }
            nodes.push(node);
        }
        let api = ClusterApi::new(nodes.iter().map(NodeUnderTest::server).collect());
        Ok(Self { nodes, api, spec, ports, root: Some(root), janitor, passed: false })
    }

    /// Returns its settings.
    #[must_use]
    pub fn spec(&self) -> &LocalClusterSpec {
        &self.spec
    }

    /// Returns the folder that contains everything of the cluster.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.root.as_ref().map_or(Path::new("/nonexistent"), |root| root.path())
    }

    /// Returns a free port for a grain.
    ///
    /// # Errors
    /// No port is left.
    pub fn port(&mut self) -> anyhow::Result<u16> {
        self.ports.next_port()
    }

    /// Returns a node by its name.
    ///
    /// # Errors
    /// The node does not exist.
    pub fn node(&self, name: &str) -> anyhow::Result<&NodeUnderTest> {
        let node = self.nodes.iter().find(|node| node.name == name);
        node.with_context(|| format!("no node {name}"))
    }

    /// Returns a node by its name.
    ///
    /// # Errors
    /// The node does not exist.
    pub fn node_mut(&mut self, name: &str) -> anyhow::Result<&mut NodeUnderTest> {
        let node = self.nodes.iter_mut().find(|node| node.name == name);
        node.with_context(|| format!("no node {name}"))
    }

    /// Waits until there is a leader that answers and returns its name.
    ///
    /// # Errors
    /// There is no leader in time.
    pub async fn leader(&self) -> anyhow::Result<String> {
        wait_for(SOON, "the cluster has a leader", async || {
            let cluster = self.api.cluster().await?;
            Ok(cluster.leader.map(|leader| leader.to_string()))
        })
        .await
    }

    /// Waits until every node is online and the right number of nodes vote.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_for_all_nodes(&self) -> anyhow::Result<()> {
        let voters = match self.spec.nodes {
            0..=2 => 1,
            3..=4 => 3,
            _ => 5,
        };
        wait_for(SOON, "every node has reported and the voters are chosen", async || {
            let nodes: Vec<NodeView> = self.api.get("/v1/nodes").await?;
            let online = nodes.iter().filter(|node| node.status.state == NodeState::Online).count();
            let cluster = self.api.cluster().await?;
            let ready = online == self.spec.nodes && cluster.voters.len() == voters;
            let awaits = cluster.findings.iter().any(|it| it.code == FindingCode::AwaitingReports);
            Ok((ready && !awaits).then_some(()))
        })
        .await
    }

    /// Returns the names of the nodes with this part in the consensus: `leader`, `voter`, `learner`, `worker` or
    /// `none`. Which nodes vote in a cluster of four depends on whose log was complete first.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn nodes_by_raft_role(&self, role: &str) -> anyhow::Result<Vec<String>> {
        let quorum: QuorumView = self.api.get("/v1/cluster/quorum").await?;
        let members = quorum.members.iter().filter(|member| member.raft == role);
        Ok(members.map(|member| member.name.to_string()).collect())
    }

    /// Waits until this number of nodes are online. The cluster may have other members.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_for_nodes(&self, count: usize) -> anyhow::Result<()> {
        wait_for(SOON, &format!("{count} nodes are online"), async || {
            let nodes: Vec<NodeView> = self.api.get("/v1/nodes").await?;
            let online = nodes.iter().filter(|node| node.status.state == NodeState::Online).count();
            Ok((online == count).then_some(()))
        })
        .await
    }

    /// Waits until a node is in this state.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_for_node_state(&self, name: &str, state: NodeState) -> anyhow::Result<()> {
        wait_for(SOON, &format!("node {name} is {state:?}"), async || {
            let node = self.api.node(name).await?;
            Ok((node.status.state == state).then_some(()))
        })
        .await
    }

    /// Waits until a grain fulfils the condition and returns it.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_for_grain(
        &self,
        name: &str,
        description: &str,
        condition: impl Fn(&GrainView) -> bool,
    ) -> anyhow::Result<GrainView> {
        let description = format!("grain {name} {description}");
        wait_for(SOON, &description, async || {
            let grain = self.api.grain(name).await?;
            Ok(condition(&grain).then_some(grain))
        })
        .await
    }

    /// Creates a guestbook with this number of copies, and waits until it runs and its copies exist.
    ///
    /// # Errors
    /// The grain does not start.
    pub async fn create_guestbook(&mut self, on: &str, copies: u32) -> anyhow::Result<Guestbook> {
        let book = Guestbook::new("book", self.port()?)?.prefer_node(on);
        let manifests = format!("{}---\n{}", grain::policy(copies), book.manifest()?);
        self.api.apply(&manifests).await?;
        self.wait_for_copies(&book.name, copies).await?;
        // Until its creation has ended, the grain rejects other operations.
        self.wait_for_grain(&book.name, "is created", |grain| grain.status.operation.is_none())
            .await?;
        Ok(book)
    }

    /// Waits until a grain runs and this number of copies exist.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_for_copies(&self, name: &str, copies: u32) -> anyhow::Result<GrainView> {
        let copies = usize::try_from(copies).unwrap_or_default();
        self.wait_for_grain(name, "runs and has its copies", |grain| {
            let copies_ready =
                grain.status.copies.iter().filter(|copy| copy.snapshot.is_some()).count();
            grain.status.state == GrainState::Running && copies_ready >= copies
        })
        .await
    }

    /// Starts to check that no grain runs on two nodes at once.
    #[must_use]
    pub fn watch(&self) -> SingleInstanceCheck {
        SingleInstanceCheck::start(self.root().to_owned())
    }

    /// Waits until all running nodes have the same state at the same log index.
    ///
    /// # Errors
    /// The states differ, or the nodes do not reach the same index in time.
    pub async fn wait_for_same_state(&self) -> anyhow::Result<StateHash> {
        wait_for(SOON, "all nodes have applied the same log entries", async || {
            let mut hashes = Vec::new();
            for node in self.nodes.iter().filter(|node| node.is_running()) {
                hashes.push(self.api.hash(&node.server()).await?);
            }
            let Some(first) = hashes.first().cloned() else { bail!("no node is running") };
            if hashes.iter().any(|hash| hash.index != first.index) {
                return Ok(None);
            }
            if hashes.iter().any(|hash| hash.hash != first.hash) {
                return Err(PermanentError::from(format!(
                    "nodes have different states at the same log index: {hashes:#?}"
                ))
                .into());
            }
            Ok(Some(first))
        })
        .await
    }

    /// Ends a test that has passed. Checks that all running nodes have the same state, then removes everything.
    ///
    /// # Errors
    /// The states differ.
    pub async fn end(mut self) -> anyhow::Result<()> {
        if self.nodes.iter().any(NodeUnderTest::is_running) {
            self.wait_for_same_state().await?;
        }
        self.passed = true;
        Ok(())
    }

    fn print_logs(&mut self) {
        for node in &self.nodes {
            eprintln!("==== last lines of {}\n{}", node.log().display(), node.log_tail());
        }
        if let Some(root) = self.root.take() {
            eprintln!("==== the directory of the cluster is kept: {}", root.keep().display());
        }
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Err(error) = node.kill9_with_grains() {
                eprintln!("{}: {error}", node.name);
            }
        }
        // The janitor begins when its input ends.
        drop(self.janitor.stdin.take());
        let _ = self.janitor.wait();
        if !self.passed {
            self.print_logs();
        }
        if let Some(root) = &self.root
            && let Err(error) = disk::unmount_below(root.path())
        {
            eprintln!("{error:#}");
        }
    }
}

/// Starts the program that cleans up after this test. It has a process group of its own, so that it outlives the test.
///
/// # Errors
/// The program cannot be started.
pub fn janitor(root: &Path) -> anyhow::Result<Child> {
    let mut command = Command::new(program("scrap-janitor")?);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let mut janitor = command.current_dir("/").spawn().context("cannot start the janitor")?;
    let input = janitor.stdin.as_mut().context("the janitor has no stdin")?;
    writeln!(input, "{}", root.display())?;
    Ok(janitor)
}

/// Returns the time of the wall clock.
#[must_use]
pub fn now() -> Timestamp {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// An error that does not go away by waiting.
#[derive(Debug)]
pub struct PermanentError(String);

impl From<String> for PermanentError {
    fn from(message: String) -> Self {
        Self(message)
    }
}

impl std::fmt::Display for PermanentError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for PermanentError {}

/// Repeats a check until it returns a value. An error of the check counts as "not yet", unless it is a
/// [`PermanentError`].
///
/// # Errors
/// The check returns no value within the limit, or it returns a [`PermanentError`].
pub async fn wait_for<T>(
    limit: Duration,
    description: &str,
    mut condition: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    // Most checks are requests to a daemon, which take processor time from all tests that run at the same time.
    // Benchmarks, which nextest does not run, need the exact end of a wait.
    let shortest_pause = Duration::from_millis(20);
    let longest_pause = shortest_pause * if std::env::var_os("NEXTEST").is_some() { 10 } else { 1 };
    let began = Instant::now();
    loop {
        let last = match condition().await {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => None,
            Err(error) if error.is::<PermanentError>() => return Err(error),
            Err(error) => Some(error),
        };
        if began.elapsed() > limit {
            return Err(match last {
                Some(error) => {
                    error.context(format!("timed out after {limit:?} waiting until {description}"))
                }
                None => anyhow::anyhow!("timed out after {limit:?} waiting until {description}"),
            });
        }
        sleep((began.elapsed() / 5).clamp(shortest_pause, longest_pause)).await;
    }
}
