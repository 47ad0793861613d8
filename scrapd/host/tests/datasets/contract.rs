//! Tests each statement in the documentation of the `Datasets` trait. Generic over the backend.

use std::collections::BTreeMap;

use scrap_host::storage::datasets::{
    CLONE_TAG, Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets,
    Incoming,
};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use crate::bench::{Bench, random_bytes};

mod moves;
mod reads;
mod snapshots;
mod streams;
mod templates;

pub(crate) use moves::*;
pub(crate) use reads::*;
pub(crate) use snapshots::*;
pub(crate) use streams::*;
pub(crate) use templates::*;

pub(crate) const WEB: GrainId = GrainId(1);
pub(crate) const COPY: GrainId = GrainId(2);
pub(crate) const ID: DatasetId = DatasetId::Grain(WEB);
pub(crate) const E1: Epoch = Epoch(1);
/// More than any test writes.
const QUOTA: Bytes = Bytes(64 << 20);

/// Creates one `#[tokio::test]` for each function of this module, for one backend. An attribute before the backend
/// applies to every test.
macro_rules! suite {
    (@one $(#[$attribute:meta])* $bench:ty: $name:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        $(#[$attribute])*
        async fn $name() {
            crate::contract::$name::<$bench>().await;
        }
    };
    (#[$attribute:meta] $bench:ty: $($name:ident)*) => {
        $(crate::contract::suite! { @one #[$attribute] $bench: $name })*
    };
    ($bench:ty: $($name:ident)*) => {
        $(crate::contract::suite! { @one $bench: $name })*
    };
    ($(#[$attribute:meta])? $bench:ty) => {
        crate::contract::suite! { $(#[$attribute])? $bench:
            new_backend_has_no_datasets
            create_makes_an_empty_owner
            quota_and_properties_persist
            quota_counts_files_but_not_snapshots
            copy_receives_data_beyond_its_earlier_owner_quota
            new_owner_accepts_a_quota_that_its_files_exceed
            written_is_zero_exactly_if_nothing_changed
            written_bounds_the_stream
            snapshot_is_idempotent_by_name
            snapshot_requires_owner_role
            newest_and_held_snapshots_are_not_pruned
            hold_tag_applies_to_one_snapshot
            full_and_incremental_streams_carry_everything
            receive_reports_rejection_reason
            broken_stream_keeps_last_complete_snapshot
            promotion_makes_the_newest_snapshot_the_head
            preparation_changes_no_data
            demotion_is_refused_while_there_are_writes
            orphan_head_keeps_diverged_data
            orphan_head_without_base_leaves_no_dataset
            orphan_head_of_standby_keeps_its_snapshots
            orphan_can_be_restored
            restore_orphan_never_overwrites_newer_data
            discarding_orphan_frees_space_and_keeps_its_fork
            restore_changes_head_and_keeps_newer_snapshots
            clone_begins_with_the_snapshot
            destroy_removes_everything
            estimate_is_near_the_length
            space_reports_available_bytes
            one_call_snapshots_several_grains
            resume_needs_valid_token
            sealed_template_is_immutable
            clones_begin_with_their_template
            templates_travel
            clone_increment_needs_template_on_receiver
            unmodified_clone_is_sent_as_full_stream
            clone_is_orphaned_down_to_its_template
            clone_can_be_restored_to_template_snapshot
            clone_of_clone_is_independent
            views_show_snapshots_until_they_end
            diff_lists_every_changed_path
            health_reports_online_pool
        }
    };
}
pub(crate) use suite;

pub(crate) fn name(epoch: u64, seq: u64) -> SnapshotName {
    SnapshotName { epoch: Epoch(epoch), seq, purpose: Purpose::Replication }
}

pub(crate) fn orphan_name(epoch: u64, seq: u64) -> SnapshotName {
    SnapshotName { epoch: Epoch(epoch), seq, purpose: Purpose::Orphan }
}

/// Takes a snapshot with this number.
pub(crate) async fn snap<D: Datasets>(datasets: &D, seq: u64) -> Snapshot {
    let now = Timestamp(1_000 * i64::try_from(seq).unwrap());
    datasets.snapshot(WEB, &name(1, seq), now).await.unwrap()
}

pub(crate) async fn stream<D: Datasets>(
    from: &D,
    id: DatasetId,
    base: Option<Guid>,
    to: Guid,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    let length = from.send(id, base, to, &mut bytes).await.unwrap();
    assert_eq!(length, bytes.len() as u64, "the length that send returns");
    bytes
}

/// Checks that a returned dataset equals the result of the next read. Only a read measures the used space.
pub(crate) async fn check_reported<D: Datasets>(datasets: &D, reported: Dataset) -> Dataset {
    let found = datasets.get_existing(reported.id).await.unwrap();
    assert_eq!(reported, Dataset { used: reported.used, live: reported.live, ..found.clone() });
    found
}

pub(crate) async fn receive<D: Datasets>(
    to: &D,
    base: Option<Guid>,
    bytes: &[u8],
) -> Result<Snapshot, DatasetError> {
    let reported = to.receive(WEB, Incoming::new(E1, base), &mut &*bytes).await?;
    Ok(check_reported(to, reported).await.snapshots.last().unwrap().clone())
}

/// Sends a snapshot of the grain from one pool to another.
pub(crate) async fn copy<D: Datasets>(
    from: &D,
    to: &D,
    base: Option<Guid>,
    guid: Guid,
) -> Snapshot {
    let bytes = stream(from, ID, base, guid).await;
    receive(to, base, &bytes).await.unwrap()
}

async fn snapshot_guids<D: Datasets>(datasets: &D, id: DatasetId) -> Vec<Guid> {
    let dataset = datasets.get(id).await.unwrap().unwrap();
    dataset.snapshots.iter().map(|snapshot| snapshot.guid).collect()
}

/// Returns the holds of users, copies and the origin, without those of clones.
pub(crate) async fn holds<D: Datasets>(datasets: &D, grain: GrainId) -> BTreeMap<String, Guid> {
    let mut holds = datasets.get_existing(grain.into()).await.unwrap().holds;
    holds.retain(|tag, _| !tag.starts_with(CLONE_TAG));
    holds
}

/// Creates a pool that owns the grain.
pub(crate) async fn owner<B: Bench>(seed: u64) -> B {
    let bench = B::new(seed);
    bench.datasets().create(WEB, E1, DatasetOptions::default()).await.unwrap();
    bench
}

/// Creates two pools with a common snapshot. Returns them with the guid of this snapshot, and the increment to the next
/// one, in which the file `a` has this content.
pub(crate) async fn pools_with_increment<B: Bench>(content: &[u8]) -> (B, B, Guid, Vec<u8>) {
    let (a, b) = (owner::<B>(1).await, B::new(2));
    a.write(WEB, "a", b"one");
    let one = snap(a.datasets(), 1).await.guid;
    copy(a.datasets(), b.datasets(), None, one).await;
    a.write(WEB, "a", content);
    let two = snap(a.datasets(), 2).await.guid;
    let bytes = stream(a.datasets(), ID, Some(one), two).await;
    (a, b, one, bytes)
}

pub(crate) fn cause<T>(result: Result<T, DatasetError>) -> Cause {
    result.err().unwrap().cause
}

macro_rules! assert_cause {
    ($result:expr, $pattern:pat $(if $guard:expr)?) => {
        let cause = cause($result);
        assert!(matches!(cause, $pattern $(if $guard)?), "{cause:?}");
    };
}

pub(crate) use assert_cause;

pub(crate) async fn new_backend_has_no_datasets<B: Bench>() {
    let bench = B::new(1);
    let d = bench.datasets();
    assert_eq!(d.list().await.unwrap(), []);
    assert_eq!(d.get(ID).await.unwrap(), None);
    let (guid, missing) = (Guid(1), Timestamp(0));
    assert_cause!(d.written(ID).await, Cause::Missing);
    assert_cause!(d.snapshot(WEB, &name(1, 1), missing).await, Cause::Missing);
    assert_cause!(d.set_role(WEB, DatasetRole::Owner, E1).await, Cause::Missing);
    assert_cause!(d.set_options(WEB, DatasetOptions::of(Bytes(1))).await, Cause::Missing);
    assert_cause!(d.set_properties(ID, BTreeMap::new()).await, Cause::Missing);
    assert_cause!(d.prune(WEB, &[guid]).await, Cause::Missing);
    assert_cause!(d.hold(WEB, guid, "a").await, Cause::Missing);
    assert_cause!(d.release(WEB, "a").await, Cause::Missing);
    assert_cause!(d.get_existing(ID).await, Cause::Missing);
    assert_cause!(d.restore(WEB, guid).await, Cause::Missing);
    assert_cause!(
        d.clone_from(ID, guid, COPY, E1, DatasetOptions::default()).await,
        Cause::Missing
    );
    assert_cause!(d.send(ID, None, guid, &mut Vec::new()).await, Cause::Missing);
    assert_cause!(d.estimate(ID, None, guid).await, Cause::Missing);
    assert_cause!(d.orphan_head(WEB, None, &orphan_name(1, 1), missing).await, Cause::Missing);
    d.destroy(ID).await.unwrap();
    assert_eq!(d.list().await.unwrap(), [], "rejected calls leave nothing behind");
}

pub(crate) async fn create_makes_an_empty_owner<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    assert_cause!(
        bench.datasets().create(WEB, Epoch(9), DatasetOptions::default()).await,
        Cause::Exists
    );
    bench.reopen();
    let d = bench.datasets();
    let dataset = d.get(ID).await.unwrap().unwrap();
    assert_eq!((dataset.id, dataset.role, dataset.epoch), (ID, DatasetRole::Owner, E1));
    assert_eq!((dataset.snapshots.len(), dataset.base), (0, None));
    assert_eq!(d.list().await.unwrap(), [dataset]);
    let written = d.written(ID).await.unwrap();
    assert_eq!(written.bytes, Bytes(0), "an empty head counts as unchanged");
    assert!(!B::EXACT_SIZES || written.head == Bytes(0));
}

pub(crate) async fn quota_and_properties_persist<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    let d = bench.datasets();
    let one = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
    d.set_options(WEB, DatasetOptions::of(QUOTA)).await.unwrap();
    d.set_properties(ID, one("name", "web")).await.unwrap();
    d.set_properties(ID, one("manifest", "a: ü\nb: \"x\"")).await.unwrap();
    d.set_properties(ID, one("name", "shop")).await.unwrap();
    bench.reopen();
    let dataset = bench.datasets().get(ID).await.unwrap().unwrap();
    assert_eq!(dataset.quota, QUOTA);
    let mut expected = one("name", "shop");
    expected.extend(one("manifest", "a: ü\nb: \"x\""));
    assert_eq!(dataset.properties, expected);
}

pub(crate) async fn quota_counts_files_but_not_snapshots<B: Bench>() {
    let bench = B::new(1);
    let d = bench.datasets();
    let quota = Bytes(8 << 20);
    d.create(WEB, E1, DatasetOptions::of(quota)).await.unwrap();
    for round in 1..=5 {
        bench.write(WEB, "database", &random_bytes(3 << 20, round));
        snap(d, round).await;
    }
    let dataset = d.get(ID).await.unwrap().unwrap();
    assert!(dataset.used > quota, "{} with all snapshots", dataset.used);
    assert!((3 << 20..4 << 20).contains(&dataset.live.0), "{} of files", dataset.live);
    if B::ENFORCES_QUOTA {
        let refused = d.set_options(WEB, DatasetOptions::of(Bytes(1 << 20))).await;
        assert_cause!(refused, Cause::TooMuch { live, .. } if live == dataset.live);
        assert_eq!(d.get(ID).await.unwrap().unwrap().quota, quota, "the old quota stays");
    }
    d.set_options(WEB, DatasetOptions::of(Bytes(5 << 20))).await.unwrap();
    bench.remove(WEB, "database");
    bench.write(WEB, "small", b"x");
}

pub(crate) async fn copy_receives_data_beyond_its_earlier_owner_quota<B: Bench>() {
    let (a, b) = (owner::<B>(1).await, B::new(2));
    a.write(WEB, "small", b"x");
    let one = snap(a.datasets(), 1).await.guid;
    copy(a.datasets(), b.datasets(), None, one).await;
    let quota = Bytes(2 << 20);
    b.datasets().set_role(WEB, DatasetRole::Owner, E1).await.unwrap();
    b.datasets().set_options(WEB, DatasetOptions::of(quota)).await.unwrap();
    b.datasets().set_role(WEB, DatasetRole::Standby, E1).await.unwrap();
    // The owner may contain more data in the meantime.
    a.write(WEB, "large", &random_bytes(6 << 20, 1));
    let two = snap(a.datasets(), 2).await.guid;
    copy(a.datasets(), b.datasets(), Some(one), two).await;
    let copy = b.datasets().get(ID).await.unwrap().unwrap();
    assert_eq!(copy.quota, quota, "the standby keeps the quota");
    b.datasets().set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(b.read(WEB, "large").unwrap().len(), 6 << 20, "files beyond the quota stay");
    b.datasets().set_options(WEB, DatasetOptions::of(QUOTA)).await.unwrap();
    b.write(WEB, "more", &random_bytes(3 << 20, 2));
}

pub(crate) async fn new_owner_accepts_a_quota_that_its_files_exceed<B: Bench>() {
    let (a, b) = (owner::<B>(1).await, B::new(2));
    a.write(WEB, "large", &random_bytes(6 << 20, 1));
    let one = snap(a.datasets(), 1).await.guid;
    copy(a.datasets(), b.datasets(), None, one).await;
    let (d, quota) = (b.datasets(), Bytes(2 << 20));
    d.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    // The second call changes nothing.
    for _ in 0..2 {
        d.set_options(WEB, DatasetOptions::of(quota)).await.unwrap();
        assert_eq!(d.get(ID).await.unwrap().unwrap().quota, quota);
    }
    assert_eq!(b.read(WEB, "large").unwrap().len(), 6 << 20);
}

pub(crate) async fn written_is_zero_exactly_if_nothing_changed<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    let bytes = async || d.written(ID).await.unwrap().bytes.0;
    bench.write(WEB, "a/b", b"12345");
    assert!(bytes().await >= 5, "without a snapshot, all data counts as written");
    let head = d.written(ID).await.unwrap().head.0;
    assert!(if B::EXACT_SIZES { head == 5 } else { head >= 5 }, "{head}");
    for (seq, change) in ["same length", "longer", "new", "gone", "empty"].into_iter().enumerate() {
        snap(d, seq as u64).await;
        assert_eq!(bytes().await, 0, "just before: {change}");
        assert_eq!(bytes().await, 0, "measured twice, just before: {change}");
        match change {
            "same length" => bench.write(WEB, "a/b", b"54321"),
            "longer" => bench.write(WEB, "a/b", b"543210"),
            "new" => bench.write(WEB, "c", b"x"),
            "gone" => bench.remove(WEB, "a/b"),
            "empty" => bench.write(WEB, "nothing", b""),
            other => panic!("{other}"),
        }
        assert!(bytes().await > 0, "after: {change}");
    }
}
