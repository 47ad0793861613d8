//! The health and the space of the storage that holds the datasets.

use scrap_schema::node::{PoolFacts, PoolState};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

/// Health of the storage that holds the datasets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolHealth {
    /// Overall state.
    pub state: PoolState,
    /// Number of known errors that are not repaired.
    pub errors: u64,
    /// Time at which all data was last read and verified.
    pub scrubbed: Option<Timestamp>,
    /// Whether a scrub or a repair is running.
    pub busy: bool,
    /// Progress of the resilver that is running.
    pub resilvered_percent: Option<u8>,
    /// The problem and what to do about it, for the operator.
    pub what: Option<String>,
}

impl PoolHealth {
    /// Returns the facts about storage with this health and space.
    #[must_use]
    pub fn with(self, Space { total, free }: Space) -> PoolFacts {
        let Self { state, errors, scrubbed, busy, resilvered_percent, what } = self;
        let used = Bytes(total.0.saturating_sub(free.0));
        PoolFacts { state, errors, used, free, scrubbed, busy, resilvered_percent, what }
    }
}

/// Total and free space of the storage that holds the datasets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// Total space.
    pub total: Bytes,
    /// Free space.
    pub free: Bytes,
}
