//! Measures the first screen of the dashboard in Chromium, and what open dashboards cost the leader that serves them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use scrap_schema::api::{LinkView, NodeView, OperationView};
use scrap_tests::cluster::grain::Guestbook;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::figures::Samples;
use crate::idle::{QUIET_GRAINS, print_costs, start_quiet_grains};
use crate::{api, moves};

const DASHBOARDS: usize = 10;
/// A difference of 10 % needs many moves.
const ROUNDS: usize = 10;
/// Interval in which the age of the leases is read.
const SAMPLE_EVERY: Duration = Duration::from_millis(170);

pub(crate) async fn dashboard() -> anyhow::Result<()> {
    println!("{QUIET_GRAINS} quiet grains and a guestbook");
    compare(false).await?;
    println!("with further grains that are stopped");
    compare(true).await
}

/// Each measurement has a cluster of its own, because moves take longer as the guestbook grows.
async fn compare(has_stopped_grains: bool) -> anyhow::Result<()> {
    for dashboards in [0, DASHBOARDS] {
        println!("  {dashboards} dashboards");
        let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).default_timing()).await?;
        start_quiet_grains(&cluster).await?;
        let book = cluster.create_guestbook("ada", 1).await?;
        if has_stopped_grains {
            api::add_stopped_grains(&cluster).await?;
        }
        let browser = if dashboards > 0 { Some(open_dashboards(&cluster).await?) } else { None };
        print_load(&cluster, &book).await?;
        if let Some(mut browser) = browser {
            // `wait` closes the input, which ends the script.
            ensure!(browser.wait().await?.success(), "a dashboard has failed");
        }
        cluster.end().await?;
    }
    Ok(())
}

/// Prints the costs of the daemons at rest, and the times of moves and of the leases meanwhile.
async fn print_load(cluster: &LocalCluster, book: &Guestbook) -> anyhow::Result<()> {
    // The guestbook is checked and copied all the time.
    run_operation(cluster, "stop").await?;
    print_costs(cluster).await?;
    run_operation(cluster, "start").await?;
    let mut ages = Samples::default();
    tokio::select! {
        moved = moves::print_migrations(cluster, book, "moves", ROUNDS) => moved?,
        failed = sample_leases(cluster, &mut ages) => failed?,
    }
    println!("   time since the last renewal of a lease: {ages}");
    Ok(())
}

async fn run_operation(cluster: &LocalCluster, verb: &str) -> anyhow::Result<()> {
    let begun: OperationView =
        cluster.api.post(&format!("/v1/grains/book/{verb}"), &json!({})).await?;
    cluster.api.wait_for_operation(begun.id, SOON).await.map(drop)
}

async fn sample_leases(cluster: &LocalCluster, ages: &mut Samples) -> anyhow::Result<()> {
    loop {
        let nodes: Vec<NodeView> = cluster.api.get("/v1/nodes").await?;
        for age in nodes.iter().filter_map(|node| node.status.silent_ms) {
            ages.add(Duration::from_millis(age));
        }
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}

/// Runs the script that measures the first screen, until its dashboards are open.
async fn open_dashboards(cluster: &LocalCluster) -> anyhow::Result<Child> {
    let link: LinkView = cluster.api.post("/v1/session/links", &json!({"role": "admin"})).await?;
    // Real browsers run on other machines.
    let mut command = Command::new("nice");
    command.args(["-n", "19", "node"]);
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scrapd/ui"));
    command.args(["--import", "tsx", "tests/bench.ts", &link.url, &DASHBOARDS.to_string()]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().context("cannot start node")?;
    let output = child.stdout.take().context("node has no output")?;
    let line = BufReader::new(output).lines().next_line().await?;
    println!("   {}", line.context("the dashboards did not open")?);
    Ok(child)
}
