//! Tests the contract of operations on whole datasets: roles, orphans, restores, clones, destruction.

use std::collections::BTreeMap;

use scrap_host::storage::datasets::{Cause, DatasetId, DatasetOptions, DatasetRole, Datasets};
use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::{
    COPY, E1, ID, QUOTA, WEB, assert_cause, cause, check_reported, copy, holds, orphan_name, owner,
    snap, snapshot_guids, stream,
};
use crate::bench::{Bench, random_bytes};

pub(crate) async fn promotion_makes_the_newest_snapshot_the_head<B: Bench>() {
    let (a, mut b) = (owner::<B>(1).await, B::new(2));
    a.write(WEB, "a", b"one");
    let one = snap(a.datasets(), 1).await.guid;
    copy(a.datasets(), b.datasets(), None, one).await;
    assert_cause!(
        b.datasets().ensure_head_mounted(WEB).await,
        Cause::WrongRole { is: DatasetRole::Standby }
    );
    b.datasets().set_role(WEB, DatasetRole::Owner, Epoch(4)).await.unwrap();
    b.reopen();
    b.datasets().ensure_head_mounted(WEB).await.unwrap();
    let dataset = b.datasets().get(ID).await.unwrap().unwrap();
    assert_eq!((dataset.role, dataset.epoch), (DatasetRole::Owner, Epoch(4)));
    assert_eq!(b.datasets().written(ID).await.unwrap().bytes, Bytes(0), "nothing is written yet");
    b.write(WEB, "a", b"own");
    b.datasets().set_role(WEB, DatasetRole::Owner, Epoch(5)).await.unwrap();
    assert_eq!(b.read(WEB, "a").unwrap(), b"own", "promotion of an owner keeps its head");
    assert_eq!(b.datasets().get(ID).await.unwrap().unwrap().epoch, Epoch(5));
}

pub(crate) async fn preparation_changes_no_data<B: Bench>() {
    let (a, mut b) = (owner::<B>(1).await, B::new(2));
    let d = b.datasets();
    d.set_prepared(WEB, true).await.unwrap();
    assert_eq!(d.get(ID).await.unwrap(), None);
    a.write(WEB, "a", b"one");
    let one = snap(a.datasets(), 1).await.guid;
    copy(a.datasets(), d, None, one).await;
    let before = d.get_existing(ID).await.unwrap();
    d.set_prepared(WEB, true).await.unwrap();
    check_reported(d, before).await;
    a.write(WEB, "a", b"two");
    a.write(WEB, "b/c", b"new");
    let two = snap(a.datasets(), 2).await.guid;
    copy(a.datasets(), d, Some(one), two).await;
    b.reopen();
    let d = b.datasets();
    d.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(b.read(WEB, "a").unwrap(), b"two");
    assert_eq!(b.read(WEB, "b/c").unwrap(), b"new");
    b.write(WEB, "a", b"own");
    for prepared in [true, false] {
        d.set_prepared(WEB, prepared).await.unwrap();
        assert_eq!(b.read(WEB, "a").unwrap(), b"own", "it has no effect on an owner");
    }
}

pub(crate) async fn demotion_is_refused_while_there_are_writes<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    bench.write(WEB, "a", b"one");
    let demote =
        async |bench: &B| bench.datasets().set_role(WEB, DatasetRole::Standby, Epoch(2)).await;
    assert_cause!(demote(&bench).await, Cause::Diverged { newest: None, from: None });
    let one = snap(bench.datasets(), 1).await.guid;
    bench.write(WEB, "a", b"two");
    assert_cause!(demote(&bench).await, Cause::Diverged { newest, .. } if newest == Some(one));
    assert_eq!(bench.read(WEB, "a").unwrap(), b"two", "a rejected demotion changes nothing");
    assert_eq!(bench.datasets().get(ID).await.unwrap().unwrap().epoch, E1);
    snap(bench.datasets(), 2).await;
    demote(&bench).await.unwrap();
    demote(&bench).await.unwrap();
    bench.reopen();
    let dataset = bench.datasets().get(ID).await.unwrap().unwrap();
    assert_eq!((dataset.role, dataset.epoch), (DatasetRole::Standby, Epoch(2)));
    let head = bench.datasets().written(ID).await.unwrap().head.0;
    assert!(if B::EXACT_SIZES { head == 3 } else { head >= 3 }, "{head}");
    bench.datasets().set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
    assert_eq!(bench.read(WEB, "a").unwrap(), b"two");
}

pub(crate) async fn orphan_head_keeps_diverged_data<B: Bench>() {
    let (mut a, b) = (owner::<B>(1).await, B::new(2));
    let d = a.datasets();
    a.write(WEB, "a", b"common");
    let common = snap(d, 1).await.guid;
    copy(d, b.datasets(), None, common).await;
    d.hold(WEB, common, "last:2").await.unwrap();
    d.set_properties(ID, BTreeMap::from([("name".to_owned(), "web".to_owned())])).await.unwrap();
    a.write(WEB, "a", b"mine");
    let mine = snap(d, 2).await.guid;
    a.write(WEB, "lost", b"never sent");
    b.datasets().set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    b.write(WEB, "a", b"theirs");
    let theirs = snap(b.datasets(), 9).await.guid;

    let unknown = d.orphan_head(WEB, Some(Guid(3)), &orphan_name(1, 3), Timestamp(5)).await;
    assert_cause!(unknown, Cause::NoSnapshot(Guid(3)));
    let orphan = d.orphan_head(WEB, Some(common), &orphan_name(1, 3), Timestamp(5)).await.unwrap();
    let again = d.orphan_head(WEB, Some(common), &orphan_name(1, 3), Timestamp(6)).await.unwrap();
    assert_eq!(again, orphan, "a second call creates no second orphan");
    a.reopen();
    let d = a.datasets();
    assert_eq!(orphan.id, DatasetId::Orphan(WEB, E1));
    assert_eq!((orphan.role, orphan.base), (DatasetRole::Orphan, Some(common)));
    let last = orphan.snapshots.last().unwrap();
    assert_eq!((&last.name, last.created), (&orphan_name(1, 3), Timestamp(5)));
    assert_eq!(snapshot_guids(d, orphan.id).await, [common, mine, last.guid]);
    let standby = d.get(ID).await.unwrap().unwrap();
    assert_eq!((standby.role, snapshot_guids(d, ID).await), (DatasetRole::Standby, vec![common]));
    assert_eq!(standby.properties["name"], "web");
    assert_eq!(holds(d, WEB).await, BTreeMap::from([("last:2".to_owned(), common)]));

    copy(b.datasets(), d, Some(common), theirs).await;
    d.clone_from(orphan.id, last.guid, COPY, E1, DatasetOptions::default()).await.unwrap();
    assert_eq!(a.read(COPY, "lost").unwrap(), b"never sent", "nothing is lost");
    assert_eq!(a.read(COPY, "a").unwrap(), b"mine");
    d.destroy(orphan.id).await.unwrap();
    d.set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
    assert_eq!(a.read(WEB, "a").unwrap(), b"theirs", "the standby does not need the orphan");
}

pub(crate) async fn orphan_head_without_base_leaves_no_dataset<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    bench.write(WEB, "a", b"mine");
    let orphan = d.orphan_head(WEB, None, &orphan_name(1, 1), Timestamp(5)).await.unwrap();
    assert_eq!((orphan.base, orphan.snapshots.len()), (None, 1));
    assert_eq!(d.get(ID).await.unwrap(), None);
    let again = d.orphan_head(WEB, None, &orphan_name(1, 1), Timestamp(5)).await.unwrap();
    assert_eq!(again, orphan);
    d.create(WEB, E1, DatasetOptions::default()).await.unwrap();
    let second = d.orphan_head(WEB, None, &orphan_name(1, 2), Timestamp(6)).await;
    assert_cause!(second, Cause::Exists);
    assert_eq!(d.list().await.unwrap().len(), 2, "an orphan is never overwritten");
}

pub(crate) async fn orphan_head_of_standby_keeps_its_snapshots<B: Bench>() {
    let (a, b) = (owner::<B>(1).await, B::new(2));
    a.write(WEB, "a", b"1");
    let one = snap(a.datasets(), 1).await.guid;
    a.write(WEB, "a", b"2");
    let two = snap(a.datasets(), 2).await.guid;
    let d = b.datasets();
    copy(a.datasets(), d, None, one).await;
    copy(a.datasets(), d, Some(one), two).await;
    let orphan = d.orphan_head(WEB, Some(one), &orphan_name(1, 3), Timestamp(5)).await.unwrap();
    let last = orphan.snapshots.last().unwrap().guid;
    assert_eq!(snapshot_guids(d, orphan.id).await, [one, two, last]);
    assert_eq!(snapshot_guids(d, ID).await, [one]);
    d.clone_from(orphan.id, last, COPY, E1, DatasetOptions::default()).await.unwrap();
    assert_eq!(b.read(COPY, "a").unwrap(), b"2");
}

/// Creates a grain with a shared and an unshared snapshot, and orphans its head down to the shared one. Returns both
/// guids and that of the last snapshot.
async fn create_orphan<B: Bench>(bench: &B) -> [Guid; 3] {
    let d = bench.datasets();
    bench.write(WEB, "a", b"common");
    let common = snap(d, 1).await.guid;
    bench.write(WEB, "a", b"mine");
    let mine = snap(d, 2).await.guid;
    bench.write(WEB, "b", b"never sent");
    let orphan = d.orphan_head(WEB, Some(common), &orphan_name(1, 3), Timestamp(5)).await.unwrap();
    [common, mine, orphan.snapshots.last().unwrap().guid]
}

pub(crate) async fn orphan_can_be_restored<B: Bench>() {
    for copy_stays in [true, false] {
        let (mut a, b) = (owner::<B>(1).await, B::new(2));
        let guids = create_orphan(&a).await;
        let d = a.datasets();
        copy(d, b.datasets(), None, guids[0]).await;
        d.set_properties(ID, BTreeMap::from([("name".to_owned(), "web".to_owned())]))
            .await
            .unwrap();
        if !copy_stays {
            d.destroy(ID).await.unwrap();
        }
        d.view(DatasetId::Orphan(WEB, E1), None).await.unwrap();
        let back = d.restore_orphan(WEB, E1).await.unwrap();
        a.reopen();
        let d = a.datasets();
        assert_eq!(
            d.get(ID).await.unwrap().as_ref(),
            Some(&back),
            "the returned dataset is the stored one"
        );
        assert_eq!((back.role, back.epoch, back.base), (DatasetRole::Standby, E1, None));
        assert_eq!(snapshot_guids(d, ID).await, guids);
        assert_eq!(d.get(DatasetId::Orphan(WEB, E1)).await.unwrap(), None);
        assert_cause!(d.restore_orphan(WEB, E1).await, Cause::Missing);
        // The restored dataset behaves like any copy: it can be promoted, written, and sent as an increment to the
        // shared snapshot.
        d.set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
        assert_eq!(a.read(WEB, "b").unwrap(), b"never sent");
        assert_eq!(a.read(WEB, "a").unwrap(), b"mine");
        a.write(WEB, "b", b"more");
        let more = snap(d, 4).await.guid;
        copy(d, b.datasets(), Some(guids[0]), guids[1]).await;
        copy(d, b.datasets(), Some(guids[1]), guids[2]).await;
        copy(d, b.datasets(), Some(guids[2]), more).await;
        // It can become an orphan again.
        let orphan =
            d.orphan_head(WEB, Some(guids[0]), &orphan_name(3, 5), Timestamp(9)).await.unwrap();
        assert_eq!(orphan.id, DatasetId::Orphan(WEB, Epoch(3)));
        assert_eq!(orphan.snapshots.len(), 5);
        assert_eq!(snapshot_guids(d, ID).await, [guids[0]]);
    }
}

pub(crate) async fn restore_orphan_never_overwrites_newer_data<B: Bench>() {
    let (a, b) = (owner::<B>(1).await, B::new(2));
    let guids = create_orphan(&a).await;
    let d = a.datasets();
    assert_cause!(d.restore_orphan(WEB, Epoch(9)).await, Cause::Missing);
    // The grain has continued on another node, which has sent a newer state back.
    copy(d, b.datasets(), None, guids[0]).await;
    b.datasets().set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    b.write(WEB, "a", b"theirs");
    let theirs = snap(b.datasets(), 9).await.guid;
    copy(b.datasets(), d, Some(guids[0]), theirs).await;
    assert_cause!(d.restore_orphan(WEB, E1).await, Cause::Diverged { newest, .. } if newest == Some(theirs));
    d.set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
    assert_cause!(d.restore_orphan(WEB, E1).await, Cause::WrongRole { is: DatasetRole::Owner });
    assert_eq!(a.read(WEB, "a").unwrap(), b"theirs");
    assert_eq!(
        snapshot_guids(d, DatasetId::Orphan(WEB, E1)).await,
        guids,
        "a rejected restore changes nothing"
    );
    // After this state has become an orphan, too, the restore succeeds and both versions exist.
    let other =
        d.orphan_head(WEB, Some(guids[0]), &orphan_name(3, 10), Timestamp(7)).await.unwrap();
    d.restore_orphan(WEB, E1).await.unwrap();
    assert_eq!(snapshot_guids(d, ID).await, guids);
    let last = other.snapshots.last().unwrap().guid;
    assert_eq!(snapshot_guids(d, other.id).await, [guids[0], theirs, last]);
    d.clone_from(other.id, last, COPY, Epoch(3), DatasetOptions::default()).await.unwrap();
    assert_eq!(a.read(COPY, "a").unwrap(), b"theirs");
    // The two datasets are independent.
    d.destroy(ID).await.unwrap();
    assert_eq!(snapshot_guids(d, other.id).await, [guids[0], theirs, last]);
}

pub(crate) async fn discarding_orphan_frees_space_and_keeps_its_fork<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    bench.write(WEB, "a", b"common");
    let d = bench.datasets();
    let common = snap(d, 1).await.guid;
    bench.write(WEB, "big", &random_bytes(2 << 20, 7));
    let orphan = d.orphan_head(WEB, Some(common), &orphan_name(1, 2), Timestamp(5)).await.unwrap();
    let last = orphan.snapshots.last().unwrap().guid;
    d.clone_from(orphan.id, last, COPY, E1, DatasetOptions::default()).await.unwrap();
    let took: u64 = d.list().await.unwrap().iter().map(|dataset| dataset.used.0).sum();
    d.destroy(orphan.id).await.unwrap();
    d.destroy(orphan.id).await.unwrap();
    bench.reopen();
    let d = bench.datasets();
    let ids: Vec<DatasetId> = d.list().await.unwrap().iter().map(|dataset| dataset.id).collect();
    assert_eq!(ids, [ID, DatasetId::Grain(COPY)]);
    let takes: u64 = d.list().await.unwrap().iter().map(|dataset| dataset.used.0).sum();
    // Other backends report the freed space only after the pool has written its changes.
    assert!(!B::EXACT_SIZES || takes + (1 << 20) < took, "{takes} of {took} are left");
    assert_eq!(bench.read(COPY, "big").unwrap(), random_bytes(2 << 20, 7));
    assert_eq!(snapshot_guids(d, ID).await, [common]);
}

pub(crate) async fn restore_changes_head_and_keeps_newer_snapshots<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    let d = bench.datasets();
    bench.write(WEB, "a", b"old");
    bench.write(WEB, "gone", b"back");
    let old = snap(d, 1).await.guid;
    bench.write(WEB, "a", b"new");
    bench.remove(WEB, "gone");
    bench.write(WEB, "extra", b"x");
    let new = snap(d, 2).await.guid;
    assert_cause!(d.restore(WEB, Guid(4)).await, Cause::NoSnapshot(Guid(4)));
    d.restore(WEB, old).await.unwrap();
    bench.reopen();
    let d = bench.datasets();
    assert_eq!(bench.read(WEB, "a").unwrap(), b"old");
    assert_eq!(bench.read(WEB, "gone").unwrap(), b"back");
    assert_eq!(bench.read(WEB, "extra"), None);
    assert_eq!(snapshot_guids(d, ID).await, [old, new], "no snapshot is removed");
    assert!(d.written(ID).await.unwrap().bytes.0 > 0, "the head differs from the newest");
    snap(d, 3).await;
    assert_eq!(d.written(ID).await.unwrap().bytes, Bytes(0));
    d.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    let result = d.restore(WEB, old).await;
    assert_cause!(result, Cause::WrongRole { is: DatasetRole::Standby });
}

pub(crate) async fn clone_begins_with_the_snapshot<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    let d = bench.datasets();
    bench.write(WEB, "a", b"one");
    let one = snap(d, 1).await;
    bench.write(WEB, "a", b"two");
    snap(d, 2).await;
    assert_cause!(
        d.clone_from(ID, Guid(1), COPY, E1, DatasetOptions::of(QUOTA)).await,
        Cause::NoSnapshot(_)
    );
    assert_cause!(
        d.clone_from(ID, one.guid, WEB, E1, DatasetOptions::of(QUOTA)).await,
        Cause::Exists
    );
    d.clone_from(ID, one.guid, COPY, Epoch(8), DatasetOptions::of(QUOTA)).await.unwrap();
    d.destroy(ID).await.unwrap();
    bench.reopen();
    let d = bench.datasets();
    let dataset = d.get(DatasetId::Grain(COPY)).await.unwrap().unwrap();
    assert_eq!((dataset.role, dataset.epoch, dataset.quota), (DatasetRole::Owner, Epoch(8), QUOTA));
    assert_eq!(dataset.snapshots, [one]);
    assert_eq!(bench.read(COPY, "a").unwrap(), b"one", "independent of its origin");
    assert_eq!(d.written(DatasetId::Grain(COPY)).await.unwrap().bytes, Bytes(0));
}

pub(crate) async fn destroy_removes_everything<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    bench.write(WEB, "a", b"one");
    let one = snap(bench.datasets(), 1).await.guid;
    bench.datasets().hold(WEB, one, "t").await.unwrap();
    bench.datasets().destroy(ID).await.unwrap();
    bench.datasets().destroy(ID).await.unwrap();
    bench.reopen();
    assert_eq!(bench.datasets().list().await.unwrap(), []);
    bench.datasets().create(WEB, Epoch(2), DatasetOptions::default()).await.unwrap();
    assert_eq!(bench.read(WEB, "a"), None);
    assert_eq!(holds(bench.datasets(), WEB).await, BTreeMap::new());
}

pub(crate) async fn estimate_is_near_the_length<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    bench.write(WEB, "a", &random_bytes(500_000, 1));
    let one = snap(d, 1).await.guid;
    bench.write(WEB, "b", &random_bytes(300_000, 2));
    let two = snap(d, 2).await.guid;
    for (from, to) in [(None, one), (None, two), (Some(one), two)] {
        let length = stream(d, ID, from, to).await.len() as u64;
        let estimate = d.estimate(ID, from, to).await.unwrap();
        // The estimate does not include the metadata of the pool.
        let slack = if B::EXACT_SIZES { length / 10 } else { length / 4 };
        assert!(estimate.abs_diff(length) <= slack, "{estimate} for {length}");
    }
    assert_cause!(d.estimate(ID, Some(Guid(1)), two).await, Cause::NoSnapshot(Guid(1)));
    for from in [one, two] {
        assert_cause!(d.estimate(ID, Some(from), one).await, Cause::Diverged { .. });
        assert_cause!(d.send(ID, Some(from), one, &mut Vec::new()).await, Cause::Diverged { .. });
    }
}

pub(crate) async fn space_reports_available_bytes<B: Bench>() {
    let bench = owner::<B>(1).await;
    let space = bench.datasets().space().await.unwrap();
    assert!(space.free.0 > 0 && space.free <= space.total, "{space:?}");
    bench.write(WEB, "a", &random_bytes(500_000, 1));
    snap(bench.datasets(), 1).await;
    let used = bench.datasets().get(ID).await.unwrap().unwrap().used;
    assert!(used.0 >= 500_000, "{used}");
}
