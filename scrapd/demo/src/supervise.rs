//! Runs a demo in the foreground: forms the cluster if there is none, starts the nodes, reports their exits, and stops
//! them at the end. It never restarts a node automatically, because the demo shows failures.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::process::Signal;
use scrap_schema::id::Name;
use scrap_schema::text::shell_word;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use super::api::{DemoClient, PAUSE};
use super::layout::{DemoNode, Layout};
use super::ports;
use super::process::{self, ProcessRecord};
use crate::failure::error_with_hint;
use crate::{print_line, programs};

/// Time limit until all nodes are online.
pub(super) const READY: Duration = Duration::from_secs(90);
/// Time limit for a clean stop of a node with all its grains.
const STOP: Duration = Duration::from_secs(45);
/// Time limit for the exit of a process that was killed.
const KILLED: Duration = Duration::from_secs(10);
/// Maximum number of searches for processes that were started while others were killed.
const ROUNDS: usize = 50;
/// Name of the cluster.
const CLUSTER: &str = "demo";

/// Runs the demo until SIGTERM or SIGINT.
pub(super) async fn foreground(layout: &Layout) -> anyhow::Result<()> {
    let mut lock = lock(layout)?;
    let (mut terminate, mut interrupt) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut children = JoinSet::new();
    let started = tokio::select! {
        started = start(layout, &mut children) => started.and_then(|()| {
            lock.write_all(b"ready\n").context("cannot write the lock of the demo")?;
            Ok(true)
        }),
        _ = terminate.recv() => Ok(false),
        _ = interrupt.recv() => Ok(false),
    };
    if matches!(started, Ok(true)) {
        print_next_steps(layout);
        loop {
            tokio::select! {
                _ = terminate.recv() => break,
                _ = interrupt.recv() => break,
                Some(ended) = children.join_next() => describe_exit(layout, &ended?),
            }
        }
    }
    if started.is_ok() {
        print_line("stopping all nodes and their grains");
    }
    let stopped = stop_nodes(layout).await;
    started.map(drop).and(stopped)
}

/// Locks the demo until the file is closed, so that it has one supervisor only. The file is empty until the start has
/// succeeded.
fn lock(layout: &Layout) -> anyhow::Result<File> {
    let path = layout.dir.join("lock");
    let message = || format!("cannot lock `{}`", path.display());
    std::fs::create_dir_all(&layout.dir).with_context(message)?;
    let file = OpenOptions::new().create(true).write(true).truncate(false).open(&path);
    let file = file.with_context(message)?;
    match file.try_lock() {
        Ok(()) => file.set_len(0).map(|()| file).with_context(message),
        Err(TryLockError::WouldBlock) => {
            let message = format!("the demo in `{}` is already running", layout.dir.display());
            Err(error_with_hint(message, format!("stop it with `{} stop`", layout.command())))
        }
        Err(TryLockError::Error(error)) => Err(error).with_context(message),
    }
}

/// Returns whether a supervisor has locked the demo.
pub(super) fn is_locked(layout: &Layout) -> bool {
    let file = File::open(layout.dir.join("lock"));
    file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Waits until all nodes are online, and the supervisor has seen it. Before that, it takes the exit of a node for a
/// failed start, and stops all nodes.
pub(super) async fn wait_until_ready(layout: &Layout) -> anyhow::Result<()> {
    DemoClient::of(layout)?.wait_for_all(READY).await?;
    let path = layout.dir.join("lock");
    while std::fs::metadata(&path).is_ok_and(|about| about.len() == 0) {
        if !is_locked(layout) {
            bail!("the supervisor of the demo has exited, {}", last_lines(&layout.log()));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// A node, and the exit status of its daemon.
type NodeExit = (Name, std::io::Result<ExitStatus>);

fn describe_exit(layout: &Layout, (name, status): &NodeExit) {
    let how = status.as_ref().map_or_else(ToString::to_string, ToString::to_string);
    let demo = layout.command();
    print_line(format!("node {name} has exited ({how}). Start it with `{demo} restart {name}`"));
}

async fn start(layout: &Layout, children: &mut JoinSet<NodeExit>) -> anyhow::Result<()> {
    // A supervisor that was killed may have left processes running.
    stop_nodes(layout).await?;
    ports::check(layout)?;
    layout.write()?;
    ProcessRecord::of(std::process::id())?.write(&layout.dir.join("demo.pid"))?;
    let (first, others) = layout.nodes.split_first().context("the demo has no nodes")?;
    if !first.is_member()? {
        programs::set_up("init", &first.config_path(), &["--cluster", CLUSTER], "").await?;
    }
    watch(children, first, spawn(first)?);
    let api = DemoClient::of(layout)?;
    for node in others {
        if !node.is_member()? {
            let invitation = api.invitation(&node.name, READY).await;
            let invitation = invitation.with_context(|| log_tail(first))?;
            let arguments = ["--timeout", &format!("{}s", READY.as_secs()), "-"];
            programs::set_up("join", &node.config_path(), &arguments, &invitation)
                .await
                .with_context(|| log_tail(first))?;
        }
        watch(children, node, spawn(node)?);
    }
    tokio::select! {
        ready = api.wait_for_all(READY) => ready,
        Some(Ok((name, _))) = children.join_next() => {
            bail!("node {name} has exited, {}", log_tail(layout.node(&name)?))
        }
    }
}

fn watch(children: &mut JoinSet<NodeExit>, node: &DemoNode, mut child: Child) {
    let name = node.name.clone();
    children.spawn(async move { (name, child.wait().await) });
}

/// Starts the daemon of a node in the background. Its log is appended to a file.
pub(super) fn spawn(node: &DemoNode) -> anyhow::Result<Child> {
    let path = node.log();
    let log = OpenOptions::new().create(true).append(true).open(&path);
    let log = log.with_context(|| format!("cannot open `{}`", path.display()))?;
    let mut command = programs::command("scrapd")?;
    command.arg("run").arg("--config").arg(node.config_path());
    command.stdout(log.try_clone()?).stderr(log);
    let child = programs::start(&mut command)?;
    let pid = child.id().context("scrapd exited immediately")?;
    ProcessRecord::of(pid)?.write(&node.pid_path())?;
    Ok(child)
}

/// Returns the last lines of a node's log, for an error.
pub(super) fn log_tail(node: &DemoNode) -> String {
    last_lines(&node.log())
}

/// Returns the last lines of a file.
pub(super) fn last_lines(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let last = lines.get(lines.len().saturating_sub(8)..).unwrap_or_default();
    format!("last lines of `{}`:\n    {}", path.display(), last.join("\n    "))
}

/// Asks all daemons to stop, waits, and kills what still runs.
pub(super) async fn stop_nodes(layout: &Layout) -> anyhow::Result<()> {
    let mut ends = JoinSet::new();
    for node in &layout.nodes {
        if let Some(daemon) = ProcessRecord::find(&node.pid_path(), &node.config_path())? {
            daemon.signal(Signal::TERM)?;
            let name = node.name.clone();
            ends.spawn(async move { (name, daemon.wait(STOP).await) });
        }
    }
    while let Some(end) = ends.join_next().await {
        let (name, ended) = end?;
        if !ended? {
            print_line(format!(
                "node {name} did not exit within {} s and is killed",
                STOP.as_secs()
            ));
        }
    }
    for node in &layout.nodes {
        kill_node(node, false).await?;
    }
    Ok(())
}

/// Kills the daemon of a node and, unless `only_daemon` is set, all its keepers and grains. None of them can react.
/// Returns the number of processes.
pub(super) async fn kill_node(node: &DemoNode, only_daemon: bool) -> anyhow::Result<usize> {
    let mut ended = 0;
    if let Some(daemon) = ProcessRecord::find(&node.pid_path(), &node.config_path())? {
        daemon.signal(Signal::KILL)?;
        if !daemon.wait(KILLED).await? {
            bail!("the daemon of node {} still runs after SIGKILL", node.name);
        }
        ended += 1;
    }
    must_be_down(node).await?;
    if only_daemon {
        return Ok(ended);
    }
    // A keeper may have restarted its program before it was killed.
    for _ in 0..ROUNDS {
        let grains = process::grains(&node.dir, &node.run_dir)?;
        if grains.is_empty() {
            return Ok(ended);
        }
        for grain in &grains {
            grain.signal(Signal::KILL)?;
        }
        for grain in grains {
            ended += 1;
            if !grain.wait(KILLED).await? {
                bail!("a grain process of node {} still runs after SIGKILL", node.name);
            }
        }
    }
    bail!("cannot kill all grain processes of node {}: new ones keep starting", node.name)
}

/// Fails if a daemon listens on the socket of a node. Call it when the recorded daemon does not run.
pub(super) async fn must_be_down(node: &DemoNode) -> anyhow::Result<()> {
    let Ok(socket) = tokio::net::UnixStream::connect(node.socket_path()).await else {
        return Ok(());
    };
    let pid = socket.peer_cred().ok().and_then(|peer| peer.pid());
    // A child of a killed daemon has the socket until it executes its program.
    if pid.and_then(|pid| u32::try_from(pid).ok()).is_some_and(|pid| process::name(pid).is_none()) {
        return Ok(());
    }
    let message = format!(
        "node `{}` runs, but its daemon was started by hand or before the demo was moved to `{}`",
        node.name,
        node.dir.parent().unwrap_or(&node.dir).display()
    );
    let stop = pid.map_or_else(|| "stop this daemon".to_owned(), |pid| format!("run `kill {pid}`"));
    Err(error_with_hint(message, format!("{stop}, then repeat this command")))
}

/// Prints commands that the user can try next.
pub(super) fn print_next_steps(layout: &Layout) {
    print_line(next_steps(layout));
}

/// Returns commands that the user can try next. The first one is necessary in other folders, and on machines with a
/// node or a context of another cluster.
fn next_steps(layout: &Layout) -> String {
    let (ctl, demo) = (programs::typed_program("scrapctl"), layout.command());
    let servers = shell_word(layout.servers());
    format!(
        "Three nodes are running. Commands to try:\n  \
         export SCRAP_SERVER={servers}\n  \
         {ctl} status\n  \
         {ctl} node ls\n  \
         {ctl} launch process hello --health-port 8080 -- python3 -m http.server 8080\n  \
         {ctl} migrate hello\n  \
         {demo} kill ben      # like a power cut\n  \
         {demo} restart ben\n  \
         {demo} tour          # migration and failover under load\n  \
         {demo} stop --purge  # stop and remove everything"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::DemoCli;

    #[test]
    fn next_steps_begin_with_the_address_of_the_demo() {
        for dir in [programs::DEFAULT_DIR, "/srv/demo"] {
            let args = DemoCli { dir: dir.into(), port_base: None, verb: None };
            let layout = Layout::of(&args).unwrap();
            let text = next_steps(&layout);
            let second = text.lines().nth(1).unwrap_or_default();
            assert!(second.starts_with("  export SCRAP_SERVER="), "{text}");
            for node in &layout.nodes {
                let socket = format!("unix:{}", node.socket_path().display());
                assert!(second.contains(&socket), "{text}");
            }
        }
    }
}
