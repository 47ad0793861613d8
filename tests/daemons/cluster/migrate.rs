//! Tests of migrations while a client writes.

use std::collections::BTreeSet;

use anyhow::Context;
use scrap_schema::api::OperationView;
use scrap_schema::operation::OperationState;
use scrap_tests::cluster::grain::{GuestbookEntry, policy};
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, now, wait_for};
use serde_json::json;

/// Returns the epochs of the entries and their nodes. Returns an error if the entries of two epochs are mixed.
pub(crate) fn epochs(entries: &[GuestbookEntry]) -> anyhow::Result<Vec<(u64, String)>> {
    let mut epochs: Vec<(u64, String)> = Vec::new();
    for entry in entries {
        let owner = (entry.epoch.parse().context("the epoch is not a number")?, entry.node.clone());
        if epochs.last() != Some(&owner) {
            epochs.push(owner);
        }
    }
    let rising = epochs.windows(2).all(|pair| matches!(pair, [a, b] if a.0 < b.0));
    anyhow::ensure!(rising, "the entries do not have increasing epochs: {epochs:?}");
    Ok(epochs)
}

#[tokio::test]
async fn migration_loses_nothing_and_reports_its_downtime() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("ada", 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    for to in ["bob", "cy", "ada"] {
        writer.wait_for_writes(100, SOON).await?;
        let (before, began) = (writer.report().refusals.len(), now());
        let body = json!({"to": to});
        let operation: OperationView = cluster.api.post("/v1/grains/book/migrate", &body).await?;
        let moved = cluster.api.wait_for_operation(operation.id, SOON).await?;
        assert_eq!(moved.state, OperationState::Succeeded, "{moved:#?}");
        let whole = now().since(began).ms();
        writer.wait_for_writes(100, SOON).await?;
        let reported = moved.summary.downtime_ms.context("the operation reports no downtime")?;
        let refused = writer.report().refusals.into_iter().skip(before).max();
        let refused = u64::try_from(refused.context("no request was refused")?.as_millis())?;
        // Each of these times lies within the next one.
        assert!([refused, reported, whole].is_sorted(), "to {to}: {refused}, {reported}, {whole}");
    }
    let report = writer.end().await?;
    let entries = book.entries().await?;
    let lost = report.missing(&entries);
    assert!(lost.is_empty(), "grain book has lost acknowledged entries: {lost:?}");
    eprintln!("{} acknowledged writes, none lost", report.acknowledged.len());
    let owners: Vec<String> = epochs(&entries)?.into_iter().map(|(_, node)| node).collect();
    assert_eq!(owners, ["ada", "bob", "cy", "ada"]);
    watch.end()?;
    cluster.end().await
}

/// Returns the snapshots of a grain on the disk of a node.
fn snapshots_on_disk(
    cluster: &LocalCluster,
    node: &str,
    grain: &str,
) -> anyhow::Result<BTreeSet<String>> {
    let dataset = cluster.node(node)?.data().join("pool/grains").join(grain);
    let mut states = BTreeSet::new();
    for entry in std::fs::read_dir(dataset.join("snapshots"))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        states.extend(name.strip_suffix(".manifest").map(str::to_owned));
    }
    Ok(states)
}

#[tokio::test]
async fn copy_catches_up_after_being_offline_during_migration() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("ada", 2).await?;
    let retention = "  snapshots: {keep-last: 1, keep-hourly: 0, keep-daily: 0}\n";
    cluster.api.apply(&format!("{}{retention}", policy(2))).await?;
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;
    let snapshot: OperationView =
        cluster.api.post("/v1/grains/book/snapshots", &json!({"name": "v1"})).await?;
    assert_eq!(
        cluster.api.wait_for_operation(snapshot.id, SOON).await?.state,
        OperationState::Succeeded
    );
    let id = cluster.api.grain("book").await?.metadata.id.context("grain book has no id")?;
    let id = id.as_str();
    let until_then = snapshots_on_disk(&cluster, "ada", id)?;
    wait_for(SOON, "node cy has v1 and a newer snapshot", async || {
        let present = snapshots_on_disk(&cluster, "cy", id)?;
        let is_beyond = present.difference(&until_then).next().is_some();
        Ok((is_beyond && !present.is_disjoint(&until_then)).then_some(()))
    })
    .await?;

    cluster.node_mut("cy")?.kill9()?;
    let offline_state = snapshots_on_disk(&cluster, "cy", id)?;
    let operation: OperationView =
        cluster.api.post("/v1/grains/book/migrate", &json!({"to": "bob"})).await?;
    assert_eq!(
        cluster.api.wait_for_operation(operation.id, SOON).await?.state,
        OperationState::Succeeded
    );
    let before = snapshots_on_disk(&cluster, "bob", id)?;
    // The policy keeps one snapshot. Node bob cannot know at which one the copy ends, so it has to keep the older ones.
    wait_for(SOON, "node bob has more new snapshots than the policy keeps", async || {
        let present = snapshots_on_disk(&cluster, "bob", id)?;
        Ok((present.difference(&before).count() > 1).then_some(()))
    })
    .await?;

    cluster.node_mut("cy")?.start()?;
    writer.wait_for_writes(50, SOON).await?;
    let report = writer.end().await?;
    // Everything that was written in the meantime has to reach the copy.
    cluster.wait_for_copies("book", 2).await?;
    wait_for(SOON, "node cy has all snapshots of node bob", async || {
        let (bob, cy) =
            (snapshots_on_disk(&cluster, "bob", id)?, snapshots_on_disk(&cluster, "cy", id)?);
        Ok((bob.is_subset(&cy) && !cy.is_subset(&offline_state)).then_some(()))
    })
    .await?;
    assert!(report.missing(&book.entries().await?).is_empty());
    let orphans = cluster.api.orphans().await?;
    assert!(orphans.is_empty(), "{orphans:#?}");
    cluster.end().await
}
