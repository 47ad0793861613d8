//! Decides about backups: which job a target gets next, which node performs it, which backups are kept, whose backups a
//! recovery uses, and which datasets of a lost cluster are the newest (`docs/decisions/0043-backups.md`).
//!
//! Due backups come first, then due restore tests, and then the maintenance and the verification of the target.
//!
//! **Invariant:** a target has at most one job. The last good backup of a grain does not expire, nor does one that is
//! being restored.
//!
//! **Never:** prune a backup on a damaged target. Never prune a backup of another cluster, or one of a grain without a
//! backup policy, unless an operator has deleted it. Never order backups by their time alone, because a clock can have
//! been wrong.

mod catalog;
mod jobs;
mod lineage;
mod pools;
mod retention;
mod schedule;

use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::snapshot::{Purpose, SnapshotName};
use scrap_schema::time::Now;

use crate::facts::host::HostFacts;
use crate::state::cluster::{Cluster, Stage};
use crate::state::rules::policy_for;

pub use catalog::{Content, at_place_of, needs_description, reconcile};
pub(crate) use jobs::plan_jobs;
pub use lineage::{Writer, original_writer};
pub use pools::{FoundData, newest_data};
pub use retention::{SimulationTooLong, kept, simulate};
pub(crate) use schedule::{next_job, next_slot};

/// Returns a grain with the members of its group that are backed up from the same moment, and those that should be but
/// are busy or elsewhere. Volumes come last, for a backend that takes one snapshot after the other.
#[must_use]
pub fn backed_up_with(
    cluster: &Cluster,
    target: &Name,
    id: GrainId,
) -> (Vec<GrainId>, Vec<GrainId>) {
    let Some(grain) = cluster.grains.get(&id) else { return (vec![id], Vec::new()) };
    let (mut ready, mut left_out) = (Vec::new(), Vec::new());
    for member in cluster.group_of(grain).into_iter().rev() {
        let is_due = member.has_dataset && policy_for(cluster, member, target).is_some();
        let is_ready =
            member.owner == grain.owner && member.is_free() && member.spec.incoming().is_none();
        if member.id == id || is_due && is_ready {
            ready.push(member.id);
        } else if is_due {
            left_out.push(member.id);
        }
    }
    (ready, left_out)
}

/// Returns the name of the snapshot for a backup, or `None` if this node must not take a snapshot of the grain now.
#[must_use]
pub fn snapshot_name(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
    grain: GrainId,
) -> Option<SnapshotName> {
    let grain = cluster.grains.get(&grain)?;
    let data = host.head(me, grain)?;
    (host.lease.is_held(cluster.timing(), now.boot) && grain.stage == Stage::Stable)
        .then(|| data.next_name(grain.epoch, Purpose::Replication))
}

#[cfg(test)]
mod tests;
