//! A grain with Debian, nginx and 256 MiB of data is migrated, disconnected and loses its power, while a client writes
//! to it all the time.

use anyhow::Context;
use scrap_schema::api::{GrainState, OperationView};
use scrap_schema::operation::OperationState;
use scrap_schema::time::Timestamp;
use scrap_tests::cluster::{now, wait_for};
use scrap_tests::platform::single_instance_check::SingleInstanceCheck;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::writer::{Writer, WriterReport};
use scrap_tests::platform::{Lab, LabSpec, SOON};
use serde_json::json;

use crate::{launch, start_prepared_lab};

/// Size of the grain's data in bytes.
const DATA: usize = 256 << 20;

#[tokio::test]
#[ignore = "needs lab"]
async fn debian_grain_keeps_its_address_and_pages() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--size", "16G");
    let lab = start_prepared_lab(spec, WebServer::Nginx, 2).await?;
    let site = WebSite::new("book", WebServer::Nginx, 40)?.prefer_node("ada");
    launch(&lab, &site, 2).await?;
    assert_eq!(site.front_page_within(SOON).await?, "a grain of Debian\n");
    let services = lab.ctl(&["services", "book"]).await?;
    assert!(services.contains("nginx") && services.contains("active"), "{services}");
    site.fill(DATA).await.context("cannot write the data of grain book")?;
    lab.wait_for_copies("book", 2).await?;
    let watch = SingleInstanceCheck::start(&lab.name);

    let first = migrate_repeatedly(&lab, &site).await?;
    let second = disconnect_owner(&lab, &site, first).await?;
    power_cut(&lab, &site, second).await?;
    clone_runs(&lab).await?;

    eprintln!("running grains found {} times, never on two nodes at once", watch.end()?);
    lab.end().await
}

/// Migrates the grain while a client writes. No acknowledged page may be lost. Returns the number of the next page.
async fn migrate_repeatedly(lab: &Lab, site: &WebSite) -> anyhow::Result<u64> {
    let writer = Writer::start(site, 0);
    for to in ["ben", "cleo", "ada"] {
        writer.wait_for_writes(50, SOON).await?;
        let before = writer.report().outages.len();
        let operation: OperationView =
            lab.api.post("/v1/grains/book/migrate", &json!({"to": to})).await?;
        let moved = lab.api.wait_for_operation(operation.id, 5 * SOON).await?;
        assert_eq!(moved.state, OperationState::Succeeded, "{moved:#?}");
        writer.wait_for_writes(50, SOON).await?;
        assert_eq!(lab.owner("book").await?, to);
        let report = writer.report();
        let measured = report.outages.get(before..).unwrap_or_default().iter().max();
        eprintln!(
            "migration to {to}: reported downtime {:?} ms, measured {measured:?}",
            moved.summary.downtime_ms
        );
    }
    let report = writer.end().await?;
    check_nothing_lost(site, &report).await?;
    Ok(next_page(&report))
}

/// Disconnects the owner. Another node takes over with the same address, and the diverged data of the old owner is
/// preserved.
async fn disconnect_owner(lab: &Lab, site: &WebSite, first: u64) -> anyhow::Result<u64> {
    let owner = lab.owner("book").await?;
    let writer = Writer::start(site, first);
    writer.wait_for_writes(50, SOON).await?;
    lab.run_command(&["cut", &owner]).await?;
    let cut_at = now();
    writer.wait_for_failure(SOON).await?;
    wait_for_failover(lab, &owner).await?;
    writer.wait_for_writes(50, SOON).await?;
    let report = writer.end().await?;
    eprintln!("network cut: downtime {:?}", report.longest_outage());
    let reported = check_reported_loss(lab, site, &report, cut_at).await?;

    lab.run_command(&["join", &owner]).await?;
    check_orphan(lab, site, &owner, &report, &reported).await?;
    Ok(next_page(&report))
}

/// Cuts the power of the owner and switches it on again.
async fn power_cut(lab: &Lab, site: &WebSite, first: u64) -> anyhow::Result<()> {
    let owner = lab.owner("book").await?;
    let writer = Writer::start(site, first);
    writer.wait_for_writes(50, SOON).await?;
    lab.run_command(&["kill", &owner]).await?;
    let cut_at = now();
    wait_for_failover(lab, &owner).await?;
    writer.wait_for_writes(50, SOON).await?;
    let report = writer.end().await?;
    eprintln!("power cut: downtime {:?}", report.longest_outage());
    check_reported_loss(lab, site, &report, cut_at).await?;

    lab.run_command(&["start", &owner]).await?;
    lab.is_online(&owner).await?;
    let before = site.pages().await?;
    lab.wait_for_copies("book", 2).await?;
    assert!(
        site.pages().await?.is_superset(&before),
        "the returning node has overwritten pages of grain book"
    );
    Ok(())
}

/// Clones the grain. The clone has user ids and an address of its own, and runs.
async fn clone_runs(lab: &Lab) -> anyhow::Result<()> {
    lab.ctl(&["clone", "book", "twin", "--start"]).await?;
    let twin = lab
        .wait_for_grain("twin", "runs", |grain| grain.status.state == GrainState::Running)
        .await?;
    let site = lab.api.grain("book").await?;
    assert_ne!(twin.status.address, site.status.address);
    Ok(())
}

/// Waits until grain book runs on another node than the former one.
async fn wait_for_failover(lab: &Lab, from: &str) -> anyhow::Result<()> {
    lab.wait_for_grain("book", "runs on another node", |grain| {
        let node = grain.status.node.as_ref().map(|node| node.as_str());
        grain.status.state == GrainState::Running && node.is_some_and(|node| node != from)
    })
    .await
    .map(drop)
}

/// Checks that every lost page is within the reported window. Returns the lost pages.
async fn check_reported_loss(
    lab: &Lab,
    site: &WebSite,
    report: &WriterReport,
    cut_at: Timestamp,
) -> anyhow::Result<Vec<u64>> {
    let lost = report.missing(&site.pages().await?);
    let grain = lab.api.grain("book").await?;
    let failover = grain.status.last_failover.context("grain book reports no failover")?;
    let loss = failover.loss.context("the failover reports no loss")?;
    eprintln!(
        "reported loss: {} ms. {} of {} acknowledged pages lost",
        loss.window_ms,
        lost.len(),
        report.acknowledged.len()
    );
    for (page, at) in &lost {
        let is_reported = loss.from <= *at && *at <= loss.until.max(cut_at);
        assert!(
            is_reported,
            "lost page {page} was acknowledged at {at}, outside the reported loss {loss:?}"
        );
    }
    Ok(lost.into_iter().map(|(page, _)| page).collect())
}

/// Checks that the diverged data of the old owner is an orphan, which can be read and contains all lost pages.
async fn check_orphan(
    lab: &Lab,
    site: &WebSite,
    node: &str,
    report: &WriterReport,
    lost: &[u64],
) -> anyhow::Result<()> {
    let pages = site.pages().await?;
    lab.is_online(node).await?;
    let orphan = wait_for(SOON, "an orphan is listed", async || {
        Ok(lab.api.orphans().await?.into_iter().find(|orphan| orphan.node.as_str() == node))
    })
    .await?;
    let diff = lab.ctl(&["orphan", "diff", &orphan.id]).await?;
    for page in lost {
        assert!(
            diff.contains(&format!("{page:08}")),
            "lost page {page} is not in the diff of the orphan:\n{diff}"
        );
    }
    // The orphan is mounted on its own node, so an operator reads it there.
    let mounted =
        lab.exec(node, &["scrapctl", "orphan", "mount", &orphan.id]).await?.into_stdout()?;
    let path = mounted.trim().strip_prefix(&format!("{node}:"));
    let path = path.with_context(|| format!("no path in the output: {mounted}"))?;
    let files = lab.sh(node, &format!("find '{path}' -name '0*' -path '*/book/*'")).await?;
    for page in lost {
        assert!(
            files.contains(&format!("{page:08}")),
            "lost page {page} is not in the mounted orphan {path}"
        );
    }
    let written = lab.sh(node, &format!("! touch '{path}/x' 2>/dev/null && echo refused")).await?;
    assert_eq!(written, "refused\n", "the mounted orphan is writable");
    lab.wait_for_copies("book", 2).await?;
    let pages_after = site.pages().await?;
    assert!(
        pages_after.is_superset(&pages),
        "the returning node has overwritten pages of grain book"
    );
    assert!(
        report.missing(&pages_after).len() <= lost.len(),
        "grain book has lost more pages after the return of its old owner"
    );
    Ok(())
}

/// Checks that the web site contains every acknowledged page.
async fn check_nothing_lost(site: &WebSite, report: &WriterReport) -> anyhow::Result<()> {
    let lost = report.missing(&site.pages().await?);
    assert!(lost.is_empty(), "grain book has lost acknowledged entries: {lost:?}");
    eprintln!("{} acknowledged pages, none lost", report.acknowledged.len());
    Ok(())
}

/// Returns a number that is higher than that of any page of this writer, including unacknowledged ones.
fn next_page(report: &WriterReport) -> u64 {
    report.acknowledged.last().map_or(0, |(page, _)| page + 100_000)
}
