//! Tests a node with a second pool.

use scrap_host::storage::datasets::{Cause, DatasetId, DatasetOptions, Datasets};
use scrap_host::storage::zfs::ZfsPools;
use scrap_schema::id::{Epoch, GrainId, Name};

use super::{ZfsBench, run_until_not_busy};
use crate::bench::Bench;
use crate::contract::{ID, WEB, snap};

const OTHER: GrainId = GrainId(WEB.0 + 1);

fn bulk() -> Name {
    "bulk".parse().unwrap()
}

/// Starts a node whose pool `bulk` has this root.
async fn start(main: &ZfsBench, root: Option<&str>) -> ZfsPools {
    let others = root.map(|root| (bulk(), root.to_owned())).into_iter().collect();
    ZfsPools::open(main.settings.clone(), &others, None).await.unwrap()
}

async fn create(pools: &ZfsPools, volume: GrainId, pool: Option<&Name>) {
    pools.prefer(volume, pool).await.unwrap();
    pools.create(volume, Epoch(1), DatasetOptions::default()).await.unwrap();
}

async fn listed(pools: &impl Datasets) -> Vec<DatasetId> {
    pools.list().await.unwrap().into_iter().map(|it| it.id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn data_stays_in_its_pool_and_a_clone_can_change_it() {
    let (main, second) = (ZfsBench::new(1), ZfsBench::new(2));
    let pools = start(&main, Some(&second.settings.root)).await;
    pools.check(&bulk()).await.unwrap();
    create(&pools, WEB, None).await;
    std::fs::write(pools.path(WEB).join("photo"), "sea").unwrap();
    let snapshot = snap(&pools, 1).await;

    for volume in [WEB, OTHER] {
        pools.prefer(volume, Some(&bulk())).await.unwrap();
    }
    pools.clone_from(ID, snapshot.guid, OTHER, Epoch(1), DatasetOptions::default()).await.unwrap();
    assert_eq!(std::fs::read(pools.path(OTHER).join("photo")).unwrap(), b"sea");
    assert_eq!(listed(&main.datasets).await, [ID]);
    assert_eq!(listed(&second.datasets).await, [OTHER.into()]);
    assert_eq!(listed(&pools).await, [ID, OTHER.into()]);

    pools.destroy(OTHER.into()).await.unwrap();
    assert_eq!(start(&main, Some(&second.settings.root)).await.volumes(&bulk()), [].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn missing_pool_is_not_empty_and_a_second_copy_is_reported() {
    let (main, second) = (ZfsBench::new(1), ZfsBench::new(2));
    let pools = start(&main, Some(&second.settings.root)).await;
    pools.check(&bulk()).await.unwrap();
    create(&pools, WEB, Some(&bulk())).await;

    let pools = start(&main, Some("absent/scrap")).await;
    assert!(matches!(pools.check(&bulk()).await, Err(Cause::PoolMissing { .. })));
    assert_eq!(pools.volumes(&bulk()), [WEB].into());
    let errors = [
        pools.get(ID).await.unwrap_err(),
        pools.prefer(WEB, None).await.unwrap_err(),
        pools.create(WEB, Epoch(2), DatasetOptions::default()).await.unwrap_err(),
        pools.prefer(OTHER, Some(&bulk())).await.unwrap_err(),
    ];
    assert!(errors.iter().all(|it| matches!(it.cause, Cause::PoolUnavailable)), "{errors:?}");
    create(&pools, OTHER, None).await;

    // The operator gives up the pool, and adds it again later.
    create(&start(&main, None).await, WEB, Some(&bulk())).await;
    let pools = start(&main, Some(&second.settings.root)).await;
    let (unused, used) = (&second.settings.root, main.name(&ID.to_string()));
    let problem = pools.check(&bulk()).await.unwrap().what.unwrap();
    assert!(problem.contains(&format!("{unused} has a second copy of {used},")), "{problem}");
    assert_eq!(pools.path(WEB), main.datasets.path(WEB));
    assert_eq!(listed(&pools).await, [ID, OTHER.into()]);

    let (old, kept) = (second.name(&ID.to_string()), second.name("kept"));
    run_until_not_busy("zfs", &["rename", &old, &kept]).unwrap();
    assert_eq!(pools.check(&bulk()).await.unwrap().what, None);
}
