//! Inspects single processes through the sysctl `kern.proc`, for tools and tests. The functions return an error if the
//! process does not exist, or if this user may not inspect it.
#![expect(clippy::missing_errors_doc, reason = "the module comment states the errors")]

use std::ffi::{OsStr, c_int};
use std::io;
use std::mem::offset_of;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::time::Duration;

use libc::{CTL_KERN, KERN_PROC, kinfo_file, kinfo_proc};
use rustix::event::kqueue::{Event, EventFilter, EventFlags, ProcessEvents, kevent, kqueue};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal};

use super::sysctl;
use crate::sys::ProcessStatus;

fn read(value: c_int, pid: u32) -> io::Result<Vec<u8>> {
    sysctl::read(&[CTL_KERN, KERN_PROC, value, pid.try_into().map_err(|_| Errno::SRCH)?])
}

/// Splits a table of the kernel into its entries.
#[expect(unsafe_code, reason = "the kernel returns structures of C")]
fn entries(table: &[u8]) -> io::Result<Vec<kinfo_proc>> {
    let entry = |bytes: &[u8]| {
        // SAFETY: `bytes` has the size of the structure, whose fields are numbers and raw pointers.
        let entry = (bytes.len() == size_of::<kinfo_proc>())
            .then(|| unsafe { bytes.as_ptr().cast::<kinfo_proc>().read_unaligned() });
        let entry = entry.filter(|entry| usize::try_from(entry.ki_structsize) == Ok(bytes.len()));
        entry.ok_or_else(|| io::Error::other("the sysctl kern.proc has an unexpected format"))
    };
    table.chunks(size_of::<kinfo_proc>()).map(entry).collect()
}

fn until_zero(bytes: &[u8]) -> &OsStr {
    OsStr::from_bytes(bytes.split(|byte| *byte == 0).next().unwrap_or_default())
}

/// Returns the pids of all processes.
pub fn all_pids() -> io::Result<Vec<u32>> {
    let all = entries(&sysctl::read(&[CTL_KERN, KERN_PROC, libc::KERN_PROC_PROC])?)?;
    Ok(all.iter().map(|entry| entry.ki_pid.unsigned_abs()).collect())
}

/// Returns the state of a process. Its start time is in microseconds.
pub fn status(pid: u32) -> io::Result<ProcessStatus> {
    loop {
        // The kernel adds the time of the boot to the start time. It changes whenever the clock is set.
        let boot = boot_time()?;
        let entry = entries(&read(libc::KERN_PROC_PID, pid)?)?.pop().ok_or(Errno::SRCH)?;
        if boot_time()? != boot {
            continue;
        }
        let started = microseconds(entry.ki_start.tv_sec, entry.ki_start.tv_usec);
        let name = entry.ki_comm.map(|it| it.to_ne_bytes()[0]);
        return Ok(ProcessStatus {
            name: until_zero(&name).to_string_lossy().into_owned(),
            parent: entry.ki_ppid.unsigned_abs(),
            started: started.saturating_sub(boot).try_into().unwrap_or(0),
            has_ended: entry.ki_stat == libc::SZOMB,
        });
    }
}

fn boot_time() -> io::Result<i64> {
    let time = sysctl::read_named::<16>(c"kern.boottime")?;
    let field = |bytes: Option<&[u8; 8]>| bytes.map_or(0, |bytes| i64::from_ne_bytes(*bytes));
    Ok(microseconds(field(time.first_chunk()), field(time.last_chunk())))
}

fn microseconds(seconds: i64, fraction: i64) -> i64 {
    seconds.saturating_mul(1_000_000).saturating_add(fraction)
}

/// Returns the command line of a process. Each word ends with a zero.
pub fn arguments(pid: u32) -> io::Result<Vec<u8>> {
    read(libc::KERN_PROC_ARGS, pid)
}

/// Returns the environment with which a process was started. Each variable ends with a zero.
pub fn environment(pid: u32) -> io::Result<Vec<u8>> {
    read(libc::KERN_PROC_ENV, pid)
}

/// Returns the path of the program of a process.
pub fn program(pid: u32) -> io::Result<PathBuf> {
    path(&read(libc::KERN_PROC_PATHNAME, pid)?)
}

/// Returns the working directory of a process.
pub fn working_directory(pid: u32) -> io::Result<PathBuf> {
    path(read(libc::KERN_PROC_CWD, pid)?.get(offset_of!(kinfo_file, kf_path)..).unwrap_or_default())
}

/// The kernel returns an empty path if it cannot determine one.
fn path(bytes: &[u8]) -> io::Result<PathBuf> {
    let path = until_zero(bytes);
    if path.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(path.into()) }
}

/// Fails, because FreeBSD counts the operations of a process, but not their bytes.
pub fn transferred_bytes(_: u32) -> io::Result<(u64, u64)> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns a descriptor that becomes readable when a process ends.
#[expect(unsafe_code, reason = "rustix cannot check the descriptors in events")]
pub fn watch(pid: Pid) -> io::Result<OwnedFd> {
    let queue = kqueue()?;
    let filter = EventFilter::Proc { pid, flags: ProcessEvents::EXIT };
    let change = Event::new(filter, EventFlags::ADD, std::ptr::null_mut());
    let no_events: &mut [Event] = &mut [];
    // SAFETY: the event contains no descriptor.
    unsafe { kevent(&queue, &[change], no_events, Some(Duration::ZERO)) }?;
    Ok(queue)
}

/// Sends a signal to the process of a descriptor of [`watch`], unless it has ended. Only its parent can have a
/// descriptor that accepts signals, so the pid could be reused between the check and the signal.
pub fn signal_watched(watched: &OwnedFd, pid: Pid, signal: Signal) -> rustix::io::Result<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: 0 };
    match poll(&mut [PollFd::new(watched, PollFlags::IN)], Some(&now))? {
        0 => rustix::process::kill_process(pid, signal),
        _ => Err(Errno::SRCH),
    }
}
