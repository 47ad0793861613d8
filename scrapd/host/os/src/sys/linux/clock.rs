//! Selects the clocks of the kernel. Reads none.

use std::io;

use rustix::process::Pid;
use rustix::time::ClockId;

/// The clock for leases. It includes the time in suspend.
pub(crate) const BOOT: ClockId = ClockId::Boottime;

/// Does nothing, because [`BOOT`] continues while the machine is suspended.
#[expect(clippy::unnecessary_wraps, reason = "on FreeBSD it can fail")]
pub(crate) fn keep_boot_clock_running() -> io::Result<()> {
    Ok(())
}

/// Returns the clock that measures the processor time of a thread of this process.
#[expect(clippy::unnecessary_wraps, reason = "on FreeBSD it can fail")]
pub(crate) fn of_thread(thread: Pid) -> Option<libc::clockid_t> {
    /// Low bits of the id of a clock that measures the exact running time of one thread.
    const THREAD_RUNNING_TIME: libc::clockid_t = 0b110;
    Some((!thread.as_raw_nonzero().get() << 3) | THREAD_RUNNING_TIME)
}
