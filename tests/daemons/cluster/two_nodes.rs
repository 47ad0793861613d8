//! With two nodes, the failure of a node looks like a failure of the network. So no grain fails over and no grain
//! stops.

use scrap_schema::api::{DryRun, NodeState, NodeView};
use scrap_schema::unit::Span;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, now, wait_for};
use serde_json::json;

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

#[tokio::test]
async fn node_without_a_vote_runs_its_grains_when_the_voter_is_confirmed_off() -> anyhow::Result<()>
{
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    let book = cluster.create_guestbook("bob", 1).await?;
    cluster.wait_for_copies("book", 1).await?;
    cluster.node_mut("ada")?.kill9_with_grains()?;
    cluster.node_mut("bob")?.kill9_with_grains()?;
    cluster.node_mut("bob")?.start()?;
    let bob = cluster.node("bob")?.server();
    let confirm = |body| ApiRequest::post("/v1/nodes/ada/confirm-off", &body);
    let plan: DryRun = wait_for(SOON, "node bob offers to start its grains", async || {
        cluster.api.send_to(&bob, &confirm(json!({"dryRun": true}))).await?.json().map(Some)
    })
    .await?;
    assert!(plan.steps[0].starts_with("start grain book on node bob"), "{plan:?}");
    assert!(cluster.node("bob")?.grain_processes().is_empty());

    let _: NodeView = cluster.api.send_to(&bob, &confirm(json!({}))).await?.json()?;
    wait_for(SOON, "grain book responds", async || Ok(Some(book.add_entry("alone").await?)))
        .await?;
    let before = cluster.node("bob")?.grain_processes();
    cluster.node_mut("ada")?.start()?;
    cluster.wait_for_all_nodes().await?;
    cluster.wait_for_copies("book", 1).await?;
    assert_eq!(cluster.node("bob")?.grain_processes(), before);
    assert!(cluster.api.orphans().await?.is_empty());
    cluster.end().await
}

#[tokio::test]
async fn restart_of_the_only_voter_ends_a_confirmation() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    cluster.node_mut("bob")?.kill9_with_grains()?;
    cluster.wait_for_node_state("bob", NodeState::Fenced).await?;
    let (path, body) = ("/v1/nodes/bob/confirm-off", json!({"by": "kim"}));
    let node: NodeView = cluster.api.post(path, &body).await?;
    assert!(node.status.off.is_some(), "{node:?}");

    cluster.node_mut("ada")?.kill9_with_grains()?;
    cluster.node_mut("ada")?.start()?;
    wait_for(SOON, "node bob no longer counts as off", async || {
        Ok(cluster.api.node("bob").await?.status.off.is_none().then_some(()))
    })
    .await?;
    let node: NodeView = cluster.api.post(path, &body).await?;
    assert!(node.status.off.is_some(), "{node:?}");
    cluster.end().await
}
