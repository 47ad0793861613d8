//! Tests of backups with real repositories of restic: restores, faults of the target, and the loss of a whole cluster.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use reqwest::Method;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{Guestbook, entries_in, idle_grain, policy};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};
use tokio::process::Command;

/// Runs `scrapctl`, and returns whether it has succeeded, and its output.
async fn try_ctl(cluster: &LocalCluster, line: &str) -> anyhow::Result<(bool, String)> {
    let mut command = Command::new(program("scrapctl")?);
    let server = format!("unix:{}", cluster.node("ada")?.server());
    command.env("SCRAP_SERVER", server).env("HOME", cluster.root());
    let output = command.args(line.split(' ')).stdin(Stdio::null()).output().await?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

async fn ctl(cluster: &LocalCluster, line: &str) -> anyhow::Result<String> {
    let (has_succeeded, output) = try_ctl(cluster, line).await?;
    ensure!(has_succeeded, "scrapctl {line}: {output}");
    Ok(output)
}

/// Checks that a command fails with this text in its output.
async fn assert_fails(cluster: &LocalCluster, line: &str, text: &str) -> anyhow::Result<()> {
    let (has_succeeded, output) = try_ctl(cluster, line).await?;
    ensure!(!has_succeeded && output.contains(text), "scrapctl {line}: {output}");
    Ok(())
}

/// Starts a cluster whose guestbook contains the entry `first`, and waits for its first backup.
async fn start(
    nodes: u32,
    folder: &Path,
    settings: &str,
) -> anyhow::Result<(LocalCluster, Guestbook, PathBuf)> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(nodes.try_into()?)).await?;
    let book = cluster.create_guestbook("ada", nodes - 1).await?;
    book.add_entry("first").await?;
    let repository = folder.join("repository");
    let manifests = format!(
        "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: disk}}\n\
         spec: {{restic: {{repository: {}, shared: true}}}}\n---\n\
         {}  backup: {{targets: [disk], every: 365d, {settings}}}\n",
        repository.display(),
        policy(nodes - 1),
    );
    cluster.api.apply(&manifests).await?;
    ctl(&cluster, "target wait disk").await?;
    Ok((cluster, book, repository))
}

async fn texts(book: &Guestbook) -> anyhow::Result<Vec<String>> {
    Ok(book.entries().await?.into_iter().map(|entry| entry.text).collect())
}

/// Returns a command of restic itself for the repository of a cluster.
async fn restic(cluster: &LocalCluster, repository: &Path) -> anyhow::Result<Command> {
    let key = ctl(cluster, "backup key").await?;
    let password = key.split_once('.').context("the key has no dot")?.0;
    let mut command = Command::new("restic");
    command.env("RESTIC_PASSWORD", password).env("RESTIC_REPOSITORY", repository);
    command.args(["--no-cache", "--quiet"]).kill_on_drop(true);
    Ok(command)
}

#[tokio::test]
async fn file_and_grain_are_restored() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (cluster, book, repository) = start(2, folder.path(), "keep-last: 1").await?;
    let statuses = cluster.api.grain("book").await?.status.backups;
    assert!(statuses.iter().any(|it| it.last_good.is_some() && it.last_test.is_some()));

    book.add_entry("second").await?;
    ctl(&cluster, "backup restore book --dry-run").await?;
    assert_eq!(texts(&book).await?, ["first", "second"]);
    let away = folder.path().join("away");
    std::fs::rename(&repository, &away)?;
    assert_fails(&cluster, "backup restore book --yes", "the grain keeps its data").await?;
    std::fs::rename(&away, &repository)?;
    let kept = wait_for(SOON, "the grain answers again", async || texts(&book).await.map(Some));
    assert_eq!(kept.await?, ["first", "second"]);
    ctl(&cluster, "backup restore book --yes").await?;
    assert_eq!(texts(&book).await?, ["first"]);

    let data = ctl(&cluster, "backup ls book / -o name -q").await?;
    let file = data.lines().find(|name| name.ends_with(".jsonl")).context(data.clone())?;
    ctl(&cluster, &format!("exec book -- rm {file}")).await?;
    ctl(&cluster, &format!("backup restore book {file}")).await?;
    assert!(ctl(&cluster, &format!("exec book -- cat {file}")).await?.contains("first"));

    assert_fails(&cluster, "backup restore book gone/file", "has no folder `/gone`").await?;

    let mut plain = restic(&cluster, &repository).await?;
    plain.args(["restore", "latest", "--tag", "grain=book", "--target"]).arg(&away);
    assert!(plain.status().await?.success());
    assert_eq!(entries_in(&away.join(file))?.len(), 1);

    ctl(&cluster, "rm book --yes").await?;
    assert_fails(&cluster, "backup restore book", "scrapctl undelete book").await?;
    cluster.end().await
}

#[tokio::test]
async fn faults_of_a_target_are_reported_and_end() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (cluster, book, repository) =
        start(1, folder.path(), "keep-last: 1, testEvery: 0s").await?;

    // The disk is not mounted.
    let away = folder.path().join("away");
    std::fs::rename(&repository, &away)?;
    assert_fails(&cluster, "backup now", "hint: mount the disk").await?;
    assert!(!repository.exists());
    std::fs::rename(&away, &repository)?;

    // This program holds its lock until its input ends.
    let mut other = restic(&cluster, &repository).await?;
    let mut other = other.args(["backup", "--stdin"]).stdin(Stdio::piped()).spawn()?;
    let locks = || std::fs::read_dir(repository.join("locks")).map(Iterator::count);
    wait_for(SOON, "the repository is locked", async || Ok((locks()? > 0).then_some(()))).await?;
    let owner = format!("locked by process {}", other.id().context("restic has ended")?);
    assert_fails(&cluster, "backup now", &owner).await?;
    assert!(try_ctl(&cluster, "status").await?.1.contains("cannot prune old backups"));
    other.kill().await?;
    assert_eq!(locks()?, 1);
    ctl(&cluster, "backup now").await?;
    assert_eq!(locks()?, 0);

    let slow = "  backup: {preSnapshot: {command: [sleep, infinity], timeout: 1s}}\n";
    cluster.api.apply(&(book.manifest()? + slow)).await?;
    assert_fails(&cluster, "backup now", "it was killed after 1s").await?;
    let list = ctl(&cluster, "backup ls book -o name").await?;
    assert_eq!(list.lines().count(), 2, "the last good backup has to stay: {list}");
    cluster.end().await
}

#[tokio::test]
async fn lost_cluster_is_recovered_from_its_target() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (lost, _, repository) = start(1, folder.path(), "testEvery: 0s").await?;
    lost.api.send(&ApiRequest::new(Method::PUT, "/v1/secrets/db").bytes("hunter2")).await?;
    let with_secret = idle_grain("db", "test").replace("spec:\n", "spec:\n  secrets: [db]\n");
    lost.api.apply(&(with_secret + "---\n" + &idle_grain("cache", "relaxed"))).await?;
    ctl(&lost, "wait grain/db --for running").await?;
    ctl(&lost, "token create laptop --role viewer").await?;
    ctl(&lost, "exec db -- touch row").await?;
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
    for missing in ["grain cache: the target has no backup", "laptop: they are revoked"] {
        assert!(output.contains(missing), "{output}");
    }
    ctl(&cluster, "exec db -- ls row").await?;
    assert!(ctl(&cluster, "exec db -- sh -c cat<$SCRAP_SECRETS/db").await?.contains("hunter2"));
    ctl(&cluster, "backup now db").await?;
    assert_eq!(ctl(&cluster, "backup key").await?, key);
    cluster.end().await
}
