//! Tests the prepared copies of the directory backend: their files are those of the newest snapshot, also after a crash.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::Path;

use rustix::io::Errno;
use scrap_host::os::sys::xattr;
use scrap_host::storage::datasets::{DatasetRole, Datasets};
use scrap_schema::id::Epoch;
use scrap_schema::unit::Bytes;

use crate::bench::{Bench, DirBench, random_bytes};
use crate::contract::{ID, WEB, copy, snap};
use crate::dir::{attribute, list_files, owner, set_mode};

/// Changes the files of a grain. Each round needs other steps to update the prepared files of a copy.
fn change_files(head: &Path, round: u64) {
    let at = |path: &str| head.join(path);
    let database = || fs::OpenOptions::new().write(true).open(at("database")).unwrap();
    match round {
        0 => {
            fs::create_dir_all(at("mail/new")).unwrap();
            fs::write(at("mail/1"), random_bytes(5000, 1)).unwrap();
            fs::hard_link(at("mail/1"), at("mail/2")).unwrap();
            fs::write(at("database"), random_bytes(3_500_000, 2)).unwrap();
            fs::write(at("kept"), b"kept").unwrap();
            fs::write(at("text"), b"text").unwrap();
            symlink("kept", at("link")).unwrap();
        }
        1 => {
            database().write_all_at(b"changed", 1_500_000).unwrap();
            fs::write(at("mail/2"), b"both names").unwrap();
            fs::remove_file(at("text")).unwrap();
            fs::create_dir(at("text")).unwrap();
            fs::write(at("text/a"), b"now a folder").unwrap();
        }
        2 => {
            database().write_all_at(&vec![0; 1 << 20], 1 << 20).unwrap();
            database().set_len(2_500_000).unwrap();
            fs::remove_file(at("mail/1")).unwrap();
            fs::remove_file(at("link")).unwrap();
            symlink("nowhere", at("link")).unwrap();
            set_mode(&at("text/a"), 0o400);
            set_mode(&at("text"), 0o555);
        }
        _ => {
            database().set_len(9_000_000).unwrap();
            set_mode(&at("text"), 0o755);
            fs::remove_file(at("text/a")).unwrap();
            fs::write(at("text/b"), b"in a folder that was read-only").unwrap();
            fs::remove_dir(at("mail/new")).unwrap();
            fs::write(at("mail/new"), b"now a file").unwrap();
        }
    }
}

#[tokio::test]
async fn prepared_files_follow_every_increment_and_become_the_head() {
    let (a, head) = owner().await;
    let b = DirBench::new(1);
    let ready = b.root.path().join(format!("grains/{WEB}/ready"));
    let mut base = None;
    for round in 0..4 {
        change_files(&head, round);
        let guid = snap(&a.datasets, round).await.guid;
        copy(&a.datasets, &b.datasets, base, guid).await;
        base = Some(guid);
        // The promotion itself adds the last increment.
        if round < 3 {
            b.datasets.set_prepared(WEB, true).await.unwrap();
            assert_eq!(list_files(&ready), list_files(&head), "round {round}");
        }
    }
    let inode = |folder: &Path| fs::metadata(folder.join("kept")).unwrap().ino();
    let prepared = inode(&ready);
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(inode(&b.head(WEB)), prepared, "the files are not created again");
    assert_eq!(list_files(&b.head(WEB)), list_files(&head));
    assert_eq!(b.datasets.written(ID).await.unwrap().bytes, Bytes(0));
    assert!(!ready.exists());
}

#[tokio::test]
async fn attributes_of_prepared_files_change_in_place() {
    let (a, head) = owner().await;
    let b = DirBench::new(1);
    let ready = b.root.path().join(format!("grains/{WEB}/ready"));
    let paths = ["folder", "folder/file"];
    fs::create_dir(head.join(paths[0])).unwrap();
    fs::write(head.join(paths[1]), b"text").unwrap();
    let (mut base, mut inode) = (None, None);
    for (round, mode) in [(0, 0o755), (1, 0o555), (2, 0o755)] {
        for path in paths.map(|path| head.join(path)) {
            set_mode(&path, 0o755);
            let folder = fs::File::open(path.parent().unwrap()).unwrap();
            let name = path.file_name().unwrap().as_encoded_bytes();
            let set = xattr::set(&folder, name, format!("user.{round}").as_bytes(), b"a");
            // Some file systems for temporary files support no attributes.
            assert!(matches!(set, Ok(()) | Err(Errno::OPNOTSUPP)), "{set:?}");
            if set.is_ok() && round > 0 {
                xattr::remove(&folder, name, format!("user.{}", round - 1).as_bytes()).unwrap();
            }
            set_mode(&path, mode);
        }
        let guid = snap(&a.datasets, round).await.guid;
        copy(&a.datasets, &b.datasets, base.replace(guid), guid).await;
        b.datasets.set_prepared(WEB, true).await.unwrap();
        assert_eq!(list_files(&ready), list_files(&head), "round {round}");
        for (path, number) in paths.iter().flat_map(|path| [(path, 0), (path, 1), (path, 2)]) {
            let of = |root: &Path| attribute(&root.join(path), &format!("user.{number}"));
            assert_eq!(of(&ready), of(&head), "round {round}: {path} {number}");
        }
        let present = fs::metadata(ready.join(paths[1])).unwrap().ino();
        assert_eq!(*inode.get_or_insert(present), present, "the file is not created again");
    }
}

/// Leaves the files of a dataset as a crash can leave them.
type Interruption = fn(&Path);

#[tokio::test]
async fn interrupted_preparation_or_promotion_leaves_the_copy() {
    let (a, head) = owner().await;
    fs::write(head.join("a"), b"one").unwrap();
    let one = snap(&a.datasets, 1).await.guid;
    fs::write(head.join("a"), b"two").unwrap();
    let two = snap(&a.datasets, 2).await.guid;
    // Each function leaves the files of a dataset as a crash at that moment can leave them.
    let interruptions: [(&str, Interruption); 4] = [
        ("while the files are changed", |dataset| {
            fs::remove_file(dataset.join("ready.json")).unwrap();
            fs::write(dataset.join("ready/a"), b"half").unwrap();
        }),
        ("before the new role is stored", |dataset| {
            fs::remove_file(dataset.join("ready.json")).unwrap();
            fs::rename(dataset.join("ready"), dataset.join("head")).unwrap();
        }),
        ("after the files were removed", |dataset| {
            fs::remove_dir_all(dataset.join("ready")).unwrap();
        }),
        ("with a damaged disk", |dataset| {
            fs::write(dataset.join("ready.json"), b"{").unwrap();
        }),
    ];
    for (moment, interrupt) in interruptions {
        for prepares_again in [false, true] {
            let mut b = DirBench::new(1);
            copy(&a.datasets, &b.datasets, None, one).await;
            b.datasets.set_prepared(WEB, true).await.unwrap();
            interrupt(&b.root.path().join(format!("grains/{WEB}")));
            b.reopen();
            let found = b.datasets.get(ID).await.unwrap().unwrap();
            assert_eq!((found.role, found.snapshots.len()), (DatasetRole::Standby, 1), "{moment}");
            assert!(!b.head(WEB).exists(), "{moment}");
            copy(&a.datasets, &b.datasets, Some(one), two).await;
            if prepares_again {
                b.datasets.set_prepared(WEB, true).await.unwrap();
            }
            b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
            assert_eq!(list_files(&b.head(WEB)), list_files(&head), "{moment}");
        }
    }
}

#[tokio::test]
async fn prepared_files_use_space_until_they_are_removed() {
    let (a, head) = owner().await;
    let b = DirBench::new(1);
    fs::write(head.join("a"), random_bytes(100_000, 1)).unwrap();
    let one = snap(&a.datasets, 1).await.guid;
    copy(&a.datasets, &b.datasets, None, one).await;
    let used = async || b.datasets.get(ID).await.unwrap().unwrap().used.0;
    let before = used().await;
    for (prepared, more) in [(true, 100_000), (false, 0)] {
        b.datasets.set_prepared(WEB, prepared).await.unwrap();
        assert_eq!(used().await, before + more);
        let ready = b.root.path().join(format!("grains/{WEB}/ready"));
        assert_eq!(ready.exists(), prepared);
    }
}
