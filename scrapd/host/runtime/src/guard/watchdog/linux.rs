//! The watchdog devices of Linux.
#![expect(unsafe_code, reason = "rustix has no functions for these requests")]

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, major, minor};
use rustix::io::Errno;
use rustix::ioctl::{Getter, Opcode, Setter, Updater, ioctl, opcode};

/// Requests of the Linux watchdog API. `_IOR('W', 4, int)` starts or stops the device, `_IOWR('W', 6, int)` sets the
/// timeout and returns the actual one, and `_IOR('W', 7, int)` returns the timeout.
const SET_OPTIONS: Opcode = opcode::read::<i32>(b'W', 4);
const SET_TIMEOUT: Opcode = opcode::read_write::<i32>(b'W', 6);
const GET_TIMEOUT: Opcode = opcode::read::<i32>(b'W', 7);
const DISABLE: i32 = 1;
/// Device number of `/dev/watchdog`, which is another name of the first watchdog.
const FIRST: (u32, u32) = (10, 130);

/// An open device.
#[derive(Debug)]
pub(super) struct Device(OwnedFd);

impl Device {
    pub(super) fn new(file: OwnedFd) -> Self {
        Self(file)
    }

    /// Requests a timeout in seconds, and returns the actual one.
    pub(super) fn set_timeout(&self, mut secs: i32) -> Result<i32, Errno> {
        // SAFETY: the request takes a pointer to an `int`, which it reads and writes. `secs` outlives the call.
        unsafe { ioctl(&self.0, Updater::<SET_TIMEOUT, i32>::new(&mut secs)) }?;
        Ok(secs)
    }

    pub(super) fn timeout(&self) -> Result<i32, Errno> {
        // SAFETY: the request takes a pointer to an `int`, which it writes.
        unsafe { ioctl(&self.0, Getter::<GET_TIMEOUT, i32>::new()) }
    }

    pub(super) fn pet(&self) {
        let _ = rustix::io::write(&self.0, b"\0");
    }

    /// Disarms the watchdog with the letter for a "magic close" and with a request that reports whether it succeeded.
    /// Returns `false` if the kernel never disarms it (`nowayout`).
    pub(super) fn disarm(&self) -> bool {
        let _ = rustix::io::write(&self.0, b"V");
        // SAFETY: the request takes a pointer to an `int`, which it reads.
        let disabled = unsafe { ioctl(&self.0, Setter::<SET_OPTIONS, i32>::new(DISABLE)) };
        // Old drivers do not support the request. They need only the letter.
        if disabled != Err(Errno::BUSY) {
            return true;
        }
        // Any other byte revokes the letter.
        self.pet();
        false
    }
}

/// Returns the directory of a device in `/sys`.
fn sysfs_dir(path: &Path) -> Option<PathBuf> {
    let stat = rustix::fs::stat(path).ok()?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::CharacterDevice {
        return None;
    }
    let number = (major(stat.st_rdev), minor(stat.st_rdev));
    Some(match number {
        FIRST => PathBuf::from("/sys/class/watchdog/watchdog0"),
        (major, minor) => PathBuf::from(format!("/sys/dev/char/{major}:{minor}")),
    })
}

/// Returns the shortest timeout of a device, if the kernel reports it.
pub(super) fn min_timeout(path: &Path) -> Option<i32> {
    let text = std::fs::read_to_string(sysfs_dir(path)?.join("min_timeout")).ok()?;
    text.trim().parse().ok()
}
