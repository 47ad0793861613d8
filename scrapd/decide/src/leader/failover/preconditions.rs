//! Checks whether a grain may fail over at all, and how long the cluster still waits for its owner.

use scrap_schema::id::NodeId;
use scrap_schema::operation::{Operation, Work};
use scrap_schema::spec::FailoverMode;
use scrap_schema::unit::Span;

use super::copies::{LastWrite, last_possible_write, may_have_run_alone};
use super::sync::has_complete_copy;
use crate::facts::observed::TimerKey;
use crate::leader::plan::{BlockedReason, PlannerInput};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{EpochRejection, Grain, Node};
use crate::state::rules::{
    is_owner_confirmed_off, is_owner_confirmed_stopped, requested_failover_of,
    too_many_nodes_silent,
};

/// How long the cluster waits for an owner that is not back after all nodes were off.
const COLD_START_GRACE: Span = Span::from_secs(180);

/// Checks whether the grain may fail over at all. Returns until when the owner can have written.
pub(super) fn failover_preconditions(
    view: PlannerInput<'_>,
    grain: &Grain,
    owner: NodeId,
) -> Result<LastWrite, BlockedReason> {
    let name = view.cluster.node_name(owner);
    let Some(node) = view.cluster.nodes.get(&owner) else {
        return Err(BlockedReason::NoCopy { owner: name });
    };
    let is_automatic = requested_failover(view, grain).is_none();
    let disarmed =
        view.cluster.disarmed(Some(owner)).is_some() && !mutant::is(Mutant::GivesDisarmed);
    if disarmed && is_automatic {
        return Err(BlockedReason::Disarmed { owner: name });
    }
    let takes = mutant::is(Mutant::TakesUnarmed);
    let needs_request = match view.cluster.policy_of(grain).failover.mode {
        FailoverMode::Manual => is_automatic && !takes,
        FailoverMode::Auto => false,
    };
    let silent = too_many_nodes_silent(view.cluster).filter(|_| is_automatic);
    if grain.epoch_rejection == EpochRejection::Confirmed {
        if let Some(silent) = silent {
            return Err(BlockedReason::TooManyNodesSilent { silent });
        }
        if needs_request {
            return Err(BlockedReason::ManualPolicy { owner: name });
        }
        // The owner can have written in this epoch, and then lost the data.
        let rejected = grain.epoch_history.last().and_then(|last| last.rejected.as_ref());
        let until = rejected.map_or(view.now.wall, |rejected| rejected.at);
        let failover = grain.last_failover.as_ref().filter(|it| it.epoch == grain.epoch);
        let pause = failover.and_then(|it| Some((it.loss.as_ref()?.until, it.at)));
        return Ok(LastWrite { until, last_contact: None, is_exact: false, pause });
    }
    if !node.liveness.is_surely_stopped() {
        return Err(BlockedReason::OwnerSilent { owner: name });
    }
    let is_confirmed = match may_have_run_alone(view, node) {
        true => is_owner_confirmed_off(view.cluster, grain),
        false => is_owner_confirmed_stopped(view.cluster, grain),
    };
    if !view.cluster.is_armed(grain) && !is_confirmed && !takes {
        return Err(BlockedReason::NeedsOperatorConfirmation { owner: name });
    }
    if needs_request {
        return Err(BlockedReason::ManualPolicy { owner: name });
    }
    if let Some(silent) = silent {
        return Err(BlockedReason::TooManyNodesSilent { silent });
    }
    let written = last_possible_write(view, grain, node);
    if !is_automatic {
        return Ok(written);
    }
    if let Some(left) = remaining_cold_start_grace(view, node)
        && !has_complete_copy(view, grain)
    {
        return Err(BlockedReason::OwnerAwaited { owner: name, left });
    }
    match remaining_failover_delay(view, grain, node) {
        Some(left) => Err(BlockedReason::FailoverDelay { owner: name, left }),
        None => Ok(written),
    }
}

/// Returns the failover that an operator has requested, with its target and the accepted loss.
pub(super) fn requested_failover<'a>(
    view: PlannerInput<'a>,
    grain: &Grain,
) -> Option<(&'a Operation, Option<NodeId>, Option<Span>)> {
    let operation = requested_failover_of(view.cluster, grain)?;
    let Work::Failover { to, accept_loss, .. } = &operation.work else { return None };
    Some((operation, *to, *accept_loss))
}

/// Returns how much longer the cluster waits for an owner that is not back after all nodes were off; `None`: it does
/// not wait. The owner has the newest data, and a copy lacks the last writes.
pub(crate) fn remaining_cold_start_grace(view: PlannerInput<'_>, owner: &Node) -> Option<Span> {
    let since = owner.cold_start_since.filter(|_| !mutant::is(Mutant::SkipsOwnerWait))?;
    // An owner that is confirmed off does not come back by itself.
    if owner.off.is_some() {
        return None;
    }
    let by_mark = view.elapsed(TimerKey::Awaited(owner.id));
    // The wall clock only counts for the time before this leader. After a power failure it can be set at any moment.
    let leader = view.observed;
    let before = leader.since_wall.since(since);
    // A longer time can mean that a clock was set.
    let before = if before < COLD_START_GRACE { before } else { Span::ZERO };
    let by_wall =
        if before == Span::ZERO { before } else { before + view.now.boot.since(leader.since) };
    let waited = by_wall.max(by_mark);
    (waited < COLD_START_GRACE)
        .then(|| Span::from_ms(COLD_START_GRACE.ms().saturating_sub(waited.ms())))
}

/// Returns how much longer the policy gives the owner to come back; `None`: the cluster does not wait for it any more.
pub(crate) fn remaining_failover_delay(
    view: PlannerInput<'_>,
    grain: &Grain,
    owner: &Node,
) -> Option<Span> {
    let after = view.cluster.policy_of(grain).failover.after;
    // An operator has confirmed that the owner is off, so it does not come back by itself.
    let seen = owner.off.as_ref().is_some_and(|off| off.by.is_person());
    if seen || mutant::is(Mutant::NoFailoverDelay) {
        return None;
    }
    let Some(last_contact) = owner.liveness.last_contact() else { return Some(after) };
    // The wall clock continues through a change of leader. This leader's boot clock counts if it gives a longer time.
    let by_wall = view.now.wall.since(last_contact);
    let by_mark = view.elapsed(TimerKey::Ownerless(grain.id));
    // An owner that has sent a renewal since then is about to register. Perhaps only this leader was cut off. The
    // additional time is limited, because the owner may send renewals and never register.
    let spoke = view.observed.nodes.get(&owner.id).filter(|report| Some(report.boot) == owner.boot);
    let spoke = spoke.map(|report| view.now.boot.since(report.last));
    let returns = spoke.filter(|_| by_mark.ms() < after.ms().saturating_mul(2));
    let silent = by_wall.max(by_mark);
    let gone = returns.map_or(silent, |spoke| silent.min(spoke));
    (gone < after).then(|| Span::from_ms(after.ms().saturating_sub(gone.ms())))
}
