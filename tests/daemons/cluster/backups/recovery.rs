//! The loss of a whole cluster, and its rehearsal.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use reqwest::Method;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::idle_grain;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};

use super::{
    assert_fails, back_up, count, ctl, directory, launch, page, restic, start, start_with_target,
};

#[tokio::test]
async fn lost_cluster_is_recovered_from_its_target() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (lost, _, repository) = start(1, folder.path(), "testEvery: 0s").await?;
    lost.api.send(&ApiRequest::new(Method::PUT, "/v1/secrets/db").bytes("hunter2")).await?;
    let with_secret = idle_grain("db", "test").replace("spec:\n", "spec:\n  secrets: [db]\n");
    let scratch = "{apiVersion: scrap/v1, kind: Policy, metadata: {name: scratch}, spec: {backup: {targets: []}}}";
    let cache = idle_grain("cache", "scratch");
    lost.api.apply(&format!("{scratch}\n---\n{with_secret}---\n{cache}")).await?;
    ctl(&lost, "wait grain/db --for running").await?;
    ctl(&lost, "token create laptop --role viewer").await?;
    ctl(&lost, "exec db -- touch row").await?;
    let node = "{apiVersion: scrap/v1, kind: Node, metadata: {name: ada, labels: {zone: attic, disk: ssd}}}";
    lost.api.apply(node).await?;
    // The port of the guestbook is reserved only while its cluster exists.
    ctl(&lost, "stop book").await?;
    ctl(&lost, "backup now").await?;
    let key = ctl(&lost, "backup key").await?;
    assert!(lost.node("ada")?.read_log().contains(&format!("recovery key: {key}")));
    lost.end().await?;

    let cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    let (from, file) = (repository.display().to_string(), folder.path().join("key"));
    let arguments = ["recover", "--from", &from, "--key-file", &file.display().to_string()];
    let recover = async |key: &str| {
        std::fs::write(&file, key)?;
        cluster.node("ada")?.run_to_end(&arguments).await
    };
    let (has_succeeded, output) = recover(&ctl(&cluster, "backup key").await?).await?;
    assert!(!has_succeeded && output.contains("wrong password"), "{output}");
    let (has_succeeded, output) = recover(&key).await?;
    assert!(has_succeeded, "{output}");
    for missing in [
        "grain cache: the target has no backup",
        "laptop: they are revoked",
        "the labels zone=attic of node ada",
    ] {
        assert!(output.contains(missing), "{output}");
    }
    assert!(!output.contains("warning"), "{output}");
    assert!(ctl(&cluster, "node info ada").await?.contains("disk=ssd"));
    ctl(&cluster, "exec db -- ls row").await?;
    assert!(ctl(&cluster, "exec db -- sh -c cat<$SCRAP_SECRETS/db").await?.contains("hunter2"));
    ctl(&cluster, "backup now db").await?;
    assert_eq!(ctl(&cluster, "backup key").await?, key);
    cluster.end().await
}

/// Starts a cluster, and recovers it from a repository beside which its key is stored.
async fn recovered(repository: &Path, options: &[&str]) -> anyhow::Result<(LocalCluster, String)> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let [from, key] =
        [repository, &repository.with_extension("key")].map(|it| it.display().to_string());
    let arguments = [&["recover", "--from", &from, "--key-file", &key], options].concat();
    let (has_succeeded, output) = cluster.node("ada")?.run_to_end(&arguments).await?;
    ensure!(has_succeeded, "{output}");
    Ok((cluster, output))
}

fn snapshots(repository: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(repository.join("snapshots"))?;
    let mut all = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    all.sort();
    Ok(all)
}

#[tokio::test]
async fn trials_beside_a_cluster_never_replace_its_backups() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let repository = folder.path().join("repository");
    let real = start_with_target(&directory(&repository), "keep-last: 1").await?;
    launch(&real, "wiki").await?;
    back_up(&real, "wiki", "real", "").await?;
    std::fs::write(repository.with_extension("key"), ctl(&real, "backup key").await?)?;

    let before = snapshots(&repository)?;
    let (rehearsal, _) = recovered(&repository, &["--rehearse"]).await?;
    ctl(&rehearsal, "start wiki").await?;
    assert_eq!(ctl(&rehearsal, "exec wiki -- cat page").await?, "real\n");
    assert_fails(&rehearsal, "backup now", "readOnly").await?;
    assert_fails(&rehearsal, "backup rm wiki --inherited --yes", "readOnly").await?;
    assert_fails(&rehearsal, "target unlock disk", "readOnly").await?;
    ctl(&rehearsal, "target wait disk").await?;
    rehearsal.end().await?;
    assert_eq!(snapshots(&repository)?, before);

    let (trial, output) = recovered(&repository, &[]).await?;
    assert!(output.contains("still runs on ada"), "{output}");
    back_up(&trial, "wiki", "trial", "").await?;
    assert_eq!(count(&trial, "wiki").await?, 2);
    trial.end().await?;
    assert_eq!(page(&real, "wiki").await?, "real");
    let mut plain = restic(&real, &repository).await?;
    plain.args(["dump", "latest", "--tag", "grain=wiki", "/page"]);
    assert_eq!(plain.output().await?.stdout, b"real\n");
    real.end().await?;

    let (successor, output) = recovered(&repository, &[]).await?;
    assert!(output.contains("a trial beside"), "{output}");
    assert_eq!(ctl(&successor, "exec wiki -- cat page").await?, "real\n");
    assert_fails(&successor, "backup rm wiki --yes", "--inherited").await?;
    successor.end().await
}

#[tokio::test]
async fn recovery_of_an_earlier_time_lists_later_grains_and_is_backed_up() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let repository = folder.path().join("repository");
    let lost = start_with_target(&directory(&repository), "keep-last: 9").await?;
    launch(&lost, "wiki").await?;
    back_up(&lost, "wiki", "good", "").await?;
    let at = scrap_host::os::clock::wall().to_string();
    back_up(&lost, "wiki", "encrypted", "").await?;
    launch(&lost, "later").await?;
    std::fs::write(repository.with_extension("key"), ctl(&lost, "backup key").await?)?;
    lost.end().await?;

    let (cluster, _) = recovered(&repository, &["--at", &at]).await?;
    ctl(&cluster, "target wait disk").await?;
    assert_eq!(page(&cluster, "wiki").await?, "good");
    assert_eq!(count(&cluster, "later --removed").await?, 1);
    cluster.end().await
}
