//! Kills daemons again and again while clients change policies. No acknowledged change may be lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use scrap_schema::api::PolicyView;
use scrap_tests::cluster::api::{ApiRequest, ClusterApi};
use scrap_tests::cluster::node::NodeUnderTest;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};

/// Environment variable with the number of kills. `make soak` sets it to 100.
const VARIABLE: &str = "SCRAP_KILL_ROUNDS";

#[tokio::test]
async fn no_acknowledged_write_is_lost_however_often_daemons_are_killed() -> anyhow::Result<()> {
    let rounds = std::env::var(VARIABLE).ok().map(|text| text.parse()).transpose()?.unwrap_or(20);
    let mut cluster =
        LocalCluster::start(LocalClusterSpec { log_filter: "info", ..LocalClusterSpec::new(3) })
            .await?;
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..3)
        .map(|writer| tokio::spawn(write(cluster.api.clone(), writer, stop.clone())))
        .collect();
    for round in 0..rounds {
        let number = victim(round);
        let node = cluster.nodes.get_mut(number).context("no such node")?;
        node.kill9()?;
        node.start()?;
        // Sometimes the next daemon is killed while this one is still starting.
        if round % 4 != 3 {
            let server =
                cluster.nodes.get(number).map(NodeUnderTest::server).context("no such node")?;
            cluster.api.wait_until_ready(&server).await?;
        }
        cluster.wait_for_all_nodes().await?;
    }
    stop.store(true, Ordering::Relaxed);
    let mut acknowledged = 0;
    for (number, writer) in writers.into_iter().enumerate() {
        let last = writer.await??;
        acknowledged += last;
        let policy: PolicyView = cluster.api.get(&format!("/v1/policies/soak-{number}")).await?;
        let stored = policy.spec.snapshots.keep_last;
        // A change without an answer can have been applied: there may be one more than acknowledged, never fewer.
        assert!(
            stored == last || stored == last + 1,
            "policy soak-{number} is at {stored}, but {last} was acknowledged"
        );
    }
    eprintln!("{rounds} kills, {acknowledged} acknowledged writes");
    assert!(acknowledged > 0);
    cluster.end().await
}

/// Returns the node to kill. The sequence looks random but is always the same.
fn victim(round: u32) -> usize {
    let hash = u64::from(round).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
    usize::try_from(hash % 3).unwrap_or_default()
}

/// Increments a number in a policy. Returns the last acknowledged number.
async fn write(api: ClusterApi, writer: usize, stop: Arc<AtomicBool>) -> anyhow::Result<u32> {
    let mut last = 0;
    while !stop.load(Ordering::Relaxed) && last < 9_999 {
        let next = last + 1;
        let manifest = format!(
            "apiVersion: scrap/v1\nkind: Policy\nmetadata: {{name: soak-{writer}}}\nspec:\n  \
             snapshots: {{keep-last: {next}}}\n"
        );
        let response = api.send(&ApiRequest::apply(&manifest)).await?;
        anyhow::ensure!(response.status == 200, "{response:?}");
        last = next;
    }
    Ok(last)
}
