//! Detects a directory that shares a disk with the system or the data of its node.

use std::path::Path;

use scrap_host_os::disks::backing::{Storage, of_path, of_pool};

/// Returns whether a directory is in memory, or shares a file system, a pool or a disk with the root of this machine,
/// with the path `data`, or with one of the ZFS `datasets`. What cannot be found out counts as separate.
pub(crate) async fn is_on_own_disk(directory: &str, data: &Path, datasets: &[String]) -> bool {
    let data = data.ancestors().find(|path| path.exists()).unwrap_or(data).to_string_lossy();
    let mut own = Storage::from(["tmpfs".to_owned()]);
    own.extend(of_path("/").await);
    own.extend(of_path(&data).await);
    for dataset in datasets {
        own.extend(of_pool(dataset).await);
    }
    !of_path(directory).await.is_disjoint(&own)
}
