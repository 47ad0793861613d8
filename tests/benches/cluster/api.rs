//! Measures the API: durable writes compared with the disk, lists, and the time without writes after the leader has
//! failed.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use reqwest::Method;
use scrap_schema::api::GrainView;
use scrap_tests::cluster::api::{ApiRequest, ClusterApi};
use scrap_tests::cluster::grain::{policy, stopped_grain};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

use crate::figures::Samples;

const CLIENTS: usize = 16;
const WRITING: Duration = Duration::from_secs(10);
const RAW: Duration = Duration::from_secs(3);
const GRAINS: usize = 1000;
const LISTS: usize = 300;
const LEADERS: usize = 5;

fn spec() -> LocalClusterSpec {
    LocalClusterSpec::new(3).default_timing()
}

/// Changes a policy, whatever its old value is.
async fn write(api: &ClusterApi, server: &str, client: usize, number: u32) -> anyhow::Result<()> {
    let keep = json!({"keep-last": number % 9_999 + 1});
    let body = json!({
        "apiVersion": "scrap/v1", "kind": "Policy",
        "metadata": {"name": format!("bench-{client}")}, "spec": {"snapshots": keep},
    });
    let path = format!("/v1/policies/bench-{client}?force=true");
    let response = api.send_to(server, &ApiRequest::new(Method::PUT, path).json(&body)).await?;
    ensure!(response.status < 300, "{response:?}");
    Ok(())
}

/// Changes a policy repeatedly for a fixed time. Returns the duration of each change.
async fn write_for(api: ClusterApi, server: String, client: usize) -> anyhow::Result<Samples> {
    let mut samples = Samples::default();
    let end = Instant::now() + WRITING;
    for number in 0.. {
        let began = Instant::now();
        if began > end {
            break;
        }
        write(&api, &server, client, number).await?;
        samples.add(began.elapsed());
    }
    Ok(samples)
}

/// Returns how many small records per second can be synced to the disk of this folder, one after another.
fn syncs_per_second(folder: &Path) -> anyhow::Result<f64> {
    let mut file = File::create(folder.join("raw"))?;
    let began = Instant::now();
    let mut count = 0_u32;
    while began.elapsed() < RAW {
        file.write_all(&[7; 512])?;
        file.sync_data()?;
        count += 1;
    }
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

pub(crate) async fn writes() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(spec()).await?;
    let raw = syncs_per_second(cluster.root())?;
    println!("   raw fdatasync on the same disk: {raw:.0} /s");
    let leader = cluster.leader().await?;
    let follower = cluster
        .nodes
        .iter()
        .find(|node| node.name != leader)
        .context("the cluster has no follower")?;
    let servers =
        [("the leader", cluster.node(&leader)?.server()), ("a follower", follower.server())];
    for (target, server) in servers {
        for clients in [1, CLIENTS] {
            let tasks: Vec<_> = (0..clients)
                .map(|client| tokio::spawn(write_for(cluster.api.clone(), server.clone(), client)))
                .collect();
            let mut all = Samples::default();
            for task in tasks {
                all.join(task.await??);
            }
            let rate = all.len() as f64 / WRITING.as_secs_f64();
            println!(
                "   {clients:2} clients at {target}: {rate:.0} durable writes/s, {:.2} × raw; {all}",
                rate / raw
            );
        }
    }
    cluster.end().await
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
                if write(&cluster.api, server, 0, number).await.is_ok() {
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
