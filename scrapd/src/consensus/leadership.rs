//! Leadership of the consensus: which node leads, when a leader counts as lost, and which node may become the next one.
//!
//! A node counts its leader as lost if it has received no message for longer than an election takes. A leader counts
//! itself as lost if no majority has answered for this time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use scrap_decide::leader::voters::may_have_changed;
use scrap_host::os::clock;
use scrap_schema::id::NodeId;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::sync::{oneshot, watch};

use super::error::NotLeader;
use super::handle::{Consensus, ConsensusInner, Leadership};
use super::machine::{Published, Raft};
use super::types::Metrics;

/// A node that avoids leadership becomes a candidate after this multiple of `Timers::silence` without a leader.
const CAMPAIGN_DELAY: u32 = 3;

impl Consensus {
    /// Returns the leader if this node has received a message from it recently. A leader without messages for longer
    /// than an election takes does not count. If this node leads, a majority must have answered recently.
    #[must_use]
    pub fn live_leader(&self) -> Option<NodeId> {
        let metrics = self.inner.metrics();
        let leader = metrics.current_leader.filter(|_| metrics.running_state.is_ok())?;
        (!self.inner.is_silent(&metrics)).then_some(NodeId(leader))
    }

    /// Confirms with a majority that this node still leads after this call began, and waits until everything committed
    /// before is applied here. Concurrent callers share one round. Returns an index that is certainly applied.
    ///
    /// # Errors
    /// Returns an error if this node does not lead, or if no majority answers in time.
    pub async fn confirm_leadership(&self) -> Result<u64, NotLeader> {
        let not_leader = NotLeader { leader: None };
        let metrics = self.inner.metrics();
        let majority_is_silent =
            metrics.current_leader == Some(metrics.id) && self.inner.is_silent(&metrics);
        // Fail at once, because a silent majority would not answer within the time limit either.
        if majority_is_silent || self.inner.peers.generation.newer().is_some() {
            return Err(not_leader);
        }
        let confirmed = async {
            let (reply_sender, answer) = oneshot::channel();
            self.inner.confirmations.send(reply_sender).await.map_err(|_| not_leader)?;
            let confirmed = answer.await.map_err(|_| not_leader)?;
            // A majority of an older generation can still confirm, but this does not count.
            if self.inner.peers.generation.newer().is_some() { Err(not_leader) } else { confirmed }
        };
        // Without this limit, a caller would also wait for the end of the previous round.
        let limit = self.inner.settings.timers.confirm;
        tokio::time::timeout(limit, confirmed).await.unwrap_or(Err(not_leader))
    }

    /// Returns when `leader` no longer leads, or has sent no message for longer than an election takes.
    pub async fn wait_until_lost(&self, leader: NodeId) {
        let mut metrics = self.inner.raft.metrics();
        while self.live_leader() == Some(leader) {
            let silence = self.inner.silence(&self.inner.metrics()).unwrap_or_default();
            let remaining = self.inner.settings.timers.silence().saturating_sub(silence);
            // Both a change of the metrics and the end of this time require another check.
            let _ = tokio::time::timeout(remaining, metrics.changed()).await;
        }
    }

    /// Returns the time since the last message of a leader. On the leader, returns the time since the last answer of a
    /// majority. `None`: never.
    #[must_use]
    pub fn silence(&self) -> Option<Span> {
        self.inner.silence(&self.inner.metrics()).map(to_span)
    }

    /// Returns the time since this node was last known to be up to date. On the leader, this is the last answer of a
    /// majority. On others, it is the last message of a leader whose committed entries were all applied here. `None`:
    /// never since its start.
    #[must_use]
    pub fn staleness(&self) -> Option<Span> {
        let metrics = self.inner.metrics();
        if metrics.current_leader == Some(metrics.id) {
            return self.inner.quorum_age(&metrics).map(to_span);
        }
        time_since(&self.inner.caught_up_at)
    }

    /// Transfers leadership to the voter `to`, or to the one with the newest log. Does nothing if this node does not
    /// lead. Tries only once, with a time limit, and logs an error.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) {
        let metrics = self.inner.metrics();
        if metrics.current_leader != Some(metrics.id) {
            return;
        }
        let Some(to) = to.map(|node| node.0).or_else(|| most_advanced_voter(&metrics)) else {
            return;
        };
        if let Err(error) = self.inner.raft.trigger().transfer_leader(to).await {
            tracing::warn!(%error, "cannot transfer leadership");
            return;
        }
        let name = |node: u64| self.read(|cluster| cluster.node_name(NodeId(node)));
        let mut leadership = self.leadership();
        let transferred = leadership
            .wait_for(|present| present.leader.is_some_and(|leader| leader.0 != metrics.id));
        match tokio::time::timeout(self.inner.settings.timers.hand_over, transferred).await {
            Ok(Ok(present)) => {
                let leader = present.leader.map(|leader| leader.0).unwrap_or_default();
                tracing::info!(
                    node = %name(leader),
                    named = %name(to),
                    term = present.term,
                    "leadership transferred"
                );
            }
            Ok(Err(_)) => (),
            Err(_) => tracing::warn!(node = name(to), "the transfer of leadership timed out"),
        }
    }

    /// Sets whether this node may become a candidate. It votes in any case.
    pub fn may_lead(&self, is_allowed: bool) {
        self.inner.may_be_candidate.store(is_allowed, Ordering::Relaxed);
        self.inner.raft.runtime_config().elect(is_allowed);
    }

    /// Keeps this node from becoming a candidate, unless it has received no message of a leader for a long time. In
    /// this case, the other nodes may be unable to elect a leader, because this node has log entries that they lack.
    /// Never returns.
    pub async fn avoid_leadership(&self) -> std::convert::Infallible {
        let timers = self.inner.settings.timers;
        let started_at = clock::boot_time();
        loop {
            let last_message =
                BootTime(self.inner.last_leader_message.load(Ordering::Relaxed)).max(started_at);
            let silence = clock::boot_time().since(last_message);
            let limit = timers.silence() * CAMPAIGN_DELAY;
            let is_leader = self.leadership().borrow().is_leader;
            self.may_lead(!is_leader && u128::from(silence.ms()) >= limit.as_millis());
            tokio::time::sleep(timers.election_min / 2).await;
        }
    }

    /// Returns whether a node may become a candidate and lead, as far as this node can determine.
    ///
    /// This node may have been offline, so its list of voters may be outdated. It asks the voters on its list, and one
    /// confirmation is sufficient. Without a confirmation, the candidate is accepted only if no other node leads, and
    /// if so many known voters do not answer that they can have been replaced.
    pub(super) async fn may_campaign(&self, node: NodeId) -> bool {
        let voters = self.members().voters;
        if voters.is_empty() || voters.contains(&node) {
            return true;
        }
        let me = self.inner.settings.node;
        let others = voters.iter().filter(|voter| **voter != me);
        let mut answers: FuturesUnordered<_> =
            others.map(|voter| self.inner.peers.votes(*voter, node)).collect();
        // The voters on whose list `node` is missing, including this node itself.
        let mut unaware = usize::from(voters.contains(&me));
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(true) => return true,
                Ok(false) => unaware += 1,
                Err(_) => (),
            }
        }
        may_have_changed(voters.len(), unaware)
            && self.live_leader().is_none_or(|leader| leader == node)
    }
}

/// Publishes every change of the leader until the consensus has stopped.
pub(super) async fn publish_leadership(
    raft: Raft,
    leadership: watch::Sender<Leadership>,
    state: Arc<Published>,
) {
    let mut metrics = raft.metrics();
    drop(raft);
    loop {
        let present = {
            let metrics = metrics.borrow_watched();
            let leader = metrics.running_state.is_ok().then_some(metrics.current_leader).flatten();
            Leadership {
                leader: leader.map(NodeId),
                term: metrics.current_term,
                is_leader: leader == Some(metrics.id),
            }
        };
        leadership.send_if_modified(|published| {
            let has_changed = *published != present;
            if has_changed && present.leader.is_some() {
                state.with_statistics(|counted| counted.leader_changes += 1);
            }
            *published = present;
            has_changed
        });
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

impl ConsensusInner {
    /// Returns the time since a majority answered this leader, or `None` if none has answered yet.
    pub(super) fn quorum_age(&self, metrics: &Metrics) -> Option<Duration> {
        let mut voters = metrics.membership_config.voter_ids();
        if voters.next() == Some(metrics.id) && voters.next().is_none() {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed())
    }

    /// Returns the time since the last message of the leader. If this node leads, the answers of its majority count.
    pub(super) fn silence(&self, metrics: &Metrics) -> Option<Duration> {
        if metrics.current_leader == Some(metrics.id) {
            return self.quorum_age(metrics);
        }
        time_since(&self.last_leader_message).map(|silence| Duration::from_millis(silence.ms()))
    }

    /// Returns whether the leader has sent no message for longer than an election takes.
    fn is_silent(&self, metrics: &Metrics) -> bool {
        match self.silence(metrics) {
            Some(silence) => silence > self.settings.timers.silence(),
            // A leader that was just elected had a majority at that moment.
            None => metrics.current_leader != Some(metrics.id),
        }
    }

    /// Records an accepted message of a leader. `committed` is the last log index that the leader had committed. If it
    /// is applied here, this node was up to date when the message arrived.
    pub(super) fn record_leader_message(&self, arrived: BootTime, committed: u64) {
        self.last_leader_message.fetch_max(arrived.0, Ordering::Relaxed);
        if *self.published.applied.borrow() >= committed {
            self.caught_up_at.fetch_max(arrived.0, Ordering::Relaxed);
        }
    }
}

/// Returns the other voter with the newest log.
fn most_advanced_voter(metrics: &Metrics) -> Option<u64> {
    let replication = metrics.replication.as_ref()?;
    metrics
        .membership_config
        .voter_ids()
        .filter(|voter| *voter != metrics.id)
        .max_by_key(|voter| replication.get(voter).cloned().flatten().map(|matched| matched.index))
}

/// Returns the time since a recorded boot time, or `None` if none is recorded.
fn time_since(recorded: &AtomicU64) -> Option<Span> {
    let at = recorded.load(Ordering::Relaxed);
    (at != 0).then(|| clock::boot_time().since(BootTime(at)))
}

fn to_span(duration: Duration) -> Span {
    Span::from_ms(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}
