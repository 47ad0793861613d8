//! Processes of grains: identifies, finds and measures them in `/proc`.
//!
//! This module starts no processes. A process is identified by its pid and its start time, so that a reused pid never
//! matches. Without `/proc` (FreeBSD) it finds nothing, and callers use process groups instead.

use std::fs::{self, File};
use std::io::{self, Read as _};

use rustix::io::Errno;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use crate::cgroups::{self, Cgroup};
use crate::runtime::IdRange;

mod proc_fs;
mod search;
mod sockets;
mod usage;

pub(crate) use proc_fs::ProcFs;
pub(crate) use search::{ProcessSelector, Search};
pub(crate) use sockets::{listening_sockets, open_sockets};
pub(crate) use usage::ProcessTable;

/// Environment variable that every process of an instance inherits.
pub(crate) const TAG: &str = "SCRAP_INSTANCE";

/// A process, identified by pid and start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    /// Start time in clock ticks of the kernel.
    pub(crate) started: u64,
}

/// Parsed contents of `/proc/<pid>/stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stat {
    pub(crate) process: Process,
    pub(crate) parent: i32,
    pub(crate) session: i32,
    /// It has exited and was not reaped yet.
    pub(crate) ended: bool,
    /// Processor time in ticks: its own, and that of the children that it has reaped.
    pub(crate) own_ticks: u64,
    pub(crate) waited_ticks: u64,
    pub(crate) resident_pages: u64,
}

/// Parses `/proc/<pid>/stat`. The process name in it can contain any character, including `)` and newlines. Allocates
/// no memory.
fn parse(text: &str) -> Option<Stat> {
    let pid = text.split(' ').next()?.parse().ok()?;
    let rest = text.rsplit_once(')')?.1;
    let field = |at: usize| rest.split_ascii_whitespace().nth(at);
    let number = |at: usize| field(at)?.parse::<u64>().ok();
    let sum = |a: u64, b: u64| a.saturating_add(b);
    Some(Stat {
        process: Process { pid, started: number(19)? },
        parent: field(1)?.parse().ok()?,
        session: field(3)?.parse().ok()?,
        ended: matches!(field(0)?, "Z" | "X" | "x"),
        own_ticks: sum(number(11)?, number(12)?),
        waited_ticks: sum(number(13)?, number(14)?),
        resident_pages: number(21)?,
    })
}

/// Reads a whole file of a process. Returns `None` if the process is gone or belongs to another user.
fn read(pid: i32, name: &str) -> io::Result<Option<String>> {
    let Some(file) = ProcFs::open()?.file(pid, name)? else { return Ok(None) };
    let mut text = Vec::new();
    match File::from(file).read_to_end(&mut text) {
        Ok(_) => Ok(Some(String::from_utf8_lossy(&text).into_owned())),
        Err(error) if Errno::from_io_error(&error).is_some_and(proc_fs::is_gone) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the state of a process, or `None` if there is none with this pid.
pub(crate) fn stat(pid: i32) -> io::Result<Option<Stat>> {
    if cfg!(target_os = "linux") { Ok(ProcFs::open()?.stat(pid)?) } else { Ok(None) }
}

impl Process {
    /// Returns the current process.
    pub(crate) fn current() -> Self {
        let pid = rustix::process::getpid().as_raw_nonzero().get();
        Self { pid, started: stat(pid).ok().flatten().map_or(0, |stat| stat.process.started) }
    }

    /// See [`ProcFs::is_alive`].
    pub(crate) fn is_alive(self) -> bool {
        if cfg!(target_os = "linux") {
            ProcFs::open().map_or(true, |proc| proc.is_alive(self))
        } else {
            Pid::from_raw(self.pid)
                .is_some_and(|pid| rustix::process::test_kill_process(pid).is_ok())
        }
    }

    /// Sends a signal to exactly this process. Does nothing if it is gone.
    pub(crate) fn signal(self, signal: Signal) {
        #[cfg(target_os = "linux")]
        if let Ok(proc) = ProcFs::open() {
            proc.signal(self, signal);
        }
        #[cfg(not(target_os = "linux"))]
        if let Some(pid) = Pid::from_raw(self.pid) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }
}

/// Cgroup and user ids of a container. Any process that has one of them belongs to the grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerScope {
    /// Path of the cgroup, the same in every hierarchy.
    pub(crate) group: String,
    /// User ids of the grain. `None` if they are unknown because the record was lost.
    pub(crate) ids: Option<IdRange>,
}

impl ContainerScope {
    pub(crate) fn group(&self) -> Cgroup<'_> {
        Cgroup { path: &self.group }
    }
}

/// Identifies the processes of an instance. See [`ProcessSelector`].
#[derive(Debug, Clone)]
pub(crate) struct GrainProcesses {
    pub(crate) keeper: Process,
    pub(crate) tag: String,
    /// Cgroup and user ids, if the grain is a container.
    pub(crate) scope: Option<ContainerScope>,
}

impl GrainProcesses {
    /// Returns whether the cgroup contains a process. This check is cheap. If it finds none, [`Self::members`] has to
    /// search all processes.
    pub(crate) fn is_known_process_alive(&self) -> bool {
        let Some(scope) = &self.scope else { return false };
        scope.group().pids().is_ok_and(|pids| !pids.is_empty())
    }

    /// Returns the init process of the container, or `None` if it does not run yet.
    ///
    /// # Errors
    /// If the cgroup cannot be read.
    pub(crate) fn init(&self) -> io::Result<Option<Process>> {
        let Some(scope) = &self.scope else { return Ok(None) };
        let path = format!("{}/{}", scope.group, cgroups::SYSTEM);
        for pid in (Cgroup { path: &path }).pids()? {
            let first = is_namespace_init(&read(pid, "status")?.unwrap_or_default());
            if let Some(stat) = stat(pid)?.filter(|stat| first && !stat.ended) {
                return Ok(Some(stat.process));
            }
        }
        Ok(None)
    }

    /// Calls `visit` for every live process of the instance, except for the keeper and the current process.
    fn find(&self, visit: &mut dyn FnMut(Stat)) -> io::Result<()> {
        if !cfg!(target_os = "linux") {
            return Ok(());
        }
        let scope = self.scope.as_ref();
        let target = ProcessSelector {
            keeper: self.keeper,
            tag: self.tag.as_bytes(),
            group: scope.map(|scope| scope.group.as_str()),
            ids: scope.and_then(|scope| scope.ids),
        };
        let unclear = Search::new()?.find(&target, visit)?;
        unclear.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Returns every live process of the instance, except for the keeper and the current process.
    ///
    /// # Errors
    /// If not all processes of the machine could be read.
    pub(crate) fn members(&self) -> io::Result<Vec<Process>> {
        let mut members = Vec::new();
        self.find(&mut |stat| members.push(stat.process))?;
        Ok(members)
    }
}

/// Returns the pids of a process in the PID namespaces below the current one, from its `/proc/<pid>/status`.
fn inner_pids(status: &str) -> impl Iterator<Item = &str> {
    let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
    pids.unwrap_or_default().split_ascii_whitespace().skip(1)
}

/// Returns whether `/proc/<pid>/status` is that of the first process in a PID namespace directly below the current one.
fn is_namespace_init(status: &str) -> bool {
    inner_pids(status).eq(["1"])
}

/// Returns the child of a process that is in a PID namespace below the current one.
///
/// # Errors
/// If not all processes could be read.
pub(crate) fn find_namespaced_child(parent: i32) -> io::Result<Option<Process>> {
    let (proc, mut children) = (ProcFs::open()?, Vec::new());
    match read(parent, &format!("task/{parent}/children"))? {
        Some(pids) => {
            for pid in pids.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()) {
                children.extend(proc.stat(pid)?);
            }
        }
        // The kernel can be built without this file.
        None => proc.for_each_process(&mut |stat| children.push(stat))?,
    }
    for stat in children.iter().filter(|stat| stat.parent == parent && !stat.ended) {
        let status = read(stat.process.pid, "status")?.unwrap_or_default();
        if inner_pids(&status).next().is_some() {
            return Ok(Some(stat.process));
        }
    }
    Ok(None)
}

/// Returns the id of the current boot.
pub(crate) fn boot_id() -> io::Result<String> {
    if cfg!(target_os = "linux") {
        Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
    } else {
        Ok(String::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_parser_accepts_any_process_name() {
        let text =
            "42 (a) R 1 (b\n) S 7 42 42 0 -1 4194560 1 2 3 4 10 20 30 40 20 0 1 0 99 1000 55 1";
        let stat = parse(text).unwrap();
        assert_eq!(stat.process, Process { pid: 42, started: 99 });
        assert_eq!((stat.parent, stat.session, stat.ended), (7, 42, false));
        assert_eq!((stat.own_ticks, stat.waited_ticks, stat.resident_pages), (30, 70, 55));
        assert_eq!(parse("42 (x) S 7"), None);
        assert!(parse(&text.replace(") S", ") Z")).unwrap().ended);
    }

    #[test]
    fn is_first_ignores_nested_containers() {
        for (line, first) in [("77\t1", true), ("1", false), ("77\t5", false), ("77\t9\t1", false)]
        {
            assert_eq!(is_namespace_init(&format!("Name:\tx\nNSpid:\t{line}\n")), first, "{line}");
        }
    }
}
