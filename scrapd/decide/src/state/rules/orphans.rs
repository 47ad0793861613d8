//! Finds the orphan that an operation concerns, and determines whether it is still available.

use scrap_schema::id::{GrainId, OperationId};
use scrap_schema::operation::Work;

use crate::state::cluster::{Cluster, Orphan, OrphanKey};

/// Returns the orphan that an operation concerns, if there is one.
#[must_use]
pub fn orphan_of(work: &Work) -> Option<OrphanKey> {
    match work {
        Work::Fork { of, epoch, node, .. } | Work::Discard { of, epoch, node, .. } => {
            Some(OrphanKey { grain: *of, epoch: *epoch, node: *node })
        }
        Work::Promote { grain, epoch, node } => {
            Some(OrphanKey { grain: *grain, epoch: *epoch, node: *node })
        }
        Work::Create { .. }
        | Work::Start { .. }
        | Work::Stop { .. }
        | Work::Restart { .. }
        | Work::Migrate { .. }
        | Work::Failover { .. }
        | Work::Drain { .. }
        | Work::Snapshot { .. }
        | Work::Restore { .. }
        | Work::Update { .. }
        | Work::Clone { .. } => None,
    }
}

/// Returns the orphan that this operation promotes for a grain, if the operation is in progress.
pub(crate) fn promotion(
    cluster: &Cluster,
    grain: GrainId,
    operation: OperationId,
) -> Option<OrphanKey> {
    let running = cluster.running_operation(operation)?;
    let promotes = matches!(&running.work, Work::Promote { grain: of, .. } if *of == grain);
    if promotes { orphan_of(&running.work) } else { None }
}

/// Returns the name of the orphan's node and a reason, if this node never comes back under its node id. Its machine may
/// join again as another node, which then reports the orphan.
#[must_use]
pub fn orphan_gone_with(cluster: &Cluster, orphan: &Orphan) -> Option<(String, &'static str)> {
    if let Some(node) = &orphan.left_on {
        return Some((node.to_string(), "was removed from the cluster"));
    }
    let node = cluster.nodes.get(&orphan.key.node)?;
    let why = "was excluded when the cluster was recovered";
    cluster.is_stale_generation(node).then(|| (node.name.to_string(), why))
}

/// Returns whether a member of the cluster has reported the same data as an orphan of its own.
#[must_use]
pub fn orphan_is_elsewhere(cluster: &Cluster, orphan: &Orphan) -> bool {
    let is_other = |other: &Orphan| {
        other.key.node != orphan.key.node
            && is_same_orphan(other, orphan)
            && orphan_gone_with(cluster, other).is_none()
    };
    cluster.orphans.values().any(is_other)
}

/// Returns whether two entries describe the same data. A snapshot has the same guid on every node.
pub(crate) fn is_same_orphan(one: &Orphan, other: &Orphan) -> bool {
    one.key.grain == other.key.grain && one.head.guid == other.head.guid
}
