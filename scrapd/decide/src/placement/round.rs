//! Data that the placements of one round share: nodes with their loads, grains with anti-affinity, and the placements
//! that the round has already made. Makes no decisions.

use std::collections::BTreeMap;

use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::spec::{GrainSpec, Labels, has_all, selector};
use scrap_schema::unit::Bytes;

use super::{Anchors, NodeLoad, PlacementPurpose, PlacementRequest, Ranking, loads};
use crate::facts::observed::{NodeReport, Observed};
use crate::state::cluster::{Cluster, Grain, Node};

/// A node with the data that the placements of a round need repeatedly.
#[derive(Debug, Clone)]
pub(crate) struct NodeCandidate<'a> {
    pub(super) node: &'a Node,
    pub(super) report: Option<&'a NodeReport>,
    pub(super) load: NodeLoad,
}

impl NodeCandidate<'_> {
    pub(super) fn has_data(&self, wanted: PlacementRequest<'_>) -> bool {
        let Some(grain) = wanted.grain else { return false };
        let reported = || self.report.and_then(|report| report.grains.get(&grain.id));
        grain.owner == Some(self.node.id) || reported().is_some_and(|report| report.data.is_some())
    }

    /// Returns the taken and the total bytes of the pool that would store a grain. The larger value counts as taken:
    /// reserved or used space.
    pub(super) fn disk(&self, wanted: PlacementRequest<'_>) -> (u64, u64) {
        let grain = wanted.grain.map(|it| it.id);
        let Some((name, pool)) = self.report.and_then(|it| it.volume_pool(grain, wanted.spec))
        else {
            let used = self.report.map_or(0, |report| report.usage.disk.0);
            return (self.load.disk.0.max(used), self.node.facts.disk.0);
        };
        let (reserved, used) =
            (self.load.pools.get(name).map_or(0, |it| it.0), pool.storage.used.0);
        (reserved.max(used), used.saturating_add(pool.storage.free.0))
    }

    /// Returns the pool that a volume prefers, if the node has it.
    pub(super) fn preferred_pool<'a>(&self, spec: &'a GrainSpec) -> Option<&'a Name> {
        spec.pool().filter(|name| self.report.is_some_and(|it| it.pools.contains_key(name)))
    }
}

/// Returns the size of the files of a grain, as its owner reports it.
pub(super) fn reported_size(candidates: &[NodeCandidate<'_>], grain: &Grain) -> Bytes {
    let owner = candidates.iter().find(|it| Some(it.node.id) == grain.owner);
    let data = owner.and_then(|it| it.report?.grains.get(&grain.id)?.data.as_ref());
    data.map_or(Bytes(0), |data| data.live())
}

/// The nodes with their loads. Each placement of a round updates the loads for the following ones.
#[derive(Clone)]
pub(crate) struct Loads<'a> {
    /// Ordered by node id.
    pub(super) candidates: Vec<NodeCandidate<'a>>,
    /// Grains with anti-affinity, which are usually few.
    selective_grains: Vec<GrainId>,
    /// The nodes on which this round has placed grains.
    pub(super) placed: BTreeMap<GrainId, NodeId>,
    pub(crate) anchors: Anchors,
}

impl<'a> Loads<'a> {
    pub(crate) fn of(
        cluster: &'a Cluster,
        observed: &'a Observed,
        without: Option<GrainId>,
    ) -> Self {
        let mut loads = loads(cluster, observed, without);
        let candidate = |node: &'a Node| NodeCandidate {
            node,
            report: observed.nodes.get(&node.id),
            load: loads.remove(&node.id).unwrap_or_default(),
        };
        let selective =
            cluster.grains.values().filter(|it| !it.spec.placement.apart_from.is_empty());
        Self {
            candidates: cluster.nodes.values().map(candidate).collect(),
            selective_grains: selective.map(|grain| grain.id).collect(),
            placed: BTreeMap::new(),
            anchors: Anchors::of(cluster),
        }
    }

    /// Ranks all nodes for a grain, without texts for the parts of the scores.
    pub(crate) fn rank(&self, cluster: &Cluster, wanted: PlacementRequest<'_>) -> Ranking {
        self.rank_these(cluster, wanted, self.candidates.iter(), false)
    }

    /// Ranks only the given nodes.
    pub(crate) fn rank_among(
        &self,
        cluster: &Cluster,
        wanted: PlacementRequest<'_>,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Ranking {
        let candidates = nodes.filter_map(|node| self.candidates.get(self.position(node)?));
        self.rank_these(cluster, wanted, candidates, false)
    }

    fn position(&self, node: NodeId) -> Option<usize> {
        self.candidates.binary_search_by_key(&node, |candidate| candidate.node.id).ok()
    }

    fn candidate_mut(&mut self, node: NodeId) -> Option<&mut NodeCandidate<'a>> {
        let position = self.position(node)?;
        self.candidates.get_mut(position)
    }

    /// Chooses the node for a grain that has none yet, and counts the grain there. Returns the refusals if no node can
    /// take it.
    pub(crate) fn place_new(&mut self, cluster: &Cluster, grain: &Grain) -> Result<NodeId, String> {
        let group = cluster.group_of(grain);
        let new: Vec<&Grain> =
            group.iter().copied().filter(|it| self.node_of(it).is_none()).collect();
        let only = self.required_node(cluster, grain, &group);
        // Other new members must not keep a grain from a node that is certain.
        let mut ranking = self.rank_group(cluster, grain, if only.is_some() { &[] } else { &new });
        if let Some((only, _)) = only {
            ranking.fit.retain(|candidate| candidate.node == only);
            ranking.unfit.retain(|node, _| *node == only);
        }
        let Some(to) = ranking.best() else {
            let mut refusals = ranking.refusals(cluster);
            refusals.extend(only.map(|(_, why)| why));
            return Err(refusals);
        };
        self.will_run(to, grain);
        Ok(to)
    }

    /// Records that a grain will run on a node.
    pub(crate) fn will_run(&mut self, node: NodeId, grain: &Grain) {
        self.placed.insert(grain.id, node);
        let Some(candidate) = self.candidate_mut(node) else { return };
        let (load, resources) = (&mut candidate.load, grain.reserved());
        load.memory = Bytes(load.memory.0.saturating_add(resources.memory.0));
        load.cpu.0 = load.cpu.0.saturating_add(resources.cpu.0);
        load.grains = load.grains.saturating_add(1);
        self.will_keep(node, grain);
    }

    /// Records that a node will keep a copy.
    pub(crate) fn will_keep(&mut self, node: NodeId, grain: &Grain) {
        let Some(candidate) = self.candidate_mut(node) else { return };
        let pool = candidate.report.and_then(|it| it.volume_pool(Some(grain.id), &grain.spec));
        candidate.load.reserve_disk(pool.map(|(name, _)| name), grain.reserved().disk);
    }
}

/// Returns the first of these sets whose labels the grain has completely.
fn matching_set<'a>(sets: &'a [Labels], labels: &Labels) -> Option<&'a Labels> {
    sets.iter().find(|set| !set.is_empty() && has_all(labels, set))
}

/// Returns the nodes with a grain from which this one must stay apart, with the reason. The rules of both grains count.
pub(super) fn anti_affinity_conflicts(
    cluster: &Cluster,
    wanted: PlacementRequest<'_>,
    Loads { selective_grains, placed, .. }: &Loads<'_>,
) -> BTreeMap<NodeId, String> {
    if wanted.purpose == PlacementPurpose::Copy {
        return BTreeMap::new();
    }
    let mut conflicts = BTreeMap::new();
    let mut add_conflict = |other: &Grain| {
        let itself = wanted.grain.is_some_and(|grain| grain.id == other.id);
        let node = placed.get(&other.id).copied().or(other.owner);
        let Some(node) = node.filter(|_| !itself && other.trashed_until.is_none()) else { return };
        if let Some(set) = matching_set(&wanted.spec.placement.apart_from, &other.labels) {
            let message =
                || format!("a grain with {}, from which this one must stay apart", selector(set));
            conflicts.entry(node).or_insert_with(message);
        } else if let Some(set) = matching_set(&other.spec.placement.apart_from, wanted.labels) {
            let message =
                || format!("a grain that must stay apart from grains with {}", selector(set));
            conflicts.entry(node).or_insert_with(message);
        }
    };
    if wanted.spec.placement.apart_from.is_empty() {
        selective_grains.iter().filter_map(|id| cluster.grains.get(id)).for_each(&mut add_conflict);
    } else {
        cluster.grains.values().for_each(&mut add_conflict);
    }
    conflicts
}
