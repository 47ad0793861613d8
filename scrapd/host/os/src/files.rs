//! Reads and removes files that may not exist.
//!
//! **Invariant:** only `NotFound` counts as a missing file. The caller gets every other error.

use std::path::Path;
use std::{fs, io};

use serde::de::DeserializeOwned;

/// Returns `None` for a file or directory that does not exist.
pub fn if_present<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Ignores the error for a file or directory that does not exist, after an attempt to change or remove it.
pub fn ignore_not_found(changed: io::Result<()>) -> io::Result<()> {
    if_present(changed).map(drop)
}

/// Reads a JSON file. Returns `None` if it does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let Some(bytes) = if_present(fs::read(path))? else { return Ok(None) };
    Ok(Some(serde_json::from_slice(&bytes)?))
}
