//! Chooses the node for a grain. The same function serves new grains, copies, suggestions, migrations, drains,
//! failovers, and the prediction of the effects of a node failure.
//!
//! The checks run in the order of [`Unfit`]. The suitable nodes are ranked by a sum of integers: higher is better, and
//! ties go to the smaller node id.
//!
//! `platform` decides whether a node can run a grain at all, or can only store its copies. Planners, health and the API
//! use this one rule.
//!
//! **Invariant:** the result contains, for each unsuitable node, what it lacks.
//!
//! **Never:** compare the age of copies. `leader::failover` does that.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::spec::{Amounts, GrainSpec, Labels, Workload};
use scrap_schema::unit::{Bytes, MilliCpu};

use crate::facts::observed::Observed;
use crate::state::cluster::{Cluster, Grain, Node, TemplateState};
use crate::state::rules::NodeDevices;

pub(crate) use houses::{Anchors, are_apart};
use network::lacks_network;
use platform::lacks_platform;
pub use platform::stores_only;
pub(crate) use platform::{
    can_run, mismatch, needed_node, other_system, platform_hint, runs_elsewhere, template_for,
    wrong_node_hint,
};
pub(crate) use round::Loads;
use round::{NodeCandidate, anti_affinity_conflicts, reported_size};
pub use unfit::Unfit;

mod groups;
mod houses;
mod network;
mod platform;
mod round;
mod unfit;
pub mod zones;

/// Maximum number of nodes that a line of refusals names.
const REFUSALS_MAX: usize = 8;

/// The purpose for which a node is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlacementPurpose {
    /// To run the grain.
    Run,
    /// To keep a copy of it.
    Copy,
}

/// A grain to place. `grain` is `None` if the grain does not exist yet.
#[derive(Debug, Clone, Copy)]
pub struct PlacementRequest<'a> {
    /// The purpose.
    pub purpose: PlacementPurpose,
    /// The grain, if it exists.
    pub grain: Option<&'a Grain>,
    /// Its spec.
    pub spec: &'a GrainSpec,
    /// Its labels.
    pub labels: &'a Labels,
}

impl<'a> PlacementRequest<'a> {
    /// Creates the request for an existing grain.
    #[must_use]
    pub fn of(grain: &'a Grain, purpose: PlacementPurpose) -> Self {
        Self { purpose, grain: Some(grain), spec: &grain.spec, labels: &grain.labels }
    }

    fn reserved(self) -> Amounts {
        self.grain.map_or_else(|| self.spec.reserved(Amounts::default()), Grain::reserved)
    }
}

/// A part of a score.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScorePart {
    /// Points.
    pub points: i64,
    /// The reason for the points.
    pub what: String,
}

/// A node that can take the grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RankedNode {
    /// The node.
    pub node: NodeId,
    /// Sum of the parts.
    pub score: i64,
    /// The parts of the score.
    pub parts: Vec<ScorePart>,
}

/// All nodes: ranked, or refused with everything that they lack.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ranking {
    /// The nodes that can take the grain, the best one first.
    pub fit: Vec<RankedNode>,
    /// The other nodes, with the reasons.
    pub unfit: BTreeMap<NodeId, Vec<Unfit>>,
}

impl Ranking {
    /// Returns the best node.
    #[must_use]
    pub fn best(&self) -> Option<NodeId> {
        self.fit.first().map(|candidate| candidate.node)
    }

    /// Returns the refusals in one line: `n2 is draining; n3 needs 512.0 MiB more memory`. It names only the first few
    /// nodes, because the same reason for a thousand nodes is of no use.
    #[must_use]
    pub fn refusals(&self, cluster: &Cluster) -> String {
        let is_stale =
            |node| cluster.nodes.get(node).is_some_and(|node| cluster.is_stale_generation(node));
        let unfit: Vec<_> = self.unfit.iter().filter(|(node, _)| !is_stale(node)).collect();
        let lines = unfit.iter().take(REFUSALS_MAX).map(|(node, reasons)| {
            let reasons: Vec<_> = reasons.iter().map(ToString::to_string).collect();
            format!("{} {}", cluster.node_name(**node), reasons.join(" and "))
        });
        let mut lines: Vec<String> = lines.collect();
        match unfit.len().saturating_sub(REFUSALS_MAX) {
            0 => (),
            more => lines.push(format!("{more} more cannot either")),
        }
        lines.join("; ")
    }
}

/// The resources of a node that are reserved by its grains and copies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Memory of the grains that it owns or is about to own.
    pub memory: Bytes,
    /// Processor time of the same grains.
    pub cpu: MilliCpu,
    /// Space in its main pool for the grains that it owns, is about to own, or keeps copies of.
    pub disk: Bytes,
    /// The same for its other pools.
    pools: BTreeMap<Name, Bytes>,
    /// Number of grains that it owns or is about to own.
    pub grains: u64,
}

impl NodeLoad {
    fn reserve_disk(&mut self, pool: Option<&Name>, size: Bytes) {
        let disk = pool.map_or(&mut self.disk, |name| self.pools.entry(name.clone()).or_default());
        disk.0 = disk.0.saturating_add(size.0);
    }
}

/// Returns the load of every node, without that of one grain.
#[must_use]
pub fn loads(
    cluster: &Cluster,
    observed: &Observed,
    without: Option<GrainId>,
) -> BTreeMap<NodeId, NodeLoad> {
    let mut loads: BTreeMap<NodeId, NodeLoad> = BTreeMap::new();
    for grain in cluster.grains.values().filter(|grain| Some(grain.id) != without) {
        let resources = grain.reserved();
        let getting = grain.each_receiver().filter(|node| !grain.standbys.contains(node));
        for node in grain.owner.into_iter().chain(getting) {
            let load = loads.entry(node).or_default();
            if grain.trashed_until.is_none() {
                load.memory = Bytes(load.memory.0.saturating_add(resources.memory.0));
                load.cpu = MilliCpu(load.cpu.0.saturating_add(resources.cpu.0));
                load.grains = load.grains.saturating_add(1);
            }
        }
        for node in grain.owner.into_iter().chain(grain.each_receiver()) {
            let pool = grain.is_volume().then(|| observed.volume_pool(node, grain)).flatten();
            loads.entry(node).or_default().reserve_disk(pool, resources.disk);
        }
    }
    loads
}

/// Ranks all nodes for a grain.
#[must_use]
pub fn place(cluster: &Cluster, observed: &Observed, wanted: PlacementRequest<'_>) -> Ranking {
    let loads = Loads::of(cluster, observed, wanted.grain.map(|grain| grain.id));
    loads.rank_these(cluster, wanted, loads.candidates.iter(), true)
}

/// The input for all checks of a node.
#[derive(Clone, Copy)]
struct PlacementContext<'a> {
    cluster: &'a Cluster,
    wanted: PlacementRequest<'a>,
    loads: &'a Loads<'a>,
    conflicts: &'a BTreeMap<NodeId, String>,
    /// A node in the house that the grain prefers, if the cluster has several.
    home: Option<&'a Node>,
    /// The template of the grain, if it is one of the cluster.
    template: Option<&'a TemplateState>,
    /// The space that it needs.
    size: Bytes,
}

impl Loads<'_> {
    /// Ranks some nodes. Only with `explains` does the result contain the parts of the scores.
    fn rank_these<'a>(
        &self,
        cluster: &Cluster,
        wanted: PlacementRequest<'_>,
        candidates: impl Iterator<Item = &'a NodeCandidate<'a>>,
        explains: bool,
    ) -> Ranking {
        let conflicts = &anti_affinity_conflicts(cluster, wanted, self);
        let template = template_for(cluster, wanted.grain, wanted.spec);
        let unlimited = wanted.grain.filter(|it| it.spec.resources.disk.0 == 0);
        let files = unlimited.map_or(Bytes(0), |it| reported_size(&self.candidates, it));
        let size = wanted.reserved().disk.max(files);
        let has_choice = self.anchors.has_houses
            && wanted.spec.program().network.is_some()
            && wanted.spec.placement.prefer.is_none();
        let home = has_choice.then(|| self.anchors.home(cluster, wanted.grain)).flatten();
        let view =
            PlacementContext { cluster, wanted, loads: self, conflicts, home, template, size };
        let mut ranking = Ranking::default();
        for candidate in candidates {
            let unfit = unfit_reasons(view, candidate);
            if unfit.is_empty() {
                ranking.fit.push(score(view, candidate, explains));
            } else {
                ranking.unfit.insert(candidate.node.id, unfit);
            }
        }
        ranking.fit.sort_by_key(|candidate| (Reverse(candidate.score), candidate.node));
        ranking
    }
}

fn unfit_reasons(view: PlacementContext<'_>, candidate: &NodeCandidate<'_>) -> Vec<Unfit> {
    let (node, wanted) = (candidate.node, view.wanted);
    let mut unfit = Vec::new();
    if !node.liveness.is_online() {
        unfit.push(Unfit::NotOnline);
    }
    if node.drain.is_some() {
        unfit.push(Unfit::Draining);
    }
    if node.battery.is_some() && wanted.purpose == PlacementPurpose::Run {
        unfit.push(Unfit::OnBattery);
    }
    if node.spec.cordoned && !candidate.has_data(wanted) {
        unfit.push(Unfit::Cordoned);
    }
    match (node.role, wanted.purpose) {
        (NodeRole::Data, _) | (NodeRole::Storage, PlacementPurpose::Copy) => (),
        (NodeRole::Storage, PlacementPurpose::Run) | (NodeRole::Witness, _) => {
            unfit.push(Unfit::Role)
        }
    }
    if wanted.purpose == PlacementPurpose::Run {
        cannot_run(view, candidate, &mut unfit);
    }
    unfit.extend(lacks_disk(view, candidate));
    unfit.extend(storage_refusal(wanted, candidate));
    unfit
}

/// Checks the storage. If it is not writable, it takes no grain and no copy. If it is full, it takes only grains whose
/// data it already has.
fn storage_refusal(wanted: PlacementRequest<'_>, candidate: &NodeCandidate<'_>) -> Option<Unfit> {
    let pool = candidate.report?.pool_of(wanted.grain.map(|it| it.id), wanted.spec)?;
    if !pool.state.takes_writes() {
        return Some(Unfit::Storage { state: pool.state, what: pool.what.clone() });
    }
    let full = pool.is_full() && !candidate.has_data(wanted);
    pool.percent().filter(|_| full).map(|percent| Unfit::Full { percent })
}

/// Checks whether the node can run this kind of grain.
fn lacks_kind(view: PlacementContext<'_>, candidate: &NodeCandidate<'_>) -> Option<Unfit> {
    lacks_platform(view.wanted.grain, view.wanted.spec, view.template, &candidate.node.facts)
        .or_else(|| {
            let (report, spec) = (candidate.report?, view.wanted.spec);
            let is_sync = || view.cluster.policy_of_spec(spec).replicate.is_sync();
            let why = match &spec.workload {
                Workload::System { .. } => report.runtime.as_ref(),
                Workload::Application { .. } => report.runtime.as_ref().or(report.apps.as_ref()),
                Workload::Process { .. } | Workload::Volume { .. } => None,
            };
            let why = why.or(report.sync.as_ref().filter(|_| is_sync()))?;
            Some(Unfit::Runtime { why: why.clone() })
        })
}

fn cannot_run(view: PlacementContext<'_>, candidate: &NodeCandidate<'_>, unfit: &mut Vec<Unfit>) {
    let (node, load, wanted) = (candidate.node, &candidate.load, view.wanted);
    unfit.extend(lacks_kind(view, candidate));
    unfit.extend(lacks_network(view.cluster, wanted.spec, node));
    let other_house =
        |it| view.loads.anchors.other_house(view.cluster, it, node, |it| view.loads.node_of(it));
    unfit.extend(wanted.grain.and_then(other_house));
    let devices = NodeDevices { cluster: view.cluster, node: node.id, offer: &node.offer };
    unfit.extend(devices.lacks(wanted.grain, wanted.spec).map(|why| Unfit::Offer { why }));
    for (key, value) in &wanted.spec.placement.require {
        if node.labels.get(key) != Some(value) {
            unfit.push(Unfit::Label { key: key.clone(), wanted: value.clone() });
        }
    }
    if let Some(other) = view.conflicts.get(&node.id) {
        unfit.push(Unfit::Apart { other: other.clone() });
    }
    let resources = wanted.reserved();
    let memory = load.memory.0.saturating_add(resources.memory.0);
    if memory > node.facts.memory.0 {
        let missing = Bytes(memory.saturating_sub(node.facts.memory.0));
        unfit.push(Unfit::Memory { missing });
    }
    // Processor time may be reserved twice, because it is shared and not used up.
    let cpu = load.cpu.0.saturating_add(resources.cpu.0);
    let limit = node.facts.cpu.0.saturating_mul(2);
    // A grain with automatic CPU runs with what is left. So does a test, for which no other node may be possible.
    let is_test = wanted.grain.is_some_and(|it| it.backups.is_test);
    if cpu > limit && !wanted.spec.has_auto_cpu() && !is_test {
        unfit.push(Unfit::Cpu { missing: MilliCpu(cpu.saturating_sub(limit)) });
    }
}

fn lacks_disk(view: PlacementContext<'_>, candidate: &NodeCandidate<'_>) -> Option<Unfit> {
    let (taken, disk) = candidate.disk(view.wanted);
    let need = taken.saturating_add(view.size.0);
    if need <= disk || candidate.has_data(view.wanted) {
        return None;
    }
    Some(Unfit::Disk { missing: Bytes(need.saturating_sub(disk)) })
}

/// Maximum points for each free resource.
const FREE_POINTS: u64 = 100;
/// Points for a node that already has a copy.
const COPY_POINTS: i64 = 120;
/// Points for the present owner, because a migration must be worth it.
const STAY_POINTS: i64 = 60;
/// Points for the node that the spec prefers.
const PREFER_POINTS: i64 = 150;
/// Points for a failure domain in which the grain has no data yet.
const SPREAD_POINTS: i64 = 200;
/// Points for a copy on a node that could also run the grain.
const CAN_RUN_POINTS: i64 = 400;
/// Points for a node with the pool that a volume prefers.
const POOL_POINTS: i64 = 300;
/// Points for the house in which the clients of a grain reach its address. They outweigh free resources and a copy.
const HOUSE_POINTS: i64 = 380;
/// Points that are subtracted for each grain on the node.
const GRAIN_PENALTY: i64 = 4;

fn share(free: u64, whole: u64) -> i64 {
    let points = free.saturating_mul(FREE_POINTS).checked_div(whole).unwrap_or(0);
    i64::try_from(points.min(FREE_POINTS)).unwrap_or(0)
}

fn score(view: PlacementContext<'_>, candidate: &NodeCandidate<'_>, explains: bool) -> RankedNode {
    let (node, load, wanted) = (candidate.node, &candidate.load, view.wanted);
    let report = candidate.report.map(|report| report.usage).unwrap_or_default();
    let memory = node.facts.memory.0.saturating_sub(load.memory.0.max(report.memory.0));
    let cpu = node.facts.cpu.0.saturating_sub(load.cpu.0.max(report.cpu.0));
    let (taken, size) = candidate.disk(wanted);
    let disk = size.saturating_sub(taken);
    let mut ranked = RankedNode { node: node.id, score: 0, parts: Vec::new() };
    let mut add = |points: i64, what: &dyn Fn() -> String| {
        ranked.score = ranked.score.saturating_add(points);
        ranked.parts.extend(explains.then(|| ScorePart { points, what: what() }));
    };
    let rounded = |free: u64| Bytes(free).rounded();
    // These parts are listed even if nothing is free, because users look for them.
    add(share(memory, node.facts.memory.0), &|| format!("{} memory free", rounded(memory)));
    add(share(cpu, node.facts.cpu.0), &|| format!("{} cpu free", MilliCpu(cpu)));
    add(share(disk, size) / 2, &|| format!("{} disk free", rounded(disk)));
    if load.grains > 0 {
        let grains = i64::try_from(load.grains).unwrap_or(i64::MAX);
        let noun = if grains == 1 { "grain" } else { "grains" };
        add(grains.saturating_mul(-GRAIN_PENALTY), &|| format!("{grains} {noun} there"));
    }
    if let Some(grain) = wanted.grain {
        if grain.owner == Some(node.id) {
            add(STAY_POINTS, &|| "is the present owner".to_owned());
        } else if candidate.has_data(wanted) {
            add(COPY_POINTS, &|| "has a copy".to_owned());
        }
    }
    if wanted.spec.placement.prefer.as_ref().is_some_and(|name| node.has_name(name)) {
        add(PREFER_POINTS, &|| "is preferred".to_owned());
    }
    // A copy protects the data on any node, but a failover needs a node that can run the grain.
    if wanted.purpose == PlacementPurpose::Copy
        && node.role == NodeRole::Data
        && lacks_kind(view, candidate).is_none()
        && lacks_network(view.cluster, wanted.spec, node).is_none()
    {
        add(CAN_RUN_POINTS, &|| "could run it".to_owned());
    }
    if wanted.spec.is_volume() && node.offer.lacks_idmap.is_none() {
        add(CAN_RUN_POINTS, &|| "lets grains write to volumes".to_owned());
    }
    if let Some(pool) = candidate.preferred_pool(wanted.spec) {
        add(POOL_POINTS, &|| format!("has pool {pool}"));
    }
    let optional = wanted.spec.program().devices.iter().filter(|it| it.optional);
    let devices = NodeDevices { cluster: view.cluster, node: node.id, offer: &node.offer };
    for device in optional.filter(|it| devices.find(wanted.grain, it).is_ok()) {
        add(PREFER_POINTS, &|| format!("has device {}", device.source));
    }
    if view.home.is_some_and(|home| !are_apart(home, node)) {
        add(HOUSE_POINTS, &|| "is in its house".to_owned());
    }
    if is_in_new_domain(view, node) {
        add(SPREAD_POINTS, &|| "is in another failure domain".to_owned());
    }
    ranked
}

/// Returns whether the node for a copy has another value of the policy's spread label than the nodes that already have
/// data of the grain.
fn is_in_new_domain(view: PlacementContext<'_>, node: &Node) -> bool {
    let copied = view.wanted.grain.filter(|_| view.wanted.purpose == PlacementPurpose::Copy);
    let Some(grain) = copied else { return false };
    let policy = view.cluster.policy_of(grain);
    let domain = |id| view.cluster.nodes.get(&id)?.labels.get(policy.replicate.spread.as_ref()?);
    let mut others = grain.standbys.iter().copied().chain(grain.owner).filter(|id| *id != node.id);
    domain(node.id).is_some_and(|own| others.all(|id| domain(id) != Some(own)))
}

#[cfg(test)]
mod tests;
