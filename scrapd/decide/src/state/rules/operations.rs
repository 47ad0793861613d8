//! Rules about operations: whether one can be cancelled, and since when a migration has stopped its grain.

use scrap_schema::id::OperationId;
use scrap_schema::operation::{Operation, Phase, Work};
use scrap_schema::time::Timestamp;

use super::start_obstacle;
use crate::state::cluster::{Cluster, Grain, Stage};

/// Checks whether an operation can still be cancelled.
///
/// # Errors
/// Returns the reason, as the end of a sentence.
pub fn cancellable(cluster: &Cluster, operation: &Operation) -> Result<(), &'static str> {
    if operation.state.is_final() {
        return Err("it has already ended");
    }
    let stage =
        operation.work.grain().and_then(|id| cluster.grains.get(&id)).map(|grain| &grain.stage);
    match &operation.work {
        Work::Migrate { .. } | Work::Promote { .. }
            if matches!(stage, Some(Stage::Starting { .. })) =>
        {
            Err("the grain already has its new owner")
        }
        Work::Update { grain } => match cluster.grains.get(grain) {
            Some(it) if it.app.pending.is_some() || super::undo_snapshot(cluster, it).is_some() => {
                Ok(())
            }
            Some(_) | None => Err("the version has no trial that could be ended"),
        },
        Work::Drain { .. }
        | Work::Failover { .. }
        | Work::Migrate { .. }
        | Work::Promote { .. } => Ok(()),
        Work::Create { .. } | Work::Clone { .. } | Work::Fork { .. } => {
            Err("remove the grain instead")
        }
        // The removal begins as soon as the node has applied the request.
        Work::Discard { node, .. } => match cluster.nodes.get(node) {
            Some(node) if node.liveness.is_online() => {
                Err("the node may already have removed the orphan")
            }
            Some(_) | None => Ok(()),
        },
        Work::Start { .. } => Err("stop the grain instead"),
        Work::Stop { .. } => Err("start the grain instead"),
        Work::Restart { .. } | Work::Snapshot { .. } | Work::Restore { .. } => {
            Err("it cannot be interrupted")
        }
    }
}

/// Returns since when a migration has stopped a grain. `stopping` is the time at which its last owner has begun to stop
/// it. If the grain goes back because it did not start on the other node, it has been stopped since it left.
pub(crate) fn stopped_since(
    cluster: &Cluster,
    grain: &Grain,
    migration: OperationId,
    stopping: Timestamp,
) -> Timestamp {
    let goes_back = grain.rolled_back_by == Some(migration);
    let phases = cluster.operations.get(&migration).map(|operation| operation.phases.as_slice());
    let mut phases = phases.filter(|_| goes_back).unwrap_or_default().iter();
    phases.find(|record| record.phase == Phase::Stop).map_or(stopping, |record| record.began)
}

/// Returns whether a migration can take a grain. It can postpone the start of one that waits for a volume or a device,
/// because these may be on the target.
pub(crate) fn is_free_to_move(cluster: &Cluster, grain: &Grain) -> bool {
    let only_waits = |operation: &Operation| {
        operation.work.only_starts()
            && grain.has_dataset
            && start_obstacle(cluster, grain).is_some()
    };
    grain.stage == Stage::Stable && cluster.operation_of(grain).is_none_or(only_waits)
}
