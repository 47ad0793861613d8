//! Finds the pools and block devices below a path.

use std::collections::BTreeSet;

use crate::run::output;
use crate::sys::paths::POOL_FILES;

/// The file systems, pools and block devices that hold some data.
pub type Storage = BTreeSet<String>;

/// Returns what holds the files at a path, as far as it can be found out.
pub async fn of_path(path: &str) -> Storage {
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
pub async fn of_pool(dataset: &str) -> Storage {
    let pool = dataset.split('/').next().unwrap_or(dataset);
    let mut storage = Storage::from([format!("pool {pool}")]);
    let status = output("zpool", &["status", "-P", pool]).await.unwrap_or_default();
    for member in status.split_whitespace() {
        if member.starts_with("/dev/") {
            storage.extend(of_device(member).await);
        } else if member.starts_with(POOL_FILES) {
            storage.extend(Box::pin(of_path(member)).await);
        }
    }
    storage
}

/// Returns a device and those below it, such as the disk of a partition.
async fn of_device(device: &str) -> Storage {
    let arguments = ["--inverse", "--list", "--noheadings", "--paths", "-o", "NAME", device];
    let below = output("lsblk", &arguments).await.unwrap_or_default();
    below.split_whitespace().chain([device]).map(str::to_owned).collect()
}
