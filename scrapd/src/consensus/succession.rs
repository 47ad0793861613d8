//! Starts the election of a new leader as early as possible if nothing accepts connections at the address of the old
//! one (`docs/decisions/0010`).
//!
//! After the last message of a leader, `openraft` waits for two times: first the time in which no voter votes for
//! another node, then a random time. The second one is meant for a leader that is only slow. It is not needed if the
//! leader's daemon has ended, or if its machine has no power or no network.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use scrap_host::os::clock;
use scrap_schema::id::NodeId;

use super::handle::ConsensusInner;

/// Watches the leader until the consensus is closed.
pub(super) async fn watch_leader(inner: Weak<ConsensusInner>) {
    let mut gone = None;
    while let Some(inner) = inner.upgrade() {
        let pause = check_leader(&inner, &mut gone).await;
        drop(inner);
        tokio::time::sleep(pause).await;
    }
}

/// Checks the leader once. Returns the time until the next check. `gone` is the unresponsive leader whose address
/// accepts no connections.
async fn check_leader(inner: &Arc<ConsensusInner>, gone: &mut Option<NodeId>) -> Duration {
    let timers = inner.settings.timers;
    let max_silence = timers.overdue();
    let regular = clock::until_multiple(timers.heartbeat * 2);
    let Some((leader, silent)) = silent_leader(inner) else { return regular };
    if silent < max_silence {
        *gone = None;
        return clock::until_multiple(timers.heartbeat).min(max_silence - silent);
    }
    if *gone != Some(leader) {
        *gone = inner.peers.refuses_connections(leader).await.then_some(leader);
    }
    if gone.is_none() {
        return timers.heartbeat;
    }
    // The other voters can have received the last message of the leader slightly later, and reject candidates until
    // their own wait is over. The voters become candidates one after the other, because two concurrent candidates would
    // split the votes.
    let free = timers.election_max + (timers.heartbeat / 2).min(timers.election_min / 5);
    let turn = free + timers.election_min / 2 * candidate_rank(inner, leader);
    match silent_leader(inner) {
        Some((still, silent)) if still == leader && silent >= turn => (),
        Some((still, silent)) if still == leader => return turn - silent,
        Some(_) | None => return max_silence,
    }
    *gone = None;
    tracing::info!(
        node = inner.published.read(|cluster| cluster.node_name(leader)),
        "the address of the leader accepts no connections: starting an election"
    );
    // This starts a pre-vote. A voter that still receives messages of the leader, or has a newer log, rejects it, and
    // nothing changes.
    if let Err(error) = inner.raft.trigger().elect(true).await {
        tracing::debug!(%error, "cannot start an election");
    }
    // On a slow machine the votes take some time, and another attempt would restart the election.
    timers.election_max
}

/// Returns the leader that this node follows and could replace, and the time since its last message.
fn silent_leader(inner: &ConsensusInner) -> Option<(NodeId, Duration)> {
    let metrics = inner.metrics();
    let leader = metrics.current_leader.filter(|leader| *leader != metrics.id)?;
    let votes = metrics.membership_config.voter_ids().any(|voter| voter == metrics.id);
    if !votes || !inner.may_be_candidate.load(Ordering::Relaxed) {
        return None;
    }
    Some((NodeId(leader), inner.silence(&metrics)?))
}

/// Returns how many of the other voters become candidates before this one.
fn candidate_rank(inner: &ConsensusInner, leader: NodeId) -> u32 {
    let metrics = inner.metrics();
    let voters = metrics.membership_config.voter_ids();
    let before = voters.filter(|voter| *voter != leader.0 && *voter < metrics.id);
    u32::try_from(before.count()).unwrap_or(u32::MAX)
}
