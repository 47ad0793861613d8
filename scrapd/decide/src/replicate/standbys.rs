//! Chooses the nodes that keep copies, and reports copies that do not advance.

use std::collections::BTreeSet;

use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::node::{NodeRole, POOL_FULL_PERCENT};
use scrap_schema::unit::Span;

use super::copy_bases::owner_has_data;
use crate::cluster::{Grain, Liveness};
use crate::leader_plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::place::{Loads, PlacementPurpose, PlacementRequest, Ranking, Unfit};
use crate::rules::backup_nodes;
use crate::rules::template_source;

/// A copy on a node that has been offline for this long is replaced on another node.
const REPLACE_AFTER: Span = Span::from_secs(60);
/// A copy counts as in step up to this lag, or up to two intervals of its policy.
const IN_STEP: Span = Span::from_secs(60);

/// Proposes the nodes that keep copies.
pub(crate) fn choose_standbys(
    view: PlannerInput<'_>,
    grain: &Grain,
    loads: &mut Loads,
    plan: &mut ClusterPlan,
) {
    if grain.trashed_until.is_some() || !grain.has_dataset || grain.backups.is_test {
        return;
    }
    let required: BTreeSet<NodeId> = backup_nodes(view.cluster, grain)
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
    if live.len() == want && waning.is_empty() {
        return;
    }
    let mut standbys = grain.standbys.clone();
    let missing = want.saturating_sub(live.len());
    let mut ranking = Ranking::default();
    if missing > 0 {
        let wanted = PlacementRequest::of(grain, PlacementPurpose::Copy);
        ranking = loads.rank(view.cluster, wanted);
    }
    ranking.fit.retain(|candidate| {
        Some(candidate.node) != grain.owner && !standbys.contains(&candidate.node)
    });
    for candidate in ranking.fit.iter().take(missing) {
        loads.will_keep(candidate.node, grain);
        standbys.insert(candidate.node);
    }
    let in_step: BTreeSet<NodeId> =
        live.iter().copied().filter(|node| is_in_step(view, grain, *node)).collect();
    // The leader drops surplus copies only when enough others are in step and the owner has the data.
    if in_step.len() >= want && owner_has_data(view, grain) {
        for node in &waning {
            if is_gone_for_good(view, *node) || view.is_online(*node) {
                standbys.remove(node);
            }
        }
        for node in live.iter().rev().filter(|node| !required.contains(node)) {
            let others = in_step.iter().filter(|other| *other != node).count();
            if others >= want && standbys.iter().filter(|node| live.contains(node)).count() > want {
                standbys.remove(node);
            }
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
        let pool = view.observed.nodes.get(&node).and_then(|report| report.pool.as_ref());
        let stopped = pool.and_then(|pool| match (pool.state.takes_writes(), pool.percent()) {
            (false, _) => Some(format!("its storage is {}", pool.state)),
            (true, Some(percent)) if pool.is_full() => Some(format!(
                "its storage is {percent} % full and takes copies up to {POOL_FULL_PERCENT} %"
            )),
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
