//! The watchdog device of FreeBSD, `/dev/fido`. See watchdog(4). One request arms, feeds and disarms it. Its timeout is
//! a power of two in nanoseconds.

use std::cell::Cell;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

/// `WDIOC_SETTIMEOUT` of FreeBSD 15, which is `_IOW('W', 53, sbintime_t)`.
const SET_TIMEOUT: Opcode = opcode::write::<i64>(b'W', 53);
/// `WDIOCPATPAT` of FreeBSD 14, which is `_IOW('W', 42, u_int)`. FreeBSD 15 accepts it, but converts timeouts of two
/// seconds and more with a shift that overflows.
const PAT: Opcode = opcode::write::<u32>(b'W', 42);
/// `WD_ACTIVE`: a program feeds the watchdog.
const ACTIVE: u32 = 0x0800_0000;
/// `WD_TO_NEVER`.
const NEVER: u32 = 0;
const NANOSECONDS: u64 = 1_000_000_000;
/// The shortest timeout that the guard's loop can meet is 2^31 ns, which is more than two seconds.
const MIN_SECS: i32 = 3;

/// An open device.
#[derive(Debug)]
pub(super) struct Device {
    file: OwnedFd,
    exponent: Cell<u32>,
}

impl Device {
    pub(super) fn new(file: OwnedFd) -> Self {
        Self { file, exponent: Cell::new(NEVER) }
    }

    /// Restarts the watchdog with a timeout of 2^`exponent` ns, or disarms it.
    #[expect(unsafe_code, reason = "rustix has no function for these requests")]
    fn request(&self, exponent: u32) -> Result<(), Errno> {
        let time = binary_time(exponent)?;
        // SAFETY: the request takes a pointer to an `sbintime_t`, which it reads.
        match unsafe { ioctl(&self.file, Setter::<SET_TIMEOUT, i64>::new(time)) } {
            Err(Errno::NOTTY) => (),
            result => return result,
        }
        let argument = if exponent == NEVER { NEVER } else { ACTIVE | exponent };
        // SAFETY: the request takes a pointer to an `unsigned int`, which it reads.
        unsafe { ioctl(&self.file, Setter::<PAT, u32>::new(argument)) }
    }

    /// Sets the longest timeout that does not exceed these seconds. Returns it, rounded up.
    pub(super) fn set_timeout(&self, secs: i32) -> Result<i32, Errno> {
        if secs < MIN_SECS {
            return Err(Errno::INVAL);
        }
        let exponent = (u64::from(secs.unsigned_abs()) * NANOSECONDS).ilog2();
        // No driver supports this timeout, and all are disarmed. On Linux, the error means a fixed timeout instead.
        self.request(exponent)
            .map_err(|error| if error == Errno::OPNOTSUPP { Errno::INVAL } else { error })?;
        self.exponent.set(exponent);
        self.timeout()
    }

    pub(super) fn timeout(&self) -> Result<i32, Errno> {
        let secs = (1_u64 << self.exponent.get()).div_ceil(NANOSECONDS);
        i32::try_from(secs).map_err(|_| Errno::INVAL)
    }

    pub(super) fn pet(&self) {
        let _ = self.request(self.exponent.get());
    }

    /// Returns `false` if a driver cannot be disarmed.
    pub(super) fn disarm(&self) -> bool {
        self.exponent.get() == NEVER || self.request(NEVER).is_ok()
    }
}

/// Returns a microsecond less than 2^`exponent` ns in units of 2^-32 s, and zero for [`NEVER`]. For most drivers, the
/// kernel selects the next higher power of two, so the exact value would double the timeout.
fn binary_time(exponent: u32) -> Result<i64, Errno> {
    let nanoseconds = (1_u128 << exponent).saturating_sub(1000);
    i64::try_from((nanoseconds << 32) / u128::from(NANOSECONDS)).map_err(|_| Errno::INVAL)
}

/// Returns the shortest timeout of a device in seconds.
pub(super) fn min_timeout(_path: &Path) -> Option<i32> {
    Some(MIN_SECS)
}
