//! Shared volumes, adopted datasets, directories and devices in real containers and emulated jails.

use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, policy};
use scrap_tests::platform::{Lab, LabSpec, NAMES, SOON};

use crate::apps::start_registry;
use crate::kernels::PACK_JAIL;
use crate::start_prepared_lab;

/// zfs-fuse cannot map owners, so the writers have directories. `tests/vm/shared` has OpenZFS.
async fn start_lab() -> anyhow::Result<Lab> {
    let spec = LabSpec::default().option("--timing", "fast").option("--datasets", "dir");
    start_prepared_lab(spec, WebServer::Busybox, 2).await
}

async fn ctl(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.ctl(&Vec::from_iter(line.split(' '))).await
}

/// Returns the output of a command that must fail.
async fn refusal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    let output = lab.try_ctl(&Vec::from_iter(line.split(' '))).await?;
    anyhow::ensure!(!output.status.success(), "`{line}` has succeeded");
    Ok(output.combined())
}

async fn sh(lab: &Lab, grain: &str, script: &str) -> anyhow::Result<String> {
    lab.ctl(&["exec", grain, "--", "sh", "-c", script]).await
}

async fn wait_until_it_has_left(lab: &Lab, grain: &str, node: &str) -> anyhow::Result<String> {
    lab.wait_for_grain(grain, "runs on another node", |it| {
        it.status.state == GrainState::Running
            && it.status.operation.is_none()
            && it.status.node.as_ref().is_some_and(|it| it.as_str() != node)
    })
    .await?;
    lab.owner(grain).await
}

const COMPOSE: &str = "name: gallery
services:
  web: {image: 'busybox:1.37', command: sleep 9999, init: true, user: '500', volumes: ['/mnt/photos/2026:/year:ro']}
x-scrap:
  policy: test
  resources: {disk: 1GiB}
  volumes: [{name: photos, replaces: /mnt/photos, user: 500}]
";

#[tokio::test]
#[ignore = "needs lab"]
async fn group_shares_a_volume_through_a_move_and_a_power_cut() -> anyhow::Result<()> {
    let (lab, folder) = (start_lab().await?, tempfile::tempdir()?);
    let mut registry = start_registry(folder.path()).await?;
    ctl(&lab, "volume create photos --policy test").await?;
    ctl(&lab, "launch busybox camera --policy test --volume photos:/photos:user=33").await?;
    let write = "echo cam:x:33:33::/:/bin/sh >>/etc/passwd; su cam -c 'umask 77; mkdir /photos/2026; echo sea >/photos/2026/a'";
    sh(&lab, "camera", write).await?;
    let compose = folder.path().join("compose.yaml").display().to_string();
    std::fs::write(&compose, COMPOSE)?;
    lab.ctl(&["apply", "-f", &compose]).await?;
    lab.ctl(&["diff", "-f", &compose]).await?;
    let read = async || {
        sh(&lab, "gallery", "stat -c %u /year/a; cat /year/a; rm /year/a 2>/dev/null || echo kept")
            .await
    };
    assert_eq!(read().await?, "500\nsea\nkept\n");

    assert!(refusal(&lab, "volume rm photos").await?.contains("still used by grain camera"));
    assert!(refusal(&lab, "exec photos -- ls").await?.contains("is a volume"));
    assert!(
        ctl(&lab, "rm camera --dry-run")
            .await?
            .contains("does not change the shared files in photos")
    );
    ctl(&lab, "clone camera twin --start").await?;
    assert_eq!(
        sh(&lab, "twin", "mount -o remount,rw,bind /photos; rm /photos/2026/a || echo kept")
            .await?,
        "kept\n"
    );
    ctl(&lab, "rm twin --purge --yes").await?;

    let first = lab.owner("photos").await?;
    ctl(&lab, "migrate gallery").await?;
    let second = wait_until_it_has_left(&lab, "camera", &first).await?;
    assert_eq!(
        (lab.owner("photos").await?, read().await?),
        (second.clone(), "500\nsea\nkept\n".to_owned())
    );

    ctl(&lab, "snapshot photos before").await?;
    lab.wait_for_output(&["forecast"], "volume photos fails over with it").await?;
    for name in ["camera", "gallery"] {
        lab.wait_for_copies(name, 2).await?;
    }
    lab.run_command(&["kill", &second]).await?;
    let third = wait_until_it_has_left(&lab, "camera", &second).await?;
    assert_eq!(wait_until_it_has_left(&lab, "gallery", &second).await?, third);
    assert_eq!(read().await?, "500\nsea\nkept\n");

    ctl(&lab, "snapshot photos whole").await?;
    sh(&lab, "camera", "echo broken >/photos/2026/a").await?;
    let restore = "scrapctl pull photos@whole:/2026/a - | scrapctl push - photos:/2026/a";
    lab.run_command(&["exec", &third, "--", "sh", "-c", restore]).await?;
    assert_eq!(read().await?, "500\nsea\nkept\n");
    restore_backup(&lab, &third).await?;
    assert_eq!(read().await?, "500\nsea\nkept\n");
    registry.kill().await?;
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn rows_have_their_files_after_a_restore_and_a_power_cut() -> anyhow::Result<()> {
    let lab = start_lab().await?;
    let saved = policy(2) + "  backup: {targets: [box], every: 365d, testEvery: 0s}\n";
    let rarely = saved.replace("name: test", "name: rarely").replace("every: 1s", "every: 20m");
    lab.apply(&format!("{}\n---\n{saved}---\n{rarely}", target(&lab, "ada"))).await?;
    ctl(&lab, "volume create photos --policy rarely").await?;
    ctl(&lab, "launch busybox album --policy test --volume photos:/photos").await?;
    // A restore in place needs the repository on the node that the scheduler has chosen. The nodes of a lab share its
    // directory, so the first one must have created it by then.
    ctl(&lab, "target init box").await?;
    lab.apply(&target(&lab, &lab.owner("album").await?)).await?;
    let add = async |name: &str| {
        sh(&lab, "album", &format!("echo {name} >/photos/{name}; echo {name} >>/rows")).await
    };
    let read = async || sh(&lab, "album", "cd /photos; xargs cat </rows").await;
    ctl(&lab, "backup now photos").await?;

    add("saved").await?;
    ctl(&lab, "backup now album").await?;
    sh(&lab, "album", "rm /rows /photos/saved").await?;
    wait_for(SOON, "the last backups of both are from one moment", async || {
        let last = async |name| {
            ctl(&lab, &format!("backup ls {name} -o csv --columns time"))
                .await
                .map(|it| it.lines().skip(1).max().map(str::to_owned))
        };
        Ok((last("album").await? == last("photos").await?).then_some(()))
    })
    .await?;
    ctl(&lab, "backup restore photos --yes").await?;
    ctl(&lab, "backup restore album --yes").await?;
    assert_eq!(read().await?, "saved\n");

    add("copied").await?;
    let owner = lab.owner("album").await?;
    lab.api.wait_until_copied("album", ("/rows", "copied\n"), |on| !on.is_empty()).await?;
    lab.run_command(&["kill", &owner]).await?;
    wait_until_it_has_left(&lab, "album", &owner).await?;
    assert_eq!(read().await?, "saved\ncopied\n");
    lab.end().await
}

/// Returns the manifest of the backup target `box`.
fn target(lab: &Lab, node: &str) -> String {
    let restic = format!(
        "{{node: {node}, optIn: true, restic: {{repository: {}/repository}}}}",
        lab.dir.display()
    );
    format!("apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: box}}\nspec: {restic}")
}

/// Restores a backup of the volume in place, and as a new volume.
async fn restore_backup(lab: &Lab, node: &str) -> anyhow::Result<()> {
    let target = target(lab, node);
    let volume =
        "apiVersion: scrap/v1\nkind: Volume\nmetadata: {name: photos}\nspec: {policy: saved}";
    let saved = policy(1).replace("name: test", "name: saved");
    sh(lab, "camera", "chmod 2750 /photos").await?;
    lab.apply(&format!(
        "{target}\n---\n{saved}  backup: {{targets: [box], every: 365d}}\n---\n{volume}"
    ))
    .await?;
    ctl(lab, "backup now photos").await?;
    ctl(lab, "backup restore photos --yes").await?;
    ctl(lab, "backup restore photos --as old").await?;
    ctl(lab, "launch busybox archive --volume old:/photos:user=33").await?;
    for grain in ["camera", "archive"] {
        lab.wait_for_output(
            &["exec", grain, "--", "stat", "-c", "%u %g %a", "/photos"],
            "33 33 2750",
        )
        .await?;
    }
    lab.wait_for_copies("gallery", 0).await.map(drop)
}

/// Plugs a terminal that echoes its input into a node.
async fn plug(lab: &Lab, node: &str) -> anyhow::Result<()> {
    let link = lab.dir.join(format!("{node}.stick")).display().to_string();
    let start = format!(
        "setsid socat 'pty,link={link},raw,echo=0' exec:cat >/dev/null 2>&1 </dev/null & echo $! >'{link}.pid'"
    );
    lab.sh(node, &start).await.map(drop)
}

async fn pull(lab: &Lab, node: &str) -> anyhow::Result<()> {
    lab.sh(node, &format!("kill $(cat '{}/{node}.stick.pid')", lab.dir.display())).await?;
    lab.wait_for_output(&["status"], "lacks device zigbee").await.map(drop)
}

async fn wait_for_echo(lab: &Lab, grain: &str) -> anyhow::Result<()> {
    let echo = "test -c /dev/stick && exec 3<>/dev/stick && echo ping >&3 && head -1 <&3";
    let answers = async || Ok((sh(lab, grain, echo).await? == "ping\n").then_some(()));
    wait_for(SOON, "the device answers", answers).await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn grain_waits_for_its_device_and_follows_it() -> anyhow::Result<()> {
    let (lab, folder) = (start_lab().await?, tempfile::tempdir()?);
    let mut registry = start_registry(folder.path()).await?;
    std::fs::write(folder.path().join("film"), "a film")?;
    for node in NAMES {
        let (config, dir, nas) = (
            lab.dir.join(format!("nodes/{node}/scrapd.toml")),
            lab.dir.display(),
            folder.path().display(),
        );
        let offer =
            format!("\n[devices]\nzigbee = '{dir}/{node}.stick'\n[directories]\nnas = '{nas}'\n");
        std::fs::write(&config, std::fs::read_to_string(&config)? + &offer)?;
        lab.run_command(&["daemon", node, "stop"]).await?;
        lab.run_command(&["daemon", node, "start"]).await?;
        lab.is_online(node).await?;
    }
    let options =
        "--policy test --device zigbee:/dev/stick --device /dev/net/tun --device /dev/dri,optional";
    let launch = format!(
        "launch --image busybox:1.37 hub --disk 1GiB {options} --directory nas:/nas:ro -- httpd -f"
    );
    assert!(refusal(&lab, &launch).await?.contains("ben lacks device zigbee"));
    plug(&lab, "ben").await?;
    lab.wait_for_copies("hub", 2).await?;
    wait_for_echo(&lab, "hub").await?;
    assert_eq!(sh(&lab, "hub", "exec 3<>/dev/net/tun; cat /nas/film").await?, "a film");
    lab.wait_for_output(&["status"], "no failover, because no other node can run it").await?;
    lab.wait_for_output(&["forecast"], "lacks device zigbee").await?;
    assert!(
        refusal(&lab, "launch busybox thief --device zigbee").await?.contains("to another grain")
    );
    ctl(&lab, "rm thief --purge --yes").await?;

    sh(&lab, "hub", "touch /dev/shm/same-run").await?;
    pull(&lab, "ben").await?;
    plug(&lab, "ben").await?;
    wait_for_echo(&lab, "hub").await?;
    sh(&lab, "hub", "test -e /dev/shm/same-run").await?;

    pull(&lab, "ben").await?;
    plug(&lab, "cleo").await?;
    assert_eq!(wait_until_it_has_left(&lab, "hub", "ben").await?, "cleo");
    wait_for_echo(&lab, "hub").await?;
    registry.kill().await?;
    lab.end().await
}

const DATASET: &str =
    "zfs create -o mountpoint=$AT -o compression=gzip -o com.example:note=mine -o quota=1G $NAME
echo one >$AT/a && zfs snapshot $NAME@old && zfs hold keep $NAME@old
zfs create $NAME/kids && zfs create -o atime=off \"$NAME/kids/Old ones\" && zfs create -o canmount=off $NAME/shelf
echo two >$AT/kids/b && zfs snapshot -r $NAME@both && echo three >$AT/c";
/// ZFS removes and creates mount points, which changes the times of their folders.
const DESCRIBE: &str = "zfs get -rH -s local,received all $NAME | grep -vw setuid | sort
zfs get -rH guid,mounted,mountpoint,userrefs,readonly,canmount $NAME
find $AT -printf '%p %u %m\\n' -type f -printf '%p %T@\\n' | sort; grep -r . $AT | sort";

#[tokio::test]
#[ignore = "needs lab"]
async fn adopted_dataset_returns_unchanged_and_jails_write_to_volumes() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--timing", "fast").option("--jail", "cleo");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 1).await?;
    let (name, dir) = (lab.dataset("ada").replace("/scrap", "/films"), lab.dir.display());
    let on_ada = async |script: &str| {
        lab.sh("ada", &format!("set -e; NAME={name} AT={dir}/films\n{script}")).await
    };
    on_ada(DATASET).await?;
    let before = on_ada(DESCRIBE).await?;
    assert!(
        refusal(&lab, &format!("volume adopt {name}s --node ada"))
            .await?
            .contains("does not exist")
    );
    ctl(&lab, &format!("volume adopt {name} --node ada --policy test")).await?;
    ctl(&lab, "launch busybox player --policy test --volume films:/films:ro").await?;
    assert_eq!(
        sh(&lab, "player", "cat /films/a /films/kids/b /films/c").await?,
        "one\ntwo\nthree\n"
    );
    let writer = refusal(&lab, "launch busybox writer --volume films:/films").await?;
    assert!(writer.contains("needs OpenZFS 2.2 or later"), "{writer}");
    ctl(&lab, "snapshot films mine").await?;
    assert!(refusal(&lab, "volume release films --yes").await?.contains("still used"));
    ctl(&lab, "rm player writer --purge --yes").await?;
    ctl(&lab, "volume release films --yes").await?;
    assert_eq!(on_ada(DESCRIBE).await?, before);
    assert_eq!(on_ada("zfs get -H -o value setuid $NAME").await?, "off\n");
    protect_children(&lab, &name).await?;

    lab.sh("client", &format!("cd '{dir}'{PACK_JAIL}")).await?;
    ctl(&lab, &format!("template import freebsd {dir}/mail.tgz")).await?;
    let jail = |name: &str, read_only: bool| {
        let volumes = format!("[{{name: notes, path: /notes, readOnly: {read_only}}}]");
        format!(
            "apiVersion: scrap/v1\nkind: Grain\nmetadata: {{name: {name}}}\nspec: {{template: freebsd, command: [/bin/sleep, '9999'], volumes: {volumes}}}\n---\n"
        )
    };
    let volume = "apiVersion: scrap/v1\nkind: Volume\nmetadata: {name: notes}\n";
    lab.apply(&format!("{}{}{volume}", jail("editor", false), jail("viewer", true))).await?;
    sh(&lab, "editor", "echo note >/notes/a").await?;
    let read = "read line </notes/a; echo $line; (echo >/notes/a) || echo kept";
    assert_eq!(sh(&lab, "viewer", read).await?, "note\nkept\n");
    lab.end().await
}

/// Checks that the files of child datasets survive a move, the restore of a backup and a power cut.
async fn protect_children(lab: &Lab, dataset: &str) -> anyhow::Result<()> {
    let saved = policy(1).replace("name: test", "name: saved")
        + "  backup: {targets: [box], every: 365d, testEvery: 0s}\n";
    lab.apply(&format!("{}\n---\n{saved}", target(lab, "ben"))).await?;
    ctl(lab, &format!("volume adopt {dataset} --node ada --policy test")).await?;
    ctl(lab, "launch busybox player --policy test --volume films:/films:ro").await?;
    lab.apply("apiVersion: scrap/v1\nkind: Volume\nmetadata: {name: films}\nspec: {policy: saved}")
        .await?;
    assert!(refusal(lab, "volume rm films-kids").await?.contains("a part of volume `films`"));
    let write = async |text: &str| {
        lab.run_command(&[
            "exec",
            "ada",
            "--",
            "sh",
            "-c",
            &format!("echo {text} | scrapctl push - 'films:/kids/Old ones/d'"),
        ])
        .await
    };
    let read =
        ["exec", "player", "--", "cat", "/films/a", "/films/kids/b", "/films/kids/Old ones/d"];

    write("saved").await?;
    ctl(lab, "migrate player --to ben").await?;
    assert_eq!(lab.ctl(&read).await?, "one\ntwo\nsaved\n");
    ctl(lab, "backup now films").await?;
    lab.wait_for_output(&["backup", "ls", "films-kids-old-ones", "-o", "csv"], "box").await?;
    write("broken").await?;
    assert_eq!(lab.ctl(&["pull", "films-kids:/Old ones/d", "-"]).await?, "broken\n");
    assert!(refusal(lab, "backup restore films /kids/b").await?.contains("is volume films-kids"));
    ctl(lab, "backup restore films-kids-old-ones --yes").await?;
    lab.wait_for_output(&read, "one\ntwo\nsaved\n").await?;

    write("copied").await?;
    let file = ("/d", "copied\n");
    lab.api.wait_until_copied("films-kids-old-ones", file, |on| !on.is_empty()).await?;
    lab.run_command(&["kill", "ben"]).await?;
    wait_until_it_has_left(lab, "player", "ben").await?;
    assert_eq!(lab.ctl(&read).await?, "one\ntwo\ncopied\n");
    Ok(())
}
