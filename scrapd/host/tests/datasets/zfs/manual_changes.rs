//! Tests manual changes and missing tools. The backend reports each of them and deletes nothing because of them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use scrap_host::storage::datasets::{Cause, DatasetId, DatasetOptions, DatasetRole, Datasets};
use scrap_host::storage::zfs::{ZfsDatasets, ZfsSettings};
use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;

use super::{ZfsBench, run_program, run_until_not_busy};
use crate::bench::{Bench, wait_for};
use crate::contract::{
    COPY, E1, ID, WEB, assert_cause, cause, copy, name, pools_with_increment, receive, snap,
};

/// Creates two pools with a common snapshot, and returns the increment to the next one.
async fn two_pools() -> (ZfsBench, ZfsBench, Guid, Vec<u8>) {
    pools_with_increment(b"two").await
}

fn zfs(arguments: &[&str]) -> String {
    run_until_not_busy("zfs", arguments).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn manual_snapshots_are_kept_and_do_not_block_replication() {
    let (_a, b, one, bytes) = two_pools().await;
    let by_me = b.name(&format!("grains/{WEB}@by-me"));
    zfs(&["snapshot", &by_me]);
    receive(&b.datasets, Some(one), &bytes).await.unwrap();
    assert_eq!(b.datasets.get(ID).await.unwrap().unwrap().snapshots.len(), 2);
    assert!(zfs(&["list", "-H", "-o", "name", &by_me]).contains("by-me"));
    zfs(&["snapshot", &b.name(&format!("grains/{WEB}@later"))]);
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(
        b.datasets.written(ID).await.unwrap().bytes.0,
        0,
        "a manual snapshot is not a write"
    );
    b.write(WEB, "a", b"three");
    assert!(b.datasets.written(ID).await.unwrap().bytes.0 > 0);
    let own = snap(&b.datasets, 7).await.guid;
    b.datasets.prune(WEB, &[one]).await.unwrap();
    let line = b.datasets.get(ID).await.unwrap().unwrap().snapshots;
    assert_eq!(line.last().unwrap().guid, own);
    assert!(zfs(&["list", "-H", "-o", "name", &by_me]).contains("by-me"), "pruning keeps it");
}

/// Removes a copy that has a snapshot by hand, and then the snapshot: with the command that the node reports, or alone.
async fn remove_copy_with_foreign_snapshot(by_command: bool) {
    let (a, mut b, ..) = two_pools().await;
    zfs(&["snapshot", &b.name(&format!("grains/{WEB}@by-me"))]);
    b.datasets.destroy(ID).await.unwrap();
    assert_eq!(b.datasets.get(ID).await.unwrap(), None);
    // Its place is free for another copy.
    let two = a.datasets.get(ID).await.unwrap().unwrap().snapshots.last().unwrap().guid;
    copy(&a.datasets, &b.datasets, None, two).await;
    b.reopen();
    let reported = b.datasets.health().await.unwrap().what.unwrap();
    let command: Vec<&str> = reported.split('`').nth(1).unwrap().split(' ').collect();
    let removed = command[3];
    assert!(reported.contains(&format!("{removed}@by-me")), "{reported}");
    if by_command {
        zfs(&command[1..]);
    } else {
        zfs(&["destroy", &format!("{removed}@by-me")]);
    }
    b.datasets.list().await.unwrap();
    assert_eq!(b.datasets.health().await.unwrap().what, None);
    assert!(run_program("zfs", &["list", removed]).is_err(), "{removed} still exists");
    assert!(b.datasets.get(ID).await.unwrap().is_some(), "the new copy stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn removed_dataset_stays_until_foreign_snapshots_are_destroyed() {
    for by_command in [true, false] {
        remove_copy_with_foreign_snapshot(by_command).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn views_with_foreign_snapshots_are_removed() {
    let (_a, b, one, _) = two_pools().await;
    b.datasets.view(ID, Some(one)).await.unwrap();
    let views = || zfs(&["list", "-H", "-r", "-d", "1", "-o", "name", &b.name("views")]);
    assert_eq!(views().lines().count(), 2);
    zfs(&["snapshot", "-r", &format!("{}@by-me", b.settings.root)]);
    b.datasets.unmount_views(ID).await.unwrap();
    assert_eq!(views().lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn modified_copy_is_not_overwritten() {
    let (_a, b, one, bytes) = two_pools().await;
    let dataset = b.name(&format!("grains/{WEB}"));
    let at = b.settings.mount_root.join("by-hand");
    zfs(&["set", "readonly=off", &dataset]);
    zfs(&["set", &format!("mountpoint={}", at.display()), &dataset]);
    zfs(&["mount", &dataset]);
    fs::write(at.join("mine"), b"precious").unwrap();
    zfs(&["unmount", &dataset]);
    let refused = receive(&b.datasets, Some(one), &bytes).await;
    assert_cause!(refused, Cause::Diverged { newest, from } if newest == Some(one) && from == newest);
    zfs(&["snapshot", &format!("{dataset}@mine")]);
    let Cause::ChangedCopy { snapshot, command } =
        cause(receive(&b.datasets, Some(one), &bytes).await)
    else {
        panic!("the error does not name the snapshot");
    };
    assert_eq!(snapshot, format!("{dataset}@mine"));
    // The command of the message keeps the changes and makes room for a new copy.
    let command: Vec<&str> = command.split(' ').collect();
    zfs(&command[1..]);
    assert_eq!(b.datasets.get(ID).await.unwrap(), None);
    let moved = command[3];
    zfs(&["mount", moved]);
    assert_eq!(fs::read(at.join("mine")).unwrap(), b"precious");
    zfs(&["unmount", moved]);
    zfs(&["destroy", "-r", moved]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs, zfs-fuse"]
async fn copy_continues_after_a_power_cut_in_the_last_step_of_a_receive() {
    // The pool rejects the short stream at its end, and the long one before.
    for size in [3, 8 << 20] {
        let content: Vec<u8> =
            (0..size).map(|it: u32| it.wrapping_mul(it).to_be_bytes()[1]).collect();
        let (_a, b, one, bytes) = pools_with_increment::<ZfsBench>(&content).await;
        let (dataset, at) = (b.name(&format!("grains/{WEB}")), b.settings.mount_root.join("half"));
        // The same state: new files without their snapshot, in a copy with the properties of a copy.
        zfs(&["set", "readonly=off", &dataset]);
        zfs(&["set", &format!("mountpoint={}", at.display()), &dataset]);
        zfs(&["mount", &dataset]);
        fs::write(at.join("new"), b"received").unwrap();
        zfs(&["unmount", &dataset]);
        zfs(&["set", "readonly=on", &dataset]);
        zfs(&["set", "mountpoint=none", &dataset]);
        assert_cause!(receive(&b.datasets, Some(one), &bytes).await, Cause::Busy(_));
        receive(&b.datasets, Some(one), &bytes).await.unwrap();
        assert_eq!(b.datasets.get(ID).await.unwrap().unwrap().snapshots.len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn open_head_remounts_dataset_and_reports_missing_one() {
    let (a, _b, _one, _bytes) = two_pools().await;
    let (dataset, moved_to) = (a.name(&format!("grains/{WEB}")), a.name("aside"));
    zfs(&["unmount", &dataset]);
    assert!(a.read(WEB, "a").is_none());
    a.datasets.ensure_head_mounted(WEB).await.unwrap();
    assert_eq!(a.read(WEB, "a").unwrap(), b"two", "the dataset is mounted again");
    zfs(&["unmount", &dataset]);
    zfs(&["rename", &dataset, &moved_to]);
    assert_cause!(a.datasets.ensure_head_mounted(WEB).await, Cause::Missing);
    zfs(&["rename", &moved_to, &dataset]);
    a.datasets.ensure_head_mounted(WEB).await.unwrap();
    assert_eq!(a.read(WEB, "a").unwrap(), b"two", "the data is unchanged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn destroyed_base_is_reported() {
    let (a, b, one, bytes) = two_pools().await;
    zfs(&["destroy", &b.name(&format!("grains/{WEB}@{}", name(1, 1)))]);
    let refused = receive(&b.datasets, Some(one), &bytes).await;
    assert_cause!(refused, Cause::Diverged { newest: None, .. });
    assert!(b.datasets.get(ID).await.unwrap().unwrap().snapshots.is_empty());
    zfs(&["destroy", &a.name(&format!("grains/{WEB}@{}", name(1, 1)))]);
    let refused = a.datasets.send(ID, None, one, &mut Vec::new()).await;
    assert_cause!(refused, Cause::NoSnapshot(guid) if guid == one);
}

/// Tests the loss of a held snapshot, with libzfs_core or with the `zfs` program. With `bookmarks`, its bookmark
/// replaces it.
async fn check_destroyed_held_base(by_programs: bool, bookmarks: bool) {
    let (mut a, b, one, _) = two_pools().await;
    if by_programs {
        // A path to the program disables libzfs_core.
        let zfs = run_program("sh", &["-c", "command -v zfs"]).unwrap();
        a.settings.zfs = zfs.trim().into();
        a.settings.plain = !bookmarks;
        a.reopen();
    }
    let grain = a.name(&format!("grains/{WEB}"));
    let first = format!("{grain}@{}", name(1, 1));
    let list = || zfs(&["get", "-Hp", "-r", "-d", "1", "-o", "name", "guid", &grain]);
    let marked = |seq| list().lines().any(|it| it.ends_with(&format!("#{}", name(1, seq))));
    a.datasets.hold(WEB, one, "last:2").await.unwrap();
    // Hold it again: the bookmark exists already.
    a.reopen();
    a.datasets.hold(WEB, one, "last:2").await.unwrap();
    assert_cause!(a.datasets.prune(WEB, &[one]).await, Cause::Held(_));
    zfs(&["release", "scrap:held", &first]);
    zfs(&["destroy", &first]);
    a.reopen();
    let seen = a.datasets.get(ID).await.unwrap().unwrap();
    let two = seen.snapshots.last().unwrap().guid;
    assert_eq!(seen.snapshots.len(), 1);

    if bookmarks {
        let bookmarks = seen.bookmarks.iter().map(|it| (it.guid, it.name.seq));
        assert_eq!(bookmarks.collect::<Vec<_>>(), [(one, 1)]);
        assert_eq!(seen.holds.get("last:2"), Some(&one));
        assert!(a.datasets.estimate(ID, Some(one), two).await.unwrap() > 0);
        copy(&a.datasets, &b.datasets, Some(one), two).await;
        let missing = a.datasets.send(ID, Some(two), one, &mut Vec::new()).await;
        assert_cause!(missing, Cause::NoSnapshot(_));
        // The next hold with this tag deletes the old bookmark.
        let held = a.datasets.hold(WEB, two, "last:2").await.unwrap();
        assert_eq!((held.bookmarks, marked(1), marked(2)), (Vec::new(), false, true));
        a.datasets.hold(WEB, two, "last:3").await.unwrap();
        a.datasets.release(WEB, "last:2").await.unwrap();
        assert!(marked(2), "another tag holds it");
        a.datasets.release(WEB, "last:3").await.unwrap();
        assert!(!marked(2));
        // The snapshot can be held again, which creates a new bookmark.
        a.datasets.hold(WEB, two, "last:2").await.unwrap();
        assert!(marked(2));
    } else {
        assert_eq!((seen.bookmarks, seen.holds.get("last:2")), (Vec::new(), None));
        let missing = a.datasets.send(ID, Some(one), two, &mut Vec::new()).await;
        assert_cause!(missing, Cause::NoSnapshot(_));
    }
    a.datasets.destroy(ID).await.unwrap();
    assert!(a.datasets.get(ID).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs openzfs"]
async fn bookmark_replaces_destroyed_base() {
    check_destroyed_held_base(false, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs openzfs"]
async fn bookmark_replaces_destroyed_base_without_libzfs() {
    check_destroyed_held_base(true, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn destroyed_base_is_missing_without_bookmarks() {
    check_destroyed_held_base(true, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn renamed_dataset_is_missing_and_unknown_one_is_foreign() {
    let (_a, b, one, bytes) = two_pools().await;
    let (dataset, moved_to) = (b.name(&format!("grains/{WEB}")), b.name("grains/renamed"));
    zfs(&["rename", &dataset, &moved_to]);
    assert_eq!(b.datasets.get(ID).await.unwrap(), None);
    assert_cause!(b.datasets.written(ID).await, Cause::Missing);
    assert_cause!(receive(&b.datasets, Some(one), &bytes).await, Cause::Missing);
    assert_eq!(b.datasets.list().await.unwrap(), []);
    zfs(&["create", &dataset]);
    assert_cause!(b.datasets.get(ID).await, Cause::Foreign { ref what } if what.contains(&dataset));
    assert_cause!(b.datasets.create(WEB, E1, DatasetOptions::default()).await, Cause::Exists);
    assert_eq!(b.datasets.list().await.unwrap(), []);
    zfs(&["destroy", &dataset]);
    zfs(&["rename", &moved_to, &dataset]);
    receive(&b.datasets, Some(one), &bytes).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn missing_root_is_an_error() {
    let (_a, b, ..) = two_pools().await;
    let moved_to = format!("{}-aside", b.settings.root);
    zfs(&["rename", &b.settings.root, &moved_to]);
    assert_cause!(b.datasets.get(ID).await, Cause::PoolMissing { .. });
    assert_cause!(b.datasets.list().await, Cause::PoolMissing { .. });
    assert_cause!(b.datasets.space().await, Cause::PoolMissing { .. });
    assert!(matches!(
        b.datasets.create(COPY, E1, DatasetOptions::default()).await.unwrap_err().cause,
        Cause::PoolMissing { .. }
    ));
    zfs(&["rename", &moved_to, &b.settings.root]);
    assert!(b.datasets.get(ID).await.unwrap().is_some());
    let nowhere = ZfsSettings::new("scrap-no-such-pool/scrap", &b.settings.mount_root);
    let refused = ZfsDatasets::open(nowhere).await.unwrap_err();
    assert!(matches!(refused, Cause::PoolMissing { .. }), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn manual_hold_is_reported() {
    let (a, ..) = two_pools().await;
    let one = a.datasets.get(ID).await.unwrap().unwrap().snapshots[0].clone();
    let full = a.name(&format!("grains/{WEB}@{}", one.name));
    zfs(&["hold", "by-me", &full]);
    let two = a.datasets.get(ID).await.unwrap().unwrap().snapshots[1].guid;
    snap(&a.datasets, 3).await;
    assert_cause!(a.datasets.prune(WEB, &[one.guid, two]).await, Cause::Held(ref why) if why.contains("zfs hold"));
    assert_eq!(
        a.datasets.get(ID).await.unwrap().unwrap().snapshots.len(),
        2,
        "the other one is pruned"
    );
    a.datasets.hold(WEB, one.guid, "last:2").await.unwrap();
    a.datasets.release(WEB, "last:2").await.unwrap();
    zfs(&["release", "by-me", &full]);
    a.datasets.prune(WEB, &[one.guid]).await.unwrap();
    assert_eq!(a.datasets.get(ID).await.unwrap().unwrap().snapshots.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn busy_dataset_keeps_its_role() {
    let mut bench = ZfsBench::new(1);
    bench.settings.time_limit = Duration::from_millis(300);
    bench.reopen();
    bench.datasets.create(WEB, E1, DatasetOptions::default()).await.unwrap();
    bench.write(WEB, "a", b"one");
    snap(&bench.datasets, 1).await;
    let used = fs::File::open(bench.head(WEB).join("a")).unwrap();
    let refused = bench.datasets.set_role(WEB, DatasetRole::Standby, Epoch(2)).await;
    assert_cause!(refused, Cause::Busy(_));
    assert_eq!(bench.datasets.get(ID).await.unwrap().unwrap().role, DatasetRole::Owner);
    drop(used);
    bench.settings.time_limit = Duration::from_secs(10);
    bench.reopen();
    bench.write(WEB, "b", b"goes on");
    snap(&bench.datasets, 2).await;
    bench.datasets.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
}

/// Creates a program that runs a line of shell script.
fn fake_tools(folder: &Path, line: &str) -> ZfsSettings {
    let program = folder.join("zfs");
    fs::write(&program, format!("#!/bin/sh\n{line}\n")).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let mut settings = ZfsSettings::new("tank/scrap", folder.join("mounts"));
    settings.zfs = program.clone().into();
    settings.zpool = program.into();
    settings.limit = Duration::from_millis(500);
    settings.time_limit = Duration::from_millis(200);
    settings
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_hanging_or_failing_tools_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let open =
        async |line: &str| ZfsDatasets::open(fake_tools(folder.path(), line)).await.unwrap_err();
    let hangs = open("exec sleep 60").await;
    assert!(
        matches!(hangs, Cause::Hanging { ref program, .. } if program.contains("version")),
        "{hangs:?}"
    );
    let later = open("if [ \"$1\" = version ]; then echo zfs-2.3.2; else exec sleep 60; fi").await;
    assert!(
        matches!(later, Cause::Hanging { ref program, .. } if program.contains("tank/scrap")),
        "{later:?}"
    );
    let suspended = "echo 'cannot open: pool I/O is currently suspended' >&2; exit 1";
    let suspended = open(&format!("[ \"$1\" = version ] && exit 0; {suspended}")).await;
    assert!(matches!(suspended, Cause::Suspended(_)), "{suspended:?}");
    let denied = open("[ \"$1\" = version ] && exit 0; echo 'permission denied' >&2; exit 1").await;
    assert!(matches!(denied, Cause::Permission(_)), "{denied:?}");
    let busy = open("[ \"$1\" = version ] && exit 0; echo 'dataset is busy' >&2; exit 1").await;
    assert!(matches!(busy, Cause::Busy(_)), "the number of retries is limited: {busy:?}");
    let unloaded = "echo 'The ZFS modules are not loaded.' >&2; exit 1";
    let unloaded = open(unloaded).await;
    assert!(
        matches!(unloaded, Cause::Program { message: ref output, .. } if output.contains("modules")),
        "{unloaded:?}"
    );

    let mut settings = fake_tools(folder.path(), "");
    settings.zfs = "/no/such/zfs".into();
    let missing = ZfsDatasets::open(settings).await.unwrap_err();
    assert!(
        matches!(missing, Cause::ProgramMissing { ref program } if program == "/no/such/zfs"),
        "{missing:?}"
    );
    let bad = ZfsDatasets::open(ZfsSettings::new("tank", "/srv")).await.unwrap_err();
    assert!(matches!(bad, Cause::Io { .. }) && bad.to_string().contains("pool/dataset"), "{bad}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn datasets_do_not_inherit_sharing_from_root() {
    let (_a, mut b, one, bytes) = two_pools().await;
    let root = b.settings.root.clone();
    let shared = || {
        let get = ["get", "-H", "-r", "-o", "name,property,value", "sharenfs,sharesmb", &root];
        let out = zfs(&get);
        let rows = out.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let rows = rows.filter(|row| row[0] != root && !row[0].contains('@') && row[2] != "off");
        rows.map(|row| row.join(" ")).collect::<Vec<_>>()
    };
    for property in ["sharenfs=on", "sharesmb=on"] {
        zfs(&["set", property, &root]);
    }
    assert_eq!(shared(), Vec::<String>::new(), "copies");
    // An operator can make the parents inherit these properties.
    for below in ["grains", "incoming", "orphans"] {
        zfs(&["inherit", "sharenfs", &b.name(below)]);
        zfs(&["inherit", "sharesmb", &b.name(below)]);
    }
    assert!(!shared().is_empty());
    b.reopen();
    assert_eq!(shared(), Vec::<String>::new(), "after the next start");
    receive(&b.datasets, Some(one), &bytes).await.unwrap();
    b.datasets.create(COPY, E1, DatasetOptions::default()).await.unwrap();
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    b.datasets.view(ID, Some(one)).await.unwrap();
    assert_eq!(shared(), Vec::<String>::new(), "heads and views");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn datasets_are_excluded_from_automatic_snapshots() {
    let (_a, mut b, ..) = two_pools().await;
    let below = b.name(&format!("grains/{WEB}"));
    let value =
        || zfs(&["get", "-H", "-o", "value", "com.sun:auto-snapshot", &below]).trim().to_owned();
    assert_eq!(value(), "false");
    zfs(&["set", "com.sun:auto-snapshot=true", &b.settings.root]);
    b.reopen();
    assert_eq!(value(), "true", "the choice of the operator stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn open_finishes_interrupted_destroy() {
    let (mut a, ..) = two_pools().await;
    let (dataset, trash) = (a.name(&format!("grains/{WEB}")), a.name("trash/left.0"));
    zfs(&["unmount", &dataset]);
    zfs(&["rename", &dataset, &trash]);
    let moved_to = a.name(&format!("incoming/{COPY}"));
    zfs(&["create", &moved_to]);
    a.reopen();
    assert_eq!(a.datasets.list().await.unwrap(), []);
    for gone in [trash, moved_to] {
        assert!(run_program("zfs", &["list", &gone]).is_err(), "{gone}");
    }
    assert_eq!(a.datasets.get(DatasetId::Grain(COPY)).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn overdue_scrub_is_started() {
    let (a, ..) = two_pools().await;
    let before = Timestamp(i64::MAX);
    assert!(a.datasets.scrub(before).await.unwrap());
    let scrubbed = async || {
        let health = a.datasets.health().await.unwrap();
        health.scrubbed.filter(|_| !health.busy)
    };
    wait_for(async || scrubbed().await.is_some()).await;
    let ended = scrubbed().await.unwrap();
    assert!(!a.datasets.scrub(ended).await.unwrap(), "the last scrub is recent enough");
}
