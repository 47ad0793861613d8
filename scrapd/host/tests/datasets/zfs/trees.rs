//! Tests file trees of grains: restores are exact, links are never followed out of the head, and views are read-only.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use scrap_host::storage::datasets::Datasets;

use super::ZfsBench;
use crate::bench::{Bench, random_bytes};
use crate::contract::{ID, WEB, owner, snap};

/// Returns all files below a directory as text: path, type, mode, owner, time, contents, and hard links.
fn list_files(root: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let mut todo = vec![root.to_owned()];
    while let Some(path) = todo.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let kind = if meta.is_dir() {
            todo.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            "dir".to_owned()
        } else if meta.is_symlink() {
            format!("link {:?}", fs::read_link(&path).unwrap())
        } else if meta.file_type().is_fifo() {
            "fifo".to_owned()
        } else {
            let contents = blake3::hash(&fs::read(&path).unwrap());
            format!("file {} links {} {contents}", meta.len(), meta.nlink())
        };
        let name = path.strip_prefix(root).unwrap();
        let owner = (meta.uid(), meta.gid());
        lines.push(format!("{name:?} {kind} {:o} {owner:?} {}", meta.mode(), meta.mtime()));
    }
    lines.sort();
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn file_tree_round_trips() {
    let bench = owner::<ZfsBench>(1).await;
    let d = &bench.datasets;
    let head = bench.head(WEB);
    fs::create_dir_all(head.join("etc/deep/deeper")).unwrap();
    fs::write(head.join("etc/large"), random_bytes(3_000_000, 1)).unwrap();
    fs::write(head.join("etc/su"), b"#!").unwrap();
    fs::set_permissions(head.join("etc/su"), fs::Permissions::from_mode(0o4755)).unwrap();
    std::os::unix::fs::chown(head.join("etc/deep"), Some(100_000), Some(100_001)).unwrap();
    fs::hard_link(head.join("etc/large"), head.join("etc/deep/also-large")).unwrap();
    symlink("/etc/passwd", head.join("etc/link")).unwrap();
    fs::write(head.join("untouched"), b"same").unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        head.join("etc/fifo"),
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR,
        0,
    )
    .unwrap();
    fs::File::create(head.join("sparse")).unwrap().set_len(50 << 20).unwrap();
    let before = list_files(&head);
    let one = snap(d, 1).await.guid;

    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("deeper"), b"not yours").unwrap();
    fs::create_dir(outside.path().join("kept")).unwrap();
    fs::remove_dir_all(head.join("etc/deep")).unwrap();
    symlink(outside.path(), head.join("etc/deep")).unwrap();
    fs::remove_file(head.join("etc/fifo")).unwrap();
    fs::write(head.join("etc/su"), b"evil").unwrap();
    fs::remove_file(head.join("etc/link")).unwrap();
    fs::create_dir(head.join("etc/link")).unwrap();
    fs::write(head.join("etc/link/x"), b"x").unwrap();
    symlink(outside.path(), head.join("new")).unwrap();
    snap(d, 2).await;
    d.restore(WEB, one).await.unwrap();
    assert_eq!(list_files(&head), before);
    let large = fs::metadata(head.join("etc/large")).unwrap();
    assert_eq!(large.ino(), fs::metadata(head.join("etc/deep/also-large")).unwrap().ino());
    assert!(fs::metadata(head.join("sparse")).unwrap().blocks() < 100);
    assert_eq!(fs::read(outside.path().join("deeper")).unwrap(), b"not yours");
    assert!(outside.path().join("kept").exists());
    assert!(d.written(ID).await.unwrap().bytes.0 > 0);
    assert_eq!(d.get(ID).await.unwrap().unwrap().snapshots.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn view_is_read_only() {
    let bench = owner::<ZfsBench>(1).await;
    let d = &bench.datasets;
    bench.write(WEB, "a", b"one");
    let one = snap(d, 1).await.guid;
    for guid in [Some(one), None] {
        let view = d.view(ID, guid).await.unwrap();
        assert_eq!(fs::read(view.join("a")).unwrap(), b"one");
        let refused = fs::write(view.join("a"), b"x").unwrap_err();
        assert_eq!(refused.raw_os_error(), Some(rustix::io::Errno::ROFS.raw_os_error()));
    }
    let holds = d.get_existing(WEB.into()).await.unwrap().holds;
    assert!(holds.iter().any(|(tag, guid)| tag.starts_with("clone:views/") && *guid == one));
    bench.write(WEB, "a", b"two");
    assert!(
        d.written(ID).await.unwrap().bytes.0 > 0,
        "writes count in spite of the snapshot of a view"
    );
    snap(d, 2).await;
    assert!(d.prune(WEB, &[one]).await.is_err(), "a snapshot with a view is not pruned");
    d.unmount_views(ID).await.unwrap();
    d.prune(WEB, &[one]).await.unwrap();
}

/// The mounts of zfs-fuse show no options.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs openzfs"]
async fn view_is_mounted_without_programs_and_devices() {
    let bench = owner::<ZfsBench>(1).await;
    let one = snap(&bench.datasets, 1).await.guid;
    for guid in [Some(one), None] {
        let view = bench.datasets.view(ID, guid).await.unwrap();
        let mounts = mount_table();
        let line = mounts.lines().find(|line| line.contains(view.to_str().unwrap())).unwrap();
        let options: Vec<&str> = line.split_whitespace().nth(3).unwrap().split(',').collect();
        // FreeBSD opens devices only in devfs, and has no option for this.
        let nodev = cfg!(target_os = "linux").then_some("nodev");
        for option in ["ro", "nosuid", "noexec"].into_iter().chain(nodev) {
            assert!(options.contains(&option), "{option} in {line}");
        }
    }
    bench.datasets.unmount_views(ID).await.unwrap();
}

/// Returns the mounted file systems in the format of fstab.
fn mount_table() -> String {
    match cfg!(target_os = "linux") {
        true => fs::read_to_string("/proc/self/mounts").unwrap(),
        false => super::run_program("mount", &["-p"]).unwrap(),
    }
}
