//! Handles SIGTERM, which an init sends to all remaining processes at shutdown. The keeper then stops its grain
//! cleanly. If the keeper simply died, its grain would be killed.

use std::sync::atomic::{AtomicBool, Ordering};

static RECEIVED: AtomicBool = AtomicBool::new(false);

extern "C" fn handle_signal(_signal: libc::c_int) {
    RECEIVED.store(true, Ordering::Relaxed);
}

/// Installs the signal handler. Programs that the keeper starts do not inherit it.
#[expect(unsafe_code, reason = "rustix has no function for this system call")]
pub(crate) fn install_handler() {
    let handler: extern "C" fn(libc::c_int) = handle_signal;
    // SAFETY: the handler only stores a value in an atomic.
    unsafe { libc::signal(libc::SIGTERM, handler as libc::sighandler_t) };
}

/// Returns whether the signal was received since the last call.
pub(crate) fn take_received() -> bool {
    RECEIVED.swap(false, Ordering::Relaxed)
}
