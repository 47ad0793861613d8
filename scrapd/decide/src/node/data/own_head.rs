//! Plans the snapshots of the writable dataset of the present epoch: for a hand-over, a restore or a user.

use scrap_schema::command::Command;
use scrap_schema::id::OperationId;
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Purpose};

use crate::facts::host::{ActionLock, DataFacts, HostAction};
use crate::mutant::{self, Mutant};
use crate::node::context::{GrainContext, last_state};
use crate::node::prepare_update::awaited_snapshot;
use crate::node::reports::requested_snapshot;
use crate::state::cluster::Stage;
use crate::state::rules::awaited_backup;

/// Plans the snapshots of the writable dataset of the present epoch: for a hand-over, a restore or a user.
pub(super) fn own_head(context: GrainContext<'_>, data: &DataFacts, actions: &mut Vec<HostAction>) {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    let at_rest = context.is_at_rest();
    if let Stage::Quiescing { operation, .. } = &context.grain.stage
        && (at_rest || mutant::is(Mutant::KeepsEarlyState) || mutant::is(Mutant::ReleasesRunning))
    {
        actions.extend(take_final_snapshot(context, data, Purpose::Final(*operation)));
    }
    if let Some(purpose) = awaited_snapshot(context) {
        actions.extend(take_final_snapshot(context, data, purpose));
    }
    if let Stage::Restoring { operation, snapshot } = &context.grain.stage
        && (at_rest || mutant::is(Mutant::RestoresRunning))
    {
        actions.extend(restore(context, data, *operation, *snapshot));
    }
    if let Some(operation) = context.operation()
        && let Work::Snapshot { name, .. } = &operation.work
        && requested_snapshot(operation, context.grain, data, name, context.now).is_none()
    {
        let name = data.next_name(epoch, Purpose::User(name.clone()));
        actions.push(HostAction::Snapshot { grain, name });
    }
    let generation = context.grain.dataset_generation();
    // Writing the metadata locks the dataset, so it would delay the first rounds and their answers.
    let has_first_rounds = || context.is_just_started() && context.cluster.is_gated(context.grain);
    if data.described < generation && !context.is_being_started(actions) && !has_first_rounds() {
        actions.push(HostAction::WriteMetadata { grain, generation });
    }
}

/// Takes the last snapshot of a stopped grain. An existing one counts only if nothing was written since.
fn take_final_snapshot(
    context: GrainContext<'_>,
    data: &DataFacts,
    purpose: Purpose,
) -> Option<HostAction> {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    if last_state(context, &purpose).is_some() {
        return None;
    }
    let newest = data.snapshots.last();
    let is_final_snapshot =
        newest.is_some_and(|newest| newest.name.purpose == purpose && newest.name.epoch == epoch);
    let is_measured = context.writes_until_stop().is_some();
    if is_final_snapshot && !is_measured && !mutant::is(Mutant::KeepsEarlyState) {
        return Some(HostAction::MeasureWrites { grain });
    }
    Some(HostAction::Snapshot { grain, name: data.next_name(epoch, purpose) })
}

fn restore(
    context: GrainContext<'_>,
    data: &DataFacts,
    operation: OperationId,
    snapshot: Guid,
) -> Option<HostAction> {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    if data.restored == Some(operation) {
        return None;
    }
    let Some(before) = data.last_for(operation) else {
        let name = data.next_name(epoch, Purpose::Final(operation));
        return Some(HostAction::Snapshot { grain, name });
    };
    let is_backup = awaited_backup(context.grain).is_some();
    let exists = is_backup || data.snapshots.iter().any(|known| known.guid == snapshot);
    // The log has to name the state before the restore first. Otherwise it would be pruned if the restore does not end.
    let is_listed = context.grain.snapshots.iter().any(|known| known.guid == before.guid);
    if exists && is_listed {
        return Some(match is_backup {
            true => HostAction::LoadBackup { grain, epoch, before: Some(before.guid) },
            false => HostAction::Restore { grain, operation, snapshot },
        });
    }
    let command = match exists {
        true => Command::SnapshotTaken { grain, epoch, operation, snapshot: before.clone() },
        false => context.stuck(operation, format!("snapshot {snapshot} does not exist there")),
    };
    context.is_free(ActionLock::Report(grain)).then(|| HostAction::report(command))
}
