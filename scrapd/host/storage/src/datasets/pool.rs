//! The space of the storage that holds the datasets.

use scrap_schema::unit::Bytes;

/// Total and free space of the storage that holds the datasets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// Total space.
    pub total: Bytes,
    /// Free space.
    pub free: Bytes,
}
