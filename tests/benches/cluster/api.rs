//! Measures the API: lists, and the time without writes after the leader has failed.

use std::time::Instant;

use anyhow::Context;
use scrap_schema::api::GrainView;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{policy, stopped_grain};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

use crate::figures::Samples;
use crate::idle::resident_mib;
use crate::writes::write;

const GRAINS: usize = 1000;
const LISTS: usize = 300;
const LEADERS: usize = 5;

fn spec() -> LocalClusterSpec {
    LocalClusterSpec::new(3).default_timing()
}

pub(crate) async fn add_stopped_grains(cluster: &LocalCluster) -> anyhow::Result<()> {
    cluster.api.apply(&policy(0)).await?;
    let stopped = |number: usize| stopped_grain(&format!("grain-{number:04}"), "test");
    let began = Instant::now();
    for hundred in 0..GRAINS / 100 {
        let grains = (hundred * 100..hundred * 100 + 100).map(stopped);
        cluster.api.apply(&grains.collect::<Vec<_>>().join("---\n")).await?;
    }
    println!("   {GRAINS} grains applied in {:.1} s", began.elapsed().as_secs_f64());
    wait_for(5 * SOON, "every grain is placed", async || {
        let grains: Vec<GrainView> = cluster.api.get("/v1/grains").await?;
        let placed = grains.iter().filter(|grain| grain.status.node.is_some()).count();
        Ok((placed == grains.len()).then_some(()))
    })
    .await?;
    println!("   all placed after {:.1} s", began.elapsed().as_secs_f64());
    Ok(())
}

pub(crate) async fn list() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(spec()).await?;
    add_stopped_grains(&cluster).await?;
    let leader = cluster.leader().await?;
    for node in &cluster.nodes {
        let mut samples = Samples::default();
        let mut bytes = 0;
        for _ in 0..LISTS {
            let began = Instant::now();
            let response =
                cluster.api.send_to(&node.server(), &ApiRequest::get("/v1/grains")).await?;
            samples.add(began.elapsed());
            bytes = response.body.len();
        }
        let role = if node.name == leader { "leader" } else { "follower" };
        println!("   list of {GRAINS} ({} KiB) from the {role}: {samples}", bytes / 1024);
        let process = node.process().context("the daemon has ended")?;
        println!("      {:.1} MiB resident afterwards", resident_mib(process)?);
    }
    cluster.end().await
}

pub(crate) async fn leader() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(spec()).await?;
    let mut samples = Samples::default();
    for number in 0..LEADERS {
        let leader = cluster.leader().await?;
        let others: Vec<String> = cluster
            .nodes
            .iter()
            .filter(|node| node.name != leader)
            .map(scrap_tests::cluster::node::NodeUnderTest::server)
            .collect();
        cluster.node_mut(&leader)?.kill9()?;
        let began = Instant::now();
        wait_for(SOON, "the cluster acknowledges a write again", async || {
            for server in &others {
                let number = u32::try_from(number)?;
                if write(&cluster.api, server, "bench", number).await.is_ok() {
                    return Ok(Some(()));
                }
            }
            Ok(None)
        })
        .await?;
        samples.add(began.elapsed());
        cluster.node_mut(&leader)?.start()?;
        cluster.api.wait_until_ready(&cluster.node(&leader)?.server()).await?;
        cluster.wait_for_all_nodes().await?;
    }
    println!("   leader killed → next acknowledged write (default timing): {samples}");
    cluster.end().await
}
