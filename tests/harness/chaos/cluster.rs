//! The cluster of a chaos test: its network, power and processes, and a supervisor that restarts daemons that have
//! ended, as on a real machine.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use scrap_host::os::clock;
use scrap_schema::api::{GrainState, NodeState, NodeView, OperationView};
use scrap_schema::operation::OperationState;
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::environment::{ChaosEnvironment, Timeouts};
use super::machines::{self, Machines};
use crate::cluster::api::{ApiRequest, ClusterApi};
use crate::cluster::processes::ProcessIdentity;
use crate::cluster::{PermanentError, wait_for};
use crate::platform::{Lab, LabSpec};

/// Interval at which the supervisor checks the daemons.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// Time until a daemon that has ended is restarted.
const RESTART_DELAY: Duration = Duration::from_millis(700);
/// Longest time until everything is healthy again after a fault.
pub const HEALED: Duration = Duration::from_secs(180);
/// Names of the nodes of labs.
const NAMES: [&str; 5] = ["ada", "ben", "cleo", "dora", "emil"];

/// Kind of cluster.
#[derive(Debug, Clone)]
pub struct ClusterKind {
    /// Number of nodes.
    pub nodes: usize,
    /// Storage backend: `dir` or `zfs`.
    pub datasets: String,
    /// Runtime: `process` or `lxc`.
    pub runtime: String,
    /// Lease timeouts: `fast`, `default` or a preset.
    pub timing: String,
    /// Node that votes but runs no grains.
    pub witness: Option<String>,
    /// Settings of machines. `None` for a lab. All other fields except `nodes` are for labs only.
    pub machines: Option<machines::MachineSpec>,
    /// Size of the file system for each node's data folder. `None`: the folder is on the disk of the machine.
    pub data_size: Option<String>,
}

impl Default for ClusterKind {
    fn default() -> Self {
        Self {
            nodes: 3,
            machines: None,
            datasets: "dir".to_owned(),
            runtime: "process".to_owned(),
            timing: "fast".to_owned(),
            witness: None,
            data_size: Some("256M".to_owned()),
        }
    }
}

/// A running cluster and its supervisor.
pub struct ChaosCluster {
    /// Environment of its nodes.
    pub environment: ChaosEnvironment,
    /// Timeouts and intervals of the environment.
    pub timeouts: Timeouts,
    /// Names of its nodes.
    pub nodes: Vec<String>,
    /// Names of the nodes that run grains.
    pub grain_nodes: Vec<String>,
    /// Client of its API, with the default timeout.
    pub api: ClusterApi,
    /// Nodes whose daemon is not restarted, because they are switched off or meant to be down.
    without_restart: Mutex<BTreeSet<String>>,
    /// Held while power or daemons are changed, so that only one change happens at a time.
    command_lock: tokio::sync::Mutex<()>,
    restarts: AtomicU64,
    stop: Arc<AtomicBool>,
}

/// Returns the address of the API of a node in a lab.
#[must_use]
pub fn server(number: usize) -> String {
    format!("10.99.0.{}:7272", number + 1)
}

impl ChaosCluster {
    /// Starts a cluster. The calling thread is in the network of its client afterwards.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start(kind: &ClusterKind) -> anyhow::Result<Arc<Self>> {
        if let Some(spec) = &kind.machines {
            let nodes: Vec<String> =
                (1..=kind.nodes).map(|number| format!("node{number}")).collect();
            let machines = Machines::start(kind.nodes, spec.clone()).await?;
            return Self::on(ChaosEnvironment::Machines(machines), nodes.clone(), nodes);
        }
        let number = kind.nodes.to_string();
        let mut spec = LabSpec::named(&format!("chaos-{}", std::process::id()))
            .option("--nodes", &number)
            .option("--datasets", &kind.datasets)
            .option("--runtime", &kind.runtime)
            .option("--timing", &kind.timing);
        if let Some(size) = &kind.data_size {
            spec = spec.option("--data-size", size);
        }
        if let Some(witness) = &kind.witness {
            spec = spec.option("--witness", witness);
        }
        let lab = Lab::start(spec).await?;
        fs::create_dir_all(lab.dir.join("traces"))?;
        let nodes: Vec<String> = NAMES.iter().take(kind.nodes).map(ToString::to_string).collect();
        let runs = |node: &&String| kind.witness.as_ref() != Some(*node);
        let grain_nodes = nodes.iter().filter(runs).cloned().collect();
        Self::on(ChaosEnvironment::Lab(Box::new(lab)), nodes, grain_nodes)
    }

    /// Creates the client for a cluster that runs.
    fn on(
        environment: ChaosEnvironment,
        nodes: Vec<String>,
        grain_nodes: Vec<String>,
    ) -> anyhow::Result<Arc<Self>> {
        let servers = (0..nodes.len()).map(|number| environment.server(number)).collect();
        let api = ClusterApi::with_connection_string(servers, &environment.connection_string()?)?;
        let timeouts = environment.timeouts();
        let (without_restart, command_lock) = (Mutex::default(), tokio::sync::Mutex::new(()));
        let (restarts, stop) = (AtomicU64::new(0), Arc::new(AtomicBool::new(false)));
        Ok(Arc::new(Self {
            environment,
            timeouts,
            nodes,
            grain_nodes,
            api,
            without_restart,
            command_lock,
            restarts,
            stop,
        }))
    }

    /// Returns the address of a node's API.
    #[must_use]
    pub fn server(&self, node: &str) -> String {
        let number = self.nodes.iter().position(|name| name == node);
        self.environment.server(number.unwrap_or_default())
    }

    /// Returns all nodes except these.
    #[must_use]
    pub fn others(&self, but: &[String]) -> Vec<String> {
        self.nodes.iter().filter(|node| !but.contains(node)).cloned().collect()
    }

    /// Returns how often a daemon was restarted.
    #[must_use]
    pub fn restarts(&self) -> u64 {
        self.restarts.load(Ordering::Relaxed)
    }

    fn without_restart(&self) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
        self.without_restart.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prevents the supervisor from starting the daemon of this node.
    pub fn disable_restart(&self, node: &str) {
        self.without_restart().insert(node.to_owned());
    }

    /// Lets the supervisor start the daemon of this node again.
    pub fn enable_restart(&self, node: &str) {
        self.without_restart().remove(node);
    }

    /// Returns the processes of a program on a node of a lab, with their ids on this machine.
    #[must_use]
    pub fn processes(&self, node: &str, program: &str) -> Vec<ProcessIdentity> {
        let Ok(lab) = self.environment.lab() else { return Vec::new() };
        let group = format!("/scrap-lab.{}/{node}", lab.name);
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let pid = entry.file_name().to_str().and_then(|name| name.parse().ok());
            let Some(process) = pid.and_then(ProcessIdentity::of) else { continue };
            let name = fs::read_to_string(entry.path().join("comm")).unwrap_or_default();
            if name.trim_end() != program {
                continue;
            }
            let groups = fs::read_to_string(entry.path().join("cgroup")).unwrap_or_default();
            let of_node = |line: &str| {
                line.split_once(&group)
                    .is_some_and(|(_, rest)| rest.is_empty() || rest.starts_with('/'))
            };
            if groups.lines().any(of_node) {
                found.push(process);
            }
        }
        found
    }

    /// Sends a signal to every process of a program on a node. Returns the number of processes.
    pub fn signal(&self, node: &str, program: &str, signal: Signal) -> usize {
        let processes = self.processes(node, program);
        for process in &processes {
            process.signal(signal);
            // A parent outside of the namespace that waits for a stopped process is stopped as well.
            if signal == Signal::CONT
                && let Some(parent) = parent(process.pid).and_then(ProcessIdentity::of)
            {
                parent.signal(Signal::CONT);
            }
        }
        processes.len()
    }

    /// Runs a command that changes power or daemons. Only one of them runs at a time.
    ///
    /// # Errors
    /// The command fails.
    pub async fn run_command(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let _one = self.command_lock.lock().await;
        self.environment.run_command(arguments).await
    }

    /// Cuts the power of these nodes.
    ///
    /// # Errors
    /// The power cannot be cut.
    pub async fn power_off(&self, nodes: &[String]) -> anyhow::Result<()> {
        for node in nodes {
            self.disable_restart(node);
        }
        for node in nodes {
            self.run_command(&["kill", node]).await?;
        }
        Ok(())
    }

    /// Switches a node on again.
    ///
    /// # Errors
    /// The node does not start.
    pub async fn power_on(&self, node: &str) -> anyhow::Result<()> {
        self.run_command(&["start", node]).await?;
        self.enable_restart(node);
        Ok(())
    }

    /// Restarts the daemon of a node if it has ended and may be restarted.
    async fn restart_if_ended(&self, node: &str) -> anyhow::Result<()> {
        let down =
            || !self.without_restart().contains(node) && self.processes(node, "scrapd").is_empty();
        if !down() {
            return Ok(());
        }
        sleep(RESTART_DELAY).await;
        let _one = self.command_lock.lock().await;
        if down() {
            self.environment.run_command(&["daemon", node, "start"]).await?;
            self.restarts.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Starts the supervisor, which restarts daemons that have ended.
    #[must_use]
    pub fn supervise(self: &Arc<Self>) -> JoinHandle<()> {
        let cluster = Arc::clone(self);
        tokio::spawn(async move {
            // Each machine has a supervisor of its own.
            if cluster.environment.lab().is_err() {
                return;
            }
            while !cluster.stop.load(Ordering::Relaxed) {
                for node in &cluster.nodes {
                    // A daemon that does not start is tried again.
                    let _ = cluster.restart_if_ended(node).await;
                }
                sleep(CHECK_INTERVAL).await;
            }
        })
    }

    /// Ends the supervisor.
    pub fn end_supervision(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Switches a node on, and off again after some time, while it boots or while its daemon starts. Without `whole` a
    /// machine only boots.
    ///
    /// # Errors
    /// A command fails.
    pub async fn power_on_and_off(
        &self,
        node: &str,
        after: Duration,
        whole: bool,
    ) -> anyhow::Result<()> {
        let verb = match self.environment {
            ChaosEnvironment::Machines(_) if !whole => "boot",
            ChaosEnvironment::Lab(_) | ChaosEnvironment::Machines(_) => "start",
        };
        self.run_command(&[verb, node]).await?;
        sleep(after).await;
        self.run_command(&["kill", node]).await
    }

    /// Migrates a grain and waits until it has arrived.
    ///
    /// # Errors
    /// The migration fails.
    pub async fn migrate(&self, grain: &str, to: &str) -> anyhow::Result<()> {
        let path = format!("/v1/grains/{grain}/migrate");
        let operation: OperationView = self.api.post(&path, &json!({"to": to})).await?;
        let ended = self.api.wait_for_operation(operation.id, self.timeouts.healed).await?;
        ensure!(ended.state == OperationState::Succeeded, "{ended:#?}");
        Ok(())
    }

    /// Waits until there is a leader and returns it.
    ///
    /// # Errors
    /// There is no leader in time.
    pub async fn leader(&self) -> anyhow::Result<String> {
        wait_for(self.timeouts.healed, "the cluster has a leader", async || {
            Ok(self.api.cluster().await?.leader.map(|leader| leader.to_string()))
        })
        .await
    }

    /// Waits until a grain has an owner and returns it.
    ///
    /// # Errors
    /// The grain has no owner in time.
    pub async fn owner(&self, grain: &str) -> anyhow::Result<String> {
        wait_for(self.timeouts.healed, &format!("grain {grain} has an owner"), async || {
            Ok(self.api.grain(grain).await?.status.node.map(|node| node.to_string()))
        })
        .await
    }

    /// Returns the number of copies of each grain.
    #[must_use]
    pub fn copies(&self) -> usize {
        2.min(self.grain_nodes.len().saturating_sub(1))
    }

    /// Waits until every node is online, the right number of nodes vote, and these grains run with their copies.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_until_healthy(&self, grains: &[String]) -> anyhow::Result<()> {
        let voters = match self.nodes.len() {
            0..=2 => 1,
            3..=4 => 3,
            _ => 5,
        };
        wait_for(
            self.timeouts.healed,
            "every node is online and the voters are chosen",
            async || {
                let nodes: Vec<NodeView> = self.api.get("/v1/nodes").await?;
                let online =
                    nodes.iter().filter(|node| node.status.state == NodeState::Online).count();
                let ready =
                    online == self.nodes.len() && self.api.cluster().await?.voters.len() == voters;
                Ok(ready.then_some(()))
            },
        )
        .await?;
        for grain in grains {
            wait_for(
                self.timeouts.healed,
                &format!("grain {grain} runs and has its copies"),
                async || {
                    let grain = self.api.grain(grain).await?;
                    let copies = grain.status.copies.iter();
                    let complete_copies =
                        copies.filter(|copy| copy.snapshot.is_some() && copy.reachable).count();
                    let ready = grain.status.state == GrainState::Running
                        && complete_copies >= self.copies();
                    if !ready {
                        bail!("{:?}", grain.status);
                    }
                    Ok(Some(()))
                },
            )
            .await?;
        }
        Ok(())
    }

    /// Waits until all nodes report one leader, and the same state at the same log index. Returns the leader.
    ///
    /// # Errors
    /// The states differ, or the nodes do not agree in time.
    pub async fn wait_for_agreement(&self) -> anyhow::Result<String> {
        wait_for(
            self.timeouts.healed,
            "all nodes have applied the same log entries and report the same leader",
            async || {
                let (mut hashes, mut leaders) = (Vec::new(), BTreeSet::new());
                for node in &self.nodes {
                    let server = self.server(node);
                    hashes.push(self.api.hash(&server).await?);
                    let view: scrap_schema::api::ClusterView = self
                        .api
                        .send_to(&server, &ApiRequest::get("/v1/cluster?stale=true"))
                        .await?
                        .json()?;
                    leaders.insert(view.leader.map(|leader| leader.to_string()));
                }
                let first = hashes.first().cloned().context("the cluster has no nodes")?;
                if hashes.iter().any(|hash| hash.index != first.index) {
                    return Ok(None);
                }
                if hashes.iter().any(|hash| hash.hash != first.hash) {
                    return Err(PermanentError::from(format!(
                        "nodes have different states at the same log index: {hashes:#?}"
                    ))
                    .into());
                }
                let one = leaders.iter().flatten().next().cloned();
                Ok(one.filter(|_| leaders.len() == 1))
            },
        )
        .await
    }
}

/// Returns the parent of a process.
fn parent(pid: i32) -> Option<i32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// Returns the boot time in milliseconds. All nodes of a lab have this clock, because they are on one machine.
#[must_use]
pub fn boot_ms() -> u64 {
    clock::boot_time().0
}
