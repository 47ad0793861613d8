//! Tests of failovers after the owner of a grain has lost its power, and of a full disk.

use std::path::Path;
use std::process::Command;

use anyhow::Context;
use scrap_host::storage::datasets::{DatasetOptions, DatasetRole, Datasets};
use scrap_host::storage::dir::DirDatasets;
use scrap_schema::api::{GrainState, NodeState, OperationView, OrphanView};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::operation::OperationState;
use scrap_schema::unit::Span;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{Guestbook, GuestbookEntry, entries_in, idle_grain, policy};
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, now, wait_for};
use serde_json::json;

use crate::migrate::epochs;

/// The state on its disk still names it as the owner.
#[tokio::test]
async fn old_owner_sends_its_first_request_to_the_new_one() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    cluster.create_guestbook("bob", 2).await?;
    cluster.node_mut("bob")?.kill9_with_grains()?;
    cluster
        .wait_for_grain("book", "has failed over", |grain| {
            grain.status.last_failover.is_some() && grain.status.state == GrainState::Running
        })
        .await?;

    cluster.node_mut("bob")?.start()?;
    let server = cluster.node("bob")?.server();
    let exec = ApiRequest::post("/v1/grains/book/exec", &json!({"command": ["echo", "reached"]}));
    let first = wait_for(SOON, "node bob answers", async || {
        cluster.api.send_to(&server, &exec).await.map(Some)
    })
    .await?;
    assert!(first.status == 200 && first.body.contains("reached"), "{first:?}");
    cluster.end().await
}

#[tokio::test]
async fn failover_loses_no_more_than_reported_and_preserves_diverged_data() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(300, SOON).await?;
    // The second of these writes begins after the last snapshot, so the data diverge.
    cluster.node_mut("bob")?.kill9()?;
    writer.wait_for_writes(2, SOON).await?;

    let cut_at = now();
    cluster.node_mut("bob")?.kill9_with_grains()?;
    let last = writer.report();
    let grain = cluster
        .wait_for_grain("book", "has failed over", |grain| {
            grain.status.last_failover.is_some() && grain.status.state == GrainState::Running
        })
        .await?;
    writer.wait_for_writes(50, SOON).await?;
    let report = writer.end().await?;
    eprintln!("measured outage: {:?}", report.longest_outage());
    let entries = book.entries().await?;
    epochs(&entries)?;
    assert_ne!(entries.last().map(|entry| entry.node.as_str()), Some("bob"));

    // The reported window must contain every lost acknowledgement.
    let lost: Vec<_> = report.missing(&entries).into_iter().cloned().collect();
    let failover = grain.status.last_failover.context("grain book reports no failover")?;
    let loss = failover.loss.context("the failover reports no loss")?;
    let real = lost.first().zip(lost.last()).map(|((_, first), (_, last))| last.since(*first));
    eprintln!(
        "reported loss: {} ms. {} of {} acknowledged writes lost, over {real:?}",
        loss.window_ms,
        lost.len(),
        last.acknowledged.len()
    );
    for (entry, at) in &lost {
        let is_reported = loss.from <= *at && *at <= loss.until + SKEW;
        assert!(
            is_reported,
            "lost entry {entry:?} was acknowledged at {at}, outside the reported loss {loss:?}"
        );
    }
    assert!(
        loss.until >= cut_at || lost.is_empty(),
        "the reported loss {loss:?} ends before the power cut at {cut_at}"
    );

    // When the old owner returns, its diverged data becomes an orphan with all lost entries. Nothing is overwritten.
    cluster.node_mut("bob")?.start()?;
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    let orphan = wait_for_orphan_of_bob(&cluster).await?;
    let in_orphan = orphan_entries(&cluster, "bob").await?;
    let missing: Vec<_> = lost.iter().filter(|(lost, _)| !in_orphan.contains(lost)).collect();
    assert!(missing.is_empty(), "lost entries are not in the orphan: {missing:?}");
    let entries_after = book.entries().await?;
    assert_eq!(
        entries_after.get(..entries.len()),
        Some(entries.as_slice()),
        "the new owner has overwritten entries"
    );
    cluster.wait_for_copies("book", 2).await?;
    fork_promote_and_discard(&cluster, &book, &orphan, (&in_orphan, &entries_after)).await?;
    assert!(watch.end()? > 0);
    cluster.end().await
}

async fn wait_for_orphan_of_bob(cluster: &LocalCluster) -> anyhow::Result<OrphanView> {
    let orphan = wait_for(SOON, "an orphan is listed", async || {
        Ok(cluster.api.orphans().await?.into_iter().next())
    })
    .await?;
    assert_eq!(
        (orphan.node.as_str(), orphan.grain_name.as_ref().map(|n| n.as_str())),
        ("bob", Some("book"))
    );
    Ok(orphan)
}

/// The owner had confirmed to the failed leader that its copies are complete. The next leader must receive this
/// information, too. Judged by the age of the last snapshot alone, the copies would be too old.
#[tokio::test]
async fn idle_grain_fails_over_when_its_owner_was_the_leader() -> anyhow::Result<()> {
    let limit = Span::from_secs(14);
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let leader = cluster.leader().await?;
    let quiet = format!("{}  place: {{prefer: {leader}}}\n", idle_grain("quiet", "test"));
    let policy = policy(1).replace("maxDataLoss: 1h", &format!("maxDataLoss: {limit}"));
    cluster.api.apply(&format!("{policy}---\n{quiet}")).await?;
    let grain = cluster.wait_for_copies("quiet", 1).await?;
    assert_eq!(grain.status.node.as_ref().map(|node| node.as_str()), Some(leader.as_str()));
    assert_eq!(cluster.leader().await?, leader);
    let written = now();
    wait_for(SOON, "its last snapshot is older than the limit", async || {
        Ok((now().since(written) > limit).then_some(()))
    })
    .await?;

    cluster.node_mut(&leader)?.kill9_with_grains()?;
    let grain = cluster
        .wait_for_grain("quiet", "runs on another node", |grain| {
            let is_elsewhere =
                grain.status.node.as_ref().is_some_and(|node| node.as_str() != leader);
            grain.status.state == GrainState::Running && is_elsewhere
        })
        .await?;
    let loss = grain
        .status
        .last_failover
        .and_then(|it| it.loss)
        .context("the failover reports no loss")?;
    assert!(loss.window_ms <= limit.ms(), "{loss:?}");
    cluster.end().await
}

/// Forks the orphan, promotes it, promotes the previous data again, and finally discards all orphans.
async fn fork_promote_and_discard(
    cluster: &LocalCluster,
    book: &Guestbook,
    orphan: &OrphanView,
    (diverged, present): (&[GuestbookEntry], &[GuestbookEntry]),
) -> anyhow::Result<()> {
    let run_operation = async |id: &str, action: &str, body: serde_json::Value| {
        let operation: OperationView =
            cluster.api.post(&format!("/v1/orphans/{id}/{action}"), &body).await?;
        let ended = cluster.api.wait_for_operation(operation.id, SOON).await?;
        anyhow::ensure!(ended.state == OperationState::Succeeded, "{ended:#?}");
        anyhow::Ok(())
    };
    let wait_for_entries = async |entries: &[GuestbookEntry]| -> anyhow::Result<()> {
        wait_for(SOON, "grain book has the expected entries", async || {
            let found = book.entries().await?;
            Ok((found.get(..entries.len()) == Some(entries)).then_some(()))
        })
        .await
    };
    run_operation(&orphan.id, "fork", json!({"name": "twin"})).await?;
    let fork = cluster
        .wait_for_grain("twin", "has its copies", |grain| {
            grain.status.copies.iter().filter(|copy| copy.snapshot.is_some()).count() == 2
        })
        .await?;
    let others = cluster.api.orphans().await?.len();
    anyhow::ensure!(
        others == 1,
        "copies of the fork were listed as orphans: {others} orphans instead of 1"
    );
    assert_eq!(fork.status.node.map(|node| node.to_string()).as_deref(), Some("bob"));
    let owner = cluster.api.grain("book").await?.status.node;
    run_operation(&orphan.id, "promote", json!({})).await?;
    wait_for_entries(diverged).await?;
    let former =
        wait_for(SOON, "the former data of grain book is listed as an orphan", async || {
            let orphans = cluster.api.orphans().await?;
            let is_former = |it: &OrphanView| Some(&it.node) == owner.as_ref();
            Ok(orphans.into_iter().find(is_former))
        })
        .await?;
    run_operation(&former.id, "promote", json!({})).await?;
    wait_for_entries(present).await?;
    // A promoted orphan is listed until its node has reported the promotion.
    wait_for(SOON, "the promoted orphans are not listed any more", async || {
        let is_promoted = |it: &OrphanView| {
            [orphan, &former].iter().any(|was| (&was.id, was.kept) == (&it.id, it.kept))
        };
        Ok((!cluster.api.orphans().await?.iter().any(is_promoted)).then_some(()))
    })
    .await?;
    while let Some(first) = cluster.api.orphans().await?.first() {
        run_operation(&first.id, "discard", json!({"by": "a test"})).await?;
    }
    Ok(())
}

/// A client records an acknowledgement a moment after it was sent.
const SKEW: Span = Span::from_ms(20);

/// Returns the entries in the newest snapshot of a node's only orphan, which the storage backend makes readable.
async fn orphan_entries(cluster: &LocalCluster, node: &str) -> anyhow::Result<Vec<GuestbookEntry>> {
    // Works on a copy, because only one process at a time can open a folder of datasets.
    let copy = tempfile::tempdir_in("/tmp")?;
    let (from, pool) = (cluster.node(node)?.data().join("pool"), copy.path().join("pool"));
    std::fs::create_dir(&pool)?;
    for entry in std::fs::read_dir(&from)? {
        let entry = entry?;
        // Omits the folders that the daemon changes all the time.
        if entry.file_name() == "grains" || entry.file_name() == "tmp" {
            continue;
        }
        let copied = Command::new("cp").arg("-a").arg(entry.path()).arg(&pool).status()?;
        anyhow::ensure!(copied.success(), "cannot copy {}", entry.path().display());
    }
    let datasets = DirDatasets::open(&copy.path().join("pool")).await?;
    let list = datasets.list().await?;
    let orphan = list.into_iter().find(|dataset| dataset.role == DatasetRole::Orphan);
    let orphan = orphan.context("there is no orphan on disk")?;
    let head = orphan.snapshots.last().context("the orphan is empty")?;
    let reader = GrainId(1);
    datasets.clone_from(orphan.id, head.guid, reader, Epoch(1), DatasetOptions::default()).await?;
    entries_in(&datasets.path(reader).join("entries.jsonl"))
}

/// The data folder of one node is on a small file system that becomes full.
#[tokio::test]
#[ignore = "needs mounts"]
async fn full_disk_stops_only_affected_node() -> anyhow::Result<()> {
    let spec = LocalClusterSpec { small_disk: Some(("cy", 96)), ..LocalClusterSpec::new(3) };
    let mut cluster = LocalCluster::start(spec).await?;
    let book = cluster.create_guestbook("ada", 2).await?;
    let writer = Writer::start(&book);
    writer.wait_for_writes(50, SOON).await?;
    let filler = cluster.node("cy")?.data().join("filler");
    fill(&filler)?;
    // The cluster commits changes without this node, and the grain continues.
    for round in 0..20 {
        let grain = idle_grain(&format!("idle-{round}"), "test")
            .replace("  protect", "  running: false\n  protect");
        cluster.api.apply(&grain).await?;
    }
    writer.wait_for_writes(100, SOON).await?;
    assert_eq!(
        cluster.api.grain("book").await?.status.node.map(|n| n.to_string()).as_deref(),
        Some("ada")
    );

    // When there is space again, the node catches up. If its daemon has ended, it is started first.
    std::fs::remove_file(&filler)?;
    let cy = cluster.node_mut("cy")?;
    eprintln!(
        "the daemon with the full disk {}",
        if cy.is_running() { "is still running" } else { "has exited" }
    );
    if !cy.is_running() {
        let _ = cy.wait_for_exit(SOON).await;
        cy.start()?;
    }
    cluster.wait_for_all_nodes().await?;
    cluster.wait_for_copies("book", 2).await?;
    let report = writer.end().await?;
    let entries = book.entries().await?;
    assert!(report.missing(&entries).is_empty(), "{:?}", report.missing(&entries));
    cluster.end().await
}

/// Writes until the disk is full.
fn fill(path: &Path) -> anyhow::Result<()> {
    use std::io::Write as _;
    let mut file = std::fs::File::create(path)?;
    for size in [1 << 20, 1 << 12, 1] {
        let block = vec![1_u8; size];
        while file.write_all(&block).is_ok() {}
    }
    let full = file.write_all(&[1]).err().and_then(|error| error.raw_os_error());
    anyhow::ensure!(full.is_some(), "the disk is not full");
    Ok(())
}
