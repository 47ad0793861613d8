//! Selects the clocks of the kernel. Reads none.

use std::io;

use rustix::process::Pid;
use rustix::time::ClockId;

/// The clock for leases. No clock of FreeBSD is certain to include the time in suspend.
pub(crate) const BOOT: ClockId = ClockId::Monotonic;

/// Makes the kernel reject requests to suspend the machine until it reboots. Keepers outlive the daemon, so the setting
/// is never reset.
pub(crate) fn keep_boot_clock_running() -> io::Result<()> {
    super::sysctl::write_named(c"kern.suspend_blocked", 1)
}

/// Returns the clock that measures the processor time of a thread of this process.
#[expect(unsafe_code, reason = "rustix has no clocks of other threads")]
pub(crate) fn of_thread(thread: Pid) -> Option<libc::clockid_t> {
    let (thread, mut clock) = (thread.as_raw_nonzero().get().into(), 0);
    // SAFETY: the call writes one `clockid_t`.
    let result =
        unsafe { libc::clock_getcpuclockid2(thread, libc::CPUCLOCK_WHICH_TID, &raw mut clock) };
    (result == 0).then_some(clock)
}
