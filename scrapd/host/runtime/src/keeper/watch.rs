//! The keeper's main loop. It waits for an event, writes the log, reaps children, checks the deadline, and restarts
//! or stops the program.

mod requests;

use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, wait};
use scrap_host_os::cgroups::programs;
use scrap_host_os::processes::{Process, ScopeKind};
use scrap_host_os::{clock, sys};
use scrap_schema::time::BootTime;
use scrap_schema::timing::KILL_MIN;
use scrap_schema::unit::Span;

use super::control_socket::ControlClient;
use super::disk::Disk;
use super::lock::Lock;
use super::protocol::{self, Fsync, InstanceRecord, KeeperOrder, KeeperStatus, StartReply};
use super::shared_slot::KeeperSlot;
use super::system::{ContainerState, HaltRequest};
use super::{sigterm, spawn};
use crate::InstanceState;

/// Time after its start during which an init may not handle requests to halt yet.
const INIT_STARTUP: Span = Span::from_secs(5);
/// Maximum time between the request to end and the kill when the deadline has passed.
const DEADLINE_GRACE: Span = Span::from_secs(1);
// The rest of `kill` is for the kill itself, and for verifying that no process is left.
const _: () = assert!(DEADLINE_GRACE.ms() * 2 <= KILL_MIN.ms());
/// Minimum time between two readings of the kills for lack of memory, which can take many files.
const OOM_READING_PAUSE: Span = Span::from_secs(5);
const PAUSE_FIRST: Span = Span::from_secs(1);
const PAUSE_LAST: Span = Span::from_secs(60);
/// A program that has run this long restarts after the first pause again.
const STABLE_AFTER: Span = Span::from_secs(60);
/// Maximum sleep of the loop. It also limits how late an expired deadline is detected after the machine was suspended.
const TICK_MS: u64 = 1000;

/// The next phase when no process of the program is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextPhase {
    Restart,
    End,
}

#[derive(Debug, Clone, Copy)]
enum KeeperPhase {
    Running {
        since: BootTime,
    },
    /// All processes were asked to end. They are killed from `kill_at` on.
    Terminating {
        since: BootTime,
        kill_at: BootTime,
        then: NextPhase,
        /// Set if no request to halt was sent, because the init may not handle it yet. The keeper tries again. As soon
        /// as it succeeds, this becomes the time of the kill.
        unanswered: Option<BootTime>,
    },
    BackingOff {
        until: BootTime,
    },
    Ended,
}

pub(super) struct Keeper {
    order: KeeperOrder,
    record: InstanceRecord,
    listener: UnixListener,
    clients: Vec<ControlClient>,
    disk: Disk,
    output: PipeReader,
    /// Writing end of the pipe for the output of the program, passed to every start.
    input: PipeWriter,
    /// Additional state for a container.
    system: Option<ContainerState>,
    phase: KeeperPhase,
    main: Option<Main>,
    pause: Span,
    /// The last reading of the kernel's counter of kills for lack of memory, with its time.
    oom_counter: (u64, BootTime),
    /// Slot in the state shared with the guard. It is released when no process of the grain is left.
    slot: KeeperSlot,
    /// Released by the kernel when this process has ended, after the final write of the record.
    _lock: Lock,
}

/// The first process of the program.
struct Main {
    pid: Pid,
    /// Becomes readable when the process ends.
    ended: Option<OwnedFd>,
}

/// Returns the pause before the next restart, if the program has run for `ran` and the last pause was `pause`.
fn next_pause(pause: Span, ran: Span) -> Span {
    if ran >= STABLE_AFTER || pause == Span::ZERO {
        PAUSE_FIRST
    } else {
        (pause + pause).min(PAUSE_LAST)
    }
}

fn exit_text(status: WaitStatus) -> String {
    match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => format!("status {status:?}"),
    }
}

impl Keeper {
    /// Starts the program for the first time.
    pub(super) fn start(
        order: KeeperOrder,
        me: Process,
        boot: String,
        listener: UnixListener,
        disk: Disk,
        (lock, slot): (Lock, KeeperSlot),
    ) -> Result<Self, StartReply> {
        let (output, input) = io::pipe().map_err(StartReply::failed("cannot create a pipe"))?;
        rustix::io::ioctl_fionbio(&output, true)
            .map_err(|error| StartReply::failed("cannot set up a pipe")(error.into()))?;
        let container = order.system.clone().filter(|it| it.scope.kind == ScopeKind::Cgroup);
        let system = container.map(ContainerState::new).transpose();
        let system = system.map_err(StartReply::failed("cannot create a pipe"))?;
        let record = InstanceRecord {
            grain: order.grain,
            epoch: order.epoch,
            command: order.command.clone(),
            keeper: me,
            boot,
            tag: order.tag.clone(),
            scope: order.system.as_ref().map(|system| system.scope.clone()),
            groups: order.groups.clone(),
            status: KeeperStatus::started(order.deadline),
        };
        // Write the record before the program starts, so that its processes can always be found.
        protocol::write_record(&order.folder, &record, Fsync::Yes)
            .map_err(StartReply::failed("cannot write keeper.json"))?;
        let phase = KeeperPhase::Running { since: clock::boot_time() };
        let (clients, pause) = (Vec::new(), Span::ZERO);
        let oom_counter = (programs::count_oom_kills(&order.groups), clock::boot_time());
        let (main, _lock) = (None, lock);
        let mut keeper = Self {
            order,
            record,
            listener,
            clients,
            disk,
            output,
            input,
            system,
            phase,
            main,
            pause,
            oom_counter,
            slot,
            _lock,
        };
        // Writing the record may have taken long.
        if keeper.is_deadline_passed() {
            keeper.record.status.last_exit = Some("its lease expired before it started".to_owned());
            keeper.finish();
            return Err(StartReply::TooLate);
        }
        if let Err(error) = keeper.spawn() {
            keeper.finish();
            let program = keeper.order.command.first().cloned().unwrap_or_default();
            return Err(StartReply::program(program, &error));
        }
        Ok(keeper)
    }

    /// Starts the program. A failure becomes its last exit.
    fn spawn(&mut self) -> io::Result<()> {
        if let Some(system) = &self.system {
            // LXC would not use an existing cgroup.
            system.remove_cgroup();
            self.oom_counter.0 = 0;
        }
        let errors = self.system.as_mut().map_or(&self.input, ContainerState::prepare_start);
        let pid = spawn::start(&self.order, &self.input, errors).inspect_err(|error| {
            self.record.status.last_exit = Some(format!("cannot be started: {error}"));
        })?;
        self.main = Some(Main { pid, ended: sys::process::watch(pid).ok() });
        Ok(())
    }

    /// Runs the loop until the grain has ended.
    pub(super) fn run(mut self) -> io::Result<()> {
        while !matches!(self.phase, KeeperPhase::Ended) {
            self.wait();
            self.write_log();
            self.read_container_messages();
            self.reap();
            self.read_requests();
            if sigterm::take_received() {
                self.stop(Span::from_ms(self.order.grace_ms));
            }
            self.check_deadline();
            self.advance_phase();
        }
        self.finish();
        Ok(())
    }

    fn wait(&mut self) {
        let now = clock::boot_time();
        let until = |moment: BootTime| moment.since(now).ms().min(TICK_MS);
        let mut timeout = match self.phase {
            KeeperPhase::Running { .. } => TICK_MS,
            KeeperPhase::BackingOff { until: moment } => until(moment),
            // Check often at first, because most programs end quickly.
            KeeperPhase::Terminating { since, .. } if now.since(since).ms() < 300 => 10,
            KeeperPhase::Terminating { .. } => 50,
            KeeperPhase::Ended => 0,
        };
        if let Some(deadline) = self.record.status.deadline
            && matches!(self.phase, KeeperPhase::Running { .. } | KeeperPhase::BackingOff { .. })
        {
            timeout = timeout.min(until(deadline));
        }
        let mut fds = vec![PollFd::new(&self.listener, PollFlags::IN)];
        // Read no more output while the queue for the disk is full. The program then blocks when it writes.
        let has_room = self.disk.has_room();
        if has_room {
            fds.push(PollFd::new(&self.output, PollFlags::IN));
        } else {
            timeout = timeout.min(50);
        }
        let messages = self.system.as_ref().map(ContainerState::messages);
        fds.extend(messages.map(|messages| PollFd::new(messages, PollFlags::IN)));
        fds.extend(self.clients.iter().map(|client| PollFd::new(&client.stream, PollFlags::IN)));
        let ended = self.main.as_ref().and_then(|main| main.ended.as_ref());
        fds.extend(ended.map(|fd| PollFd::new(fd, PollFlags::IN)));
        // Without a descriptor that reports the end of the program, check more often.
        let timeout =
            if ended.is_none() && self.main.is_some() { timeout.min(100) } else { timeout };
        let timeout = i64::try_from(timeout).unwrap_or(1000);
        let timeout = Timespec { tv_sec: timeout / 1000, tv_nsec: (timeout % 1000) * 1_000_000 };
        // An interrupted wait is only shorter.
        let _ = poll(&mut fds, Some(&timeout));
    }

    fn write_log(&mut self) {
        let mut buffer = [0; 8192];
        // Limited, so that a program with endless output cannot keep the loop from checking the deadline.
        for _ in 0..64 {
            if !self.disk.has_room() {
                return;
            }
            let Ok(length) = self.output.read(&mut buffer) else { return };
            let bytes = buffer.get(..length).unwrap_or_default();
            match &mut self.system {
                Some(system) => self.disk.log(&system.normalize_line_ends(bytes)),
                None => self.disk.log(bytes),
            }
        }
    }

    fn read_container_messages(&mut self) {
        let lines = self.system.as_mut().map(ContainerState::read_messages).unwrap_or_default();
        if !lines.is_empty() {
            self.disk.log(&lines);
        }
    }

    /// Reaps every child that has ended: the program, and orphaned processes that the keeper has adopted.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if self.main.as_ref().is_some_and(|main| main.pid == pid) {
                self.main = None;
                self.read_container_messages();
                self.record.status.last_exit = Some(self.exit_reason(status));
                if let KeeperPhase::Running { since } = self.phase {
                    let ran = clock::boot_time().since(since);
                    self.pause = next_pause(self.pause, ran);
                    self.stop_processes(NextPhase::Restart, DEADLINE_GRACE);
                }
            }
        }
    }

    /// Returns how the program has ended, and whether it or another process of the grain needed too much memory.
    fn exit_reason(&mut self, status: WaitStatus) -> String {
        let end = self.system.as_ref().and_then(|system| system.exit_reason(status));
        let end = end.unwrap_or_else(|| exit_text(status));
        match self.count_oom_kills() > 0 {
            true => format!("{end} after the kernel killed a process for too much memory"),
            false => end,
        }
    }

    /// Adds the kills for lack of memory since the last call to the status, and returns their number.
    fn count_oom_kills(&mut self) -> u64 {
        let of_container = self.system.as_ref().map_or(0, ContainerState::oom_kills);
        let counter = of_container + programs::count_oom_kills(&self.order.groups);
        // The counter of a container ends with its cgroup.
        let new = counter.saturating_sub(self.oom_counter.0);
        self.oom_counter = (counter, clock::boot_time());
        self.record.status.oom_kills += new;
        new
    }

    /// Returns whether the program ends again and again.
    fn is_unstable(&self) -> bool {
        let has_recovered = match self.phase {
            KeeperPhase::Running { since } => clock::boot_time().since(since) >= STABLE_AFTER,
            KeeperPhase::Terminating { .. } | KeeperPhase::BackingOff { .. } => false,
            KeeperPhase::Ended => true,
        };
        // The pause after the first short run is the shortest one.
        self.pause > PAUSE_FIRST && !has_recovered
    }

    fn state(&self) -> InstanceState {
        match self.phase {
            KeeperPhase::Running { .. } => InstanceState::Running,
            KeeperPhase::BackingOff { .. }
            | KeeperPhase::Terminating { then: NextPhase::Restart, .. } => {
                InstanceState::BackingOff
            }
            KeeperPhase::Terminating { then: NextPhase::End, .. } => InstanceState::Stopping,
            KeeperPhase::Ended => InstanceState::Stopped,
        }
    }

    fn is_deadline_passed(&self) -> bool {
        self.record.status.deadline.is_some_and(|deadline| deadline <= clock::boot_time())
    }

    fn check_deadline(&mut self) {
        if self.is_deadline_passed() {
            self.stop(DEADLINE_GRACE.min(Span::from_ms(self.order.grace_ms)));
        }
    }

    /// Begins to stop the grain. If this has already begun, the time of the kill can only move to an earlier time.
    fn stop(&mut self, grace: Span) {
        match &mut self.phase {
            KeeperPhase::Terminating { kill_at, then: NextPhase::End, unanswered, .. } => {
                let end = clock::boot_time() + grace;
                *kill_at = (*kill_at).min(end);
                *unanswered = unanswered.map(|until| until.min(end));
            }
            KeeperPhase::Running { .. }
            | KeeperPhase::BackingOff { .. }
            | KeeperPhase::Terminating { then: NextPhase::Restart, .. } => {
                self.stop_processes(NextPhase::End, grace)
            }
            KeeperPhase::Ended => (),
        }
    }

    /// Asks all processes of the program to end.
    fn stop_processes(&mut self, then: NextPhase, grace: Span) {
        let since = clock::boot_time();
        let end = since + grace;
        let young_until = match self.phase {
            KeeperPhase::Running { since: started } => started + INIT_STARTUP,
            KeeperPhase::Terminating { .. }
            | KeeperPhase::BackingOff { .. }
            | KeeperPhase::Ended => since,
        };
        let (kill_at, unanswered) = match self.request_halt() {
            HaltRequest::Sent => (end, None),
            HaltRequest::NotSent if young_until > since => (end.min(young_until), Some(end)),
            HaltRequest::NotSent => (since, None),
        };
        self.phase = KeeperPhase::Terminating { since, kill_at, then, unanswered };
    }

    fn request_halt(&self) -> HaltRequest {
        if let Some(system) = &self.system {
            return system.request_halt(&self.record.grain_processes(), &self.record.tag);
        }
        match self.main.as_ref().filter(|_| self.record.scope.is_some()) {
            // The launcher of a jail shuts it down. It is not reaped yet, so its pid is valid.
            Some(launcher) => drop(rustix::process::kill_process(launcher.pid, Signal::TERM)),
            None => self.signal_all(Signal::TERM),
        }
        HaltRequest::Sent
    }

    /// Sends a signal to all remaining processes. If they cannot be read now, the next step tries again.
    fn signal_all(&self, signal: Signal) {
        for member in self.record.grain_processes().members().unwrap_or_default() {
            member.signal(signal);
        }
    }

    fn is_empty(&self) -> bool {
        self.main.is_none() && self.record.grain_processes().verify_end()
    }

    fn kill(&self) {
        if let Some(scope) = &self.record.scope {
            scope.kill();
        }
        self.signal_all(Signal::KILL);
    }

    fn advance_phase(&mut self) {
        let now = clock::boot_time();
        match self.phase {
            KeeperPhase::Running { .. } | KeeperPhase::Ended => (),
            KeeperPhase::Terminating { since, kill_at, then, unanswered } => {
                if self.is_empty() {
                    if let Some(system) = &self.system {
                        system.remove_cgroup();
                    }
                    self.phase = match then {
                        NextPhase::End => KeeperPhase::Ended,
                        NextPhase::Restart => KeeperPhase::BackingOff { until: now + self.pause },
                    };
                    self.queue_record();
                } else if now >= kill_at {
                    // An init that supports no request to halt is killed at once, which is its normal end.
                    let had_time = unanswered.is_none() && kill_at > since;
                    self.record.status.killed |= had_time && then == NextPhase::End;
                    self.kill();
                } else if let Some(until) = unanswered
                    && self.request_halt() == HaltRequest::Sent
                {
                    self.phase =
                        KeeperPhase::Terminating { since, kill_at: until, then, unanswered: None };
                }
            }
            KeeperPhase::BackingOff { until } if until <= now => self.restart(now),
            KeeperPhase::BackingOff { .. } => (),
        }
    }

    fn restart(&mut self, now: BootTime) {
        self.record.status.restarts = self.record.status.restarts.saturating_add(1);
        if self.spawn().is_ok() {
            self.phase = KeeperPhase::Running { since: now };
        } else {
            self.pause = next_pause(self.pause, Span::ZERO);
            self.phase = KeeperPhase::BackingOff { until: now + self.pause };
        }
        self.queue_record();
    }

    /// Queues the current record for writing. If the disk fails, the daemon can still ask this keeper.
    fn queue_record(&mut self) {
        self.record.status.state = self.state();
        let stable = if self.main.is_none() { Fsync::Yes } else { Fsync::NotNow };
        self.disk.queue_record(&self.record, stable);
    }

    /// Ends the keeper's work when no process of the grain is left. Releases the slot first, so that the guard does not
    /// wait for the remaining log output.
    fn finish(&mut self) {
        self.phase = KeeperPhase::Ended;
        self.slot.release();
        programs::remove(&self.order.groups);
        // Make room for the last output of the program.
        self.disk.flush(None);
        self.write_log();
        let _ = std::fs::remove_file(protocol::socket_path(&self.order.folder));
        self.queue_record();
        self.disk.flush(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_minute_and_begin_again() {
        let mut pause = Span::ZERO;
        let mut pauses = Vec::new();
        for _ in 0..8 {
            pause = next_pause(pause, Span::from_secs(1));
            pauses.push(pause.ms() / 1000);
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(next_pause(pause, STABLE_AFTER), PAUSE_FIRST);
    }
}
