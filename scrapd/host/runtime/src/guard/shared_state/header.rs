//! Header of the shared state: the guard with its heartbeat, the daemon with its registration and lease, and the nodes
//! that the guard notifies.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::atomic::Ordering;

use scrap_host_os::processes::Process;
use scrap_schema::id::BootId;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::{PEER_WORDS, PEERS_MAX, SharedState, head, to_usize};
use crate::guard::Privileges;

impl SharedState {
    /// Publishes the guard's process and its privileges.
    pub(in crate::guard) fn set_guard(&self, me: Process, privileges: Privileges) {
        let Privileges { locked, real_time, watchdog } = privileges;
        let flag = |is: bool, bit: u32| u64::from(is) << bit;
        self.set(head::FLAGS, flag(locked, 0) | flag(real_time, 1) | flag(watchdog, 2));
        self.set(head::GUARD_STARTED, me.started);
        self.set(head::GUARD_PID, me.pid.unsigned_abs().into());
    }

    /// Returns the guard, if it has published its process.
    pub(in crate::guard) fn guard(&self) -> Option<Process> {
        process(self.get(head::GUARD_PID), self.get(head::GUARD_STARTED))
    }

    /// Returns the privileges that the guard has obtained.
    #[must_use]
    pub fn privileges(&self) -> Privileges {
        let flags = self.get(head::FLAGS);
        let flag = |bit: u32| flags & (1 << bit) != 0;
        Privileges { locked: flag(0), real_time: flag(1), watchdog: flag(2) }
    }

    /// Sets the watchdog that the guard should use, and its maximum timeout. The id 0 stands for none.
    pub(in crate::guard) fn request_watchdog(&self, device_id: u64, timeout: Span) {
        self.set(head::WATCHDOG_TIMEOUT_MAX, timeout.ms());
        self.set(head::WATCHDOG_WANTED, device_id);
    }

    pub(in crate::guard) fn requested_watchdog(&self) -> (u64, Span) {
        (self.get(head::WATCHDOG_WANTED), Span::from_ms(self.get(head::WATCHDOG_TIMEOUT_MAX)))
    }

    /// Sets the watchdog that the guard uses, and its timeout. The id 0 stands for none.
    pub(in crate::guard) fn set_watchdog(&self, device_id: u64, timeout: Span) {
        self.set(head::WATCHDOG_TIMEOUT, timeout.ms());
        self.set(head::WATCHDOG, device_id);
    }

    pub(in crate::guard) fn watchdog(&self) -> (u64, Span) {
        (self.get(head::WATCHDOG), Span::from_ms(self.get(head::WATCHDOG_TIMEOUT)))
    }

    /// Updates the heartbeat in the middle of a round.
    pub(in crate::guard) fn update_heartbeat(&self, now: BootTime) {
        self.set(head::BEAT, now.0);
    }

    /// Updates the heartbeat, and the number of allocations since the guard began to watch.
    pub(in crate::guard) fn record_heartbeat(&self, now: BootTime, allocations: u64) {
        self.set(head::ALLOCATIONS, allocations);
        self.set(head::BEAT, now.0);
    }

    /// Returns the time of the last heartbeat.
    #[must_use]
    pub fn last_heartbeat(&self) -> BootTime {
        BootTime(self.get(head::BEAT))
    }

    /// Returns the number of allocations since the guard began to watch. It should always be 0.
    #[must_use]
    pub fn allocations(&self) -> u64 {
        self.get(head::ALLOCATIONS)
    }

    /// Returns the number of grains that the guard had to kill because their keepers did not stop them.
    #[must_use]
    pub fn kills(&self) -> u64 {
        self.get(head::KILLS)
    }

    pub(in crate::guard) fn count_kill(&self) {
        self.set(head::KILLS, self.kills().saturating_add(1));
    }

    /// Sets the current daemon.
    pub(in crate::guard) fn set_daemon(&self, daemon: Process) {
        self.set(head::DAEMON_STARTED, daemon.started);
        self.set(head::DAEMON_PID, daemon.pid.unsigned_abs().into());
    }

    pub(in crate::guard) fn daemon(&self) -> Option<Process> {
        process(self.get(head::DAEMON_PID), self.get(head::DAEMON_STARTED))
    }

    /// Sets whether this state contains every running grain. Otherwise the guard cannot report that nothing runs.
    pub(in crate::guard) fn set_complete(&self, whole: bool) {
        self.set(head::WHOLE, u64::from(whole));
    }

    pub(in crate::guard) fn is_complete(&self) -> bool {
        self.get(head::WHOLE) == 1
    }

    /// Begins a registration with the token that proves its end. It cannot be closed before a lease was granted under
    /// it.
    pub(in crate::guard) fn register(&self, node: u64, boot: BootId, token: &[u8; 32]) {
        self.set(head::BOOT, 0);
        self.set(head::LEASE, 0);
        self.write_bytes(head::TOKEN, token);
        self.set(head::NODE, node);
        self.set(head::BOOT, boot.0);
    }

    /// Returns the current registration, if there is one.
    pub(in crate::guard) fn registration(&self) -> Option<BootId> {
        Some(BootId(self.get(head::BOOT))).filter(|boot| boot.0 != 0)
    }

    pub(in crate::guard) fn token(&self) -> [u8; 32] {
        let mut token = [0; 32];
        self.read_bytes(head::TOKEN, 32, &mut token);
        token
    }

    pub(in crate::guard) fn node(&self) -> u64 {
        self.get(head::NODE)
    }

    /// Extends the time until which grains may run under the lease. An earlier time has no effect.
    pub fn extend_lease(&self, deadline: BootTime) {
        if let Some(word) = self.word(head::LEASE) {
            word.fetch_max(deadline.0, Ordering::SeqCst);
        }
    }

    pub(in crate::guard) fn lease(&self) -> BootTime {
        BootTime(self.get(head::LEASE))
    }

    /// Closes a registration: nothing that needs the lease is started under it any more.
    pub(in crate::guard) fn close_registration(&self, boot: BootId) {
        self.set(head::CLOSED, boot.0);
    }

    /// Returns whether the guard has closed this registration.
    #[must_use]
    pub fn is_closed(&self, boot: BootId) -> bool {
        boot.0 != 0 && self.get(head::CLOSED) == boot.0
    }

    /// Returns whether the current registration is closed.
    #[must_use]
    pub fn is_registration_closed(&self) -> bool {
        self.registration().is_some_and(|boot| self.is_closed(boot))
    }

    /// Sets the nodes that the guard notifies of the end of the registration.
    pub fn set_peers(&self, peers: &[SocketAddr]) {
        self.set(head::PEERS, 0);
        for (index, peer) in peers.iter().take(PEERS_MAX).enumerate() {
            let at = head::PEER + index * PEER_WORDS;
            let ip = match peer.ip() {
                IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                IpAddr::V6(ip) => ip,
            };
            self.write_bytes(at, &ip.octets());
            self.set(at + 2, u64::from(peer.port()));
            let scope = match peer {
                SocketAddr::V4(_) => 0,
                SocketAddr::V6(peer) => peer.scope_id(),
            };
            self.set(at + 3, u64::from(scope));
        }
        self.set(head::PEERS, peers.len().min(PEERS_MAX) as u64);
    }

    /// Returns one of these nodes.
    pub(in crate::guard) fn peer(&self, index: usize) -> Option<SocketAddr> {
        if index >= to_usize(self.get(head::PEERS)).min(PEERS_MAX) {
            return None;
        }
        let at = head::PEER + index * PEER_WORDS;
        let mut octets = [0; 16];
        self.read_bytes(at, 16, &mut octets);
        let port = u16::try_from(self.get(at + 2)).ok()?;
        let ip = Ipv6Addr::from(octets);
        Some(match ip.to_ipv4_mapped() {
            Some(ip) => SocketAddr::new(IpAddr::V4(ip), port),
            None => {
                let scope = u32::try_from(self.get(at + 3)).unwrap_or(0);
                std::net::SocketAddrV6::new(ip, port, 0, scope).into()
            }
        })
    }
}

fn process(pid: u64, started: u64) -> Option<Process> {
    let pid = i32::try_from(pid).ok().filter(|pid| *pid > 0)?;
    Some(Process { pid, started })
}
