//! Tests ZFS targets on OpenZFS: removable disks that are pulled, damaged or too new, and a server whose connection
//! breaks. Runs only in a machine of `tests/vm`, because it removes disks from the PCI bus, and one test at a time.
#![cfg(target_os = "linux")]
#![expect(clippy::disallowed_methods, reason = "tests act as an administrator")]
#![expect(clippy::unwrap_used, reason = "a failed `unwrap` fails the test")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use scrap_host::backup::{
    BackupDirs, Label, Progress, Result, Saved, Source, Subject, Target, TargetAccess, TargetError,
    TargetErrorKind, TargetSecrets, find_disks,
};
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::datasets::{DatasetId, DatasetOptions, Datasets as _};
use scrap_host::storage::zfs::{ZfsDatasets, ZfsSettings};
use scrap_schema::id::{ClusterId, Epoch, GrainId, Name};
use scrap_schema::snapshot::{Purpose, SnapshotName};
use scrap_schema::spec::TargetSpec;
use scrap_schema::time::Timestamp;
use serde_json::{Value, json};

const GRAIN: GrainId = GrainId(1);
/// Replaces `zfs`. If there is a script `midway`, it runs once, after 3 MiB of the next stream.
const ZFS: &str = r#"#!/bin/sh
[ "$1" = send ] && [ "$2" != -n ] && mv "${0%/*}/midway" "${0%/*}/used" 2>/dev/null || exec zfs "$@"
zfs "$@" | { head -c 3M; sh "${0%/*}/used" >&2; cat; }
"#;

/// A node with one grain, whose file `large` has 4 MiB.
struct Node {
    datasets: AnyDatasets,
    folder: tempfile::TempDir,
    spec: TargetSpec,
    secrets: TargetSecrets,
    snapshots: u64,
}

impl Node {
    async fn new(name: &str) -> Self {
        assert!(Path::new("/run/vm-settings").exists(), "run `tests/vm/platform targets`");
        let folder = tempfile::tempdir_in("/root").unwrap();
        let root = format!("{}/{name}", std::env::var("SCRAP_TEST_ZFS_ROOT").unwrap());
        let zfs = folder.path().join("zfs");
        std::fs::write(&zfs, ZFS).unwrap();
        std::fs::set_permissions(&zfs, std::fs::Permissions::from_mode(0o755)).unwrap();
        let settings =
            ZfsSettings { zfs: zfs.into(), ..ZfsSettings::new(root, format!("/mounts/{name}")) };
        let datasets = AnyDatasets::Zfs(ZfsDatasets::open(settings).await.unwrap().into());
        datasets.create(GRAIN, Epoch(1), DatasetOptions::default()).await.unwrap();
        let secrets = TargetSecrets { password: "password".to_owned(), ..TargetSecrets::default() };
        let node = Self { datasets, folder, spec: TargetSpec::default(), secrets, snapshots: 0 };
        node.sh("{ echo beginning-of-large; head -c 4M /dev/urandom; } >$GRAIN/large; mkdir usb restored");
        node
    }

    /// Runs a script in the folder of the test, and returns its output. `$GRAIN` is the folder of the grain.
    fn sh(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .current_dir(&self.folder)
            .env("GRAIN", self.datasets.path(GRAIN));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Creates a pool as the manual describes, and returns its entry for the list of disks.
    fn format(&self, name: &str, pool: &str, device: &str) -> Value {
        let guid = self.sh(&format!(
            "zpool create -f -m none -o compatibility=openzfs-2.1-linux {pool} {device}
             zpool list -H -o guid {pool}; zpool export {pool}"
        ));
        json!({"name": name, "guid": guid})
    }

    /// Uses a new disk `red` in the file usb/red.
    fn use_file(&mut self, is_plain: bool) {
        self.sh("rm -f usb/red; truncate -s 128M usb/red");
        let disks = [self.format("red", "red", "$PWD/usb/red")];
        let removable = json!({"disks": disks, "devices": self.folder.path().join("usb")});
        self.use_target(json!({"removable": removable, "allowPlaintext": is_plain}));
    }

    /// Uses a new pool in the file `pool` through an sshd. Both remain until the machine ends.
    fn use_server(&mut self, name: &str, port: u16) {
        let host_key = self.sh(&format!(
            "truncate -s 128M pool; zpool create -m none {name} $PWD/pool
             for key in host user; do ssh-keygen -q -t ed25519 -N '' -f $key; done; mkdir -p /run/sshd
             /usr/sbin/sshd -f /dev/null -h $PWD/host -o ListenAddress=127.0.0.1:{port} -o PidFile=none \
               -o AuthorizedKeysFile=$PWD/user.pub -o KexAlgorithms=curve25519-sha256
             for _ in $(seq 60); do ssh-keyscan -p {port} -t ed25519 127.0.0.1 2>&1 && break; sleep 1; done"
        ));
        self.secrets.ssh_key = Some(self.sh("sed 's/$/\\r/' user").into_bytes());
        let zfs = json!({"host": "root@127.0.0.1", "dataset": format!("{name}/b")});
        let ssh = json!({"hostKey": host_key, "port": port});
        self.use_target(json!({"zfs": zfs, "ssh": ssh, "allowPlaintext": true}));
    }

    fn use_target(&mut self, spec: Value) {
        self.spec = serde_json::from_value(spec).unwrap();
    }

    async fn disks(&self) -> Vec<Name> {
        let disks = find_disks(&self.datasets, self.spec.removable.as_ref().unwrap()).await;
        disks.unwrap().iter().map(|disk| disk.name.clone()).collect()
    }

    /// Opens the target, with the first disk that is plugged in, and closes it after the work.
    async fn job<T>(&self, work: impl AsyncFnOnce(&Target) -> Result<T>) -> Result<T> {
        let disks = if self.spec.removable.is_some() { self.disks().await } else { Vec::new() };
        let (spec, secrets, folder) = (&self.spec, &self.secrets, self.folder.path());
        let access = TargetAccess { spec, secrets, disk: disks.first(), create: true };
        let target = Target::open(&self.datasets, &BackupDirs::of(folder, folder), access).await?;
        let result = work(&target).await;
        let closed = target.close().await;
        result.and_then(|value| closed.map(|()| value))
    }

    /// Takes a snapshot, prunes the earlier ones that are not held, and saves it.
    async fn back_up(&mut self) -> Result<Saved> {
        self.snapshots += 1;
        let name =
            SnapshotName { epoch: Epoch(1), seq: self.snapshots, purpose: Purpose::Replication };
        let (id, time) = (DatasetId::Grain(GRAIN), Timestamp(1000 * self.snapshots.cast_signed()));
        let before = self.datasets.get_existing(id).await.unwrap();
        let guid = self.datasets.snapshot(GRAIN, &name, time).await.unwrap().guid;
        let earlier = before.snapshots.iter().map(|snapshot| snapshot.guid);
        let unused: Vec<_> =
            earlier.filter(|it| before.holds.values().all(|held| held != it)).collect();
        self.datasets.prune(GRAIN, &unused).await.unwrap();
        let (subject, name) = (Subject::Grain(GRAIN), "book".parse().unwrap());
        let label = Label { subject, name, cluster: ClusterId(7), is_trial: false, id: guid, time };
        let disks = self
            .spec
            .disks()
            .iter()
            .map(|disk| scrap_host::backup::base_key(&self.spec, Some(disk)));
        let source = Source::Snapshot { id, previous: None, bases: &disks.collect::<Vec<_>>() };
        self.job(async |target| target.save(&self.datasets, source, &label).await).await
    }

    /// Restores a backup, and compares it with the grain.
    async fn restore(&self, backup: &Saved) -> Result<()> {
        let (folder, progress) = (self.folder.path().join("restored"), Progress::default());
        self.sh("rm -rf restored/*");
        self.job(async |target| target.restore(&backup.location, &folder, None, &progress).await)
            .await?;
        self.sh("diff -r $GRAIN restored");
        Ok(())
    }

    async fn verify(&self) -> Result<()> {
        self.job(async |target| target.verify(None, true).await).await
    }

    /// Changes the first block of the file `large` on the device of an unencrypted pool that is not imported.
    fn damage(&self, device: &str) {
        self.sh(&format!(
            "at=$(grep -abo -m 1 beginning-of-large {device} | cut -d: -f1)
             printf BEGINNING | dd of={device} bs=1 seek=$at conv=notrunc,fsync status=none"
        ));
    }
}

fn assert_error(error: &TargetError, kind: TargetErrorKind, part: &str) {
    assert!(error.kind == kind && error.what.contains(part), "{error:?}");
}

/// A disk of the machine that can be removed from its bus.
struct Disk {
    device: String,
    pull: String,
}

impl Disk {
    fn new(node: &Node, number: u8) -> Self {
        let device = format!("/dev/disk/by-id/virtio-disk{number}");
        let slot =
            node.sh(&format!("readlink -f /sys/block/$(basename $(readlink {device}))/device/.."));
        Self { device, pull: format!("echo 1 >{slot}/remove") }
    }

    fn plug(&self, node: &Node, other: &Self) {
        node.sh(&format!(
            "echo 1 >/sys/bus/pci/rescan; udevadm settle; {}; udevadm settle",
            other.pull
        ));
        assert!(Path::new(&self.device).exists());
    }
}

#[tokio::test]
#[ignore = "needs vm"]
async fn restore_from_encrypted_disk_keeps_acls_and_attributes() {
    let mut node = Node::new("acls").await;
    node.use_file(false);
    node.sh("setfacl -m u:34:rw $GRAIN/large; setfattr -n user.flag -v seen $GRAIN/large");
    let backup = node.back_up().await.unwrap();
    node.restore(&backup).await.unwrap();
    let [saved, restored] =
        ["$GRAIN", "restored"].map(|it| node.sh(&format!("cd {it}; getfattr -d -m - large")));
    assert!(saved.contains("posix_acl_access"), "{saved}");
    assert_eq!(restored, saved);
}

#[tokio::test]
#[ignore = "needs vm"]
async fn disk_of_a_newer_zfs_is_rejected_and_its_replacement_gets_all_data() {
    let mut node = Node::new("newer").await;
    node.use_file(true);
    node.back_up().await.unwrap();
    node.sh(
        "for step in enable ref; do zhack -d $PWD/usb feature $step red org.example:future; done",
    );
    assert_error(&node.back_up().await.unwrap_err(), TargetErrorKind::NewerPool, "newer ZFS");
    node.use_file(true);
    let backup = node.back_up().await.unwrap();
    node.restore(&backup).await.unwrap();
}

#[tokio::test]
#[ignore = "needs vm"]
async fn damage_on_a_disk_is_found_and_not_passed_on() {
    let mut node = Node::new("damage").await;
    for is_found_by_scrub in [true, false] {
        node.use_file(true);
        let backup = node.back_up().await.unwrap();
        node.verify().await.unwrap();
        node.damage("usb/red");
        let (found, part) = match is_found_by_scrub {
            true => (node.verify().await, "(book)"),
            false => (node.restore(&backup).await, "the backup is damaged"),
        };
        assert_error(&found.unwrap_err(), TargetErrorKind::Damaged, part);
        let next = node.back_up().await.unwrap();
        node.restore(&next).await.unwrap();
        node.job(async |target| target.delete(&[target.list().await?.first().unwrap()]).await)
            .await
            .unwrap();
        node.verify().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs vm"]
async fn pulled_disk_blocks_no_other_one_and_continues_when_it_is_back() {
    let mut node = Node::new("pulled").await;
    let [red, blue] = [3, 4].map(|number| Disk::new(&node, number));
    let disks =
        [node.format("red", "backup", &red.device), node.format("blue", "backup", &blue.device)];
    node.use_target(json!({"removable": {"disks": disks}, "allowPlaintext": true}));
    node.sh(&format!("{}; echo '{}' >midway", blue.pull, red.pull));
    assert_error(&node.back_up().await.unwrap_err(), TargetErrorKind::Unreachable, "unplugged");
    assert_eq!(node.sh("zpool list -H -o health backup"), "SUSPENDED");
    assert_eq!(node.disks().await, []);

    for (disk, other, name) in [(&blue, &red, "blue"), (&red, &blue, "red")] {
        disk.plug(&node, other);
        assert_eq!(node.disks().await, [name.parse().unwrap()]);
        let backup = node.back_up().await.unwrap();
        node.restore(&backup).await.unwrap();
    }
    node.verify().await.unwrap();
    assert!(!node.sh("zpool list -H -o name").contains("backup"));
}

#[tokio::test]
#[ignore = "needs vm"]
async fn interrupted_stream_to_a_server_continues() {
    let mut node = Node::new("resume").await;
    node.use_server("resume", 2201);
    let has_arrived = "[ $(zfs list -Hp -o used resume/b) -gt 1000000 ]";
    node.sh(&format!("echo 'until {has_arrived}; do sleep 1; done; ss -K sport 2201' >midway"));
    assert_eq!(node.back_up().await.unwrap_err().kind, TargetErrorKind::Unreachable);
    node.sh("while pidof -s zfs; do sleep 1; done; echo new >$GRAIN/small");
    let traffic =
        |node: &Node| node.sh("cat /sys/class/net/lo/statistics/tx_bytes").parse::<u64>().unwrap();
    let before = traffic(&node);
    let backup = node.back_up().await.unwrap();
    assert!(traffic(&node) - before < 4 << 20);
    assert!(node.datasets.get_existing(GRAIN.into()).await.unwrap().holds.is_empty());
    node.restore(&backup).await.unwrap();
}

#[tokio::test]
#[ignore = "needs vm"]
async fn server_reports_its_damage_and_that_it_is_off() {
    let mut node = Node::new("server").await;
    node.use_server("server", 2202);
    let backup = node.back_up().await.unwrap();
    node.verify().await.unwrap();
    assert!(!node.sh("zpool status server").contains("scrub"));
    node.sh("zpool export server");
    node.damage("pool");
    node.sh("zpool import -d $PWD server");
    assert_error(
        &node.restore(&backup).await.unwrap_err(),
        TargetErrorKind::Damaged,
        "cannot send",
    );
    node.sh("zpool scrub -w server");
    assert_error(&node.verify().await.unwrap_err(), TargetErrorKind::Damaged, "(book)");

    node.sh("nft 'table ip off { chain in { type filter hook input priority 0; tcp dport 2202 drop; }; }'");
    assert_error(&node.verify().await.unwrap_err(), TargetErrorKind::Unreachable, "timed out");
}
