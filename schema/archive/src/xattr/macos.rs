//! The interface of [`super`] on macOS, which behaves like a file system without attributes. Those of macOS have no
//! namespace, and no meaning on a node.

use std::os::fd::AsFd;

use rustix::io::{Errno, Result};

/// The error for an attribute that does not exist.
pub const MISSING: Errno = Errno::NOATTR;

/// Lists no attributes.
///
/// # Errors
/// Always returns `EOPNOTSUPP`.
pub fn list(_file: impl AsFd) -> Result<Vec<Vec<u8>>> {
    Err(Errno::OPNOTSUPP)
}

/// Reads no attribute.
///
/// # Errors
/// Always returns `EOPNOTSUPP`.
pub fn get(_file: impl AsFd, _key: &[u8]) -> Result<Vec<u8>> {
    Err(Errno::OPNOTSUPP)
}

/// Sets no attribute.
///
/// # Errors
/// Always returns `EOPNOTSUPP`.
pub fn set(_file: impl AsFd, _key: &[u8], _value: &[u8]) -> Result<()> {
    Err(Errno::OPNOTSUPP)
}

/// Removes no attribute.
///
/// # Errors
/// Always returns `EOPNOTSUPP`.
pub fn remove(_file: impl AsFd, _key: &[u8]) -> Result<()> {
    Err(Errno::OPNOTSUPP)
}
