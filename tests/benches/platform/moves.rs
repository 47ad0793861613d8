//! Measures how long a grain with nginx does not answer during a migration, for several sizes of its data,
//! and during a restart.

use anyhow::ensure;
use scrap_schema::api::OperationView;
use scrap_schema::operation::OperationState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::watcher::Watcher;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::writer::Writer;
use scrap_tests::platform::{Lab, SOON};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{median, plain};

const SIZES: [(&str, usize); 2] = [("10 MB", 10 << 20), ("500 MB", 500 << 20)];
/// Number of migrations and of restarts for each size.
const ROUNDS: usize = 9;

pub(crate) async fn migrate(lab: &Lab) -> anyhow::Result<()> {
    let site = WebSite::new("book", WebServer::Nginx, 40)?.prefer_node("ada");
    lab.apply(&site.manifest()).await?;
    wait_for(SOON, "grain book responds", async || site.front_page().await.map(Some)).await?;
    let mut written = 0;
    let mut first = 0;
    for (size_name, bytes) in SIZES {
        site.fill(bytes - written).await?;
        written = bytes;
        lab.wait_for_copies("book", 1).await?;
        let writer = Writer::start(&site, first);
        let watcher = Watcher::start(&site);
        let (mut reported, mut moving, mut restarting) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let to = json!({"to": lab.other_node(&lab.owner("book").await?)});
            let (moved, downtime) = interrupt(lab, &writer, &watcher, "migrate", &to).await?;
            reported.extend(moved.summary.downtime_ms.map(|ms| ms as f64));
            moving.push(downtime);
            restarting.push(interrupt(lab, &writer, &watcher, "restart", &json!({})).await?.1);
        }
        drop(watcher);
        let report = writer.end().await?;
        let lost = report.missing(&site.pages().await?);
        let (moving, restarting) = (median(moving), median(restarting));
        println!(
            "{size_name}: median downtime {moving:.0} ms (a request every 20 ms), {:.0} ms reported. \
             {} of {} acknowledged pages lost",
            median(reported),
            lost.len(),
            report.acknowledged.len()
        );
        println!(
            "   stop and start on the same node: {restarting:.0} ms, so the migration adds {:.0} ms",
            moving - restarting
        );
        let plain =
            plain::transfer_dataset(lab, u64::try_from(bytes)?).await?.as_secs_f64() * 1000.0;
        println!(
            "   plain `zfs unmount`, `snapshot`, `send | receive`, `mount` of the same amount of data: {plain:.0} ms"
        );
        first = report.acknowledged.last().map_or(0, |(page, _)| page + 100_000);
    }
    Ok(())
}

/// Runs an operation on the grain while the client writes. Returns it, and the milliseconds without an answer.
async fn interrupt(
    lab: &Lab,
    writer: &Writer,
    watcher: &Watcher,
    action: &str,
    body: &Value,
) -> anyhow::Result<(OperationView, f64)> {
    writer.wait_for_writes(50, SOON).await?;
    let began = Instant::now();
    let begun: OperationView = lab.api.post(&format!("/v1/grains/book/{action}"), body).await?;
    let ended = lab.api.wait_for_operation(begun.id, 10 * SOON).await?;
    ensure!(ended.state == OperationState::Succeeded, "{ended:#?}");
    writer.wait_for_writes(50, SOON).await?;
    Ok((ended, watcher.longest_pause(began).as_secs_f64() * 1000.0))
}
