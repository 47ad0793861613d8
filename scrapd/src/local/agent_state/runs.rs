//! Facts about running grains in the agent's state: which grains run, since when, and whether they are healthy.
//!
//! The facts come from listings of all instances, from the results of starts and stops, and from health checks. A grain
//! can start or stop while a listing is in progress. So the state counts these changes, and a listing replaces only
//! facts that are older than its beginning.

use std::collections::BTreeSet;

use scrap_decide::node::{ActionLock, Pause, RunFacts, StopReason};
use scrap_host::os::clock;
use scrap_host::runtime::{Instance, InstanceState, Listing, RuntimeError, StopOutcome};
use scrap_schema::id::{Epoch, GrainId, OperationId};
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::AgentState;
use super::update::{CheckFailure, HealthCheckResult};

/// Where the output of a requested start begins in the log of a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogStart {
    epoch: Epoch,
    /// The operation that has requested the start.
    operation: Option<OperationId>,
    /// Offset in the log on this node.
    pub(crate) offset: u64,
}

impl AgentState {
    /// Returns whether a grain may have processes on this node.
    pub(crate) fn is_alive(&self, grain: GrainId) -> bool {
        self.facts.runs.get(&grain).is_some_and(|run| run.alive)
    }

    /// Returns all such grains.
    pub(crate) fn alive_grains(&self) -> impl Iterator<Item = GrainId> {
        self.facts.runs.iter().filter(|(_, run)| run.alive).map(|(grain, _)| *grain)
    }

    /// Changes the facts about the run of a grain, if there are any.
    pub(super) fn change_run(&mut self, grain: GrainId, change: impl FnOnce(&mut RunFacts)) {
        if let Some(run) = self.facts.runs.get_mut(&grain) {
            change(run);
        }
    }

    /// Records where the output of a start begins in the log, before each attempt. Further attempts for the same
    /// operation and automatic restarts belong to the start that was requested last.
    pub(crate) fn record_log_start(
        &mut self,
        grain: GrainId,
        epoch: Epoch,
        operation: Option<OperationId>,
        offset: u64,
    ) {
        let is_requested = |last: &LogStart| operation.is_some() && last.operation != operation;
        let last = self.log_starts.get(&grain).filter(|last| last.epoch == epoch);
        if last.is_none_or(is_requested) {
            self.log_starts.insert(grain, LogStart { epoch, operation, offset });
        }
    }

    /// Applies a listing of all instances. `as_of` is the value of `changes` when the listing began.
    pub(super) fn record_listing(&mut self, listing: &Listing, as_of: u64) {
        let now = clock::boot_time();
        self.record_unclear(&listing.unclear, now);
        for instance in &listing.instances {
            self.record_instance(instance, as_of, now);
        }
        self.record_ended(&listing.instances, as_of, now);
    }

    /// Records that the grain was started. `armed` states whether the instance has a deadline.
    pub(super) fn record_start(&mut self, grain: GrainId, epoch: Epoch, armed: bool) {
        self.record_change(grain);
        let starts = self.starts.entry(grain).or_default();
        *starts = starts.saturating_add(1);
        let earlier = self.facts.runs.get(&grain).cloned().unwrap_or_default();
        let since = clock::boot_time();
        let run = RunFacts {
            epoch,
            alive: true,
            up: true,
            up_since: Some(since),
            armed,
            since,
            start_index: self.start_indexes.get(&grain).copied(),
            unhealthy_restarts: earlier.unhealthy_restarts,
            restarted_services: earlier.restarted_services,
            ..RunFacts::default()
        };
        self.facts.runs.insert(grain, run);
    }

    /// Records the pause of an application. Its earlier health checks do not count any more.
    pub(super) fn record_pause(&mut self, grain: GrainId, pause: Pause) {
        self.record_change(grain);
        let starts = self.starts.entry(grain).or_default();
        *starts = starts.saturating_add(1);
        if let Some(run) = self.facts.runs.get_mut(&grain) {
            (run.ready, run.healthy, run.failing, run.health_error) = (None, None, 0, None);
            (run.pause, run.stopping, run.stopped) = (Some(pause), None, Some(clock::boot_time()));
        }
        self.watched.remove(&grain);
    }

    /// Records the end of a pause, with which the grace period of a start begins.
    pub(super) fn record_resume(&mut self, grain: GrainId) {
        self.record_change(grain);
        if let Some(run) = self.facts.runs.get_mut(&grain) {
            (run.pause, run.stopped, run.since) = (None, None, clock::boot_time());
            run.start_index = self.start_indexes.get(&grain).copied();
        }
    }

    /// Records the limits of a running grain. An earlier failure to set them does not matter any more.
    pub(super) fn record_limits(&mut self, grain: GrainId, limits: Option<Limits>) {
        self.facts.failed.remove(&ActionLock::Limits(grain));
        self.change_run(grain, |run| run.limits = limits);
        let memory = limits.map(|limits| limits.memory).filter(|memory| memory.0 > 0);
        if let (Some(memory), Some(measured)) = (memory, self.measured.get_mut(&grain)) {
            // The last measurement may be from before the change.
            measured.memory = measured.memory.min(memory);
        }
    }

    /// Records that the grain is verified to be stopped.
    pub(super) fn record_stop(&mut self, grain: GrainId, reason: StopReason, outcome: StopOutcome) {
        self.record_change(grain);
        self.node_restarts.stops.insert(grain, reason);
        let now = clock::boot_time();
        if let Some(run) = self.facts.runs.get_mut(&grain) {
            run.alive = false;
            run.up = false;
            run.ready = None;
            run.healthy = None;
            run.stopped = Some(now);
            run.killed = outcome == StopOutcome::Killed;
            run.unhealthy_restarts = match reason {
                StopReason::Unhealthy => run.unhealthy_restarts.saturating_add(1),
                StopReason::Unwanted
                | StopReason::NotOwner
                | StopReason::OldEpoch
                | StopReason::NoHead
                | StopReason::NoVolume
                | StopReason::LeaseEnds
                | StopReason::Moves
                | StopReason::Restarts
                | StopReason::Removed => {
                    run.restarted_services.clear();
                    0
                }
            };
        }
        // The next start has its own health checks and measurements.
        self.watched.remove(&grain);
        self.measured.remove(&grain);
    }

    /// Forgets a grain whose record was deleted, because it has left this node.
    pub(super) fn forget_run(&mut self, grain: GrainId) {
        // A listing that began earlier can still contain the record.
        self.record_change(grain);
        self.facts.runs.remove(&grain);
        self.facts.incomplete.remove(&grain);
        self.restarts.remove(&grain);
        self.stopped_services.remove(&grain);
        self.node_restarts.forget(grain);
        self.log_starts.remove(&grain);
        self.start_indexes.remove(&grain);
        self.measured.remove(&grain);
        self.watched.remove(&grain);
    }

    /// Records the result of a health check. Ignores checks of an earlier start.
    pub(super) fn record_health(&mut self, grain: GrainId, checked: HealthCheckResult) {
        let HealthCheckResult { start, generation, result, counts, at } = checked;
        let is_current = self.starts.get(&grain).copied().unwrap_or(0) == start;
        if let Some(run) = self.facts.runs.get_mut(&grain).filter(|run| is_current && run.alive) {
            run.healthy = Some(result.is_ok());
            if run.checked_generation.replace(generation) != Some(generation) {
                run.failing = 0;
            }
            match result {
                Ok(()) => {
                    (run.failing, run.unhealthy_restarts, run.health_error) = (0, 0, None);
                    run.restarted_services.clear();
                    if run.ready.is_none() {
                        run.ready = Some(at);
                        self.durations.end_start(grain, clock::boot_time());
                    }
                }
                Err(CheckFailure { why, service, is_service_unknown }) => {
                    // After a failure that does not count, all necessary failures have to follow again.
                    run.failing = if counts { run.failing.saturating_add(1) } else { 0 };
                    (run.health_error, run.failed_service) = (Some(why), service);
                    run.is_service_unknown = is_service_unknown;
                }
            }
        }
    }

    /// Records that a service was restarted because of failed health checks. New failures have to follow before
    /// anything else is restarted.
    pub(super) fn record_service_restart(&mut self, grain: GrainId, service: String) {
        if let Some(run) = self.facts.runs.get_mut(&grain).filter(|run| run.alive) {
            run.restarted_services.insert(service, clock::boot_time());
            run.failing = 0;
        }
    }

    /// Records that a start or stop of the grain has ended or failed.
    pub(super) fn record_change(&mut self, grain: GrainId) {
        self.changes = self.changes.saturating_add(1);
        self.changed.insert(grain, self.changes);
    }

    /// Records the grains whose state a listing could not determine. Their known facts stay. A grain without known
    /// facts counts as alive, because it may have processes.
    fn record_unclear(&mut self, errors: &[RuntimeError], now: BootTime) {
        for error in errors {
            self.facts.runs.entry(error.grain).or_insert(RunFacts {
                epoch: Epoch(0),
                alive: true,
                up: false,
                since: now,
                ..RunFacts::default()
            });
        }
        let reason = |error: &RuntimeError| (error.grain, crate::logging::chain(error));
        self.unclear = errors.iter().map(reason).collect();
    }

    /// Records the state of a listed instance.
    fn record_instance(&mut self, instance: &Instance, as_of: u64, now: BootTime) {
        self.restarts.insert(instance.grain, (instance.restarts, instance.last_exit.clone()));
        // The listing can be wrong during a start: a program that fails when it starts seems to run for a moment.
        if self.has_changed_since(instance.grain, as_of) {
            return;
        }
        let alive = match instance.state {
            InstanceState::Running | InstanceState::BackingOff | InstanceState::Stopping => true,
            InstanceState::Stopped => false,
        };
        let was_alive = self.facts.runs.get(&instance.grain).is_none_or(|run| run.alive);
        if was_alive && !alive && instance.deadline.is_some_and(|deadline| deadline <= now) {
            self.node_restarts.stops.insert(instance.grain, StopReason::LeaseEnds);
        }
        let run = self.facts.runs.entry(instance.grain).or_insert_with(|| RunFacts {
            alive,
            since: now,
            start_index: Some(0),
            stopped: (!alive).then_some(now),
            ..RunFacts::default()
        });
        if run.alive && !alive {
            run.stopped = Some(now);
            run.ready = None;
            run.healthy = None;
        }
        if !run.alive {
            run.limits = None;
        }
        run.alive = alive;
        run.unstable = instance.unstable;
        run.epoch = instance.epoch;
        run.armed = instance.deadline.is_some();
        record_program(run, instance, now);
    }

    /// Records that the grains without a listed instance do not run. Their facts stay, because the time of the stop is
    /// still needed.
    fn record_ended(&mut self, instances: &[Instance], as_of: u64, now: BootTime) {
        let mut listed: BTreeSet<GrainId> =
            instances.iter().map(|instance| instance.grain).collect();
        listed.extend(self.unclear.keys());
        let mut ended: Vec<GrainId> = self.alive_grains().collect();
        ended.retain(|grain| !listed.contains(grain) && !self.has_changed_since(*grain, as_of));
        for grain in ended {
            if let Some(run) = self.facts.runs.get_mut(&grain) {
                run.alive = false;
                run.up = false;
                run.stopped = Some(now);
            }
        }
    }

    /// Returns whether the facts about a grain are newer than a listing that began at `as_of`: a start or stop of the
    /// grain is in progress, or has ended since then.
    fn has_changed_since(&self, grain: GrainId, as_of: u64) -> bool {
        let has_changed = self.changed.get(&grain).is_some_and(|change| *change > as_of);
        has_changed || self.facts.busy.contains(&ActionLock::Run(grain))
    }
}

/// Records whether the program of a listed instance runs, and since when. If it has ended since the last listing, it
/// has to answer again, even if it already runs again.
fn record_program(run: &mut RunFacts, instance: &Instance, now: BootTime) {
    let has_ended = instance.state == InstanceState::BackingOff;
    let exits = instance.restarts.saturating_add(u32::from(has_ended));
    run.up = instance.state == InstanceState::Running;
    if !run.up || run.exits != exits {
        (run.up_since, run.ready) = (None, None);
    }
    if run.up {
        run.up_since.get_or_insert(now);
    }
    run.uptime = run.up_since.map_or(Span::ZERO, |since| now.since(since));
    (run.exits, run.oom_kills) = (exits, instance.oom_kills);
    run.last_exit.clone_from(&instance.last_exit);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The owner makes a new attempt for a start that was requested later.
    #[test]
    fn run_contains_the_log_index_of_its_start() {
        let (grain, epoch, deadline) = (GrainId(7), Epoch(1), None);
        let (state, restarts, unstable, last_exit) = (InstanceState::BackingOff, 3, true, None);
        let found =
            Instance { grain, epoch, state, restarts, oom_kills: 0, unstable, last_exit, deadline };
        let mut agent = AgentState::default();
        agent.record_listing(&Listing { instances: vec![found], unclear: Vec::new() }, 0);
        assert_eq!(agent.facts.runs[&grain].start_index, Some(0), "an earlier daemon started it");
        agent.start_indexes.insert(grain, 9);
        agent.record_start(grain, epoch, false);
        assert_eq!(agent.facts.runs[&grain].start_index, Some(9));
    }
}
