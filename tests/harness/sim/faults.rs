//! Simulates faults of machines and of the network, and the health checks of grains.

use scrap_decide::node::{HostAction, Pause, RunFacts};
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, GrainId};
use scrap_schema::unit::Span;

use super::Sim;
use super::guard::{Pauses, SimSharedState};
use super::machine::{FailingService, SimClock, SimMachine};

/// Interval of the health checks.
const CHECK_EVERY_MS: u64 = 1_000;

impl Sim {
    /// Ends the instance of a grain.
    pub(super) fn end_instance(&mut self, at: usize, grain: GrainId) {
        let now = self.machines[at].clock.read(self.now);
        let machine = &mut self.machines[at];
        machine.instances.remove(&grain);
        if let Some(run) = machine.runs.get_mut(&grain) {
            run.alive = false;
            run.up = false;
            run.stopped.get_or_insert(now);
        }
        machine.changed = true;
    }

    /// Updates the health of all running grains of a machine.
    pub(super) fn check_health(&mut self, at: usize) {
        let wall = self.machines[at].now(self.now).wall;
        let machine = &mut self.machines[at];
        if !machine.is_running() {
            return;
        }
        let now = self.now;
        let boot = machine.clock.read(now);
        for (grain, run) in
            machine.runs.iter_mut().filter(|(_, run)| run.alive && run.pause.is_none())
        {
            let is_broken = machine.instances.get(grain).is_some_and(|it| it.version.is_broken);
            let failing_health = machine.failing_health.get(grain).or(is_broken.then_some(&now));
            let on_trial =
                machine.cluster.grains.get(grain).is_some_and(|it| it.app.present.on_trial);
            if failing_health.is_some() && now.is_multiple_of(CHECK_EVERY_MS) {
                let counts = machine.cluster.grains.get(grain).is_none_or(|grain| {
                    let grace = grain
                        .spec
                        .program()
                        .health
                        .as_ref()
                        .map_or(Span::ZERO, |health| health.grace);
                    grain.maintenance.is_none() && run.should_answer(grace, boot)
                });
                run.failing = if counts { run.failing + 1 } else { 0 };
                run.healthy = Some(false);
                run.health_error = Some("port 80 is closed".to_owned());
                let service = machine.failing_services.get(grain);
                run.failed_service = service.map(|service| service.name.clone());
                machine.changed = true;
            } else if failing_health.is_none() && run.healthy == Some(false) {
                (run.failing, run.unhealthy_restarts) = (0, 0);
                (run.healthy, run.health_error, run.failed_service) = (Some(true), None, None);
                run.restarted_services.clear();
                machine.changed = true;
            }
            if run.ready.is_none()
                && (!on_trial || boot.since(run.since) >= Span::from_secs(10))
                && !machine.never_ready.contains(grain)
                && failing_health.is_none()
            {
                run.ready = Some(wall);
                run.healthy = Some(true);
                machine.changed = true;
            }
        }
    }

    /// Lets the health checks of a grain fail on a machine. They can name a service.
    pub(super) fn fail_health(
        &mut self,
        at: usize,
        grain: GrainId,
        service: Option<FailingService>,
    ) {
        let machine = &mut self.machines[at];
        machine.failing_health.insert(grain, self.now);
        match service {
            Some(service) => drop(machine.failing_services.insert(grain, service)),
            None => drop(machine.failing_services.remove(&grain)),
        }
    }

    /// Restarts a service in a grain.
    pub(super) fn restart_service(&mut self, at: usize, grain: GrainId, service: &str) {
        let now = self.machines[at].clock.read(self.now);
        let machine = &mut self.machines[at];
        let Some(run) = machine.runs.get_mut(&grain).filter(|run| run.alive) else { return };
        run.failing = 0;
        run.restarted_services.insert(service.to_owned(), now);
        let failing = machine.failing_services.get(&grain);
        if failing.is_some_and(|failing| failing.name == service && failing.restart_helps) {
            machine.failing_health.remove(&grain);
        }
    }

    /// Connects two machines, or disconnects them from each other.
    pub fn set_link(&mut self, a: usize, b: usize, on: bool) {
        self.set_one_way(a, b, on);
        self.set_one_way(b, a, on);
    }

    /// Allows or blocks messages from one machine to another.
    pub fn set_one_way(&mut self, from: usize, to: usize, on: bool) {
        match on {
            true => drop(self.blocked_messages.remove(&(from, to))),
            false => drop(self.blocked_messages.insert((from, to))),
        }
    }

    /// Allows or blocks data streams between two machines.
    pub fn set_stream_link(&mut self, a: usize, b: usize, on: bool) {
        let pair = (a.min(b), a.max(b));
        match on {
            true => drop(self.blocked_streams.remove(&pair)),
            false => drop(self.blocked_streams.insert(pair)),
        }
    }

    /// Connects a machine to all others, or disconnects it from all of them.
    pub fn set_connected(&mut self, at: usize, on: bool) {
        for other in 0..self.machines.len() {
            if other != at {
                self.set_link(at, other, on);
            }
        }
    }

    /// Connects machines of the same group only.
    pub fn partition(&mut self, groups: &[Vec<usize>]) {
        let group = |at: usize| groups.iter().position(|group| group.contains(&at));
        for a in 0..self.machines.len() {
            for b in a + 1..self.machines.len() {
                self.set_link(a, b, group(a) == group(b));
            }
        }
    }

    /// Ends all faults of the network, the forced changes of the leader, and failing holds.
    pub fn heal(&mut self) {
        self.blocked_messages.clear();
        self.blocked_streams.clear();
        self.leader_change_ms = None;
        self.holds_fail = false;
    }

    /// Switches a machine off. Everything that ran has ended. Writes since the last snapshot stay on disk.
    pub fn kill(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        machine.up = false;
        machine.instances.clear();
        machine.pauses = Pauses::default();
        machine.guard_state = SimSharedState::default();
        machine.clear_daemon_state();
    }

    /// Kills the daemon of a machine. Its grains run until their deadline.
    pub fn kill_daemon(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        machine.daemon = false;
        machine.pauses.daemon = None;
        machine.clear_daemon_state();
    }

    /// Switches a machine on, or starts its daemon again.
    pub fn start(&mut self, at: usize) {
        let now = self.now;
        let machine = &mut self.machines[at];
        if machine.up && machine.daemon {
            return;
        }
        if !machine.up {
            let drift_ppm = machine.clock.drift_ppm;
            machine.clock = SimClock { set_at: now, set_to: 20_000, drift_ppm };
        }
        machine.up = true;
        machine.daemon = true;
        machine.boots += 1;
        machine.boot = BootId(machine.boots);
        machine.daemon_start = machine.boot;
        machine.next_renewal = now;
        machine.changed = true;
        let since = machine.clock.read(now);
        // The new daemon finds the running grains through their keepers, and has yet to check their health.
        let found = machine.instances.iter().map(|(grain, instance)| {
            let run = RunFacts {
                epoch: instance.epoch,
                alive: true,
                up: true,
                armed: instance.deadline.is_some(),
                pause: instance.is_paused.then_some(Pause::Interrupted),
                since,
                ..RunFacts::default()
            };
            (*grain, run)
        });
        machine.runs = found.collect();
    }

    /// Shuts a machine down cleanly: its daemon stops the grains that run under a lease, reports the shutdown, and
    /// ends.
    pub fn shut_down(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let under_lease = machine.instances.iter().filter(|(_, it)| it.deadline.is_some());
        let under_lease: Vec<GrainId> = under_lease.map(|(grain, _)| *grain).collect();
        if !machine.is_running() {
            return;
        }
        machine.running_actions.clear();
        for grain in under_lease {
            self.end_instance(at, grain);
            self.log_grain_event(at, grain, "is stopped");
        }
        let (node, boot) = (self.machines[at].id, self.machines[at].boot);
        let source = format!("{}/node", self.machines[at].name);
        if let Ok(applied) = self.propose(Some(at), Command::LeaveNode { node, boot }) {
            self.log_events(&source, &applied.events);
        }
        let confirmed = self.machines[at].confirmed.clone();
        self.kill(at);
        // The daemon writes these to its disk when it ends.
        let ended = self.machines[at].now(self.now).wall;
        let machine = &mut self.machines[at];
        (machine.previous_run_end, machine.confirmed) = (Some(ended), confirmed);
    }

    /// Sets the offset of a machine's wall clock. Reported losses are times of wall clocks, so they cannot be checked
    /// any more.
    pub fn set_wall_offset(&mut self, at: usize, ahead_ms: i64) {
        self.machines[at].wall_offset_ms = ahead_ms;
        self.wall_clock_changed = true;
    }

    /// Changes the speed of a machine's boot clock.
    pub fn set_drift(&mut self, at: usize, ppm: i64) {
        let machine = &mut self.machines[at];
        machine.clock = machine.clock.with_drift(self.now, ppm);
    }

    /// Returns the commands and actions that the leader and the nodes would still begin. Measurements, extended
    /// deadlines and queries of known copies do not count.
    #[must_use]
    pub fn planned_work(&self) -> Vec<String> {
        let mut planned: Vec<String> =
            self.plan().iter().map(|command| format!("the leader would {command}")).collect();
        for at in 0..self.machines.len() {
            if !self.machines[at].is_running() || self.machines[at].id.0 == 0 {
                continue;
            }
            for action in self.planned_actions(at) {
                match action {
                    HostAction::MeasureWrites { .. } | HostAction::ExtendDeadlines { .. } => (),
                    // A copy whose state is known is queried from time to time.
                    HostAction::QueryCopy { grain, node }
                        if self.machines[at]
                            .copies
                            .get(&(grain, node))
                            .is_some_and(|known| known.facts.snapshots.is_some()) => {}
                    other => planned.push(format!("node {} would {other}", self.machines[at].name)),
                }
            }
        }
        planned
    }
}

impl SimMachine {
    /// Removes the records of copies that this node does not maintain any more.
    pub(super) fn remove_stale_copy_facts(&mut self) {
        let (me, cluster) = (self.id, &self.cluster);
        self.copies.retain(|copy, known| known.facts.refresh(me, cluster, *copy));
    }
}
