//! Receives the signals that ask the guard to end. They do not end it immediately: the guard handles them between two
//! rounds, and ends only when nothing depends on it. At shutdown every process receives such a signal, and a watchdog
//! that is not disarmed would continue to count.

use std::mem::MaybeUninit;
use std::time::Duration;

/// The blocked signals.
pub(super) struct ShutdownSignals(libc::sigset_t);

impl ShutdownSignals {
    /// Blocks the signals, so that they remain pending until [`Self::wait`].
    #[expect(unsafe_code, reason = "rustix has no functions for these system calls")]
    pub(super) fn new() -> Self {
        let mut set = MaybeUninit::uninit();
        // SAFETY: the first call initialises the set and the others read it. The process has a single thread.
        let set = unsafe {
            libc::sigemptyset(set.as_mut_ptr());
            for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP] {
                libc::sigaddset(set.as_mut_ptr(), signal);
            }
            libc::sigprocmask(libc::SIG_BLOCK, set.as_ptr(), std::ptr::null_mut());
            set.assume_init()
        };
        Self(set)
    }

    /// Waits for `pause` or until a signal arrives. Returns whether there was one.
    #[expect(unsafe_code, reason = "rustix has no function for this system call")]
    pub(super) fn wait(&self, pause: Duration) -> bool {
        // Both fields have only 32 bits on some machines.
        let pause = libc::timespec {
            tv_sec: pause.as_secs().try_into().unwrap_or(i32::MAX.into()),
            tv_nsec: pause.subsec_nanos().cast_signed().into(),
        };
        // SAFETY: both pointers are only read during the call, and their targets outlive it.
        unsafe { libc::sigtimedwait(&raw const self.0, std::ptr::null_mut(), &raw const pause) > 0 }
    }
}
