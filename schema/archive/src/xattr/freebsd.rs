//! The interface of [`super`] on FreeBSD. The namespaces that only Linux has cause `EOPNOTSUPP`.

use std::ffi::{CString, c_int, c_void};
use std::os::fd::{AsFd, AsRawFd as _};

use rustix::io::{Errno, Result};

use super::attribute_names;

/// The error for an attribute that does not exist.
pub const MISSING: Errno = Errno::NOATTR;

const USER: (&[u8], c_int) = (b"user.", libc::EXTATTR_NAMESPACE_USER);
/// Has another meaning than `system.` on Linux. OpenZFS stores these attributes with the same prefix.
const SYSTEM: (&[u8], c_int) = (b"freebsd:system:", libc::EXTATTR_NAMESPACE_SYSTEM);

/// Converts the result of a call that returns a length.
fn checked(result: impl TryInto<usize>) -> Result<usize> {
    let error = || Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::IO);
    result.try_into().map_err(|_| error())
}

/// Returns the namespace of an attribute, and its name there.
fn split(key: &[u8]) -> Result<(c_int, CString)> {
    let strip = |(prefix, namespace): (&[u8], c_int)| Some((namespace, key.strip_prefix(prefix)?));
    let (namespace, name) = [USER, SYSTEM].into_iter().find_map(strip).ok_or(Errno::OPNOTSUPP)?;
    Ok((namespace, CString::new(name).map_err(|_| Errno::INVAL)?))
}

/// Calls a function that fills a buffer, or returns the necessary size if it gets a null pointer.
fn read_all(read: impl Fn(*mut c_void, usize) -> isize) -> Result<Vec<u8>> {
    loop {
        // The kernel cuts a result without an error, so only a buffer with space left is known to be complete.
        let mut buffer = vec![0_u8; checked(read(std::ptr::null_mut(), 0))?.saturating_add(1)];
        let length = checked(read(buffer.as_mut_ptr().cast(), buffer.len()))?;
        if length < buffer.len() {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

/// Returns the names of the attributes that this user can read.
///
/// # Errors
/// Returns the error of the system.
#[expect(unsafe_code, reason = "rustix and nix have no function for this system call")]
pub fn list(file: impl AsFd) -> Result<Vec<Vec<u8>>> {
    let (file, mut keys) = (file.as_fd(), Vec::new());
    for (prefix, namespace) in [USER, SYSTEM] {
        // SAFETY: `data` is null or has `size` writable bytes.
        let list = read_all(|data, size| unsafe {
            libc::extattr_list_fd(file.as_raw_fd(), namespace, data, size)
        });
        let list = match list {
            // Only root outside of jails can read this namespace.
            Err(Errno::PERM) if namespace == SYSTEM.1 => continue,
            list => list?,
        };
        let names = attribute_names(&list).ok_or(Errno::IO)?;
        keys.extend(names.into_iter().map(|name| [prefix, name].concat()));
    }
    Ok(keys)
}

/// Returns the value of an attribute.
///
/// # Errors
/// Returns the error of the system.
#[expect(unsafe_code, reason = "rustix and nix have no function for this system call")]
pub fn get(file: impl AsFd, key: &[u8]) -> Result<Vec<u8>> {
    let ((namespace, key), file) = (split(key)?, file.as_fd());
    // SAFETY: `key` ends with a zero, and `data` is null or has `size` writable bytes.
    read_all(|data, size| unsafe {
        libc::extattr_get_fd(file.as_raw_fd(), namespace, key.as_ptr(), data, size)
    })
}

/// Creates or replaces an attribute.
///
/// # Errors
/// Returns the error of the system.
#[expect(unsafe_code, reason = "rustix and nix have no function for this system call")]
pub fn set(file: impl AsFd, key: &[u8], value: &[u8]) -> Result<()> {
    let ((namespace, key), file) = (split(key)?, file.as_fd().as_raw_fd());
    // SAFETY: `key` ends with a zero, and the kernel reads at most `value.len()` bytes.
    let written = checked(unsafe {
        libc::extattr_set_fd(file, namespace, key.as_ptr(), value.as_ptr().cast(), value.len())
    })?;
    if written == value.len() { Ok(()) } else { Err(Errno::NOSPC) }
}

/// Removes an attribute.
///
/// # Errors
/// Returns the error of the system.
#[expect(unsafe_code, reason = "rustix and nix have no function for this system call")]
pub fn remove(file: impl AsFd, key: &[u8]) -> Result<()> {
    let ((namespace, key), file) = (split(key)?, file.as_fd());
    // SAFETY: `key` ends with a zero.
    checked(unsafe { libc::extattr_delete_fd(file.as_raw_fd(), namespace, key.as_ptr()) }).map(drop)
}
