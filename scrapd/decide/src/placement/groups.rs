//! Ranks nodes for a whole group, and finds the node at which its members and their copies meet.

use std::cmp::Reverse;

use scrap_schema::id::NodeId;

use super::round::reported_size;
use super::{Loads, POOL_POINTS, PlacementPurpose, PlacementRequest, Ranking, Unfit, can_run};
use crate::state::cluster::{Cluster, Grain};
use crate::state::rules::{adopting_node, lacks_offer, restore_node};

impl Loads<'_> {
    /// Returns the owner of a grain, or the node that this round has chosen for it.
    pub(super) fn node_of(&self, grain: &Grain) -> Option<NodeId> {
        self.placed.get(&grain.id).copied().or(grain.owner)
    }

    /// Returns whether this round has chosen a node for a grain.
    pub(crate) fn has_placed(&self, grain: &Grain) -> bool {
        self.placed.contains_key(&grain.id)
    }

    /// Ranks the nodes that can take a grain together with these members. The scores are those for the grain, and for
    /// the pools of the volumes.
    pub(crate) fn rank_group(
        &self,
        cluster: &Cluster,
        grain: &Grain,
        members: &[&Grain],
    ) -> Ranking {
        let mut ranking = self.rank(cluster, PlacementRequest::of(grain, PlacementPurpose::Run));
        if members.iter().all(|it| it.id == grain.id) {
            return ranking;
        }
        for node in ranking.fit.iter().map(|it| it.node).collect::<Vec<_>>() {
            let mut loads = self.clone();
            if grain.owner != Some(node) {
                loads.will_run(node, grain);
            }
            for member in members.iter().filter(|it| it.id != grain.id && it.owner != Some(node)) {
                // A stopped grain that only comes along does not keep the others from a node.
                let purpose = match member.is_wanted() || member.is_volume() {
                    true => PlacementPurpose::Run,
                    false => PlacementPurpose::Copy,
                };
                let wanted = PlacementRequest::of(member, purpose);
                let unfit = loads.rank_among(cluster, wanted, [node].into_iter()).unfit;
                for why in unfit.into_values().flatten().map(Box::new) {
                    let title = member.title();
                    ranking.unfit.entry(node).or_default().push(Unfit::Member { title, why });
                }
                loads.will_run(node, member);
            }
        }
        ranking.fit.retain(|it| !ranking.unfit.contains_key(&it.node));
        for ranked in &mut ranking.fit {
            let node = self.candidates.iter().find(|it| it.node.id == ranked.node);
            let mut others = members.iter().filter(|it| it.id != grain.id);
            if others.any(|it| node.is_some_and(|node| node.preferred_pool(&it.spec).is_some())) {
                ranked.score = ranked.score.saturating_add(POOL_POINTS);
            }
        }
        ranking.fit.sort_by_key(|it| (Reverse(it.score), it.node));
        ranking
    }

    /// Returns the node of the largest volume in a group. The other members come to it.
    pub(crate) fn home(&self, cluster: &Cluster, group: &[&Grain]) -> Option<NodeId> {
        let volumes = group.iter().filter(|it| it.is_volume());
        let placed = volumes
            .filter_map(|it| Some((it, self.node_of(it).or_else(|| adopting_node(cluster, it))?)));
        let size = |it: &Grain| {
            (reported_size(&self.candidates, it), it.spec.adoption().is_some(), Reverse(it.id))
        };
        placed.max_by_key(|(it, _)| size(it)).map(|(_, node)| node)
    }

    /// Returns the only node for a new grain, with the end of the sentence that explains this.
    pub(super) fn required_node(
        &self,
        cluster: &Cluster,
        grain: &Grain,
        group: &[&Grain],
    ) -> Option<(NodeId, &'static str)> {
        let beside =
            || self.home(cluster, group).or_else(|| group.iter().find_map(|it| self.node_of(it)));
        (restore_node(cluster, grain).map(|node| (node, ", and no other node can read its backup")))
            .or_else(|| {
                Some((adopting_node(cluster, grain)?, ", and no other node has its dataset"))
            })
            .or_else(|| Some((beside()?, ", and it must be beside its volumes and their grains")))
    }

    /// Returns the node that should have copies of all members of a group, because a failover needs one with all of
    /// them, and with their devices and directories. It is the one that has most of their data already.
    pub(crate) fn successor(
        &self,
        cluster: &Cluster,
        grain: &Grain,
        counts: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        if !grain.shares()
            && grain.program().devices.is_empty()
            && grain.program().volumes.is_empty()
        {
            return None;
        }
        let group = cluster.group_of(grain);
        let is_copied = |it: &&Grain| cluster.policy_of(it).replicate.copies > 0;
        if !cluster.is_needed(grain) || !group.iter().all(is_copied) {
            return None;
        }
        let suits = |member: &Grain, node: NodeId| {
            let wanted = PlacementRequest::of(member, PlacementPurpose::Copy);
            let has_room = || self.rank_among(cluster, wanted, [node].into_iter()).best().is_some();
            member.owner != Some(node)
                && can_run(cluster, member, node)
                && lacks_offer(cluster, member, node).is_none()
                && (member.standbys.contains(&node) || has_room())
        };
        let copies = |node: NodeId| {
            let copied = group.iter().filter(|it| it.standbys.contains(&node));
            let volumes = copied.clone().filter(|it| it.is_volume()).count();
            (copied.clone().any(|it| it.sync.copy == Some(node)), volumes, copied.count())
        };
        // The first copies are chosen like all others.
        group.iter().find(|it| !it.standbys.is_empty())?;
        let nodes = cluster.nodes.keys().copied().filter(|node| counts(*node));
        let nodes = nodes.filter(|node| group.iter().all(|it| suits(it, *node)));
        nodes.max_by_key(|node| (copies(*node), Reverse(*node)))
    }
}
