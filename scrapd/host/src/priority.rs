//! Gives consensus, leases and keepers priority over other programs for processor and disk.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::clock;

/// Interval between two measurements of the threads in [`PriorityThreads`].
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Share of a processor in per cent above which a thread loses its priority.
const MAX_CPU_PERCENT: u128 = 25;
/// Number of consecutive measurements below [`MAX_CPU_PERCENT`] after which a thread regains its priority.
const RECOVERY_SAMPLES: u32 = 6;

/// Nice value that is used if real-time scheduling is refused. It gives about nine times the share of an ordinary
/// program.
const HIGH_PRIORITY_NICE: i32 = -10;

/// Priority of a thread over ordinary programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// Real-time scheduling.
    RealTime,
    /// A better nice value, because real-time scheduling was refused.
    Nice,
}

/// Gives the calling thread priority over ordinary programs for processor and disk. Threads and programs that it starts
/// afterwards inherit this.
///
/// Uses real-time scheduling, because a nice value is not sufficient. If the kernel schedules by cgroup or session, a
/// nice value counts only within one of them, and the thread still has to wait until others have used their time slice.
///
/// # Errors
/// If the process lacks the permission, which is root or `CAP_SYS_NICE`.
pub fn raise() -> io::Result<Priority> {
    raise_thread(None)
}

/// Resets the calling thread to ordinary priority. Call this before it starts an ordinary program, or becomes one.
pub fn reset() {
    reset_thread(None);
}

/// Like [`raise`], for any thread of this process.
fn raise_thread(thread: Option<Pid>) -> io::Result<Priority> {
    let priority = if sys::set_realtime(thread, true).is_ok() {
        Priority::RealTime
    } else {
        // A service that may not use real-time scheduling may still be allowed to lower its nice value.
        rustix::process::setpriority_process(thread, HIGH_PRIORITY_NICE)?;
        Priority::Nice
    };
    sys::set_io_priority(thread, true)?;
    Ok(priority)
}

/// Like [`reset`], for any thread of this process.
fn reset_thread(thread: Option<Pid>) {
    // Lowering the priority is always allowed.
    let _ = sys::set_realtime(thread, false);
    if rustix::process::getpriority_process(thread).is_ok_and(|nice| nice < 0) {
        let _ = rustix::process::setpriority_process(thread, 0);
    }
    let _ = sys::set_io_priority(thread, false);
}

/// Threads that have priority as long as they need little processor time. A thread that is busy, for example because of
/// a flood of connections, gets ordinary priority until the load is over. Otherwise the grains would get no processor
/// time.
#[derive(Clone, Default)]
pub struct PriorityThreads(Arc<Mutex<Vec<Worker>>>);

struct Worker {
    thread: Pid,
    used: Duration,
    /// Number of consecutive measurements with little use. The thread has priority from [`RECOVERY_SAMPLES`] on.
    idle_samples: u32,
}

impl PriorityThreads {
    /// Starts a thread that measures the registered threads until the last handle is dropped.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start() -> io::Result<Self> {
        let all = Self::default();
        let threads = Arc::downgrade(&all.0);
        std::thread::Builder::new().name("shares".to_owned()).spawn(move || monitor(&threads))?;
        Ok(all)
    }

    /// Registers the calling thread and gives it priority.
    ///
    /// # Errors
    /// Like [`raise`].
    pub fn register(&self) -> io::Result<Priority> {
        let priority = raise()?;
        let thread = rustix::thread::gettid();
        let used = clock::thread_time(thread).unwrap_or_default();
        let worker = Worker { thread, used, idle_samples: RECOVERY_SAMPLES };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(worker);
        Ok(priority)
    }
}

fn monitor(threads: &Weak<Mutex<Vec<Worker>>>) {
    // The measuring thread must run even if the others use a whole processor.
    let _ = raise();
    let mut last = Instant::now();
    loop {
        // A measurement over a short time would be imprecise.
        std::thread::sleep(clock::until_multiple(CHECK_INTERVAL).max(CHECK_INTERVAL / 2));
        let Some(threads) = threads.upgrade() else { return };
        let passed = last.elapsed();
        last = Instant::now();
        for worker in threads.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            worker.update(passed);
        }
    }
}

impl Worker {
    fn update(&mut self, passed: Duration) {
        let Some(used) = clock::thread_time(self.thread) else { return };
        let needed = used.saturating_sub(self.used);
        self.used = used;
        let before = self.idle_samples;
        self.idle_samples = match needed.as_millis() * 100 > passed.as_millis() * MAX_CPU_PERCENT {
            true => 0,
            false => before.saturating_add(1).min(RECOVERY_SAMPLES),
        };
        if before == RECOVERY_SAMPLES && self.idle_samples == 0 {
            reset_thread(Some(self.thread));
        } else if before < RECOVERY_SAMPLES && self.idle_samples == RECOVERY_SAMPLES {
            // This succeeded when the thread was registered.
            let _ = raise_thread(Some(self.thread));
        }
    }
}

#[cfg(target_os = "linux")]
pub(crate) use sys::set_scheduler;

#[cfg(target_os = "linux")]
mod sys {
    use std::io;

    use nix::libc;
    use rustix::process::Pid;

    fn raw_thread_id(thread: Option<Pid>) -> libc::c_int {
        thread.map_or(0, |thread| thread.as_raw_nonzero().get())
    }

    fn check_result(result: libc::c_long) -> io::Result<()> {
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Selects real-time round-robin scheduling for a thread, or ordinary scheduling again. `None` stands for the
    /// calling thread.
    pub(super) fn set_realtime(thread: Option<Pid>, first: bool) -> io::Result<()> {
        let (policy, priority) = if first { (libc::SCHED_RR, 1) } else { (libc::SCHED_OTHER, 0) };
        set_scheduler(thread, policy, priority)
    }

    /// Sets the scheduling policy of a thread. Calls the kernel directly, because `sched_setscheduler` of musl always
    /// fails.
    #[expect(unsafe_code, reason = "rustix has no function for this system call")]
    pub(crate) fn set_scheduler(
        thread: Option<Pid>,
        policy: libc::c_int,
        priority: libc::c_int,
    ) -> io::Result<()> {
        let thread = raw_thread_id(thread);
        // SAFETY: the kernel's `sched_param` consists of one `int`, which it reads during the call.
        check_result(unsafe {
            libc::syscall(libc::SYS_sched_setscheduler, thread, policy, &raw const priority)
        })
    }

    /// Selects the real-time I/O class for a thread, or the default, which follows from its processor priority.
    #[expect(unsafe_code, reason = "rustix has no function for this system call")]
    pub(super) fn set_io_priority(thread: Option<Pid>, first: bool) -> io::Result<()> {
        const THREAD: libc::c_int = 1;
        const NO_CLASS: libc::c_int = 0;
        /// Real-time class with its lowest level.
        const BEFORE_OTHERS: libc::c_int = (1 << 13) | 7;
        let class = if first { BEFORE_OTHERS } else { NO_CLASS };
        // SAFETY: passes three numbers; no memory is read or written.
        check_result(unsafe {
            libc::syscall(libc::SYS_ioprio_set, THREAD, raw_thread_id(thread), class)
        })
    }
}

#[cfg(not(target_os = "linux"))]
#[expect(clippy::unnecessary_wraps, reason = "on Linux it can fail")]
mod sys {
    use std::io;

    use rustix::process::Pid;

    pub(super) fn set_realtime(_: Option<Pid>, first: bool) -> io::Result<()> {
        if first { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
    }

    pub(super) fn set_io_priority(_: Option<Pid>, _: bool) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    /// Returns the scheduling policy and the nice value of the calling thread.
    fn share() -> (String, i32) {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
        // `policy` is the 41st field. The first field after the name is the third one.
        (fields[38].to_owned(), rustix::process::getpriority_process(None).unwrap())
    }

    #[test]
    fn busy_thread_loses_priority_until_it_is_idle() {
        std::thread::spawn(|| {
            if raise().is_err() {
                eprintln!("SKIPPED: only root and CAP_SYS_NICE may raise the priority of a thread");
                return;
            }
            let before = share();
            let thread = rustix::thread::gettid();
            let used = clock::thread_time(thread).unwrap();
            let mut worker = Worker { thread, used, idle_samples: RECOVERY_SAMPLES };
            while clock::thread_time(thread).unwrap() - used < Duration::from_millis(50) {}
            worker.update(Duration::from_millis(100));
            assert_eq!(share(), ("0".to_owned(), 0));
            for _ in 0..RECOVERY_SAMPLES {
                assert_eq!(share(), ("0".to_owned(), 0));
                worker.update(Duration::from_secs(3600));
            }
            assert_eq!(share(), before);
        })
        .join()
        .unwrap();
    }

    #[test]
    fn thread_is_ordinary_again_after_it_came_first() {
        std::thread::spawn(move || {
            let (_, before) = share();
            // Only root is permitted to do this.
            if let Ok(priority) = raise() {
                let (policy, nice) = share();
                match priority {
                    Priority::RealTime => assert_eq!(policy, "2"),
                    Priority::Nice => assert_eq!(nice, HIGH_PRIORITY_NICE),
                }
            }
            reset();
            assert_eq!(share(), ("0".to_owned(), before.max(0)));
        })
        .join()
        .unwrap();
    }
}
