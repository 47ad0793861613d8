//! The state of the storage of a node.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::{GrainId, Name};
use crate::time::Timestamp;
use crate::unit::Bytes;

/// State of a node's storage.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum PoolState {
    /// The storage works normally.
    #[default]
    Online,
    /// A part of the storage has failed. The data is complete.
    Degraded,
    /// The storage is read-only.
    ReadOnly,
    /// The storage does not respond until an operator repairs it.
    Suspended,
    /// The storage cannot be used.
    Faulted,
}

impl PoolState {
    /// Returns whether the storage accepts writes.
    #[must_use]
    pub fn takes_writes(self) -> bool {
        match self {
            Self::Online | Self::Degraded => true,
            Self::ReadOnly | Self::Suspended | Self::Faulted => false,
        }
    }

    /// Returns whether the storage cannot even be read.
    #[must_use]
    pub fn has_failed(self) -> bool {
        !self.takes_writes() && self != Self::ReadOnly
    }
}

crate::text::display_as_serialized!(PoolState);

/// State of a node's storage. It is part of every renewal, and never in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PoolFacts {
    /// State in one word.
    pub state: PoolState,
    /// Number of data errors that are known and not repaired.
    pub errors: u64,
    /// Used space: of the whole pool with ZFS, otherwise of the data of SCRAP only, until the disk is full.
    pub used: Bytes,
    /// Free space.
    pub free: Bytes,
    /// When the last complete scrub ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrubbed: Option<Timestamp>,
    /// Whether a scrub or a repair is in progress.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub busy: bool,
    /// Progress of the resilver that is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resilvered_percent: Option<u8>,
    /// Description of the problem, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
}

/// The pools that a node has besides its main one, by their names in its configuration.
pub type VolumePools = BTreeMap<Name, VolumePool>;

/// A pool that stores only volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumePool {
    /// The dataset that contains those of SCRAP.
    pub dataset: String,
    /// Its state.
    pub storage: PoolFacts,
    /// The volumes whose data on this node is in it, also while it is not available.
    pub volumes: BTreeSet<GrainId>,
}

/// Usage in per cent above which a pool gets no new data. In a full pool, not even deletions are possible.
pub const POOL_FULL_PERCENT: u64 = 90;
/// The same for the existing copies of grains with synchronous replication, whose answers depend on them.
pub const POOL_SYNC_PERCENT: u64 = 98;

impl PoolFacts {
    /// Returns the used share in per cent, rounded up, or `None` if the size of the pool is unknown.
    #[must_use]
    pub fn percent(&self) -> Option<u64> {
        let size = self.used.0.checked_add(self.free.0).filter(|size| *size > 0)?;
        let percent = (u128::from(self.used.0) * 100).div_ceil(u128::from(size));
        u64::try_from(percent).ok()
    }

    /// Returns whether the pool is too full for new data.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.percent().is_some_and(|percent| percent > POOL_FULL_PERCENT)
    }
}
