//! Measures how long a grain does not answer during a migration, and after the failure of its node.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use scrap_schema::api::OperationView;
use scrap_schema::operation::OperationState;
use scrap_tests::cluster::grain::Guestbook;
use scrap_tests::cluster::writer::{Writer, WriterReport};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

use crate::figures::Samples;

/// Largest file that a guestbook accepts.
const FILE: usize = 8 << 20;
const FAILOVERS: usize = 3;

/// Writes files with this total size. Their content cannot be compressed.
async fn fill(book: &Guestbook, bytes: usize) -> anyhow::Result<()> {
    let http = scrap_wire::plain_client().build()?;
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    let mut left = bytes;
    let mut number = 0;
    while left > 0 {
        let size = left.min(FILE);
        let mut body = Vec::with_capacity(size + 8);
        while body.len() < size {
            seed ^= seed << 13;
            seed ^= seed >> 7;
            seed ^= seed << 17;
            body.extend(seed.to_le_bytes());
        }
        body.truncate(size);
        let url = format!("http://127.0.0.1:{}/file-{number}.bin", book.port);
        http.put(url).body(body).send().await?.error_for_status()?;
        left -= size;
        number += 1;
    }
    Ok(())
}

pub(crate) async fn migrate() -> anyhow::Result<()> {
    for (size_name, bytes) in [("10 KB", 10 << 10), ("100 MB", 100 << 20)] {
        let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).default_timing()).await?;
        let book = cluster.create_guestbook("ada", 1).await?;
        fill(&book, bytes).await?;
        let mut moves = Moves::default();
        let report = moves.measure(&cluster, &book).await?;
        moves.print(size_name);
        let lost = report.missing(&book.entries().await?).len();
        println!(
            "   {size_name}: lost acknowledged writes: {lost} of {}",
            report.acknowledged.len()
        );
        cluster.end().await?;
    }
    Ok(())
}

/// The times of migrations.
#[derive(Default)]
pub(crate) struct Moves {
    reported_downtime: Samples,
    pub(crate) measured_downtime: Samples,
    total_time: Samples,
}

impl Moves {
    /// Moves a guestbook from node `ada` around the cluster twice, while a client writes.
    pub(crate) async fn measure(
        &mut self,
        cluster: &LocalCluster,
        book: &Guestbook,
    ) -> anyhow::Result<WriterReport> {
        let writer = Writer::start(book);
        for to in ["bob", "cy", "ada"].repeat(2) {
            writer.wait_for_writes(50, SOON).await?;
            let before = writer.report().outages.len();
            let began = Instant::now();
            let body = json!({"to": to});
            let operation: OperationView =
                cluster.api.post("/v1/grains/book/migrate", &body).await?;
            let ended = cluster.api.wait_for_operation(operation.id, 5 * SOON).await?;
            self.total_time.add(began.elapsed());
            ensure!(ended.state == OperationState::Succeeded, "{ended:#?}");
            writer.wait_for_writes(50, SOON).await?;
            let reported =
                ended.summary.downtime_ms.context("the operation reports no downtime")?;
            self.reported_downtime.add(Duration::from_millis(reported));
            let report = writer.report();
            let outages = report.outages.get(before..).unwrap_or_default();
            self.measured_downtime.add(outages.iter().max().copied().unwrap_or_default());
        }
        writer.end().await
    }

    pub(crate) fn print(&self, name: &str) {
        println!("   {name}: reported downtime:       {}", self.reported_downtime);
        println!("   {name}: measured downtime:       {}", self.measured_downtime);
        println!("   {name}: whole migration:         {}", self.total_time);
    }
}

pub(crate) async fn failover() -> anyhow::Result<()> {
    let mut samples = Samples::default();
    for _ in 0..FAILOVERS {
        let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).default_timing()).await?;
        let book = cluster.create_guestbook("bob", 2).await?;
        let entry = book.add_entry("before").await?;
        cluster.node_mut("bob")?.kill9_with_grains()?;
        let began = Instant::now();
        wait_for(2 * SOON, "grain book responds on another node", async || {
            Ok((book.add_entry("after").await?.node != entry.node).then_some(()))
        })
        .await?;
        samples.add(began.elapsed());
        cluster.end().await?;
    }
    println!(
        "   power of the owner cut → the grain responds on another node (default timing): {samples}"
    );
    Ok(())
}
