//! Tests encrypted roots: without its key, the storage is not ready; with their keys, pools exchange copies.

use std::path::Path;

use scrap_host::storage::datasets::{Cause, DatasetOptions, Datasets, PoolState};
use scrap_host::storage::zfs::{ZfsDatasets, ZfsSettings};

use super::{ZfsBench, new_settings, run_program, run_until_not_busy};
use crate::bench::Bench;
use crate::contract::{E1, ID, WEB, copy, snap};

/// Returns settings for a new encrypted root, whose key is in a file.
fn encrypted_root(seed: u64, folder: &Path) -> ZfsSettings {
    let settings = new_settings(seed);
    let key = folder.join(format!("key-{seed}"));
    std::fs::write(&key, [u8::try_from(seed).unwrap(); 32]).unwrap();
    let location = format!("keylocation=file://{}", key.display());
    let options = ["mountpoint=none", "encryption=on", "keyformat=raw", &location];
    let options = options.into_iter().flat_map(|option| ["-o", option]);
    let create: Vec<&str> =
        std::iter::once("create").chain(options).chain([settings.root.as_str()]).collect();
    run_program("zfs", &create).unwrap();
    settings
}

async fn open(settings: ZfsSettings) -> ZfsBench {
    ZfsBench { datasets: ZfsDatasets::open(settings.clone()).await.unwrap(), settings }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs openzfs"]
async fn storage_is_not_ready_until_its_key_is_loaded() {
    let folder = tempfile::tempdir().unwrap();
    let settings = encrypted_root(1, folder.path());
    let mut bench = open(settings.clone()).await;
    bench.datasets.create(WEB, E1, DatasetOptions::default()).await.unwrap();
    bench.write(WEB, "a", b"one");
    assert_eq!(bench.datasets.health().await.unwrap().state, PoolState::Online);

    // The state after a reboot.
    let root = settings.root.as_str();
    run_until_not_busy("zfs", &["unmount", &bench.name(&ID.to_string())]).unwrap();
    run_until_not_busy("zfs", &["unload-key", root]).unwrap();
    let health = bench.datasets.health().await.unwrap_err();
    assert!(matches!(health.cause, Cause::KeyNotLoaded { .. }), "{health:?}");
    assert!(!health.is_storage_failure(), "the data is not lost");
    let refused = ZfsDatasets::open(settings.clone()).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("run `zfs load-key {root}`")), "{refused}");

    run_program("zfs", &["load-key", root]).unwrap();
    assert_eq!(bench.datasets.health().await.unwrap().state, PoolState::Online);
    bench.reopen();
    assert_eq!(bench.read(WEB, "a").unwrap(), b"one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs openzfs"]
async fn encrypted_pools_with_different_keys_exchange_copies() {
    let folder = tempfile::tempdir().unwrap();
    let first = encrypted_root(1, folder.path());
    let a = open(first).await;
    let b = open(encrypted_root(2, folder.path())).await;
    a.datasets.create(WEB, E1, DatasetOptions::default()).await.unwrap();
    let mut base = None;
    for (seq, contents) in [(1, "one"), (2, "two")] {
        a.write(WEB, "a", contents.as_bytes());
        let next = snap(&a.datasets, seq).await.guid;
        copy(&a.datasets, &b.datasets, base, next).await;
        base = Some(next);
    }
    assert_eq!(b.datasets.get(ID).await.unwrap().unwrap().snapshots.len(), 2);
}
