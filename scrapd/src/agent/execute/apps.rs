//! Carries out the actions for applications, and reports their results.

use scrap_schema::command::{Command, UpdateStep};
use scrap_schema::id::{GrainId, OperationId};

use super::propose_report;
use crate::grains::apps::{self, databases};
use crate::local::LocalNode;
use crate::local::agent_state::update::ActionResult;
use crate::logging::{BoxError, chain};

/// Unpacks the images of an update. If the owner cannot, the update ends. Another node tries again.
pub(super) async fn prepare_update(
    local: &LocalNode,
    id: GrainId,
    operation: OperationId,
) -> ActionResult {
    let Some(grain) = local.consensus.read(|cluster| cluster.grains.get(&id).cloned()) else {
        return Ok(Vec::new());
    };
    let Some(pending) = grain.app.pending.as_ref().filter(|it| it.operation == operation) else {
        return Ok(Vec::new());
    };
    let owns = grain.owner == Some(local.me);
    let prepared: Result<(), BoxError> = async {
        if owns && grain.maintenance.is_none() {
            databases::require_usable_data(local, &grain, &pending.version).await?;
        }
        apps::unpack(local, id, &pending.version).await
    }
    .await;
    let step = match prepared {
        Ok(()) => UpdateStep::Prepared { operation, node: local.me },
        Err(error) if owns => UpdateStep::Abort { operation, why: chain(error.as_ref()) },
        Err(error) => return Err(error),
    };
    propose_report(local, Command::AdvanceUpdate { grain: id, epoch: grain.epoch, step }).await
}

pub(super) async fn check_volumes(local: &LocalNode, grain: GrainId) -> ActionResult {
    let read =
        local.consensus.read(|cluster| Some((cluster.index, cluster.grains.get(&grain)?.epoch)));
    let Some((seen, epoch)) = read else { return Ok(Vec::new()) };
    let has_postgres = databases::has_postgres(local, grain).await?;
    propose_report(local, Command::VolumesChecked { grain, epoch, has_postgres, seen }).await
}
