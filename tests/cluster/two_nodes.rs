//! With two nodes, the failure of a node looks like a failure of the network. So no grain fails over and no grain
//! stops.

use scrap_schema::api::NodeState;
use scrap_schema::unit::Span;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, now, wait_for};

#[tokio::test]
async fn grains_keep_running_when_other_of_two_nodes_fails() -> anyhow::Result<()> {
    for victim in ["ada", "bob"] {
        let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
        let survivor = if victim == "ada" { "bob" } else { "ada" };
        let book = cluster.create_guestbook(survivor, 1).await?;
        let writer = Writer::start(&book);
        writer.wait_for_writes(20, SOON).await?;
        let before = cluster.node(survivor)?.grain_processes();
        cluster.node_mut(victim)?.kill9_with_grains()?;
        // Far longer than the lease, so that it would have expired.
        let end = now() + Span::from_ms(3 * cluster.spec().timing.lease.ms());
        wait_for(SOON, "the grain responds after three lease times", async || {
            let report = writer.report();
            Ok(report.acknowledged.last().is_some_and(|(_, at)| *at > end).then_some(()))
        })
        .await?;
        assert_eq!(
            cluster.node(survivor)?.grain_processes(),
            before,
            "node {survivor} has restarted its grain without node {victim}"
        );
        if victim == "bob" {
            // The only voter is left. It reports the failure and continues.
            wait_for(SOON, "the failed node is fenced", async || {
                let node = cluster.api.node("bob").await?;
                Ok((node.status.state == NodeState::Fenced).then_some(()))
            })
            .await?;
        }
        cluster.node_mut(victim)?.start()?;
        cluster.wait_for_all_nodes().await?;
        cluster.wait_for_copies("book", 1).await?;
        let report = writer.end().await?;
        assert!(
            report.outages.is_empty(),
            "the grain was down without node {victim}: {:?}",
            report.outages
        );
        cluster.end().await?;
    }
    Ok(())
}

#[tokio::test]
async fn clean_shutdown_of_one_of_two_nodes_moves_its_grains() -> anyhow::Result<()> {
    let spec = LocalClusterSpec { on_shutdown: "stop", ..LocalClusterSpec::new(2) };
    let mut cluster = LocalCluster::start(spec).await?;
    let book = cluster.create_guestbook("bob", 1).await?;
    book.add_entry("before").await?;
    cluster.wait_for_copies("book", 1).await?;
    let watch = cluster.watch();
    cluster.node_mut("bob")?.stop().await?;
    let entry =
        wait_for(SOON, "grain book responds", async || Ok(Some(book.add_entry("after").await?)));
    assert_eq!(entry.await?.node, "ada");
    watch.end()?;
    cluster.end().await
}
