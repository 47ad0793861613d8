//! Relates the volumes on this node to the grains that run on them.
//!
//! **Invariant:** a grain runs only while this node has the writable dataset of the present epoch of each of its
//! volumes. A volume is handed over, restored or demoted only after all its grains here have verifiably stopped. So no
//! volume has writers on two nodes.

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::time::Now;

use super::context::GrainContext;
use crate::facts::host::{ActionLock, DatasetRole, HostFacts};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, EpochRejection, Grain};

impl<'a> GrainContext<'a> {
    pub(super) fn of(self, grain: &'a Grain) -> Self {
        Self::new(self.me, self.cluster, self.host, self.now, grain)
    }

    /// Returns the grains whose processes can write to this data: the grain itself, or the users of a volume. Nothing is
    /// mounted from a copy.
    pub(super) fn writers(self) -> impl Iterator<Item = GrainId> {
        let is_mounted = self.data.is_none_or(|data| data.role == DatasetRole::Owner)
            && !mutant::is(Mutant::ReleasesUsedVolume);
        let users = self.cluster.users_of(self.grain).filter(move |_| is_mounted);
        users.map(|it| it.id).chain([self.grain.id])
    }

    /// Returns whether grains may use this volume here.
    fn is_mountable(self) -> bool {
        self.holds_head()
            && self.grain.epoch_rejection == EpochRejection::No
            && self.grain.stage.allows_running()
    }

    /// Returns whether the volumes of this grain let it run here. A running instance can also have former ones.
    pub(super) fn has_volumes(self) -> bool {
        let volume = |name| self.cluster.volume_named(name).map(|it| self.of(it));
        let mut former = self.cluster.with_children(&self.grain.former_volumes).filter_map(volume);
        let is_leaving = |it: Self| {
            it.data.is_some_and(|data| data.role == DatasetRole::Owner) && !it.is_mountable()
        };
        self.cluster
            .with_children(self.grain.spec.volume_names())
            .all(|name| volume(name).is_some_and(Self::is_mountable))
            && !former.any(is_leaving)
            || mutant::is(Mutant::RunsWithoutVolume)
    }

    /// Returns whether an action changes a volume of this grain, or copies files into it.
    pub(super) fn has_busy_volume(self) -> bool {
        let mut volumes = self.cluster.volumes_of(&self.grain.spec);
        volumes.any(|it| self.host.busy.contains(&ActionLock::Dataset(it.id)))
    }
}

/// Returns whether a grain may mount the volumes of its present spec here. The spec can be newer than the plan that
/// has ordered its start.
#[must_use]
pub fn may_mount_volumes(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
    grain: &Grain,
) -> bool {
    let context = GrainContext::new(me, cluster, host, now, grain);
    context.has_volumes() && !context.has_busy_volume()
}
