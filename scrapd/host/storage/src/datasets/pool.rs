//! The health and the space of the storage that holds the datasets.

use scrap_schema::node::PoolState;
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

/// Total and free space of the storage that holds the datasets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Total space.
    pub total: Bytes,
    /// Free space.
    pub free: Bytes,
}
