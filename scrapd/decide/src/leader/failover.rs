//! Decides whether a grain whose owner is offline starts on another node, on which one, and what this loses.
//!
//! **Invariant:** a copy is promoted only after proof that the old owner does not run the grain: the owner is fenced
//! and the grain is armed, the owner has shut down cleanly, it is confirmed off, or it has rejected its epoch. An owner
//! that lacks the chosen snapshot rejects the epoch before anything has begun, and another copy is chosen
//! (`docs/decisions/0020-owner-rejects-an-epoch.md`).
//!
//! **Never:** use an incomplete or diverged copy. If a node is still converting newer data to a copy, the grain waits
//! for it, at most 30 s longer than a countdown.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::NodeId;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::unit::Span;

use self::preconditions::requested_failover;
use crate::leader::orphans::give_up;
use crate::leader::plan::{Blocked, BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::placement::Loads;
use crate::state::cluster::{Grain, Liveness};

mod choose;
mod copies;
mod group;
mod preconditions;
mod sync;

#[cfg(test)]
pub(crate) use choose::choose;
pub(crate) use copies::{has_copy, lag};
pub(crate) use group::{Promotions, all_within_any_limit, choose_all};
pub(crate) use preconditions::{remaining_cold_start_grace, remaining_failover_delay};

/// Maximum number of grains that are started on one node at the same time after failovers. More of them would delay
/// each other.
const PROMOTIONS_MAX: usize = 4;
/// A grain that does not answer for this long after its failover no longer counts for [`PROMOTIONS_MAX`].
const PROMOTION_TAKES: Span = Span::from_secs(60);

/// Plans the failover of a grain, together with the other members of its group.
pub(crate) fn decide(
    view: PlannerInput<'_>,
    grain: &Grain,
    loads: &mut Loads,
    plan: &mut ClusterPlan,
) {
    let request = requested_failover(view, grain).map(|(operation, ..)| operation);
    let is_planned = loads.has_placed(grain) || grain.trashed_until.is_some();
    if is_planned || !view.cluster.is_needed(grain) && request.is_none() {
        return;
    }
    // The group of a stopped grain contains more than that of its volumes.
    let requested = request.and_then(|it| view.cluster.grains.get(&it.work.grain()?));
    let lead = requested.unwrap_or(grain);
    let is_alone = !grain.shares();
    // The migration of a member is aborted first.
    if !is_alone
        && view.cluster.group_of(lead).iter().any(|it| it.id != grain.id && it.stage.is_migrating())
    {
        return;
    }
    match choose_all(view, lead, loads) {
        Ok(mut promotions) => {
            let full = promotions.first().map(|(_, copy)| copy.node).filter(|node| {
                is_alone && request.is_none() && promotion_limit_reached(view, *node, plan)
            });
            if let Some(node) = full.map(|node| view.cluster.node_name(node)) {
                return plan.wait(Subject::Grain(grain.id), BlockedReason::PromotionLimit { node });
            }
            // What an operator has confirmed counts until the grain of the request has left its owner.
            promotions
                .sort_by_key(|(it, _)| requested.is_some_and(|requested| requested.id == it.id));
            for (member, copy) in promotions {
                loads.will_run(copy.node, member);
                let loss = (!is_last_state(view, member, &copy.head)).then_some(copy.loss);
                let (to, base, cause) =
                    (copy.node, Some(copy.head), AssignCause::Failover { loss });
                let (grain, epoch) = (member.id, member.epoch);
                plan.commands.push(Command::AssignGrain { grain, epoch, to, base, cause });
            }
        }
        Err(reason) if lead.id != grain.id => {
            plan.wait(Subject::Grain(grain.id), reason.cause().clone().of_member(lead, grain));
        }
        Err(reason) => {
            let waiting = Blocked { subject: Subject::Grain(grain.id), reason };
            match fail_refused_operation(view, grain, &waiting) {
                Some(command) => plan.commands.push(command),
                None => plan.waiting.push(waiting),
            }
        }
    }
}

/// Returns the command that ends a requested failover if only another request can succeed: it would lose more than the
/// operator accepted, the operator has not confirmed that the owner is off, or the requested node cannot run the grain
/// or has no usable copy.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other reasons can pass without a new request"
)]
pub(crate) fn fail_refused_operation(
    view: PlannerInput<'_>,
    grain: &Grain,
    waiting: &Blocked,
) -> Option<Command> {
    let (operation, to, _) =
        requested_failover(view, grain).filter(|(it, ..)| !it.cancel_requested)?;
    let hint = waiting.hint(view.cluster).unwrap_or_default();
    // A node that has just started reports its copies a moment later, and first converts data that it has owned.
    let has_settled = |node: NodeId| {
        let has_reported = view.observed.has_full_report(node);
        let data = view.observed.data(node, grain.id);
        match view.cluster.nodes.get(&node).map(|it| &it.liveness) {
            Some(Liveness::Online) => has_reported && !data.is_some_and(|data| data.owner),
            // A node can be suspect after a short delay of its renewals, and online again a moment later.
            Some(Liveness::Suspect { .. }) => false,
            Some(Liveness::Joining | Liveness::Fenced { .. } | Liveness::ShutDown { .. })
            | None => true,
        }
    };
    let remedy = match waiting.reason.cause() {
        BlockedReason::LossTooLarge { .. } => "to accept that: ",
        BlockedReason::NeedsOperatorConfirmation { .. } => "",
        // A request for another node may succeed.
        BlockedReason::NoPlace { .. } | BlockedReason::NoCopy { .. }
            if to.is_some_and(has_settled) =>
        {
            ""
        }
        _ => return None,
    };
    let message = match hint.is_empty() {
        true => waiting.reason.to_string(),
        false => format!("{}; {remedy}{hint}", waiting.reason),
    };
    Some(give_up(operation.id, false, message))
}

/// Returns whether the maximum number of grains is already being started on a node after failovers.
fn promotion_limit_reached(view: PlannerInput<'_>, node: NodeId, plan: &ClusterPlan) -> bool {
    let begun = view.cluster.grains.values().filter(|grain| {
        let failover = grain.last_failover.as_ref().filter(|it| it.epoch == grain.epoch);
        let lately = failover.is_some_and(|it| view.now.wall.since(it.at) < PROMOTION_TAKES);
        grain.owner == Some(node) && grain.started.is_none() && !grain.is_volume() && lately
    });
    let decided = plan.commands.iter().filter(|command| {
        matches!(command, Command::AssignGrain { to, cause: AssignCause::Failover { .. }, .. } if *to == node)
    });
    begun.count().saturating_add(decided.count()) >= PROMOTIONS_MAX
}

/// Returns whether a snapshot is the last state of the grain on an owner that has shut down cleanly: it was taken after
/// the grain had stopped, and is the newest one that the owner has reported.
fn is_last_state(view: PlannerInput<'_>, grain: &Grain, head: &Snapshot) -> bool {
    let Some(owner) = grain.owner else { return false };
    let liveness = view.cluster.nodes.get(&owner).map(|node| &node.liveness);
    let Some(Liveness::ShutDown { last_contact: stopped }) = liveness else { return false };
    let report = view.observed.data(owner, grain.id);
    let newest = report.and_then(|data| data.head.as_ref());
    newest.is_some_and(|newest| newest.guid == head.guid) && head.created >= *stopped
}

#[cfg(test)]
mod tests;
