//! Sends the heartbeats of the leader, and stops the timer of `openraft` while the cluster has a working leader
//! (`docs/decisions/0041`).
//!
//! That timer wakes five times for each heartbeat. It only sends heartbeats and starts elections.

use std::sync::Weak;
use std::time::Duration;

use openraft::ServerState;
use scrap_host::clock;

use super::consensus::ConsensusInner;

/// Runs once for each heartbeat until the consensus is closed.
///
/// The timer of `openraft` runs again three heartbeats after the last contact at the latest. An election is not due
/// before four.
pub(super) async fn send_heartbeats(inner: Weak<ConsensusInner>) {
    while let Some(inner) = inner.upgrade() {
        let (timers, metrics) = (inner.settings.timers, inner.metrics());
        let follows = metrics.current_leader.is_some_and(|leader| leader != metrics.id);
        let needed = needs_timer(metrics.state, follows, inner.silence(&metrics), timers.overdue());
        inner.raft.runtime_config().tick(needed);
        if metrics.state == ServerState::Leader && inner.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        drop(inner);
        clock::sleep_aligned(timers.heartbeat).await;
    }
}

/// Returns whether the timer of `openraft` has to run. `follows` states whether another node is known as the leader.
/// `silence` is the time since the last contact with the leader or, on the leader, with a majority.
fn needs_timer(
    state: ServerState,
    follows: bool,
    silence: Option<Duration>,
    overdue: Duration,
) -> bool {
    let has_leader = match state {
        ServerState::Leader => true,
        ServerState::Follower | ServerState::Learner => follows,
        ServerState::Candidate | ServerState::Shutdown => false,
    };
    !has_leader || silence.is_none_or(|silence| silence >= overdue)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_stops_only_while_a_leader_is_in_contact() {
        use ServerState::{Candidate, Follower, Leader, Learner};
        for (state, follows, silence_ms, expected) in [
            (Leader, false, Some(499), false),
            (Follower, true, Some(999), false),
            (Learner, true, Some(0), false),
            (Leader, false, Some(1000), true),
            (Leader, false, None, true),
            (Follower, true, Some(1000), true),
            (Follower, true, None, true),
            (Candidate, true, Some(0), true),
            // The only voter after its restart: it is its own majority, but has to be elected again.
            (Follower, false, Some(0), true),
        ] {
            let silence = silence_ms.map(Duration::from_millis);
            let found = needs_timer(state, follows, silence, Duration::from_secs(1));
            assert_eq!(found, expected, "{state:?} {follows} {silence:?}");
        }
    }
}
