//! Tests datasets that an administrator has created below that of a grain. They contain data that is nowhere else.

use std::fs;
use std::time::Duration;

use scrap_host::storage::datasets::{DatasetRole, Datasets};
use scrap_schema::id::Epoch;

use super::{ZfsBench, run_until_not_busy};
use crate::bench::Bench;
use crate::contract::{ID, WEB, owner, snap};

fn zfs(arguments: &[&str]) -> String {
    run_until_not_busy("zfs", arguments).unwrap()
}

/// Creates an owner with a child dataset that contains a file. Returns the name of the child.
async fn owner_with_child() -> (ZfsBench, String) {
    let bench = owner::<ZfsBench>(1).await;
    let child = bench.name(&format!("grains/{WEB}/db"));
    zfs(&["create", &child]);
    fs::write(bench.head(WEB).join("db/a"), b"only here").unwrap();
    (bench, child)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn child_dataset_outlives_its_grain() {
    let (bench, child) = owner_with_child().await;
    let others = bench.datasets.other_datasets().await.unwrap();
    assert_eq!(others.children[&WEB].names, [child]);
    assert!(others.children[&WEB].used.0 > 0);
    bench.datasets.destroy(ID).await.unwrap();
    assert_eq!(bench.datasets.get(ID).await.unwrap(), None);
    let problem = bench.datasets.health().await.unwrap().what.unwrap();
    assert!(problem.contains("/db"), "{problem}");
    let list = zfs(&["list", "-H", "-r", "-o", "name", &bench.name("trash")]);
    let kept = list.lines().find(|name| name.ends_with("/db")).unwrap();
    zfs(&["set", &format!("mountpoint={}", bench.head(WEB).display()), kept]);
    run_until_not_busy("zfs", &["mount", kept]).ok();
    assert_eq!(fs::read(bench.head(WEB).join("a")).unwrap(), b"only here");
    zfs(&["destroy", kept]);
    bench.datasets.list().await.unwrap();
    let list = zfs(&["list", "-H", "-r", "-o", "name", &bench.name("trash")]);
    assert_eq!(list.trim(), bench.name("trash"), "nothing is left to keep");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn child_dataset_is_found_after_a_boot() {
    let (mut bench, child) = owner_with_child().await;
    // At a boot, ZFS mounts the child before `scrapd` mounts the head.
    zfs(&["unmount", &bench.name(&format!("grains/{WEB}"))]);
    zfs(&["mount", &child]);
    bench.reopen();
    assert_eq!(fs::read(bench.head(WEB).join("db/a")).unwrap(), b"only here");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn child_dataset_of_a_copy_does_not_hide_newer_files() {
    let (bench, child) = owner_with_child().await;
    snap(&bench.datasets, 1).await;
    bench.datasets.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    bench.datasets.set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
    assert!(!bench.head(WEB).join("db/a").exists());
    zfs(&["mount", &child]);
    assert_eq!(fs::read(bench.head(WEB).join("db/a")).unwrap(), b"only here");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn child_dataset_with_a_mountpoint_does_not_keep_the_head_mounted() {
    let (mut bench, child) = owner_with_child().await;
    bench.settings.time_limit = Duration::from_millis(300);
    bench.reopen();
    let place = bench.head(WEB).join("other").display().to_string();
    zfs(&["set", &format!("mountpoint={place}"), &child]);
    snap(&bench.datasets, 1).await;
    bench.datasets.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    assert_eq!(bench.datasets.get(ID).await.unwrap().unwrap().role, DatasetRole::Standby);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn restore_does_not_change_child_datasets() {
    let bench = owner::<ZfsBench>(1).await;
    bench.write(WEB, "notes", b"old");
    let old = snap(&bench.datasets, 1).await.guid;
    // The snapshot does not contain the folder.
    zfs(&["create", &bench.name(&format!("grains/{WEB}/db"))]);
    fs::write(bench.head(WEB).join("db/a"), b"only here").unwrap();
    bench.write(WEB, "notes", b"new");
    bench.datasets.restore(WEB, old).await.unwrap();
    assert_eq!(fs::read(bench.head(WEB).join("notes")).unwrap(), b"old");
    assert_eq!(fs::read(bench.head(WEB).join("db/a")).unwrap(), b"only here");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn head_is_not_mounted_without_its_child_datasets() {
    let (mut bench, child) = owner_with_child().await;
    bench.write(WEB, "file", b"x");
    zfs(&["unmount", &bench.name(&format!("grains/{WEB}"))]);
    // Nothing can be mounted on a file.
    let file = bench.head(WEB).join("file").display().to_string();
    zfs(&["set", &format!("mountpoint={file}"), &child]);
    bench.reopen();
    assert!(bench.datasets.ensure_head_mounted(WEB).await.is_err());
    zfs(&["inherit", "mountpoint", &child]);
    bench.datasets.ensure_head_mounted(WEB).await.unwrap();
    assert_eq!(fs::read(bench.head(WEB).join("db/a")).unwrap(), b"only here");
}
