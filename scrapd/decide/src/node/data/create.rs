//! Plans the first dataset of a grain: empty, or from a template, another grain or an orphan.

use scrap_schema::id::{Epoch, GrainId, OperationId};
use scrap_schema::snapshot::{Guid, Purpose};

use super::missing::{give_up_lost_data, reject_epoch};
use super::orphans::{orphan_ending_at, restore_orphan};
use crate::facts::host::{DatasetRole, HostAction};
use crate::mutant::{self, Mutant};
use crate::node::context::GrainContext;
use crate::state::cluster::Stage;

/// Creates the first dataset. If the grain already had one, its data is missing, and it never gets an empty dataset.
/// Then the node restores a matching orphan or rejects the epoch.
pub(super) fn create(context: GrainContext<'_>) -> Option<HostAction> {
    if context.grain.has_dataset && !mutant::is(Mutant::CreatesEmpty) {
        let begun =
            context.grain.epoch_history.iter().rev().find(|it| it.epoch == context.grain.epoch);
        let base = begun.and_then(|owner_epoch| owner_epoch.base.as_ref());
        // A volume counts as started as soon as one of its grains does.
        let has_started = context.grain.started.is_some()
            || context.grain.is_volume() && begun.is_some_and(|it| it.answered);
        return match base.and_then(|base| orphan_ending_at(context, base)) {
            Some((epoch, _)) => restore_orphan(context, epoch),
            None if base.is_some() && !has_started => reject_epoch(context),
            None => give_up_lost_data(context),
        };
    }
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    if let Stage::Cloning { operation, from, snapshot, orphan } = &context.grain.stage {
        return match orphan {
            None => clone(context, *operation, *from, *snapshot),
            Some(orphan) => fork(context, *operation, (*from, *orphan), *snapshot),
        };
    }
    let above = context.cluster.adopted_above(context.grain);
    if context.grain.stage != Stage::Stable || above.is_some_and(|it| !it.has_dataset) {
        return None;
    }
    match context.grain.template {
        None => Some(HostAction::Create { grain, epoch }),
        // This waits until the node has the template.
        Some(template) => {
            let snapshot = *context.host.templates.get(&template)?;
            Some(HostAction::CloneTemplate { grain, epoch, template, snapshot })
        }
    }
}

/// Creates a new grain from an orphan on this node.
fn fork(
    context: GrainContext<'_>,
    operation: OperationId,
    from: (GrainId, Epoch),
    snapshot: Option<Guid>,
) -> Option<HostAction> {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    let orphaned = context.host.orphans.get(&from);
    let free = context.host.pool_of(context.grain).map(|pool| pool.free);
    let (from, orphan) = (from.0, Some(from.1));
    let why = match (orphaned, snapshot) {
        // All data is copied, because a fork must not depend on the orphan.
        (Some(orphaned), _) if free.is_some_and(|free| free < orphaned.used) => {
            let free = free.unwrap_or_default().rounded();
            format!("not enough space for a copy of {}: {free} free", orphaned.used.rounded())
        }
        (Some(_), Some(snapshot)) => {
            return Some(HostAction::CloneFrom { grain, epoch, from, orphan, snapshot });
        }
        (None, _) | (_, None) => "the orphan is missing".to_owned(),
    };
    Some(HostAction::report(context.stuck(operation, why)))
}

fn clone(
    context: GrainContext<'_>,
    operation: OperationId,
    from: GrainId,
    snapshot: Option<Guid>,
) -> Option<HostAction> {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    let Some(source) = context.host.data.get(&from) else {
        let why = format!("the data of grain {} is missing", context.cluster.grain_name(from));
        return Some(HostAction::report(context.stuck(operation, why)));
    };
    let frozen = source.last_for(operation).map(|frozen| frozen.guid);
    // The source may have moved to another node. Then its newest snapshot here is used.
    let newest = match source.role {
        DatasetRole::Owner => None,
        DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => {
            source.snapshots.last().map(|newest| newest.guid)
        }
    };
    match snapshot.or(frozen).or(newest) {
        Some(snapshot) => {
            Some(HostAction::CloneFrom { grain, epoch, from, orphan: None, snapshot })
        }
        None if is_open_head(context, from) => {
            let name = source.next_name(source.epoch, Purpose::Final(operation));
            Some(HostAction::Snapshot { grain: from, name })
        }
        // The source is being handed over or restored: the clone begins from its newest snapshot after that.
        None => None,
    }
}

/// Returns whether this node may take a snapshot of the source of a clone: it owns the present epoch, and no hand-over
/// or restore is in progress. A snapshot after the last state of a hand-over would make the data here look diverged.
fn is_open_head(context: GrainContext<'_>, source: GrainId) -> bool {
    context.cluster.grains.get(&source).is_some_and(|grain| {
        !grain.stage.reserves_snapshots() && context.host.head(context.me, grain).is_some()
    })
}
