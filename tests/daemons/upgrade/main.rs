//! Upgrades a cluster of the last release node by node while clients write. In between, nodes of both releases work
//! together. `tests/daemons/upgrade/run` builds the programs of the last release and starts these tests.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use scrap_schema::api::{CopyView, GrainState, GrainView, NodeState};
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;
use scrap_tests::cluster::grain::{Guestbook, policy};
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};
use tokio::process::Command;
use tokio::time::{Instant, timeout};

/// Time limit for a command of `scrapctl`.
const COMMAND_LIMIT: Duration = Duration::from_secs(120);

/// The programs of a release.
#[derive(Debug, Clone)]
struct Release {
    version: String,
    programs: PathBuf,
}

impl Release {
    /// Runs `scrapctl` of this release with words without spaces. Returns its output.
    async fn scrapctl(&self, cluster: &LocalCluster, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(self.programs.join("scrapctl"));
        let servers: Vec<String> =
            cluster.nodes.iter().map(|node| format!("unix:{}", node.server())).collect();
        let path = std::env::var_os("PATH").unwrap_or_default();
        command.env_clear().env("HOME", cluster.root()).env("PATH", path);
        command.env("SCRAP_SERVER", servers.join(",")).args(line.split_whitespace());
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let output = timeout(COMMAND_LIMIT, output).await;
        let output = output.with_context(|| format!("`scrapctl {line}` has not ended"))??;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!("scrapctl {} {line}: {}\n{errors}", self.version, output.status);
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Installs this release on a node while its grains run, as `docs/upgrade.md` describes.
    async fn install(&self, cluster: &mut LocalCluster, name: &str) -> anyhow::Result<()> {
        let node = cluster.node_mut(name)?;
        let before = node.grain_processes();
        node.install(&self.programs)?;
        node.stop().await?;
        node.start()?;
        let is_ready = format!("node {name} runs version {}", self.version);
        wait_for(SOON, &is_ready, async || {
            let status = cluster.api.node(name).await?.status;
            let is_online = status.state == NodeState::Online;
            Ok((is_online && status.facts.version == self.version).then_some(()))
        })
        .await?;
        cluster.wait_for_all_nodes().await?;
        let after = cluster.node(name)?.grain_processes();
        ensure!(after == before, "the upgrade of {name} has restarted a grain");
        Ok(())
    }
}

/// Returns lease timeouts that are long enough to replace a daemon, even on a busy machine.
fn timing() -> Timing {
    let ms = Span::from_ms;
    Timing {
        renew: ms(200),
        suspect: ms(4000),
        stop: ms(15_000),
        lease: ms(20_000),
        kill: ms(2000),
        tick: ms(3000),
        ticks: 8,
    }
}

/// Returns the earlier release, the present one, and a cluster of the earlier one.
async fn start_old_cluster() -> anyhow::Result<(Release, Release, LocalCluster)> {
    let programs = std::env::var_os("SCRAP_EARLIER_RELEASE").context("run `make upgrade`")?;
    let spec = LocalClusterSpec {
        programs: Some(programs.clone().into()),
        ..LocalClusterSpec::new(3).timing(timing())
    };
    let cluster = LocalCluster::start(spec).await?;
    let version = cluster.api.node("ada").await?.status.facts.version;
    let present = program("scrapd")?.parent().context("scrapd is in no folder")?.to_owned();
    let new = Release { version: env!("CARGO_PKG_VERSION").to_owned(), programs: present };
    ensure!(version != new.version, "the earlier release has the present version");
    Ok((Release { version, programs: programs.into() }, new, cluster))
}

#[tokio::test]
#[ignore = "needs earlier-release"]
async fn leadership_is_transferred_between_releases() -> anyhow::Result<()> {
    let (old, new, mut cluster) = start_old_cluster().await?;
    for (of_leader, of_others) in [(&old, &new), (&new, &old)] {
        let leader = cluster.leader().await?;
        for name in ["ada", "bob", "cy"].into_iter().filter(|name| *name != leader) {
            of_others.install(&mut cluster, name).await?;
        }
        let version = cluster.api.node(&leader).await?.status.facts.version;
        ensure!(version == of_leader.version && cluster.leader().await? == leader);
        let before = cluster.node(&leader)?.read_log().len();
        of_leader.install(&mut cluster, &leader).await?;
        // Both releases log the chosen successor only if it has taken over in time.
        let log = cluster.node(&leader)?.read_log().split_off(before);
        ensure!(log.contains(" named="), "{version} has not transferred the leadership:\n{log}");
        ensure!(cluster.leader().await? != leader);
        cluster.api.apply(&policy(if version == old.version { 1 } else { 2 })).await?;
    }
    for node in &mut cluster.nodes {
        node.stop().await?;
    }
    cluster.end().await
}

#[tokio::test]
#[ignore = "needs earlier-release"]
async fn nodes_of_two_releases_work_together_until_all_are_upgraded() -> anyhow::Result<()> {
    let (old, new, mut cluster) = start_old_cluster().await?;
    let watch = cluster.watch();
    let book = cluster.create_guestbook("ada", 2).await?;
    let notes = Guestbook::new("notes", cluster.port()?)?.prefer_node("bob");
    cluster.api.apply(&notes.manifest()?).await?;
    cluster.wait_for_copies("notes", 2).await?;
    let writer = Writer::start(&book);
    let other_writer = Writer::start(&notes);

    new.install(&mut cluster, "cy").await?;
    new.install(&mut cluster, "ada").await?;
    check_missing_functions(&cluster, &new).await?;
    use_both_releases(&cluster, &old, &new).await?;
    other_writer.wait_for_writes(20, SOON).await?;
    fail_over(&mut cluster, &notes, other_writer).await?;

    // Nothing new is stored yet, because bob runs the earlier release. So this node can go back to it.
    old.install(&mut cluster, "cy").await?;
    new.scrapctl(&cluster, "migrate book --to ada").await?;
    old.scrapctl(&cluster, "migrate book --to cy").await?;
    new.install(&mut cluster, "bob").await?;
    new.install(&mut cluster, "cy").await?;
    check_new_functions(&cluster, &old, &new).await?;

    writer.wait_for_writes(20, SOON).await?;
    let report = writer.end().await?;
    let lost = report.missing(&book.entries().await?).len();
    let total = report.acknowledged.len();
    ensure!(lost == 0, "{lost} of {total} acknowledged entries are lost");
    watch.end()?;
    // The texts of events differ between the releases, so the hashes of the states can differ, too.
    for node in &mut cluster.nodes {
        node.stop().await?;
    }
    cluster.end().await
}

/// Checks that functions of the new release wait for the node that is not upgraded, and name it.
async fn check_missing_functions(cluster: &LocalCluster, new: &Release) -> anyhow::Result<()> {
    let overview = new.scrapctl(cluster, "cluster").await?;
    let expected = format!("wait for the upgrade of bob to scrapd {}", new.version);
    ensure!(overview.contains(&expected), "`{expected}` is missing in:\n{overview}");
    Ok(())
}

/// Creates, moves and changes grains. Each command needs nodes of both releases.
async fn use_both_releases(
    cluster: &LocalCluster,
    old: &Release,
    new: &Release,
) -> anyhow::Result<()> {
    old.scrapctl(cluster, "launch process idle --policy test -- sleep infinity").await?;
    new.scrapctl(cluster, "launch process idle2 --policy test -- sleep infinity").await?;
    old.scrapctl(cluster, "snapshot book mixed").await?;
    for (release, to) in [(old, "bob"), (new, "cy"), (new, "bob"), (old, "cy")] {
        release.scrapctl(cluster, &format!("migrate book --to {to}")).await?;
    }
    cluster.api.apply(&policy(1)).await?;
    let has_one_copy = |grain: &GrainView| grain.status.copies.len() == 1;
    cluster.wait_for_grain("book", "has one copy", has_one_copy).await?;
    cluster.api.apply(&policy(2)).await?;
    cluster.wait_for_copies("book", 2).await?;
    cluster.wait_for_copies("notes", 2).await?;
    old.scrapctl(cluster, "status").await?;
    new.scrapctl(cluster, "status").await?;
    Ok(())
}

/// Ends the client of a grain on bob, and then all processes of this node. All entries are on the copies at this time,
/// so none may be lost.
async fn fail_over(
    cluster: &mut LocalCluster,
    notes: &Guestbook,
    writer: Writer,
) -> anyhow::Result<()> {
    let report = writer.end().await?;
    let written = Instant::now();
    wait_for(SOON, "all copies contain the last entry", async || {
        let age = written.elapsed().as_millis();
        let copies = cluster.api.grain(&notes.name).await?.status.copies;
        let is_current = |copy: &CopyView| copy.lag_ms.is_some_and(|lag| u128::from(lag) < age);
        Ok((copies.len() == 2 && copies.iter().all(is_current)).then_some(()))
    })
    .await?;
    cluster.node_mut("bob")?.kill9_with_grains()?;
    let is_elsewhere = |grain: &GrainView| {
        let is_on_bob = grain.status.node.as_ref().is_some_and(|node| node.as_str() == "bob");
        grain.status.state == GrainState::Running && !is_on_bob
    };
    cluster.wait_for_grain(&notes.name, "runs on another node", is_elsewhere).await?;
    let entries = wait_for(SOON, "grain notes responds", async || Ok(Some(notes.entries().await?)));
    let lost = report.missing(&entries.await?).len();
    ensure!(lost == 0, "the failover has lost {lost} entries that were on the copies");
    cluster.node_mut("bob")?.start()?;
    cluster.wait_for_all_nodes().await?;
    cluster.wait_for_copies(&notes.name, 2).await?;
    Ok(())
}

/// Checks that the functions of the new release work when all nodes have it, and that old clients still work.
async fn check_new_functions(
    cluster: &LocalCluster,
    old: &Release,
    new: &Release,
) -> anyhow::Result<()> {
    let overview = new.scrapctl(cluster, "cluster").await?;
    ensure!(!overview.contains("wait for the upgrade"), "{overview}");
    new.scrapctl(cluster, "rename book album").await?;
    old.scrapctl(cluster, "node ls").await?;
    let names = old.scrapctl(cluster, "ls -o name").await?;
    ensure!(names.lines().any(|name| name == "album"), "{names}");
    Ok(())
}
