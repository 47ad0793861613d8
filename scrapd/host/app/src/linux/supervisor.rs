//! The first process of the container. Its main thread sleeps until a process ends or writes, a client sends a request,
//! or a deadline of a service is reached.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use nix::mount::{MsFlags, mount};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Resource, Rlimit, WaitOptions, WaitStatus};

use super::commands::DONE;
use super::output::{Output, log};
use super::record::{self, Records};
use super::service::Unit;
use super::status::{self, Activity, State};
use super::watcher::Watcher;
use super::{Context as _, RUN, Result, SOCKET};

mod abandoned;
mod pause;
mod rescue;
mod setup;

use abandoned::Abandoned;
use setup::Setup;

/// Time for which a failed setup is reported. Then the supervisor ends, and the keeper starts the container again.
const REPORT_FAILURE: Duration = Duration::from_secs(10);
/// Further clients wait in the queue of the socket.
const CLIENTS_MAX: usize = 512;

struct Supervisor {
    /// In the order of their start.
    units: Vec<Unit>,
    listener: UnixListener,
    clients: Vec<(UnixStream, Request)>,
    abandoned: Vec<Abandoned>,
    /// Processes of no known service. A service can end before crun has reported its pid.
    unclaimed: Vec<(Pid, WaitStatus)>,
    published: Vec<State>,
    is_ending: bool,
    watcher: Watcher,
    /// The records as they were last stored.
    records: Records,
    setup: Setup,
    /// During the pause for an update: the services that keep running.
    pause: Option<BTreeSet<String>>,
    /// Number of pauses so far.
    pauses: u32,
}

enum Request {
    Unread,
    /// The client with this pid runs a program in a service.
    Exec(u32),
    /// The client with this pid waits for the place of a service.
    Rescue(u32, String),
    /// The client with this pid runs a program in the place of a service.
    InPlace(u32, String),
    /// The client waits until this service has started or stopped.
    Change(String),
    /// The client waits until the services that an update touches have stopped.
    Pause,
    /// The client waits until the services of the new plan can start.
    Resume,
}

pub(super) fn main() -> ExitCode {
    let ended = receive_signals().map(|signals| match Supervisor::new() {
        Ok(supervisor) => {
            supervisor.run(&signals);
            ExitCode::SUCCESS
        }
        Err(error) => {
            log(&error);
            let words = format!("unable to start ({error})");
            status::publish(&[State::of_all(Activity::Failed, words)]);
            let until = Instant::now() + REPORT_FAILURE;
            while !is_asked_to_end(&signals) && Instant::now() < until {
                wait([signals.as_fd()].into_iter(), Some(until));
            }
            ExitCode::FAILURE
        }
    });
    ended.unwrap_or_else(super::report)
}

fn receive_signals() -> Result<SignalFd> {
    if std::process::id() != 1 {
        return Err("`supervise` runs only as the first process of a container".to_owned());
    }
    let signals: SigSet = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGCHLD].into_iter().collect();
    signals.thread_block().cannot("block signals")?;
    SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
        .cannot("receive signals")
}

/// Reads all pending signals.
fn is_asked_to_end(signals: &SignalFd) -> bool {
    let all = std::iter::from_fn(|| signals.read_signal().ok().flatten());
    all.filter(|signal| signal.ssi_signo != Signal::SIGCHLD as u32).count() > 0
}

/// Waits until a file is readable, or until the deadline.
fn wait<'a>(files: impl Iterator<Item = BorrowedFd<'a>>, deadline: Option<Instant>) {
    let mut files: Vec<_> =
        files.map(|file| PollFd::from_borrowed_fd(file, PollFlags::IN)).collect();
    let rest = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
    let _ = poll(&mut files, rest.and_then(|rest| Timespec::try_from(rest).ok()).as_ref());
}

impl Supervisor {
    fn new() -> Result<Self> {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o22));
        // Each service needs seven files.
        let maximum = rustix::process::getrlimit(Resource::Nofile).maximum;
        let _ = rustix::process::setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        // LXC makes all mounts shared. With crun 1.21, those of a service would then appear here and in other services.
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)
            .cannot("separate the mounts of the services")?;
        DirBuilder::new().mode(0o700).create(RUN).cannot(format_args!("create {RUN}"))?;
        let listener = UnixListener::bind(SOCKET).cannot(format_args!("listen on {SOCKET}"))?;
        listener.set_nonblocking(true).cannot(format_args!("listen on {SOCKET}"))?;
        let setup = Setup::first()?;
        let (mut units, records) = (Vec::new(), record::load::<Records>(record::SERVICES));
        setup.create_units(&mut units, &records)?;
        Ok(Self {
            units,
            listener,
            clients: Vec::new(),
            abandoned: Vec::new(),
            unclaimed: Vec::new(),
            published: Vec::new(),
            is_ending: false,
            watcher: Watcher::new(&setup.plan)?,
            records,
            setup,
            pause: None,
            pauses: 0,
        })
    }

    fn run(mut self, signals: &SignalFd) {
        loop {
            self.is_ending |= is_asked_to_end(signals);
            for unit in &mut self.units {
                unit.output.read();
                unit.check_output.read();
            }
            self.watcher.read();
            self.reap();
            self.read_requests();
            self.abandoned.retain(|it| !it.try_kill());
            let answer = self.pause_or_resume();
            self.serve_rescues();
            self.advance();
            self.store_records();
            // The status comes first, so that no client sees the state from before its restart.
            self.publish();
            self.answer_clients(answer);
            if self.is_ending && !self.units.iter().any(Unit::has_processes) {
                return;
            }
            let pipes = self.units.iter().flat_map(|it| [&it.output, &it.check_output]);
            let files = pipes.flat_map(Output::sources).chain([signals.as_fd()]);
            let files = files.chain(self.watcher.as_fd());
            let files = files.chain(self.clients.iter().map(|(socket, _)| socket.as_fd()));
            let files =
                files.chain((self.clients.len() < CLIENTS_MAX).then(|| self.listener.as_fd()));
            let deadlines = self.units.iter().filter_map(|it| it.deadline(self.is_held()));
            wait(
                files,
                deadlines.chain(self.abandoned.first().map(|_| abandoned::next_poll())).min(),
            );
        }
    }

    /// Returns whether no service may start.
    fn is_held(&self) -> bool {
        self.is_ending || self.pause.is_some() || self.lacks_data()
    }

    fn lacks_data(&self) -> bool {
        self.setup.plan.app.incoming.is_some()
    }

    /// Returns whether a service has to stop for an update.
    fn is_touched(&self, unit: &Unit) -> bool {
        self.pause.as_ref().is_some_and(|kept| !kept.contains(&unit.name))
    }

    fn reap(&mut self) {
        let units = &mut self.units;
        let mut is_unclaimed =
            |&(pid, status): &_| !units.iter_mut().any(|it| it.reap(pid, status));
        let ended =
            std::iter::from_fn(|| rustix::process::wait(WaitOptions::NOHANG).ok().flatten());
        self.unclaimed.extend(ended.filter(&mut is_unclaimed));
        self.unclaimed.retain(is_unclaimed);
        if !self.units.iter().any(Unit::is_launching) {
            self.unclaimed.clear();
        }
    }

    /// Returns the services for which a service has to wait.
    fn all_awaited<'a>(&'a self, unit: &'a Unit) -> impl Iterator<Item = &'a Unit> {
        self.units.iter().filter(|other| {
            let mut states = unit.depends_on.iter().filter(|(name, _)| *name == other.name);
            states.any(|(_, state)| !other.has_reached(*state))
                || unit.network_owner.as_ref() == Some(&other.name) && other.pid().is_none()
        })
    }

    /// Returns the first dependency of a service that is not met.
    fn awaited<'a>(&'a self, unit: &'a Unit) -> Option<&'a str> {
        self.all_awaited(unit).next().map(|other| other.name.as_str())
    }

    /// Returns the state of each service. One that waits for a stopped service, directly or through others, is
    /// inactive, so that a move or an update of the grain does not wait for it.
    fn states(&self) -> Vec<State> {
        let mut stopped: BTreeMap<&str, &str> = BTreeMap::new();
        let mut states = Vec::new();
        stopped
            .extend(self.units.iter().filter(|it| it.is_stopped).map(|it| (&*it.name, &*it.name)));
        for unit in &self.units {
            let mut state = unit.state(self.awaited(unit));
            let cause = self.all_awaited(unit).find_map(|it| stopped.get(&*it.name).copied());
            if let Some(cause) = cause.filter(|_| unit.is_waiting() && !unit.is_stopped) {
                stopped.insert(&unit.name, cause);
                (state.activity, state.words) =
                    (Activity::Inactive, format!("waiting for {cause}, which is stopped"));
            }
            if self.is_touched(unit) && !unit.has_processes() {
                (state.activity, state.words) =
                    (Activity::Changing, "stopped for an update".to_owned());
            }
            if self.lacks_data() {
                (state.activity, state.words) =
                    (Activity::Inactive, "waiting for its data".to_owned());
            }
            states.push(state);
        }
        states
    }

    fn advance(&mut self) {
        // Many programs end while their database starts, and rely on their restart.
        if self.units.iter().any(Unit::is_pausing) && self.units.iter().any(Unit::is_coming_up) {
            self.units.iter_mut().filter(|it| it.is_pausing()).for_each(Unit::forget_ends);
        }
        for index in 0..self.units.len() {
            let Some(unit) = self.units.get(index) else { continue };
            let can_start = self.awaited(unit).is_none();
            let must_stop = (self.is_ending || self.is_touched(unit)) && !self.is_needed(unit);
            let is_held = self.is_held();
            let Some(unit) = self.units.get_mut(index) else { continue };
            if must_stop {
                unit.stop();
            }
            let was_launching = unit.is_launching();
            unit.advance(can_start, is_held);
            let Some(name) = (unit.is_launching() && !was_launching).then(|| unit.name.clone())
            else {
                continue;
            };
            self.watcher.write_hosts(&name);
            // Services that share the network of this one would stay in its old namespace.
            for other in self.units.iter_mut().filter(|it| it.network_owner.as_ref() == Some(&name))
            {
                other.must_restart |= other.has_processes();
            }
        }
    }

    fn store_records(&mut self) {
        let records = self.units.iter().map(|unit| (unit.name.clone(), unit.record()));
        let records: Records = records.filter(|(_, it)| *it != record::Record::default()).collect();
        if records != self.records {
            record::store(record::SERVICES, &records).unwrap_or_else(log);
            self.records = records;
        }
    }

    /// Returns whether a service that has yet to stop depends on this one, directly or through others.
    fn is_needed(&self, unit: &Unit) -> bool {
        let mut names = vec![&unit.name];
        self.units.iter().any(|other| {
            let depends = other.depends_on.iter().any(|(name, _)| names.contains(&name));
            names.extend(depends.then_some(&other.name));
            depends && other.has_processes() && (self.is_ending || self.is_touched(other))
        })
    }

    fn publish(&mut self) {
        let mut states = self.states();
        states.push(status::combine(&states));
        if states != self.published && status::publish(&states) {
            self.published = states;
        }
    }

    fn read_requests(&mut self) {
        while self.clients.len() < CLIENTS_MAX
            && let Ok((socket, _)) = self.listener.accept()
        {
            if socket.set_nonblocking(true).is_ok() {
                self.clients.push((socket, Request::Unread));
            }
        }
        self.clients.retain_mut(|(socket, request)| {
            // A client writes its one short line at once.
            let mut buffer = [0; 128];
            let line = match socket.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                length => {
                    String::from_utf8_lossy(buffer.get(..length.unwrap_or(0)).unwrap_or_default())
                }
            };
            match request {
                Request::Unread => {
                    if let Some(begun) = begin_request(&line, &mut self.units) {
                        *request = begun;
                        return true;
                    }
                }
                Request::Exec(client) => self.abandoned.push(Abandoned::new(*client, None)),
                Request::InPlace(client, name) => {
                    self.abandoned.push(Abandoned::new(*client, Some(name.clone())));
                }
                Request::Rescue(..) | Request::Change(_) | Request::Pause | Request::Resume => (),
            }
            false
        });
    }

    /// Responds to the requests that are complete. `of_update` is the result of a pause or a resume.
    fn answer_clients(&mut self, of_update: Option<Result<()>>) {
        let of_update = of_update.map(|result| result.err().unwrap_or_else(|| DONE.to_owned()));
        let mut clients = std::mem::take(&mut self.clients);
        clients.retain_mut(|(socket, request)| {
            let answer = match request {
                Request::Change(name) => self.change_result(name),
                Request::Pause | Request::Resume => of_update.clone(),
                Request::Unread | Request::Exec(_) | Request::Rescue(..) | Request::InPlace(..) => {
                    None
                }
            };
            let Some(answer) = answer else { return true };
            let _ = socket.write_all(answer.as_bytes());
            false
        });
        self.clients = clients;
    }

    /// Returns the response to a start, a stop or a restart, unless it is still in progress.
    fn change_result(&self, name: &str) -> Option<String> {
        let Some(unit) = self.units.iter().find(|unit| unit.name == name) else {
            let all: Vec<&str> = self.units.iter().map(|unit| unit.name.as_str()).collect();
            return Some(format!("there is no service `{name}`, only: {}", all.join(", ")));
        };
        match (self.awaited(unit).filter(|_| unit.is_waiting()), &unit.start_error) {
            _ if unit.is_stopped => (!unit.has_processes()).then(|| DONE.to_owned()),
            _ if self.lacks_data() => Some(format!("service `{name}` waits for its data")),
            _ if unit.is_replaced => Some(format!("a program runs in place of `{name}`")),
            (Some(other), _) => Some(format!("service `{name}` waits for `{other}`")),
            _ if unit.must_restart || unit.is_launching() => None,
            (None, Some(why)) => Some(format!("cannot start `{name}`: {why}")),
            (None, None) => Some(DONE.to_owned()),
        }
    }
}

/// Parses the line of a client, and marks the service that it starts, stops or restarts. `None`: the line is invalid.
fn begin_request(line: &str, units: &mut [Unit]) -> Option<Request> {
    match line.trim_end().split_once(' ')? {
        ("exec", pid) => Some(Request::Exec(pid.parse().unwrap_or(0))),
        (verb @ ("start" | "stop" | "restart"), name) => {
            for unit in units.iter_mut().filter(|unit| unit.name == name) {
                let is_down = unit.is_stopped || !unit.has_processes();
                unit.must_restart =
                    verb == "restart" || verb == "start" && (is_down || unit.must_restart);
                unit.is_stopped = verb == "stop";
            }
            Some(Request::Change(name.to_owned()))
        }
        ("rescue", rest) => {
            let (pid, name) = rest.split_once(' ').unwrap_or_default();
            Some(Request::Rescue(pid.parse().unwrap_or(0), name.to_owned()))
        }
        ("pause", _) => Some(Request::Pause),
        ("resume", _) => Some(Request::Resume),
        _ => None,
    }
}
