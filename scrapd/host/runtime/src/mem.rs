//! In-memory runtime: instances are rows of a map, and every call checks their deadlines. Starts no program except in
//! `exec` and in copies of files, which run the real program directly on the host.
//!
//! **Invariant:** it passes the same contract tests as the real backends, so it rejects what they reject.
//!
//! **Never:** access a disk, or start a program except for `exec` and `copy`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use rustix::process::Signal;
use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::Usage;
use scrap_host_os::processes::{self, Process};
use scrap_host_os::sync::lock;
use scrap_host_os::{clock, run};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::{Bytes, Span};
use tokio::net::TcpStream;

use crate::file_copy::FileCopy;
use crate::keepers::exec::program_failed;
use crate::keepers::io_cause;
use crate::log::{marks_between, tail_offset};
use crate::terminal::Terminal;
use crate::{
    CauseResult, Exec, ExecChild, Instance, InstanceState, Listener, Listing, LogChunk, LogMark,
    Result, Runtime, RuntimeCause, RuntimeError, ServiceState, Start, StopOutcome, Window,
    connect_from_here,
};

mod test_access;

type BootClock = Arc<dyn Fn() -> BootTime + Send + Sync>;

/// In-memory implementation of [`Runtime`]. Clones share the same instances, so a test can model a restarted daemon.
#[derive(Clone)]
pub struct MemRuntime {
    rows: Arc<Mutex<BTreeMap<GrainId, MemInstance>>>,
    clock: BootClock,
    /// The program that copies files.
    keeper: PathBuf,
}

#[derive(Debug, Clone)]
struct MemInstance {
    order: Start,
    instance: Instance,
    usage: Usage,
    log: Vec<u8>,
    /// Bytes dropped from the beginning of the log.
    dropped: u64,
    marks: Vec<LogMark>,
    unkillable: bool,
    frozen: bool,
    /// Real processes that `exec` started.
    exec_processes: Vec<Process>,
}

impl fmt::Debug for MemRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemRuntime").field("rows", &self.rows).finish_non_exhaustive()
    }
}

impl Default for MemRuntime {
    fn default() -> Self {
        Self::new()
    }
}

impl MemInstance {
    fn new(order: Start) -> Self {
        let instance = Instance {
            grain: order.grain,
            epoch: order.epoch,
            state: InstanceState::Running,
            restarts: 0,
            unstable: false,
            oom_kills: 0,
            last_exit: None,
            deadline: order.deadline,
        };
        let usage = Usage { cpu_ms: 0, memory: Bytes(1 << 20), processes: 1 };
        let (log, exec_processes) = (Vec::new(), Vec::new());
        Self {
            order,
            instance,
            usage,
            log,
            dropped: 0,
            marks: Vec::new(),
            unkillable: false,
            frozen: false,
            exec_processes,
        }
    }

    fn is_live(&self) -> bool {
        match self.instance.state {
            InstanceState::Running | InstanceState::BackingOff | InstanceState::Stopping => true,
            InstanceState::Stopped => false,
        }
    }

    fn end(&mut self, exit: &str) {
        for process in self.exec_processes.drain(..) {
            process.signal(Signal::KILL);
        }
        self.instance.last_exit = Some(exit.to_owned());
        self.instance.state =
            if self.unkillable { InstanceState::Stopping } else { InstanceState::Stopped };
    }

    fn stop_if_expired(&mut self, now: BootTime) {
        if self.is_live() && self.instance.deadline.is_some_and(|deadline| deadline <= now) {
            self.end("deadline passed");
        }
    }
}

fn not_running(work: &'static str, grain: GrainId) -> RuntimeError {
    RuntimeError { work, grain, cause: RuntimeCause::NotRunning }
}

impl MemRuntime {
    /// Returns the order that the running instance was started with.
    #[must_use]
    pub fn order(&self, grain: GrainId) -> Option<Start> {
        lock(&self.rows).get(&grain).filter(|row| row.is_live()).map(|row| row.order.clone())
    }

    /// Creates a runtime without instances that uses the system clock.
    #[must_use]
    pub fn new() -> Self {
        Self::with_clock(clock::boot_time)
    }

    /// Creates a runtime without instances that uses a clock controlled by the test.
    #[must_use]
    pub fn with_clock(clock: impl Fn() -> BootTime + Send + Sync + 'static) -> Self {
        Self { rows: Arc::default(), clock: Arc::new(clock), keeper: "scrap-keeper".into() }
    }

    /// Runs an action on a running instance. `work` names it in the error if there is none.
    fn with_live<T>(
        &self,
        work: &'static str,
        grain: GrainId,
        action: impl FnOnce(&mut MemInstance) -> T,
    ) -> Result<T> {
        let result = self.with(|rows| rows.get_mut(&grain).filter(|row| row.is_live()).map(action));
        result.ok_or_else(|| not_running(work, grain))
    }

    fn change(&self, grain: GrainId, change: impl FnOnce(&mut MemInstance)) {
        self.with(|rows| rows.get_mut(&grain).map(change));
    }

    fn with<T>(&self, action: impl FnOnce(&mut BTreeMap<GrainId, MemInstance>) -> T) -> T {
        let now = (self.clock)();
        let mut rows = lock(&self.rows);
        for row in rows.values_mut() {
            row.stop_if_expired(now);
        }
        action(&mut rows)
    }
}

/// Checks a start order against the existing instance. Returns true if a new instance must be started, and false if it
/// is running already. Rejects an order of an older epoch, and stops an instance of an older epoch.
fn needs_start(row: &mut MemInstance, order: &Start) -> CauseResult<bool> {
    if !row.is_live() {
        return Ok(true);
    }
    let held = row.instance.epoch;
    if order.epoch < held {
        return Err(RuntimeCause::Stale { offered: order.epoch, held });
    }
    if order.epoch == held && row.instance.state != InstanceState::Stopping {
        return Ok(false);
    }
    row.end("stopped");
    if row.is_live() { Err(RuntimeCause::StillAlive { left: 1 }) } else { Ok(true) }
}

/// Returns a piece of the log of an instance.
fn log_chunk(row: &MemInstance, from: u64, tail: Option<u32>, limit: usize) -> LogChunk {
    let (log, first) = (&row.log, row.dropped);
    let begin = match tail {
        Some(lines) => tail_offset(log, lines),
        None => usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX).min(log.len()),
    };
    let text: Vec<u8> = log.iter().skip(begin).take(limit).copied().collect();
    let from = first + begin as u64;
    let next = from + text.len() as u64;
    let marks = marks_between(row.marks.iter().copied(), from, next);
    LogChunk { text, next, marks }
}

impl Runtime for MemRuntime {
    async fn list(&self) -> CauseResult<Listing> {
        let instances = self.with(|rows| rows.values().map(|row| row.instance.clone()).collect());
        Ok(Listing { instances, unclear: Vec::new() })
    }

    async fn start(&self, order: Start) -> Result<()> {
        let grain = order.grain;
        let now = (self.clock)();
        let failed = |cause| RuntimeError { work: "start", grain, cause };
        run::split(&order.command)
            .map_err(|source| failed(RuntimeCause::Program { program: String::new(), source }))?;
        self.with(|rows| {
            if let Some(row) = rows.get_mut(&grain)
                && !needs_start(row, &order).map_err(failed)?
            {
                return Ok(());
            }
            if order.deadline.is_some_and(|deadline| deadline <= now) {
                return Err(failed(crate::deadline_passed()));
            }
            let old = rows.remove(&grain);
            let mut row = MemInstance::new(order);
            if let Some(old) = old {
                (row.log, row.dropped, row.marks) = (old.log, old.dropped, old.marks);
                row.unkillable = old.unkillable;
            }
            rows.insert(grain, row);
            Ok(())
        })
    }

    async fn stop(&self, grain: GrainId, _grace: Span) -> Result<StopOutcome> {
        self.with(|rows| {
            let Some(row) = rows.get_mut(&grain).filter(|row| row.is_live()) else {
                return Ok(StopOutcome::Ended);
            };
            row.end("signal 15");
            if row.is_live() {
                let cause = RuntimeCause::StillAlive { left: 1 };
                return Err(RuntimeError { work: "stop", grain, cause });
            }
            Ok(StopOutcome::Ended)
        })
    }

    async fn arm(&self, grain: GrainId, deadline: BootTime) -> Result<()> {
        self.with_live("set the deadline of", grain, |row| {
            row.instance.deadline = row.instance.deadline.max(Some(deadline));
        })
    }

    async fn disarm(&self, grain: GrainId) -> Result<()> {
        self.with_live("remove the deadline of", grain, |row| row.instance.deadline = None)
    }

    async fn extend(&self, deadline: BootTime) -> CauseResult<Vec<RuntimeError>> {
        self.with(|rows| {
            for row in rows
                .values_mut()
                .filter(|row| row.is_live() && row.instance.state != InstanceState::Stopping)
            {
                row.instance.deadline = row.instance.deadline.map(|held| held.max(deadline));
            }
        });
        Ok(Vec::new())
    }

    async fn set_limits(&self, grain: GrainId, limits: Limits) -> Result<()> {
        self.change(grain, |row| {
            (row.order.memory, row.order.cpu) = (limits.memory, limits.cpu);
            match &mut row.order.system {
                Some(system) => system.pids = limits.pids,
                None => row.order.pids = limits.pids,
            }
        });
        Ok(())
    }

    async fn usage(&self, grain: GrainId) -> Result<Usage> {
        self.with_live("read the usage of", grain, |row| row.usage)
    }

    async fn logs(
        &self,
        grain: GrainId,
        from: u64,
        tail: Option<u32>,
        limit: usize,
    ) -> Result<LogChunk> {
        self.with(|rows| {
            let row = rows.get(&grain).ok_or_else(|| not_running("read the log of", grain))?;
            Ok(log_chunk(row, from, tail, limit))
        })
    }

    async fn exec(&self, exec: Exec) -> Result<ExecChild> {
        let order =
            self.order(exec.grain).ok_or_else(|| not_running("run a program in", exec.grain))?;
        let failed = |source| {
            let cause = program_failed(&exec.command, source);
            RuntimeError { work: "run a program in", grain: exec.grain, cause }
        };
        let (program, arguments) = run::split(&exec.command).map_err(failed)?;
        let mut command = run::command(program, arguments);
        command.envs(&order.env).envs(&exec.env);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let terminal = match exec.tty {
            Some(window) => {
                let (terminal, end) = Terminal::open(window).map_err(failed)?;
                command.stdout(end.try_clone().map_err(failed)?);
                command.stderr(end.try_clone().map_err(failed)?).stdin(end);
                Some(terminal)
            }
            None => None,
        };
        let child = command.spawn().map_err(failed)?;
        let process = child.id().and_then(|pid| processes::stat(i32::try_from(pid).ok()?).ok()?);
        self.change(exec.grain, |row| row.exec_processes.extend(process.map(|stat| stat.process)));
        Ok(ExecChild { child, terminal })
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> Result<ExecChild> {
        self.order(grain).ok_or_else(|| not_running("copy files of", grain))?;
        self.copy_at_rest(grain, Path::new("/"), copy).await
    }

    async fn copy_at_rest(
        &self,
        grain: GrainId,
        _data: &Path,
        copy: &FileCopy,
    ) -> Result<ExecChild> {
        let failed = |source| {
            let cause = io_cause("cannot start the copy", source);
            RuntimeError { work: "copy files into", grain, cause }
        };
        let words = copy.command(&self.keeper, None);
        let (program, arguments) = run::split(&words).map_err(failed)?;
        let mut command = run::command(program, arguments);
        command.current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(ExecChild { child: command.spawn().map_err(failed)?, terminal: None })
    }

    async fn prepare(&self, _grain: GrainId, _data: &Path, _ids: IdRange) -> CauseResult<()> {
        Ok(())
    }

    async fn console(&self, grain: GrainId, _window: Window) -> Result<ExecChild> {
        self.order(grain).ok_or_else(|| not_running("open the console of", grain))?;
        Err(RuntimeError { work: "open the console of", grain, cause: crate::no_console() })
    }

    async fn freeze(&self, grain: GrainId) -> Result<()> {
        self.with_live("freeze", grain, |row| row.frozen = true)
    }

    async fn thaw(&self, grain: GrainId) -> Result<()> {
        self.with_live("thaw", grain, |row| row.frozen = false)
    }

    async fn services(&self, grain: GrainId) -> Result<Vec<ServiceState>> {
        self.order(grain).ok_or_else(|| not_running("list the services of", grain))?;
        Ok(Vec::new())
    }

    /// The programs of these grains do not exist, so any program of this machine counts as one of the grain.
    async fn listener(
        &self,
        grain: GrainId,
        port: u16,
        destination: Option<IpAddr>,
    ) -> Result<Listener> {
        self.order(grain).ok_or_else(|| not_running("read the sockets of", grain))?;
        let found = processes::listening_sockets(Process::current().pid, port, destination);
        let sockets = found.map_err(|source| {
            let cause = io_cause("cannot read the sockets of this machine", source);
            RuntimeError { work: "read the sockets of", grain, cause }
        })?;
        Ok(if sockets.is_empty() { Listener::NoProgram } else { Listener::Grain })
    }

    async fn connect(
        &self,
        grain: GrainId,
        port: u16,
        addresses: Vec<IpAddr>,
    ) -> Result<TcpStream> {
        self.order(grain).ok_or_else(|| not_running("connect to", grain))?;
        let connected = connect_from_here(port, &addresses).await;
        connected.map_err(|cause| RuntimeError { work: "connect to", grain, cause })
    }

    async fn forget(&self, grain: GrainId) -> Result<()> {
        self.with(|rows| match rows.get(&grain) {
            Some(row) if row.is_live() => {
                let cause = RuntimeCause::StillAlive {
                    left: usize::try_from(row.usage.processes).unwrap_or(usize::MAX),
                };
                Err(RuntimeError { work: "delete the record of", grain, cause })
            }
            Some(_) | None => {
                rows.remove(&grain);
                Ok(())
            }
        })
    }
}
