//! An idle cluster must write nothing to disk, because SD cards wear out.

use std::path::Path;
use std::time::Duration;

use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::processes::ProcessIdentity;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

/// Environment variable with the duration of the check in seconds.
const VARIABLE: &str = "SCRAP_IDLE_SECS";

#[tokio::test]
async fn idle_cluster_writes_nothing_to_disk() -> anyhow::Result<()> {
    // A busy machine delays heartbeats, and each warning about this in the log would be a write.
    let seconds = std::env::var(VARIABLE).ok().map(|text| text.parse()).transpose()?.unwrap_or(20);
    let mut cluster =
        LocalCluster::start(LocalClusterSpec { log_filter: "error", ..LocalClusterSpec::new(3) })
            .await?;
    cluster.create_guestbook("ada", 2).await?;
    let written_bytes = |cluster: &LocalCluster| -> anyhow::Result<Vec<(ProcessIdentity, u64)>> {
        let mut all = Vec::new();
        for node in &cluster.nodes {
            all.extend(node.process());
            all.extend(node.keepers());
        }
        all.into_iter().map(|process| Ok((process, process.bytes_written()?))).collect()
    };
    // Waits until the first copies are complete, and also the second check of files that were written shortly before
    // them.
    let mut before = written_bytes(&cluster)?;
    wait_for(SOON, "six seconds pass without a write", async || {
        tokio::time::sleep(Duration::from_secs(6)).await;
        let written = written_bytes(&cluster)?;
        let is_unchanged = written == before;
        before = written;
        Ok(is_unchanged.then_some(()))
    })
    .await?;
    read_metadata_files(cluster.root())?;
    let index = async || cluster.api.hash(&cluster.node("ada")?.server()).await.map(|it| it.index);
    let indexed = index().await?;
    // This is not a pause between two checks: the test is that nothing happens in this time.
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let after = written_bytes(&cluster)?;
    eprintln!("{} processes, {seconds} s", after.len());
    // Unexpected writes usually are log entries, whose events show the reason.
    let entries = index().await? - indexed;
    let events: String = cluster.api.send(&ApiRequest::get("/v1/events?limit=5")).await?.body;
    let message = format!("bytes written to disk, by process; {entries} entries, events: {events}");
    assert_eq!(after, before, "{message}");
    assert_eq!(after.len(), 4, "expected the processes of three daemons and a keeper");
    cluster.end().await
}

/// Reads the metadata of all datasets. With `relatime`, the first read after a change writes the access time. A daemon
/// may do this read much later, and the write would count as its own.
fn read_metadata_files(folder: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            read_metadata_files(&entry.path())?;
        } else if entry.file_name() == "meta.json" {
            std::fs::read(entry.path())?;
        }
    }
    Ok(())
}
