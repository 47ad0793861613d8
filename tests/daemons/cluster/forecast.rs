//! Tests `forecast` and `rebalance` around a real failover.

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use scrap_schema::api::{ForecastView, GrainState};
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};
use tokio::process::Command;

async fn ctl(cluster: &LocalCluster, line: &str) -> anyhow::Result<String> {
    let mut command = Command::new(program("scrapctl")?);
    let server = format!("unix:{}", cluster.node("bob")?.server());
    command.env("SCRAP_SERVER", server).env("HOME", cluster.root());
    let output = command.args(line.split(' ')).stdin(Stdio::null()).output().await?;
    ensure!(output.status.success(), "scrapctl {line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test]
async fn grain_fails_over_as_forecast_and_returns_with_rebalance() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    cluster.create_guestbook("ada", 1).await?;
    let start = wait_for(SOON, "the forecast has a start", async || {
        let view: ForecastView = serde_json::from_str(&ctl(&cluster, "forecast -o json").await?)?;
        let worst = view.failures.first().and_then(|failure| failure.grains.first());
        Ok(worst.and_then(|grain| grain.start.clone()))
    })
    .await?;
    for (query, status) in [("node=zoe", 404), ("zone=attic", 404), ("node=ada&zone=attic", 400)] {
        let response = cluster.api.send(&ApiRequest::get(format!("/v1/forecast?{query}"))).await?;
        assert_eq!(response.status, status, "{query}: {}", response.body);
    }

    cluster.node_mut("ada")?.kill9_with_grains()?;
    let grain = cluster.wait_for_grain("book", "has failed over", |grain| {
        grain.status.state == GrainState::Running && grain.status.last_failover.is_some()
    });
    let failover = grain.await?.status.last_failover.context("no failover")?;
    assert_eq!(failover.to, start.node);
    // On a busy machine, copies fall behind. `tests/simulation/forecast.rs` compares the losses in simulated time.
    assert_eq!(ctl(&cluster, "rebalance").await?, "no move is suggested\n", "ada is down");

    cluster.node_mut("ada")?.start()?;
    cluster.wait_for_all_nodes().await?;
    let plan = ctl(&cluster, "rebalance --dry-run").await?;
    assert!(plan.contains("it prefers node ada"), "{plan}");
    assert_eq!(cluster.api.grain("book").await?.status.node, Some(start.node));
    ctl(&cluster, "rebalance").await?;
    assert_eq!(cluster.api.grain("book").await?.status.node, Some("ada".parse()?));
    assert_eq!(ctl(&cluster, "rebalance").await?, "no move is suggested\n");
    cluster.end().await
}
