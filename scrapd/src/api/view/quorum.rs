//! The view of the members of the consensus, with the effect of losing one more. Pure.

use std::collections::BTreeMap;

use scrap_decide::explain::forecast::{Failure, Forecast};
use scrap_decide::explain::health::{self, ViewInput};
use scrap_decide::explain::quorum_report::{Quorum, advice};
use scrap_decide::state::cluster::Node;
use scrap_schema::api::{MemberView, QuorumView, missing_upgrades};
use scrap_schema::id::NodeId;

use super::cluster::to_u32;
use super::node;

/// The progress of the members, as far as this node knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MembershipProgress {
    /// Whether a change of the voters is in progress.
    pub(crate) changing: bool,
    /// Number of log entries that each member lacks. Empty unless this node leads.
    pub(crate) behind: BTreeMap<NodeId, u64>,
}

/// Returns the view of the quorum, or `None` before the cluster is formed.
pub(crate) fn quorum(
    input: &ViewInput<'_>,
    part: &MembershipProgress,
    forecasts: &[Forecast],
) -> Option<QuorumView> {
    let identity = input.cluster.identity.as_ref()?;
    let quorum = Quorum::of(input.cluster, &input.raft.voters);
    let nodes = input.cluster.nodes.values();
    let mut members: Vec<MemberView> =
        nodes.map(|node| member(input, part, node, forecasts)).collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let versions = input.cluster.members().map(|it| (it.name.clone(), it.facts.version.clone()));
    Some(QuorumView {
        name: identity.name.clone(),
        cluster_id: identity.id.to_string(),
        generation: identity.generation,
        leader: input.raft.leader.and_then(|leader| input.node_name(leader)),
        voters: to_u32(quorum.voters),
        answering: input.raft.leader.map(|_| to_u32(quorum.answering)),
        needed: to_u32(quorum.needed()),
        changing: part.changing,
        next_loss: health::next_loss(input),
        hint: input.raft.leader.and_then(|_| advice(input.cluster, &input.raft.voters)),
        members,
        upgrades: missing_upgrades(versions.collect()),
    })
}

fn member(
    input: &ViewInput<'_>,
    part: &MembershipProgress,
    node: &Node,
    forecasts: &[Forecast],
) -> MemberView {
    let failure = Failure::Node(node.name.clone());
    let lost = forecasts.iter().find(|it| it.failure == failure && node.liveness.is_online());
    MemberView {
        name: node.name.clone(),
        role: node.role,
        state: health::node_state(node),
        raft: match input.cluster.is_stale_generation(node) {
            true => "none".to_owned(),
            false => node::raft(input, node.id).to_owned(),
        },
        behind: part.behind.get(&node.id).copied(),
        if_lost: lost.map(Forecast::summary),
        version: Some(node.facts.version.clone()),
    }
}
