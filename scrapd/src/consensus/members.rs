//! Changes the members of the consensus. One task makes one change at a time and finishes it before the next one
//! begins. Otherwise two concurrent changes could both report success although only parts of each were made (openraft
//! #1544).
//!
//! Does not decide which nodes should be members, and never reuses a node id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use scrap_schema::id::NodeId;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::error::{MembersError, NotLeader};
use super::machine::Raft;
use super::types::Metrics;

/// Maximum number of missing entries with which a new member can become a voter.
pub(super) const CAUGHT_UP: u64 = 64;

/// The requested members.
pub(super) struct TargetMembers {
    pub(super) voters: BTreeSet<NodeId>,
    /// Peer addresses of learners and new voters.
    pub(super) learners: BTreeMap<NodeId, String>,
}

/// A request for a change, and the channel for its result.
pub(super) type MembershipRequest = (TargetMembers, oneshot::Sender<Result<(), MembersError>>);

/// Makes the requested changes one after the other. Returns when no caller is left.
pub(super) async fn change_rounds(
    raft: Raft,
    limit: Duration,
    mut requests: mpsc::Receiver<MembershipRequest>,
) {
    while let Some((target, reply_sender)) = requests.recv().await {
        let began = Instant::now();
        let change = MembershipChange { raft: &raft, target, began, limit };
        let result = tokio::time::timeout(limit, change.apply())
            .await
            .unwrap_or(Err(MembersError::Unknown { waited: limit }));
        // A caller that has given up can read the present members.
        let _ = reply_sender.send(result);
    }
}

struct MembershipChange<'a> {
    raft: &'a Raft,
    target: TargetMembers,
    began: Instant,
    limit: Duration,
}

impl MembershipChange<'_> {
    async fn apply(&self) -> Result<(), MembersError> {
        let metrics = self.leader_metrics()?;
        self.check(&metrics)?;
        if metrics.membership_config.get_joint_config().len() > 1 {
            tracing::info!("finishing an interrupted change of members");
            self.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
        }
        self.add_new().await?;
        let metrics = self.leader_metrics()?;
        let voters: BTreeSet<u64> = self.target.voters.iter().map(|node| node.0).collect();
        if metrics.membership_config.voter_ids().collect::<BTreeSet<_>>() != voters {
            self.change_membership(ChangeMembers::ReplaceAllVoters(voters.clone())).await?;
        }
        let metrics = self.leader_metrics()?;
        let removed: BTreeSet<u64> = metrics
            .membership_config
            .nodes()
            .map(|(id, _)| *id)
            .filter(|id| !voters.contains(id) && !self.target.learners.contains_key(&NodeId(*id)))
            .collect();
        if !removed.is_empty() {
            self.change_membership(ChangeMembers::RemoveNodes(removed)).await?;
        }
        self.verify(&voters)
    }

    /// Returns the metrics if this node leads.
    fn leader_metrics(&self) -> Result<Metrics, MembersError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return Err(MembersError::Closed);
        }
        if metrics.current_leader == Some(metrics.id) {
            return Ok(metrics);
        }
        Err(NotLeader { leader: metrics.current_leader.map(NodeId) }.into())
    }

    fn check(&self, metrics: &Metrics) -> Result<(), MembersError> {
        if self.target.voters.is_empty() {
            return Err(MembersError::Invalid("it contains no voter".to_owned()));
        }
        for voter in &self.target.voters {
            let is_member = metrics.membership_config.get_node(&voter.0).is_some();
            if !is_member && !self.target.learners.contains_key(voter) {
                let text = format!("the peer address of new voter {voter} is missing");
                return Err(MembersError::Invalid(text));
            }
        }
        Ok(())
    }

    /// Adds new members as learners. Waits until the new voters have caught up, but not for other members, which may be
    /// off.
    async fn add_new(&self) -> Result<(), MembersError> {
        let metrics = self.leader_metrics()?;
        let old_voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let voters: BTreeSet<u64> = self.target.voters.iter().map(|node| node.0).collect();
        for (node, address) in &self.target.learners {
            if metrics.membership_config.get_node(&node.0).is_none() {
                let nodes = BTreeMap::from([(node.0, BasicNode::new(address))]);
                self.change_membership(ChangeMembers::AddNodes(nodes)).await?;
            }
        }
        for node in voters.difference(&old_voters) {
            self.wait_for(*node).await?;
        }
        Ok(())
    }

    async fn wait_for(&self, node: u64) -> Result<(), MembersError> {
        let deadline = self.began + self.limit;
        let mut updates = self.raft.metrics();
        loop {
            let metrics = self.leader_metrics()?;
            let progress = metrics.replication.as_ref().and_then(|nodes| nodes.get(&node)).cloned();
            let matched = progress.flatten().map(|matched| matched.index);
            let last = metrics.last_log_index.unwrap_or_default();
            if matched.is_some_and(|matched| matched.saturating_add(CAUGHT_UP) >= last) {
                return Ok(());
            }
            let behind = MembersError::Behind { node: NodeId(node), waited: self.began.elapsed() };
            // The limit for the whole change ends at the same time. This one ends slightly earlier, because its error
            // names the node.
            let until = deadline - Duration::from_millis(100).min(self.limit / 10);
            match tokio::time::timeout_at(until, updates.changed()).await {
                Ok(Ok(())) => (),
                Ok(Err(_)) => return Err(MembersError::Closed),
                Err(_) => return Err(behind),
            }
        }
    }

    async fn change_membership(
        &self,
        change: ChangeMembers<u64, BasicNode>,
    ) -> Result<(), MembersError> {
        match self.raft.change_membership(change, true).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Err(NotLeader { leader: forward.leader_id.map(NodeId) }.into())
            }
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(MembersError::Unknown { waited: self.began.elapsed() })
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Err(MembersError::Refused(error.to_string()))
            }
            Err(RaftError::APIError(ClientWriteError::PreconditionFailed(error))) => {
                Err(MembersError::Refused(error.to_string()))
            }
            Err(RaftError::Fatal(_)) => Err(MembersError::Closed),
        }
    }

    /// Checks the result. Two concurrent changes can both report success although only parts of each were made.
    fn verify(&self, voters: &BTreeSet<u64>) -> Result<(), MembersError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let actual: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        if metrics.membership_config.get_joint_config().len() == 1 && actual == *voters {
            return Ok(());
        }
        Err(MembersError::Refused(format!("the members are now {}", metrics.membership_config)))
    }
}
