//! The members of the consensus according to the log of this node, and requests to change them. The task in `members`
//! makes the changes.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::NodeId;
use tokio::sync::oneshot;

use super::error::MembersError;
use super::handle::Consensus;
use super::members;
use crate::trust::{ClusterTlsAcceptor, TrustError};

/// The members of the consensus.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The voters. While `joint`, those of both sets.
    pub voters: BTreeSet<NodeId>,
    /// The members that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// Whether a change of members is not finished.
    pub joint: bool,
}

impl Consensus {
    /// Returns the members according to the log of this node.
    #[must_use]
    pub fn members(&self) -> Members {
        let membership = self.inner.metrics().membership_config;
        let voters: BTreeSet<NodeId> = membership.voter_ids().map(NodeId).collect();
        let nodes = membership.nodes().map(|(id, _)| NodeId(*id));
        let learners = nodes.filter(|node| !voters.contains(node)).collect();
        Members { learners, voters, joint: membership.get_joint_config().len() > 1 }
    }

    /// Returns whether a node was removed and its vote has passed to another node.
    #[must_use]
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.read(|cluster| cluster.was_removed(node)) && !self.members().voters.contains(&node)
    }

    /// Returns the acceptor for TLS connections. It recognizes removed nodes.
    ///
    /// # Errors
    /// Returns an error if TLS cannot be set up.
    pub fn acceptor(&self) -> Result<ClusterTlsAcceptor, TrustError> {
        let consensus = self.clone();
        Ok(self.trust().acceptor()?.reject_nodes(move |node| consensus.is_removed(node)))
    }

    /// Returns how many entries of this leader's log each member lacks, as far as the leader knows. Empty on a node
    /// that does not lead.
    #[must_use]
    pub fn missing_entries(&self) -> BTreeMap<NodeId, u64> {
        let metrics = self.inner.metrics();
        let last = metrics.last_log_index.unwrap_or_default();
        let last_contact = metrics.replication.iter().flatten();
        let lacks = |index: u64| last.saturating_sub(index);
        last_contact
            .filter_map(|(node, matched)| Some((NodeId(*node), lacks(matched.as_ref()?.index))))
            .collect()
    }

    /// Returns the members that have all or almost all entries of this leader's log. They can become voters without a
    /// delay.
    #[must_use]
    pub fn up_to_date_members(&self) -> BTreeSet<NodeId> {
        let behind = self.missing_entries().into_iter();
        behind.filter(|(_, lacks)| *lacks <= members::CAUGHT_UP).map(|(node, _)| node).collect()
    }

    /// Makes exactly these nodes the members. New members are learners until they have caught up, then the voters
    /// change. Only one change runs at a time, and an unfinished one is completed first.
    ///
    /// `learners` contains the peer address of every new member, including new voters. A node that is in both sets is a
    /// voter. Members that are in neither set are removed.
    ///
    /// # Errors
    /// Returns an error if this node does not lead, or if a new member does not catch up in time.
    pub async fn set_members(
        &self,
        voters: BTreeSet<NodeId>,
        learners: BTreeMap<NodeId, String>,
    ) -> Result<(), MembersError> {
        let (reply_sender, answer) = oneshot::channel();
        let target = members::TargetMembers { voters, learners };
        let sent = self.inner.membership_requests.send((target, reply_sender)).await;
        sent.map_err(|_| MembersError::Closed)?;
        answer.await.map_err(|_| MembersError::Closed)?
    }
}
