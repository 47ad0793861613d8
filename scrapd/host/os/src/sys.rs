//! The functions in which Linux and FreeBSD differ: extended attributes, paths below a root, syncs, random bytes,
//! priorities, measurements of the machine, single processes, and default paths.
//!
//! The module `portable` implements functions that FreeBSD lacks with system calls that both systems have, so that its
//! tests also run on Linux. They compare its resolution of paths with `openat2`.
//!
//! **Invariant:** `sys::linux` and `sys::freebsd` have the same interface, so their callers need no `cfg` attribute.
//!
//! **Never:** return an empty list or a zero in place of an error.

#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, target_os = "freebsd"))]
mod portable;

use std::io;

use rustix::fs::{Mode, RawMode};

#[cfg(target_os = "freebsd")]
use self::freebsd as native;
#[cfg(target_os = "freebsd")]
pub(crate) use self::freebsd::sysctl;
#[cfg(target_os = "linux")]
use self::linux as native;
pub use self::native::{advice, files, paths, process, xattr};
pub use self::native::{clock, machine, scheduler};

/// Whether the resolution of a path can enter other file systems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mounts {
    /// It enters them.
    Cross,
    /// It fails with `EXDEV` at a mount point.
    Reject,
}

/// Time of all processors since the boot, in a unit of the kernel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ticks {
    pub(crate) busy: u64,
    pub(crate) all: u64,
}

/// An IPv4 route through another interface than the loopback interface. Preferred routes sort first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    /// `false` for a default route.
    pub(crate) is_specific: bool,
    pub(crate) metric: u32,
    pub(crate) interface: String,
}

/// The state of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessStatus {
    /// The beginning of the file name of its program.
    pub name: String,
    /// The pid of its parent.
    pub parent: u32,
    /// The time from the boot to its start, in a unit of the system. Processes with the same pid differ in it.
    pub started: u64,
    /// Whether it is a zombie.
    pub has_ended: bool,
}

/// Fills a buffer with random bytes that are suitable for keys.
///
/// # Errors
/// If the kernel provides none.
pub fn fill_random(mut buffer: &mut [u8]) -> io::Result<()> {
    while !buffer.is_empty() {
        match native::getrandom(buffer) {
            Ok(length) => buffer = buffer.get_mut(length..).unwrap_or_default(),
            Err(rustix::io::Errno::INTR) => (),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Returns the permission bits of a mode, including the setuid, setgid and sticky bits. Modes have 16 bits on FreeBSD.
#[must_use]
#[allow(clippy::unnecessary_cast, reason = "the type differs by system")]
pub const fn permissions(mode: u32) -> Mode {
    Mode::from_raw_mode((mode & 0o7777) as RawMode)
}

#[cfg(test)]
mod tests;
