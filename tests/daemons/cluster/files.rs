//! Tests that the files of an ordinary program keep all their attributes, in every way into its grain and out of it.
#![cfg(target_os = "linux")]

use std::path::Path;

use scrap_schema::api::GrainState;
use scrap_tests::cluster::grain::{idle_grain, policy};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};
use scrap_tests::files::FileCheck;

fn check<'a>(cluster: &'a LocalCluster, work: &'a Path) -> anyhow::Result<FileCheck<'a>> {
    let server = ("SCRAP_SERVER", format!("unix:{}", cluster.node("ada")?.server()));
    let nodes = cluster.nodes.iter().map(|node| (node.name.to_string(), node.data())).collect();
    Ok(FileCheck { api: &cluster.api, server, nodes, work })
}

/// Starts a cluster whose grain `box` on bob has the tree.
async fn start(nodes: usize) -> anyhow::Result<(LocalCluster, tempfile::TempDir)> {
    let (cluster, work) =
        (LocalCluster::start(LocalClusterSpec::new(nodes)).await?, tempfile::tempdir()?);
    let grain = idle_grain("box", "test").replace("1MiB}", "64MiB}");
    cluster.api.apply(&format!("{}---\n{grain}  place: {{prefer: bob}}\n", policy(1))).await?;
    cluster.wait_for_copies("box", 1).await?;
    check(&cluster, work.path())?.push().await?;
    Ok((cluster, work))
}

#[tokio::test]
async fn copies_and_snapshots_keep_all_attributes() -> anyhow::Result<()> {
    let (cluster, work) = start(2).await?;
    check(&cluster, work.path())?.copies("ada").await?;
    cluster.end().await
}

#[tokio::test]
async fn backups_keep_all_attributes_and_resolve_paths_like_snapshots() -> anyhow::Result<()> {
    let (cluster, work) = start(2).await?;
    check(&cluster, work.path())?.backups().await?;
    cluster.end().await
}

#[tokio::test]
async fn files_of_an_orphan_return_to_the_grain() -> anyhow::Result<()> {
    let (mut cluster, work) = start(3).await?;
    let root = check(&cluster, work.path())?.replicate().await?;
    cluster.node_mut("bob")?.kill9_with_grains()?;
    check(&cluster, work.path())?.write_after_last_copy(&root).await?;
    cluster
        .wait_for_grain("box", "has failed over", |grain| {
            grain.status.last_failover.is_some() && grain.status.state == GrainState::Running
        })
        .await?;
    cluster.node_mut("bob")?.start()?;
    check(&cluster, work.path())?.orphan().await?;
    cluster.end().await
}
