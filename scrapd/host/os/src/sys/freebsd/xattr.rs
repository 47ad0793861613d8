//! Extended attributes of an entry of a folder. Their names begin with the namespace, such as `user.`. No function
//! follows a symbolic link. A file system without attributes causes the error `EOPNOTSUPP`.
//!
//! The calls of extattr(2) accept no folder descriptor, so the entry is opened. Other entries than files and folders,
//! and the namespaces that only Linux has, also cause `EOPNOTSUPP`.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, openat, statat};
use rustix::io::{Errno, Result};
use scrap_archive::xattr;
pub use scrap_archive::xattr::MISSING;

fn open(folder: impl AsFd, name: &[u8]) -> Result<OwnedFd> {
    let kind = FileType::from_raw_mode(statat(&folder, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode);
    if !kind.is_file() && !kind.is_dir() {
        return Err(Errno::OPNOTSUPP);
    }
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    openat(folder, name, flags, Mode::empty())
}

/// Returns the names of the attributes that this user can read.
///
/// # Errors
/// Returns the error of the system.
pub fn list(folder: impl AsFd, name: &[u8]) -> Result<Vec<Vec<u8>>> {
    xattr::list(open(folder, name)?)
}

/// Returns the value of an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn get(folder: impl AsFd, name: &[u8], key: &[u8]) -> Result<Vec<u8>> {
    xattr::get(open(folder, name)?, key)
}

/// Creates or replaces an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn set(folder: impl AsFd, name: &[u8], key: &[u8], value: &[u8]) -> Result<()> {
    xattr::set(open(folder, name)?, key, value)
}

/// Removes an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn remove(folder: impl AsFd, name: &[u8], key: &[u8]) -> Result<()> {
    xattr::remove(open(folder, name)?, key)
}
