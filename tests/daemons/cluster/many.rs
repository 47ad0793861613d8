//! Tests a cluster with many grains.

use std::time::Instant;

use scrap_schema::api::{GrainState, GrainView};
use scrap_tests::cluster::grain::{idle_grain, policy, stopped_grain};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

#[tokio::test]
async fn two_hundred_grains_are_the_same_on_every_node() -> anyhow::Result<()> {
    const GRAINS: usize = 200;
    let cluster =
        LocalCluster::start(LocalClusterSpec { log_filter: "info", ..LocalClusterSpec::new(3) })
            .await?;
    cluster.api.apply(&policy(1)).await?;
    // Only a quarter of the grains runs, because each needs a process and a keeper.
    let grains = (0..GRAINS).map(|number| {
        let manifest = if number % 4 == 0 { idle_grain } else { stopped_grain };
        manifest(&format!("idle-{number:03}"), "test")
    });
    let began = Instant::now();
    cluster.api.apply(&grains.collect::<Vec<_>>().join("---\n")).await?;
    eprintln!("applied after {:?}", began.elapsed());
    wait_for(2 * SOON, "every grain is placed, and runs if it should", async || {
        let grains: Vec<GrainView> = cluster.api.get("/v1/grains").await?;
        let ready = grains.iter().filter(|grain| {
            let state = grain.status.state;
            let expected = if grain.spec.program().running {
                GrainState::Running
            } else {
                GrainState::Stopped
            };
            state == expected && grain.status.node.is_some()
        });
        Ok((ready.count() == GRAINS).then_some(()))
    })
    .await?;
    eprintln!("all placed after {:?}", began.elapsed());
    let began = Instant::now();
    let list: Vec<GrainView> = cluster.api.get("/v1/grains").await?;
    eprintln!("{} grains listed in {:?}", list.len(), began.elapsed());
    assert_eq!(list.len(), GRAINS);
    let owners: std::collections::BTreeSet<_> =
        list.iter().filter_map(|grain| grain.status.node.clone()).collect();
    assert_eq!(owners.len(), 3, "the grains are not distributed over all nodes");
    cluster.wait_for_same_state().await?;
    cluster.end().await
}
