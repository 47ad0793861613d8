//! The life of one service: its start, its stop, and the pause before its next start.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitStatus, kill_process};
use scrap_host_os::clock;
use scrap_schema::api::ServiceRestarts;
use scrap_schema::spec::app::{Dependency, PrivateValues, RestartPolicy};

use super::image::{Timing, duration};
use super::network::{Layout, Namespace, namespace_owner};
use super::output::{Output, log};
use super::record::Record;
use super::status::{Activity, State};
use super::terminal::ConsoleSocket;
use super::{Context as _, Result, command, crun, folder_of, layers, limits, read_pid};
use crate::{PROGRAM, Plan};

mod checks;
mod health;
mod ports;

use health::Run;
use ports::Ports;

/// After a service that is up has run for this time, its earlier ends do not count.
const STABLE: Duration = Duration::from_secs(10);
/// Number of ends in a row at which a service has failed.
const ENDS_MAX: u32 = 3;
/// For this time after their first start, other services can be waiting for a service that is not up.
const COMES_UP_WITHIN: Duration = Duration::from_secs(300);
/// The same for a service that is up, but does not listen on the ports of its image. Some never do.
const LISTENS_WITHIN: Duration = Duration::from_secs(60);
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

pub(super) struct Unit {
    pub(super) name: String,
    pub(super) depends_on: Vec<(String, Dependency)>,
    /// The other service whose network it uses.
    pub(super) network_owner: Option<String>,
    /// The output of the service, and that of its checks.
    pub(super) output: Output,
    pub(super) check_output: Output,
    /// Whether it has to restart, and has not begun to start since.
    pub(super) must_restart: bool,
    /// Whether a user has stopped it.
    pub(super) is_stopped: bool,
    /// Whether it has to stay down for a program that runs in its place.
    pub(super) is_replaced: bool,
    /// Why its last start has failed.
    pub(super) start_error: Option<String>,
    definition: String,
    restart: RestartPolicy,
    timing: Option<Timing>,
    /// Whether it restarts when it becomes unhealthy. The check of an image was written for Docker, which never does.
    restarts_if_unhealthy: bool,
    ports: Ports,
    namespace: Option<Namespace>,
    has_tty: bool,
    /// Exists while a service with `tty` is launched.
    console: Option<ConsoleSocket>,
    stop_signal: String,
    stop_timeout: Duration,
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
        (plan, values): (&Plan, &PrivateValues),
        layout: &Layout,
        record: Record,
    ) -> Result<Self> {
        let (service, image) = plan.service(name)?;
        let signals = service.process.stop_signal.iter().chain(&image.config.stop_signal);
        let signal = signals.map(|it| it.to_uppercase()).find(|it| !it.is_empty());
        let (definition, address) =
            (layers::definition_hash(service, values), layout.address(name, service));
        let owner = namespace_owner(name, service);
        let network = (address, layout.has_ipv6 && owner.is_some());
        let has_own_check = service.health.as_ref().is_some_and(|it| it.command.is_some());
        Ok(Self {
            name: name.to_owned(),
            depends_on: service.depends_on.clone().into_iter().collect(),
            network_owner: owner.filter(|it| *it != name).map(str::to_owned),
            output: Output::new(Some(name)).cannot("create a pipe")?,
            check_output: Output::new(None).cannot("create a pipe")?,
            must_restart: false,
            is_stopped: record.stopped.is_some(),
            is_replaced: false,
            start_error: None,
            definition,
            restart: service.restart,
            timing: image.timing(service),
            restarts_if_unhealthy: has_own_check && service.restart != RestartPolicy::Never,
            ports: Ports::new((service, &image), network, record.ports, plan.is_on_trial),
            namespace: Namespace::of(&plan.app, layout, name, service),
            has_tty: service.process.tty,
            console: None,
            stop_signal: signal.as_deref().unwrap_or("TERM").trim_start_matches("SIG").to_owned(),
            stop_timeout: duration(service.process.stop_timeout()),
            phase: Phase::Waiting,
            run: Run::new(None),
            has_started: false,
            ends: 0,
            last_end: String::new(),
            restarts: None,
            oom_kills: 0,
        })
    }

    /// Takes from a new unit of the same service what depends on the other services.
    pub(super) fn adopt(&mut self, new: Self) {
        self.depends_on = new.depends_on;
        if let Some((own, new)) = self.namespace.as_mut().zip(new.namespace) {
            own.adopt(new);
        }
    }

    /// Returns whether it runs, and no request ends that.
    pub(super) fn is_running(&self) -> bool {
        self.pid().is_some() && !self.must_restart && !self.is_stopped
    }

    /// Returns whether it is a database server, which keeps all that it has acknowledged on its disk.
    pub(super) fn is_database(&self) -> bool {
        self.pid().is_some_and(ports::is_database)
    }

    /// Kills its check, which would exceed its time limit while the grain is frozen.
    pub(super) fn cancel_check(&mut self) {
        self.run.cancel_check();
    }

    pub(super) fn record(&self) -> Record {
        Record {
            stopped: self.is_stopped.then(|| self.definition.clone()),
            ports: self.ports.seen.clone(),
        }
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

    /// Returns whether it is in its first start, and does not accept clients yet.
    pub(super) fn is_coming_up(&self) -> bool {
        let age = self.run.since.elapsed();
        let is_unready = |pid| {
            !self.run.is_up()
                || self.restart == RestartPolicy::Never
                || self.ports.has_temporary_database(pid)
                || age < LISTENS_WITHIN && self.ports.awaits_declared(pid)
        };
        self.last_end.is_empty()
            && (self.is_launching() || age < COMES_UP_WITHIN && self.pid().is_some_and(is_unready))
    }

    /// Returns whether it has ended, and waits for its restart.
    pub(super) fn is_pausing(&self) -> bool {
        matches!(self.phase, Phase::Pausing(_)) && self.ends > 0
    }

    /// Does not count its ends so far.
    pub(super) fn forget_ends(&mut self) {
        self.ends = 0;
    }

    /// Returns whether a service that depends on this one can start.
    pub(super) fn has_reached(&self, state: Dependency) -> bool {
        let is_reached = match state {
            Dependency::Started => self.has_started || self.is_stopped,
            Dependency::Healthy => matches!(self.phase, Phase::Running(_)) && self.run.is_healthy(),
            Dependency::Completed => false,
        };
        !self.must_restart && (is_reached || self.phase == Phase::Completed)
    }

    /// Returns when [`Self::advance`] has work to do, unless a process ends before.
    pub(super) fn deadline(&self, is_held: bool) -> Option<Instant> {
        match self.phase {
            Phase::Stopping(_, kill_at) => kill_at,
            _ if is_held || self.is_stopped || self.is_replaced => None,
            Phase::Running(_) => {
                let stable = (self.ends > 0 && self.run.is_up()).then(|| self.run.since + STABLE);
                self.run.deadline().into_iter().chain(stable).min()
            }
            Phase::Pausing(until) => Some(until),
            Phase::Waiting | Phase::Launching(_) | Phase::Completed | Phase::Failed => None,
        }
    }

    /// Does the work that is due. `can_start`: its dependencies are met. `is_held`: the grain stops or is paused.
    pub(super) fn advance(&mut self, can_start: bool, is_held: bool) {
        let now = Instant::now();
        let is_due = match self.phase {
            Phase::Stopping(pid, Some(kill_at)) if kill_at <= now => {
                let (name, limit) = (&self.name, self.stop_timeout);
                log(format_args!("{name} has not ended within {limit:?}, and is killed"));
                let _ = kill_process(pid, Signal::KILL);
                self.phase = Phase::Stopping(pid, None);
                false
            }
            _ if is_held => false,
            Phase::Running(pid) => return self.watch(pid),
            Phase::Launching(_) | Phase::Stopping(..) => false,
            Phase::Waiting => can_start,
            Phase::Pausing(until) => until <= now || self.must_restart,
            Phase::Completed | Phase::Failed => self.must_restart,
        };
        // A service must not use the new network of a VPN before the VPN is ready.
        if is_due && !can_start && self.network_owner.is_some() {
            self.phase = Phase::Waiting;
        } else if is_due && !self.is_stopped && !self.is_replaced {
            self.launch();
        }
    }

    fn watch(&mut self, pid: Pid) {
        if self.must_restart || self.is_stopped || self.is_replaced {
            return self.stop();
        }
        if let Some(why) = self.run.lost_health().filter(|_| self.restarts_if_unhealthy) {
            self.count_restart(format!("unhealthy: {why}"));
            return self.stop();
        }
        self.observe(pid);
        if self.run.is_up() && self.run.since.elapsed() >= STABLE {
            self.ends = 0;
        }
    }

    pub(super) fn renew_network(&mut self) -> Result<()> {
        self.namespace.as_mut().map_or(Ok(()), |it| it.renew(&self.name))
    }

    /// Returns whether it runs, and is not about to end again.
    pub(super) fn is_stable(&self) -> bool {
        self.is_running()
            && self.ends == 0
            && (self.run.is_up() || self.run.since.elapsed() >= STABLE)
    }

    /// Ends the pause before its restart, because a program may have removed the cause of its failures.
    pub(super) fn retry(&mut self) {
        self.must_restart |= matches!(self.phase, Phase::Pausing(_));
    }

    fn launch(&mut self) {
        if std::mem::take(&mut self.must_restart) {
            self.ends = 0;
        }
        self.oom_kills = limits::oom_kills(&self.name);
        let launched = self.renew_network().and_then(|()| {
            self.console = self.has_tty.then(|| ConsoleSocket::bind(&self.name)).transpose()?;
            let spawned = self.output.spawn(command(PROGRAM).args(["service", "run", &self.name]));
            spawned.cannot("create a process")
        });
        match launched {
            Ok(pid) => self.phase = Phase::Launching(pid),
            Err(error) => self.fail_start(error),
        }
    }

    /// Asks the service to end, if it runs.
    pub(super) fn stop(&mut self) {
        let Phase::Running(pid) = self.phase else { return };
        self.observe_last_time(pid);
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
            _ if self.run.check_pid() == Some(pid) => self.finish_check(status, self.pid()),
            Phase::Launching(launcher) if launcher == pid => {
                match read_pid(&folder_of(&self.name).join("pid")) {
                    Some(first) if succeeded => {
                        log(format_args!("started {}", self.name));
                        (self.phase, self.run) = (Phase::Running(first), Run::new(self.timing));
                        (self.has_started, self.start_error) = (true, None);
                        self.attach_terminal();
                    }
                    Some(_) | None => {
                        let line = self.output.finish();
                        let why = line.strip_prefix("error: ").unwrap_or(&line);
                        let why = if why.is_empty() { describe(status) } else { why.to_owned() };
                        self.fail_start(why);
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
                let end = self.run.lost_health().filter(|_| !by_itself).map_or(how, str::to_owned);
                self.end(succeeded && by_itself, end.clone());
                if by_itself && matches!(self.phase, Phase::Pausing(_)) {
                    self.count_restart(end);
                }
            }
            _ => return false,
        }
        true
    }

    fn attach_terminal(&mut self) {
        match self.console.take().map(ConsoleSocket::receive).transpose() {
            Ok(terminal) => self.output.terminal = terminal,
            Err(error) => log(format_args!("cannot read the terminal of {}: {error}", self.name)),
        }
    }

    /// Returns its first process while it runs. Only then can another service join its network.
    pub(super) fn pid(&self) -> Option<Pid> {
        if let Phase::Running(pid) = self.phase { Some(pid) } else { None }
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
        self.namespace.iter().for_each(Namespace::disconnect);
        std::mem::replace(&mut self.run, Run::new(None)).cancel_check();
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

    /// Returns its state. `awaited` is a dependency that is not met.
    pub(super) fn state(&self, awaited: Option<&str>) -> State {
        let (last, changing) = (&self.last_end, |words: String| (Activity::Changing, words));
        let (activity, words) = match (self.phase, &self.start_error) {
            _ if self.is_stopped && self.has_processes() => {
                (Activity::Inactive, "stopping".to_owned())
            }
            _ if self.is_stopped => (Activity::Inactive, "stopped".to_owned()),
            (Phase::Completed, _) => (Activity::Active, "completed".to_owned()),
            (_, Some(why)) => (Activity::Failed, format!("unable to start ({why})")),
            _ if self.must_restart && !self.is_waiting() => changing("restarting".to_owned()),
            (Phase::Failed, _) => (Activity::Failed, format!("failed ({last})")),
            _ if self.ends >= ENDS_MAX => (
                Activity::Failed,
                format!("failing ({} ends in a row, the last: {last})", self.ends),
            ),
            (Phase::Waiting, _) => {
                changing(format!("waiting for {}", awaited.unwrap_or("its start")))
            }
            (Phase::Launching(_), _) => changing("starting".to_owned()),
            (Phase::Running(_), _) => self.run.state(),
            (Phase::Stopping(..), _) => changing(match self.run.lost_health() {
                Some(why) => format!("stopping ({why})"),
                None => "stopping".to_owned(),
            }),
            (Phase::Pausing(_), _) => changing(format!("down ({last})")),
        };
        State {
            name: self.name.clone(),
            activity,
            words,
            pid: self.pid().map(|pid| pid.as_raw_pid()),
            address: self.ports.address,
            ports: self.ports.published.clone(),
            restarts: self.restarts.clone(),
        }
    }
}
