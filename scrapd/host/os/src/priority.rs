//! Gives consensus, leases and keepers priority over other programs for processor and disk (`docs/lease.md`).
//!
//! **Invariant:** a consensus thread that needs more than a quarter of a processor has ordinary priority until it needs
//! less.
//!
//! **Never:** give priority to the program of a grain.

use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::clock;
use crate::sync::lock;
use crate::sys::scheduler;
pub use crate::sys::scheduler::set_scheduler;

/// Interval between two measurements of the threads in [`PriorityThreads`].
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Share of a processor in per cent above which a thread loses its priority.
const MAX_CPU_PERCENT: u128 = 25;
/// Number of consecutive measurements below [`MAX_CPU_PERCENT`] after which a thread regains its priority.
const RECOVERY_SAMPLES: u32 = 3;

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

/// Keeps the code that this process uses in memory, so that it can run while the machine is short of memory. Call it
/// before the process starts threads, whose stacks and heaps would be locked, too. Does nothing without `CAP_IPC_LOCK`,
/// or on FreeBSD, which would load all code.
pub fn keep_code_in_memory() {
    #[cfg(target_os = "linux")]
    {
        use rustix::mm::{MlockAllFlags, mlockall};
        let _ = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT);
    }
}

/// Keeps the memory of the systemd service out of the swap space until the next reboot: that of the daemon and its
/// grains, and the files that they write to memory file systems. Does nothing outside of this service.
///
/// # Errors
/// If systemd rejects the setting.
pub async fn forbid_swap() -> io::Result<()> {
    const SERVICE: &str = "scrapd.service";
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    if !own.split(['/', '\n']).any(|name| name == SERVICE) {
        return Ok(());
    }
    let arguments = ["set-property", "--runtime", SERVICE, "MemorySwapMax=0"];
    crate::run::output("systemctl", &arguments).await.map(drop)
}

/// Resets the calling thread to ordinary priority. Call this before it starts an ordinary program, or becomes one.
pub fn reset() {
    reset_thread(None);
}

/// Like [`raise`], for any thread of this process.
fn raise_thread(thread: Option<Pid>) -> io::Result<Priority> {
    let priority = if set_scheduler(thread, libc::SCHED_RR, 1).is_ok() {
        Priority::RealTime
    } else {
        // A service that may not use real-time scheduling may still be allowed to lower its nice value.
        scheduler::set_nice(thread, HIGH_PRIORITY_NICE)?;
        Priority::Nice
    };
    scheduler::set_io_priority(thread, true)?;
    Ok(priority)
}

/// Like [`reset`], for any thread of this process.
fn reset_thread(thread: Option<Pid>) {
    // Lowering the priority is always allowed.
    let _ = set_scheduler(thread, libc::SCHED_OTHER, 0);
    if rustix::process::getpriority_process(thread).is_ok_and(|nice| nice < 0) {
        let _ = scheduler::set_nice(thread, 0);
    }
    let _ = scheduler::set_io_priority(thread, false);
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
        let thread = scheduler::current_thread();
        let used = clock::thread_time(thread).unwrap_or_default();
        let worker = Worker { thread, used, idle_samples: RECOVERY_SAMPLES };
        lock(&self.0).push(worker);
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
        for worker in lock(&threads).iter_mut() {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the scheduling policy and the nice value of the calling thread.
    fn share() -> (libc::c_int, i32) {
        (scheduler::policy(), rustix::process::getpriority_process(None).unwrap())
    }

    #[test]
    #[ignore = "needs priority"]
    fn busy_thread_loses_priority_until_it_is_idle() {
        std::thread::spawn(|| {
            scheduler::set_nice(None, 0).unwrap();
            raise().unwrap();
            let before = share();
            let thread = scheduler::current_thread();
            let used = clock::thread_time(thread).unwrap();
            let mut worker = Worker { thread, used, idle_samples: RECOVERY_SAMPLES };
            while clock::thread_time(thread).unwrap() - used < Duration::from_millis(50) {}
            worker.update(Duration::from_millis(100));
            assert_eq!(share(), (libc::SCHED_OTHER, 0));
            for _ in 0..RECOVERY_SAMPLES {
                assert_eq!(share(), (libc::SCHED_OTHER, 0));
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
                    Priority::RealTime => assert_eq!(policy, libc::SCHED_RR),
                    Priority::Nice => assert_eq!(nice, HIGH_PRIORITY_NICE),
                }
            }
            reset();
            assert_eq!(share(), (libc::SCHED_OTHER, before.max(0)));
        })
        .join()
        .unwrap();
    }
}
