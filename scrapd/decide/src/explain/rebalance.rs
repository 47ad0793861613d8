//! Suggests migrations that return grains to their preferred nodes and even out the measured usage of the nodes.
//!
//! The load of a node is the memory or the processor time that its grains use, as a share of what the node has. The
//! larger share counts. Other programs of a node only limit what it may receive, because no migration moves them.
//!
//! **Invariant:** `migrate` accepts each target after the earlier moves. After all moves, the same measurements give no
//! further move.
//!
//! **Never:** move a grain away from its preferred node, or start a migration. An operator does that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::{MoveView, RebalanceView};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::time::Now;
use scrap_schema::unit::Span;

use crate::explain::preview::forecast_downtime;
use crate::facts::observed::Observed;
use crate::leader::migration;
use crate::leader::plan::PlannerInput;
use crate::placement::Loads;
use crate::state::cluster::{Cluster, Grain, Node};
use crate::state::rules::data_left_behind;

mod usage;

use usage::{NodeUse, Usage};

/// A node gives grains away if its load exceeds that of another node by this much. All loads are in thousandths.
const GAP_TO_BEGIN: u64 = 250;
/// It continues down to this difference, so that small variations do not cause further moves.
const GAP_TO_END: u64 = 100;
/// Smallest amount by which a move must lower the higher load of its two nodes.
const GAIN_MIN: u64 = 20;
/// A smaller gain than this must be at least half of the load of the grain. Otherwise the nodes only swap their roles.
const GAIN_LARGE: u64 = 100;
/// The usage of a grain is not typical for this time after its start.
const SETTLES_WITHIN: Span = Span::from_secs(60);
/// A grain stays for this time after a migration of it was undone.
const UNDONE_WITHIN: Span = Span::from_secs(24 * 3600);

/// Returns the migrations in the order in which they are possible, and why further grains do not move.
#[must_use]
pub fn rebalance(cluster: &Cluster, observed: &Observed, now: Now) -> RebalanceView {
    let present = PlannerInput { cluster, observed, now };
    let mut best = Plan::new(present, BTreeSet::new());
    best.complete();
    // A grain can move twice, because the best move at first is not always part of the best result.
    while let Some(detour) = best.first_detour() {
        let mut plan = Plan::new(present, &best.detours | &[detour].into());
        plan.complete();
        if plan.moves.len() > best.moves.len() {
            break;
        }
        best = plan;
    }
    let notes = best.notes();
    RebalanceView { moves: best.moves.into_iter().map(|(_, view)| view).collect(), notes }
}

/// The cluster after the moves so far.
struct Plan<'a> {
    present: PlannerInput<'a>,
    cluster: Cluster,
    /// The measured usage of the grains that run.
    grains: BTreeMap<GrainId, Usage>,
    /// The usage of the online nodes that have reported.
    nodes: BTreeMap<NodeId, NodeUse>,
    /// Nodes with a grain that moves or has just started. Their load is higher than measured.
    unsettled: BTreeSet<NodeId>,
    /// Nodes that have begun to give grains away.
    giving: BTreeSet<NodeId>,
    /// Moves that are chosen last, because their grain had to move again in an earlier plan.
    detours: BTreeSet<Move>,
    moves: Vec<(Move, MoveView)>,
}

/// A grain and its target.
type Move = (GrainId, NodeId);

impl<'a> Plan<'a> {
    fn new(present: PlannerInput<'a>, detours: BTreeSet<Move>) -> Self {
        let (cluster, observed) = (present.cluster, present.observed);
        let online = cluster.online_nodes();
        let mut nodes: BTreeMap<NodeId, NodeUse> = online
            .filter_map(|node| Some((node.id, NodeUse::new(node, observed.nodes.get(&node.id)?))))
            .collect();
        let (mut grains, mut unsettled) = (BTreeMap::new(), BTreeSet::new());
        for grain in cluster.grains.values() {
            let Some(owner) = grain.owner else { continue };
            if grain.stage.is_migrating() || has_just_started(grain, present.now) {
                unsettled.extend(grain.stage.next_owner().into_iter().chain([owner]));
            }
            let run = observed.report(owner, grain.id).and_then(|report| report.run.as_ref());
            if let (Some(run), Some(node)) = (run, nodes.get_mut(&owner)) {
                node.count(Usage::of(run));
                grains.insert(grain.id, Usage::of(run));
            }
        }
        let (cluster, giving) = (cluster.clone(), BTreeSet::new());
        Self { present, cluster, grains, nodes, unsettled, giving, detours, moves: Vec::new() }
    }

    /// Adds moves until none is left. Each one returns a grain for good or lowers the higher load of two nodes.
    fn complete(&mut self) {
        while let Some((id, to, reason)) = self.next_move()
            && let Some(view) = self.record_move(id, to, reason)
        {
            self.moves.push(((id, to), view));
        }
    }

    /// Returns the first move after which its grain moves again, unless it is a known detour.
    fn first_detour(&self) -> Option<Move> {
        let last: BTreeMap<GrainId, NodeId> = self.moves.iter().map(|(it, _)| *it).collect();
        let mut moves = self.moves.iter().map(|(it, _)| *it);
        moves.find(|it| last.get(&it.0) != Some(&it.1) && !self.detours.contains(it))
    }

    fn next_move(&mut self) -> Option<(GrainId, NodeId, String)> {
        let loads = Loads::of(&self.cluster, self.present.observed, None);
        let mut away = self.away_from_preferred_node();
        let back = away.find(|(grain, node)| self.check_move(grain, node, &loads).is_ok());
        if let Some((grain, node)) = back {
            return Some((grain.id, node.id, format!("it prefers node {}", node.name)));
        }
        drop(away);
        let mut candidates = self.candidates();
        candidates.sort_by_key(|it| {
            let is_detour = self.detours.contains(&(it.grain.id, it.to.id));
            let load = self.nodes.get(&it.to.id).map(|node| node.load());
            (is_detour, Reverse((it.gain / GAIN_MIN, it.has_copy, it.gain)), load)
        });
        let best = candidates.iter().find(|it| self.check_move(it.grain, it.to, &loads).is_ok())?;
        let (from, to) = (self.cluster.owner_of(best.grain)?, best.to);
        let (source, target) = (self.nodes.get(&from.id)?, self.nodes.get(&to.id)?);
        let reason = source.describe_move(&from.name, *target, &to.name, best.usage);
        let (grain, from, to) = (best.grain.id, from.id, to.id);
        self.giving.insert(from);
        Some((grain, to, reason))
    }

    /// Returns the grains that prefer another node than their owner, each with that node.
    fn away_from_preferred_node(&self) -> impl Iterator<Item = (&Grain, &Node)> {
        let placed = self.cluster.grains.values().filter(|it| it.owner.is_some() && is_regular(it));
        let preferring = placed.filter_map(|grain| Some((grain, self.preferred_node(grain)?)));
        preferring.filter(|(grain, node)| grain.owner != Some(node.id))
    }

    fn preferred_node(&self, grain: &Grain) -> Option<&Node> {
        self.cluster.node_named(grain.spec.placement.prefer.as_ref()?)
    }

    /// Returns the moves that would even out the load enough, whether they are possible or not.
    fn candidates(&self) -> Vec<Candidate<'_>> {
        let mut candidates = Vec::new();
        for (id, usage) in &self.grains {
            let Some(grain) = self.cluster.grains.get(id) else { continue };
            let Some((from, source)) = grain.owner.and_then(|it| self.nodes.get_key_value(&it))
            else {
                continue;
            };
            let is_preferred = self.preferred_node(grain).is_some_and(|node| node.id == *from);
            if is_preferred || !is_regular(grain) || has_just_started(grain, self.present.now) {
                continue;
            }
            let gap = if self.giving.contains(from) { GAP_TO_END } else { GAP_TO_BEGIN };
            for (node, target) in self.nodes.iter().filter(|(it, _)| !self.unsettled.contains(it)) {
                let after = source.without(*usage).load().max(target.with(*usage).load());
                let gain = source.load().saturating_sub(after);
                let needed = (source.share(*usage) / 2).clamp(GAIN_MIN, GAIN_LARGE);
                if source.load().saturating_sub(target.load()) >= gap
                    && gain >= needed
                    && let Some(to) = self.cluster.nodes.get(node)
                {
                    let has_copy = grain.standbys.contains(node);
                    candidates.push(Candidate { grain, to, usage: *usage, gain, has_copy });
                }
            }
        }
        candidates
    }

    /// Returns why a grain must not move to a node.
    fn check_move(&self, grain: &Grain, to: &Node, loads: &Loads) -> Result<(), String> {
        let view = PlannerInput { cluster: &self.cluster, ..self.present };
        // The reports describe the grain on its present owner.
        check_grain(self.present, self.present.cluster.grains.get(&grain.id).unwrap_or(grain))?;
        migration::target(view, grain, Some(to.id), loads)?;
        // Placement accepts a cordoned node that has a copy.
        if to.spec.cordoned {
            return Err(format!("{} is cordoned", to.name));
        }
        let usage = self.grains.get(&grain.id).copied().unwrap_or_default();
        match self.nodes.get(&to.id) {
            Some(target) => target.check_room(usage).map_err(|why| format!("{} {why}", to.name)),
            None => Err(format!("{} has not reported yet", to.name)),
        }
    }

    /// Changes the owner of a grain in the copy of the state.
    fn record_move(&mut self, id: GrainId, to: NodeId, reason: String) -> Option<MoveView> {
        let PlannerInput { cluster, observed, .. } = self.present;
        let grain = self.cluster.grains.get_mut(&id)?;
        let from = grain.owner.replace(to)?;
        grain.standbys.remove(&to);
        grain.standbys.insert(from);
        let usage = self.grains.get(&id).copied().unwrap_or_default();
        self.nodes.entry(from).and_modify(|node| *node = node.without(usage));
        self.nodes.entry(to).and_modify(|node| *node = node.with(usage));
        let downtime = forecast_downtime(cluster, observed, cluster.grains.get(&id)?, Some(to));
        Some(MoveView {
            grain: grain.name.clone(),
            from: cluster.nodes.get(&from)?.name.clone(),
            to: cluster.nodes.get(&to)?.name.clone(),
            reason,
            expected_downtime_ms: grain.started.map(|_| downtime.total.ms()),
        })
    }

    /// Describes the moves that would help but are not possible, and the measurements that are missing.
    fn notes(&self) -> Vec<String> {
        let loads = Loads::of(&self.cluster, self.present.observed, None);
        let mut notes = Vec::new();
        for (grain, node) in self.away_from_preferred_node() {
            if let Err(why) = self.check_move(grain, node, &loads) {
                let (grain, node) = (&grain.name, &node.name);
                notes.push(format!("grain {grain} does not return to node {node}: {why}"));
            }
        }
        let mut candidates = self.candidates();
        // Nodes that run no grains are no news.
        candidates.retain(|it| it.to.role == NodeRole::Data);
        candidates.sort_by_key(|it| (it.grain.owner, Reverse(it.gain)));
        candidates.dedup_by_key(|it| it.grain.owner);
        for Candidate { grain, to, .. } in candidates {
            if let Err(why) = self.check_move(grain, to, &loads) {
                let from = self.cluster.owner_name(grain);
                let (grain, to) = (&grain.name, &to.name);
                notes.push(format!(
                    "node {from} keeps a high load; for example, grain {grain} does not move to node {to}: {why}"
                ));
            }
        }
        if !self.unsettled.is_empty() {
            let nodes: Vec<_> =
                self.unsettled.iter().map(|it| self.cluster.node_name(*it)).collect();
            notes.push(format!(
                "the load of {} is not known yet, because grains there move or have started in the last {}",
                nodes.join(", "),
                SETTLES_WITHIN.rounded()
            ));
        }
        notes
    }
}

/// A move that would even out the load.
struct Candidate<'a> {
    grain: &'a Grain,
    to: &'a Node,
    usage: Usage,
    /// By how much the higher load of the two nodes falls.
    gain: u64,
    /// Whether the target needs only an increment.
    has_copy: bool,
}

/// Returns whether a grain is neither in the trash nor the copy of a restore test.
fn is_regular(grain: &Grain) -> bool {
    grain.trashed_until.is_none() && !grain.backups.is_test
}

fn has_just_started(grain: &Grain, now: Now) -> bool {
    grain.started.is_some_and(|started| now.wall.since(started) < SETTLES_WITHIN)
}

/// Returns why a grain should stay where it is.
fn check_grain(view: PlannerInput<'_>, grain: &Grain) -> Result<(), String> {
    let undone = grain.rolled_back_by.and_then(|it| view.cluster.operations.get(&it));
    let why = if !grain.owner.is_some_and(|owner| view.is_online(owner)) {
        "its node is not online"
    } else if !grain.is_free() {
        "an operation works on it"
    } else if grain.maintenance.is_some() {
        "it is in maintenance"
    } else if grain.is_wanted() && (grain.started.is_none() || grain.health_error.is_some()) {
        "it is not healthy"
    } else if grain.shares() {
        "it would take a volume and its other grains along"
    } else if view.observed.has_lost_data(grain) {
        "its data is missing"
    } else if data_left_behind(view.cluster, grain).is_some() {
        "it has data that is not copied"
    } else if undone.is_some_and(|it| view.now.wall.since(it.created) < UNDONE_WITHIN) {
        "a move of it was undone in the last 24 hours"
    } else {
        return Ok(());
    };
    Err(why.to_owned())
}

#[cfg(test)]
mod tests;
