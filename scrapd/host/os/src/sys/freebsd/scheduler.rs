//! Sets the priorities of threads with rtprio_thread(2). `None` stands for the calling thread.

use std::io;

use rustix::process::Pid;

use super::checked;

/// `RTP_PRIO_FIFO` of `sys/rtprio.h`: real-time without time slices.
const RTP_PRIO_FIFO: libc::c_ushort = 8 | libc::RTP_PRIO_REALTIME;

/// Returns the id of the calling thread.
#[expect(unsafe_code, reason = "rustix has this call only for Linux")]
pub(crate) fn current_thread() -> Pid {
    // SAFETY: the first call has no arguments and cannot fail. The ids of threads are above those of all processes.
    unsafe { Pid::from_raw_unchecked(libc::pthread_getthreadid_np()) }
}

#[expect(unsafe_code, reason = "rustix has no function for this system call")]
fn rtprio(function: libc::c_int, thread: Option<Pid>, value: &mut libc::rtprio) -> io::Result<()> {
    let thread = thread.map_or(0, |thread| thread.as_raw_nonzero().get());
    // SAFETY: the kernel reads or writes one `rtprio` during the call.
    checked(unsafe { libc::rtprio_thread(function, thread, value) })?;
    Ok(())
}

/// Sets the scheduling policy of a thread. A larger `priority` is a higher one, as in POSIX.
pub fn set_scheduler(
    thread: Option<Pid>,
    policy: libc::c_int,
    priority: libc::c_int,
) -> io::Result<()> {
    // For the kernel, 0 is the highest priority.
    let level = u16::try_from(priority).ok().and_then(|it| libc::RTP_PRIO_MAX.checked_sub(it));
    let (type_, prio) = match (policy, level) {
        (libc::SCHED_OTHER, _) => (libc::RTP_PRIO_NORMAL, 0),
        (libc::SCHED_RR, Some(level)) => (libc::RTP_PRIO_REALTIME, level),
        (libc::SCHED_FIFO, Some(level)) => (RTP_PRIO_FIFO, level),
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    rtprio(libc::RTP_SET, thread, &mut libc::rtprio { type_, prio })
}

/// Fails, because all threads of a process have the same nice value.
pub(crate) fn set_nice(_: Option<Pid>, _: i32) -> io::Result<()> {
    let why = "real-time scheduling was refused, and threads have no nice value on FreeBSD";
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

/// Does nothing, because FreeBSD has no I/O priorities.
#[expect(clippy::unnecessary_wraps, reason = "on Linux it can fail")]
pub(crate) fn set_io_priority(_: Option<Pid>, _: bool) -> io::Result<()> {
    Ok(())
}

/// Returns the scheduling policy of the calling thread.
#[cfg(test)]
pub(crate) fn policy() -> libc::c_int {
    let mut value = libc::rtprio { type_: 0, prio: 0 };
    rtprio(libc::RTP_LOOKUP, None, &mut value).unwrap();
    match value.type_ {
        libc::RTP_PRIO_REALTIME => libc::SCHED_RR,
        RTP_PRIO_FIFO => libc::SCHED_FIFO,
        _ => libc::SCHED_OTHER,
    }
}
