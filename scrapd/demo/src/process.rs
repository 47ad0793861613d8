//! Processes of a demo. They are identified by their start time and their command line. Signals are sent only through a
//! handle that was opened before this check, so that they do not reach another process with the same pid.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal};
use scrap_host::os::sys::process as system;
use serde::{Deserialize, Serialize};

/// A process at the time of its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProcessRecord {
    /// Its pid, which another process can have later.
    pub(super) pid: u32,
    /// Its start time since the boot. No other process has the same pid and start time.
    start: u64,
}

/// A running process. Signals through its handle do not reach another process, even if the pid is reused.
#[derive(Debug)]
pub(super) struct RunningProcess {
    pub(super) pid: u32,
    number: Pid,
    handle: OwnedFd,
}

impl ProcessRecord {
    /// Returns the record of a running process.
    pub(super) fn of(pid: u32) -> anyhow::Result<Self> {
        let start = start_time(pid).with_context(|| format!("process {pid} has already exited"))?;
        Ok(Self { pid, start })
    }

    pub(super) fn write(&self, path: &Path) -> anyhow::Result<()> {
        std::fs::write(path, serde_json::to_string(self)?)
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    /// Returns the process that a file records, if it still runs and its command line contains `mark`.
    pub(super) fn find(path: &Path, mark: &Path) -> anyhow::Result<Option<RunningProcess>> {
        let Some(record) = crate::paths::read_json::<Self>(path)? else { return Ok(None) };
        let Some(process) = RunningProcess::open(record.pid) else { return Ok(None) };
        let is_recorded_process = start_time(record.pid) == Some(record.start)
            && contains(&arguments(record.pid), mark.as_os_str().as_encoded_bytes());
        Ok(is_recorded_process.then_some(process))
    }
}

impl RunningProcess {
    /// Opens a process, if it exists and has not ended.
    fn open(pid: u32) -> Option<Self> {
        let number = Pid::from_raw(i32::try_from(pid).ok()?)?;
        let handle = system::watch(number).ok()?;
        let process = Self { pid, number, handle };
        (!process.has_ended()).then_some(process)
    }

    /// Sends a signal. Succeeds if the process has ended in the meantime.
    pub(super) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        match system::signal_watched(&self.handle, self.number, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(errno) => Err(io::Error::from(errno))
                .with_context(|| format!("cannot send a signal to process {}", self.pid)),
        }
    }

    fn has_ended(&self) -> bool {
        ended_within(&self.handle, Duration::ZERO)
    }

    /// Waits until the process has ended. Returns `false` if it still runs after the limit.
    pub(super) async fn wait(self, limit: Duration) -> anyhow::Result<bool> {
        Ok(tokio::task::spawn_blocking(move || ended_within(&self.handle, limit)).await?)
    }
}

/// Returns whether a process ends within a time. Its handle becomes readable at that moment.
fn ended_within(handle: &OwnedFd, limit: Duration) -> bool {
    let limit = Timespec::try_from(limit).ok();
    let mut watched = [PollFd::new(handle, PollFlags::IN)];
    matches!(poll(&mut watched, limit.as_ref()), Ok(ready) if ready > 0)
}

fn arguments(pid: u32) -> Vec<u8> {
    // A process that has ended, or belongs to another user, counts as one without data.
    system::arguments(pid).unwrap_or_default()
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    !part.is_empty() && text.windows(part.len()).any(|window| window == part)
}

fn start_time(pid: u32) -> Option<u64> {
    Some(system::status(pid).ok()?.started)
}

/// Returns the first word of a command line.
pub(super) fn name(pid: u32) -> Option<String> {
    let line = arguments(pid);
    let program = line.split(|byte| *byte == 0).next().filter(|program| !program.is_empty())?;
    Some(String::from_utf8_lossy(program).into_owned())
}

/// The record that a keeper writes about itself.
#[derive(Deserialize)]
struct KeeperRecord {
    keeper: KeeperProcess,
}

#[derive(Deserialize)]
struct KeeperProcess {
    pid: u32,
    started: u64,
}

/// Returns the keepers that have a record in the run directory of a node and still run.
fn recorded_keepers(run_dir: &Path) -> impl Iterator<Item = u32> {
    let folders = std::fs::read_dir(run_dir).into_iter().flatten().flatten();
    let records =
        folders.filter_map(|folder| std::fs::read(folder.path().join("keeper.json")).ok());
    let keepers = records.filter_map(|bytes| serde_json::from_slice::<KeeperRecord>(&bytes).ok());
    keepers
        .map(|record| record.keeper)
        .filter_map(|keeper| (start_time(keeper.pid) == Some(keeper.started)).then_some(keeper.pid))
}

/// Returns whether a process is the guard of a node: its first argument is a file in the run directory of the node.
fn is_guard(pid: u32, run_dir: &Path) -> bool {
    let line = arguments(pid);
    let mut words = line.split(|byte| *byte == 0).map(|word| Path::new(OsStr::from_bytes(word)));
    let program = words.next().is_some_and(|program| program.ends_with("scrap-guard"));
    program && words.next().is_some_and(|board| board.parent() == Some(run_dir))
}

/// Returns the keepers, the guard and the grains of a node, and all processes that these have started. A grain has
/// `SCRAP_INSTANCE` and a path in one of the directories in its environment. A keeper has a record or is the parent of
/// such a grain.
pub(super) fn grains(data_dir: &Path, run_dir: &Path) -> anyhow::Result<Vec<RunningProcess>> {
    let me = std::process::id();
    let below =
        [data_dir, run_dir].map(|folder| [folder.as_os_str().as_encoded_bytes(), b"/"].concat());
    let is_grain = |pid: &u32| {
        let environment = system::environment(*pid).unwrap_or_default();
        contains(&environment, b"SCRAP_INSTANCE=")
            && below.iter().any(|folder| contains(&environment, folder))
    };
    let everybody = system::all_pids().context("cannot list the processes")?;
    let mut found: BTreeSet<u32> = everybody.iter().copied().filter(is_grain).collect();
    let parents: Vec<u32> = found.iter().filter_map(|pid| parent(*pid)).collect();
    found.extend(
        parents.into_iter().filter(|pid| {
            name(*pid).is_some_and(|name| Path::new(&name).ends_with("scrap-keeper"))
        }),
    );
    found.extend(recorded_keepers(run_dir));
    found.extend(everybody.iter().copied().filter(|pid| is_guard(*pid, run_dir)));
    // A grain may have cleared the environment of its children.
    loop {
        let before = found.len();
        let children = everybody
            .iter()
            .filter(|pid| parent(**pid).is_some_and(|parent| found.contains(&parent)));
        let children: Vec<u32> = children.copied().collect();
        found.extend(children);
        if found.len() == before {
            break;
        }
    }
    found.remove(&me);
    Ok(found.into_iter().filter_map(RunningProcess::open).collect())
}

fn parent(pid: u32) -> Option<u32> {
    Some(system::status(pid).ok()?.parent)
}

#[cfg(test)]
mod tests;
