//! Plans the rounds of synchronous replication. A round is one snapshot and its stream, for which all held answers
//! wait together. Its snapshot gets no hold, and other copies skip it.

use scrap_schema::api::SyncStatus;
use scrap_schema::id::NodeId;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};

use super::context::GrainContext;
use crate::facts::host::{ActionLock, CopyFacts, DataFacts, HostAction};
use crate::replication::unneeded_rounds;

/// Snapshots of rounds are pruned in groups of this size, because answers wait meanwhile.
const PRUNED_AT_ONCE: usize = 16;

/// Returns whether a copy with these snapshots ends at one of the grain's own snapshots here.
pub(super) fn continues(data: &DataFacts, known: &[Guid]) -> bool {
    let mut own = data.snapshots.iter().chain(&data.bookmarks).rev();
    own.any(|it| Some(&it.guid) == known.last() && it.name.purpose != Purpose::Template)
}

/// Takes a snapshot if answers wait for one, and their copy has received the one before.
pub(super) fn begin(context: GrainContext<'_>, data: &DataFacts, actions: &mut Vec<HostAction>) {
    let GrainContext { grain, host, .. } = context;
    let (Some(gate), Some(node)) = (host.gates.get(&grain.id), grain.sync.required().last()) else {
        return;
    };
    let Some(newest) = data.snapshots.last() else { return };
    let wanted = gate.awaited.max(grain.sync.next.and(gate.released).unwrap_or(0));
    // The promotion of an orphan replaces the snapshots, but not the gate.
    let tickets = data.snapshots.iter().filter_map(|it| gate.tickets.get(&it.guid));
    // The end of a restore waits like an answer.
    let is_restored = context.operation().is_some_and(|it| {
        data.restored == Some(it.id) && newest.name.purpose == Purpose::Final(it.id)
    });
    let is_needed = is_restored || tickets.copied().max().unwrap_or(0) < wanted;
    let is_received = end_of(context, node) == Some(newest.guid);
    // A grain that is being stopped may need the network to stop.
    let mut runs = context.writers().filter_map(|it| host.runs.get(&it));
    let is_stopping = runs.any(|run| run.alive && run.stopping.is_some());
    if is_needed && is_received && (is_stopping || !grain.stage.reserves_snapshots()) {
        let purpose = if is_restored || is_regular_due(context, data) {
            Purpose::Replication
        } else {
            Purpose::Round
        };
        let name = data.next_name(grain.epoch, purpose);
        actions.push(HostAction::Snapshot { grain: grain.id, name });
    }
}

/// Returns whether the other copies have had no snapshot for the interval of the policy.
pub(super) fn is_regular_due(context: GrainContext<'_>, data: &DataFacts) -> bool {
    let (every, now) = (context.cluster.policy_of(context.grain).replicate.every, context.now.wall);
    let regular = data.snapshots.iter().rfind(|snapshot| !snapshot.is_round());
    regular.is_none_or(|it| now < it.created || now.since(it.created) >= every)
}

/// Returns the last known snapshot of a copy.
fn end_of(context: GrainContext<'_>, node: NodeId) -> Option<Guid> {
    let copy = context.host.copies.get(&(context.grain.id, node));
    copy.and_then(CopyFacts::last_known)?.last().copied()
}

/// Returns the snapshots that follow the last known one of a copy; `None`: that one is not here.
fn after_end<'a>(
    context: GrainContext<'_>,
    data: &'a DataFacts,
    node: NodeId,
) -> Option<&'a [Snapshot]> {
    let end = end_of(context, node)?;
    let at = data.snapshots.iter().rposition(|snapshot| snapshot.guid == end)?;
    data.snapshots.get(at.saturating_add(1)..)
}

/// Returns whether a copy gets the newest round: answers wait for it, or the grain moves there. A copy that has failed
/// also gets it while the grain needs a synchronous copy, because it can only take this role after a successful stream.
fn follows_rounds(context: GrainContext<'_>, node: NodeId) -> bool {
    let GrainContext { cluster, grain, host, .. } = context;
    let needs_copy = || cluster.sync_status(grain).is_some_and(|it| it != SyncStatus::Active);
    grain.sync.requires(node)
        || grain.stage.next_owner() == Some(node)
        || host.failed.contains_key(&ActionLock::Copy(grain.id, node)) && needs_copy()
}

/// Returns the snapshots up to the newest one that a copy should have.
pub(super) fn line_for<'a>(
    context: GrainContext<'_>,
    data: &'a DataFacts,
    node: NodeId,
    known: &[Guid],
) -> &'a [Snapshot] {
    let follows = follows_rounds(context, node) && continues(data, known);
    let is_wanted = |it: &Snapshot| {
        follows || !it.is_round() || known.contains(&it.guid) || context.grain.is_base(it.guid)
    };
    let newest = data.snapshots.iter().rposition(is_wanted);
    newest.and_then(|newest| data.snapshots.get(..=newest)).unwrap_or(&data.snapshots)
}

/// Returns whether a stream to a copy may skip a round: no other copy ends there, or is about to.
pub(super) fn may_skip(
    context: GrainContext<'_>,
    data: &DataFacts,
    node: NodeId,
    round: Guid,
) -> bool {
    let grain = context.grain;
    let may_end_there = |other: NodeId| {
        end_of(context, other) == Some(round)
            || grain.pinned_copy_bases.get(&other) == Some(&Some(round))
            || on_its_way(context, data, other).iter().any(|it| it.guid == round)
    };
    !grain.is_base(round)
        && !grain.each_receiver().filter(|other| *other != node).any(may_end_there)
}

/// Returns the snapshots at which a stream to a copy can end, if one is in progress.
fn on_its_way<'a>(context: GrainContext<'_>, data: &'a DataFacts, node: NodeId) -> &'a [Snapshot] {
    let is_busy = context.host.busy.contains(&ActionLock::Copy(context.grain.id, node));
    let later = after_end(context, data, node).filter(|_| is_busy).unwrap_or_default();
    let regular = later.iter().position(|snapshot| !snapshot.is_round());
    regular.and_then(|regular| later.get(..regular)).unwrap_or(later)
}

/// Returns the snapshots of rounds that should be pruned now. Unlike others, they are also pruned during streams,
/// because a first copy can take hours.
pub(super) fn prunable(context: GrainContext<'_>, data: &DataFacts) -> Vec<Guid> {
    let GrainContext { me, cluster, grain, .. } = context;
    let least = pruned_at_once(data);
    if data.snapshots.iter().filter(|it| it.is_round()).count() < least {
        return Vec::new();
    }
    let mut rounds = unneeded_rounds(me, cluster, grain, data);
    for node in grain.each_receiver().filter(|_| context.holds_head()) {
        let sent = on_its_way(context, data, node);
        rounds.retain(|round| sent.iter().all(|it| it.guid != *round));
    }
    if rounds.len() >= least { rounds } else { Vec::new() }
}

/// Returns whether to prune these snapshots now: there are enough rounds, or a snapshot that is none.
pub(super) fn is_worth_pruning(data: &DataFacts, guids: &[Guid]) -> bool {
    guids.len() >= pruned_at_once(data)
        || data.snapshots.iter().any(|it| !it.is_round() && guids.contains(&it.guid))
}

/// Returns the smallest number of rounds that are pruned together. After a regular snapshot, the grain may be idle.
fn pruned_at_once(data: &DataFacts) -> usize {
    if data.snapshots.last().is_some_and(Snapshot::is_round) { PRUNED_AT_ONCE } else { 1 }
}
