//! Measures the first screen of the dashboard in Chromium, and what open dashboards cost the leader that serves them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use scrap_schema::api::{LinkView, NodeView, OperationView};
use scrap_tests::cluster::grain::Guestbook;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::api;
use crate::figures::Samples;
use crate::idle::{QUIET_GRAINS, print_costs, start_quiet_grains};
use crate::moves::Moves;

const DASHBOARDS: usize = 10;
/// Whether the dashboards are open in successive blocks of moves. This order cancels out that moves take longer as the
/// guestbook grows.
const ORDER: [bool; 4] = [false, true, true, false];
/// A difference of 10 % needs many moves.
const REPEATS: usize = 4;
/// Interval in which the age of the leases is read.
const SAMPLE_EVERY: Duration = Duration::from_millis(170);

/// Real browsers run on other machines, so Chromium gets the last core, and the cluster all others. A low priority is
/// not enough: even a loop with the policy `SCHED_IDLE` more than doubles the downtime.
pub(crate) async fn dashboard() -> anyhow::Result<()> {
    let last = std::thread::available_parallelism()?.get() - 1;
    ensure!(last > 0, "this benchmark needs two cores");
    use_cores(last - 1).await?;
    println!("{QUIET_GRAINS} quiet grains and a guestbook");
    compare(false, last).await?;
    println!("with further grains that are stopped");
    compare(true, last).await?;
    use_cores(last).await
}

/// Limits this process and its future children to the cores from 0 to `last`.
async fn use_cores(last: usize) -> anyhow::Result<()> {
    let mut command = Command::new("taskset");
    command.args(["-a", "-p", "-c", &format!("0-{last}"), &std::process::id().to_string()]);
    ensure!(command.stdout(Stdio::null()).status().await?.success(), "taskset has failed");
    Ok(())
}

async fn compare(has_stopped_grains: bool, browser_core: usize) -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).default_timing()).await?;
    start_quiet_grains(&cluster).await?;
    let book = cluster.create_guestbook("ada", 1).await?;
    if has_stopped_grains {
        api::add_stopped_grains(&cluster).await?;
    }
    // The guestbook is checked and copied all the time.
    run_operation(&cluster, "stop").await?;
    println!("  no dashboard");
    print_costs(&cluster).await?;
    println!("  {DASHBOARDS} dashboards");
    let mut browser = Browser::start(&cluster, browser_core).await?;
    browser.show(DASHBOARDS).await?;
    print_costs(&cluster).await?;
    run_operation(&cluster, "start").await?;
    print_moves(&cluster, &book, &mut browser).await?;
    // `wait` closes the input, which ends the script.
    ensure!(browser.script.wait().await?.success(), "a dashboard has failed");
    cluster.end().await
}

/// Prints the times of moves, and of the leases meanwhile, without and with dashboards.
async fn print_moves(
    cluster: &LocalCluster,
    book: &Guestbook,
    browser: &mut Browser,
) -> anyhow::Result<()> {
    let [mut closed, mut open] = <[(Moves, Samples); 2]>::default();
    for is_open in ORDER.repeat(REPEATS) {
        browser.show(if is_open { DASHBOARDS } else { 0 }).await?;
        let (moves, ages) = if is_open { &mut open } else { &mut closed };
        tokio::select! {
            moved = moves.measure(cluster, book) => drop(moved?),
            failed = sample_leases(cluster, ages) => failed?,
        }
    }
    for (name, (moves, ages)) in [("without", &closed), ("with", &open)] {
        moves.print(name);
        println!("   {name}: time since the last renewal of a lease: {ages}");
    }
    let [without, with] = [closed, open].map(|(moves, _)| moves.measured_downtime.percentile(50));
    println!("   median downtime with dashboards: {:.2} ×", with.div_duration_f64(without));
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

/// The script `tests/bench.ts` of the dashboard.
struct Browser {
    script: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Browser {
    /// Starts the script, and prints what it has measured of the first screen.
    async fn start(cluster: &LocalCluster, core: usize) -> anyhow::Result<Self> {
        let link: LinkView =
            cluster.api.post("/v1/session/links", &json!({"role": "admin"})).await?;
        let mut command = Command::new("taskset");
        command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scrapd/ui"));
        command.args([
            "-c",
            &core.to_string(),
            "node",
            "--import",
            "tsx",
            "tests/bench.ts",
            &link.url,
        ]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut script = command.spawn().context("cannot start node")?;
        let mut output =
            BufReader::new(script.stdout.take().context("node has no output")?).lines();
        println!("   {}", output.next_line().await?.context("the first screen did not open")?);
        Ok(Self { script, output })
    }

    /// Opens or closes dashboards until this many are open.
    async fn show(&mut self, count: usize) -> anyhow::Result<()> {
        let input = self.script.stdin.as_mut().context("node has no input")?;
        input.write_all(format!("{count}\n").as_bytes()).await?;
        self.output.next_line().await?.map(drop).context("the dashboards did not open")
    }
}
