//! Inspects single processes through `/proc`, for tools and tests. The functions return an error if the process does
//! not exist, or if this user may not inspect it.
#![expect(clippy::missing_errors_doc, reason = "the module comment states the errors")]

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::{fs, io};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::sys::ProcessStatus;

/// Returns the pids of all processes.
pub fn all_pids() -> io::Result<Vec<u32>> {
    let entries = fs::read_dir("/proc")?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// Returns the state of a process. Its start time is in clock ticks.
pub fn status(pid: u32) -> io::Result<ProcessStatus> {
    let stat = fs::read(format!("/proc/{pid}/stat"))?;
    parse_status(&String::from_utf8_lossy(&stat)).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn parse_status(stat: &str) -> Option<ProcessStatus> {
    // The name is in parentheses and can contain any character.
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
    Some(ProcessStatus {
        name: name.to_owned(),
        parent: fields.get(1)?.parse().ok()?,
        started: fields.get(19)?.parse().ok()?,
        has_ended: matches!(*fields.first()?, "Z" | "X"),
    })
}

/// Returns the command line of a process. Each word ends with a zero.
pub fn arguments(pid: u32) -> io::Result<Vec<u8>> {
    fs::read(format!("/proc/{pid}/cmdline"))
}

/// Returns the environment with which a process was started. Each variable ends with a zero.
pub fn environment(pid: u32) -> io::Result<Vec<u8>> {
    fs::read(format!("/proc/{pid}/environ"))
}

/// Returns the path of the program of a process.
pub fn program(pid: u32) -> io::Result<PathBuf> {
    fs::read_link(format!("/proc/{pid}/exe"))
}

/// Returns the working directory of a process.
pub fn working_directory(pid: u32) -> io::Result<PathBuf> {
    fs::read_link(format!("/proc/{pid}/cwd"))
}

/// Returns the numbers of bytes that a process has read and written, including those of sockets.
pub fn transferred_bytes(pid: u32) -> io::Result<(u64, u64)> {
    let counters = fs::read_to_string(format!("/proc/{pid}/io"))?;
    let counter =
        |name| counters.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    counter("rchar:").zip(counter("wchar:")).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Returns a descriptor that becomes readable when a process ends.
pub fn watch(pid: Pid) -> io::Result<OwnedFd> {
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

/// Sends a signal to the process of a descriptor of [`watch`]. It never reaches another process with the same pid.
pub fn signal_watched(watched: &OwnedFd, _: Pid, signal: Signal) -> rustix::io::Result<()> {
    pidfd_send_signal(watched, signal)
}
