//! Starts clusters with real pools, containers and networks in a lab, with the program `tests/lab/lab`. The thread of
//! the test moves into the network of the client, a computer beside the nodes, so that it reaches what a client
//! reaches. Nothing is left when a test ends.

pub mod docker;
pub mod leftovers;
pub mod post;
pub mod proxy;
pub mod single_instance_check;
pub mod template;
pub mod watcher;
pub mod web_site;
pub mod wire;
pub mod writer;

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Output, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use scrap_schema::api::{GrainState, GrainView, NodeState};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::cluster::api::ClusterApi;
use crate::cluster::{program, wait_for};
use leftovers::LabTrace;

/// Names of nodes, in the order of their ids.
pub const NAMES: [&str; 3] = ["ada", "ben", "cleo"];
/// API addresses of the nodes, in the order of their ids.
pub const SERVERS: [&str; 3] = ["10.99.0.1:7272", "10.99.0.2:7272", "10.99.0.3:7272"];
/// Longest time for events that should happen soon. It is not a measure of speed, because the machine can be busy.
pub const SOON: Duration = Duration::from_secs(120);

/// Settings of a lab.
#[derive(Debug, Clone, Default)]
pub struct LabSpec {
    /// Options of `lab up`.
    pub options: Vec<String>,
    /// Name of the lab. By default, one that no other lab has.
    pub name: Option<String>,
}

impl LabSpec {
    /// Returns settings with this name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self { name: Some(name.to_owned()), ..Self::default() }
    }

    /// Adds an option of `lab up`.
    #[must_use]
    pub fn option(mut self, name: &str, value: &str) -> Self {
        self.options.extend([name.to_owned(), value.to_owned()]);
        self
    }
}

/// Result of a program.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    /// Exit status.
    pub status: ExitStatus,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl CommandOutput {
    /// Returns the standard output if the program succeeded.
    ///
    /// # Errors
    /// The program failed. The error contains its output.
    pub fn into_stdout(self) -> anyhow::Result<String> {
        ensure!(self.status.success(), "{}\n{}{}", self.status, self.stdout, self.stderr);
        Ok(self.stdout)
    }

    /// Returns standard output and standard error.
    #[must_use]
    pub fn combined(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }
}

/// A running lab.
pub struct Lab {
    /// Name of the lab.
    pub name: String,
    /// Folder of the lab.
    pub dir: PathBuf,
    /// Client of its API, which uses the network of the client.
    pub api: ClusterApi,
    /// Recognizes what is left of the lab.
    pub trace: LabTrace,
    guard: Option<Child>,
    passed: bool,
}

/// Returns the path of the program that creates labs.
#[must_use]
pub fn lab_program() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/lab")
}

/// Returns a name that no other lab has.
#[must_use]
pub fn new_name() -> String {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    format!("t{}-{number}", std::process::id())
}

impl Lab {
    /// Starts a lab.
    ///
    /// # Errors
    /// The lab does not start.
    pub async fn start(spec: LabSpec) -> anyhow::Result<Self> {
        let name = spec.name.unwrap_or_else(new_name);
        let dir = PathBuf::from("/var/lib/scrap-lab").join(&name);
        leave_network()?;
        let trace = LabTrace::begin(&name);
        let guard = Some(guard(&name)?);
        let mut lab =
            Self { name, dir, api: ClusterApi::new(Vec::new()), trace, guard, passed: false };
        let bin = programs()?;
        let mut arguments = vec!["up".to_owned(), "--bin-dir".to_owned()];
        arguments.push(bin.display().to_string());
        // In two houses, the nodes listen in their VPN.
        let subnet = if spec.options.iter().any(|it| it == "houses") { "10.98." } else { "10.99." };
        arguments.extend(spec.options);
        lab.run_command(&arguments).await?;
        lab.trace.record_networks();
        // Machines without a daemon have no connection string.
        if let Ok(pass) = lab.connection_string() {
            lab.api = ClusterApi::with_connection_string(
                SERVERS.map(|it| it.replace("10.99.", subnet)).into(),
                &pass,
            )?;
        }
        enter_network(&lab.dir.join("machines/client.inner"))?;
        Ok(lab)
    }

    /// Returns the connection string of the cluster, which `lab` has written. It does not exist without a daemon.
    ///
    /// # Errors
    /// The connection string cannot be read.
    pub fn connection_string(&self) -> anyhow::Result<String> {
        let path = self.dir.join("pass");
        fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    /// Runs a command of the lab, such as `cut ben`.
    ///
    /// # Errors
    /// The command fails.
    pub async fn run_command<S: AsRef<str>>(&self, arguments: &[S]) -> anyhow::Result<String> {
        let command: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
        if let ["kill", machine, ..] = command[..] {
            self.trace.record_end(Some(machine));
        }
        let output = self.run(&command).await?;
        output.into_stdout().with_context(|| format!("lab {}", command.join(" ")))
    }

    /// Runs a command of the lab and returns its result, also if it fails.
    async fn run(&self, arguments: &[&str]) -> anyhow::Result<CommandOutput> {
        let mut command = Command::new(lab_program());
        command.args(["--name", &self.name]).args(arguments).stdin(Stdio::null());
        let mut output = std::pin::pin!(command.kill_on_drop(true).output());
        loop {
            if let Ok(output) = tokio::time::timeout(SOON, &mut output).await {
                return Ok(command_output(output.context("cannot start the lab")?));
            }
            eprintln!("Still running: lab {}", arguments.join(" "));
            self.show_logs();
        }
    }

    /// Runs a program on a machine.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn exec(&self, machine: &str, command: &[&str]) -> anyhow::Result<CommandOutput> {
        self.run(&[&["exec", machine, "--"], command].concat()).await
    }

    /// Runs a shell command on a machine and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub async fn sh(&self, machine: &str, text: &str) -> anyhow::Result<String> {
        self.exec(machine, &["sh", "-ec", text])
            .await?
            .into_stdout()
            .with_context(|| text.to_owned())
    }

    /// Runs `scrapctl` on the client and returns its result, also if it fails.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn try_ctl(&self, arguments: &[&str]) -> anyhow::Result<CommandOutput> {
        self.exec("client", &[&["scrapctl", "--color", "never"], arguments].concat()).await
    }

    /// Runs `scrapctl` at the client and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub async fn ctl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.try_ctl(arguments).await?;
        output.into_stdout().with_context(|| format!("scrapctl {}", arguments.join(" ")))
    }

    /// Runs `scrapctl` in the network of the client, with a text as its standard input. It prints the same as on the
    /// client, but starts faster.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn ctl_with_input(
        &self,
        arguments: &[&str],
        input: &str,
    ) -> anyhow::Result<CommandOutput> {
        let mut command = Command::new(programs()?.join("scrapctl"));
        command.args(["--color", "never"]).args(arguments);
        command.env("SCRAP_PASS", self.connection_string()?).env("HOME", &self.dir);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().context("cannot start scrapctl")?;
        let mut feed = child.stdin.take().context("scrapctl has no stdin")?;
        let write = async move {
            // A command that rejects its arguments does not read its input.
            let _ = feed.write_all(input.as_bytes()).await;
        };
        let ((), output) = tokio::join!(write, child.wait_with_output());
        Ok(command_output(output?))
    }

    /// Applies manifests.
    ///
    /// # Errors
    /// The manifests are rejected.
    pub async fn apply(&self, manifests: &str) -> anyhow::Result<String> {
        let file = self.dir.join("manifests.yaml");
        fs::write(&file, manifests)?;
        self.ctl(&["apply", "-f", &file.display().to_string()]).await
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
        wait_for(SOON, &format!("grain {name} {description}"), async || {
            let grain = self.api.grain(name).await?;
            Ok(condition(&grain).then_some(grain))
        })
        .await
    }

    /// Waits until a grain runs and this number of complete copies exist.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_for_copies(&self, name: &str, copies: usize) -> anyhow::Result<GrainView> {
        // A copy can have a gigabyte.
        wait_for(5 * SOON, &format!("grain {name} runs and has its copies"), async || {
            let grain = self.api.grain(name).await?;
            let copies_ready =
                grain.status.copies.iter().filter(|copy| copy.snapshot.is_some()).count();
            let ready = grain.status.state == GrainState::Running && copies_ready >= copies;
            Ok(ready.then_some(grain))
        })
        .await
    }

    /// Waits until a node is online.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn is_online(&self, node: &str) -> anyhow::Result<()> {
        wait_for(SOON, &format!("node {node} is online"), async || {
            let state = self.api.node(node).await?.status.state;
            Ok((state == NodeState::Online).then_some(()))
        })
        .await
    }

    /// Returns the node on which a grain runs.
    ///
    /// # Errors
    /// The grain has no node.
    pub async fn owner(&self, name: &str) -> anyhow::Result<String> {
        let grain = self.api.grain(name).await?;
        Ok(grain.status.node.with_context(|| format!("grain {name} has no node"))?.to_string())
    }

    /// Returns another node than this one.
    #[must_use]
    pub fn other_node(&self, node: &str) -> &'static str {
        NAMES.into_iter().find(|name| *name != node).unwrap_or(NAMES[0])
    }

    /// Waits until the output of a `scrapctl` command contains this text.
    ///
    /// # Errors
    /// This takes too long. The error contains the last output.
    pub async fn wait_for_output(&self, arguments: &[&str], text: &str) -> anyhow::Result<String> {
        self.wait_for_output_within(SOON, arguments, text).await
    }

    /// Waits until the output of a `scrapctl` command contains this text, with another time limit.
    ///
    /// # Errors
    /// This takes too long. The error contains the last output.
    pub async fn wait_for_output_within(
        &self,
        limit: Duration,
        arguments: &[&str],
        text: &str,
    ) -> anyhow::Result<String> {
        let mut last = String::new();
        let output = wait_for(
            limit,
            &format!("the output of scrapctl {arguments:?} contains `{text}`"),
            async || {
                last = self.try_ctl(arguments).await?.combined();
                Ok(last.to_lowercase().contains(&text.to_lowercase()).then(|| last.clone()))
            },
        )
        .await;
        output.with_context(|| format!("last output:\n{last}"))
    }

    /// Returns the dataset that contains all data of a node.
    #[must_use]
    pub fn dataset(&self, node: &str) -> String {
        format!("{}-{node}/scrap", self.name)
    }

    /// Returns the dataset of a grain on a node.
    ///
    /// # Errors
    /// The grain has no dataset there.
    pub async fn dataset_of(&self, node: &str, grain: &str) -> anyhow::Result<String> {
        let id = self.api.grain(grain).await?.metadata.id.context("the grain has no id")?;
        let list = self.sh(node, &format!("zfs list -H -o name -r {}", self.dataset(node))).await?;
        let found = list.lines().find(|name| name.contains(&id) && name.contains("/grains/"));
        found
            .map(ToOwned::to_owned)
            .with_context(|| format!("node {node} has no dataset of grain {id}: {list}"))
    }

    /// Ends a test that has passed, and checks that nothing is left of the lab.
    ///
    /// # Errors
    /// Something is left.
    pub async fn end(mut self) -> anyhow::Result<()> {
        self.passed = true;
        // Machines that were switched off and on have new networks.
        self.trace.record_networks();
        self.trace.record_end(None);
        self.run_command(&["down"]).await?;
        leave_network()?;
        let remaining = self.trace.remaining();
        if !remaining.is_empty() {
            bail!("lab {} was not removed completely:\n  {}", self.name, remaining.join("\n  "));
        }
        Ok(())
    }

    fn show_logs(&self) {
        let mut nodes: Vec<PathBuf> = fs::read_dir(self.dir.join("nodes"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect();
        nodes.sort_unstable();
        for node in nodes {
            let path = node.join("scrapd.log");
            let text = fs::read(&path).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let lines: Vec<&str> = text.lines().collect();
            let tail = lines.get(lines.len().saturating_sub(60)..).unwrap_or_default();
            eprintln!("==== last lines of {}\n{}", path.display(), tail.join("\n"));
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if !self.passed {
            self.show_logs();
        }
        if let Some(mut guard) = self.guard.take() {
            // The guard of the lab begins when its input ends.
            drop(guard.stdin.take());
            let _ = guard.wait();
        }
    }
}

/// Returns the result of a program.
pub(crate) fn command_output(output: Output) -> CommandOutput {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    CommandOutput { status: output.status, stdout, stderr }
}

/// Returns the folder of the programs under test.
fn programs() -> anyhow::Result<PathBuf> {
    let scrapd = program("scrapd")?;
    Ok(scrapd.parent().context("the path of scrapd has no parent")?.to_owned())
}

/// Starts the program that removes the lab when this process has ended, however it ends.
fn guard(name: &str) -> anyhow::Result<Child> {
    let mut command = std::process::Command::new(lab_program());
    command.args(["--name", name, "guard"]).current_dir("/").process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().context("cannot start the guard of the lab")
}

/// Network of the host, recorded before a thread of a test moved into another one.
static HOST_NETWORK: OnceLock<File> = OnceLock::new();

/// Moves the calling thread back into the network of the host.
///
/// # Errors
/// The network cannot be entered.
pub fn leave_network() -> anyhow::Result<()> {
    if HOST_NETWORK.get().is_none() {
        let _ = HOST_NETWORK.set(File::open("/proc/thread-self/ns/net")?);
    }
    let host_network = HOST_NETWORK.get().context("the network of the host is not recorded")?;
    move_into_link_name_space(host_network.as_fd(), Some(LinkNameSpaceType::Network))
        .context("cannot return to the network of the host")
}

/// Moves the calling thread into the network of a machine. The record contains the pid of the first process on the
/// machine.
fn enter_network(record: &Path) -> anyhow::Result<()> {
    let text = fs::read_to_string(record)?;
    let pid = text.split(' ').next().unwrap_or_default();
    enter(&File::open(format!("/proc/{pid}/ns/net"))?)
}

/// Moves the calling thread into a network.
///
/// # Errors
/// The network cannot be entered.
pub(crate) fn enter(network: &File) -> anyhow::Result<()> {
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
        .context("cannot enter the network of the client")
}
