//! Tests the contract of operations that only read: views, differences, health.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use scrap_host::storage::datasets::{
    Cause, DatasetId, DatasetRole, Datasets, FileChangeKind, PoolState,
};
use scrap_host::storage::file_tree::FileTree;
use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;

use super::{COPY, ID, WEB, assert_cause, cause, orphan_name, owner, snap};
use crate::bench::{Bench, random_bytes};

pub(crate) async fn views_show_snapshots_until_they_end<B: Bench>() {
    let mut bench = owner::<B>(1).await;
    let d = bench.datasets();
    bench.write(WEB, "a", b"old");
    bench.write(WEB, "b/c", b"deep");
    let old = snap(d, 1).await.guid;
    bench.write(WEB, "a", b"new");
    let new = snap(d, 2).await.guid;
    let view = d.view(ID, Some(old)).await.unwrap();
    assert_eq!(bench.read_view(&view, "a").unwrap(), b"old");
    assert_eq!(bench.read_view(&view, "b/c").unwrap(), b"deep");
    assert_eq!(d.view(ID, Some(old)).await.unwrap(), view, "a second call returns the same view");
    let other = d.view(ID, Some(new)).await.unwrap();
    assert_eq!(bench.read_view(&other, "a").unwrap(), b"new");
    let head = d.view(ID, None).await.unwrap();
    assert_eq!(bench.read_view(&head, "a").unwrap(), b"new");
    assert_cause!(d.view(ID, Some(Guid(1))).await, Cause::NoSnapshot(Guid(1)));
    let missing = DatasetId::Grain(COPY);
    assert_cause!(d.view(missing, None).await, Cause::Missing);

    d.unmount_views(ID).await.unwrap();
    d.unmount_views(ID).await.unwrap();
    assert_eq!(bench.read_view(&view, "a"), None, "a removed view is empty");
    d.unmount_views(missing).await.unwrap();
    d.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    let newest = d.view(ID, None).await.unwrap();
    assert_eq!(
        bench.read_view(&newest, "a").unwrap(),
        b"new",
        "without a head, the newest snapshot is shown"
    );
    assert_eq!(d.get(ID).await.unwrap().unwrap().snapshots.len(), 2, "a view adds no snapshot");
    d.view(ID, Some(old)).await.unwrap();
    d.destroy(ID).await.unwrap();
    bench.reopen();
    assert_eq!(bench.datasets().list().await.unwrap(), []);
    assert_eq!(bench.read_view(&view, "a"), None);
}

/// Only for backends with real files.
pub(crate) async fn files_of_a_snapshot_are_read_from_its_view<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    bench.write(WEB, "mail/new/1", b"hello");
    bench.write(WEB, "bin/run", b"#!/bin/sh");
    let program = fs::Permissions::from_mode(0o750);
    fs::set_permissions(bench.head(WEB).join("bin/run"), program).unwrap();
    let old = snap(d, 1).await.guid;
    bench.remove(WEB, "mail/new/1");
    bench.write(WEB, "mail/new/2", b"later");
    let view = d.view(ID, Some(old)).await.unwrap();
    let tree = FileTree::open(&view, false).unwrap();
    let (entries, more) = tree.find("/mail/new").unwrap().list(9).unwrap();
    let names: Vec<&[u8]> = entries.iter().map(|entry| entry.name.as_slice()).collect();
    assert_eq!((names.as_slice(), more), (&[&b"1"[..]][..], false));
    let mut content = Vec::new();
    tree.find("mail/new/1").unwrap().write_to(&mut content).unwrap();
    assert_eq!(content, b"hello");
    let mut packed = Vec::new();
    tree.find("bin").unwrap().write_to(&mut packed).unwrap();
    let mut archive = tar::Archive::new(packed.as_slice());
    let modes = archive.entries().unwrap().map(|entry| entry.unwrap().header().mode().unwrap());
    assert_eq!(modes.last(), Some(0o750), "the grain can run its program again");
    drop(tree);
    d.unmount_views(ID).await.unwrap();
}

/// Only for backends that measure this.
pub(crate) async fn sizes_of_snapshots_are_those_of_the_writes<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    bench.write(WEB, "small", b"x");
    let small = snap(d, 1).await.guid;
    bench.write(WEB, "large", &random_bytes(4 << 20, 1));
    let large = snap(d, 2).await.guid;
    let sizes = d.snapshot_sizes(WEB).await.unwrap();
    assert_eq!(sizes.len(), 2, "{sizes:?}");
    assert!(sizes[&small].0 < 1 << 20 && sizes[&large].0 >= 4 << 20, "{sizes:?}");
}

pub(crate) async fn sizes_of_snapshots_are_unknown<B: Bench>() {
    let bench = owner::<B>(1).await;
    bench.write(WEB, "small", b"x");
    snap(bench.datasets(), 1).await;
    let sizes = bench.datasets().snapshot_sizes(WEB).await.unwrap();
    assert_eq!(sizes.len(), 0, "{sizes:?}");
}

pub(crate) async fn diff_lists_every_changed_path<B: Bench>() {
    let bench = owner::<B>(1).await;
    let d = bench.datasets();
    for path in ["kept", "changed", "removed", "dir/same", "dir/other"] {
        bench.write(WEB, path, b"before");
    }
    let from = snap(d, 1).await.guid;
    let none = d.diff(ID, from, 10).await.unwrap();
    assert_eq!((none.changes, none.more), (vec![], false));
    bench.write(WEB, "changed", b"after!");
    bench.remove(WEB, "removed");
    bench.write(WEB, "dir/other", b"longer than before");
    bench.write(WEB, "dir/\u{fc} \"n\\\tew", b"new");
    let expected = [
        ("changed", FileChangeKind::Modified),
        ("dir/other", FileChangeKind::Modified),
        ("dir/\u{fc} \"n\\\tew", FileChangeKind::Added),
        ("removed", FileChangeKind::Removed),
    ];
    let diff = d.diff(ID, from, 20).await.unwrap();
    let mut reported = diff.changes.clone();
    // A backend may also report directories whose content has changed.
    reported.retain(|change| change.path != b"dir" && !change.path.is_empty());
    let reported: Vec<_> = reported.iter().map(|change| (&*change.path, &change.kind)).collect();
    let mut expected: Vec<_> =
        expected.iter().map(|(path, kind)| (path.as_bytes(), kind)).collect();
    expected.sort();
    assert_eq!(reported, expected);
    let cut = d.diff(ID, from, 2).await.unwrap();
    assert_eq!((cut.changes.len(), cut.more), (2, true));
    let newest = snap(d, 2).await.guid;
    assert_eq!(d.diff(ID, newest, 9).await.unwrap().changes, []);
    assert_cause!(d.diff(ID, Guid(1), 9).await, Cause::NoSnapshot(Guid(1)));
    let orphaned = orphan_name(1, 3);
    let orphan = d.orphan_head(WEB, Some(from), &orphaned, Timestamp(5)).await.unwrap().id;
    let orphan_diff = d.diff(orphan, from, 20).await.unwrap();
    assert_eq!(orphan_diff, diff, "the orphan has the same changes");
}

pub(crate) async fn health_reports_online_pool<B: Bench>() {
    let bench = B::new(1);
    let health = bench.datasets().health().await.unwrap();
    assert_eq!((health.state, health.errors, health.what), (PoolState::Online, 0, None));
    assert!(!bench.datasets().scrub(Timestamp(1)).await.unwrap(), "the pool is younger");
}
