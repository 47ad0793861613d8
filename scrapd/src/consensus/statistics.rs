//! Counts elections, commits, fences and failovers for the metrics. Nothing here is stored or replicated.
//!
//! **Invariant:** the counters begin with each start of the daemon. Entries that it applies again during its start are
//! not counted.
//!
//! **Never:** influence a decision.

use std::collections::BTreeMap;

use scrap_decide::state::cluster::Cluster;
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::time::Timestamp;

/// Upper limits of the buckets for the duration of a commit, in milliseconds.
const COMMIT_BUCKETS: &[u64] = &[5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000];
/// Upper limits of the buckets for the duration of a failover, in milliseconds.
const FAILOVER_BUCKETS: &[u64] =
    &[5_000, 15_000, 30_000, 60_000, 120_000, 240_000, 600_000, 3_600_000];

/// The counters of one daemon.
#[derive(Debug, Clone)]
pub(crate) struct Statistics {
    /// Number of leaders that this node has seen, including the first one.
    pub(crate) leader_changes: u64,
    /// Time that this node took as the leader to commit and apply an entry.
    pub(crate) commits: Histogram,
    /// Number of failovers in the cluster.
    pub(crate) failovers: u64,
    /// Time from the last contact with the failed owner until a grain answered again.
    pub(crate) failover_durations: Histogram,
    /// How often each method has established that a node is stopped.
    pub(crate) fences: BTreeMap<(NodeId, &'static str), u64>,
    /// Grains that have failed over and do not answer yet, and since when they are down.
    down_since: BTreeMap<GrainId, Timestamp>,
}

impl Default for Statistics {
    fn default() -> Self {
        Self {
            leader_changes: 0,
            commits: Histogram::new(COMMIT_BUCKETS),
            failovers: 0,
            failover_durations: Histogram::new(FAILOVER_BUCKETS),
            fences: BTreeMap::new(),
            down_since: BTreeMap::new(),
        }
    }
}

impl Statistics {
    /// Counts a log entry that has changed the replicated state. `down_since` returns the start of a grain's outage in
    /// the new state.
    pub(crate) fn record_entry(
        &mut self,
        command: &Command,
        down_since: impl Fn(GrainId) -> Option<Timestamp>,
    ) {
        let mut fence = |node, method| *self.fences.entry((node, method)).or_default() += 1;
        match command {
            Command::FenceNode { node, .. } => fence(*node, "countdown"),
            Command::ConfirmNodeStopped { node, .. } => fence(*node, "guard"),
            Command::ConfirmNodeOff { node, by, .. } => {
                fence(*node, if by.is_person() { "operator" } else { "power" });
            }
            Command::AssignGrain { grain, cause: AssignCause::Failover { .. }, .. } => {
                self.failovers += 1;
                if let Some(since) = down_since(*grain) {
                    self.down_since.entry(*grain).or_insert(since);
                }
            }
            Command::GrainStarted { grain, at, .. } => {
                if let Some(since) = self.down_since.remove(grain) {
                    self.failover_durations.record(at.since(since).ms());
                }
            }
            _ => (),
        }
        self.down_since.retain(|grain, _| down_since(*grain).is_some());
    }
}

/// Returns the last contact with the failed owner of a grain that should run and has not answered since its failover.
pub(crate) fn down_since(cluster: &Cluster, grain: GrainId) -> Option<Timestamp> {
    let grain = cluster.grains.get(&grain).filter(|it| it.should_run() && it.started.is_none())?;
    let failover = grain.last_failover.as_ref().filter(|it| it.epoch == grain.epoch)?;
    let owner = cluster.nodes.get(&failover.from);
    Some(owner.and_then(|owner| owner.liveness.last_contact()).unwrap_or(failover.at))
}

/// The distribution of durations.
#[derive(Debug, Clone)]
pub(crate) struct Histogram {
    /// Upper limits in milliseconds, each with the number of durations up to it.
    pub(crate) buckets: Vec<(u64, u64)>,
    /// Number of all durations.
    pub(crate) count: u64,
    /// Their sum in milliseconds.
    pub(crate) sum_ms: u64,
}

impl Histogram {
    pub(crate) fn new(limits_ms: &[u64]) -> Self {
        Self { buckets: limits_ms.iter().map(|limit| (*limit, 0)).collect(), count: 0, sum_ms: 0 }
    }

    pub(crate) fn record(&mut self, ms: u64) {
        for (_, count) in self.buckets.iter_mut().filter(|(limit, _)| ms <= *limit) {
            *count += 1;
        }
        self.count += 1;
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::{BootId, Epoch};

    use super::*;

    #[test]
    fn failover_lasts_until_the_first_start_unless_the_grain_is_stopped() {
        let (grain, epoch, node) = (GrainId(1), Epoch(2), NodeId(3));
        let started = |at| Command::GrainStarted { grain, epoch, at: Timestamp(at), seen: None };
        let down = Some(Timestamp(1_000));
        for (meanwhile, expected) in [(down, (1, 21_000)), (None, (0, 0))] {
            let cause = AssignCause::Failover { loss: None };
            let mut counted = Statistics::default();
            for (command, down_since) in [
                (Command::FenceNode { node, boot: BootId(1) }, None),
                (Command::AssignGrain { grain, epoch, to: NodeId(2), base: None, cause }, down),
                (Command::UndrainNode { node }, meanwhile),
                (started(22_000), None),
                (started(90_000), None),
            ] {
                counted.record_entry(&command, |_| down_since);
            }
            assert_eq!((counted.failovers, counted.fences), (1, [((node, "countdown"), 1)].into()));
            let durations = counted.failover_durations;
            assert_eq!((durations.count, durations.sum_ms), expected);
        }
    }
}
