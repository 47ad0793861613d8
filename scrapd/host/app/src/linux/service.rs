//! The life of one service: its start, its health, its stop, and the pause before its next start.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns, unshare};
use rustix::process::{Pid, Signal, WaitStatus, kill_process};
use scrap_host_os::clock;
use scrap_schema::api::ServiceRestarts;
use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::{Dependency, RestartPolicy, Service};

use super::image::{Image, Timing, duration};
use super::output::{Output, log};
use super::status::{Activity, State};
use super::{Context as _, Result, command, crun, folder_of, limits, read_pid, remove};
use crate::PROGRAM;

/// A service without a check is up after this time, if its ports accept connections.
const SETTLE: Duration = Duration::from_secs(1);
/// After this time, it is up even if they do not.
const PORTS_WITHIN: Duration = Duration::from_secs(60);
/// A service that was never healthy is not restarted before this time. Its first start may convert its data.
const FIRST_HEALTH_WITHIN: Duration = Duration::from_secs(300);
/// After a service that is up has run for this time, its earlier ends do not count.
const STABLE: Duration = Duration::from_secs(10);
/// Number of ends in a row at which a service has failed.
const ENDS_MAX: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It starts when its dependencies allow it.
    Waiting,
    /// This process starts it.
    Launching(Pid),
    Running(Pid),
    /// It was asked to end. The instant is that of its kill, unless it was killed already.
    Stopping(Pid, Option<Instant>),
    Pausing(Instant),
    Completed,
    /// It has ended with an error, and its policy allows no restart.
    Failed,
}

/// What is known about the present run of a service.
struct Run {
    since: Instant,
    is_up: bool,
    was_up: bool,
    /// The time of the next check, or the time limit of the check that runs.
    due: Option<Instant>,
    check: Option<Pid>,
    failures: u32,
    /// Why it is not up.
    problem: String,
}

impl Run {
    fn new() -> Self {
        let (since, problem) = (Instant::now(), String::new());
        Self {
            since,
            is_up: false,
            was_up: false,
            due: Some(since),
            check: None,
            failures: 0,
            problem,
        }
    }
}

pub(super) struct Unit {
    pub(super) name: String,
    pub(super) depends_on: Vec<(String, Dependency)>,
    /// The output of the service, and that of its checks.
    pub(super) output: Output,
    pub(super) check_output: Output,
    /// Whether a user has requested a restart, and the service has not begun to start since.
    pub(super) must_restart: bool,
    /// Why its last start has failed.
    pub(super) start_error: Option<String>,
    restart: RestartPolicy,
    timing: Option<Timing>,
    address: Option<Ipv4Addr>,
    ports: Vec<(u16, u16)>,
    stop_signal: String,
    stop_timeout: Duration,
    has_init: bool,
    init: Option<Pid>,
    phase: Phase,
    run: Run,
    has_started: bool,
    ends: u32,
    last_end: String,
    restarts: Option<ServiceRestarts>,
    /// The result of [`limits::oom_kills`] at its last start.
    oom_kills: u64,
}

fn describe(status: WaitStatus) -> String {
    match status.exit_status() {
        Some(code) => format!("exit status {code}"),
        None => format!("signal {}", status.terminating_signal().unwrap_or_default()),
    }
}

impl Unit {
    pub(super) fn new(
        name: &str,
        service: &Service,
        image: &Image,
        address: Option<Ipv4Addr>,
    ) -> Result<Self> {
        let tcp = service.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
        let signals = service.process.stop_signal.iter().chain(&image.config.stop_signal);
        let signal = signals.map(|it| it.to_uppercase()).find(|it| !it.is_empty());
        Ok(Self {
            name: name.to_owned(),
            depends_on: service.depends_on.clone().into_iter().collect(),
            output: Output::new(Some(name)).cannot("create a pipe")?,
            check_output: Output::new(None).cannot("create a pipe")?,
            must_restart: false,
            start_error: None,
            restart: service.restart,
            timing: image.timing(service),
            address,
            ports: tcp.map(|it| (it.port, it.target)).collect(),
            stop_signal: signal.as_deref().unwrap_or("TERM").trim_start_matches("SIG").to_owned(),
            stop_timeout: service.process.stop_timeout.map_or(Duration::from_secs(10), duration),
            has_init: service.process.init,
            init: None,
            phase: Phase::Waiting,
            run: Run::new(),
            has_started: false,
            ends: 0,
            last_end: String::new(),
            restarts: None,
            oom_kills: 0,
        })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.phase == Phase::Waiting
    }

    pub(super) fn is_launching(&self) -> bool {
        matches!(self.phase, Phase::Launching(_))
    }

    pub(super) fn has_processes(&self) -> bool {
        matches!(self.phase, Phase::Launching(_) | Phase::Running(_) | Phase::Stopping(..))
    }

    /// Returns whether a service that depends on this one can start.
    pub(super) fn has_reached(&self, state: Dependency) -> bool {
        let is_reached = match state {
            Dependency::Started => self.has_started,
            Dependency::Healthy => matches!(self.phase, Phase::Running(_)) && self.run.is_up,
            Dependency::Completed => false,
        };
        !self.must_restart && (is_reached || self.phase == Phase::Completed)
    }

    /// Returns when [`Self::advance`] has work to do, unless a process ends before.
    pub(super) fn deadline(&self, is_ending: bool) -> Option<Instant> {
        match self.phase {
            Phase::Stopping(_, kill_at) => kill_at,
            _ if is_ending => None,
            Phase::Running(_) => {
                let stable = (self.ends > 0 && self.run.is_up).then(|| self.run.since + STABLE);
                self.run.due.into_iter().chain(stable).min()
            }
            Phase::Pausing(until) => Some(until),
            Phase::Waiting | Phase::Launching(_) | Phase::Completed | Phase::Failed => None,
        }
    }

    /// Does the work that is due. `can_start`: its dependencies are met. `is_ending`: the grain stops.
    pub(super) fn advance(&mut self, can_start: bool, is_ending: bool) {
        let now = Instant::now();
        match self.phase {
            Phase::Stopping(pid, Some(kill_at)) if kill_at <= now => {
                log(format_args!(
                    "{} has not ended within {:?}, and is killed",
                    self.name, self.stop_timeout
                ));
                let _ = kill_process(pid, Signal::KILL);
                self.phase = Phase::Stopping(pid, None);
            }
            _ if is_ending => (),
            Phase::Running(_) if self.must_restart => self.stop(),
            Phase::Running(_) => {
                if self.run.is_up && self.run.since + STABLE <= now {
                    self.ends = 0;
                }
                if self.run.due.is_some_and(|due| due <= now) {
                    self.probe();
                }
            }
            Phase::Waiting if can_start => self.launch(),
            Phase::Pausing(until) if until <= now || self.must_restart => self.launch(),
            Phase::Completed | Phase::Failed if self.must_restart => self.launch(),
            Phase::Waiting | Phase::Launching(_) | Phase::Stopping(..) => (),
            Phase::Pausing(_) | Phase::Completed | Phase::Failed => (),
        }
    }

    fn launch(&mut self) {
        if std::mem::take(&mut self.must_restart) {
            self.ends = 0;
        }
        self.oom_kills = limits::oom_kills(&self.name);
        let launched = self.start_init().and_then(|()| {
            let spawned = self.output.spawn(command(PROGRAM).args(["service", "run", &self.name]));
            spawned.cannot("create a process")
        });
        match launched {
            Ok(pid) => self.phase = Phase::Launching(pid),
            Err(error) => self.fail_start(error),
        }
    }

    /// Starts the init in a new PID namespace, which crun joins.
    fn start_init(&mut self) -> Result<()> {
        if !self.has_init {
            return Ok(());
        }
        let own = File::open("/proc/self/ns/pid").cannot("open the PID namespace")?;
        unshare(CloneFlags::CLONE_NEWPID).cannot("create a PID namespace")?;
        let spawned = self.output.spawn(command(PROGRAM).args(["service", "init"]));
        setns(own, CloneFlags::CLONE_NEWPID).cannot("return to the PID namespace")?;
        let pid = *self.init.insert(spawned.cannot("start the init")?);
        let link = folder_of(&self.name).join("init");
        remove(&link)?;
        std::os::unix::fs::symlink(format!("/proc/{pid}/ns/pid"), link).cannot("link the namespace")
    }

    /// Asks the service to end, if it runs.
    pub(super) fn stop(&mut self) {
        let Phase::Running(pid) = self.phase else { return };
        log(format_args!("stopping {}", self.name));
        match format!("SIG{}", self.stop_signal).parse::<nix::sys::signal::Signal>() {
            Ok(signal) => {
                _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid.as_raw_pid()), signal)
            }
            // crun also accepts numbers and real-time signals.
            Err(_) => {
                _ = self.output.spawn(crun().args(["kill", "--", &self.name, &self.stop_signal]))
            }
        }
        self.phase = Phase::Stopping(pid, Some(Instant::now() + self.stop_timeout));
    }

    /// Handles the end of a process. Returns whether it belongs to this service.
    pub(super) fn reap(&mut self, pid: Pid, status: WaitStatus) -> bool {
        let succeeded = status.exit_status() == Some(0);
        match self.phase {
            _ if self.init == Some(pid) => self.init = None,
            _ if self.run.check == Some(pid) => self.finish_check(status),
            Phase::Launching(launcher) if launcher == pid => {
                match read_pid(&folder_of(&self.name).join("pid")) {
                    Some(first) if succeeded => {
                        log(format_args!("started {}", self.name));
                        (self.phase, self.run) = (Phase::Running(first), Run::new());
                        (self.has_started, self.start_error) = (true, None);
                    }
                    Some(_) | None => {
                        let line = self.output.finish();
                        let why = line.strip_prefix("error: ").unwrap_or(&line);
                        self.fail_start(if why.is_empty() {
                            describe(status)
                        } else {
                            why.to_owned()
                        });
                    }
                }
            }
            Phase::Running(first) | Phase::Stopping(first, _) if first == pid => {
                self.output.finish();
                let by_itself = self.phase == Phase::Running(pid);
                let is_oom = by_itself && self.is_out_of_memory(status);
                let how = describe(status) + if is_oom { ", out of memory" } else { "" };
                log(format_args!("{} has ended with {how}", self.name));
                // The exit status of a service that was stopped for its failed check explains nothing.
                let was_unhealthy = !by_itself && !self.run.problem.is_empty();
                let end = if was_unhealthy { self.run.problem.clone() } else { how };
                self.end(succeeded && by_itself, end.clone());
                if by_itself && matches!(self.phase, Phase::Pausing(_)) {
                    self.count_restart(end);
                }
            }
            _ => return false,
        }
        true
    }

    fn is_out_of_memory(&self, status: WaitStatus) -> bool {
        // A shell or an init ends with 137 if its program was killed.
        let is_killed = status.terminating_signal() == Some(Signal::KILL.as_raw())
            || status.exit_status() == Some(137);
        is_killed && limits::oom_kills(&self.name) > self.oom_kills
    }

    fn count_restart(&mut self, reason: String) {
        let count = self.restarts.as_ref().map_or(0, |it| it.count).saturating_add(1);
        self.restarts = Some(ServiceRestarts { count, at: clock::wall(), reason });
    }

    fn fail_start(&mut self, why: String) {
        log(format_args!("cannot start {}: {why}", self.name));
        self.end(false, why.clone());
        self.start_error = Some(why);
    }

    fn end(&mut self, succeeded: bool, how: String) {
        for pid in self.init.take().into_iter().chain(self.run.check.take()) {
            let _ = kill_process(pid, Signal::KILL);
        }
        let _ = fs::remove_file(folder_of(&self.name).join("pid"));
        let pause = Duration::from_secs(1 << self.ends.min(6)).min(PAUSE_MAX);
        (self.ends, self.last_end) = (self.ends.saturating_add(1), how);
        self.phase = match (self.restart, succeeded) {
            (RestartPolicy::OnFailure | RestartPolicy::Never, true) => Phase::Completed,
            (RestartPolicy::Never, false) => Phase::Failed,
            (RestartPolicy::Always, _) | (RestartPolicy::OnFailure, false) => {
                Phase::Pausing(Instant::now() + pause)
            }
        };
    }

    /// Returns the time of the next attempt for a service that is not up yet. The pauses grow with its age.
    fn next_attempt(&self, longest: Duration) -> Option<Instant> {
        let pause = (self.run.since.elapsed() / 8)
            .clamp(Duration::from_millis(100), Duration::from_secs(2));
        Some(Instant::now() + pause.min(longest))
    }

    fn probe(&mut self) {
        let Some(timing) = self.timing else { return self.probe_ports() };
        if let Some(check) = self.run.check {
            let _ = kill_process(check, Signal::KILL);
            self.run.due = None;
            return;
        }
        match self.check_output.spawn(command(PROGRAM).args(["service", "check", &self.name])) {
            Ok(pid) => {
                (self.run.check, self.run.due) = (Some(pid), Some(Instant::now() + timing.timeout))
            }
            Err(error) => self.count_check(timing, Some(format!("cannot run its check: {error}"))),
        }
    }

    fn probe_ports(&mut self) {
        let (age, limit) = (self.run.since.elapsed(), Duration::from_millis(100));
        if age < SETTLE {
            self.run.due = Some(self.run.since + SETTLE);
            return;
        }
        let is_closed = |address: Ipv4Addr, port| {
            TcpStream::connect_timeout(&(address, port).into(), limit).is_err()
        };
        let mut targets = self.ports.iter().map(|(_, target)| *target);
        match self.address.and_then(|address| targets.find(|port| is_closed(address, *port))) {
            Some(port) if age < PORTS_WITHIN => {
                self.run.problem = format!("its port {port} accepts no connections");
                self.run.due = self.next_attempt(PORTS_WITHIN);
            }
            Some(_) | None => {
                self.run.problem.clear();
                (self.run.is_up, self.run.due) = (true, None);
            }
        }
    }

    fn finish_check(&mut self, status: WaitStatus) {
        self.run.check = None;
        let line = self.check_output.finish();
        let (Some(timing), Phase::Running(_)) = (self.timing, self.phase) else { return };
        let problem = match self.run.due {
            _ if status.exit_status() == Some(0) => None,
            None => Some(format!("its check took longer than {:?}", timing.timeout)),
            Some(_) => Some(format!("its check ended with {}", describe(status))),
        };
        // The output can contain a password, and viewers read the problem but not the log.
        if problem.as_ref().is_some_and(|new| *new != self.run.problem) && !line.is_empty() {
            log(format_args!("the check of {} fails: {line}", self.name));
        }
        self.count_check(timing, problem);
    }

    fn count_check(&mut self, timing: Timing, problem: Option<String>) {
        self.run.due = Some(Instant::now() + timing.every);
        let Some(problem) = problem else {
            if !self.run.is_up {
                log(format_args!("{} is healthy", self.name));
            }
            self.run = Run {
                is_up: true,
                was_up: true,
                since: self.run.since,
                due: self.run.due,
                ..Run::new()
            };
            return;
        };
        (self.run.failures, self.run.problem) = (self.run.failures.saturating_add(1), problem);
        let is_unhealthy = if self.run.was_up {
            self.run.failures >= timing.retries
        } else {
            // The checks of a start are more frequent, so their number does not count.
            self.run.due = self.next_attempt(timing.every);
            let limit = timing.every.saturating_mul(timing.retries).saturating_add(timing.grace);
            self.run.since.elapsed() >= limit.max(FIRST_HEALTH_WITHIN)
        };
        let restarts = self.restart != RestartPolicy::Never;
        if is_unhealthy && (self.run.is_up || restarts) {
            log(format_args!("{} is unhealthy: {}", self.name, self.run.problem));
            self.run.is_up = false;
            if restarts {
                self.count_restart(format!("unhealthy: {}", self.run.problem));
                self.stop();
            }
        }
    }

    /// Returns its state. `awaited` is a dependency that is not met.
    pub(super) fn state(&self, awaited: Option<&str>) -> State {
        let (run, last) = (&self.run, &self.last_end);
        let detail =
            if run.problem.is_empty() { String::new() } else { format!(" ({})", run.problem) };
        let (activity, words) = match (self.phase, &self.start_error) {
            (Phase::Completed, _) => (Activity::Active, "completed".to_owned()),
            (_, Some(why)) => (Activity::Failed, format!("unable to start ({why})")),
            (Phase::Failed, _) => (Activity::Failed, format!("failed ({last})")),
            _ if self.ends >= ENDS_MAX => (
                Activity::Failed,
                format!("failing ({} ends in a row, the last: {last})", self.ends),
            ),
            (Phase::Waiting, _) => {
                (Activity::Changing, format!("waiting for {}", awaited.unwrap_or("its start")))
            }
            (Phase::Launching(_), _) => (Activity::Changing, "starting".to_owned()),
            (Phase::Running(_), _) if run.is_up && self.timing.is_some() => {
                (Activity::Active, "healthy".to_owned())
            }
            (Phase::Running(_), _) if run.is_up => (Activity::Active, "running".to_owned()),
            (Phase::Running(_), _) if run.was_up => {
                (Activity::Changing, format!("unhealthy{detail}"))
            }
            (Phase::Running(_), _) => (Activity::Changing, format!("starting{detail}")),
            (Phase::Stopping(..), _) => (Activity::Changing, format!("stopping{detail}")),
            (Phase::Pausing(_), _) => (Activity::Changing, format!("down ({last})")),
        };
        let pid = if let Phase::Running(pid) = self.phase { Some(pid.as_raw_pid()) } else { None };
        State {
            name: self.name.clone(),
            activity,
            words,
            pid,
            address: self.address,
            ports: self.ports.clone(),
            restarts: self.restarts.clone(),
        }
    }
}
