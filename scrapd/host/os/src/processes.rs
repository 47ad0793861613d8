//! Processes of grains: identifies, finds, measures and kills them, and finds the sockets on which they listen.
//!
//! Each kernel has a module with the same items: `linux` reads `/proc`, `freebsd` reads the sysctl `kern.proc`.
//!
//! **Invariant:** a process is identified by its pid and its start time, so a reused pid never matches. A process table
//! that cannot be read is an error, never an empty list.
//!
//! **Never:** use the cgroup of a program to find or to kill its processes, because not every machine has one.

use std::io;

use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::cgroups::Cgroup;
use crate::ids::IdRange;
use crate::jail_kernel;

#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(target_os = "linux")]
pub mod linux;
mod search;
mod sockets;
mod usage;

#[cfg(target_os = "freebsd")]
use freebsd as kernel;
pub use kernel::{
    POWER_FAILURE, ProcessReader, adopt_orphans, boot_id, container_init, executable,
    listening_sockets, open_sockets, own_program, protect_from_oom_kill,
};
#[cfg(target_os = "linux")]
use linux as kernel;
#[cfg(target_os = "linux")]
pub use linux::listening_ports;
pub use search::{ProcessSelector, ScopeSelector, Search};
pub use sockets::{SOCKSTAT, parse_sockstat};
pub use usage::{ProcessTable, Usage};

/// Environment variable that every process of an instance inherits.
pub const TAG: &str = "SCRAP_INSTANCE";

/// A process, identified by pid and start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Process {
    pub pid: i32,
    /// Start time since the boot, in a unit of the kernel.
    pub started: u64,
}

/// State of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    pub process: Process,
    pub(crate) parent: i32,
    pub(crate) session: i32,
    /// It has exited and was not reaped yet.
    pub ended: bool,
    /// Processor time in ticks: its own, and that of the children that it has reaped.
    pub(crate) own_ticks: u64,
    pub(crate) waited_ticks: u64,
    pub(crate) resident_pages: u64,
    /// Id of its jail, if the kernel lists it with the process.
    pub(crate) jail: Option<u64>,
}

/// Returns the state of a process, or `None` if there is none with this pid.
pub fn stat(pid: i32) -> io::Result<Option<Stat>> {
    Ok(ProcessReader::open()?.stat(pid)?)
}

impl ProcessReader {
    /// Returns whether the process runs, which means that it has not exited. A process that cannot be read counts as
    /// alive.
    pub fn is_alive(&self, process: Process) -> bool {
        let is_it = |stat: Stat| stat.process == process && !stat.ended;
        self.stat(process.pid).map_or(true, |stat| stat.is_some_and(is_it))
    }
}

impl Process {
    /// Returns the current process.
    pub fn current() -> Self {
        let pid = rustix::process::getpid().as_raw_nonzero().get();
        Self { pid, started: stat(pid).ok().flatten().map_or(0, |stat| stat.process.started) }
    }

    /// See [`ProcessReader::is_alive`].
    pub fn is_alive(self) -> bool {
        ProcessReader::open().map_or(true, |reader| reader.is_alive(self))
    }

    /// Sends a signal to exactly this process. Does nothing if it is gone.
    pub fn signal(self, signal: Signal) {
        if let Ok(reader) = ProcessReader::open() {
            reader.signal(self, signal);
        }
    }
}

/// The container or jail of a grain. Every process in it belongs to the grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerScope {
    /// Path of the cgroup, the same in every hierarchy. Or the name of the jail.
    pub group: String,
    /// User ids of a container. `None` if they are unknown because the record was lost, and for a jail.
    pub ids: Option<IdRange>,
    #[serde(default, skip_serializing_if = "ScopeKind::is_cgroup")]
    pub kind: ScopeKind,
}

/// The feature of the kernel that contains the processes of a grain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScopeKind {
    #[default]
    Cgroup,
    Jail,
}

impl ScopeKind {
    fn is_cgroup(&self) -> bool {
        *self == Self::Cgroup
    }
}

impl ContainerScope {
    pub fn group(&self) -> Cgroup<'_> {
        Cgroup { path: &self.group }
    }

    pub fn selector(&self) -> ScopeSelector<'_> {
        ScopeSelector { kind: self.kind, name: &self.group, ids: self.ids }
    }

    /// Kills the processes inside, as far as the kernel does this. The caller kills the others with signals.
    pub fn kill(&self) {
        match self.kind {
            ScopeKind::Cgroup => self.group().kill(),
            // `close` reports the error.
            ScopeKind::Jail => drop(self.close()),
        }
    }

    /// Removes a jail, so that no process can enter it. Only a search after this proves that it is empty.
    pub fn close(&self) -> io::Result<()> {
        match self.kind {
            ScopeKind::Cgroup => Ok(()),
            ScopeKind::Jail => Ok(jail_kernel::remove(&self.group)?),
        }
    }

    /// Removes a cgroup, which must be empty.
    pub fn remove_cgroup(&self) -> io::Result<()> {
        match self.kind {
            ScopeKind::Cgroup => self.group().remove(),
            ScopeKind::Jail => Ok(()),
        }
    }
}

/// Identifies the processes of an instance. See [`ProcessSelector`].
#[derive(Debug, Clone)]
pub struct GrainProcesses {
    pub keeper: Process,
    pub tag: String,
    /// `None` if the grain has no isolation.
    pub scope: Option<ContainerScope>,
}

impl GrainProcesses {
    /// Returns whether no process is left. Then also removes a jail.
    pub fn verify_end(&self) -> bool {
        let is_empty = || self.members().is_ok_and(|left| left.is_empty());
        let Some(scope) = &self.scope else { return is_empty() };
        match scope.kind {
            // The cgroup is cheaper to read than all processes.
            ScopeKind::Cgroup => {
                !scope.group().pids().is_ok_and(|pids| !pids.is_empty()) && is_empty()
            }
            // The removal kills processes that still have time to end, so it follows a first search.
            ScopeKind::Jail => is_empty() && scope.close().is_ok() && is_empty(),
        }
    }

    /// Returns the init process of the container, or `None` if it does not run yet.
    ///
    /// # Errors
    /// If the cgroup cannot be read.
    pub fn init(&self) -> io::Result<Option<Process>> {
        self.scope.as_ref().map_or(Ok(None), |scope| container_init(&scope.group))
    }

    /// Returns every live process of the instance, except for the keeper and the current process.
    ///
    /// # Errors
    /// If not all processes of the machine could be read.
    pub fn members(&self) -> io::Result<Vec<Process>> {
        let scope = self.scope.as_ref().map(ContainerScope::selector);
        let target = ProcessSelector { keeper: self.keeper, tag: self.tag.as_bytes(), scope };
        let mut members = Vec::new();
        let unclear = Search::new()?.find(&target, &mut |stat| members.push(stat.process))?;
        unclear.map_or(Ok(members), |error| Err(error.into()))
    }
}

/// Returns the live processes in a jail, also if it is dying.
///
/// # Errors
/// If not all processes of the machine could be read.
pub fn jail_members(name: &str) -> io::Result<Vec<Process>> {
    let (reader, mut members) = (ProcessReader::open()?, Vec::new());
    for stat in ProcessTable::read()?.live() {
        if search::is_in_jail(&reader, *stat, name)? {
            members.push(stat.process);
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_start_time_is_another_process() {
        let (reader, me) = (ProcessReader::for_listing().unwrap(), Process::current());
        assert!(reader.is_alive(me));
        assert!(!reader.is_alive(Process { started: me.started + 1, ..me }));
        assert_eq!(reader.stat(i32::MAX), Ok(None));
        let mut seen = false;
        reader.for_each_process(&mut |stat| seen |= stat.process == me).unwrap();
        assert!(seen);
    }
}
