//! Reads the processes of this machine with the sysctl `kern.proc`, without allocating memory, because `scrap-guard`
//! also has to work when the machine has run out of memory.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use libc::{CTL_KERN, KERN_PROC, kinfo_proc};
use rustix::io::Errno;
use rustix::process::{Pid, Signal};

use super::sockets::{SOCKSTAT, parse_sockstat};
use super::{Process, Stat, TAG};
use crate::ids::IdRange;
use crate::sys::sysctl::{self, Plain as _};
use crate::{jail_kernel, sys};

/// FreeBSD has no such signal.
pub const POWER_FAILURE: Option<Signal> = None;
/// Buffer size for the environment of a process. The kernel returns at most twice `ARG_MAX` plus `PATH_MAX`.
pub(super) const TEXT: usize = 2 * ((512 << 10) + 1024) + 1;
/// `PID_MAX` of the kernel. `kern.pid_max` can only be lower.
const PID_MAX: i32 = 99_999;
/// Number of attempts to read something that changes at the same moment.
const TRIES: usize = 100;

/// Access to the process table.
pub struct ProcessReader {
    table: RefCell<Vec<kinfo_proc>>,
}

impl ProcessReader {
    /// Returns a reader for single processes.
    ///
    /// # Errors
    /// Never on this system.
    pub fn open() -> io::Result<Self> {
        Ok(Self { table: RefCell::default() })
    }

    /// Returns a reader with memory for twice the present number of processes.
    ///
    /// # Errors
    /// If the process table cannot be read.
    pub(crate) fn for_listing() -> io::Result<Self> {
        let name = [CTL_KERN, KERN_PROC, libc::KERN_PROC_PROC];
        let count = 2 * sysctl::read_into::<kinfo_proc>(&name, None)? + 256;
        Ok(Self { table: RefCell::new(vec![kinfo_proc::zeroed(); count]) })
    }

    /// Returns the state of a process, or `None` if there is none with this pid.
    pub fn stat(&self, pid: i32) -> Result<Option<Stat>, Errno> {
        // The kernel takes higher numbers for ids of threads.
        if !(1..=PID_MAX).contains(&pid) {
            return Ok(None);
        }
        let mut entry = [kinfo_proc::zeroed()];
        match read_table(&[CTL_KERN, KERN_PROC, libc::KERN_PROC_PID, pid], &mut entry) {
            Ok((entries, boot)) => entries.first().map(|entry| to_stat(entry, boot)).transpose(),
            Err(Errno::SRCH) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a signal to this process. Does nothing if it is gone. FreeBSD has descriptors only for the children of a
    /// process, so the pid could be reused between the check and the signal.
    pub fn signal(&self, process: Process, signal: Signal) {
        let is_it =
            self.stat(process.pid).is_ok_and(|it| it.is_some_and(|it| it.process == process));
        if let Some(pid) = is_it.then(|| Pid::from_raw(process.pid)).flatten() {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// Calls `visit` for every process of this machine.
    ///
    /// # Errors
    /// If not all processes could be read.
    pub(super) fn for_each_process(&self, visit: &mut dyn FnMut(Stat)) -> Result<(), Errno> {
        let mut table = self.table.try_borrow_mut().map_err(|_| Errno::BUSY)?;
        match read_table(&[CTL_KERN, KERN_PROC, libc::KERN_PROC_PROC], &mut table) {
            // This process is always listed.
            Ok(([], _)) => Err(Errno::SRCH),
            Ok((entries, boot)) => {
                entries.iter().try_for_each(|entry| to_stat(entry, boot).map(&mut *visit))
            }
            // There are more processes than the table has room for.
            Err(Errno::NOMEM) => (1..=PID_MAX).try_for_each(|pid| {
                self.stat(pid).map(|stat| stat.into_iter().for_each(&mut *visit))
            }),
            Err(error) => Err(error),
        }
    }

    /// Returns the id of the jail that a process is in.
    pub(super) fn jail_id(&self, stat: Stat) -> Result<Option<u64>, Errno> {
        Ok(stat.jail)
    }

    /// Returns an error, because FreeBSD has no cgroups.
    pub(super) fn is_in_container(
        &self,
        _pid: i32,
        _path: &str,
        _ids: Option<IdRange>,
        _text: &mut [u8],
    ) -> Result<bool, Errno> {
        Err(Errno::NOSYS)
    }

    /// Returns whether the environment of a process contains a tag. The environment of another user's process cannot be
    /// read, nor one that the process has unmapped or overwritten. Such a process has no tag.
    pub(super) fn has_tag(&self, pid: i32, tag: &[u8], text: &mut [u8]) -> Result<bool, Errno> {
        for _ in 0..TRIES {
            let length = match sysctl::read_into(
                &[CTL_KERN, KERN_PROC, libc::KERN_PROC_ENV, pid],
                Some(text),
            ) {
                Ok(length) => length,
                Err(Errno::SRCH | Errno::PERM | Errno::FAULT | Errno::NOEXEC | Errno::NOMEM) => 0,
                // The process is executing another program.
                Err(Errno::BUSY) => {
                    std::thread::sleep(std::time::Duration::from_millis(1));
                    continue;
                }
                Err(error) => return Err(error),
            };
            let mut variables = text.get(..length).unwrap_or_default().split(|byte| *byte == 0);
            return Ok(!tag.is_empty()
                && variables.any(|variable| {
                    let value = variable.strip_prefix(TAG.as_bytes());
                    value.and_then(|it| it.strip_prefix(b"=")).is_some_and(|it| it.starts_with(tag))
                }));
        }
        Err(Errno::BUSY)
    }
}

/// Reads processes, and the wall time of the boot in microseconds. The kernel adds this time to each start time, and
/// changes it whenever the clock is set. So it must be the same before and after the read.
fn read_table<'a>(
    name: &[i32],
    table: &'a mut [kinfo_proc],
) -> Result<(&'a [kinfo_proc], i64), Errno> {
    let boot_time = || {
        let mut time = [libc::timeval::zeroed()];
        sysctl::read_into(&[CTL_KERN, libc::KERN_BOOTTIME], Some(&mut time))
            .map(|_| microseconds(time[0]))
    };
    for _ in 0..TRIES {
        let (boot, count) = (boot_time()?, sysctl::read_into(name, Some(table))?);
        if boot_time()? == boot {
            return Ok((table.get(..count).unwrap_or_default(), boot));
        }
    }
    Err(Errno::AGAIN)
}

fn microseconds(time: libc::timeval) -> i64 {
    time.tv_sec.saturating_mul(1_000_000).saturating_add(time.tv_usec)
}

fn to_stat(entry: &kinfo_proc, boot: i64) -> Result<Stat, Errno> {
    if usize::try_from(entry.ki_structsize) != Ok(size_of::<kinfo_proc>()) {
        return Err(Errno::PROTO);
    }
    let positive = |number: i64| u64::try_from(number).unwrap_or(0);
    let ticks =
        |time: u64| time.saturating_mul(rustix::param::clock_ticks_per_second()) / 1_000_000;
    let started = positive(microseconds(entry.ki_start).saturating_sub(boot));
    Ok(Stat {
        process: Process { pid: entry.ki_pid, started },
        parent: entry.ki_ppid,
        session: entry.ki_sid,
        ended: entry.ki_stat == libc::SZOMB,
        own_ticks: ticks(entry.ki_runtime),
        waited_ticks: ticks(positive(microseconds(entry.ki_childtime))),
        resident_pages: u64::try_from(entry.ki_rssize).unwrap_or(0),
        jail: u64::try_from(entry.ki_jid).ok().filter(|id| *id != 0),
    })
}

/// Returns the highest possible pid.
pub(super) fn pid_max() -> io::Result<usize> {
    Ok(PID_MAX as usize)
}

/// Returns the id of the current boot.
pub fn boot_id() -> io::Result<String> {
    Ok(format!("{:032x}", u128::from_be_bytes(sysctl::read_named(c"kern.boot_id")?)))
}

/// Makes this process the parent of its descendants whose parents end.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(rustix::process::set_reaper_status(true)?)
}

/// Returns the path of the program of this process. The kernel has none after an upgrade has replaced the file, so this
/// is the path with which the process was started.
pub fn own_program() -> io::Result<PathBuf> {
    let path = std::env::args_os().next().map(PathBuf::from).filter(|path| path.is_absolute());
    path.map_or_else(std::env::current_exe, Ok)
}

/// Returns the file that a process executes. Returns an error if it was deleted or replaced.
pub fn executable(pid: i32) -> io::Result<Metadata> {
    fs::metadata(sys::process::program(pid.unsigned_abs())?)
}

/// Keeps the kernel from killing this process when the swap space is exhausted.
#[expect(unsafe_code, reason = "rustix has no function for this request")]
pub fn protect_from_oom_kill() -> io::Result<()> {
    let (pid, mut flags) = (std::process::id().into(), libc::PPROT_SET);
    // SAFETY: this request reads an `int`, which outlives the call.
    let result =
        unsafe { libc::procctl(libc::P_PID, pid, libc::PROC_SPROTECT, (&raw mut flags).cast()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns an error, because FreeBSD has no cgroups.
pub fn container_init(_group: &str) -> io::Result<Option<Process>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the pids of the processes that listen on a TCP port of this machine. With a destination, returns only those
/// that receive connections to this address.
///
/// # Errors
/// If the sockets cannot be read.
pub fn listening_sockets(
    _pid: i32,
    port: u16,
    destination: Option<IpAddr>,
) -> io::Result<BTreeSet<u64>> {
    parse_sockstat(&jail_kernel::run(&SOCKSTAT.map(str::to_owned))?, port, destination)
}

/// Returns those of the results of [`listening_sockets`] that belong to the processes.
pub fn open_sockets(processes: &[Process], sockets: &BTreeSet<u64>) -> BTreeSet<u64> {
    let pids = processes.iter().map(|process| u64::from(process.pid.unsigned_abs()));
    pids.filter(|pid| sockets.contains(pid)).collect()
}
