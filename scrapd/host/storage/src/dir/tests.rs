//! Tests of private functions: interrupted moves to and from the orphans, and streams of a malicious sender.

use std::collections::BTreeMap;
use std::fs;

use scrap_schema::id::GrainId;
use scrap_schema::snapshot::{Purpose, SnapshotName};

use super::manifest::{Hash, ManifestEntry, ManifestEntryKind, SnapshotManifest};
use super::orphans::{DirOrphanStep, DirRestoreStep};
use super::stream::{self, DirStreamPlan, MAGIC, Tag};
use super::*;
use crate::datasets::{Datasets, Incoming, OrphanRequest};

const WEB: GrainId = GrainId(1);
const ID: DatasetId = DatasetId::Grain(WEB);

fn name(seq: u64, purpose: Purpose) -> SnapshotName {
    SnapshotName { epoch: Epoch(1), seq, purpose }
}

async fn pool() -> (tempfile::TempDir, DirDatasets) {
    let root = tempfile::tempdir().unwrap();
    let pool = DirDatasets::open(root.path()).await.unwrap();
    (root, pool)
}

/// Creates a grain whose data has diverged: it has a snapshot that other nodes also have, a newer snapshot that only
/// this node has, and writes after that. Returns the common snapshot.
async fn diverged(pool: &DirDatasets) -> Guid {
    pool.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
    let head = pool.path(WEB);
    fs::write(head.join("a"), vec![1; 100_000]).unwrap();
    let common = pool.snapshot(WEB, &name(1, Purpose::Replication), Timestamp(1)).await.unwrap();
    pool.hold(WEB, common.guid, "last:2").await.unwrap();
    fs::write(head.join("b"), vec![2; 100_000]).unwrap();
    pool.snapshot(WEB, &name(2, Purpose::Replication), Timestamp(2)).await.unwrap();
    fs::write(head.join("c"), b"never sent").unwrap();
    common.guid
}

#[tokio::test]
async fn orphan_creation_continues_after_each_step() {
    for last_step in [
        DirOrphanStep::Frozen,
        DirOrphanStep::Moved,
        DirOrphanStep::Marked,
        DirOrphanStep::Rebuilt,
        DirOrphanStep::Done,
    ] {
        for restart in [false, true] {
            let (root, mut pool) = pool().await;
            let base = diverged(&pool).await;
            let orphan_name = name(3, Purpose::Orphan);
            let request = OrphanRequest {
                grain: WEB,
                base: Some(base),
                name: orphan_name.clone(),
                now: Timestamp(3),
            };
            pool.inner.preserve_head(&request, last_step).unwrap();
            if restart {
                pool = DirDatasets::open(root.path()).await.unwrap();
            }
            let orphan =
                pool.orphan_head(WEB, Some(base), &orphan_name, Timestamp(4)).await.unwrap();
            assert_eq!(orphan.snapshots.len(), 3, "{last_step:?}");
            assert_eq!(
                (orphan.role, orphan.base),
                (DatasetRole::Orphan, Some(base)),
                "{last_step:?}"
            );
            let standby = pool.get(ID).await.unwrap().unwrap();
            assert_eq!(
                (standby.role, standby.snapshots.len()),
                (DatasetRole::Standby, 1),
                "{last_step:?}"
            );
            let holds = BTreeMap::from([("last:2".to_owned(), base)]);
            assert_eq!(pool.get_existing(WEB.into()).await.unwrap().holds, holds, "{last_step:?}");
            let newest = orphan.snapshots.last().unwrap().guid;
            pool.clone_from(orphan.id, newest, GrainId(2), Epoch(1), DatasetOptions::default())
                .await
                .unwrap();
            let content = fs::read(pool.path(GrainId(2)).join("c")).unwrap();
            assert_eq!(content, b"never sent", "{last_step:?}");
            assert!(!pool.inner.folder(orphan.id).head().exists(), "{last_step:?}");
        }
    }
}

#[tokio::test]
async fn restoring_an_orphan_resumes_after_each_step() {
    for last_step in [DirRestoreStep::Cleared, DirRestoreStep::Marked, DirRestoreStep::Done] {
        for restart in [false, true] {
            let (root, mut pool) = pool().await;
            let base = diverged(&pool).await;
            let orphan_name = name(3, Purpose::Orphan);
            let orphan =
                pool.orphan_head(WEB, Some(base), &orphan_name, Timestamp(4)).await.unwrap();
            super::orphans::restore_orphan(&pool.inner, WEB, Epoch(1), last_step).unwrap();
            if restart {
                pool = DirDatasets::open(root.path()).await.unwrap();
            }
            if last_step != DirRestoreStep::Done {
                let listed = pool.get(orphan.id).await.unwrap().unwrap();
                assert_eq!(
                    listed.role,
                    DatasetRole::Orphan,
                    "{last_step:?}: it stays an orphan until it is moved"
                );
                pool.restore_orphan(WEB, Epoch(1)).await.unwrap();
            }
            let restored = pool.get(ID).await.unwrap().unwrap();
            assert_eq!(
                (restored.role, restored.snapshots),
                (DatasetRole::Standby, orphan.snapshots),
                "{last_step:?}"
            );
            pool.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
            assert_eq!(fs::read(pool.path(WEB).join("c")).unwrap(), b"never sent", "{last_step:?}");
        }
    }
}

#[tokio::test]
async fn writes_after_an_interrupted_orphan_creation_are_kept() {
    let (_root, pool) = pool().await;
    let base = diverged(&pool).await;
    let orphan_name = name(3, Purpose::Orphan);
    let request = OrphanRequest {
        grain: WEB,
        base: Some(base),
        name: orphan_name.clone(),
        now: Timestamp(3),
    };
    pool.inner.preserve_head(&request, DirOrphanStep::Frozen).unwrap();
    fs::write(pool.path(WEB).join("c"), b"later").unwrap();
    let refused = pool.orphan_head(WEB, Some(base), &orphan_name, Timestamp(4)).await.unwrap_err();
    assert!(matches!(refused.cause, Cause::Diverged { .. }), "{refused:?}");
    assert_eq!(fs::read(pool.path(WEB).join("c")).unwrap(), b"later");
}

fn entry(kind: ManifestEntryKind) -> ManifestEntry {
    ManifestEntry { mode: 0o755, uid: 0, gid: 0, mtime: 0, extended: BTreeMap::new(), kind }
}

/// Builds a stream with valid checksums from entries that may be invalid. `json_lines` are sent as further entries, for
/// paths that `RelPath` cannot contain.
fn build_stream(entries: &[(&str, ManifestEntryKind)], json_lines: Option<&str>) -> Vec<u8> {
    let snapshot =
        Snapshot { name: name(1, Purpose::Replication), guid: Guid(5), created: Timestamp(1) };
    let entries =
        entries.iter().map(|(path, kind)| (path.parse().unwrap(), entry(kind.clone()))).collect();
    let manifest = SnapshotManifest { snapshot, entries };
    let checksum = Hash::of(&manifest.encode().unwrap());
    let mut bytes = MAGIC.to_vec();
    bytes.extend(DirStreamPlan::new(None, &manifest, checksum).unwrap().frames.concat());
    if let Some(lines) = json_lines {
        bytes.extend(stream::frame(Tag::Entries, lines.as_bytes()).unwrap());
    }
    let end = Hash::of(&bytes);
    bytes.extend(stream::frame(Tag::End, &end.0).unwrap());
    bytes
}

#[tokio::test]
async fn receive_rejects_paths_outside_the_dataset() {
    let link = || ManifestEntryKind::Symlink { target: "/tmp".to_owned() };
    let file = || ManifestEntryKind::File { size: 0, chunks: Vec::new() };
    let line = |path: &str| {
        format!(
            "{{\"path\":\"{path}\",\"mode\":420,\"uid\":0,\"gid\":0,\"mtime\":0,\"kind\":\"dir\"}}\n"
        )
    };
    let root = || (".", ManifestEntryKind::Dir);
    let valid = build_stream(&[root(), ("a", link()), ("b", file())], None);
    let invalid = [
        build_stream(&[root(), ("a", link()), ("a/x", file())], None),
        build_stream(&[("a", file())], None),
        build_stream(
            &[root(), ("b", ManifestEntryKind::HardLink { to: "a/x".parse().unwrap() })],
            None,
        ),
        build_stream(&[root()], Some(&line("../out"))),
        build_stream(&[root()], Some(&line("/out"))),
        build_stream(&[root()], Some(&line("a/%2e%2e/out"))),
        build_stream(
            &[root(), ("f", ManifestEntryKind::File { size: 1 << 60, chunks: Vec::new() })],
            None,
        ),
    ];
    let (_root, pool) = pool().await;
    for (number, stream) in invalid.iter().enumerate() {
        let refused = pool
            .receive(WEB, Incoming::new(Epoch(1), None), &mut stream.as_slice())
            .await
            .unwrap_err();
        assert!(matches!(refused.cause, Cause::BadStream(_)), "{number}: {refused:?}");
        assert_eq!(pool.get(ID).await.unwrap(), None, "{number}");
    }
    pool.receive(WEB, Incoming::new(Epoch(1), None), &mut valid.as_slice()).await.unwrap();
}

#[tokio::test]
async fn receive_names_the_cause_if_the_sender_has_another_backend() {
    let (_root, pool) = pool().await;
    let mut stream = b"SCRAPZFS1\nheader".as_slice();
    let refused = pool.receive(WEB, Incoming::new(Epoch(1), None), &mut stream).await.unwrap_err();
    assert!(refused.cause.to_string().contains("need the same `datasets`"), "{refused:?}");
}

#[tokio::test]
async fn receive_rejects_announced_sizes_that_are_too_large() {
    let (_root, pool) = pool().await;
    let mut long_frame = MAGIC.to_vec();
    long_frame.extend([b'C', 0xff, 0xff, 0xff, 0xff]);
    let refused = pool
        .receive(WEB, Incoming::new(Epoch(1), None), &mut long_frame.as_slice())
        .await
        .unwrap_err();
    assert!(matches!(refused.cause, Cause::BadStream(_)), "{refused:?}");
    let header = serde_json::json!({
        "from": null, "manifest": Hash([0; 32]).to_string(), "bytes": 1_u64 << 60,
        "snapshot": { "name": name(1, Purpose::Replication), "guid": Guid(5), "created": Timestamp(1) },
    });
    let mut large_snapshot = MAGIC.to_vec();
    large_snapshot.extend(stream::frame(Tag::Header, header.to_string().as_bytes()).unwrap());
    let refused = pool
        .receive(WEB, Incoming::new(Epoch(1), None), &mut large_snapshot.as_slice())
        .await
        .unwrap_err();
    assert!(matches!(refused.cause, Cause::NoSpace), "{refused:?}");
}

#[tokio::test]
async fn fifo_is_not_left_out() {
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    let (_root, pool) = pool().await;
    pool.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
    let pipe = pool.path(WEB).join("pipe");
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    assert_eq!(pool.left_out(WEB).await.unwrap(), [""; 0]);
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn new_head_has_the_whiteouts_of_the_snapshot() {
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    let (_root, pool) = pool().await;
    pool.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
    let [first, second] = ["first", "second"].map(|name| pool.path(WEB).join(name));
    mknodat(CWD, &first, FileType::CharacterDevice, Mode::empty(), 0).unwrap();
    fs::hard_link(&first, &second).unwrap();
    pool.snapshot(WEB, &name(1, Purpose::Replication), Timestamp(1)).await.unwrap();
    pool.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    pool.set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
    for path in [first, second] {
        let stat = rustix::fs::stat(path).unwrap();
        assert_eq!(
            (FileType::from_raw_mode(stat.st_mode), stat.st_rdev),
            (FileType::CharacterDevice, 0)
        );
    }
    assert_eq!(pool.written(ID).await.unwrap().bytes.0, 0);
}

#[tokio::test]
async fn new_head_has_an_index_of_unchanged_files() {
    let (_root, pool) = pool().await;
    pool.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
    fs::write(pool.path(WEB).join("a"), b"contents").unwrap();
    pool.snapshot(WEB, &name(1, Purpose::Replication), Timestamp(1)).await.unwrap();
    pool.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    pool.set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
    let folder = pool.inner.folder(ID);
    let known = folder.scan_base(&folder.existing_meta().unwrap()).unwrap();
    let stat = rustix::fs::stat(pool.path(WEB).join("a")).unwrap();
    assert!(known.index.stats[&"a".parse().unwrap()].proves_unchanged(&stat));
}

#[tokio::test]
async fn other_users_cannot_enter_a_volume() {
    use std::os::unix::fs::MetadataExt as _;

    let (_root, pool) = pool().await;
    let (plain, volume) = (DatasetOptions::default(), GrainId(2));
    let shared = DatasetOptions { is_shared: true, ..plain };
    let mode = |grain| fs::metadata(files::parent(&pool.path(grain))).unwrap().mode() & 0o777;
    pool.create(WEB, Epoch(1), plain).await.unwrap();
    pool.create(volume, Epoch(1), shared).await.unwrap();
    assert_eq!((mode(WEB), mode(volume)), (0o711, 0o700));
    pool.set_options(WEB, shared).await.unwrap();
    assert_eq!(mode(WEB), 0o700);
}
