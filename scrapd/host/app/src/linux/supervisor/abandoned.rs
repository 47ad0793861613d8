//! Ends the program of a client whose connection has closed. If the program still runs, the client was killed.
//!
//! crun outlives such a client, and may not have started the program yet. The client therefore creates an empty pid file
//! before it runs crun, and the supervisor waits until crun has filled it.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::{Signal, getpgid, kill_process, kill_process_group};

use crate::linux::commands::exec_file;
use crate::linux::read_pid;

/// If the pid file is still empty after this time, crun has failed.
const START_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Abandoned {
    client: u32,
    /// The service that stays down meanwhile.
    pub(super) in_place_of: Option<String>,
    since: Instant,
}

/// Returns when to read the pid files again.
pub(super) fn next_poll() -> Instant {
    Instant::now() + Duration::from_millis(10)
}

impl Abandoned {
    pub(super) fn new(client: u32, in_place_of: Option<String>) -> Self {
        Self { client, in_place_of, since: Instant::now() }
    }

    /// Kills the program and removes its files. Returns `false` if crun has yet to start it.
    pub(super) fn try_kill(&self) -> bool {
        let pid_file = exec_file(self.client, "pid");
        match read_pid(&pid_file) {
            // It is the first process of its container.
            Some(pid) if self.in_place_of.is_some() => _ = kill_process(pid, Signal::KILL),
            // crun has put it into a process group of its own.
            Some(pid) => {
                let group = getpgid(Some(pid)).ok().filter(|group| !group.is_init());
                let _has_ended = group.map(|group| kill_process_group(group, Signal::KILL));
            }
            None if pid_file.exists() && self.since.elapsed() < START_LIMIT => return false,
            None => (),
        }
        for file in [pid_file, exec_file(self.client, "json")] {
            let _ = fs::remove_file(file);
        }
        true
    }
}
