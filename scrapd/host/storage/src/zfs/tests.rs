//! Tests that need internal access: operations that are interrupted after each of their steps. Like the contract suite
//! on ZFS, most of them need a pool: `SCRAP_TEST_ZFS_ROOT` and `SCRAP_TEST_ZFS_MOUNT`.

use std::collections::BTreeMap;
use std::fs;

use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Purpose, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::orphans::ZfsOrphanStep;
use super::restore_orphan::ZfsRestoreStep;
use super::*;
use crate::datasets::{
    CLONE_TAG, DatasetOptions, DatasetRole, Datasets, Incoming, ORIGIN_TAG, OrphanRequest,
};

const WEB: GrainId = GrainId(1);
const RESERVED: Bytes = Bytes(1 << 20);
const ID: DatasetId = DatasetId::Grain(WEB);

/// Returns settings for a new root in the pool.
fn test_settings(name: &str) -> ZfsSettings {
    let var = |name: &str| std::env::var(name).expect(name);
    let (root, mount) = (var("SCRAP_TEST_ZFS_ROOT"), var("SCRAP_TEST_ZFS_MOUNT"));
    let name = format!("i-{}-{name}", std::process::id());
    ZfsSettings::new(format!("{root}/{name}"), PathBuf::from(mount).join(name))
}

async fn destroy_all(pool: ZfsDatasets, settings: &ZfsSettings) {
    for dataset in pool.list().await.unwrap() {
        pool.destroy(dataset.id).await.unwrap();
    }
    for parent in names::PARENTS {
        pool.inner.tools.zfs(&["destroy", &pool.inner.names.parent(parent)]).await.unwrap();
    }
    pool.inner.tools.zfs(&["destroy", &settings.root]).await.unwrap();
    fs::remove_dir_all(&settings.mount_root).unwrap();
}

fn name(seq: u64, purpose: Purpose) -> SnapshotName {
    SnapshotName { epoch: Epoch(1), seq, purpose }
}

async fn holds(pool: &ZfsDatasets) -> BTreeMap<String, Guid> {
    let mut holds = pool.get_existing(WEB.into()).await.unwrap().holds;
    holds.retain(|tag, _| !tag.starts_with(CLONE_TAG));
    holds
}

/// Creates a grain with a common snapshot, a snapshot of its own, and writes after it. Returns the common one. For a
/// clone, that is the snapshot of its template.
async fn diverged(pool: &ZfsDatasets, cloned: bool) -> Guid {
    let reserved = DatasetOptions { reservation: RESERVED, ..DatasetOptions::default() };
    let common = if cloned {
        let at = pool.begin_template(TemplateId(7)).await.unwrap();
        fs::write(at.join("a"), b"template").unwrap();
        let sealed = pool.seal_template(TemplateId(7), Timestamp(1)).await.unwrap();
        let template = DatasetId::Template(TemplateId(7));
        pool.clone_from(template, sealed.guid, WEB, Epoch(1), reserved).await.unwrap();
        sealed.guid
    } else {
        pool.create(WEB, Epoch(1), reserved).await.unwrap();
        fs::write(pool.path(WEB).join("a"), b"common").unwrap();
        pool.snapshot(WEB, &name(1, Purpose::Replication), Timestamp(1)).await.unwrap().guid
    };
    pool.hold(WEB, common, "last:2").await.unwrap();
    let properties = BTreeMap::from([("name".to_owned(), "web".to_owned())]);
    pool.set_properties(ID, properties).await.unwrap();
    fs::write(pool.path(WEB).join("b"), b"own").unwrap();
    let own = pool.snapshot(WEB, &name(2, Purpose::Replication), Timestamp(2)).await.unwrap();
    pool.hold(WEB, own.guid, "last:3").await.unwrap();
    fs::write(pool.path(WEB).join("c"), b"never sent").unwrap();
    common
}

async fn check_orphaning_resumes(last: ZfsOrphanStep, restart: bool, cloned: bool) {
    let settings = test_settings(&format!("aside-{last:?}-{restart}-{cloned}"));
    let mut pool = ZfsDatasets::open(settings.clone()).await.unwrap();
    let base = diverged(&pool, cloned).await;
    let orphaned = name(3, Purpose::Orphan);
    let request =
        OrphanRequest { grain: WEB, base: Some(base), name: orphaned.clone(), now: Timestamp(3) };
    pool.inner.preserve_head(&request, last).await.unwrap();
    if last == ZfsOrphanStep::Marked {
        // State after a power failure: the dataset exists without its properties.
        let orphan = pool.inner.get_existing(DatasetId::Orphan(WEB, Epoch(1))).await.unwrap();
        let (base, half) =
            (&orphan.find_snapshot(base).unwrap().full, pool.inner.names.incoming(ID));
        pool.inner.tools.zfs(&["clone", base, &half]).await.unwrap();
    }
    if restart {
        pool = ZfsDatasets::open(settings.clone()).await.unwrap();
    }
    let orphan = pool.orphan_head(WEB, Some(base), &orphaned, Timestamp(4)).await.unwrap();
    assert_eq!(orphan.snapshots.len(), 3, "{last:?}");
    assert_eq!((orphan.role, orphan.base), (DatasetRole::Orphan, Some(base)), "{last:?}");
    let standby = pool.get(ID).await.unwrap().unwrap();
    assert_eq!((standby.role, standby.snapshots.len()), (DatasetRole::Standby, 1), "{last:?}");
    assert_eq!(standby.properties["name"], "web", "{last:?}");
    let mut expected = BTreeMap::from([("last:2".to_owned(), base)]);
    expected.extend(cloned.then(|| (ORIGIN_TAG.to_owned(), base)));
    assert_eq!(holds(&pool).await, expected, "{last:?}");
    let found = pool.inner.get_existing(ID).await.unwrap();
    let of_orphan = found.clone_of().is_some_and(|of| of.contains("/orphans/"));
    assert!(
        !of_orphan && !found.is_mounted(),
        "{last:?}: the standby is an unmounted dataset of its own"
    );
    assert!(
        found.has_property("reservation", &RESERVED.0.to_string()),
        "{last:?}: the standby keeps its reservation"
    );
    let orphaned = pool.inner.get_existing(orphan.id).await.unwrap();
    assert!(orphaned.has_property("reservation", "0"), "{last:?}: the orphan has no reservation");
    let newest = orphan.snapshots.last().unwrap().guid;
    let copy = GrainId(2);
    pool.clone_from(orphan.id, newest, copy, Epoch(1), DatasetOptions::default()).await.unwrap();
    assert_eq!(fs::read(pool.path(copy).join("c")).unwrap(), b"never sent", "{last:?}");
    // The grain is destroyed first. The snapshots that the orphan needs must stay with the orphan.
    pool.destroy(ID).await.unwrap();
    let preserved = pool.get(orphan.id).await.unwrap().unwrap();
    assert_eq!(preserved.snapshots, orphan.snapshots, "{last:?}");
    destroy_all(pool, &settings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn reader_waits_until_the_orphan_is_complete() {
    let settings = test_settings("early-reader");
    let pool = ZfsDatasets::open(settings.clone()).await.unwrap();
    let (base, orphaned) = (diverged(&pool, false).await, name(3, Purpose::Orphan));
    let newest = pool.inner.get_existing(ID).await.unwrap().newest_guid().unwrap();
    let create =
        async { pool.orphan_head(WEB, Some(base), &orphaned, Timestamp(3)).await.unwrap() };
    let read = async {
        let orphan = DatasetId::Orphan(WEB, Epoch(1));
        while pool.inner.find(orphan).await.unwrap().is_none() {}
        pool.estimate(orphan, Some(base), newest).await.unwrap();
        let standby = pool.inner.get_existing(ID).await.unwrap();
        assert_eq!(standby.clone_of(), None, "the standby owns the common snapshot");
    };
    tokio::join!(create, read);
    destroy_all(pool, &settings).await;
}

const STEPS: [ZfsOrphanStep; 7] = [
    ZfsOrphanStep::Closed,
    ZfsOrphanStep::Frozen,
    ZfsOrphanStep::Moved,
    ZfsOrphanStep::Marked,
    ZfsOrphanStep::Cloned,
    ZfsOrphanStep::Promoted,
    ZfsOrphanStep::Done,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn orphan_creation_continues_after_each_step() {
    for last in STEPS {
        check_orphaning_resumes(last, false, false).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn orphaning_resumes_after_each_step_and_a_restart() {
    for last in STEPS {
        check_orphaning_resumes(last, true, false).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn orphaning_a_clone_resumes_after_each_step_and_a_restart() {
    for last in STEPS {
        check_orphaning_resumes(last, true, true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn restoring_an_orphan_resumes_after_each_step_and_a_restart() {
    for last in [
        ZfsRestoreStep::Cleared,
        ZfsRestoreStep::Whole,
        ZfsRestoreStep::Moved,
        ZfsRestoreStep::Done,
    ] {
        for (restart, cloned) in [(false, false), (true, false), (true, true)] {
            let settings = test_settings(&format!("back-{last:?}-{restart}-{cloned}"));
            let mut pool = ZfsDatasets::open(settings.clone()).await.unwrap();
            let base = diverged(&pool, cloned).await;
            let orphaned = name(3, Purpose::Orphan);
            let orphan = pool.orphan_head(WEB, Some(base), &orphaned, Timestamp(4)).await.unwrap();
            pool.inner.restore_orphan(WEB, Epoch(1), last).await.unwrap();
            if restart {
                pool = ZfsDatasets::open(settings.clone()).await.unwrap();
            }
            match pool.restore_orphan(WEB, Epoch(1)).await {
                Ok(_) => assert!(last < ZfsRestoreStep::Moved, "{last:?}"),
                Err(error) => {
                    assert!(matches!(error.cause, Cause::Missing), "{last:?}: {error:?}");
                    assert!(last >= ZfsRestoreStep::Moved, "{last:?}");
                }
            }
            let back = pool.get(ID).await.unwrap().unwrap();
            assert_eq!(
                (back.role, back.snapshots),
                (DatasetRole::Standby, orphan.snapshots),
                "{last:?}"
            );
            let found = pool.inner.get_existing(ID).await.unwrap();
            let of_an_orphan = found.clone_of().is_some_and(|of| of.contains("/orphans/"));
            assert!(!of_an_orphan, "{last:?}: it is not a clone of an orphan");
            pool.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
            assert_eq!(fs::read(pool.path(WEB).join("c")).unwrap(), b"never sent", "{last:?}");
            destroy_all(pool, &settings).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn writes_after_an_interrupted_orphan_creation_are_kept() {
    let settings = test_settings("later");
    let pool = ZfsDatasets::open(settings.clone()).await.unwrap();
    let base = diverged(&pool, false).await;
    let orphaned = name(3, Purpose::Orphan);
    let request =
        OrphanRequest { grain: WEB, base: Some(base), name: orphaned.clone(), now: Timestamp(3) };
    pool.inner.preserve_head(&request, ZfsOrphanStep::Frozen).await.unwrap();
    // Starting the grain again makes its head writable first.
    pool.set_role(WEB, DatasetRole::Owner, Epoch(1)).await.unwrap();
    fs::write(pool.path(WEB).join("c"), b"later").unwrap();
    let refused = pool.orphan_head(WEB, Some(base), &orphaned, Timestamp(4)).await.unwrap_err();
    assert!(matches!(refused.cause, Cause::Diverged { .. }), "{refused:?}");
    assert_eq!(fs::read(pool.path(WEB).join("c")).unwrap(), b"later");
    destroy_all(pool, &settings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn interrupted_exchange_is_completed() {
    for restart in [false, true] {
        let settings = test_settings(&format!("exchange-{restart}"));
        let mut pool = ZfsDatasets::open(settings.clone()).await.unwrap();
        diverged(&pool, false).await;
        let inner = &pool.inner;
        inner.unmount(&inner.names.of(ID)).await.unwrap();
        // State between the two renames: the old dataset is gone, and the new one is not in its place yet.
        let (place, orphaned) = (inner.names.of(ID), inner.names.incoming(ID));
        inner.tools.zfs(&["rename", &place, &orphaned]).await.unwrap();
        inner.set(&orphaned, &[(receive::READY.to_owned(), "yes".to_owned())]).await.unwrap();
        assert_eq!(pool.get(ID).await.unwrap(), None);
        if restart {
            pool = ZfsDatasets::open(settings.clone()).await.unwrap();
        } else {
            let incoming = Incoming::new(Epoch(1), None);
            let bytes = stream_of_nothing().await;
            let refused = pool.receive(WEB, incoming, &mut bytes.as_slice()).await.unwrap_err();
            assert!(matches!(refused.cause, Cause::Busy(_)), "{refused:?}");
        }
        assert_eq!(pool.get(ID).await.unwrap().unwrap().snapshots.len(), 2);
        assert!(!pool.inner.is_ready(&pool.inner.names.of(ID)).await.unwrap());
        destroy_all(pool, &settings).await;
    }
}

/// Returns a stream with a header and no data.
async fn stream_of_nothing() -> Vec<u8> {
    let mut bytes = Vec::new();
    let snapshot = scrap_schema::snapshot::Snapshot {
        name: name(9, Purpose::Replication),
        guid: Guid(9),
        created: Timestamp(9),
    };
    let header = stream::ZfsStreamHeader { from: None, snapshot, clone: false, rest: false };
    stream::EnvelopeWriter::begin(&mut bytes, &header).await.unwrap().end().await.unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn snapshot_all_skips_a_busy_grain_unless_it_is_alone() {
    let settings = test_settings("busy");
    let pool = ZfsDatasets::open(settings.clone()).await.unwrap();
    let other = GrainId(2);
    for grain in [WEB, other] {
        pool.create(grain, Epoch(1), DatasetOptions::default()).await.unwrap();
    }
    let busy = pool.inner.lock(ID).await;
    let wanted = [WEB, other].map(|grain| (grain, name(1, Purpose::Replication)));
    let (alone, taken) = tokio::join!(biased; pool.snapshot_all(&wanted[..1], Timestamp(1)), async {
        let taken = pool.snapshot_all(&wanted, Timestamp(1)).await;
        drop(busy);
        taken
    });
    assert!(alone[0].1.is_ok(), "{alone:?}");
    let of: Vec<GrainId> = taken.iter().map(|(grain, _)| *grain).collect();
    assert_eq!(of, [WEB, other], "in the order of the request");
    let refused = taken[0].1.as_ref().unwrap_err();
    assert!(matches!(refused.cause, Cause::Busy(_)), "{refused:?}");
    assert_eq!(taken[1].1.as_ref().unwrap().snapshot.name, name(1, Purpose::Replication));
    let taken = pool.snapshot_all(&wanted, Timestamp(2)).await;
    assert!(taken.iter().all(|(_, taken)| taken.is_ok()), "{taken:?}");
    destroy_all(pool, &settings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn destroy_empties_trash_of_an_earlier_call() {
    let settings = test_settings("trash");
    let pool = ZfsDatasets::open(settings.clone()).await.unwrap();
    pool.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
    let inner = &pool.inner;
    let trash = inner.names.trash(ID, 7);
    inner.unmount(&inner.names.of(ID)).await.unwrap();
    inner.tools.zfs(&["rename", &inner.names.of(ID), &trash]).await.unwrap();
    pool.destroy(ID).await.unwrap();
    assert!(matches!(inner.tools.zfs(&["list", &trash]).await, Err(Cause::Missing)));
    fs::remove_dir_all(pool.path(WEB)).ok();
    destroy_all(pool, &settings).await;
}

#[tokio::test]
async fn hanging_receive_stays_registered() {
    let mut settings = ZfsSettings::new("tank/scrap", "/nowhere");
    settings.limit = Duration::from_millis(50);
    let inner = ZfsBackend::new(&settings).unwrap();
    let first = inner.register_receive(ID).unwrap();
    for _ in 0..2 {
        let ended = inner.stop_receives(ID).await;
        assert!(matches!(ended, Err(Cause::Busy(_))), "{ended:?}");
        let second = inner.register_receive(ID);
        assert!(matches!(second, Err(Cause::Busy(_))), "a second receive: {second:?}");
    }
    assert_eq!(*first.borrow(), ReceiveControl::Stop);
    drop(first);
    inner.stop_receives(ID).await.unwrap();
    assert_eq!(
        inner.receives.lock().unwrap().len(),
        0,
        "a receive that has ended is not registered"
    );
    let third = inner.register_receive(ID).unwrap();
    assert_eq!(*third.borrow(), ReceiveControl::GoOn);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn cache_matches_the_pool_after_rounds_are_pruned() {
    let settings = test_settings("rounds");
    let pool = ZfsDatasets::open(settings.clone()).await.unwrap();
    pool.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
    let mut rounds = Vec::new();
    for seq in 1..=4 {
        rounds.push(pool.snapshot(WEB, &name(seq, Purpose::Round), Timestamp(1)).await.unwrap());
    }
    for left in 1..=3 {
        let pruned = pool.prune(WEB, &[rounds[left - 1].guid]).await.unwrap();
        assert_eq!(pruned.snapshots, rounds[left..]);
        assert_eq!(pool.get_existing(ID).await.unwrap().snapshots, rounds[left..]);
    }
    destroy_all(pool, &settings).await;
}
