//! Targets as people have them: damaged, replaced, already in use, append-only, or switched off.

use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::{
    apply_target, assert_fails, back_up, count, ctl, directory, launch, page, restic,
    start_with_target, try_ctl,
};

/// Overwrites some bytes in the largest file of a repository, and returns this file.
fn damage(repository: &Path) -> anyhow::Result<PathBuf> {
    let mut packs = Vec::new();
    for folder in std::fs::read_dir(repository.join("data"))? {
        for pack in std::fs::read_dir(folder?.path())? {
            let pack = pack?;
            packs.push((pack.metadata()?.len(), pack.path()));
        }
    }
    let (_, pack) = packs.into_iter().max().context("the repository has no data")?;
    std::fs::set_permissions(&pack, std::fs::Permissions::from_mode(0o600))?;
    std::fs::File::options().write(true).open(&pack)?.write_all_at(&[0; 64], 100_000)?;
    Ok(pack)
}

#[tokio::test]
async fn damage_is_reported_and_repaired_as_the_manual_describes() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let repository = folder.path().join("repository");
    let cluster = start_with_target(&directory(&repository), "keep-last: 1").await?;
    launch(&cluster, "photos").await?;
    ctl(&cluster, "exec photos -- dd if=/dev/urandom of=photo bs=1000 count=300").await?;
    ctl(&cluster, "backup now").await?;
    let pack = damage(&repository)?;

    assert_fails(&cluster, "backup test photos", "repair-a-backup-target.md").await?;
    let status = try_ctl(&cluster, "status").await?.1;
    for problem in ["target disk is damaged", "restore test of photos from target disk has failed"]
    {
        assert!(status.contains(problem), "{status}");
    }
    assert!(ctl(&cluster, "backup ls").await?.contains("target damaged"));
    assert_fails(&cluster, "target verify disk", "is damaged").await?;

    std::fs::remove_file(pack)?;
    ensure!(restic(&cluster, &repository).await?.arg("rebuild-index").status().await?.success());
    assert_fails(&cluster, "backup now", "backed up").await?;
    assert_eq!(count(&cluster, "photos").await?, 2, "a damaged target is not pruned");
    ctl(&cluster, "target verify disk").await?;
    ctl(&cluster, "backup test photos").await?;
    assert!(ctl(&cluster, "status").await?.contains("HEALTHY"));
    cluster.end().await
}

#[tokio::test]
async fn repository_of_the_user_and_a_new_disk_are_used_as_the_hints_say() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (repository, file) = (folder.path().join("repository"), folder.path().join("password"));
    let own = async |arguments: &[&str]| {
        let mut command = Command::new("restic");
        command.env("RESTIC_PASSWORD", "own").env("RESTIC_REPOSITORY", &repository);
        let output = command.arg("--no-cache").args(arguments).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    own(&["init"]).await?;
    let cluster = start_with_target(&directory(&repository), "keep-last: 1").await?;
    assert_fails(&cluster, "target wait disk", "restic key add --new-password-file").await?;
    std::fs::write(&file, ctl(&cluster, "backup key --password").await?)?;
    let file = file.display().to_string();
    own(&["key", "add", "--new-password-file", &file]).await?;
    own(&["backup", "--tag", "mine", &file]).await?;
    ctl(&cluster, "target init disk").await?;
    launch(&cluster, "wiki").await?;
    back_up(&cluster, "wiki", "text", "").await?;
    assert!(own(&["snapshots"]).await?.contains("mine"));

    std::fs::remove_dir_all(&repository)?;
    assert_fails(&cluster, "backup now", "scrapctl target init disk").await?;
    ctl(&cluster, "target init disk").await?;
    assert_eq!((count(&cluster, "wiki").await?, page(&cluster, "wiki").await?), (1, "text".into()));
    cluster.end().await
}

#[tokio::test]
async fn append_only_server_keeps_all_backups_and_its_absence_is_named() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let address = format!("127.0.0.1:{}", cluster.port()?);
    let mut server = Command::new("rclone");
    server.args([
        "serve",
        "restic",
        "--append-only",
        "--config",
        "",
        "--quiet",
        "--addr",
        &address,
    ]);
    let mut server = server.arg(folder.path()).kill_on_drop(true).spawn()?;
    wait_for(SOON, "the server listens", async || Ok(TcpStream::connect(&address).await.ok()))
        .await?;
    let target = format!("restic: {{repository: 'rest:http://{address}/r'}}, allowPlaintext: true");
    apply_target(&cluster, &target, "keep-last: 1").await?;
    launch(&cluster, "wiki").await?;

    assert_fails(&cluster, "backup now", "add `appendOnly: true`").await?;
    assert_eq!(count(&cluster, "wiki").await?, 2);
    assert!(ctl(&cluster, "backup ls").await?.contains("target failing"));
    apply_target(&cluster, &format!("{target}, appendOnly: true"), "keep-last: 1").await?;
    assert!(ctl(&cluster, "backup now --keep").await?.contains("`restic tag --add keep "));
    assert_eq!(count(&cluster, "wiki").await?, 3);
    assert_fails(&cluster, "backup rm wiki --yes", "appendOnly").await?;

    server.kill().await?;
    assert_fails(&cluster, "backup ls wiki /", "connection refused").await?;
    assert_fails(&cluster, "backup now", "connection refused").await?;
    cluster.end().await
}
