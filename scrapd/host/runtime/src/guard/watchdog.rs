//! The hardware watchdog, which resets the machine if it is not fed in time. The device stays open as long as it is
//! used, because closing it can reset the machine, and because another program could open it.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use scrap_schema::unit::Span;

#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(target_os = "linux")]
mod linux;

#[cfg(target_os = "freebsd")]
use freebsd::{Device, min_timeout};
#[cfg(target_os = "linux")]
use linux::{Device, min_timeout};

/// Shortest timeout in seconds. The guard's loop is too slow for a shorter one.
const MIN_SECS: i32 = 2;
/// Time to wait for a device that is in use. The previous guard may have been killed a moment ago and still have it
/// open.
const BUSY: Duration = Duration::from_secs(1);
const BUSY_LOOK: Duration = Duration::from_millis(10);

/// An open watchdog device.
#[derive(Debug)]
pub(super) struct Watchdog {
    device: Device,
    /// Maximum timeout that was requested.
    requested_timeout: Span,
    /// Actual timeout.
    timeout: Span,
    device_id: u64,
}

/// Returns a number that identifies a watchdog by its path. It is never 0.
pub(super) fn device_id(path: &Path) -> u64 {
    use std::os::unix::ffi::OsStrExt;
    let hash = blake3::hash(path.as_os_str().as_bytes());
    hash.as_bytes().iter().take(8).fold(0, |word, byte| (word << 8) | u64::from(*byte)) | 1
}

fn unsupported_error(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, message)
}

impl Watchdog {
    /// Opens the device and sets its timeout to at most `timeout`.
    ///
    /// # Errors
    /// If the device does not exist, is in use, is no watchdog, or has no timeout that is short enough. The device is
    /// disarmed then. If that fails, the error contains a warning that the machine will be reset.
    pub(super) fn open(path: &Path, timeout: Span) -> io::Result<Self> {
        let max_secs = in_seconds(timeout);
        // Check this before the device is opened, because that starts it, and some kernels never stop it again.
        if let Some(min_secs) = min_timeout(path).filter(|min_secs| *min_secs > max_secs) {
            return Err(unsupported_error(too_long(min_secs, max_secs)));
        }
        let (device, device_id) = (Device::new(open(path)?), device_id(path));
        let mut watchdog = Self { device, requested_timeout: timeout, timeout, device_id };
        let Err(error) = watchdog.set_timeout(timeout) else { return Ok(watchdog) };
        if watchdog.disarm() {
            return Err(error);
        }
        let message = format!(
            "{error}; the kernel does not release the device (`nowayout`), so the machine will be reset soon: remove `watchdog` from the configuration"
        );
        Err(io::Error::new(error.kind(), message))
    }

    fn set_timeout(&mut self, timeout: Span) -> io::Result<()> {
        let max_secs = in_seconds(timeout);
        let secs = set_longest_timeout(
            max_secs,
            |secs| self.device.set_timeout(secs),
            || self.device.timeout(),
        )?;
        self.timeout = Span::from_secs(u64::from(secs.unsigned_abs()));
        Ok(())
    }

    /// Changes the timeout to at most `timeout`. If the device does not support this, it keeps its present timeout.
    pub(super) fn change_timeout(&mut self, timeout: Span) {
        self.requested_timeout = timeout;
        if self.set_timeout(timeout).is_err() {
            let _ = self.device.set_timeout(in_seconds(self.timeout));
        }
        self.pet();
    }

    /// Returns the maximum timeout that was requested last.
    pub(super) fn requested_timeout(&self) -> Span {
        self.requested_timeout
    }

    /// Returns the number that identifies the device; see [`device_id`].
    pub(super) fn device_id(&self) -> u64 {
        self.device_id
    }

    /// Returns the actual timeout.
    pub(super) fn timeout(&self) -> Span {
        self.timeout
    }

    /// Feeds the watchdog, which restarts its timeout.
    pub(super) fn pet(&self) {
        self.device.pet();
    }

    /// Disarms the watchdog. Returns `false` if the kernel refuses. Then the caller must continue to feed it.
    pub(super) fn disarm(&self) -> bool {
        self.device.disarm()
    }
}

/// Converts a timeout to the whole seconds that the device expects.
fn in_seconds(timeout: Span) -> i32 {
    i32::try_from(timeout.ms() / 1000).unwrap_or(i32::MAX).max(MIN_SECS)
}

fn open(path: &Path) -> io::Result<OwnedFd> {
    let end = Instant::now() + BUSY;
    loop {
        match rustix::fs::open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()) {
            Ok(device) => return Ok(device),
            Err(Errno::BUSY) if Instant::now() < end => sleep(BUSY_LOOK),
            Err(Errno::BUSY) => {
                let message = "it is in use, for example by systemd (`RuntimeWatchdogSec`, which Raspberry Pi \
                               OS sets), by `watchdog-mux` of Proxmox, or by `watchdogd`";
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, message));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn too_long(min_secs: i32, max_secs: i32) -> String {
    format!(
        "its shortest timeout is {min_secs} s, but the lease timeout `kill` allows at most {max_secs} s"
    )
}

/// Sets the longest supported timeout that does not exceed `max_secs`. `set` tries a timeout, and `time` returns that
/// of a device whose timeout is fixed.
fn set_longest_timeout(
    max_secs: i32,
    mut set: impl FnMut(i32) -> Result<i32, Errno>,
    time: impl FnOnce() -> Result<i32, Errno>,
) -> io::Result<i32> {
    let mut secs = max_secs;
    loop {
        match set(secs) {
            Ok(actual) if actual <= max_secs => return Ok(actual),
            // Some devices support only shorter timeouts, and some only a few values.
            Ok(_) | Err(Errno::INVAL) if secs > MIN_SECS => secs = (secs / 2).max(MIN_SECS),
            Ok(actual) => return Err(unsupported_error(too_long(actual, max_secs))),
            Err(Errno::INVAL) => {
                return Err(unsupported_error(format!(
                    "it supports no timeout from {MIN_SECS} s to {max_secs} s"
                )));
            }
            Err(Errno::OPNOTSUPP) => match time()? {
                actual if actual <= max_secs => return Ok(actual),
                actual => return Err(unsupported_error(too_long(actual, max_secs))),
            },
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn open_rejects_files_that_are_no_watchdog() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("watchdog");
        assert!(Watchdog::open(&file, Span::from_secs(4)).is_err());
        std::fs::write(&file, "").unwrap();
        let error = Watchdog::open(&file, Span::from_secs(4)).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(Errno::NOTTY.raw_os_error()));
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "V");
    }

    /// Sets the timeout of a device that accepts the values in `takes` and rounds them up to a multiple of `step`.
    fn effective_timeout(
        max_secs: i32,
        takes: std::ops::RangeInclusive<i32>,
        step: i32,
    ) -> Result<i32, String> {
        let set = |secs| match takes.contains(&secs) {
            true => Ok((secs + step - 1) / step * step),
            false => Err(Errno::INVAL),
        };
        set_longest_timeout(max_secs, set, || Err(Errno::OPNOTSUPP))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn longest_selects_the_longest_allowed_timeout() {
        assert_eq!(effective_timeout(4, 1..=1000, 1), Ok(4));
        assert_eq!(effective_timeout(60, 1..=15, 1), Ok(15));
        assert_eq!(effective_timeout(5, 1..=1000, 4), Ok(4));
        let long = effective_timeout(4, 1..=1000, 16).unwrap_err();
        assert!(
            long.contains("timeout is 16 s, but the lease timeout `kill` allows at most 4 s"),
            "{long}"
        );
        let never = effective_timeout(4, 30..=1000, 1).unwrap_err();
        assert!(never.contains("no timeout from 2 s to 4 s"), "{never}");
    }

    #[test]
    fn fixed_timeout_is_accepted_only_if_short_enough() {
        let fixed = |is: i32| set_longest_timeout(4, |_| Err(Errno::OPNOTSUPP), || Ok(is)).ok();
        assert_eq!((fixed(3), fixed(4), fixed(5)), (Some(3), Some(4), None));
    }

    #[test]
    fn another_device_has_another_id() {
        let of = |path: &str| device_id(Path::new(path));
        assert_eq!(of("/dev/watchdog"), of("/dev/watchdog"));
        assert_ne!(of("/dev/watchdog"), of("/dev/watchdog1"));
        assert_ne!(of(""), 0);
    }
}
