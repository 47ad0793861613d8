//! Decides from the checks of a tunnel how far it works, and when it needs a new handshake. Pure.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use scrap_schema::time::BootTime;
use scrap_schema::tunnel::{TunnelReport, TunnelState};
use scrap_schema::unit::Span;

/// Interval of the checks. Each sends a heartbeat, so a new address of the router interrupts a tunnel for this long.
pub(super) const CHECK_EVERY: Span = Span::from_secs(5);
/// Interval during the first [`PATIENCE`]. A system can flush its firewall while it boots.
const CHECK_AT_FIRST: Span = Span::from_secs(1);
/// The VPS acknowledges heartbeats every 15 s. After this silence, its name is resolved again for a new handshake.
const RECONNECT_AFTER: Span = Span::from_secs(25);
/// A fault is reported when it has lasted for this time.
const PATIENCE: Span = Span::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Progress {
    began: BootTime,
    /// When the last handshake was begun. `None`: one is needed.
    handshake: Option<BootTime>,
    /// The bytes from the VPS since then.
    received: u64,
    /// When this number has last grown.
    response: Option<BootTime>,
    /// Whether clients have reached all ports. It stays set while idle ports are checked again.
    is_open: bool,
    /// The ports that no client has reached recently, and since when the VPS could have forwarded one.
    unreached: (BTreeSet<u16>, BootTime),
    /// The last error, and since when all checks have failed.
    error: Option<(String, BootTime)>,
}

impl Progress {
    pub(super) fn new(now: BootTime) -> Self {
        Self { began: now, unreached: (BTreeSet::new(), now), ..Self::default() }
    }

    pub(super) fn has_response(&self) -> bool {
        self.response.is_some()
    }

    fn silence(&self, now: BootTime) -> Span {
        now.since(self.response.unwrap_or(self.began))
    }

    pub(super) fn needs_handshake(&self, now: BootTime) -> bool {
        self.handshake.is_none_or(|at| now.since(at).min(self.silence(now)) >= RECONNECT_AFTER)
    }

    pub(super) fn record_handshake(&mut self, now: BootTime) {
        (self.handshake, self.received) = (Some(now), 0);
    }

    pub(super) fn record(
        &mut self,
        received: u64,
        has_client: bool,
        unreached: BTreeSet<u16>,
        now: BootTime,
    ) {
        if !self.has_response()
            || self.silence(now) >= RECONNECT_AFTER
            || !unreached.is_subset(&self.unreached.0)
        {
            self.unreached.1 = now;
        }
        if std::mem::replace(&mut self.received, received) < received {
            self.response = Some(now);
        }
        self.is_open |= has_client && unreached.is_empty();
        self.unreached.0 = unreached;
    }

    /// Forgets the clients of earlier ports.
    pub(super) fn record_new_filter(&mut self) {
        self.is_open = false;
    }

    /// After an error, the next check creates what is missing.
    pub(super) fn record_error(&mut self, error: Option<String>, now: BootTime) {
        let since = self.error.as_ref().map_or(now, |(_, since)| *since);
        self.handshake.take_if(|_| error.is_some());
        self.error = error.map(|error| (error, since));
    }

    /// Returns the ports to which the node has to connect through the VPS.
    pub(super) fn unreached(&self) -> impl Iterator<Item = u16> {
        self.unreached.0.iter().copied().filter(|_| self.has_response())
    }

    pub(super) fn pause(&self, now: BootTime) -> Span {
        if now.since(self.began) < PATIENCE { CHECK_AT_FIRST } else { CHECK_EVERY }
    }

    pub(super) fn report(&self, address: Option<SocketAddr>, now: BootTime) -> TunnelReport {
        let lasts = |since: BootTime| now.since(since) >= PATIENCE;
        let is_silent = self.silence(now) >= PATIENCE;
        let ports: Vec<String> = self.unreached().map(|it| it.to_string()).collect();
        let (state, error) = match &self.error {
            Some((error, since)) if is_silent || lasts(*since) => {
                (TunnelState::Failed, Some(error.clone()))
            }
            _ if is_silent => (TunnelState::Silent, None),
            _ if !self.has_response() => (TunnelState::Connecting, None),
            _ if !ports.is_empty() && lasts(self.unreached.1) => {
                (TunnelState::NotForwarded, Some(ports.join(", ")))
            }
            _ if self.is_open => (TunnelState::Open, None),
            _ => (TunnelState::Connected, None),
        };
        TunnelReport { state, address, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> BootTime {
        BootTime::default() + Span::from_secs(seconds)
    }

    #[test]
    fn tunnel_is_open_only_while_the_vps_responds_and_after_a_client_on_each_port() {
        let mut progress = Progress::new(at(0));
        assert!(progress.needs_handshake(at(0)));
        progress.record_handshake(at(0));
        for (second, received, unreached, expected, needs_handshake) in [
            (1, 0, &[80, 443][..], "connecting", false),
            (30, 0, &[80, 443], "silent", true),
            (35, 92, &[80, 443], "connected", false),
            (50, 124, &[443], "connected", false),
            (65, 156, &[443], "not-forwarded 443", false),
            (70, 999, &[], "open", false),
            (75, 1031, &[80], "open", false),
            (90, 1063, &[80], "open", false),
            (105, 1095, &[80], "not-forwarded 80", false),
            (110, 1100, &[], "open", false),
            (135, 1100, &[], "open", true),
            (140, 1100, &[], "silent", true),
        ] {
            progress.record(
                received,
                unreached.len() < 2,
                unreached.iter().copied().collect(),
                at(second),
            );
            let TunnelReport { state, error, .. } = progress.report(None, at(second));
            assert_eq!(
                format!("{state} {}", error.unwrap_or_default()).trim(),
                expected,
                "at {second}"
            );
            assert_eq!(progress.needs_handshake(at(second)), needs_handshake, "at {second}");
        }
        progress.record_new_filter();
        progress.record(1200, true, [8443].into(), at(145));
        assert_eq!(progress.report(None, at(145)).state, TunnelState::Connected);
    }

    #[test]
    fn error_is_reported_only_if_it_lasts() {
        let mut progress = Progress::new(at(0));
        for (second, expected) in [(0, TunnelState::Connecting), (30, TunnelState::Failed)] {
            progress.record_handshake(at(second));
            progress.record_error(Some("no route".to_owned()), at(second));
            assert_eq!(progress.report(None, at(second)).state, expected);
            assert!(progress.needs_handshake(at(second)));
        }
    }
}
