//! Chooses the copy with which a grain continues.

use std::cmp::Reverse;

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::unit::Span;

use super::copies::{LastWrite, PromotableCopy, copies, possible_copy_nodes};
use super::preconditions::{failover_preconditions, requested_failover};
use super::sync::{Acknowledged, acknowledged};
use crate::facts::observed::TimerKey;
use crate::leader::plan::{BlockedReason, PlannerInput};
use crate::mutant::{self, Mutant};
use crate::placement::{Loads, PlacementPurpose, PlacementRequest, Unfit, can_run};
use crate::state::cluster::{EpochLineage, Grain, Liveness};

/// How long a new leader waits for the reports of all reachable copies before it chooses among the reported ones.
const CHOOSE_AFTER: Span = Span::from_secs(5);
/// How long a node may take to convert its newer data to a copy, in addition to the length of a countdown. Then the
/// leader promotes an older copy.
const NEWER_COPY_GRACE: Span = Span::from_secs(30);

/// Returns the copy to promote now, or why there is none.
pub(crate) fn choose(
    view: PlannerInput<'_>,
    grain: &Grain,
    owner: NodeId,
    loads: &Loads,
) -> Result<PromotableCopy, BlockedReason> {
    choose_on(view, grain, owner, requested_node(view, grain), loads)
}

/// Returns the node that an operator has requested for the failover.
pub(super) fn requested_node(view: PlannerInput<'_>, grain: &Grain) -> Option<NodeId> {
    requested_failover(view, grain).and_then(|(_, to, _)| to)
}

/// Does the same as [`choose`] with the copy on one node. `None`: on any node.
pub(super) fn choose_on(
    view: PlannerInput<'_>,
    grain: &Grain,
    owner: NodeId,
    to: Option<NodeId>,
    loads: &Loads,
) -> Result<PromotableCopy, BlockedReason> {
    let written = failover_preconditions(view, grain, owner)?;
    // An operator gets one answer, so all copies have to be reported before a request is refused.
    let request = requested_failover(view, grain);
    let is_too_early = request.is_some() && !all_copies_reported(view, grain);
    let awaits_first_copy = || request.is_some_and(|(_, to, _)| awaits_node(view, grain, to));
    let mut best = match freshest_copy(view, grain, (owner, to), written, loads) {
        Ok(best) => best,
        Err(_) if is_too_early || awaits_first_copy() => {
            return Err(BlockedReason::CopyReportsPending);
        }
        Err(reason) => return Err(reason),
    };
    if let Some(node) = pending_newer_copy(view, grain, to, &best.head, loads) {
        return Err(BlockedReason::CopyUnsettled { node: view.cluster.node_name(node) });
    }
    let accepted = request.and_then(|(_, _, accepted)| accepted);
    let limit = accepted.unwrap_or(view.cluster.policy_of(grain).failover.max_data_loss);
    let loss = Span::from_ms(best.loss.window_ms);
    let acknowledged = acknowledged(view, grain, &best.head);
    let is_at_risk = acknowledged == Acknowledged::AtRisk && accepted.is_none();
    let is_too_large = match acknowledged {
        Acknowledged::Unreported => return Err(BlockedReason::CopyReportsPending),
        Acknowledged::Kept => false,
        Acknowledged::NotPromised | Acknowledged::AtRisk => loss > limit || is_at_risk,
    };
    best.loss.keeps_acknowledged = acknowledged == Acknowledged::Kept;
    if is_too_large && !mutant::is(Mutant::AnyLoss) {
        if is_too_early {
            return Err(BlockedReason::CopyReportsPending);
        }
        let node = view.cluster.node_name(best.node);
        let limit = if is_at_risk { Span::ZERO } else { limit };
        return Err(BlockedReason::LossTooLarge { loss, limit, node, is_at_risk });
    }
    if !all_copies_reported(view, grain) {
        return Err(BlockedReason::CopyReportsPending);
    }
    Ok(best)
}

/// Returns the copy that would be promoted if the loss were not limited.
pub(super) fn within_any_limit(
    view: PlannerInput<'_>,
    grain: &Grain,
    owner: NodeId,
    to: Option<NodeId>,
    loads: &Loads,
) -> Result<PromotableCopy, BlockedReason> {
    freshest_copy(view, grain, (owner, to), failover_preconditions(view, grain, owner)?, loads)
}

/// Returns the freshest copy on a node that can take the grain, whatever the loss is.
fn freshest_copy(
    view: PlannerInput<'_>,
    grain: &Grain,
    (owner, to): (NodeId, Option<NodeId>),
    written: LastWrite,
    loads: &Loads,
) -> Result<PromotableCopy, BlockedReason> {
    let copies = copies(view, grain, written);
    let wanted = PlacementRequest::of(grain, PlacementPurpose::Run);
    let holders = copies.iter().map(|copy| copy.node);
    let ranking = loads.rank_among(view.cluster, wanted, holders);
    let score = |node: NodeId| {
        ranking.fit.iter().find(|candidate| candidate.node == node).map(|candidate| candidate.score)
    };
    let is_interim = |node: NodeId| {
        ranking.unfit.get(&node).is_some_and(|reasons| reasons.iter().all(Unfit::allows_failover))
    };
    let usable = copies.iter().filter(|copy| to.is_none_or(|to| to == copy.node));
    let is_relay = |node: NodeId| to == Some(node) && takes_stopped_grain(view, grain, node, loads);
    let usable = usable
        .filter(|copy| score(copy.node).is_some() || is_interim(copy.node) || is_relay(copy.node));
    // The freshest copy first; among equals the one on the better node.
    let worst = mutant::is(Mutant::OldestCopy);
    let best = usable.min_by_key(|copy| {
        let last = worst.then(|| order(&copy.head));
        (
            last,
            Reverse(order(&copy.head)),
            score(copy.node).is_none(),
            copy.loss.window_ms,
            Reverse(score(copy.node)),
            copy.node,
        )
    });
    best.cloned().ok_or_else(|| match (copies.is_empty(), to) {
        (true, _) => BlockedReason::NoCopy { owner: view.cluster.node_name(owner) },
        (false, Some(to)) if copies.iter().all(|copy| copy.node != to) => {
            let refusals = format!("{} has no copy of it", view.cluster.node_name(to));
            BlockedReason::NoPlace { refusals }
        }
        (false, _) => BlockedReason::NoPlace { refusals: ranking.refusals(view.cluster) },
    })
}

/// Returns whether a data node that cannot run a stopped grain may become its owner. Only an owner sends data, so this
/// is the way from a copy that is only stored to a node that can run the grain.
fn takes_stopped_grain(view: PlannerInput<'_>, grain: &Grain, node: NodeId, loads: &Loads) -> bool {
    let wanted = PlacementRequest::of(grain, PlacementPurpose::Copy);
    !grain.program().running
        && view.cluster.nodes.get(&node).is_some_and(|node| node.role == NodeRole::Data)
        && !can_run(view.cluster, grain, node)
        && loads.rank_among(view.cluster, wanted, [node].into_iter()).best().is_some()
}

/// Returns a node that could run the grain and will soon have a newer copy than `than`: it was the owner until a moment
/// ago, or has to create an orphan first. Only after that it is known whether its data belongs to the grain. The leader
/// waits for a limited time.
fn pending_newer_copy(
    view: PlannerInput<'_>,
    grain: &Grain,
    to: Option<NodeId>,
    than: &Snapshot,
    loads: &Loads,
) -> Option<NodeId> {
    let timing = view.cluster.timing();
    let waited = view.elapsed(TimerKey::Ownerless(grain.id));
    // This time includes the countdown, unless the owner has shut down cleanly.
    let countdown = timing.tick.ms().saturating_mul(timing.ticks.into());
    if waited.ms() >= countdown.saturating_add(NEWER_COPY_GRACE.ms()) {
        return None;
    }
    let wanted = PlacementRequest::of(grain, PlacementPurpose::Run);
    let fit =
        loads.rank_among(view.cluster, wanted, possible_copy_nodes(view, grain).into_iter()).fit;
    let mut nodes = fit.iter().map(|candidate| candidate.node);
    nodes.find(|node| {
        let Some(data) = view.observed.data(*node, grain.id) else { return false };
        let Some(head) = &data.head else { return false };
        let is_copy = !data.owner && grain.lineage_contains(head);
        to.is_none_or(|to| to == *node)
            && !is_copy
            && settled_until(grain, head).is_some_and(|settled| settled > order(than))
    })
}

/// Returns up to which epoch and sequence number data that ends at `head` belongs to the grain; `None`: the history
/// does not go back that far.
pub(super) fn settled_until(grain: &Grain, head: &Snapshot) -> Option<(Epoch, u64)> {
    let mut until = order(head);
    // One step per epoch is sufficient: an abandoned epoch continued an earlier one.
    for owner_epoch in grain.epoch_history.iter().rev() {
        match grain.epoch_lineage(until.0) {
            EpochLineage::Whole => break,
            EpochLineage::Unknown => return None,
            EpochLineage::Until(base, end) => {
                let end = if head.guid == base.guid { base.name.seq } else { end };
                return Some(until.min((base.name.epoch, end)));
            }
            EpochLineage::Nothing if owner_epoch.epoch > until.0 => (),
            EpochLineage::Nothing => {
                let own_head = (Epoch(owner_epoch.epoch.0.saturating_sub(1)), u64::MAX);
                until = owner_epoch.base.as_ref().map_or(own_head, order);
            }
        }
    }
    grain.history_covers(until.0).then_some(until)
}

pub(super) fn order(snapshot: &Snapshot) -> (Epoch, u64) {
    (snapshot.name.epoch, snapshot.name.seq)
}

/// Returns whether every reachable standby has sent its complete report to this leader, or has had time to do so.
fn all_copies_reported(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let ownerless = view.elapsed(TimerKey::Ownerless(grain.id));
    let mut standbys = grain.standbys.iter().filter(|node| view.is_online(**node));
    // An owner that shuts down cleanly sends its last snapshots shortly before, so earlier reports of the copies are
    // outdated.
    let owner = view.cluster.owner_of(grain);
    let has_left = owner.is_some_and(|owner| matches!(owner.liveness, Liveness::ShutDown { .. }));
    let is_outdated = |node: &NodeId| {
        let report = view.observed.nodes.get(node);
        let spoke = report.is_some_and(|report| view.now.boot.since(report.last) <= ownerless);
        has_left && !spoke || has_newer(view, grain, *node)
    };
    if ownerless < CHOOSE_AFTER && standbys.clone().any(is_outdated) {
        return false;
    }
    let report = standbys.all(|node| view.observed.has_full_report(*node));
    report || view.now.boot.since(view.observed.since) >= CHOOSE_AFTER
}

/// Returns whether a node that has just started can still turn out to have a copy: it has not reported yet, or has to
/// convert its data first. After the recovery of a cluster, all other nodes join again with such data.
fn awaits_node(view: PlannerInput<'_>, grain: &Grain, to: Option<NodeId>) -> bool {
    let others = view.cluster.nodes.values().filter(|node| Some(node.id) != grain.owner);
    let mut possible = others.filter(|node| to.is_none_or(|to| to == node.id));
    possible.any(|node| {
        let is_recent = |boot| view.elapsed(TimerKey::Online(node.id, boot)) < NEWER_COPY_GRACE;
        let is_new = view.is_online(node.id) && node.boot.is_some_and(is_recent);
        let reported = view.observed.has_full_report(node.id);
        let data = view.observed.data(node.id, grain.id);
        is_new && (!reported || data.is_some_and(|data| data.owner))
    })
}

/// Returns whether the owner has reported that a reachable node has its newest snapshot, and that node has not reported
/// this snapshot yet. An owner that shuts down cleanly sends its last snapshots shortly before.
fn has_newer(view: PlannerInput<'_>, grain: &Grain, node: NodeId) -> bool {
    let report = |node| view.observed.data(node, grain.id);
    let newest = grain.owner.and_then(report).and_then(|data| data.head.as_ref());
    let common = view.observed.copy(grain, node).and_then(|copy| copy.common);
    let Some(newest) = newest.filter(|newest| common == Some(newest.guid)) else { return false };
    let reported = report(node).and_then(|data| data.head.as_ref());
    view.is_online(node) && reported.is_some_and(|head| order(head) < order(newest))
}
