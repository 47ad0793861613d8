//! The range of user ids that a grain has on this machine.

/// The file in the data of a container that states the [`IdRange`] of its files.
pub const IDS_FILE: &str = ".scrap-ids";

/// Range of user and group ids of the machine that belongs to one grain. User 0 of the grain is `base`. Ranges of
/// different containers do not overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct IdRange {
    /// First id.
    pub base: u32,
    /// Number of ids.
    pub count: u32,
}

impl IdRange {
    /// The ids of a jail, which are those of the machine.
    pub const UNMAPPED: Self = Self { base: 0, count: u32::MAX };

    /// The ids of files that containers get through idmapped mounts. They are above those of all grains.
    pub const SHARED: Self = Self { base: 1_600_000_000, count: scrap_schema::spec::IDS_MAX };

    /// Returns whether an id of the machine is in the range.
    #[must_use]
    pub fn contains(self, id: u32) -> bool {
        id.checked_sub(self.base).is_some_and(|inside| inside < self.count)
    }

    /// Returns whether two ranges have an id in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.base) || other.contains(self.base)
    }
}
