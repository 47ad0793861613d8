//! How a new pool spreads its data over several disks, and what it survives.

use scrap_host::os::disks::Disk;
use scrap_schema::unit::Bytes;

/// The redundancy of a new pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Layout {
    /// Each disk has all data. Survives the loss of all disks but one
    Mirror,
    /// Survives the loss of one of three or more disks
    Raidz1,
    /// Survives the loss of two of four or more disks
    Raidz2,
}

impl Layout {
    /// Returns its name for `--layout` and `zpool create`.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Mirror => "mirror",
            Self::Raidz1 => "raidz1",
            Self::Raidz2 => "raidz2",
        }
    }

    /// Returns how many disks it needs. ZFS accepts RAID-Z with one fewer, but a mirror is better then.
    pub(super) fn disks_min(self) -> usize {
        match self {
            Self::Mirror => 2,
            Self::Raidz1 => 3,
            Self::Raidz2 => 4,
        }
    }

    /// States the capacity of a pool on these disks, and how many of them can fail.
    pub(super) fn describe(self, disks: &[Disk]) -> String {
        let count = disks.len() as u64;
        let spare = match self {
            Self::Mirror => count.saturating_sub(1),
            Self::Raidz1 => 1,
            Self::Raidz2 => 2,
        };
        let smallest = disks.iter().map(|disk| disk.size).min().unwrap_or(0);
        let size = Bytes(smallest.saturating_mul(count.saturating_sub(spare))).rounded();
        format!("{}: about {size}, survives the loss of {spare} of the {count} disks", self.word())
    }
}
