//! What the leader keeps of the renewals of one node.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::{BootId, Epoch, GrainId, Name};
use scrap_schema::node::{
    DiskFacts, GrainReport, NodeEncryption, NodeUsage, PoolFacts, Renewal, VolumePool, VolumePools,
};
use scrap_schema::spec::GrainSpec;
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::timing::Timing;

use crate::facts::pools::volume_pool;
use crate::state::cluster::Grain;

/// The newest report of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeReport {
    /// The start of its daemon that sent the report.
    pub boot: BootId,
    /// When this leader received its last renewal, by the boot clock of the leader.
    pub last: BootTime,
    /// When the node sent that renewal, by the node's boot clock.
    pub sent: BootTime,
    /// When the node sent that renewal, by the node's wall clock.
    pub wall: Timestamp,
    /// When this leader received it, by the leader's wall clock.
    pub received: Timestamp,
    /// Resources that the node uses.
    pub usage: NodeUsage,
    /// State of its storage.
    pub pool: Option<PoolFacts>,
    /// Its other pools.
    pub pools: VolumePools,
    /// Its disks.
    pub disks: Vec<DiskFacts>,
    /// `None`: it has no disk key.
    pub encryption: Option<NodeEncryption>,
    /// Problems with the network of its grains.
    pub network: Vec<String>,
    /// Why it cannot start grains. `None`: its runtime can.
    pub runtime: Option<String>,
    /// Why it cannot start applications.
    pub apps: Option<String>,
    /// Why it cannot run grains with synchronous replication.
    pub sync: Option<String>,
    /// Why it cannot limit the resources of programs. `None`: it can.
    pub limits: Option<String>,
    /// When the previous run of its daemon ended, if it ended cleanly.
    pub previous_run_end: Option<Timestamp>,
    /// The orphans that it has; `None`: it does not report them.
    pub orphans: Option<BTreeSet<(GrainId, Epoch)>>,
    /// Whether `grains` is complete.
    pub full: bool,
    /// Its reports about grains.
    pub grains: BTreeMap<GrainId, GrainReport>,
}

impl NodeReport {
    /// Returns all pools with their names. The main pool has none.
    pub(crate) fn all_pools(&self) -> impl Iterator<Item = (Option<&Name>, &PoolFacts)> {
        let others = self.pools.iter().map(|(name, pool)| (Some(name), &pool.storage));
        self.pool.iter().map(|pool| (None, pool)).chain(others)
    }

    /// Returns the pool that has the data of a grain, or would get it. `None`: the main pool.
    pub(crate) fn volume_pool(
        &self,
        grain: Option<GrainId>,
        spec: &GrainSpec,
    ) -> Option<(&Name, &VolumePool)> {
        let has_data = |grain| {
            self.grains.get(&grain).is_some_and(|it| it.data.is_some())
                || self.orphans.iter().flatten().any(|it| it.0 == grain)
        };
        volume_pool(&self.pools, grain, spec.pool().filter(|_| !grain.is_some_and(has_data)))
    }

    /// Returns the state of that pool.
    pub(crate) fn pool_of(&self, grain: Option<GrainId>, spec: &GrainSpec) -> Option<&PoolFacts> {
        self.volume_pool(grain, spec).map(|(_, pool)| &pool.storage).or(self.pool.as_ref())
    }

    /// Returns whether its owner sent this report before the grain responded. The log contains the start immediately,
    /// but the next report arrives with the next renewal. An online node renews within `suspect`, so a larger
    /// difference means that its clock was set back.
    pub(crate) fn precedes_start(&self, grain: &Grain, timing: Timing) -> bool {
        grain
            .started
            .is_some_and(|started| self.wall < started && started <= self.wall + timing.suspect)
    }

    pub(super) fn new(renewal: &Renewal, now: Now) -> Self {
        Self {
            boot: renewal.boot,
            last: now.boot,
            sent: renewal.sent,
            wall: renewal.wall,
            received: now.wall,
            usage: renewal.usage,
            pool: renewal.pool.clone(),
            pools: renewal.pools.clone(),
            disks: Vec::new(),
            encryption: renewal.encryption.clone(),
            network: renewal.network.clone(),
            runtime: renewal.runtime.clone(),
            apps: renewal.apps.clone(),
            sync: renewal.sync.clone(),
            limits: renewal.limits.clone(),
            previous_run_end: renewal.previous_run_end,
            orphans: renewal.orphans.clone(),
            full: false,
            grains: BTreeMap::new(),
        }
    }
}
