//! The interface of [`super`] on Linux. Attributes can also be read from a descriptor with `O_PATH`.

use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::{Errno, Result};

/// The error for an attribute that does not exist.
pub const MISSING: Errno = Errno::NODATA;

/// Size of the first buffer, which is sufficient for most files.
const BUFFER: usize = 256;
/// The largest buffer. No file system has larger values.
const BUFFER_MAX: usize = 1 << 20;

/// Calls a function with a buffer that is large enough for its result.
///
/// # Errors
/// Returns the error of the function.
pub fn read_all(read: impl Fn(&mut [u8]) -> Result<usize>) -> Result<Vec<u8>> {
    let mut buffer = vec![0; BUFFER];
    loop {
        match read(&mut buffer) {
            Ok(length) => {
                buffer.truncate(length);
                return Ok(buffer);
            }
            Err(Errno::RANGE) if buffer.len() < BUFFER_MAX => {
                buffer.resize(buffer.len().saturating_mul(8), 0);
            }
            Err(error) => return Err(error),
        }
    }
}

/// Splits a result of listxattr(2).
#[must_use]
pub fn split_names(keys: &[u8]) -> Vec<Vec<u8>> {
    keys.split(|byte| *byte == 0).filter(|key| !key.is_empty()).map(<[u8]>::to_vec).collect()
}

fn path_of(file: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Returns the names of the attributes that this user can read.
///
/// # Errors
/// Returns the error of the system.
pub fn list(file: impl AsFd) -> Result<Vec<Vec<u8>>> {
    let keys = read_all(|buffer| match flistxattr(&file, &mut *buffer) {
        Err(Errno::BADF) => listxattr(path_of(file.as_fd()), buffer),
        listed => listed,
    });
    Ok(split_names(&keys?))
}

/// Returns the value of an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn get(file: impl AsFd, key: &[u8]) -> Result<Vec<u8>> {
    read_all(|buffer| match fgetxattr(&file, key, &mut *buffer) {
        Err(Errno::BADF) => getxattr(path_of(file.as_fd()), key, buffer),
        read => read,
    })
}

/// Creates or replaces an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn set(file: impl AsFd, key: &[u8], value: &[u8]) -> Result<()> {
    fsetxattr(file, key, value, XattrFlags::empty())
}

/// Removes an attribute.
///
/// # Errors
/// Returns the error of the system.
pub fn remove(file: impl AsFd, key: &[u8]) -> Result<()> {
    fremovexattr(file, key)
}
