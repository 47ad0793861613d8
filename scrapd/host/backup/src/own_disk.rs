//! Detects a directory that shares a disk with the system or the data of its node.

use std::collections::BTreeSet;
use std::path::Path;

use scrap_host_os::run::output;

/// The file systems, pools and block devices that hold some data.
type Storage = BTreeSet<String>;

/// Returns whether a directory is in memory, or shares a file system, a pool or a disk with the root of this machine,
/// with the path `data`, or with a ZFS dataset. What cannot be found out counts as separate.
pub(crate) async fn is_on_own_disk(directory: &str, data: &Path, dataset: Option<&str>) -> bool {
    let data = data.ancestors().find(|path| path.exists()).unwrap_or(data).to_string_lossy();
    let mut own = Storage::from(["tmpfs".to_owned()]);
    own.extend(of_path("/").await);
    own.extend(of_path(&data).await);
    if let Some(dataset) = dataset {
        own.extend(of_pool(dataset).await);
    }
    !of_path(directory).await.is_disjoint(&own)
}

async fn of_path(path: &str) -> Storage {
    match file_system(&output("df", &["-PT", path]).await.unwrap_or_default()) {
        Some((_, "tmpfs")) => ["tmpfs".to_owned()].into(),
        Some((dataset, "zfs" | "fuse.zfs")) => of_pool(dataset).await,
        Some((source, _)) => of_device(source).await,
        None => Storage::new(),
    }
}

/// Returns the source and the type of the file system in the output of `df -PT`.
fn file_system(table: &str) -> Option<(&str, &str)> {
    let mut fields = table.lines().nth(1)?.split_whitespace();
    fields.next().zip(fields.next())
}

/// Returns the pool of a dataset, and its devices.
async fn of_pool(dataset: &str) -> Storage {
    let pool = dataset.split('/').next().unwrap_or(dataset);
    let mut storage = Storage::from([format!("pool {pool}")]);
    let status = output("zpool", &["status", "-P", pool]).await.unwrap_or_default();
    for device in status.split_whitespace().filter(|word| word.starts_with("/dev/")) {
        storage.extend(of_device(device).await);
    }
    storage
}

/// Returns a device and those below it, such as the disk of a partition.
async fn of_device(device: &str) -> Storage {
    let arguments = ["--inverse", "--list", "--noheadings", "--paths", "-o", "NAME", device];
    let below = output("lsblk", &arguments).await.unwrap_or_default();
    below.split_whitespace().chain([device]).map(str::to_owned).collect()
}
