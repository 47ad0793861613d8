//! Applications without a size: their limits in the kernel, and their reservations.

use anyhow::{Context as _, ensure};
use scrap_schema::api::GrainView;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec, SOON};

use crate::apps::start_registry;

const SERVICES: &str = "name: site
services:
  web: {image: 'busybox:1.37', command: [sleep, infinity], stop_signal: SIGKILL, shm_size: 1g}
";
/// Prints the memory limit of the only container of a node, with cgroup v1 and v2.
const PRINT_LIMIT: &str = "cat /sys/fs/cgroup/memory/scrap-*/system/memory.limit_in_bytes \
    /sys/fs/cgroup/scrap-*/system/memory.max 2>/dev/null || true";

#[tokio::test]
#[ignore = "needs lab"]
async fn application_grows_without_a_restart_or_a_change_of_its_spec() -> anyhow::Result<()> {
    let lab = Lab::start(LabSpec::default().option("--nodes", "1")).await?;
    lab.apply(&format!("{NETWORK}---\n{}", policy(0))).await?;
    let folder = tempfile::tempdir()?;
    let mut registry = start_registry(folder.path()).await?;
    let file = folder.path().join("compose.yaml").display().to_string();
    let apply = async |resources: &str| {
        std::fs::write(
            &file,
            format!("{SERVICES}x-scrap: {{policy: test, resources: {resources}}}"),
        )?;
        lab.ctl(&["apply", "-f", &file]).await
    };
    let sh = async |script: &str| {
        lab.ctl(&["exec", "site", "--service", "web", "--", "sh", "-c", script]).await
    };
    let view = async || anyhow::Ok(lab.api.get::<GrainView>("/v1/grains/site").await?);
    apply("{memory: 256MiB}").await?;
    registry.kill().await?;
    sh("touch /dev/shm/first-start").await?;

    apply("{memory: auto}").await?;
    let before = view().await?;
    wait_for(SOON, "the kernel has the automatic limit", async || {
        let limit: u64 = lab.sh("ada", PRINT_LIMIT).await?.trim().parse()?;
        ensure!(limit >> 20 == before.limits().memory.0 >> 20, "its limit is {limit}");
        let scores = sh("cat /proc/1/oom_score_adj /proc/self/oom_score_adj").await?;
        ensure!(scores.lines().all(|score| score != "0"), "its scores are {scores}");
        Ok(Some(()))
    })
    .await?;
    sh("dd if=/dev/zero of=/dev/shm/large bs=1M count=600").await?;
    let after = wait_for(SOON, "the reservation has followed", async || {
        Ok(Some(view().await?).filter(|it| it.reserved().memory.0 > 600 << 20))
    })
    .await?;
    assert_eq!((&after.metadata, &after.spec), (&before.metadata, &before.spec));
    assert!(apply("{}").await?.contains("unchanged"));
    sh("test -e /dev/shm/first-start").await.context("the service was restarted")?;

    wait_for(SOON, "the dataset has the automatic limit", async || {
        let (limit, quotas) =
            (view().await?.limits().disk.0, lab.sh("ada", "zfs get -Hp -o value refquota").await?);
        ensure!(
            limit > 1 << 30 && quotas.lines().any(|it| it == limit.to_string()),
            "{limit}: {quotas}"
        );
        Ok(Some(()))
    })
    .await?;
    lab.end().await
}
