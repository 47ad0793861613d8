//! Tests the datasets of volumes, which several grains mount.

use scrap_host::storage::datasets::{DatasetOptions, Datasets};
use scrap_schema::id::{Epoch, GrainId};

use super::{ZfsBench, run_until_not_busy};
use crate::bench::Bench;
use crate::contract::{ID, WEB, snap};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn volume_and_its_clone_ignore_setuid_bits() {
    let (pool, clone) = (ZfsBench::new(1), GrainId(WEB.0 + 1));
    let options = DatasetOptions { is_shared: true, ..DatasetOptions::default() };
    pool.datasets.create(WEB, Epoch(1), options).await.unwrap();
    let snapshot = snap(&pool.datasets, 1).await;
    pool.datasets.clone_from(ID, snapshot.guid, clone, Epoch(1), options).await.unwrap();
    for volume in [WEB, clone] {
        let name = pool.name(&format!("grains/{volume}"));
        let setuid = run_until_not_busy("zfs", &["get", "-H", "-o", "value", "setuid", &name]);
        assert_eq!(setuid.unwrap().trim(), "off", "{name}");
    }
}
