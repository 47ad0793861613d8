//! Tests of backups with real repositories of restic: restores, and faults of the target.

mod identity;
mod recovery;
mod targets;
mod theft;

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use scrap_tests::cluster::grain::{Guestbook, entries_in, idle_grain, policy};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};
use tokio::process::Command;

/// Runs `scrapctl`, and returns whether it has succeeded, and its output.
pub(crate) async fn try_ctl(cluster: &LocalCluster, line: &str) -> anyhow::Result<(bool, String)> {
    let mut command = Command::new(program("scrapctl")?);
    let server = format!("unix:{}", cluster.node("ada")?.server());
    command.env("SCRAP_SERVER", server).env("HOME", cluster.root());
    let output = command.args(line.split(' ')).stdin(Stdio::null()).output().await?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

pub(crate) async fn ctl(cluster: &LocalCluster, line: &str) -> anyhow::Result<String> {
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
pub(crate) async fn start(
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

/// Starts one node with the target `disk`, which the policy `test` uses. `spec` and `settings` are the fields of the
/// target and of the backups.
async fn start_with_target(spec: &str, settings: &str) -> anyhow::Result<LocalCluster> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    apply_target(&cluster, spec, settings).await?;
    Ok(cluster)
}

async fn apply_target(cluster: &LocalCluster, spec: &str, settings: &str) -> anyhow::Result<()> {
    let manifests = format!(
        "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: disk}}\nspec: {{{spec}, verifyEvery: 0s}}\n---\n\
         {}  backup: {{targets: [disk], every: 365d, testEvery: 0s, {settings}}}\n",
        policy(0),
    );
    cluster.api.apply(&manifests).await.map(drop)
}

fn directory(repository: &Path) -> String {
    format!("restic: {{repository: {}, shared: true}}", repository.display())
}

/// Creates a grain without files, and waits for its first backup.
async fn launch(cluster: &LocalCluster, name: &str) -> anyhow::Result<()> {
    cluster.api.apply(&idle_grain(name, "test")).await?;
    ctl(cluster, &format!("wait grain/{name} --for running")).await?;
    ctl(cluster, "target wait disk").await.map(drop)
}

/// Writes a word into the file `page` of a grain, and makes a backup with these options.
async fn back_up(
    cluster: &LocalCluster,
    name: &str,
    word: &str,
    options: &str,
) -> anyhow::Result<()> {
    ctl(cluster, &format!("exec {name} -- sh -c echo\t{word}>page")).await?;
    ctl(cluster, format!("backup now {name} {options}").trim()).await.map(drop)
}

/// Returns the word in the file `page` of the backup that a name with options selects.
async fn page(cluster: &LocalCluster, choice: &str) -> anyhow::Result<String> {
    let folder = tempfile::tempdir()?;
    ctl(cluster, &format!("backup restore {choice} /page --to {}", folder.path().display()))
        .await?;
    Ok(std::fs::read_to_string(folder.path().join("page"))?.trim().to_owned())
}

async fn count(cluster: &LocalCluster, choice: &str) -> anyhow::Result<usize> {
    Ok(ctl(cluster, &format!("backup ls {choice} -o name")).await?.lines().count())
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

    let loud = "  backup: {preSnapshot: {command: [sh, -c, 'echo pass$((1 + 1)) >&2; exit 7']}}\n";
    cluster.api.apply(&(book.manifest()? + loud)).await?;
    assert_fails(&cluster, "backup now", "exit status: 7").await?;
    for line in ["status", "events", "-o json backup ls book"] {
        let output = try_ctl(&cluster, line).await?.1;
        assert!(output.contains("preSnapshot") && !output.contains("pass2"), "{line}: {output}");
    }
    cluster.end().await
}

#[tokio::test]
async fn link_is_restored_in_a_folder_that_is_larger_than_one_list() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = start_with_target(&directory(&folder.path().join("repository")), "").await?;
    launch(&cluster, "box").await?;
    let sh = async |script: &str| {
        ctl(&cluster, &format!("exec box -- sh -ec {}", script.replace(' ', "\t"))).await
    };
    sh("mkdir many; cd many; seq 10000 | xargs touch; echo old >x; ln -s x z").await?;
    ctl(&cluster, "backup now box").await?;
    sh("cd many; rm x; echo new >y; ln -sfn y z").await?;
    ctl(&cluster, "backup restore box /many/z").await?;
    assert_eq!(sh("cd many; readlink z; cat x y").await?, "x\nold\nnew\n");
    Ok(())
}
