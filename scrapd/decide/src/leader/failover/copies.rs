//! Finds the copies that can be promoted, and calculates what each promotion would lose.

use std::collections::BTreeSet;

use scrap_schema::id::NodeId;
use scrap_schema::operation::Loss;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::facts::freshness;
use crate::leader::plan::PlannerInput;
use crate::mutant::{self, Mutant};
use crate::placement::can_run;
use crate::state::cluster::{EpochRejection, Grain, Liveness, Node};
use crate::state::rules::UNKNOWN_LOSS;

/// A copy that can be promoted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PromotableCopy {
    pub(crate) node: NodeId,
    pub(crate) head: Snapshot,
    pub(crate) loss: Loss,
}

/// Until when the owner can have written data of a grain.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastWrite {
    /// The latest possible time, by the owner's own wall clock. If the owner has rejected its epoch, the time at which
    /// this was committed.
    pub(super) until: Timestamp,
    /// The time of the owner's last renewal, if the owner is not online.
    pub(super) last_contact: Option<Timestamp>,
    /// Whether the owner has shut down cleanly, and so wrote nothing later.
    pub(super) is_exact: bool,
    /// A time before `until` in which no node ran the grain.
    pub(super) pause: Option<(Timestamp, Timestamp)>,
}

/// Returns whether a node can have started its grains again since its clean shutdown.
pub(super) fn may_have_run_alone(view: PlannerInput<'_>, node: &Node) -> bool {
    matches!(node.liveness, Liveness::ShutDown { .. }) && view.may_run_alone(node.id)
}

pub(super) fn last_possible_write(view: PlannerInput<'_>, grain: &Grain, node: &Node) -> LastWrite {
    let timing = view.cluster.timing();
    let is_exact =
        matches!(node.liveness, Liveness::ShutDown { .. }) && !may_have_run_alone(view, node);
    let silent = match node.liveness {
        // Everything that runs under the lease has been killed by then.
        Liveness::Suspect { last_contact, .. } | Liveness::Fenced { last_contact }
            if view.cluster.is_armed(grain) =>
        {
            last_contact + timing.lease + timing.kill
        }
        Liveness::ShutDown { last_contact } if is_exact => last_contact,
        // Without a lease only a confirmation proves that the grain has stopped, so it can have written until now.
        Liveness::Suspect { .. }
        | Liveness::Fenced { .. }
        | Liveness::ShutDown { .. }
        | Liveness::Joining
        | Liveness::Online => view.observed.latest_wall_clock(node.id, view.now),
    };
    // The time of a stale node is that of the recovery. Its last renewal was earlier.
    let last_contact =
        node.liveness.last_contact().filter(|_| !view.cluster.is_stale_generation(node));
    LastWrite {
        until: node.off.as_ref().map_or(silent, |off| silent.min(off.until)),
        last_contact,
        is_exact,
        pause: None,
    }
}

/// Returns the reachable nodes that may have a usable copy: the standbys and former owners. While the owner is offline
/// or has no data, all nodes that report data of the grain count as well, because a machine may have joined again as
/// another node.
pub(super) fn possible_copy_nodes(view: PlannerInput<'_>, grain: &Grain) -> BTreeSet<NodeId> {
    let places = grain.standbys.iter().copied().chain(grain.epoch_history.iter().map(|it| it.node));
    let mut places: BTreeSet<NodeId> = places.filter(|node| view.is_online(*node)).collect();
    let has_no_data = grain.epoch_rejection == EpochRejection::Confirmed;
    if has_no_data || grain.owner.is_some_and(|owner| !view.is_online(owner)) {
        let has = |node: &NodeId| view.observed.report(*node, grain.id).is_some();
        let all = view.cluster.nodes.keys().copied();
        places.extend(all.filter(|node| view.is_online(*node) && has(node)));
    }
    places
}

/// Returns every complete copy that belongs to the grain, with the loss that its promotion would cause.
pub(super) fn copies(
    view: PlannerInput<'_>,
    grain: &Grain,
    written: LastWrite,
) -> Vec<PromotableCopy> {
    let mut copies = Vec::new();
    for node in possible_copy_nodes(view, grain) {
        let report = view.observed.data(node, grain.id);
        let Some(data) = report.filter(|data| !data.owner) else { continue };
        let Some(head) = data.head.clone().filter(|head| grain.lineage_contains(head)) else {
            continue;
        };
        // The owner may have found that nothing was written after this snapshot, and reported that to this leader or to
        // an earlier one.
        let seen = view.observed.copy(grain, node).filter(|copy| copy.common == Some(head.guid));
        let by_owner = seen.and_then(|copy| copy.current_to);
        // The confirmation has no meaning for a copy that the present epoch does not continue.
        let confirmed = data.current_to.filter(|_| has_begun(grain, &head));
        let from = by_owner.max(confirmed).map_or(head.created, |it| it.max(head.created));
        let late = mutant::is(Mutant::ReportsNoLoss);
        let from = if late { written.until.max(from) } else { from };
        let until = written.until.max(from);
        let most = in_step(view, grain, node, &head)
            .then(|| freshness::lacks_at_most(view.cluster, &view.cluster.policy_of(grain)));
        // If the copy seems to be newer than the last possible write, the clocks of the nodes disagree.
        let disagree = written.until < from && !written.is_exact;
        let is_behind = grain.pinned_copy_bases.contains_key(&node);
        let window = match most {
            Some(most) if disagree => most,
            None if disagree && is_behind => UNKNOWN_LOSS,
            Some(_) | None => {
                let paused = written
                    .pause
                    .map_or(Span::ZERO, |(begin, end)| end.min(until).since(begin.max(from)));
                Span::from_ms(until.since(from).ms().saturating_sub(paused.ms()))
            }
        };
        let loss = Loss {
            from,
            until,
            window_ms: most.map_or(window, |most| window.min(most)).ms(),
            last_contact: written.last_contact,
            last_known_bytes: seen.map(|copy| copy.pending),
            keeps_acknowledged: false,
        };
        copies.push(PromotableCopy { node, head, loss });
    }
    copies
}

/// Returns whether a copy exists that could be promoted if the owner were off, on a node that can run the grain.
pub(crate) fn has_copy(view: PlannerInput<'_>, grain: &Grain, owner: &Node) -> bool {
    let copies = copies(view, grain, last_possible_write(view, grain, owner));
    copies.iter().any(|copy| can_run(view.cluster, grain, copy.node))
}

/// Returns for how long the owner can have written what would be lost if the copy on `node` were promoted now. While
/// the owner is offline, the time in which it has verifiably stopped the grain does not count. `None`: there is no
/// copy.
pub(crate) fn lag(view: PlannerInput<'_>, grain: &Grain, node: NodeId) -> Option<Span> {
    let owner = view.cluster.owner_of(grain);
    let promotable = owner.filter(|owner| !owner.liveness.is_online()).and_then(|owner| {
        let copies = copies(view, grain, last_possible_write(view, grain, owner));
        copies.into_iter().find(|copy| copy.node == node)
    });
    match promotable {
        Some(copy) => Some(Span::from_ms(copy.loss.window_ms)),
        None => view.observed.lag(grain, node, view.now),
    }
}

/// Returns whether the log guarantees that a copy is in step: the grain ran under the lease, and the copy has at least
/// the snapshot from which the present epoch started and has not been behind since.
fn in_step(view: PlannerInput<'_>, grain: &Grain, node: NodeId, head: &Snapshot) -> bool {
    let is_copy = grain.standbys.contains(&node) && !grain.pinned_copy_bases.contains_key(&node);
    view.cluster.is_armed(grain) && has_begun(grain, head) && is_copy
}

/// Returns whether a snapshot belongs to the present epoch, or is the one from which it started. An epoch without a
/// base continues all data of its owner, as after a recovery of the cluster.
pub(super) fn has_begun(grain: &Grain, head: &Snapshot) -> bool {
    let is_base = grain.epoch_history.last().is_some_and(|owner_epoch| {
        owner_epoch.base.as_ref().is_none_or(|base| base.guid == head.guid)
    });
    head.name.epoch == grain.epoch || is_base
}
