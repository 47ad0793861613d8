//! Finds directories in memory file systems.
//!
//! **Invariant:** the files in these directories reach no disk except for swap space, and are gone after a reboot.

use std::io;
use std::path::Path;

use crate::sys;

/// Candidates in the order of preference.
pub const HOMES: [&str; 2] = sys::paths::MEMORY;

/// Returns whether a directory is in a memory file system.
pub fn is_tmpfs(folder: &Path) -> bool {
    sys::files::is_in_memory(folder) == Ok(true)
}

/// Returns eight random bytes in hexadecimal, for a file name that no other user can predict.
pub fn random_name() -> io::Result<String> {
    let mut bytes = [0; 8];
    sys::fill_random(&mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}
