//! Tests that the watch on a head notices each way in which programs make data durable.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::mm::{MapFlags, MsyncFlags, ProtFlags, mmap, msync, munmap};
use scrap_host::os::ids::IdRange;
use scrap_host::storage::datasets::Datasets;
use scrap_host::storage::zfs::WriteWatch;

use super::ZfsBench;
use crate::contract::{ID, WEB, pools_with_increment};

const PAGE: usize = 4096;

fn sync_folder(folder: &Path) {
    File::open(folder).unwrap().sync_all().unwrap();
}

/// Changes a byte through a mapping of an open file, as LMDB does.
#[expect(unsafe_code, reason = "maps a file")]
fn write_mapped(file: &File, byte: u8) {
    let rights = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the file has one page, and only this function uses the mapping.
    unsafe {
        let start = mmap(std::ptr::null_mut(), PAGE, rights, MapFlags::SHARED, file, 0).unwrap();
        start.cast::<u8>().write(byte);
        msync(start, PAGE, MsyncFlags::SYNC).unwrap();
        munmap(start, PAGE).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn watch_notices_every_durable_write_and_no_read() {
    let (owner, ..) = pools_with_increment::<ZfsBench>(b"two").await;
    let root = owner.datasets.path(WEB);
    let open = |name: &str| File::options().read(true).write(true).open(root.join(name)).unwrap();
    for name in ["early", "late", "log"] {
        fs::write(root.join(name), [0; PAGE]).unwrap();
    }
    let (early, log) = (open("early"), open("log"));
    let mut direct = OpenOptions::new();
    let direct = direct.append(true).custom_flags(rustix::fs::OFlags::SYNC.bits().cast_signed());
    let direct = direct.open(root.join("log")).unwrap();
    let mut watch = owner.datasets.watch_writes(WEB, IdRange { base: 0, count: 1 }).await.unwrap();
    assert!(watch.has_written(), "the time before the watch is unknown");
    let (late, deep) = (open("late"), root.join("new/cur"));
    let in_folder = |change: &dyn Fn() -> std::io::Result<()>| {
        change().unwrap();
        sync_folder(&deep);
    };
    let cases: [(&str, &dyn Fn()); 8] = [
        ("fsync", &|| (&log).write_all(b"x").and_then(|()| log.sync_data()).unwrap()),
        ("O_SYNC", &|| (&direct).write_all(b"x").unwrap()),
        ("new folders", &|| in_folder(&|| fs::create_dir_all(&deep))),
        ("a link in them", &|| in_folder(&|| fs::hard_link(root.join("a"), deep.join("mail")))),
        ("rename", &|| in_folder(&|| fs::rename(deep.join("mail"), deep.join("mail:2,S")))),
        ("removal", &|| in_folder(&|| fs::remove_file(deep.join("mail:2,S")))),
        ("msync", &|| write_mapped(&early, 1)),
        ("msync of a file that was opened later", &|| write_mapped(&late, 1)),
    ];
    for (case, write) in cases {
        wait_for_rest(&mut watch, &root).await;
        write();
        assert!(watch.has_written(), "{case}");
    }
    for byte in 3..9 {
        write_mapped(&early, byte);
        assert!(watch.has_written(), "msync within the same second");
    }
    owner.datasets.written(ID).await.unwrap();
    owner.datasets.take_flush(WEB).map(|flush| watch.skip_to(flush));
    write_mapped(&early, 9);
    assert!(watch.has_written(), "msync after a flush of the backend");
}

/// Waits until a read does not count as a write. Before OpenZFS 2.2, the commits of other tests count, too.
async fn wait_for_rest(watch: &mut WriteWatch, root: &Path) {
    let rests = async {
        while fs::read(root.join("early")).is_err() || watch.has_written() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), rests).await.unwrap();
}
