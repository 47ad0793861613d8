//! Finds the processes that belong to a cluster under test, and kills exactly these. A process belongs to a folder if
//! its working directory or an environment variable is a path in the folder, or if it is a keeper or a guard whose
//! files are there. Never relies on the name of a program alone.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{fs, io};

use rustix::process::{Pid, Signal};
use scrap_host::os::sys::process as system;

/// A process. Another process that gets the same pid later is not equal to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessIdentity {
    /// Process id.
    pub pid: i32,
    /// Start time since the boot.
    pub started: u64,
}

impl ProcessIdentity {
    /// Returns the process that has this pid, or `None` if it has ended.
    #[must_use]
    pub fn of(pid: i32) -> Option<Self> {
        let status = system::status(pid.try_into().ok()?).ok()?;
        (!status.has_ended).then_some(Self { pid, started: status.started })
    }

    /// Returns whether it has not ended.
    #[must_use]
    pub fn is_alive(self) -> bool {
        Self::of(self.pid) == Some(self)
    }

    /// Sends a signal. Does nothing if the process has ended.
    pub fn signal(self, signal: Signal) {
        if let Some(pid) = Pid::from_raw(self.pid)
            && self.is_alive()
        {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// Returns a variable of the environment with which it was started.
    #[must_use]
    pub fn env_variable(self, name: &str) -> Option<String> {
        let environment = system::environment(self.pid.unsigned_abs()).ok()?;
        environment.split(|byte| *byte == 0).find_map(|variable| {
            let variable = String::from_utf8_lossy(variable);
            variable.strip_prefix(name)?.strip_prefix('=').map(str::to_owned)
        })
    }

    /// Returns the file name of its program.
    #[must_use]
    pub fn program(self) -> Option<String> {
        let program = system::program(self.pid.unsigned_abs()).ok()?;
        Some(program.file_name()?.to_string_lossy().into_owned())
    }

    /// Returns the number of bytes that it has caused to be written to disk.
    ///
    /// # Errors
    /// The kernel does not report the number.
    pub fn bytes_written(self) -> anyhow::Result<u64> {
        let path = format!("/proc/{}/io", self.pid);
        let text = fs::read_to_string(&path)?;
        let bytes = text.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
        bytes.ok_or_else(|| anyhow::anyhow!("`{path}` has no `write_bytes`"))
    }

    /// Returns whether its working directory, its environment or its arguments contain a path in this folder.
    fn belongs_to(self, folder: &Path) -> bool {
        let pid = self.pid.unsigned_abs();
        let inside = system::working_directory(pid).is_ok_and(|cwd| cwd.starts_with(folder));
        inside
            || system::environment(pid).is_ok_and(|bytes| has_path_in(&bytes, folder))
            || is_guard_of(self, folder)
    }
}

/// Returns whether the value of a variable is a path in this folder.
fn has_path_in(environment: &[u8], folder: &Path) -> bool {
    environment.split(|byte| *byte == 0).any(|variable| {
        let value = variable.iter().position(|byte| *byte == b'=').map(|at| at + 1);
        let value = value.and_then(|at| variable.get(at..)).unwrap_or_default();
        Path::new(String::from_utf8_lossy(value).as_ref()).starts_with(folder)
    })
}

fn all_processes() -> Vec<ProcessIdentity> {
    let pids = system::all_pids().unwrap_or_else(|error| panic!("cannot list processes: {error}"));
    pids.into_iter().filter_map(|pid| ProcessIdentity::of(pid.try_into().ok()?)).collect()
}

/// Returns all running processes that belong to a folder, except the calling one.
#[must_use]
pub fn of_folder(folder: &Path) -> Vec<ProcessIdentity> {
    let me = i32::try_from(std::process::id()).unwrap_or_default();
    let mut found: Vec<ProcessIdentity> = all_processes()
        .into_iter()
        .filter(|process| process.pid != me && process.belongs_to(folder))
        .collect();
    found.extend(keepers(folder));
    found.sort_unstable();
    found.dedup();
    found
}

/// Returns the running keepers whose record, `keeper.json`, is at most four levels below the folder.
fn keepers(folder: &Path) -> Vec<ProcessIdentity> {
    let mut records = Vec::new();
    find_keeper_records(folder, 4, &mut records);
    let read = |path: &PathBuf| -> Option<ProcessIdentity> {
        let record: serde_json::Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        let keeper = record.get("keeper")?;
        let pid = i32::try_from(keeper.get("pid")?.as_i64()?).ok()?;
        Some(ProcessIdentity { pid, started: keeper.get("started")?.as_u64()? })
    };
    records.iter().filter_map(read).filter(|keeper| keeper.is_alive()).collect()
}

/// Adds the paths of all files `keeper.json` that are at most `depth` levels below a folder.
fn find_keeper_records(folder: &Path, depth: u32, records: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name() == "keeper.json" {
            records.push(path);
        } else if depth > 0 && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            find_keeper_records(&path, depth - 1, records);
        }
    }
}

/// Returns whether a process is a guard whose first argument is a path in this folder.
fn is_guard_of(process: ProcessIdentity, folder: &Path) -> bool {
    let line = system::arguments(process.pid.unsigned_abs()).unwrap_or_default();
    let shared_state = line.split(|byte| *byte == 0).nth(1).unwrap_or_default();
    process.program().as_deref() == Some("scrap-guard")
        && Path::new(String::from_utf8_lossy(shared_state).as_ref()).starts_with(folder)
}

/// Kills all processes that belong to a folder and waits until they have ended.
///
/// # Errors
/// A process is still running after ten seconds.
pub fn kill_all(folder: &Path) -> io::Result<()> {
    let limit = Instant::now() + Duration::from_secs(10);
    loop {
        let left = of_folder(folder);
        if left.is_empty() {
            return Ok(());
        }
        if Instant::now() > limit {
            return Err(io::Error::other(format!("{left:?} cannot be killed")));
        }
        for process in left {
            process.signal(Signal::KILL);
        }
        sleep(Duration::from_millis(5));
    }
}
