//! Tests that users find their data in the snapshots that the cluster takes by itself.

use scrap_schema::api::{FolderView, OperationView, SnapshotPurpose, SnapshotView, SnapshotsView};
use scrap_schema::operation::OperationState;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{Guestbook, policy};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

#[tokio::test]
async fn file_and_grain_are_restored_from_automatic_snapshot() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = Guestbook::new("book", cluster.port()?)?.prefer_node("bob");
    let policy = format!("{}  snapshots: {{keepLast: 1000}}\n", policy(1));
    cluster.api.apply(&format!("{policy}---\n{}", book.manifest()?)).await?;
    cluster.wait_for_copies("book", 1).await?;
    book.add_entry("kept").await?;
    let snapshot = wait_for(SOON, "a snapshot contains the entry", async || {
        newest_with(&cluster, "kept").await
    })
    .await?;
    assert_eq!(snapshot.purpose, SnapshotPurpose::Automatic);
    assert_eq!(snapshot.nodes.first().map(|node| node.as_str()), Some("bob"));
    let path = format!("/v1/grains/book/files?snapshot={}", snapshot.guid);
    let folder: FolderView = cluster.api.get(&path).await?;
    assert!(folder.files.iter().any(|file| file.name == "entries.jsonl"), "{folder:#?}");

    book.add_entry("mistake").await?;
    let body = json!({"snapshot": snapshot.guid});
    let restore: OperationView = cluster.api.post("/v1/grains/book/restore", &body).await?;
    let restore = cluster.api.wait_for_operation(restore.id, SOON).await?;
    assert_eq!(restore.state, OperationState::Succeeded, "{restore:#?}");
    let entries =
        wait_for(SOON, "grain book responds", async || Ok(Some(book.entries().await?))).await?;
    let texts: Vec<&str> = entries.iter().map(|entry| entry.text.as_str()).collect();
    assert_eq!(texts, ["kept"]);
    cluster.end().await
}

/// Returns the newest snapshot of grain book if its file of entries contains this text.
async fn newest_with(cluster: &LocalCluster, text: &str) -> anyhow::Result<Option<SnapshotView>> {
    let view: SnapshotsView = cluster.api.get("/v1/grains/book/snapshots").await?;
    let Some(newest) = view.snapshots.last() else { return Ok(None) };
    let path = format!("/v1/grains/book/download?snapshot={}&path=/entries.jsonl", newest.guid);
    let response = cluster.api.send(&ApiRequest::get(path)).await?;
    let contains = response.status == 200 && response.body.contains(text);
    Ok(contains.then(|| newest.clone()))
}
