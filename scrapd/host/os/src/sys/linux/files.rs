//! Opens, creates and syncs files.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Dev, FileType, Mode, OFlags, RenameFlags, ResolveFlags, openat2};
use rustix::io::{Errno, Result};

use crate::sys::Mounts;

/// The error of an open with `O_NOFOLLOW` if the file is a symbolic link.
pub const IS_SYMLINK: Errno = Errno::LOOP;
/// The error of an open if the file is a socket.
pub const IS_SOCKET: Errno = Errno::NXIO;
/// The value of the ZFS property `acltype` that enables the ACLs of this system.
pub const ZFS_ACL_TYPE: &str = "posixacl";

/// Number of attempts to resolve a path. The kernel gives up if another program renames a folder anywhere while it
/// resolves `..`.
const ATTEMPTS: u32 = 100;

fn mount_flags(mounts: Mounts) -> ResolveFlags {
    match mounts {
        Mounts::Cross => ResolveFlags::empty(),
        Mounts::Reject => ResolveFlags::NO_XDEV,
    }
}

/// Lets the file system overwrite the blocks of an empty file in place. Btrfs would otherwise need free space for each
/// write. The other file systems reject the flag.
pub fn disable_copy_on_write(file: impl AsFd) {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    let _ = ioctl_getflags(&file).and_then(|flags| ioctl_setflags(&file, flags | IFlags::NOCOW));
}

/// Opens a path with the folder `root` as the root, so that neither `..` nor a symbolic link leads out of it.
///
/// # Errors
/// Returns the error of the system.
pub fn open_in_root(
    root: impl AsFd,
    path: impl AsRef<Path>,
    flags: OFlags,
    mode: Mode,
    mounts: Mounts,
) -> Result<OwnedFd> {
    let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS | mount_flags(mounts);
    let mut opened = Err(Errno::AGAIN);
    for _ in 0..ATTEMPTS {
        opened = openat2(&root, path.as_ref(), flags, mode, inside);
        if !matches!(opened, Err(Errno::AGAIN)) {
            break;
        }
    }
    opened
}

/// Opens a relative path below a folder.
///
/// # Errors
/// Returns an error if the path contains a symbolic link or leaves the folder.
pub fn open_beneath(
    folder: impl AsFd,
    path: &Path,
    flags: OFlags,
    mounts: Mounts,
) -> Result<OwnedFd> {
    let below = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | mount_flags(mounts);
    openat2(folder, path, flags, Mode::empty(), below)
}

/// Creates a FIFO, a socket or a device. Only devices use `device`.
///
/// # Errors
/// Returns the error of the system.
pub fn create_special(
    folder: impl AsFd,
    name: &[u8],
    kind: FileType,
    mode: Mode,
    device: Dev,
) -> Result<()> {
    rustix::fs::mknodat(folder, name, kind, mode, device)
}

/// Puts everything below a folder on stable storage.
///
/// # Errors
/// Returns the error of the system.
pub fn sync_tree(folder: impl AsFd) -> Result<()> {
    rustix::fs::syncfs(folder)
}

/// Passes the changed pages of memory-mapped files to the file system that is mounted at a folder.
///
/// # Errors
/// Returns the error of the system.
pub fn flush_mapped_files(folder: impl AsFd) -> Result<()> {
    rustix::fs::syncfs(folder)
}

/// Exchanges two folders atomically.
///
/// # Errors
/// Returns the error of the system.
pub fn exchange(from: &Path, to: &Path) -> Result<()> {
    rustix::fs::renameat_with(CWD, from, CWD, to, RenameFlags::EXCHANGE)
}

/// Returns whether a directory is in a memory file system.
///
/// # Errors
/// Returns the error of the system.
pub fn is_in_memory(folder: &Path) -> Result<bool> {
    const TMPFS: u32 = 0x0102_1994;
    const RAMFS: u32 = 0x8584_58f6;
    // The field is signed, and its width depends on the machine. All types of file systems have 32 bits.
    Ok([TMPFS, RAMFS].contains(&(rustix::fs::statfs(folder)?.f_type as u32)))
}
