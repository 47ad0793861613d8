//! Tests of the lease: what happens to grains when a daemon is down, hangs, or returns in time.

use rustix::process::Signal;
use scrap_schema::api::{GrainState, NodeState};
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

/// Returns lease timeouts that are long enough to restart a daemon, even on a busy machine.
pub(crate) fn long_lease() -> Timing {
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

#[tokio::test]
async fn grains_keep_running_when_killed_daemon_restarts_in_time() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).timing(long_lease())).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;
    let before = cluster.node("bob")?.grain_processes();
    for _ in 0..3 {
        cluster.node_mut("bob")?.kill9()?;
        writer.wait_for_writes(20, SOON).await?;
        cluster.node_mut("bob")?.start()?;
        cluster.wait_for_node_state("bob", NodeState::Online).await?;
        writer.wait_for_writes(20, SOON).await?;
    }
    assert_eq!(cluster.node("bob")?.grain_processes(), before, "node bob has restarted grain book");
    let report = writer.end().await?;
    assert!(report.outages.is_empty(), "{:?}", report.outages);
    assert!(book.entries().await?.iter().all(|entry| entry.epoch == "1"));
    cluster.end().await
}

#[tokio::test]
async fn owner_keeps_grain_when_it_returns_before_fence() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).timing(long_lease())).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    book.add_entry("before").await?;
    let epoch = cluster.api.grain("book").await?.status.epoch;
    cluster.node_mut("bob")?.kill9_with_grains()?;
    cluster.wait_for_node_state("bob", NodeState::Suspect).await?;
    cluster.node_mut("bob")?.start()?;
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    let entry =
        wait_for(SOON, "grain book responds", async || Ok(Some(book.add_entry("after").await?)));
    assert_eq!((entry.await?.node.as_str(), book.entries().await?.len()), ("bob", 2));
    let grain = cluster.api.grain("book").await?;
    assert_eq!(grain.status.epoch, epoch);
    assert!(cluster.api.orphans().await?.is_empty());
    watch.end()?;
    cluster.end().await
}

#[tokio::test]
async fn hanging_daemon_loses_its_grain_without_double_run() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(50, SOON).await?;
    cluster.node("bob")?.signal(Signal::STOP);

    // The keeper ends the grain although the daemon hangs, and before another node starts the grain.
    let bob = cluster.node("bob")?;
    let epoch = book.entries().await?.last().map(|entry| entry.epoch.clone());
    wait_for(SOON, "no process of the grain runs on node bob", async || {
        Ok(bob.grain_processes().is_empty().then_some(()))
    })
    .await?;
    let grain = cluster
        .wait_for_grain("book", "runs on another node", |grain| {
            grain.status.state == GrainState::Running
                && grain.status.node.as_ref().is_some_and(|node| node.as_str() != "bob")
        })
        .await?;
    assert_ne!(Some(grain.status.epoch.to_string()), epoch);
    writer.wait_for_writes(50, SOON).await?;
    assert!(cluster.node("bob")?.grain_processes().is_empty());

    cluster.node("bob")?.signal(Signal::CONT);
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    writer.wait_for_writes(50, SOON).await?;
    cluster.wait_for_copies("book", 2).await?;
    let report = writer.end().await?;
    eprintln!("measured outage: {:?}", report.longest_outage());
    crate::migrate::epochs(&book.entries().await?)?;
    watch.end()?;
    cluster.end().await
}

/// Returns timeouts with a countdown that does not end during a test. A failover then needs proof that the node has
/// stopped.
fn endless_countdown() -> Timing {
    let ms = Span::from_ms;
    Timing {
        renew: ms(200),
        suspect: ms(1500),
        stop: ms(3000),
        lease: ms(5000),
        kill: ms(2000),
        tick: ms(600_000),
        ticks: 8,
    }
}

#[tokio::test]
async fn guard_kills_grains_and_ends_countdown_when_daemon_and_keepers_hang() -> anyhow::Result<()>
{
    let mut cluster =
        LocalCluster::start(LocalClusterSpec::new(3).timing(endless_countdown())).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;
    let bob = cluster.node("bob")?;
    bob.signal(Signal::STOP);
    for keeper in bob.keepers() {
        keeper.signal(Signal::STOP);
    }
    cluster
        .wait_for_grain("book", "runs on another node", |grain| {
            grain.status.state == GrainState::Running
                && grain.status.node.as_ref().is_some_and(|node| node.as_str() != "bob")
        })
        .await?;
    let bob = cluster.node("bob")?;
    assert!(bob.grain_processes().is_empty() && bob.keepers().is_empty());
    writer.wait_for_writes(20, SOON).await?;
    // The daemon continues and still considers its lease valid, although its grains have ended.
    bob.signal(Signal::CONT);
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    writer.wait_for_writes(20, SOON).await?;
    cluster.wait_for_copies("book", 2).await?;
    writer.end().await?;
    crate::migrate::epochs(&book.entries().await?)?;
    watch.end()?;
    cluster.end().await
}

#[tokio::test]
async fn hanging_leader_is_replaced_and_does_not_act_on_stale_state() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let leader = cluster.leader().await?;
    let book = cluster.create_guestbook(&leader, 2).await?;
    let watch = cluster.watch();
    book.add_entry("before").await?;
    cluster.node(&leader)?.signal(Signal::STOP);
    cluster
        .wait_for_grain("book", "runs on another node", |grain| {
            grain.status.state == GrainState::Running
                && grain.status.node.as_ref().is_some_and(|node| node.as_str() != leader)
        })
        .await?;
    let entry =
        wait_for(SOON, "grain book responds", async || Ok(Some(book.add_entry("after").await?)));
    assert_ne!(entry.await?.node, leader);
    cluster.node(&leader)?.signal(Signal::CONT);
    cluster.wait_for_all_nodes().await?;
    cluster.wait_for_copies("book", 2).await?;
    watch.end()?;
    cluster.end().await
}
