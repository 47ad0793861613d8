//! Extended attributes of an entry of a folder. Their names begin with the namespace, such as `user.`. No function
//! follows a symbolic link. A file system without attributes causes the error `EOPNOTSUPP`.

use std::os::fd::{AsFd, AsRawFd as _};

use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lremovexattr, lsetxattr};
use rustix::io::Result;
pub use scrap_archive::xattr::MISSING;
use scrap_archive::xattr::{read_all, split_names};

/// Returns a path through an open folder, because the system calls accept no folder descriptor.
fn path_of(folder: &impl AsFd, name: &[u8]) -> Vec<u8> {
    [format!("/proc/self/fd/{}/", folder.as_fd().as_raw_fd()).as_bytes(), name].concat()
}

/// Returns the names of the attributes that this user can read.
///
/// # Errors
/// Returns the error of the system.
pub fn list(folder: impl AsFd, name: &[u8]) -> Result<Vec<Vec<u8>>> {
    let path = path_of(&folder, name);
    Ok(split_names(&read_all(|buffer| llistxattr(&path, buffer))?))
}

/// Returns the value of an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn get(folder: impl AsFd, name: &[u8], key: &[u8]) -> Result<Vec<u8>> {
    let path = path_of(&folder, name);
    read_all(|buffer| lgetxattr(&path, key, buffer))
}

/// Creates or replaces an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn set(folder: impl AsFd, name: &[u8], key: &[u8], value: &[u8]) -> Result<()> {
    lsetxattr(path_of(&folder, name), key, value, XattrFlags::empty())
}

/// Removes an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn remove(folder: impl AsFd, name: &[u8], key: &[u8]) -> Result<()> {
    lremovexattr(path_of(&folder, name), key)
}
