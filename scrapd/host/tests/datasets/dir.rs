//! Tests the directory backend: real file trees, small increments, and recovery after a crash.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FileType, Mode};
use rustix::io::Errno;
use scrap_host::os::sys::{files, xattr};
use scrap_host::storage::datasets::{Cause, DatasetOptions, DatasetRole, Datasets, Incoming};
use scrap_schema::id::Epoch;
use scrap_schema::unit::Bytes;

use crate::bench::{Bench, DirBench, random_bytes, wait_for};
use crate::contract::{COPY, ID, WEB, copy, pools_with_increment, receive, snap, stream};

/// Returns all files below a directory as text: path, type, mode, time, contents.
pub(crate) fn list_files(root: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let mut todo = vec![root.to_owned()];
    while let Some(path) = todo.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let kind = if meta.is_dir() {
            todo.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            "dir".to_owned()
        } else if meta.is_symlink() {
            format!("link {:?}", fs::read_link(&path).unwrap())
        } else {
            let contents = blake3::hash(&fs::read(&path).unwrap());
            format!("file {} links {} {contents}", meta.len(), meta.nlink())
        };
        let times = (meta.mtime(), meta.mtime_nsec());
        let name = path.strip_prefix(root).unwrap();
        lines.push(format!("{name:?} {kind} {:o} {times:?}", meta.mode()));
    }
    lines.sort();
    lines
}

pub(crate) fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

pub(crate) async fn owner() -> (DirBench, PathBuf) {
    let bench = DirBench::new(0);
    bench.datasets.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
    let head = bench.head(WEB);
    (bench, head)
}

fn files_in(path: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> =
        fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn packs_size(bench: &DirBench) -> u64 {
    let packs = bench.root.path().join(format!("grains/{WEB}/packs"));
    files_in(&packs).iter().map(|path| fs::metadata(path).unwrap().len()).sum()
}

#[tokio::test]
async fn ten_megabyte_tree_is_replicated_exactly() {
    let (a, head) = owner().await;
    let b = DirBench::new(1);
    fs::create_dir_all(head.join("data/empty")).unwrap();
    fs::write(head.join("data/large"), random_bytes(6_500_000, 1)).unwrap();
    fs::write(head.join("data/exact"), random_bytes(2 << 20, 2)).unwrap();
    fs::write(head.join("nothing"), b"").unwrap();
    for number in 0..200 {
        fs::write(
            head.join(format!("data/small {number}")),
            random_bytes(number * 71, number as u64),
        )
        .unwrap();
    }
    fs::write(head.join("run.sh"), b"#!/bin/sh\n").unwrap();
    set_mode(&head.join("run.sh"), 0o4751);
    set_mode(&head.join("data/small 3"), 0o600);
    set_mode(&head.join("data/empty"), 0o1777);
    symlink("/etc/passwd", head.join("outside")).unwrap();
    symlink("data/large", head.join("inside")).unwrap();
    symlink("nowhere \u{1}", head.join("dangling")).unwrap();
    fs::hard_link(head.join("data/exact"), head.join("exact too")).unwrap();
    let strange = std::os::unix::ffi::OsStrExt::from_bytes(&b"\xff\n%41\"\\"[..]);
    let strange: &std::ffi::OsStr = strange;
    fs::write(head.join(strange), b"strange").unwrap();
    let sparse = fs::File::create(head.join("sparse")).unwrap();
    sparse.set_len(30 << 20).unwrap();
    set_mode(&head.join("data"), 0o555);
    set_mode(&head, 0o700);
    let before = list_files(&head);

    let one = snap(&a.datasets, 1).await.guid;
    assert_eq!(a.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    copy(&a.datasets, &b.datasets, None, one).await;
    assert!(!b.head(WEB).exists(), "a standby has no head");
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(list_files(&b.head(WEB)), before);
    assert_eq!(b.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    let blocks = fs::metadata(b.head(WEB).join("sparse")).unwrap().blocks();
    assert!(blocks * 512 < 1 << 20, "holes stay holes: {blocks} blocks");

    set_mode(&head.join("data"), 0o755);
    fs::remove_dir(head.join("data/empty")).unwrap();
    fs::remove_file(head.join("inside")).unwrap();
    fs::create_dir(head.join("inside")).unwrap();
    fs::write(head.join("inside/now a folder"), b"x").unwrap();
    set_mode(&head.join("run.sh"), 0o644);
    let two = snap(&a.datasets, 2).await.guid;
    b.datasets.set_role(WEB, DatasetRole::Standby, Epoch(3)).await.unwrap();
    copy(&a.datasets, &b.datasets, Some(one), two).await;
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(4)).await.unwrap();
    assert_eq!(list_files(&b.head(WEB)), list_files(&head));
}

/// An access control list that also permits user 12345 to read: a version, and entries of type, permissions and id.
const ACCESS_LIST: [u8; 44] = [
    2, 0, 0, 0, // version
    1, 0, 6, 0, 255, 255, 255, 255, // owner
    2, 0, 4, 0, 57, 48, 0, 0, // user 12345
    4, 0, 4, 0, 255, 255, 255, 255, // group
    16, 0, 4, 0, 255, 255, 255, 255, // mask
    32, 0, 0, 0, 255, 255, 255, 255, // others
];

/// Returns an extended attribute, or nothing if the file has none.
pub(crate) fn attribute(path: &Path, name: &str) -> Vec<u8> {
    let folder = fs::File::open(path.parent().unwrap()).unwrap();
    let entry = path.file_name().unwrap().as_encoded_bytes();
    xattr::get(folder, entry, name.as_bytes()).unwrap_or_default()
}

#[tokio::test]
async fn special_files_and_extended_attributes_are_replicated() {
    let (a, head) = owner().await;
    let b = DirBench::new(1);
    let root = fs::File::open(&head).unwrap();
    for (name, kind) in [("pipe", FileType::Fifo), ("socket", FileType::Socket)] {
        let mode = Mode::from(0o600);
        files::create_special(&root, name.as_bytes(), kind, mode, 0).unwrap();
    }
    fs::create_dir(head.join("folder")).unwrap();
    fs::write(head.join("folder/file"), "text").unwrap();
    fs::write(head.join("file"), "text").unwrap();
    let set = |path: &str, name: &str, value: &[u8]| {
        let set = xattr::set(&root, path.as_bytes(), name.as_bytes(), value);
        // Some file systems for temporary files support no attributes.
        assert!(matches!(set, Ok(()) | Err(Errno::OPNOTSUPP)), "{path} {name}: {set:?}");
    };
    let attributes: [(&str, &str, &[u8]); 4] = [
        ("file", "user.note", b"a\0b"),
        ("file", "system.posix_acl_access", &ACCESS_LIST),
        ("folder", "user.note", b""),
        ("folder", "system.posix_acl_default", &ACCESS_LIST),
    ];
    for (path, name, value) in attributes {
        set(path, name, value);
    }
    let one = snap(&a.datasets, 1).await.guid;
    assert_eq!(a.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    copy(&a.datasets, &b.datasets, None, one).await;
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    let copied = b.head(WEB);
    let kind = |name: &str| fs::symlink_metadata(copied.join(name)).unwrap().file_type();
    assert!(kind("pipe").is_fifo() && kind("socket").is_socket());
    for (path, name, _) in attributes {
        let (before, after) =
            (attribute(&head.join(path), name), attribute(&copied.join(path), name));
        assert_eq!(after, before, "{path} {name}");
    }
    let pipe = fs::OpenOptions::new().read(true).write(true).open(copied.join("pipe"));
    pipe.unwrap().write_all(b"data in a pipe is no change").unwrap();
    // Files in the folder do not inherit its access control list when they are created.
    assert_eq!(b.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    set("folder", "user.note", b"changed");
    let is_changed = attribute(&head.join("folder"), "user.note") == b"changed";
    assert_eq!(a.datasets.written(ID).await.unwrap().bytes.0 > 0, is_changed);
}

#[tokio::test]
async fn small_change_produces_small_increment() {
    let (bench, head) = owner().await;
    let mut log = random_bytes(8_300_000, 1);
    fs::write(head.join("log"), &log).unwrap();
    for number in 0..300 {
        fs::write(head.join(format!("file-{number}")), random_bytes(5000, number)).unwrap();
    }
    let one = snap(&bench.datasets, 1).await.guid;
    let before = packs_size(&bench);
    log.extend_from_slice(&random_bytes(1000, 2));
    fs::write(head.join("log"), &log).unwrap();
    let two = snap(&bench.datasets, 2).await.guid;
    let length = stream(&bench.datasets, ID, Some(one), two).await.len();
    assert!(length < 1_100_000, "{length} bytes for a line at the end of a large file");
    assert!(packs_size(&bench) - before < 1_100_000, "the packs grow as little");
    fs::write(head.join("file-7"), b"short").unwrap();
    let three = snap(&bench.datasets, 3).await.guid;
    let length = stream(&bench.datasets, ID, Some(two), three).await.len();
    assert!(length < 4096, "{length} bytes for a small file");
}

#[tokio::test]
async fn change_within_same_clock_tick_is_detected() {
    let (bench, head) = owner().await;
    let d = &bench.datasets;
    for round in 0..20_u64 {
        fs::write(head.join("a"), format!("{round:03}")).unwrap();
        snap(d, 2 * round).await;
        fs::write(head.join("a"), format!("{:03}", 500 + round)).unwrap();
        assert!(d.written(ID).await.unwrap().bytes.0 > 0, "round {round}");
        let guid = snap(d, 2 * round + 1).await.guid;
        d.clone_from(ID, guid, COPY, Epoch(1), DatasetOptions::default()).await.unwrap();
        let seen = bench.read(COPY, "a").unwrap();
        assert_eq!(seen, format!("{:03}", 500 + round).as_bytes());
        d.destroy(scrap_host::storage::datasets::DatasetId::Grain(COPY)).await.unwrap();
    }
}

#[tokio::test]
async fn idle_head_causes_no_writes() {
    let (bench, head) = owner().await;
    fs::write(head.join("a"), random_bytes(10_000, 1)).unwrap();
    // Make the file older than the window in which the backend cannot detect a change by its time.
    let old = std::time::SystemTime::now() - Duration::from_secs(60);
    fs::File::open(head.join("a")).unwrap().set_modified(old).unwrap();
    snap(&bench.datasets, 1).await;
    bench.datasets.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
    bench.datasets.set_role(WEB, DatasetRole::Owner, Epoch(3)).await.unwrap();
    let dataset = bench.root.path().join(format!("grains/{WEB}"));
    bench.datasets.written(ID).await.unwrap();
    let before = list_files(&dataset);
    for _ in 0..3 {
        assert_eq!(bench.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    }
    assert_eq!(list_files(&dataset), before);
}

#[tokio::test]
async fn temporary_files_of_crash_are_removed() {
    let (mut bench, head) = owner().await;
    fs::write(head.join("a"), b"good").unwrap();
    let one = snap(&bench.datasets, 1).await;
    let dataset = bench.root.path().join(format!("grains/{WEB}"));
    let leftovers = [
        dataset.join("packs/00000000000000aa.tmp"),
        dataset.join("snapshots/00000000000000bb.manifest"),
        dataset.join("meta.tmp"),
        dataset.join("head.tmp"),
        bench.root.path().join("tmp/receive-1/dataset/packs/x"),
    ];
    for path in &leftovers {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, b"torn").unwrap();
    }
    // A truncated cache must be ignored.
    let index = fs::read(dataset.join("head.index")).unwrap();
    fs::write(dataset.join("head.index"), &index[..index.len() / 2]).unwrap();
    bench.reopen();
    for path in &leftovers {
        assert!(!path.exists(), "{}", path.display());
    }
    let found = bench.datasets.get(ID).await.unwrap().unwrap();
    assert_eq!((found.role, found.snapshots), (DatasetRole::Owner, vec![one]));
    assert_eq!(bench.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    assert_eq!(bench.read(WEB, "a").unwrap(), b"good");
}

#[tokio::test]
async fn pruning_frees_space() {
    let (bench, head) = owner().await;
    let d = &bench.datasets;
    fs::write(head.join("stays"), random_bytes(100_000, 0)).unwrap();
    fs::write(head.join("goes"), random_bytes(3_000_000, 1)).unwrap();
    let one = snap(d, 1).await.guid;
    fs::remove_file(head.join("goes")).unwrap();
    fs::write(head.join("new"), random_bytes(50_000, 2)).unwrap();
    let two = snap(d, 2).await.guid;
    assert!(packs_size(&bench) > 3_000_000);
    d.prune(WEB, &[one]).await.unwrap();
    let left = packs_size(&bench);
    assert!((150_000..160_000).contains(&left), "{left} bytes are left of the packs");
    let used = d.get(ID).await.unwrap().unwrap().used.0;
    assert_eq!(used, left + 150_000, "packs and head");
    let b = DirBench::new(1);
    copy(d, &b.datasets, None, two).await;
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(list_files(&b.head(WEB)), list_files(&head), "all needed chunks were kept");
}

#[tokio::test]
async fn many_snapshots_do_not_make_many_packs() {
    let (bench, head) = owner().await;
    let mut guids = Vec::new();
    for seq in 0..90 {
        fs::write(head.join(format!("file-{seq}")), random_bytes(300, seq)).unwrap();
        guids.push(snap(&bench.datasets, seq).await.guid);
    }
    bench.datasets.prune(WEB, &guids[..80]).await.unwrap();
    let packs = files_in(&bench.root.path().join(format!("grains/{WEB}/packs")));
    assert!(packs.len() <= 64, "{} packs", packs.len());
    bench.datasets.restore(WEB, guids[85]).await.unwrap();
    assert_eq!(bench.read(WEB, "file-3").unwrap(), random_bytes(300, 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_sender_does_not_block_promotion() {
    let (_a, b, one, bytes) = pools_with_increment::<DirBench>(&random_bytes(100_000, 1)).await;
    let (mut sender, mut receiver) = tokio::io::duplex(1 << 20);
    let pool = b.datasets.clone();
    let receiving = tokio::spawn(async move {
        pool.receive(WEB, Incoming::new(Epoch(1), Some(one)), &mut receiver).await
    });
    tokio::io::AsyncWriteExt::write_all(&mut sender, &bytes[..bytes.len() / 2]).await.unwrap();
    let tmp = b.root.path().join("tmp");
    wait_for(async || !files_in(&tmp).is_empty()).await;

    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    b.datasets.set_role(WEB, DatasetRole::Standby, Epoch(3)).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut sender, &bytes[bytes.len() / 2..]).await.unwrap();
    let cause = receiving.await.unwrap().unwrap_err().cause;
    assert!(
        matches!(cause, Cause::BadStream(_)),
        "a promotion discards the unfinished receive: {cause:?}"
    );
    assert_eq!(b.datasets.get(ID).await.unwrap().unwrap().snapshots.len(), 1);
    wait_for(async || files_in(&tmp).is_empty()).await;
    receive(&b.datasets, Some(one), &bytes).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_receive_leaves_nothing() {
    let (a, head) = owner().await;
    let b = DirBench::new(1);
    fs::write(head.join("a"), random_bytes(3_000_000, 1)).unwrap();
    let one = snap(&a.datasets, 1).await.guid;
    let bytes = stream(&a.datasets, ID, None, one).await;
    let (mut sender, mut receiver) = tokio::io::duplex(4 << 20);
    tokio::io::AsyncWriteExt::write_all(&mut sender, &bytes[..2_000_000]).await.unwrap();
    let pool = b.datasets.clone();
    let receiving = tokio::spawn(async move {
        pool.receive(WEB, Incoming::new(Epoch(1), None), &mut receiver).await
    });
    let tmp = b.root.path().join("tmp");
    wait_for(async || !files_in(&tmp).is_empty()).await;
    receiving.abort();
    wait_for(async || files_in(&tmp).is_empty()).await;
    assert_eq!(b.datasets.list().await.unwrap(), []);
}

#[tokio::test]
async fn damaged_pack_is_never_sent() {
    let (bench, head) = owner().await;
    fs::write(head.join("a"), random_bytes(100_000, 1)).unwrap();
    let one = snap(&bench.datasets, 1).await.guid;
    let pack = files_in(&bench.root.path().join(format!("grains/{WEB}/packs"))).remove(0);
    let mut bytes = fs::read(&pack).unwrap();
    bytes[5000] ^= 1;
    fs::write(&pack, bytes).unwrap();
    let mut out = Vec::new();
    let cause = bench.datasets.send(ID, None, one, &mut out).await.unwrap_err().cause;
    let text = cause.to_string();
    assert!(text.contains("damaged") && text.contains(pack.to_str().unwrap()), "{text}");
    let other = DirBench::new(1);
    assert!(receive(&other.datasets, None, &out).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_tolerates_concurrent_changes_to_head() {
    let (bench, head) = owner().await;
    let stop = std::sync::atomic::AtomicBool::new(false);
    let relaxed = std::sync::atomic::Ordering::Relaxed;
    struct Stop<'a>(&'a std::sync::atomic::AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, std::sync::atomic::Ordering::Relaxed);
        }
    }
    let guids = std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        scope.spawn(|| {
            let mut round = 0_u64;
            while !stop.load(relaxed) {
                round += 1;
                let dir = head.join(format!("d{}", round % 3));
                let _ = fs::remove_dir_all(&dir);
                let _ = fs::remove_file(&dir);
                if round.is_multiple_of(4) {
                    let _ = symlink("/etc", &dir);
                } else {
                    let _ = fs::create_dir(&dir);
                    let length = usize::try_from(round % 900).unwrap() * 100;
                    let _ = fs::write(dir.join("passwd"), random_bytes(length, round));
                    let _ = fs::hard_link(dir.join("passwd"), dir.join("z"));
                    let _ = fs::remove_file(dir.join("passwd"));
                }
            }
        });
        let snapshots = async {
            let mut guids = Vec::new();
            for seq in 0..25 {
                bench.datasets.written(ID).await.unwrap();
                guids.push(snap(&bench.datasets, seq).await.guid);
            }
            guids
        };
        let guids =
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(snapshots));
        stop.store(true, relaxed);
        guids
    });
    for guid in guids {
        let other = DirBench::new(1);
        copy(&bench.datasets, &other.datasets, None, guid).await;
        other.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
        assert_eq!(other.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    }
}
