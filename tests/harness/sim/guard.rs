//! Simulates the keepers, the guard and the watchdog of a machine, which end grains independently of the daemon
//! (decision 0032). The guard also reports to other nodes that its node runs nothing any more. Each of these parts can
//! hang.

use scrap_decide::leader::lease::attested;
use scrap_decide::mutant::{self, Mutant};
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::network::SimMessage;
use super::{NoLeader, Sim};

/// Time after the deadline at which the guard kills what the keeper has not killed.
const GRACE: Span = Span::from_ms(1_200);
/// Interval at which the guard repeats that a registration is over.
const REPORT_EVERY_MS: u64 = 1_000;

/// State that the keepers, the guard and the daemon of a machine share. It is lost with the power.
#[derive(Debug, Clone, Default)]
pub struct SimSharedState {
    /// The present registration.
    pub registration: Option<BootId>,
    /// Until when grains may run under the lease, as the daemon has written it last.
    pub lease: Option<BootTime>,
    /// Registration that the guard has closed: nothing that needs the lease begins under it any more.
    pub closed: Option<BootId>,
    /// Registration under which the guard last found an instance with a deadline.
    armed_under: Option<BootId>,
    reported_at: u64,
}

impl SimSharedState {
    /// Begins a registration. The guard cannot close it before a lease was granted.
    pub fn register(&mut self, boot: BootId) {
        self.registration = Some(boot);
        self.lease = None;
    }

    /// Returns whether the guard has closed this registration.
    #[must_use]
    pub fn is_over(&self, boot: BootId) -> bool {
        self.closed == Some(boot)
    }

    /// Returns whether the guard has closed the present registration.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.registration.is_some_and(|boot| self.is_over(boot))
    }
}

/// Parts of a machine that hang.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pauses {
    /// Until when the daemon hangs.
    pub daemon: Option<u64>,
    /// Until when the keepers hang.
    pub keepers: Option<u64>,
    /// Since when and until when the guard hangs.
    pub guard: Option<(u64, u64)>,
}

/// Returns the value that proves the end of a registration. It is not hashed, because a simulation has no attacker.
#[must_use]
pub fn seal(boot: BootId) -> String {
    format!("seal of {boot}")
}

impl Sim {
    /// Suspends a part of a machine for some time: `daemon`, `keepers`, `guard`, or `all`.
    pub fn pause(&mut self, at: usize, part: &str, ms: u64) {
        let until = self.now + ms;
        let pauses = &mut self.machines[at].pauses;
        if matches!(part, "daemon" | "all") {
            pauses.daemon = Some(until);
        }
        if matches!(part, "keepers" | "all") {
            pauses.keepers = Some(until);
        }
        if matches!(part, "guard" | "all") {
            pauses.guard = Some((self.now, until));
        }
    }

    /// Resumes the parts of a machine whose time is over.
    pub(super) fn resume(&mut self, at: usize) {
        let now = self.now;
        let machine = &mut self.machines[at];
        let pauses = &mut machine.pauses;
        if pauses.daemon.is_some_and(|until| until <= now) {
            pauses.daemon = None;
            machine.changed = true;
        }
        if pauses.keepers.is_some_and(|until| until <= now) {
            pauses.keepers = None;
        }
        if pauses.guard.is_some_and(|(_, until)| until <= now) {
            pauses.guard = None;
        }
    }

    /// Resumes all parts of all machines.
    pub fn resume_all(&mut self) {
        for machine in &mut self.machines {
            machine.pauses = Pauses::default();
            machine.changed = true;
        }
    }

    /// Runs the watchdog, the keepers and the guard of a machine.
    pub(super) fn run_guards(&mut self, at: usize) {
        if !self.machines[at].up {
            return;
        }
        self.resume(at);
        if let Some(reason) = self.watchdog_reset_reason(at) {
            let name = self.machines[at].name.to_string();
            self.log_line(&format!("{name}/watchdog"), &format!("resets the machine: {reason}"));
            self.kill(at);
            return;
        }
        self.kill_expired_instances(at);
        if self.machines[at].pauses.guard.is_none() {
            self.run_guard(at);
        }
    }

    /// Returns why the watchdog resets the machine now; `None`: it does not. The guard feeds it only while no instance
    /// has outlived its deadline.
    fn watchdog_reset_reason(&self, at: usize) -> Option<&'static str> {
        let machine = self.machines.get(at).filter(|machine| machine.watchdog)?;
        let timeout = machine.cluster.target_timing().kill;
        if machine.pauses.guard.is_some_and(|(since, _)| self.now >= since + timeout.ms()) {
            return Some("its guard does not respond");
        }
        let now = machine.clock.read(self.now);
        let mut deadlines = machine.instances.values().filter_map(|instance| instance.deadline);
        deadlines
            .any(|deadline| deadline + timeout <= now)
            .then_some("a grain has outlived its lease")
    }

    /// Kills the instances whose deadline has passed.
    fn kill_expired_instances(&mut self, at: usize) {
        if mutant::is(Mutant::NoGuard) {
            return;
        }
        let machine = &self.machines[at];
        let now = machine.clock.read(self.now);
        let slack = match (machine.pauses.keepers, machine.pauses.guard) {
            (None, _) => Span::from_ms(self.kill_slack),
            (Some(_), None) => GRACE.max(Span::from_ms(self.kill_slack)),
            // The keepers and the guard both hang, so nothing kills the instances.
            (Some(_), Some(_)) => return,
        };
        let next_expired = |sim: &Self| {
            let mut instances = sim.machines[at].instances.iter();
            let is_expired = |deadline: BootTime| deadline + slack <= now;
            let expired = instances.find(|(_, it)| it.deadline.is_some_and(is_expired));
            expired.map(|(grain, _)| *grain)
        };
        while let Some(grain) = next_expired(self) {
            self.end_instance(at, grain);
            self.log_grain_event(at, grain, "is killed: its lease has expired");
        }
    }

    /// Runs the guard. If nothing runs under the lease any more, it closes the registration and reports this to the
    /// other nodes.
    fn run_guard(&mut self, at: usize) {
        let now = self.now;
        let machine = &mut self.machines[at];
        let daemon = machine.up && machine.daemon && machine.pauses.daemon.is_none();
        let until = machine.lease_holder.lease().deadline(machine.cluster.timing());
        let shared_state = &mut machine.guard_state;
        if let Some(until) = until.filter(|until| daemon && machine.reported_lease != Some(*until))
        {
            shared_state.lease = shared_state.lease.max(Some(until));
            machine.reported_lease = Some(until);
        }
        if machine.instances.values().any(|instance| instance.deadline.is_some()) {
            shared_state.armed_under = shared_state.registration;
            return;
        }
        let Some(boot) =
            shared_state.registration.filter(|boot| shared_state.armed_under == Some(*boot))
        else {
            return;
        };
        let lease_expired = shared_state.lease.is_some_and(|lease| lease < machine.clock.read(now));
        if !lease_expired || now < shared_state.reported_at + REPORT_EVERY_MS {
            return;
        }
        shared_state.reported_at = now;
        shared_state.closed = Some(boot);
        let node = machine.id;
        for other in (0..self.machines.len()).filter(|other| *other != at) {
            self.send_message(at, other, SimMessage::Attestation { node, boot });
        }
    }

    /// Handles the report of a guard that it has closed a registration.
    pub(super) fn receive_attestation(&mut self, at: usize, node: NodeId, boot: BootId) {
        let Some(command) = attested(&self.machines[at].cluster, node, boot, &seal(boot)) else {
            return;
        };
        let source = format!("{}/guard", self.machines[at].name);
        match self.propose(Some(at), command) {
            Err(NoLeader) => (),
            Ok(applied) => self.log_events(&source, &applied.events),
        }
    }
}
