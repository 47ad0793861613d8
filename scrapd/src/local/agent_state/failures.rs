//! Failures of actions in the agent's state: when the next attempt is made, and what makes the agent forget a failure.

use scrap_decide::node::{ActionFailure, ActionLock};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_host::os::clock;
use scrap_schema::id::{Epoch, OperationId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::AgentState;

/// First pause after a failure. It doubles with each consecutive failure.
pub(super) const RETRY_FIRST: Span = Span::from_ms(250);
/// Longest pause after a failure.
const RETRY_MAX: Span = Span::from_secs(30);

/// The parts of a grain's specification whose change can make a failed action succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SpecVersion {
    epoch: Epoch,
    generation: u64,
    operation: Option<OperationId>,
    /// The trash changes this, but not the spec.
    should_run: bool,
}

impl SpecVersion {
    /// Returns the version on which the actions under a lock depend, if there is one.
    fn of(lock: ActionLock, cluster: &Cluster) -> Option<Self> {
        let grain = match lock {
            ActionLock::Run(id)
            | ActionLock::Limits(id)
            | ActionLock::Dataset(id)
            | ActionLock::Snapshots(id)
            | ActionLock::Pruning(id)
            | ActionLock::Metadata(id) => cluster.grains.get(&id)?,
            ActionLock::Copy(..)
            | ActionLock::Report(_)
            | ActionLock::Lease
            | ActionLock::Service(_)
            | ActionLock::Images(_)
            | ActionLock::Template(_) => return None,
        };
        let Grain { epoch, generation, operation, .. } = *grain;
        Some(Self { epoch, generation, operation, should_run: grain.should_run() })
    }
}

impl AgentState {
    /// Forgets earlier failures of a lock. `delivers` is false for queries of copies: a successful query must not reset
    /// the growing pause between failed streams to the same copy.
    pub fn record_success(&mut self, lock: ActionLock, delivers: bool) {
        if delivers {
            self.facts.failed.remove(&lock);
        }
    }

    /// Records a failure and the time of the next attempt.
    pub fn record_failure(&mut self, lock: ActionLock, why: String, now: BootTime) {
        let attempts = self.facts.failed.get(&lock).map_or(0, |failure| failure.attempts);
        // Without an extension of their deadlines, grains are killed. So the pause between these attempts does not
        // grow.
        let doublings = if lock == ActionLock::Lease { 0 } else { attempts.min(10) };
        let pause = RETRY_FIRST.ms().saturating_mul(1 << doublings).min(RETRY_MAX.ms());
        let failure = ActionFailure {
            attempts: attempts.saturating_add(1),
            retry_at: now + Span::from_ms(pause),
            why,
        };
        self.facts.failed.insert(lock, failure);
        match lock {
            // Wrong information about the copy can be the reason for the failure.
            ActionLock::Copy(grain, node) => {
                self.facts.copies.entry((grain, node)).or_default().record_failure(clock::wall());
            }
            // A listing that began before the failure can be outdated.
            ActionLock::Run(grain) => self.record_change(grain),
            // The grain may have written since the last measurement.
            ActionLock::Dataset(grain) => {
                if let Some(data) = self.facts.data.get_mut(&grain) {
                    data.dirty = None;
                }
            }
            // Some of the limits may have changed.
            ActionLock::Limits(grain) => self.change_run(grain, |run| run.limits = None),
            ActionLock::Snapshots(_)
            | ActionLock::Pruning(_)
            | ActionLock::Metadata(_)
            | ActionLock::Report(_)
            | ActionLock::Lease
            | ActionLock::Service(_)
            | ActionLock::Images(_)
            | ActionLock::Template(_) => {}
        }
    }

    /// Ends the pauses of the actions on datasets, which can have waited for a removed one. For example, the children
    /// of a released volume return only after their parent.
    pub(super) fn retry_after_removal(&mut self) {
        for (lock, failure) in &mut self.facts.failed {
            if matches!(lock, ActionLock::Dataset(_)) {
                failure.retry_at = BootTime::default();
            }
        }
    }

    /// Records the spec of a grain for which an action is attempted.
    pub(crate) fn record_attempt(&mut self, lock: ActionLock, cluster: &Cluster) {
        if let Some(version) = SpecVersion::of(lock, cluster) {
            self.tried.insert(lock, version);
        }
    }

    /// Forgets failures if the spec, the epoch or the operation of the grain has changed since, so that the next
    /// attempt does not wait.
    pub(crate) fn forget_old_failures(&mut self, cluster: &Cluster) {
        let tried = &self.tried;
        self.facts.failed.retain(|lock, _| {
            SpecVersion::of(*lock, cluster).is_none_or(|version| tried.get(lock) == Some(&version))
        });
    }
}
