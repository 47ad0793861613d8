//! Test helpers of the in-memory runtime: make a grain crash, write or resist, and read what it was started with.

use std::path::PathBuf;

use scrap_host_os::clock;
use scrap_schema::id::GrainId;

use super::{MemRuntime, lock};
use crate::{InstanceState, LogMark};

/// Bytes of log kept per grain.
const LOG_KEPT: usize = 4 << 20;

impl MemRuntime {
    /// Returns the runtime with the path of `scrap-keeper`, which copies files. Their paths are those of the host.
    #[must_use]
    pub fn with_keeper(self, keeper: PathBuf) -> Self {
        Self { keeper, ..self }
    }

    /// The program exits by itself and waits for its restart. Does nothing if it is not running.
    pub fn crash(&self, grain: GrainId, exit: &str) {
        self.change(grain, |row| {
            if row.is_live() {
                row.instance.state = InstanceState::BackingOff;
                row.instance.last_exit = Some(exit.to_owned());
            }
        });
    }

    /// Ends the restart delay after a crash.
    pub fn end_restart_delay(&self, grain: GrainId) {
        self.change(grain, |row| {
            if row.instance.state == InstanceState::BackingOff {
                row.instance.state = InstanceState::Running;
                row.instance.restarts += 1;
            }
        });
    }

    /// Sets whether the processes of this grain survive every kill.
    pub fn set_unkillable(&self, grain: GrainId, unkillable: bool) {
        self.change(grain, |row| row.unkillable = unkillable);
    }

    /// Appends text to the log of the grain.
    pub fn write_log(&self, grain: GrainId, text: &str) {
        self.change(grain, |row| {
            let from = row.dropped + row.log.len() as u64;
            row.marks.push(LogMark { from, at: clock::wall(), epoch: row.instance.epoch });
            row.log.extend_from_slice(text.as_bytes());
            let over = row.log.len().saturating_sub(LOG_KEPT);
            row.log.drain(..over);
            row.dropped += over as u64;
        });
    }

    /// Returns true if the grain is running and frozen.
    #[must_use]
    pub fn is_frozen(&self, grain: GrainId) -> bool {
        lock(&self.rows).get(&grain).is_some_and(|row| row.is_live() && row.frozen)
    }
}
