//! Sets the priorities of threads. `None` stands for the calling thread.

use std::io;

use rustix::process::Pid;

/// Returns the id of the calling thread.
pub(crate) fn current_thread() -> Pid {
    rustix::thread::gettid()
}

fn check_result(result: libc::c_long) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sets the scheduling policy of a thread. Calls the kernel directly, because `sched_setscheduler` of musl always
/// fails.
#[expect(unsafe_code, reason = "rustix has no function for this system call")]
pub fn set_scheduler(
    thread: Option<Pid>,
    policy: libc::c_int,
    priority: libc::c_int,
) -> io::Result<()> {
    let thread = Pid::as_raw(thread);
    // SAFETY: the kernel's `sched_param` consists of one `int`, which it reads during the call.
    check_result(unsafe {
        libc::syscall(libc::SYS_sched_setscheduler, thread, policy, &raw const priority)
    })
}

/// Sets the nice value of a thread.
pub(crate) fn set_nice(thread: Option<Pid>, nice: i32) -> io::Result<()> {
    Ok(rustix::process::setpriority_process(thread, nice)?)
}

/// Selects the real-time I/O class for a thread, or the default, which follows from its processor priority.
#[expect(unsafe_code, reason = "rustix has no function for this system call")]
pub(crate) fn set_io_priority(thread: Option<Pid>, first: bool) -> io::Result<()> {
    const THREAD: libc::c_int = 1;
    const NO_CLASS: libc::c_int = 0;
    /// Real-time class with its lowest level.
    const BEFORE_OTHERS: libc::c_int = (1 << 13) | 7;
    let class = if first { BEFORE_OTHERS } else { NO_CLASS };
    // SAFETY: passes three numbers; no memory is read or written.
    check_result(unsafe { libc::syscall(libc::SYS_ioprio_set, THREAD, Pid::as_raw(thread), class) })
}

/// Returns the scheduling policy of the calling thread.
#[cfg(test)]
pub(crate) fn policy() -> libc::c_int {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    // `policy` is the 41st field. The first field after the name is the third one.
    fields[38].parse().unwrap()
}
