//! Sends the heartbeats of the leader, at the moments at which the nodes wake anyway (`docs/decisions/0041`).

use std::sync::Weak;
use std::time::Duration;

use openraft::ServerState;
use scrap_host::os::clock;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::handle::ConsensusInner;
use super::types::Metrics;

/// Regular renewals are confirmed at the next multiple of this time on the wall clock. So those of all nodes share one
/// round of messages with the heartbeat of the leader.
pub(crate) const COMMON_ROUND: Duration = Duration::from_millis(10);
/// Time without log entries and without late answers after which a cluster counts as quiet.
const QUIET_AFTER: Duration = Duration::from_secs(10);

/// Runs once for each heartbeat until the consensus is closed.
pub(super) async fn send_heartbeats(inner: Weak<ConsensusInner>) {
    let (mut quiet_since, mut index, mut interval) = (Instant::now(), None, Duration::ZERO);
    while let Some(inner) = inner.upgrade() {
        let (timers, metrics) = (inner.settings.timers, inner.metrics());
        let (leads, silence) = (metrics.state == ServerState::Leader, inner.silence(&metrics));
        let is_requested = leads
            && interval > timers.heartbeat
            && silence.is_some_and(|silence| silence < timers.overdue())
            && request_confirmation(&inner, &metrics);
        if leads && !is_requested && inner.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let is_on_time = silence.is_some_and(|silence| silence < interval + timers.jitter());
        if !leads || !is_on_time || index != metrics.last_log_index {
            quiet_since = Instant::now();
        }
        let renew =
            Duration::from_millis(inner.published.read(|cluster| cluster.timing().renew.ms()));
        index = metrics.last_log_index;
        interval = heartbeat_interval(timers.heartbeat, renew, quiet_since.elapsed());
        drop(inner);
        let delay = if interval > timers.heartbeat { COMMON_ROUND } else { Duration::ZERO };
        tokio::time::sleep(clock::until_multiple(interval) + delay).await;
    }
}

/// Requests a confirmation of leadership, which sends a heartbeat to all nodes and shares it with the renewals. Returns
/// `false` if this is not possible: a single voter confirms its leadership without messages.
fn request_confirmation(inner: &ConsensusInner, metrics: &Metrics) -> bool {
    metrics.membership_config.voter_ids().count() > 1
        && inner.confirmations.try_send(oneshot::channel().0).is_ok()
}

/// Returns the time between two heartbeats. The leader of a quiet cluster sends them together with the renewals of the
/// leases, if this at most doubles their interval.
fn heartbeat_interval(heartbeat: Duration, renew: Duration, quiet_for: Duration) -> Duration {
    let fits = (heartbeat..=heartbeat * 2).contains(&renew);
    if fits && quiet_for >= QUIET_AFTER { renew } else { heartbeat }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_leader_sends_heartbeats_with_the_renewals() {
        let ms = Duration::from_millis;
        for (case, heartbeat, renew, quiet_for, expected) in [
            ("standard", 500, 1_000, 10_000, 1_000),
            ("not quiet yet", 500, 1_000, 9_999, 500),
            ("calm", 500, 2_000, 60_000, 500),
            ("swift", 500, 500, 60_000, 500),
            ("short heartbeats", 250, 1_000, 60_000, 250),
            ("long heartbeats", 2_000, 1_000, 60_000, 2_000),
        ] {
            let found = heartbeat_interval(ms(heartbeat), ms(renew), ms(quiet_for));
            assert_eq!(found, ms(expected), "{case}");
        }
    }
}
