//! Runs far more programs than there are processors beside the cluster. Consensus and leases must still get processor
//! time.

use std::process::Stdio;

use anyhow::Context as _;
use scrap_schema::timing::Timing;
use scrap_tests::cluster::grain::policy;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON};
use tokio::process::{Child, Command};

use crate::migrate::epochs;

/// Number of programs that never wait, and of programs that write and sync without a pause.
const BUSY: usize = 32;
const SYNCING: usize = 2;

/// Starts a program that is killed when its handle is dropped.
fn load(cluster: &LocalCluster, number: usize) -> anyhow::Result<Child> {
    let script = match number < BUSY {
        true => "while :; do :; done",
        false => "while :; do dd if=/dev/zero of=$0 bs=1M count=8 conv=fsync; done",
    };
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(cluster.root().join(format!("load-{number}")));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    Ok(command.kill_on_drop(true).spawn()?)
}

/// Returns how often a node has become the leader.
fn elections(cluster: &LocalCluster) -> usize {
    let logs = cluster.nodes.iter().map(scrap_tests::cluster::node::NodeUnderTest::read_log);
    logs.map(|log| log.matches("scrapd::leader: leading").count()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs priority"]
async fn overloaded_machine_changes_no_leader_and_ends_no_lease() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).default_timing()).await?;
    let book = cluster.create_guestbook("ada", 1).await?;
    let (watch, writer) = (cluster.watch(), Writer::start(&book));
    writer.wait_for_writes(5, SOON).await?;
    let before = elections(&cluster);
    let busy: Vec<Child> =
        (0..BUSY + SYNCING).map(|number| load(&cluster, number)).collect::<Result<_, _>>()?;
    // A node that has no majority for the duration of a lease stops its grains.
    let lease = std::time::Duration::from_millis(Timing::default().lease.ms());
    let began = std::time::Instant::now();
    let mut copies = 1;
    while began.elapsed() < lease + lease / 2 {
        copies = 3 - copies;
        let change = policy(copies).replace("name: test", "name: other");
        let committed = tokio::time::timeout(lease, cluster.api.apply(&change)).await;
        committed.context("the cluster acknowledged no change for the duration of a lease")??;
    }
    assert_eq!(elections(&cluster), before, "there was another election during the overload");
    drop(busy);
    writer.wait_for_writes(5, SOON).await?;
    let report = writer.end().await?;
    let entries = book.entries().await?;
    assert!(report.missing(&entries).is_empty(), "grain book has lost acknowledged entries");
    assert_eq!(epochs(&entries)?.len(), 1, "grain book was assigned again during the overload");
    let text: String = cluster
        .api
        .send(&scrap_tests::cluster::api::ApiRequest::get("/v1/events?limit=1000"))
        .await?
        .body;
    assert!(!text.contains("is unresponsive"), "a node was suspected during the overload: {text}");
    watch.end()?;
    cluster.end().await
}
