//! Finds directories in memory file systems. Their contents do not reach a disk, except for swap space, and are gone
//! after a reboot.

use std::io;
use std::path::Path;

use rustix::rand::{GetRandomFlags, getrandom};

/// Candidates in the order of preference.
pub(crate) const HOMES: [&str; 2] = ["/run", "/dev/shm"];

/// Returns whether a directory is in a memory file system.
pub(crate) fn is_tmpfs(folder: &Path) -> bool {
    const TMPFS: u32 = 0x0102_1994;
    const RAMFS: u32 = 0x8584_58f6;
    // The field is signed, and its width depends on the machine. All types of file systems have 32 bits.
    let kind = rustix::fs::statfs(folder).map(|system| system.f_type as u32);
    kind.is_ok_and(|kind| [TMPFS, RAMFS].contains(&kind))
}

/// Returns eight random bytes in hexadecimal, for a file name that no other user can predict.
pub(crate) fn random_name() -> io::Result<String> {
    let mut bytes = [0; 8];
    getrandom(&mut bytes, GetRandomFlags::empty())?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Ignores the error for a file or directory that does not exist, after an attempt to remove it.
pub(crate) fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
