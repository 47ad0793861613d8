//! A full pool: copies and new grains stop with a clear message, running grains continue, and nothing is destroyed to
//! free space. Everything recovers when there is space again.

use scrap_schema::api::GrainState;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::writer::Writer;
use scrap_tests::platform::{Lab, LabSpec, SOON};

use crate::{launch, start_prepared_lab};

/// Returns the names and guids of all snapshots of a node.
async fn snapshots(lab: &Lab, node: &str) -> anyhow::Result<String> {
    let text = format!("zfs get -Hp -r -t snapshot -o name,value guid {}", lab.dataset(node));
    // Some tools cannot select the type. Names with an `@` are snapshots.
    let fallback = format!("zfs get -Hp -r -o name,value guid {} | grep @", lab.dataset(node));
    match lab.sh(node, &text).await {
        Ok(list) => Ok(list),
        Err(_) => lab.sh(node, &fallback).await,
    }
}

#[tokio::test]
#[ignore = "needs lab"]
async fn full_pool_stops_replication_but_not_grains() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--size", "512M").option("--nodes", "2");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 1).await?;
    let web = WebSite::new("web", WebServer::Busybox, 71)?.prefer_node("ada");
    launch(&lab, &web, 1).await?;
    let before = snapshots(&lab, "ben").await?;

    // Another program fills the pool with the copy.
    let other = format!("{}-ben/other", lab.name);
    let fill = format!(
        "zfs create -o mountpoint=/run/other -o compression=off {other}; \
         dd if=/dev/urandom of=/run/other/filler bs=1M 2>/dev/null || true; df /run/other"
    );
    lab.sh("ben", &format!("mkdir -p /run/other; {fill}")).await?;
    let writer = Writer::start(&web, 0);
    writer.wait_for_writes(50, SOON).await?;
    let output = lab.wait_for_output(&["status"], "ben").await?;
    assert!(!output.contains("HEALTHY"), "{output}");
    lab.wait_for_output(&["info", "web"], "% full").await?;
    // The running grain continues, and existing data stays.
    writer.wait_for_writes(200, SOON).await?;
    assert_eq!(lab.api.grain("web").await?.status.state, GrainState::Running);
    let after = snapshots(&lab, "ben").await?;
    let removed: Vec<&str> = before.lines().filter(|line| !after.contains(*line)).collect();
    let newest = before.lines().last().unwrap_or_default();
    assert!(
        !removed.contains(&newest),
        "node ben has destroyed the newest snapshot of the copy to free space:\n{after}"
    );
    // No new grain is placed there.
    let late = WebSite::new("late", WebServer::Busybox, 72)?.prefer_node("ben");
    let _ = lab.apply(&late.manifest()).await;
    assert_ne!(
        lab.owner("late").await.unwrap_or_default(),
        "ben",
        "grain late was placed on a node with a full pool"
    );

    lab.sh("ben", &format!("rm /run/other/filler; zfs destroy -r {other} || true")).await?;
    lab.wait_for_copies("web", 1).await?;
    lab.wait_for_output(&["status"], "HEALTHY").await?;
    let report = writer.end().await?;
    assert!(report.missing(&web.pages().await?).is_empty());
    lab.end().await
}
