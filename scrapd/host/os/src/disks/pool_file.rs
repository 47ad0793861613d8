//! Creates and imports a ZFS pool in a file, for a machine without a disk to spare.
//!
//! **Invariant:** all blocks of the file are allocated, so a full file system does not suspend the pool.
//!
//! **Never:** overwrite a file that exists.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use scrap_schema::unit::Bytes;

use super::POOL_OPTIONS;
use crate::run::output;
use crate::sys::files::disable_copy_on_write;
use crate::sys::paths::POOL_FILES;

/// The size of the smallest file, and the space that stays free beside one.
pub const SIZE_MIN: Bytes = Bytes(1 << 30);

/// Returns the file of a pool.
#[must_use]
pub fn path(pool: &str) -> PathBuf {
    Path::new(POOL_FILES).join(format!("{pool}.img"))
}

/// Returns the free space of the file system for such files.
///
/// # Errors
/// If it cannot be measured.
pub fn free_space() -> io::Result<Bytes> {
    let folder = Path::new(POOL_FILES).ancestors().find(|it| it.exists());
    let stat = statvfs(folder.unwrap_or(Path::new("/")))?;
    Ok(Bytes(stat.f_bavail.saturating_mul(stat.f_frsize)))
}

/// Returns the size of a new file: half of the free space, in whole GiB. The rest is for the system and for images.
#[must_use]
pub fn default_size(free: Bytes) -> Bytes {
    Bytes((free.0 / 2 / SIZE_MIN.0).max(1) * SIZE_MIN.0)
}

/// Creates a pool in a new file.
///
/// # Errors
/// If the file exists, if its space cannot be allocated, or if ZFS fails.
pub async fn create(pool: &str, size: Bytes) -> io::Result<()> {
    let path = path(pool);
    DirBuilder::new().recursive(true).mode(0o700).create(POOL_FILES)?;
    let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    if let Err(error) = allocate(&file, size) {
        fs::remove_file(&path)?;
        return Err(error);
    }
    File::open(POOL_FILES)?.sync_all()?;
    // Debian trims pools every month, which would return the free blocks of the file to its file system.
    let own = ["-m", "none", "-O", "org.debian:periodic-trim=disable", pool];
    let name = path.to_string_lossy();
    match output("zpool", &[&POOL_OPTIONS[..], &own, &[&*name]].concat()).await {
        Ok(_) => Ok(()),
        Err(error) => fs::remove_file(&path).and(Err(error)),
    }
}

fn allocate(file: &File, size: Bytes) -> io::Result<()> {
    disable_copy_on_write(file);
    fallocate(file, FallocateFlags::empty(), 0, size.0)?;
    file.sync_all()
}

/// Imports a pool from its file. The services of ZFS do this only if the file is on the root file system, because they
/// run before the others are mounted.
///
/// # Errors
/// If ZFS does not find the pool in the file, or fails.
pub async fn import(pool: &str) -> io::Result<()> {
    // No other machine can use this file. Without `-f`, a changed host id would prevent the import.
    output("zpool", &["import", "-f", "-d", POOL_FILES, pool]).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn file_takes_half_of_the_free_space() {
        for (free_mib, size_gib) in [(0, 1), (2048, 1), (7000, 3), (500 << 10, 250)] {
            assert_eq!(default_size(Bytes(free_mib << 20)), Bytes(size_gib << 30), "{free_mib}");
        }
    }

    #[test]
    fn file_has_no_holes() {
        let file = tempfile::tempfile().unwrap();
        allocate(&file, Bytes(1 << 20)).unwrap();
        let about = file.metadata().unwrap();
        assert!(about.len() == 1 << 20 && about.blocks() * 512 >= about.len(), "{about:?}");
    }
}
