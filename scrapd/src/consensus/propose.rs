//! Proposes changes: writes them to the log on the leader, and forwards them to the leader on other nodes. Retries as
//! long as nothing can have been proposed.
//!
//! After an unknown result the caller has to decide whether to retry. The idempotency key prevents a second effect.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use scrap_host::os::clock;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::NodeId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::error::ProposeError;
use super::handle::{Consensus, ConsensusInner};
use super::types::{Committed, LoggedProposal, Metrics};
use super::wire::{PROPOSAL_LIMIT, ProposalAttempt};

/// Longest pause between two attempts. A change of the metrics ends it.
const PAUSE: Duration = Duration::from_millis(25);

impl Consensus {
    /// Proposes a change, and waits until its entry is on disk on a majority and applied on the leader. A follower
    /// forwards the proposal to the leader, over one hop. The state on this node can be older than the result: see
    /// [`Committed::index`].
    ///
    /// # Errors
    /// Returns an error if there is no leader in time, or if the result is unknown.
    pub async fn propose(&self, proposal: Proposal) -> Result<Committed, ProposeError> {
        check_size(&proposal)?;
        let began = Instant::now();
        let deadline = began + self.inner.settings.timers.propose;
        let mut search = LeaderSearch::default();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ProposeError::NoLeader { waited: began.elapsed() });
            }
            let mut updates = self.inner.raft.metrics();
            let metrics = updates.borrow_watched().clone();
            let attempt = match search.next_target(&metrics) {
                _ if metrics.running_state.is_err() => ProposalAttempt::Closed,
                Some(leader) if leader == self.inner.settings.node.0 => {
                    self.inner.propose_here(&proposal, left).await
                }
                Some(leader) => {
                    let address = metrics.membership_config.get_node(&leader);
                    let address = address.map(|node| node.addr.as_str());
                    self.inner.forward(NodeId(leader), address, &proposal, left).await
                }
                None => ProposalAttempt::NotNow { leader: None },
            };
            match attempt {
                ProposalAttempt::Committed { committed } => return Ok(committed),
                ProposalAttempt::Unknown => {
                    return Err(ProposeError::Unknown { waited: began.elapsed() });
                }
                ProposalAttempt::Closed => return Err(ProposeError::Closed),
                ProposalAttempt::NotNow { leader } => {
                    search.record_refusal(leader);
                    // Both a change of the metrics and the end of the pause cause another attempt.
                    let _ = tokio::time::timeout(PAUSE.min(left), updates.changed()).await;
                }
            }
        }
    }

    /// Proposes a command of this node with the present time.
    pub(crate) async fn propose_own(&self, command: Command) -> Result<Committed, ProposeError> {
        self.propose(Proposal::own(clock::wall(), command)).await
    }

    /// Proposes a change that this node has decided as the leader. Never forwards it, because the next leader may have
    /// newer information.
    ///
    /// # Errors
    /// Returns an error if this node does not lead any more, or if the result is unknown.
    pub async fn decide(&self, proposal: Proposal) -> Result<Committed, ProposeError> {
        check_size(&proposal)?;
        let began = Instant::now();
        match self.inner.propose_here(&proposal, self.inner.settings.timers.propose).await {
            ProposalAttempt::Committed { committed } => Ok(committed),
            ProposalAttempt::NotNow { .. } => {
                Err(ProposeError::NoLeader { waited: began.elapsed() })
            }
            ProposalAttempt::Unknown => Err(ProposeError::Unknown { waited: began.elapsed() }),
            ProposalAttempt::Closed => Err(ProposeError::Closed),
        }
    }
}

impl ConsensusInner {
    /// Tries once to propose a change on this node.
    pub(super) async fn propose_here(
        &self,
        proposal: &Proposal,
        limit: Duration,
    ) -> ProposalAttempt {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return ProposalAttempt::Closed;
        }
        if self.peers.generation.newer().is_some() {
            return ProposalAttempt::NotNow { leader: None };
        }
        // If a leader has received no answers from a majority for this long, another node may lead, and the caller
        // would only wait for the limit.
        let has_quorum =
            self.quorum_age(&metrics).is_some_and(|age| age < self.settings.timers.election_max);
        if !has_quorum {
            let leader = metrics.current_leader.filter(|leader| *leader != metrics.id).map(NodeId);
            return ProposalAttempt::NotNow { leader };
        }
        let began = Instant::now();
        let (caller, result) = oneshot::channel();
        let written = async {
            self.writes.send((LoggedProposal(proposal.clone().into()), caller)).await.ok()?;
            result.await.ok()
        };
        let attempt = tokio::time::timeout(limit, written).await.ok().flatten();
        if let Some(ProposalAttempt::Committed { .. }) = attempt {
            let ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.published.with_statistics(|counted| counted.commits.record(ms));
        }
        attempt.unwrap_or(ProposalAttempt::Unknown)
    }

    async fn forward(
        &self,
        leader: NodeId,
        address: Option<&str>,
        proposal: &Proposal,
        limit: Duration,
    ) -> ProposalAttempt {
        // The connect timeout must expire before the request timeout: only a connect error shows that nothing was sent.
        let limit = limit.max(self.settings.timers.rpc * 2);
        match self.peers.propose(leader, address, proposal, limit).await {
            Ok(attempt) => attempt,
            Err(error) if error.is_unprocessed() => ProposalAttempt::NotNow { leader: None },
            Err(error) => {
                tracing::debug!(%leader, error = %crate::logging::chain(&error), "no answer from the leader");
                ProposalAttempt::Unknown
            }
        }
    }
}

/// Checks that a proposal does not exceed the maximum size.
pub(super) fn check_size(proposal: &Proposal) -> Result<(), ProposeError> {
    let bytes = serde_json::to_vec(proposal).map_or(usize::MAX, |body| body.len());
    if bytes > PROPOSAL_LIMIT {
        return Err(ProposeError::TooLarge { bytes, limit: PROPOSAL_LIMIT });
    }
    Ok(())
}

/// Finds the leader. A node that was offline can have a record of an outdated leader, and the new leader cannot reach
/// it if its address has changed. So it asks the leader that another node names, and after that one voter after the
/// other.
#[derive(Default)]
struct LeaderSearch {
    named: Option<NodeId>,
    refusals: usize,
}

impl LeaderSearch {
    fn next_target(&mut self, metrics: &Metrics) -> Option<u64> {
        if let Some(named) = self.named.take() {
            return Some(named.0);
        }
        if self.refusals.is_multiple_of(2) && metrics.current_leader.is_some() {
            return metrics.current_leader;
        }
        let others: Vec<u64> =
            metrics.membership_config.voter_ids().filter(|voter| *voter != metrics.id).collect();
        others.get(self.refusals.checked_div(2)?.checked_rem(others.len())?).copied()
    }

    fn record_refusal(&mut self, named: Option<NodeId>) {
        self.named = named;
        self.refusals += 1;
    }
}
