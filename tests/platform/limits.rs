//! A container starts with a generous processor limit. These tests check that it gets the one of its manifest.

use anyhow::ensure;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{LabSpec, SOON};

use crate::start_prepared_lab;

/// Prints the processor time that each container of a node may use in a period, with cgroup v1 and v2.
const PRINT_QUOTA: &str = "cat /sys/fs/cgroup/cpu/scrap-*/system/cpu.cfs_quota_us \
    /sys/fs/cgroup/scrap-*/system/cpu.max 2>/dev/null || true";

#[tokio::test]
#[ignore = "needs lab"]
async fn container_has_its_exact_processor_limit_after_each_start() -> anyhow::Result<()> {
    let lab = start_prepared_lab(LabSpec::default(), WebServer::Busybox, 1).await?;
    let site = WebSite::new("book", WebServer::Busybox, 40)?;
    lab.apply(&site.manifest()).await?;
    for action in ["restart", "migrate"] {
        lab.ctl(&[action, "book"]).await?;
        wait_for(SOON, "the container may use a tenth of a core", async || {
            let quota = lab.sh(&lab.owner("book").await?, PRINT_QUOTA).await?;
            ensure!(quota.split_whitespace().next() == Some("10000"), "its quota is `{quota}`");
            Ok(Some(()))
        })
        .await?;
        assert_eq!(lab.ctl(&["exec", "book", "--", "nproc"]).await?.trim(), "1");
    }
    lab.end().await
}
