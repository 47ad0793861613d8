//! Chooses the nodes that keep copies, and reports copies that do not advance.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::node::NodeRole;
use scrap_schema::unit::Span;

use super::copy_bases::owner_has_data;
use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::placement::zones::Spread;
use crate::placement::{Loads, PlacementPurpose, PlacementRequest, Ranking, Unfit, can_run};
use crate::replication::pool_limit;
use crate::state::cluster::{Grain, Liveness};
use crate::state::rules::{adopting_node, backup_nodes, template_source};

/// A copy on a node that has been offline for this long is replaced on another node.
const REPLACE_AFTER: Span = Span::from_secs(60);
/// A copy counts as in step up to this lag, or up to two intervals of its policy.
const IN_STEP: Span = Span::from_secs(60);

/// Proposes the nodes that keep copies. One of them can run the grain, if such a node can take a copy. That copy
/// replaces one that is only stored, unless backups need the latter. In the same way, a copy in a new zone replaces one
/// that shares its zone.
pub(crate) fn choose_standbys(
    view: PlannerInput<'_>,
    grain: &Grain,
    loads: &mut Loads,
    plan: &mut ClusterPlan,
) {
    if grain.trashed_until.is_some() || !grain.has_dataset || grain.backups.is_test {
        return;
    }
    let successor = loads.successor(view.cluster, grain, |node| counts_as_copy(view, node));
    let required: BTreeSet<NodeId> = backup_nodes(view.cluster, grain)
        .chain(successor)
        .chain(adopting_node(view.cluster, grain))
        .filter(|node| Some(*node) != grain.owner && counts_as_copy(view, *node))
        .collect();
    if !required.is_subset(&grain.standbys) {
        let (standbys, epoch) = (&grain.standbys | &required, grain.epoch);
        return plan.commands.push(Command::SetStandbys { grain: grain.id, epoch, standbys });
    }
    let copies = view.cluster.policy_of(grain).replicate.copies;
    let want = usize::try_from(copies).unwrap_or(usize::MAX).max(required.len());
    let (live, waning): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
        grain.standbys.iter().copied().partition(|node| counts_as_copy(view, *node));
    let runs = |node: &NodeId| can_run(view.cluster, grain, *node);
    let lacks_successor = copies > 0 && !live.iter().any(runs);
    let missing = want.saturating_sub(live.len());
    let mut ranking = Ranking::default();
    let mut added = BTreeSet::new();
    if missing > 0 || lacks_successor {
        ranking = loads.rank(view.cluster, PlacementRequest::of(grain, PlacementPurpose::Copy));
        added = further_copies(view, grain, &ranking, &live, missing, lacks_successor);
    }
    if added.is_empty() {
        added.extend(copy_in_new_zone(view, grain, &live, loads));
    }
    if live.len() == want && waning.is_empty() && !lacks_successor && added.is_empty() {
        return;
    }
    added.iter().for_each(|node| loads.will_keep(*node, grain));
    let mut standbys = &grain.standbys | &added;
    let in_step: BTreeSet<NodeId> =
        live.iter().copied().filter(|node| is_in_step(view, grain, *node)).collect();
    // The leader drops surplus copies only when enough others are in step and the owner has the data.
    if in_step.len() >= want && owner_has_data(view, grain) {
        let spread = Spread::of(view.cluster, grain);
        let awaits_zone = spread.reach(&in_step) < spread.reach(&(&live | &added));
        for node in &waning {
            let is_needed = awaits_zone && spread.is_new(&in_step, *node);
            if is_gone_for_good(view, *node) || (view.is_online(*node) && !is_needed) {
                standbys.remove(node);
            }
        }
        for node in surplus(view, grain, (live.clone(), in_step), &required, want) {
            standbys.remove(&node);
        }
    }
    let have = standbys.iter().filter(|node| counts_as_copy(view, **node)).count();
    if have < want {
        let others =
            |node: &NodeId, _: &mut Vec<Unfit>| Some(*node) != grain.owner && !live.contains(node);
        ranking.unfit.retain(others);
        let refusals = ranking.refusals(view.cluster);
        plan.wait(Subject::Grain(grain.id), BlockedReason::TooFewCopies { have, want, refusals });
    }
    if standbys != grain.standbys {
        let (grain, epoch) = (grain.id, grain.epoch);
        plan.commands.push(Command::SetStandbys { grain, epoch, standbys });
    }
}

/// Returns the nodes for the missing copies: first one that can run the grain if there is none, and each one in a new
/// zone if possible.
fn further_copies(
    view: PlannerInput<'_>,
    grain: &Grain,
    ranking: &Ranking,
    live: &BTreeSet<NodeId>,
    missing: usize,
    lacks_successor: bool,
) -> BTreeSet<NodeId> {
    let spread = Spread::of(view.cluster, grain);
    let best = |taken: &BTreeSet<NodeId>, must_run: bool| {
        let mut free = ranking.fit.iter().map(|candidate| candidate.node).filter(|node| {
            let is_used = Some(*node) == grain.owner || grain.standbys.contains(node);
            !is_used && !taken.contains(node) && (!must_run || can_run(view.cluster, grain, *node))
        });
        free.clone().find(|node| spread.is_new(taken, *node)).or_else(|| free.next())
    };
    let mut taken = live.clone();
    if lacks_successor {
        taken.extend(best(&taken, true));
    }
    while taken.len() < live.len().saturating_add(missing)
        && let Some(node) = best(&taken, false)
    {
        taken.insert(node);
    }
    &taken - live
}

/// Returns a node in a new zone for a copy that shares its zone. That copy stays until the new one is in step.
fn copy_in_new_zone(
    view: PlannerInput<'_>,
    grain: &Grain,
    live: &BTreeSet<NodeId>,
    loads: &Loads,
) -> Option<NodeId> {
    let spread = Spread::of(view.cluster, grain);
    live.iter().find(|node| spread.is_shared(live, **node))?;
    let nodes = view.cluster.nodes.keys().copied();
    let mut useful = nodes
        .filter(|node| spread.is_widened_by(live, *node) && !grain.standbys.contains(node))
        .peekable();
    useful.peek()?;
    let wanted = PlacementRequest::of(grain, PlacementPurpose::Copy);
    loads.rank_among(view.cluster, wanted, useful).best()
}

/// Returns the copies that are not needed, first those that are only stored, then those that share a zone. At least
/// `want` copies that are in step remain. A copy that can run the grain is only dropped for another one that can and is
/// in step. The zones are as many afterwards, both for the copies that are in step and for all.
fn surplus(
    view: PlannerInput<'_>,
    grain: &Grain,
    (mut live, mut in_step): (BTreeSet<NodeId>, BTreeSet<NodeId>),
    required: &BTreeSet<NodeId>,
    want: usize,
) -> Vec<NodeId> {
    let spread = Spread::of(view.cluster, grain);
    let runs = |node: &NodeId| can_run(view.cluster, grain, *node);
    let needs_successor = view.cluster.policy_of(grain).replicate.copies > 0;
    let mut removable: Vec<NodeId> = live.difference(required).copied().collect();
    removable.sort_by_key(|node| (runs(node), !spread.is_shared(&live, *node), Reverse(*node)));
    let mut dropped = Vec::new();
    for node in removable {
        let only = BTreeSet::from([node]);
        let (others, rest) = (&live - &only, &in_step - &only);
        let is_last = needs_successor && runs(&node) && !rest.iter().any(runs);
        let keeps_zones = spread.reach(&others) >= spread.reach(&live)
            && spread.reach(&rest) >= spread.reach(&in_step);
        if rest.len() >= want && !is_last && keeps_zones {
            (live, in_step) = (others, rest);
            dropped.push(node);
        }
    }
    dropped
}

/// Returns whether a copy on this node counts: the node is online or has been offline only for a moment, and is not
/// being drained.
fn counts_as_copy(view: PlannerInput<'_>, node: NodeId) -> bool {
    let Some(node) = view.cluster.nodes.get(&node) else { return false };
    let present = match node.liveness {
        Liveness::Online | Liveness::Suspect { .. } => true,
        Liveness::Fenced { .. } | Liveness::ShutDown { .. } => {
            view.observed.offline_for(node, view.now) < REPLACE_AFTER
        }
        Liveness::Joining => false,
    };
    present && node.drain.is_none() && node.role != NodeRole::Witness
}

fn is_gone_for_good(view: PlannerInput<'_>, node: NodeId) -> bool {
    !view.cluster.nodes.contains_key(&node)
}

fn is_in_step(view: PlannerInput<'_>, grain: &Grain, node: NodeId) -> bool {
    let every = view.cluster.policy_of(grain).replicate.every;
    let limit = IN_STEP.max(Span::from_ms(every.ms().saturating_mul(2)));
    view.is_online(node) && view.observed.lag(grain, node, view.now).is_some_and(|lag| lag <= limit)
}

/// Reports copies that do not advance although their nodes are online. Problems that the owner reports are shown with
/// each copy.
pub(crate) fn report_stalled_copies(view: PlannerInput<'_>, grain: &Grain, plan: &mut ClusterPlan) {
    if grain.trashed_until.is_some() || !grain.has_dataset {
        return;
    }
    for node in grain.standbys.iter().copied().filter(|node| view.is_online(*node)) {
        let name = || view.cluster.node_name(node);
        let report = view.observed.nodes.get(&node);
        let pool = report.and_then(|report| report.pool_of(Some(grain.id), &grain.spec));
        let limit = pool_limit(view.cluster, grain, view.observed.data(node, grain.id).is_some());
        let stopped = pool.and_then(|pool| match (pool.state.takes_writes(), pool.percent()) {
            (false, _) => Some(format!("its storage is {}", pool.state)),
            (true, Some(percent)) if percent > limit => {
                Some(format!("its storage is {percent} % full and takes copies up to {limit} %"))
            }
            (true, _) => None,
        });
        let template = view.cluster.template_of(grain);
        let lacking = template.filter(|template| {
            let has_copy = view.observed.copy(grain, node).is_some_and(|it| it.common.is_some());
            let coming = template_source(view.cluster, template, node, 0).is_some();
            !has_copy && coming && !template.holders.contains(&node)
        });
        if let Some(why) = stopped {
            plan.wait(Subject::Grain(grain.id), BlockedReason::CopyStopped { node: name(), why });
        } else if let Some(template) = lacking {
            let (node, template) = (name(), template.name.to_string());
            plan.wait(Subject::Grain(grain.id), BlockedReason::CopyFetches { node, template });
        }
    }
}
