//! The commands for a running demo, one function each. They find its processes by their records, and never trust a pid
//! alone.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::process::Signal;
use scrap_schema::api::ClusterView;
use scrap_schema::id::Name;

use super::api::DemoClient;
use super::layout::{DemoNode, Layout};
use super::process::{self, ProcessRecord, RunningProcess};
use super::supervise::{
    READY, is_locked, kill_node, last_lines, log_tail, must_be_down, print_next_steps, spawn,
    stop_nodes, wait_until_ready,
};
use crate::failure::error_with_hint;
use crate::{dashboard, print_line, programs};

/// Time limit until the supervisor and all its nodes have stopped.
const STOP: Duration = Duration::from_secs(120);
/// Time limit for the first response of a node.
const ANSWER: Duration = Duration::from_secs(30);

/// Returns the supervisor, if it runs. A copy of the directory has its record, but not its lock.
fn supervisor(layout: &Layout) -> anyhow::Result<Option<RunningProcess>> {
    let recorded = ProcessRecord::find(&layout.dir.join("demo.pid"), Path::new("demo"))?;
    Ok(recorded.filter(|_| is_locked(layout)))
}

fn daemon(node: &DemoNode) -> anyhow::Result<Option<RunningProcess>> {
    ProcessRecord::find(&node.pid_path(), &node.config_path())
}

/// Starts the demo in the background. If it runs already, starts only the nodes that are down.
pub(super) async fn up(layout: &Layout) -> anyhow::Result<()> {
    if supervisor(layout)?.is_some() {
        for node in &layout.nodes {
            if daemon(node)?.is_none() {
                restart(layout, &node.name).await?;
            }
        }
        DemoClient::of(layout)?.wait_for_all(READY).await?;
        print_next_steps(layout);
        return Ok(());
    }
    // Nodes of a supervisor that was killed would answer below, before the new one restarts them.
    stop_nodes(layout).await?;
    layout.write()?;
    let path = layout.log();
    let log = File::create(&path).with_context(|| format!("cannot open `{}`", path.display()))?;
    let mut command = programs::command("scrap-demo")?;
    command.arg("--dir").arg(&layout.dir).stdout(log.try_clone()?).stderr(log);
    let mut child = programs::start(&mut command)?;
    print_line(format!("starting three nodes, log of their supervisor: `{}`", path.display()));
    tokio::select! {
        ready = wait_until_ready(layout) => ready?,
        _ = child.wait() => bail!("the supervisor of the demo has exited, {}", last_lines(&path)),
    }
    print_next_steps(layout);
    Ok(())
}

/// Stops all processes of the demo. With `purge`, also removes its files.
pub(super) async fn stop(layout: &Layout, purge: bool) -> anyhow::Result<()> {
    if !layout.exists() {
        print_line(format!("there is no demo in `{}`", layout.dir.display()));
        return Ok(());
    }
    if let Some(supervisor) = supervisor(layout)? {
        supervisor.signal(Signal::TERM)?;
        if !supervisor.wait(STOP).await? {
            bail!(
                "the supervisor of the demo did not exit within {} s, {}",
                STOP.as_secs(),
                last_lines(&layout.log())
            );
        }
    }
    dashboard::stop(layout).await?;
    stop_nodes(layout).await?;
    if purge {
        layout.purge()?;
        print_line("the demo is stopped and its files are removed");
    } else {
        print_line(format!("the demo is stopped, its data is kept in `{}`", layout.dir.display()));
    }
    Ok(())
}

fn must_exist(layout: &Layout) -> anyhow::Result<()> {
    if layout.exists() {
        return Ok(());
    }
    let message = format!("there is no demo in `{}`", layout.dir.display());
    let hint =
        format!("name its directory with `--dir`, or start one with `{} up`", layout.command());
    Err(error_with_hint(message, hint))
}

/// Prints a link to the dashboard.
pub(super) async fn ui(layout: &Layout) -> anyhow::Result<()> {
    must_exist(layout)?;
    dashboard::print_link(layout).await
}

/// Kills a node like a power cut.
pub(super) async fn kill(layout: &Layout, name: &Name, only_daemon: bool) -> anyhow::Result<()> {
    let node = layout.node(name)?;
    must_exist(layout)?;
    let ended = kill_node(node, only_daemon).await?;
    if ended == 0 {
        let hint = format!("start it with `{} restart {name}`", layout.command());
        return Err(error_with_hint(format!("the daemon of node `{name}` is not running"), hint));
    }
    let processes = if ended == 1 { "process" } else { "processes" };
    print_line(format!("node {name}: {ended} {processes} killed"));
    Ok(())
}

/// Starts a node that is down, and waits for its first response.
pub(super) async fn restart(layout: &Layout, name: &Name) -> anyhow::Result<()> {
    let node = layout.node(name)?;
    must_exist(layout)?;
    if let Some(daemon) = daemon(node)? {
        let hint = format!("stop it with `{} kill {name}`", layout.command());
        return Err(error_with_hint(
            format!("node `{name}` is already running as process {}", daemon.pid),
            hint,
        ));
    }
    must_be_down(node).await?;
    let mut child = spawn(node)?;
    let api = DemoClient::of(layout)?.for_node(name);
    tokio::select! {
        answer = api.wait_for("/v1/cluster?stale=true", ANSWER, |_: ClusterView| Ok(())) => {
            answer.with_context(|| log_tail(node))?;
        }
        _ = child.wait() => bail!("node {name} has exited, {}", log_tail(node)),
    }
    print_line(format!("node {name} is running again"));
    Ok(())
}

/// Prints which processes run.
pub(super) async fn status(layout: &Layout) -> anyhow::Result<()> {
    if !layout.exists() {
        print_line(format!("there is no demo in `{}`", layout.dir.display()));
        return Ok(());
    }
    let state =
        supervisor(layout)?.map_or("not running".into(), |it| format!("process {}", it.pid));
    print_line(format!("demo in `{}`, {state}", layout.dir.display()));
    for node in &layout.nodes {
        let state = daemon(node)?.map_or("down".into(), |it| format!("process {}", it.pid));
        let grains = process::grains(&node.dir, &node.run_dir)?.len();
        print_line(format!(
            "  {:<6} {:<16} {state}, {grains} grain processes",
            node.name, node.api
        ));
    }
    match DemoClient::of(layout)?.get::<ClusterView>("/v1/cluster").await {
        Ok(view) => {
            let leader = view.leader.map_or_else(|| "none".to_owned(), |name| name.to_string());
            print_line(format!(
                "  leader: {}, {} of {} nodes online",
                leader,
                view.nodes_online.map_or_else(|| "?".to_owned(), |online| online.to_string()),
                view.nodes
            ));
            view.reasons.iter().for_each(|reason| print_line(format!("  {reason}")));
        }
        Err(_) => print_line("  no node responds"),
    }
    Ok(())
}
