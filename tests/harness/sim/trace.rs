//! Counts the events of a run and hashes them. Equal runs have equal hashes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use scrap_decide::apply::Applied;
use scrap_decide::node::HostAction;
use scrap_decide::state::cluster::Outcome;
use scrap_schema::command::{AssignCause, Command};

/// Record of a run.
#[derive(Debug, Default)]
pub struct SimTrace {
    hasher: blake3::Hasher,
    /// Hash of the time, kind and lock of each action. Their descriptions would take an eighth of a run.
    actions: DefaultHasher,
    /// Description of every action and entry, if requested.
    pub lines: Option<Vec<String>>,
    /// Counters of the run so far.
    pub tally: Tally,
}

/// Counters of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// Simulated time in milliseconds.
    pub ms: u64,
    /// Committed entries.
    pub entries: u64,
    /// Grains that were assigned to a copy because their owner was gone.
    pub failovers: u64,
    /// Those among them that reported no loss of an acknowledged write.
    pub lossless_failovers: u64,
    /// Migrations that were assigned to their target.
    pub migrations: u64,
    /// Orphans that were reported.
    pub orphans: u64,
    /// Nodes that were fenced by their countdown.
    pub fences: u64,
    /// Commands of the script, counted by their first word.
    pub faults: BTreeMap<String, u64>,
}

impl Tally {
    /// Adds the counters of another run.
    pub fn add(&mut self, other: &Self) {
        self.ms += other.ms;
        self.entries += other.entries;
        self.failovers += other.failovers;
        self.lossless_failovers += other.lossless_failovers;
        self.migrations += other.migrations;
        self.orphans += other.orphans;
        self.fences += other.fences;
        for (fault, count) in &other.faults {
            *self.faults.entry(fault.clone()).or_default() += count;
        }
    }
}

impl SimTrace {
    /// Records an event and its time.
    pub fn note(&mut self, now: u64, event: std::fmt::Arguments<'_>) {
        let line = format!("{now} {event}");
        self.hasher.update(line.as_bytes()).update(b"\n");
        if let Some(lines) = &mut self.lines {
            lines.push(line);
        }
    }

    /// Records that a machine begins an action.
    pub(super) fn action(&mut self, now: u64, at: usize, action: &HostAction) {
        (now, at, std::mem::discriminant(action), action.lock()).hash(&mut self.actions);
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{now} {at} {action} {action:?}"));
        }
    }

    /// Records a committed entry.
    pub(super) fn entry(&mut self, now: u64, command: &Command, applied: &Applied) {
        let mut entry = format!("{now} ").into_bytes();
        // Commands can always be serialized.
        let _ = serde_json::to_writer(&mut entry, command);
        self.hasher.update(&entry);
        self.note(now, format_args!("committed: {command}: {:?}", applied.outcome));
        self.tally.entries += 1;
        if applied.outcome.is_err() || applied.outcome == Ok(Outcome::Unchanged) {
            return;
        }
        let tally = &mut self.tally;
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands are not counted")]
        match command {
            Command::AssignGrain { cause: AssignCause::Failover { .. }, .. } => {
                tally.failovers += 1;
            }
            Command::AssignGrain { cause: AssignCause::Migrate { .. }, .. } => {
                tally.migrations += 1
            }
            Command::OrphanCreated { .. } => tally.orphans += 1,
            Command::FenceNode { .. } => tally.fences += 1,
            _ => (),
        }
    }

    /// Returns the hash as text.
    #[must_use]
    pub fn hash(&self) -> String {
        self.hasher
            .clone()
            .update(&self.actions.finish().to_le_bytes())
            .finalize()
            .to_hex()
            .to_string()
    }
}
