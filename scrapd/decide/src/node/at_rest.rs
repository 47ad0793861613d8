//! Decides whether files may be copied into the data of a program that does not run.

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::spec::Workload;
use scrap_schema::time::Now;

use super::context::GrainContext;
use crate::facts::host::HostFacts;
use crate::state::cluster::{Cluster, EpochRejection, Stage};

/// Returns whether this node has the present data of a grain. While it holds its lease, no other node can have taken
/// over the grain.
#[must_use]
pub fn has_present_data(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
    grain: GrainId,
) -> bool {
    let grain = cluster.grains.get(&grain);
    host.lease.is_held(cluster.timing(), now.boot)
        && grain.is_some_and(|grain| GrainContext::new(me, cluster, host, now, grain).holds_head())
}

/// Returns whether a grain is a volume, or an ordinary program or an application that does not run, it does not move,
/// and this node has its present data.
#[must_use]
pub fn accepts_files_at_rest(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
    grain: GrainId,
) -> bool {
    let is_at_rest = cluster.grains.get(&grain).is_some_and(|grain| {
        let is_free = match &grain.spec.workload {
            Workload::Process { .. } | Workload::Application { .. } => {
                !GrainContext::new(me, cluster, host, now, grain).is_alive()
            }
            Workload::System { .. } => false,
            Workload::Volume { .. } => true,
        };
        is_free
            && grain.trashed_until.is_none()
            && grain.stage == Stage::Stable
            && grain.epoch_rejection == EpochRejection::No
    });
    is_at_rest && has_present_data(me, cluster, host, now, grain)
}
