//! Opens, creates and syncs files.

use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::Path;

use nix::sys::socket::{SockaddrLike as _, UnixAddr};
use rustix::fs::{AtFlags, Dev, FileType, Mode, OFlags, chmodat, linkat, mknodat, unlinkat};
use rustix::io::{Errno, Result};
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::checked;
use crate::sys::Mounts;
use crate::sys::portable::{resolve, tree};

/// The error of an open with `O_NOFOLLOW` if the file is a symbolic link.
pub const IS_SYMLINK: Errno = Errno::MLINK;
/// The error of an open if the file is a socket.
pub const IS_SOCKET: Errno = Errno::OPNOTSUPP;
/// The value of the ZFS property `acltype` that enables the ACLs of this system.
pub const ZFS_ACL_TYPE: &str = "nfsv4";

/// Does nothing, because UFS overwrites the blocks of a file in place.
pub fn disable_copy_on_write(_file: impl AsFd) {}

/// Opens a path with the folder `root` as the root, so that neither `..` nor a symbolic link leads out of it.
/// `O_RESOLVE_BENEATH` cannot do this, because it rejects absolute links.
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
    resolve::open_in_root(root.as_fd(), path.as_ref(), flags, mode, mounts)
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
    resolve::open_beneath(folder.as_fd(), path, flags, mounts)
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
    match kind {
        FileType::Socket => create_socket(folder.as_fd(), name, mode),
        // The kernel rejects a FIFO with a device number, although stat(2) can report one.
        FileType::Fifo => mknodat(folder, name, kind, mode, 0),
        _ => mknodat(folder, name, kind, mode, device),
    }
}

/// Binds a socket, because mknod(2) creates none. Uses a temporary name, because addresses are shorter than names.
#[expect(unsafe_code, reason = "no crate has a function for this system call")]
fn create_socket(folder: BorrowedFd<'_>, name: &[u8], mode: Mode) -> Result<()> {
    unsafe extern "C" {
        fn bindat(
            folder: libc::c_int,
            socket: libc::c_int,
            address: *const libc::sockaddr,
            length: libc::socklen_t,
        ) -> libc::c_int;
    }
    let mut random = [0; 8];
    super::getrandom(&mut random)?;
    let temporary = format!(".socket-{:016x}", u64::from_ne_bytes(random));
    let address = UnixAddr::new(temporary.as_str()).map_err(|_| Errno::NAMETOOLONG)?;
    let (family, kind) = (AddressFamily::UNIX, SocketType::STREAM);
    let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    // SAFETY: both descriptors are open, and the address has the length that is passed.
    checked(unsafe {
        bindat(folder.as_raw_fd(), socket.as_raw_fd(), address.as_ptr().cast(), address.len())
    })?;
    // Unlike a rename, a link never replaces a file.
    let linked = chmodat(folder, &temporary, mode, AtFlags::SYMLINK_NOFOLLOW)
        .and_then(|()| linkat(folder, &temporary, folder, name, AtFlags::empty()));
    linked.and(unlinkat(folder, &temporary, AtFlags::empty()))
}

/// Puts everything below a folder on stable storage. FreeBSD has no `syncfs`, and sync(2) does not wait, so this syncs
/// each file.
///
/// # Errors
/// Returns the error of the system.
pub fn sync_tree(folder: impl AsFd) -> Result<()> {
    // Starts all writes together. It is also the only sync for files that this user cannot open.
    rustix::fs::sync();
    tree::for_each_file(folder.as_fd(), &mut |file| rustix::fs::fsync(file))
}

/// Syncs only the folder. FreeBSD has no call that writes the changed pages of all memory-mapped files of a ZFS dataset.
/// They reach it when their program calls msync(2) or fsync(2), or when the file is no longer in use.
///
/// # Errors
/// Returns the error of the system.
pub fn flush_mapped_files(folder: impl AsFd) -> Result<()> {
    rustix::fs::fsync(folder)
}

/// Exchanges two folders. FreeBSD cannot do this atomically: after a crash, there can be no folder at `to`.
///
/// # Errors
/// Returns the error of the system.
pub fn exchange(from: &Path, to: &Path) -> Result<()> {
    tree::exchange(from, to)
}

/// Returns whether a directory is in a memory file system.
///
/// # Errors
/// Returns the error of the system.
pub fn is_in_memory(folder: &Path) -> Result<bool> {
    let name = rustix::fs::statfs(folder)?.f_fstypename.map(|it| it.to_ne_bytes()[0]);
    Ok(name.starts_with(b"tmpfs\0"))
}
