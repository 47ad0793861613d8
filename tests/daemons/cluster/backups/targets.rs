//! Targets as people have them: damaged, replaced, already in use, append-only, or switched off.

use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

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
async fn target_on_the_disk_of_its_node_or_without_a_policy_has_a_warning() -> anyhow::Result<()> {
    const OWN_DISK: &str = "target disk is on the same disk as the system or the data of node ada";
    const UNUSED: &str = "no policy uses target disk";
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let create = format!("target create disk {}", cluster.root().join("usb/scrap").display());
    for line in [create.as_str(), "target info disk", "status", "doctor"] {
        let output = try_ctl(&cluster, line).await?.1;
        assert!(output.contains(OWN_DISK) && !output.contains(UNUSED), "{line}: {output}");
    }
    apply_target(&cluster, &directory(&cluster.root().join("usb/scrap")), "").await?;
    launch(&cluster, "wiki").await?;
    assert!(ctl(&cluster, "backup ls").await?.contains("on a node's own disk"));

    let folder = tempfile::tempdir()?;
    let (_server, spec) = serve(&mut cluster, folder.path()).await?;
    let spec = format!("{spec}, appendOnly: true");
    apply_target(&cluster, &spec, "").await?;
    assert!(!ctl(&cluster, "target wait disk").await?.contains(OWN_DISK));
    let spare = format!(
        "{{apiVersion: scrap/v1, kind: BackupTarget, metadata: {{name: disk2}}, spec: {{{}, optIn: true}}}}",
        spec.replace("/r'", "/spare'")
    );
    cluster.api.apply(&spare).await?;
    for line in ["target wait disk2", "target info disk2", "status"] {
        let output = try_ctl(&cluster, line).await?.1;
        assert!(output.contains(UNUSED) && !output.contains("same disk"), "{line}: {output}");
    }
    cluster.end().await
}

#[tokio::test]
async fn prune_command_of_the_manual_keeps_real_backups_beside_future_ones() -> anyhow::Result<()> {
    let manual = include_str!("../../../../docs/backup.md");
    let prune = manual.split('`').find(|code| code.starts_with("restic forget --prune"));
    let prune = prune.context("the manual has no prune command")?.split(' ').skip(1);
    let folder = tempfile::tempdir()?;
    let repository = folder.path().join("repository");
    let spec = format!("{}, appendOnly: true", directory(&repository));
    let cluster = start_with_target(&spec, "").await?;
    launch(&cluster, "mail").await?;
    back_up(&cluster, "mail", "real", "").await?;
    let run = async |arguments: &[&str]| {
        let mut command = restic(&cluster, &repository).await?;
        let output = command.args(arguments).current_dir(folder.path()).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    std::fs::write(folder.path().join("page"), "other")?;
    let future = (1..=8).map(|day| (format!("2099-01-0{day}"), "future"));
    let old = [("2001-01-01".to_owned(), "keep"), ("2001-01-02".to_owned(), "expired")];
    for (day, tag) in future.chain(old) {
        let (time, tags) = (format!("{day} 03:00:00"), format!("grain=mail,{tag}"));
        run(&["backup", "--time", &time, "--tag", &tags, "page"]).await?;
    }

    run(&prune.map(|word| word.trim_matches('\'')).collect::<Vec<_>>()).await?;
    let left = run(&["snapshots", "--json"]).await?;
    assert!(left.contains("\"keep\"") && !left.contains("\"expired\""), "{left}");
    assert_eq!(page(&cluster, "mail").await?, "real");
    cluster.end().await
}

#[tokio::test]
async fn minute_selects_the_backup_that_was_made_in_it() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = start_with_target(&directory(&folder.path().join("repository")), "").await?;
    launch(&cluster, "wiki").await?;
    back_up(&cluster, "wiki", "text", "").await?;
    let made = cluster.api.grain("wiki").await?.status.backups.pop().and_then(|it| it.last_good);
    let made = made.context("there is no backup")?.to_string();
    let (minute, _) = made.rsplit_once(':').context("the time has no seconds")?;
    assert_eq!(page(&cluster, &format!("wiki --at {minute}Z")).await?, "text");
    cluster.end().await
}

/// Starts an append-only server for a folder. Returns it, and the fields of a target on it.
async fn serve(cluster: &mut LocalCluster, folder: &Path) -> anyhow::Result<(Child, String)> {
    let address = format!("127.0.0.1:{}", cluster.port()?);
    let mut server = Command::new("rclone");
    server.args(["serve", "restic", "--append-only", "--config", "", "--quiet", "--addr"]);
    let server = server.arg(&address).arg(folder).kill_on_drop(true).spawn()?;
    wait_for(SOON, "the server listens", async || Ok(TcpStream::connect(&address).await.ok()))
        .await?;
    let spec = format!("restic: {{repository: 'rest:http://{address}/r'}}, allowPlaintext: true");
    Ok((server, spec))
}

#[tokio::test]
async fn append_only_server_keeps_all_backups_and_its_absence_is_named() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let (mut server, target) = serve(&mut cluster, folder.path()).await?;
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

#[tokio::test]
async fn verification_finds_a_server_that_is_not_append_only() -> anyhow::Result<()> {
    const ERASABLE: &str = "a compromised node could erase all backups";
    const DELETES: &str = "its server has let a node delete a test snapshot";
    let folders = [tempfile::tempdir()?, tempfile::tempdir()?];
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let (_server, served) = serve(&mut cluster, folders[0].path()).await?;
    let plain = directory(&folders[1].path().join("repository"));
    for (spec, verifies, expected) in [
        (plain.clone(), false, (true, false)),
        (format!("{plain}, appendOnly: true"), true, (true, true)),
        (format!("{plain}, appendOnly: true, protected: true"), false, (false, false)),
        (format!("{served}, appendOnly: true"), true, (false, false)),
    ] {
        apply_target(&cluster, &spec, "").await?;
        if verifies {
            let (has_succeeded, output) = try_ctl(&cluster, "target verify disk").await?;
            assert_eq!(
                (!has_succeeded, output.contains(DELETES)),
                (expected.1, expected.1),
                "{output}"
            );
        }
        let status = try_ctl(&cluster, "status").await?.1;
        assert_eq!(
            (status.contains(ERASABLE), status.contains(DELETES)),
            expected,
            "{spec}: {status}"
        );
    }
    wait_for(SOON, "the refused deletion has left no lock", async || {
        Ok(std::fs::read_dir(folders[0].path().join("r/locks"))?.next().is_none().then_some(()))
    })
    .await?;
    cluster.end().await
}
