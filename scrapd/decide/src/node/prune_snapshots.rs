//! Deletes the snapshots that the policy does not keep, unless a stream needs them now or will start at them.

use std::collections::BTreeSet;

use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::unit::Span;

use super::context::GrainContext;
use super::holds::{MAX_UNANSWERED_QUERIES, is_handed_over};
use super::rounds;
use crate::facts::host::{ActionLock, CopyFacts, DataFacts, HostAction};
use crate::mutant::{self, Mutant};
use crate::replication::prunable;
use crate::state::cluster::EpochRejection;

/// Assumed maximum difference between the wall clocks of two nodes. The time at which a node went offline is from its
/// own clock, the time of a snapshot from the clock of the owner. Only the number of kept snapshots depends on this
/// value.
const MAX_CLOCK_SKEW: Span = Span::from_secs(60);

pub(super) fn prune(context: GrainContext<'_>, data: &DataFacts, actions: &mut Vec<HostAction>) {
    let grain = context.grain.id;
    // A stream in progress needs both of its snapshots.
    let streaming = context
        .host
        .busy
        .iter()
        .any(|action_lock| matches!(action_lock, ActionLock::Copy(of, _) if *of == grain));
    let is_changing = context.host.busy.contains(&ActionLock::Dataset(grain));
    // A copy that is about to be promoted has not queried yet where the other copies end.
    let becomes_head = context.owns() && !context.holds_head();
    // The answer to a query shows where the next stream to that copy starts.
    let is_asking = actions.iter().any(|action| {
        let asks = matches!(action, HostAction::QueryCopy { grain: of, .. } if *of == grain);
        asks && context.is_free(action.lock())
    });
    // The owner has lost its data. A copy will be promoted next, and its node then queries the other copies.
    let has_no_head = context.grain.epoch_rejection != EpochRejection::No;
    let waits = becomes_head || has_no_head || is_asking || is_handed_over(context);
    if is_changing || waits || copy_state_pending(context) {
        return;
    }
    let policy = context.cluster.policy_of(context.grain);
    let keep = &policy.snapshots;
    let mut snapshots = rounds::prunable(context, data);
    if !streaming {
        snapshots.extend(prunable(context.cluster, context.grain, data, keep));
    }
    snapshots.retain(|guid| !context.host.used_snapshots.contains_key(&(grain, *guid)));
    if snapshots.is_empty() {
        return;
    }
    if context.holds_head() && !mutant::is(Mutant::PrunesBases) {
        let bases = bases(context, data);
        snapshots.retain(|guid| !bases.contains(guid));
    }
    // The streams that were planned just now end at these snapshots. They run at the same time as the pruning.
    snapshots.retain(|guid| {
        let ends_here = |action: &HostAction| {
            matches!(action, HostAction::Send { grain: of, to, .. } if *of == grain && to == guid)
        };
        !actions.iter().any(ends_here)
    });
    if rounds::is_worth_pruning(data, &snapshots) {
        actions.push(HostAction::Prune { grain, snapshots });
    }
}

/// Returns whether an owner has not determined yet at which snapshot a copy ends, and still has to wait for this. An
/// owner that was a copy before has no holds for the other copies. It queries the online copies. The leader commits the
/// state of the offline ones.
fn copy_state_pending(context: GrainContext<'_>) -> bool {
    let grain = context.grain;
    context.holds_head()
        && grain.each_receiver().any(|node| {
            let known = context.host.copies.get(&(grain.id, node));
            let failure = context.host.failed.get(&ActionLock::Copy(grain.id, node));
            let answers = context.cluster.is_online(node);
            // For an offline copy the leader commits its state, or that the state is unknown. A copy that is back is
            // queried, because the recorded state may be wrong.
            let waited_enough = match answers {
                true => failure.is_some_and(|failure| failure.attempts >= MAX_UNANSWERED_QUERIES),
                false => grain.pinned_copy_bases.contains_key(&node),
            };
            known.is_none_or(|copy| copy.snapshots.is_none()) && !waited_enough
        })
}

/// Returns the snapshots at which the next streams start, even if they are not held yet. If this daemon has never known
/// the state of a copy, these are all snapshots from before its node went offline or became unreachable from here. The
/// snapshot that is held or recorded for this copy may be older.
fn bases(context: GrainContext<'_>, data: &DataFacts) -> BTreeSet<Guid> {
    let mut bases = BTreeSet::new();
    for node in context.grain.each_receiver() {
        let copy = context.host.copies.get(&(context.grain.id, node));
        let silent_since =
            context.cluster.nodes.get(&node).and_then(|node| node.liveness.last_contact());
        if silent_since.is_some() && mutant::is(Mutant::ForgetsSilent) {
            continue;
        }
        match copy.and_then(CopyFacts::last_known) {
            Some(known) => {
                let mut own_guids = data.snapshots.iter().rev().map(|snapshot| snapshot.guid);
                bases.extend(own_guids.find(|guid| known.contains(guid)));
            }
            None => {
                let missed = copy.and_then(|copy| copy.missed);
                let until =
                    silent_since.map(|last_contact| last_contact + MAX_CLOCK_SKEW).or(missed);
                // A minute can have hundreds of rounds.
                let skew = |it: &Snapshot| if it.is_round() { MAX_CLOCK_SKEW } else { Span::ZERO };
                let before =
                    data.snapshots.iter().filter(|it| Some(it.created + skew(it)) <= until);
                // A former owner continues at the base of the next epoch, not at an earlier round of its own.
                let is_its_round = |it: &Snapshot| {
                    let mut owners = context.grain.epoch_history.iter();
                    it.is_round() && owners.any(|by| (by.epoch, by.node) == (it.name.epoch, node))
                };
                // The copy has received the recorded snapshot, so it ends at no earlier round.
                let pinned = context.grain.pinned_copy_bases.get(&node).copied().flatten();
                let pinned = data.snapshots.iter().find(|it| Some(it.guid) == pinned);
                let is_passed = |it: &Snapshot| {
                    it.is_round() && pinned.is_some_and(|pinned| it.name.seq < pinned.name.seq)
                };
                let possible = before.filter(|it| !is_its_round(it) && !is_passed(it));
                bases.extend(possible.map(|snapshot| snapshot.guid));
            }
        }
    }
    bases
}
