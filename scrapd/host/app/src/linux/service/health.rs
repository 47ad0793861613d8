//! Decides whether a running service is up: its health check passes, and its ports accept connections.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitStatus, kill_process};

use super::checks::{Checks, Failure, Status, startup_pause};
use super::ports::{self, Observation};
use super::{Unit, describe};
use crate::PROGRAM;
use crate::linux::image::Timing;
use crate::linux::output::log;
use crate::linux::status::Activity;
use crate::linux::{NOT_EXECUTABLE, NOT_FOUND, command};

/// A service without a check is not up before this time, because many programs end at once after an error.
const SETTLE: Duration = Duration::from_secs(1);
/// Interval at which the ports of a service are observed after its start.
const PORTS_EVERY: Duration = Duration::from_secs(30);
/// Early checks of a new service that does not listen begin after Docker's default interval.
const EARLY_CHECKS_AFTER: Duration = Duration::from_secs(30);
/// After this time, a database that only has a Unix socket is taken to be the final server.
const INITIALISES_WITHIN: Duration = Duration::from_secs(240);
const DISABLE: &str = "correct it, or set `healthcheck: {disable: true}`";

/// The state of the present run of a service.
pub(super) struct Run {
    pub(super) since: Instant,
    checks: Option<Checks>,
    check: Option<RunningCheck>,
    /// `None` until the ports are first observed.
    ports: Option<Observation>,
    ports_due: Instant,
    was_up: bool,
}

struct RunningCheck {
    pid: Pid,
    is_regular: bool,
    /// Whether a temporary database server ran when the check began.
    is_premature: bool,
    /// `None` when it was killed.
    deadline: Option<Instant>,
}

impl Run {
    pub(super) fn new(timing: Option<Timing>) -> Self {
        let since = Instant::now();
        let checks = timing.map(|timing| Checks::new(timing, since));
        Self { since, checks, check: None, ports: None, ports_due: since + SETTLE, was_up: false }
    }

    fn has_open_ports(&self) -> bool {
        self.ports.as_ref().is_some_and(|it| it.is_up)
    }

    /// Returns whether its check passes. A service without one needs its ports.
    pub(super) fn is_healthy(&self) -> bool {
        self.checks.as_ref().map_or(self.has_open_ports(), |it| it.status == Status::Healthy)
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_healthy() && self.has_open_ports()
    }

    pub(super) fn check_pid(&self) -> Option<Pid> {
        self.check.as_ref().map(|it| it.pid)
    }

    /// Kills a check that runs, without counting it.
    pub(super) fn cancel_check(&mut self) {
        if let Some(check) = self.check.take() {
            let _ = kill_process(check.pid, Signal::KILL);
        }
    }

    /// Returns why a service that has been healthy is not any more.
    pub(super) fn lost_health(&self) -> Option<&str> {
        let checks =
            self.checks.as_ref().filter(|it| it.has_passed && it.status == Status::Unhealthy);
        Some(&checks?.failure.as_ref()?.why)
    }

    /// Ports count only while the check passes.
    fn ports_due(&self) -> Option<Instant> {
        (self.checks.is_none() || self.is_healthy()).then_some(self.ports_due)
    }

    /// Returns when [`Unit::observe`] has work to do.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let check = match &self.check {
            Some(check) => check.deadline,
            None => self.checks.as_ref().map(Checks::due),
        };
        check.into_iter().chain(self.ports_due()).min()
    }

    pub(super) fn state(&self) -> (Activity, String) {
        let failure = self.checks.as_ref().and_then(|it| it.failure.as_ref());
        let closed = self.ports.as_ref().and_then(|it| ports::describe(&it.closed));
        let (activity, word, detail) = match &self.checks {
            Some(checks) if checks.status != Status::Healthy => {
                let why = failure.map(|it| it.why.clone());
                match checks.status {
                    _ if checks.is_broken(Instant::now()) => (Activity::Failed, "unhealthy", why),
                    Status::Unhealthy => (Activity::Changing, "unhealthy", why),
                    Status::Starting | Status::Healthy => (Activity::Changing, "starting", why),
                }
            }
            Some(_) if self.is_up() => (Activity::Active, "healthy", closed),
            None if self.is_up() => (Activity::Active, "running", closed),
            Some(_) | None if self.was_up => (Activity::Changing, "unhealthy", closed),
            Some(_) | None => (Activity::Changing, "starting", closed),
        };
        (activity, detail.map_or(word.to_owned(), |detail| format!("{word} ({detail})")))
    }
}

impl Unit {
    /// Starts or kills a check, and observes the ports, if this is due. `pid` is the first process of the service.
    pub(super) fn observe(&mut self, pid: Pid) {
        let now = Instant::now();
        if let Some(check) = &mut self.run.check {
            if check.deadline.take_if(|deadline| *deadline <= now).is_some() {
                let _ = kill_process(check.pid, Signal::KILL);
            }
        } else if self.run.checks.as_ref().is_some_and(|it| it.due() <= now) {
            self.begin_check(pid, now);
        }
        if self.run.ports_due().is_some_and(|due| due <= now) {
            self.observe_ports(pid);
        }
    }

    fn observe_ports(&mut self, pid: Pid) {
        let (age, was_up) = (self.run.since.elapsed(), self.run.was_up);
        let ports = self.ports.observe(pid, age, self.run.checks.is_some());
        // A service that has just come up can still be opening the ports that its image declares.
        let is_settled = ports.is_up && !self.ports.is_on_trial;
        if is_settled && was_up {
            self.ports.remember(pid, &ports.closed);
        }
        let pause = if is_settled { PORTS_EVERY } else { startup_pause(age) };
        (self.run.was_up, self.run.ports_due) = (was_up || ports.is_up, Instant::now() + pause);
        self.run.ports = Some(ports);
    }

    /// Observes the ports of a service that is about to stop, so that an update has their last state.
    pub(super) fn observe_last_time(&mut self, pid: Pid) {
        if self.run.is_up() {
            self.observe_ports(pid);
        }
    }

    fn is_initialising(&self, pid: Pid) -> bool {
        !self.run.checks.as_ref().is_some_and(|it| it.has_passed)
            && self.run.since.elapsed() < INITIALISES_WITHIN
            && self.ports.has_temporary_database(pid)
    }

    fn begin_check(&mut self, pid: Pid, now: Instant) {
        let is_premature = self.is_initialising(pid);
        let is_late = now >= self.run.since + EARLY_CHECKS_AFTER;
        let Some(checks) = &mut self.run.checks else { return };
        let is_regular = checks.is_regular_due(now);
        if !is_regular
            && (is_premature || !(is_late || self.ports.was_up_before() || self.ports.listens(pid)))
        {
            return checks.skip(false, now);
        }
        match self.check_output.spawn(command(PROGRAM).args(["service", "check", &self.name])) {
            Ok(pid) => {
                let deadline = Some(now + checks.timeout());
                self.run.check = Some(RunningCheck { pid, is_regular, is_premature, deadline });
            }
            Err(error) => {
                let why = format!("cannot start its check: {error}");
                checks.count(Some(Failure { why, cannot_run: false }), is_regular, now);
            }
        }
    }

    /// Counts a check that has ended. `first` is the first process of the service, if it still runs.
    pub(super) fn finish_check(&mut self, status: WaitStatus, first: Option<Pid>) {
        let (check, line, now) =
            (self.run.check.take(), self.check_output.finish(), Instant::now());
        let Some((check, first)) = check.zip(first) else { return };
        let is_premature = check.is_premature || self.is_initialising(first);
        let Some(checks) = &mut self.run.checks else { return };
        let failure = match check.deadline {
            _ if status.exit_status() == Some(0) && is_premature => {
                return checks.skip(check.is_regular, now);
            }
            _ if status.exit_status() == Some(0) => None,
            None => Some((format!("its check took longer than {:?}", checks.timeout()), false)),
            Some(_) if lacks_program(status, &line) => {
                Some((format!("the image cannot run the program of its check: {DISABLE}"), true))
            }
            Some(_) => Some((format!("its check ended with {}", describe(status)), false)),
        };
        let failure = failure.map(|(why, cannot_run)| Failure { why, cannot_run });
        // The output can contain a password, and viewers read the state but not the log.
        if failure.is_some() && failure != checks.failure && !line.is_empty() {
            log(format_args!("the check of {} fails: {line}", self.name));
        }
        let before = checks.status;
        checks.count(failure, check.is_regular, now);
        match (&checks.failure, checks.status) {
            (_, status) if status == before => (),
            (Some(failure), _) => log(format_args!("{} is unhealthy: {}", self.name, failure.why)),
            (None, _) => {
                log(format_args!("{} is healthy", self.name));
                self.run.ports_due = now;
            }
        }
    }
}

/// Returns whether a check has failed because its program is missing. `|| exit 1` hides the status of the shell.
fn lacks_program(status: WaitStatus, last_line: &str) -> bool {
    let of_shell = |end: &&str| last_line.ends_with(end) && last_line.contains("sh: ");
    [NOT_EXECUTABLE, NOT_FOUND].iter().any(|it| status.exit_status() == Some((*it).into()))
        || [": not found", ": command not found"].iter().any(of_shell)
}
