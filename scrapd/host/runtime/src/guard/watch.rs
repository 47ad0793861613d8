//! The guard's main loop. It checks all slots, kills grains that have outlived their lease, feeds the watchdog, and
//! reports closed registrations. It allocates no memory, does not write to a disk, and never blocks.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use rustix::process::Signal;
use scrap_host_os::clock;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::time::BootTime;
use scrap_schema::timing::KILL_MIN;
use scrap_schema::unit::Span;

use super::attest::{Attestation, Token};
use super::count;
use super::shared_state::{GuardSlot, Holder, PEERS_MAX, SharedState};
use super::signals::ShutdownSignals;
use super::sweep::{NameBuffers, Sweep, SweepMode};
use super::watchdog::Watchdog;

/// Time after the deadline within which a keeper should have stopped its grain.
const GRACE: Span = Span::from_ms(1200);
// The guard needs the rest of `kill`.
const _: () = assert!(GRACE.ms() + 500 <= KILL_MIN.ms());
/// Maximum pause between two rounds, and the pause while a grain has outlived its lease.
const PAUSE: Span = Span::from_ms(500);
const PAUSE_SHORT: Span = Span::from_ms(50);
/// Number of attempts to kill a grain in the first round. Most processes disappear immediately. In later rounds there
/// is only one attempt, because a process that cannot be killed, for example while its storage hangs, would otherwise
/// keep the guard busy all the time.
const TRIES: u32 = 10;
/// Interval of the datagrams that report a closed registration.
const REPORT_INTERVAL: Span = Span::from_secs(1);
/// Time that a daemon may need to restart.
const DAEMON_RESTART_GRACE: Span = Span::from_secs(5);
/// Time after the end of the lease during which the guard repeats its report.
const ATTESTATION_REPEAT: Span = Span::from_secs(120);

/// Result of a pass over all slots.
#[derive(Debug, Default, PartialEq, Eq)]
struct SlotSummary {
    /// There is a grain.
    has_grain: bool,
    /// A grain has a deadline, or may get one in a moment.
    armed: bool,
    /// A grain has outlived its deadline.
    overdue: bool,
    /// Time of the next deadline or kill.
    next: Option<BootTime>,
}

pub(super) struct Watch {
    shared_state: SharedState,
    sweep: Sweep,
    watchdog: Option<Watchdog>,
    signals: ShutdownSignals,
    /// A signal has asked the guard to end.
    shutdown_requested: bool,
    /// The watchdog that the daemon requested when the present one could not be disarmed.
    refused: Option<u64>,
    /// Sockets for IPv4 and IPv6.
    sockets: [Option<UdpSocket>; 2],
    last_report: BootTime,
    /// The last registration under which a grain had a deadline. The guard reports the end of this one only.
    armed_under: Option<BootId>,
    /// Time since which there has been no daemon.
    unused_since: Option<BootTime>,
}

fn open_socket(address: SocketAddr) -> Option<UdpSocket> {
    let socket = UdpSocket::bind(address).ok()?;
    // A send that blocks must not delay the next round.
    socket.set_nonblocking(true).ok()?;
    Some(socket)
}

impl Watch {
    /// Creates the loop with everything that it needs.
    pub(super) fn new(
        shared_state: SharedState,
        sweep: Sweep,
        watchdog: Option<Watchdog>,
        signals: ShutdownSignals,
    ) -> Self {
        let sockets =
            [(Ipv4Addr::UNSPECIFIED, 0).into(), (Ipv6Addr::UNSPECIFIED, 0).into()].map(open_socket);
        let (last_report, armed_under, unused_since) = (BootTime::default(), None, None);
        Self {
            shared_state,
            sweep,
            watchdog,
            signals,
            shutdown_requested: false,
            refused: None,
            sockets,
            last_report,
            armed_under,
            unused_since,
        }
    }

    /// Runs until no grain and no daemon needs the guard any more.
    pub(super) fn run(mut self) {
        let before = count::allocation_count();
        loop {
            let pause = match self.run_round(clock::boot_time()) {
                Some(pause) => pause,
                None if self.watchdog.as_ref().is_none_or(Watchdog::disarm) => {
                    self.shared_state.remove_if_unused();
                    return;
                }
                // A watchdog that cannot be disarmed has to be fed until the machine is off.
                None => PAUSE,
            };
            self.shared_state.record_heartbeat(
                clock::boot_time(),
                count::allocation_count().saturating_sub(before),
            );
            self.shutdown_requested |= self.signals.wait(Duration::from_millis(pause.ms()));
        }
    }

    /// Applies the watchdog settings of the daemon: another timeout, another device, or none. For the last two, the
    /// present device is disarmed. This is tried only once for each request, because every attempt also feeds the
    /// device.
    fn apply_watchdog_settings(&mut self) {
        let Some(watchdog) = &mut self.watchdog else { return };
        let (requested_device, timeout) = self.shared_state.requested_watchdog();
        if watchdog.device_id() != requested_device {
            if self.refused != Some(requested_device) && watchdog.disarm() {
                self.watchdog = None;
                self.shared_state.set_watchdog(0, Span::ZERO);
            } else {
                self.refused = Some(requested_device);
            }
        } else if watchdog.requested_timeout() != timeout {
            watchdog.change_timeout(timeout);
            self.shared_state.set_watchdog(watchdog.device_id(), watchdog.timeout());
        }
    }

    /// Runs one round. Returns the pause before the next one, or `None` if the guard is no longer needed.
    fn run_round(&mut self, now: BootTime) -> Option<Span> {
        let summary = self.check_slots(now);
        // A change feeds or disarms the watchdog, which must not happen while a grain has outlived its deadline.
        if !summary.overdue {
            self.apply_watchdog_settings();
        }
        let was_fed = self.pet_watchdog(&summary, now);
        if summary.armed {
            self.armed_under = self.shared_state.registration();
        } else {
            self.report_expired_lease(now);
        }
        if self.can_exit(&summary, now) {
            return None;
        }
        if summary.overdue || !was_fed {
            return Some(PAUSE_SHORT);
        }
        let next = summary.next.map_or(PAUSE, |next| next.since(now));
        Some(next.clamp(PAUSE_SHORT, PAUSE))
    }

    /// Feeds the watchdog if no grain has outlived its deadline. Returns `false` if the result of the last pass is too
    /// old, because this process was suspended meanwhile.
    fn pet_watchdog(&self, summary: &SlotSummary, checked_at: BootTime) -> bool {
        let Some(watchdog) = self.watchdog.as_ref().filter(|_| !summary.overdue) else {
            return true;
        };
        let now = clock::boot_time();
        let before_deadlines = summary.next.is_none_or(|next| now < next);
        let is_recent =
            before_deadlines && now.since(checked_at).ms() < watchdog.timeout().ms() / 2;
        if is_recent {
            watchdog.pet();
        }
        is_recent
    }

    fn check_slots(&mut self, now: BootTime) -> SlotSummary {
        let mut summary = SlotSummary::default();
        // Borrow the fields separately, because the loop changes only `sweep`.
        let Self { shared_state, sweep, .. } = self;
        for slot in shared_state.slots() {
            let holder = slot.holder();
            match holder {
                Holder::Free => continue,
                Holder::Entering(pid) if !sweep.is_pid_alive(pid) => {
                    slot.release_for(holder);
                    continue;
                }
                Holder::Entering(_) => summary.armed = true,
                Holder::Keeper(keeper) => {
                    if !sweep.is_alive(keeper) && has_no_processes(sweep, &slot) {
                        slot.release_for(holder);
                        continue;
                    }
                    if let Some(deadline) = slot.deadline() {
                        summary.armed = true;
                        let end = deadline + GRACE;
                        if now >= end {
                            let first = slot.mark_as_killed();
                            if first {
                                shared_state.count_kill();
                            }
                            if kill_grain(sweep, &slot, if first { TRIES } else { 1 }) {
                                slot.release_for(holder);
                                continue;
                            }
                            // Killing many grains takes time. Update the heartbeat, so that the daemon does not take
                            // this guard for a hung one.
                            shared_state.update_heartbeat(clock::boot_time());
                        }
                        // From the deadline until the grain is gone, the watchdog is not fed.
                        summary.overdue |= now >= deadline;
                        let next = if now < deadline { deadline } else { end };
                        summary.next = Some(summary.next.map_or(next, |before| before.min(next)));
                    }
                }
            }
            summary.has_grain = true;
        }
        summary
    }

    /// Closes the registration and notifies other nodes, if the lease has expired and no grain has a deadline.
    fn report_expired_lease(&mut self, now: BootTime) {
        let boot = self.shared_state.registration().filter(|boot| self.armed_under == Some(*boot));
        let Some(boot) = boot else { return };
        let (lease, reported) =
            (self.shared_state.lease(), now.since(self.last_report) < REPORT_INTERVAL);
        if !self.shared_state.is_complete()
            || lease == BootTime::default()
            || now <= lease
            || reported
        {
            return;
        }
        self.last_report = now;
        let (token, node) = (Token(self.shared_state.token()), NodeId(self.shared_state.node()));
        self.shared_state.close_registration(boot);
        // Check again after closing the registration: a deadline that a keeper has set before is visible now, and no
        // keeper sets one afterwards.
        if self.has_armed_slot() || self.shared_state.registration() != Some(boot) {
            return;
        }
        let datagram = Attestation { node, boot, token }.datagram();
        for peer in (0..PEERS_MAX).map_while(|index| self.shared_state.peer(index)) {
            let socket = self.sockets.get(usize::from(peer.is_ipv6())).and_then(Option::as_ref);
            // A lost datagram does no harm, because the report is repeated.
            let _ = socket.map(|socket| socket.send_to(&datagram, peer));
        }
    }

    fn has_armed_slot(&self) -> bool {
        self.shared_state.slots().any(|slot| match slot.holder() {
            Holder::Free => false,
            Holder::Entering(_) => true,
            Holder::Keeper(_) => slot.deadline().is_some(),
        })
    }

    fn can_exit(&mut self, summary: &SlotSummary, now: BootTime) -> bool {
        if self.shutdown_requested && !summary.armed {
            return true;
        }
        let daemon = self.shared_state.daemon();
        let lives = daemon.is_some_and(|daemon| self.sweep.is_alive(daemon));
        if lives && !self.shared_state.is_replaced() {
            self.unused_since = None;
            return false;
        }
        let since = *self.unused_since.get_or_insert(now);
        let reported = now >= self.shared_state.lease() + ATTESTATION_REPEAT
            || self.shared_state.is_replaced();
        !summary.has_grain && reported && now.since(since) >= DAEMON_RESTART_GRACE
    }
}

/// Returns whether no process is left of the grain in a slot.
fn has_no_processes(sweep: &mut Sweep, slot: &GuardSlot<'_>) -> bool {
    let mut names = NameBuffers::new();
    let Some(target) = names.target(slot) else { return false };
    sweep.run(&target, SweepMode::Count) == Ok(0)
}

/// Kills a grain that has outlived its deadline. Suspends its keeper first, so that it cannot start the program again,
/// and kills it last, because it adopts the orphaned processes of the grain. Returns whether no process is left.
fn kill_grain(sweep: &mut Sweep, slot: &GuardSlot<'_>, tries: u32) -> bool {
    let mut names = NameBuffers::new();
    let (Holder::Keeper(keeper), Some(target)) = (slot.holder(), names.target(slot)) else {
        return false;
    };
    for _ in 0..tries {
        sweep.signal(keeper, Signal::STOP);
        let is_closed = sweep.close_scope(&target).is_ok();
        if sweep.run(&target, SweepMode::Kill) == Ok(0) && is_closed {
            sweep.signal(keeper, Signal::KILL);
            if !sweep.is_alive(keeper) && sweep.run(&target, SweepMode::Count) == Ok(0) {
                return true;
            }
        }
    }
    false
}
