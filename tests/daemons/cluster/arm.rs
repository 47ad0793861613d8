//! Disarms a cluster, as for work on its network. No grain may stop because of its lease or fail over until the cluster
//! is armed again. A change of the lease timeouts must not stop a grain either.

use rustix::process::Signal;
use scrap_schema::api::{ClusterView, GrainState, NodeState};
use scrap_schema::timing::Preset;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

#[tokio::test]
async fn disarmed_cluster_neither_stops_nor_fails_over_grains() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;
    wait_for(SOON, "the lease of grain book is enabled", async || {
        Ok(cluster.api.cluster().await?.arming.is_empty().then_some(()))
    })
    .await?;
    let before = cluster.node("bob")?.grain_processes();
    let disarmed: ClusterView =
        cluster.api.post("/v1/cluster/disarm", &json!({"by": "kim", "for": "1h"})).await?;
    assert_eq!(disarmed.disarmed.len(), 1);
    assert!(disarmed.reasons.iter().any(|it| it.starts_with("the cluster was disarmed by kim")));
    wait_for(SOON, "node bob has removed the deadline of grain book", async || {
        Ok(cluster.api.cluster().await?.disarming.is_empty().then_some(()))
    })
    .await?;

    // The daemon hangs until its node is fenced, which takes longer than any lease.
    cluster.node("bob")?.signal(Signal::STOP);
    cluster.wait_for_node_state("bob", NodeState::Fenced).await?;
    writer.wait_for_writes(20, SOON).await?;
    assert_eq!(cluster.node("bob")?.grain_processes(), before, "node bob has restarted grain book");
    let grain = cluster.api.grain("book").await?;
    assert_eq!((grain.status.epoch.0, grain.status.last_failover), (1, None));

    cluster.node("bob")?.signal(Signal::CONT);
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    let armed: ClusterView = cluster.api.post("/v1/cluster/arm", &json!({"by": "kim"})).await?;
    assert!(armed.disarmed.is_empty());
    wait_for(SOON, "the lease of grain book is enabled again", async || {
        Ok(cluster.api.cluster().await?.arming.is_empty().then_some(()))
    })
    .await?;
    assert_eq!(cluster.node("bob")?.grain_processes(), before);
    cluster.node("bob")?.signal(Signal::STOP);
    cluster
        .wait_for_grain("book", "runs on another node", |grain| {
            grain.status.state == GrainState::Running
                && grain.status.node.as_ref().is_some_and(|node| node.as_str() != "bob")
        })
        .await?;
    assert!(
        cluster.node("bob")?.grain_processes().is_empty(),
        "grain book still runs on node bob after its lease has expired"
    );
    cluster.node("bob")?.signal(Signal::CONT);
    writer.wait_for_writes(20, SOON).await?;
    writer.end().await?;
    watch.end()?;
    cluster.end().await
}

#[tokio::test]
async fn grain_keeps_running_while_the_lease_gets_shorter() -> anyhow::Result<()> {
    let spec = LocalClusterSpec { timing: Preset::Standard.timing(), ..LocalClusterSpec::new(3) };
    let mut cluster = LocalCluster::start(spec).await?;
    cluster.create_guestbook("bob", 2).await?;
    let before = cluster.node("bob")?.grain_processes();
    let view: ClusterView =
        cluster.api.post("/v1/cluster/timing", &json!({"preset": "swift"})).await?;
    let interim = view.lease.map(|it| (it.changing_to, it.fenced_after_ms));
    assert_eq!(interim, Some((Some(Preset::Swift), 19_000)));
    wait_for(SOON, "the cluster has the new timeouts", async || {
        Ok(cluster.api.cluster().await?.lease.filter(|it| it.preset == Some(Preset::Swift)))
    })
    .await?;
    assert_eq!(cluster.node("bob")?.grain_processes(), before);
    cluster.end().await
}
