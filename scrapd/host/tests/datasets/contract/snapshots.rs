//! Tests the contract of snapshots: how they are taken, held and pruned.

use std::collections::BTreeMap;

use scrap_host::storage::datasets::{Cause, DatasetOptions, DatasetRole, Datasets};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;

use super::{
    COPY, E1, ID, WEB, assert_cause, cause, check_reported, copy, name, owner, snap, snapshot_guids,
};
use crate::bench::Bench;

pub(crate) async fn snapshot_is_idempotent_by_name<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    bench.write(WEB, "a", b"one");
    let first = snap(bench.datasets(), 1).await;
    assert_eq!((&first.name, first.created), (&name(1, 1), Timestamp(1000)));
    bench.write(WEB, "a", b"two");
    bench.reopen();
    let d = bench.datasets();
    let again = d.snapshot(WEB, &name(1, 1), Timestamp(99)).await.unwrap();
    assert_eq!(again, first);
    let second = snap(d, 2).await;
    assert_ne!(second.guid, first.guid);
    assert_eq!(snapshot_guids(d, ID).await, [first.guid, second.guid], "oldest first");
    let other = B::new(2);
    copy(d, other.datasets(), None, first.guid).await;
    other.datasets().set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(other.read(WEB, "a").unwrap(), b"one", "the second call created no snapshot");
}

pub(crate) async fn snapshot_requires_owner_role<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    d.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    let result = d.snapshot(WEB, &name(1, 1), Timestamp(0)).await;
    assert_cause!(result, Cause::WrongRole { is: DatasetRole::Standby });
    let result = d.set_role(WEB, DatasetRole::Orphan, Epoch(3)).await;
    assert_cause!(result, Cause::WrongRole { is: DatasetRole::Standby });
}

pub(crate) async fn newest_and_held_snapshots_are_not_pruned<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    let d = bench.datasets();
    let mut guids = Vec::new();
    for seq in 0..5 {
        bench.write(WEB, "a", format!("state {seq}").as_bytes());
        guids.push(snap(d, seq).await.guid);
    }
    d.hold(WEB, guids[1], "last:3").await.unwrap();
    assert_cause!(d.prune(WEB, &[guids[0], guids[4]]).await, Cause::Held(_));
    let result = d.prune(WEB, &[guids[0], guids[1]]).await;
    assert_cause!(result, Cause::Held(ref why) if why.contains("last:3"));
    assert_eq!(snapshot_guids(d, ID).await, guids, "a rejected prune removes nothing");
    d.prune(WEB, &[guids[0], Guid(7), guids[2]]).await.unwrap();
    d.prune(WEB, &[guids[0]]).await.unwrap();
    assert_eq!(snapshot_guids(d, ID).await, [guids[1], guids[3], guids[4]]);
    d.release(WEB, "last:3").await.unwrap();
    d.prune(WEB, &[guids[1]]).await.unwrap();
    bench.reopen();
    let d = bench.datasets();
    assert_eq!(snapshot_guids(d, ID).await, [guids[3], guids[4]]);
    let other = B::new(2);
    copy(d, other.datasets(), None, guids[3]).await;
    copy(d, other.datasets(), Some(guids[3]), guids[4]).await;
    let refused = d.send(ID, None, guids[0], &mut Vec::new()).await;
    assert_cause!(refused, Cause::NoSnapshot(guid) if guid == guids[0]);
}

pub(crate) async fn hold_tag_applies_to_one_snapshot<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    let d = bench.datasets();
    let (one, two) = (snap(d, 1).await.guid, snap(d, 2).await.guid);
    assert_cause!(d.hold(WEB, Guid(5), "t").await, Cause::NoSnapshot(Guid(5)));
    d.hold(WEB, one, "t").await.unwrap();
    d.hold(WEB, two, "t").await.unwrap();
    d.hold(WEB, one, "u").await.unwrap();
    bench.reopen();
    let d = bench.datasets();
    let expected = BTreeMap::from([("t".to_owned(), two), ("u".to_owned(), one)]);
    assert_eq!(d.get_existing(WEB.into()).await.unwrap().holds, expected);
    d.release(WEB, "u").await.unwrap();
    d.release(WEB, "never").await.unwrap();
    assert_eq!(
        d.get_existing(WEB.into()).await.unwrap().holds,
        BTreeMap::from([("t".to_owned(), two)])
    );
}

pub(crate) async fn one_call_snapshots_several_grains<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    d.create(COPY, E1, DatasetOptions::default()).await.unwrap();
    bench.write(WEB, "a", b"web");
    bench.write(COPY, "a", b"copy");
    let before = snap(d, 1).await;
    let wanted = [(GrainId(9), name(1, 1)), (COPY, name(1, 7)), (WEB, name(1, 1))];
    let all = d.snapshot_all(&wanted, Timestamp(7000)).await;
    assert_eq!(all.iter().map(|(grain, _)| *grain).collect::<Vec<_>>(), [GrainId(9), COPY, WEB]);
    let [missing, copy, web] = <[_; 3]>::try_from(all).unwrap();
    assert_cause!(missing.1, Cause::Missing);
    let (copy, web) = (copy.1.unwrap(), web.1.unwrap());
    assert_eq!((&copy.snapshot.name, copy.snapshot.created), (&name(1, 7), Timestamp(7000)));
    assert_eq!(web.snapshot, before, "an existing snapshot with this name is returned");
    assert_eq!(check_reported(d, copy.dataset).await.snapshots, [copy.snapshot]);
    assert_eq!(check_reported(d, web.dataset).await.snapshots, [before]);
}
