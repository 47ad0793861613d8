//! Idmapped mounts: the kernel converts the ids on the disk to those of one container.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::process::{Command, Stdio};

use scrap_host_os::ids::IdRange;

// Attributes of `mount_setattr`.
const READ_ONLY: u64 = 0x1;
const NO_SETUID: u64 = 0x2;
const NO_DEVICES: u64 = 0x4;
const IDMAP: u64 = 0x10_0000;
/// The propagation `MS_PRIVATE`.
const PRIVATE: u64 = 1 << 18;

/// An id on the disk, and the one that it should have in the container. `None`: the same.
type Renamed = (u32, Option<u32>);

/// Returns the lines of an id map. Each id keeps its number in the container, except that two can change places.
/// On the disk, the ids count from `root`.
fn map(ids: IdRange, root: u32, (owner, inside): Renamed) -> String {
    let inside = inside.filter(|inside| *inside != owner);
    let mut swapped = Vec::from_iter(inside.into_iter().flat_map(|it| [(owner, it), (it, owner)]));
    swapped.sort_unstable();
    let (mut text, mut next) = (String::new(), 0);
    let mut add = |disk: u32, inside: u32, count: u32| {
        if count > 0 && inside < ids.count {
            text.push_str(&format!(
                "{} {} {count}\n",
                root.saturating_add(disk),
                ids.base + inside
            ));
        }
    };
    for (disk, inside) in swapped {
        add(next, next, disk.min(ids.count).saturating_sub(next));
        add(disk, inside, 1);
        next = disk.saturating_add(1);
    }
    add(next, next, ids.count.saturating_sub(next));
    text
}

/// Creates a user namespace with the maps for a mount.
#[expect(clippy::disallowed_methods, reason = "a fixed program, which ends with its input")]
pub(in crate::lxc) fn namespace(
    ids: IdRange,
    root: u32,
    user: Renamed,
    group: Renamed,
) -> io::Result<File> {
    let mut command = Command::new("unshare");
    let mut child =
        command.args(["--user", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let folder = format!("/proc/{}", child.id());
    let pipes = child.stdin.take().zip(child.stdout.take());
    let opened =
        pipes.ok_or(io::ErrorKind::BrokenPipe.into()).and_then(|(mut input, mut output)| {
            // The echo shows that the process is in its namespace.
            input.write_all(b"\n")?;
            output.read_exact(&mut [0])?;
            fs::write(format!("{folder}/uid_map"), map(ids, root, user))?;
            fs::write(format!("{folder}/gid_map"), map(ids, root, group))?;
            File::open(format!("{folder}/ns/user"))
        });
    child.wait()?;
    opened
}

/// What a container can do with the files of a mount.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
    /// A root file system gets no further mount flags.
    System,
}

/// Makes a detached tree of mounts private, limits its access, and optionally maps it.
/// Returns `InvalidInput` if one of its file systems cannot be mapped.
pub(super) fn restrict(tree: &File, access: Access, users: Option<&File>) -> io::Result<()> {
    let denied = match access {
        Access::Read => NO_SETUID | NO_DEVICES | READ_ONLY,
        Access::Write => NO_SETUID | NO_DEVICES,
        Access::System => 0,
    };
    let set = denied | users.map_or(0, |_| IDMAP);
    let users = users.map_or(0, |users| users.as_raw_fd().unsigned_abs().into());
    set_attributes(tree, [set, 0, PRIVATE, users])
}

/// Lets the node ignore the setuid bits in a mount, and in those below it.
pub(super) fn forbid_setuid(mount: &File) -> io::Result<()> {
    set_attributes(mount, [NO_SETUID, 0, 0, 0])
}

/// Removes `nodev` from a detached root file system. The kernel would lock this flag for the container, and reject the
/// read-only bind mounts of a nested Docker, which omit it. A container cannot create device files anyway.
pub(super) fn clear_nodev(tree: &File) -> io::Result<()> {
    match set_attributes(tree, [0, NO_DEVICES, 0, 0]) {
        // On a node that is a container itself, the flag can be locked already.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        cleared => cleared,
    }
}

/// Takes a `struct mount_attr`: the attributes to set and to clear, the propagation, and the user namespace.
#[expect(unsafe_code, reason = "rustix has no function for this system call")]
fn set_attributes(tree: &File, attributes: [u64; 4]) -> io::Result<()> {
    let (flags, size) = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE, size_of_val(&attributes));
    // SAFETY: the kernel only reads the empty path and `size` bytes of `attributes`, and both outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            flags,
            attributes.as_ptr(),
            size,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_and_user_change_places() {
        let ids = IdRange { base: 100_000, count: 2000 };
        for (renamed, expected) in [
            ((1000, None), "0 100000 2000\n"),
            ((1000, Some(1000)), "0 100000 2000\n"),
            (
                (1000, Some(33)),
                "0 100000 33\n33 101000 1\n34 100034 966\n1000 100033 1\n1001 101001 999\n",
            ),
            ((0, Some(1)), "0 100001 1\n1 100000 1\n2 100002 1998\n"),
            ((70_000, Some(33)), "0 100000 33\n34 100034 1966\n70000 100033 1\n"),
        ] {
            assert_eq!(map(ids, 0, renamed), expected);
        }
    }
}
