//! Tests power failures of nodes with a UPS.

use anyhow::Context as _;
use scrap_schema::api::{EventsView, GrainState, GrainView, NodeState, NodeView, OperationView};
use scrap_tests::cluster::grain::{Guestbook, policy};
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

async fn report(cluster: &LocalCluster, node: &str, supply: &str) -> anyhow::Result<NodeView> {
    cluster.api.post(&format!("/v1/nodes/{node}/power"), &json!({"supply": supply})).await
}

async fn wait_until_shutdown_is_safe(cluster: &LocalCluster, node: &str) -> anyhow::Result<()> {
    wait_for(SOON, &format!("{node} may shut down"), async || {
        Ok(cluster.api.node(node).await?.status.shutdown_waits_for.is_empty().then_some(()))
    })
    .await
}

fn runs_on(grain: &GrainView) -> Option<&str> {
    let node = grain.status.node.as_ref().filter(|_| grain.status.state == GrainState::Running);
    node.map(|node| node.as_str())
}

/// Returns the position of the last event that begins with this text.
async fn position(cluster: &LocalCluster, text: &str) -> anyhow::Result<usize> {
    let events: EventsView = cluster.api.get("/v1/events").await?;
    let found = events.events.iter().rposition(|event| event.message.starts_with(text));
    found.with_context(|| format!("there is no event `{text}`"))
}

#[tokio::test]
async fn node_with_a_low_battery_is_drained_until_power_is_back() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    cluster.create_guestbook("bob", 2).await?;
    let waits_for = report(&cluster, "bob", "low-battery").await?.status.shutdown_waits_for;
    assert_eq!(waits_for, ["book".parse()?]);
    wait_until_shutdown_is_safe(&cluster, "bob").await?;
    let bob = cluster.api.node("bob").await?.status;
    assert!(bob.draining && bob.grains.is_empty(), "{bob:?}");

    report(&cluster, "bob", "mains").await?;
    wait_for(SOON, "bob is undrained", async || {
        Ok((!cluster.api.node("bob").await?.status.draining).then_some(()))
    })
    .await?;
    cluster.end().await
}

#[tokio::test]
async fn power_failure_of_all_nodes_stops_grains_in_order_and_loses_nothing() -> anyhow::Result<()>
{
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let db = Guestbook::new("db", cluster.port()?)?.prefer_node("cy").manifest()?;
    cluster.api.apply(&db.replace("stop: {", "stop: {order: 1, ")).await?;
    cluster.wait_for_copies("db", 2).await?;
    // From now on, only the power failure sends data to the copies.
    cluster.api.apply(&policy(2).replace("every: 1s", "every: 30m")).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;

    for node in ["ada", "bob", "cy"] {
        report(&cluster, node, "low-battery").await?;
    }
    wait_until_shutdown_is_safe(&cluster, "ada").await?;
    let written = writer.end().await?;
    let book_stopped = position(&cluster, "grain book is stopped").await?;
    assert!(book_stopped < position(&cluster, "grain db is suspended").await?);
    for node in &mut cluster.nodes {
        assert!(node.grain_processes().is_empty());
        node.kill9_with_grains()?;
    }

    // The policy has no delay, but the grain waits for its owner.
    cluster.node_mut("ada")?.start()?;
    cluster.node_mut("cy")?.start()?;
    cluster.wait_for_grain("db", "runs again", |db| runs_on(db) == Some("cy")).await?;
    cluster.wait_for_node_state("bob", NodeState::Fenced).await?;
    let status = cluster.api.grain("book").await?.status;
    assert_eq!((status.state, status.node), (GrainState::Stopped, Some("bob".parse()?)));

    let failover = json!({"acceptLoss": "1h"});
    let _: OperationView = cluster.api.post("/v1/grains/book/failover", &failover).await?;
    cluster.wait_for_grain("book", "runs elsewhere", |book| runs_on(book).is_some()).await?;
    assert_eq!(written.missing(&book.entries().await?).len(), 0);
    watch.end()?;
    cluster.node_mut("bob")?.start()?;
    cluster.wait_for_all_nodes().await?;
    cluster.end().await
}
