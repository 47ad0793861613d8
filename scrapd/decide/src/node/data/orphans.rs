//! Plans how a node continues with the data of an orphan.

use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Snapshot;

use super::demote::orphan_after;
use crate::facts::host::{ActionLock, DataFacts, HostAction, OrphanFacts};
use crate::node::context::GrainContext;

/// Creates a missing copy again from an orphan on this node, if the orphan continues a snapshot from which an epoch of
/// the grain started. This happens if the creation of the orphan was interrupted, or if the copy was not needed for a
/// while. The copy starts at that snapshot, and no data has to be transferred for it.
///
/// It is not created again if an earlier copy with this snapshot had nothing in common with its owner. Otherwise it
/// would become an orphan again and again.
pub(super) fn recreate_copy_from_orphan(context: GrainContext<'_>) -> Option<HostAction> {
    let grain = context.grain;
    let grain_orphans = || context.host.orphans.iter().rev().filter(|((of, _), _)| *of == grain.id);
    let in_vain = |fork: &Snapshot| {
        grain_orphans().any(|(_, orphan)| orphan.base.is_none() && orphan.line.contains(&fork.guid))
    };
    let found = grain_orphans().find_map(|(_, orphan)| {
        let mut bases =
            grain.epoch_history.iter().filter_map(|owner_epoch| owner_epoch.base.as_ref());
        let base = bases.find(|base| Some(base.guid) == orphan.base)?;
        let helps = grain.lineage_contains(base) && !in_vain(base);
        helps.then_some((orphan.base, orphan.head.name.clone()))
    });
    let wanted = grain.receives(context.me) && context.is_idle();
    let (base, name) = found.filter(|_| wanted)?;
    Some(HostAction::Orphan { grain: grain.id, base, name })
}

/// Returns the orphan on this node that ends at a snapshot.
pub(super) fn orphan_ending_at<'a>(
    context: GrainContext<'a>,
    at: &Snapshot,
) -> Option<(Epoch, &'a OrphanFacts)> {
    let mut own = context.host.orphans.iter().filter(|((of, _), _)| *of == context.grain.id);
    let found = own.find(|(_, orphan)| orphan.head.guid == at.guid);
    found.map(|((_, epoch), orphan)| (*epoch, orphan))
}

pub(super) fn restore_orphan(context: GrainContext<'_>, epoch: Epoch) -> Option<HostAction> {
    let is_free = context.is_at_rest() && context.is_free(ActionLock::Run(context.grain.id));
    is_free.then_some(HostAction::RestoreOrphan { grain: context.grain.id, epoch })
}

/// Makes room for the orphan from which the epoch starts. A copy in its place is removed if the orphan has all its
/// snapshots, and becomes an orphan itself otherwise.
///
/// The copy keeps its snapshots up to the first one that the orphan lacks. Both may have pruned different snapshots,
/// and a copy that kept a later common one would never be removed.
pub(super) fn clear_target_dataset(
    context: GrainContext<'_>,
    data: &DataFacts,
    (epoch, orphan): (Epoch, &OrphanFacts),
) -> Option<HostAction> {
    let has = |snapshot: &&Snapshot| orphan.line.contains(&snapshot.guid);
    if data.snapshots.iter().all(|snapshot| has(&snapshot)) {
        return restore_orphan(context, epoch);
    }
    let common = data.snapshots.iter().take_while(has).last().map(|snapshot| snapshot.guid);
    Some(orphan_after(context, data, common))
}
