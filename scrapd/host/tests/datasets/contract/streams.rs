//! Tests the contract of streams: what they contain, and when a pool rejects them.

use scrap_host::storage::datasets::{Cause, Dataset, DatasetRole, Datasets, Incoming};
use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;

use super::{E1, ID, WEB, assert_cause, cause, copy, owner, receive, snap, snapshot_guids, stream};
use crate::bench::Bench;

pub(crate) async fn full_and_incremental_streams_carry_everything<B: Bench>() {
    let (a, mut b) = (owner::<B>(1).await, B::new(2));
    let d = a.datasets();
    a.write(WEB, "keep", b"kept");
    a.write(WEB, "sub/dir/change", b"before");
    a.write(WEB, "remove", b"removed");
    let first = snap(d, 1).await;
    let got = copy(d, b.datasets(), None, first.guid).await;
    assert_eq!(got, first, "name, guid and time are sent along");
    a.write(WEB, "sub/dir/change", b"after");
    a.remove(WEB, "remove");
    a.write(WEB, "add", b"added");
    let second = snap(d, 2).await;
    copy(d, b.datasets(), Some(first.guid), second.guid).await;
    b.reopen();
    let dataset = b.datasets().get(ID).await.unwrap().unwrap();
    assert_eq!((dataset.role, dataset.epoch), (DatasetRole::Standby, E1));
    assert_eq!(dataset.snapshots, [first, second.clone()]);
    assert_eq!(b.datasets().written(ID).await.unwrap().bytes, Bytes(0));
    b.datasets().set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    for (path, contents) in [
        ("keep", Some("kept")),
        ("sub/dir/change", Some("after")),
        ("remove", None),
        ("add", Some("added")),
    ] {
        assert_eq!(b.read(WEB, path), contents.map(|text| text.as_bytes().to_vec()), "{path}");
    }
    let copy_of_standby = B::new(3);
    copy(b.datasets(), copy_of_standby.datasets(), None, second.guid).await;
    assert_eq!(snapshot_guids(copy_of_standby.datasets(), ID).await, [second.guid]);
}

pub(crate) async fn receive_reports_rejection_reason<B: Bench>() {
    let (a, b) = (owner::<B>(1).await, B::new(2));
    let (da, db) = (a.datasets(), b.datasets());
    a.write(WEB, "a", b"1");
    let one = snap(da, 1).await.guid;
    a.write(WEB, "a", b"2");
    let two = snap(da, 2).await.guid;
    a.write(WEB, "a", b"3");
    let three = snap(da, 3).await.guid;
    let full = stream(da, ID, None, one).await;
    let second = stream(da, ID, Some(one), two).await;
    let third = stream(da, ID, Some(two), three).await;

    assert_cause!(receive(db, Some(one), &second).await, Cause::Missing);
    assert_cause!(receive(db, None, &second).await, Cause::BadStream(_));
    receive(db, None, &full).await.unwrap();
    assert_cause!(receive(db, None, &full).await, Cause::Exists);
    let result = receive(db, Some(two), &third).await;
    assert_cause!(result, Cause::Diverged { newest, from } if newest == Some(one) && from == Some(two));
    assert_cause!(receive(db, Some(two), &second).await, Cause::BadStream(_));
    receive(db, Some(one), &second).await.unwrap();
    assert_cause!(receive(db, Some(one), &second).await, Cause::Exists);
    let other_full = stream(da, ID, None, three).await;
    let result = receive(db, None, &other_full).await;
    assert_cause!(result, Cause::Diverged { newest, from: None } if newest == Some(two));
    db.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    let result = receive(db, Some(two), &third).await;
    assert_cause!(result, Cause::WrongRole { is: DatasetRole::Owner });
    assert_eq!(snapshot_guids(db, ID).await, [one, two]);
}

pub(crate) async fn broken_stream_keeps_last_complete_snapshot<B: Bench>() {
    let (a, mut b) = (owner::<B>(1).await, B::new(2));
    a.write(WEB, "a", &[b'a'; 100_000]);
    let first = snap(a.datasets(), 1).await.guid;
    let full = stream(a.datasets(), ID, None, first).await;
    check_damaged_streams(b.datasets(), None, &full, None).await;
    receive(b.datasets(), None, &full).await.unwrap();
    a.write(WEB, "a", &[b'b'; 100_000]);
    a.write(WEB, "b/c", b"new");
    let second = snap(a.datasets(), 2).await.guid;
    let increment = stream(a.datasets(), ID, Some(first), second).await;
    let before = b.datasets().get(ID).await.unwrap();
    check_damaged_streams(b.datasets(), Some(first), &increment, before.clone()).await;
    b.reopen();
    assert_eq!(b.datasets().get(ID).await.unwrap(), before, "also after a restart");
    receive(b.datasets(), Some(first), &increment).await.unwrap();
    b.datasets().set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(b.read(WEB, "a").unwrap(), [b'b'; 100_000]);
}

async fn check_damaged_streams<D: Datasets>(
    d: &D,
    base: Option<Guid>,
    good: &[u8],
    before: Option<Dataset>,
) {
    let twentieths = (0..20).map(|twentieth| good.len() * twentieth / 20);
    for at in twentieths.chain([good.len() - 1]) {
        assert_cause!(receive(d, base, &good[..at]).await, Cause::BadStream(_));
        let mut flipped = good.to_vec();
        flipped[at] ^= 0x10;
        let refused = cause(receive(d, base, &flipped).await);
        assert!(matches!(refused, Cause::BadStream(_) | Cause::NoSpace), "byte {at}: {refused:?}");
        assert_eq!(d.get(ID).await.unwrap(), before, "at byte {at}");
    }
}

pub(crate) async fn resume_needs_valid_token<B: Bench>() {
    let (a, b) = (owner::<B>(1).await, B::new(2));
    let d = a.datasets();
    a.write(WEB, "a", b"one");
    let one = snap(d, 1).await.guid;
    let bytes = stream(d, ID, None, one).await;
    assert_eq!(b.datasets().resume_token(WEB).await.unwrap(), None);
    let incoming = Incoming { resumed: true, ..Incoming::new(E1, None) };
    let refused = b.datasets().receive(WEB, incoming, &mut bytes.as_slice()).await;
    assert_cause!(refused, Cause::BadStream(_));
    for token in ["", "1-abc-d0-7890", "-t\n'"] {
        let refused = d.resume_send(ID, token, one, &mut Vec::new()).await;
        assert_cause!(refused, Cause::NoSnapshot(guid) if guid == one);
    }
    let refused = b.datasets().resume_send(ID, "1-abc-d0-7890", one, &mut Vec::new()).await;
    assert_cause!(refused, Cause::Missing);
    receive(b.datasets(), None, &bytes).await.unwrap();
    assert_eq!(b.datasets().resume_token(WEB).await.unwrap(), None);
}

pub(crate) async fn written_bounds_the_stream<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    for number in 0..40 {
        bench.write(WEB, &format!("dir-{}/file \"{number}\"", number % 3), &[b'x'; 3000]);
    }
    bench.write(WEB, "large", &vec![1; 3_000_000]);
    let first = snap(d, 1).await.guid;
    for number in 0..40 {
        bench.write(WEB, &format!("dir-{}/file \"{number}\"", number % 3), &[b'y'; 17]);
    }
    bench.remove(WEB, "large");
    bench.write(WEB, "larger", &vec![2; 4_000_000]);
    let bound = d.written(ID).await.unwrap().bytes.0;
    let second = snap(d, 2).await.guid;
    let length = stream(d, ID, Some(first), second).await.len() as u64;
    assert!(length <= bound, "{length} bytes of stream, {bound} announced");
}
