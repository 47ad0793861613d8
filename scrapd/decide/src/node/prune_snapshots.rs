//! Deletes the snapshots that the policy does not keep, unless a stream needs them now or will start at them.

use std::collections::BTreeSet;

use scrap_schema::id::NodeId;
use scrap_schema::node::PoolFacts;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::Timestamp;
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

/// Prunes a dataset whose promotion or demotion fails, because these need space. Keeps the newest snapshot that belongs
/// to the grain, and all later ones.
pub(super) fn prune_for_new_role(
    context: GrainContext<'_>,
    data: &DataFacts,
    actions: &mut Vec<HostAction>,
) {
    let GrainContext { cluster, grain, host, .. } = context;
    let dataset = ActionLock::Dataset(grain.id);
    let locks = [ActionLock::Snapshots(grain.id), dataset];
    let is_changing = host.busy.contains(&dataset)
        || context.is_free(dataset) && actions.iter().any(|action| action.lock() == dataset);
    if is_changing || !locks.iter().any(|lock| host.failed.contains_key(lock)) {
        return;
    }
    let shared = data.snapshots.iter().rev().filter(|it| grain.lineage_contains(it));
    let older: BTreeSet<Guid> = shared.skip(1).map(|it| it.guid).collect();
    let mut snapshots = prunable(cluster, grain, data, &cluster.policy_of(grain).snapshots);
    snapshots
        .retain(|it| older.contains(it) && !host.used_snapshots.contains_key(&(grain.id, *it)));
    if !snapshots.is_empty() {
        actions.push(HostAction::Prune { grain: grain.id, snapshots });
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

/// Returns the snapshots at which the next streams start, even if they are not held yet.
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
                bases.extend(possible_ends(context, data, node, silent_since, missed));
            }
        }
    }
    bases
}

/// Returns the snapshots at which a copy can end whose state this daemon has never known. They are from before its node
/// went offline (`silent_since`) or became unreachable from here (`missed`).
fn possible_ends(
    context: GrainContext<'_>,
    data: &DataFacts,
    node: NodeId,
    silent_since: Option<Timestamp>,
    missed: Option<Timestamp>,
) -> Vec<Guid> {
    let GrainContext { grain, host, .. } = context;
    let until = silent_since.map(|last_contact| last_contact + MAX_CLOCK_SKEW).or(missed);
    // The copy has received the recorded snapshot. It ends at an earlier one only if it was created again, and then
    // not at a round. A full pool keeps no snapshots for this case.
    let pinned = grain.pinned_copy_bases.get(&node).copied().flatten();
    let pinned = data.snapshots.iter().find(|it| Some(it.guid) == pinned);
    let is_passed = |it: &Snapshot| pinned.is_some_and(|pinned| it.name.seq < pinned.name.seq);
    let is_full = host.pool_of(grain).is_some_and(PoolFacts::is_full);
    let is_possible = |it: &&Snapshot| {
        if !it.is_round() {
            return Some(it.created) <= until && !(is_full && is_passed(it));
        }
        // A former owner continues at the base of the next epoch, not at an earlier round of its own.
        let is_its_own =
            grain.epoch_history.iter().any(|by| (by.epoch, by.node) == (it.name.epoch, node));
        let is_unsent = it.name.epoch == grain.epoch && missed.is_some_and(|at| it.created > at);
        // A minute can have hundreds of rounds, so there is no margin for the clocks.
        Some(it.created + MAX_CLOCK_SKEW) <= until && !is_its_own && !is_unsent && !is_passed(it)
    };
    data.snapshots.iter().filter(is_possible).map(|it| it.guid).collect()
}
