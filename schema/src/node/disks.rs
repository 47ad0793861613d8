//! The disks below the pool and the system of a node.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;
use crate::unit::Bytes;

/// A disk of the pool or of the system. It is part of renewals, and never in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiskFacts {
    /// Identifies the disk on its node, also after its device has changed.
    pub id: String,
    /// Its device, such as `/dev/sdb`. For a disk that the pool does not use any more, its last name in the pool.
    pub path: String,
    /// Its model.
    pub model: Option<String>,
    /// Its serial number.
    pub serial: Option<String>,
    /// Its size.
    pub size: Option<Bytes>,
    /// Whether the root file system or the data directory of `scrapd` is on it.
    pub is_system: bool,
    /// Whether the pool uses it without a layer such as LUKS or LVM.
    pub is_direct: bool,
    /// Its place in the pool. If several of its partitions have one, this is the one in the worst state.
    pub member: Option<PoolMember>,
    /// The last result of SMART.
    pub smart: Option<Smart>,
    /// Why there is no current result of SMART.
    pub smart_error: Option<String>,
    /// Its health in one word.
    pub health: DiskHealth,
    /// Why it is failing.
    pub problems: Vec<String>,
    /// An empty disk of the node that is large enough to replace this one. Only a failing disk has one.
    pub replacement: Option<String>,
}

impl DiskFacts {
    /// Names the disk as its label does, so that a person finds it in the machine.
    #[must_use]
    pub fn label(&self) -> String {
        let is_lost = self.member.as_ref().is_some_and(|it| !it.is_open());
        let place = match (is_lost, &self.serial) {
            (false, _) => Some(format!("at {}", self.path)),
            // The path can belong to another disk by now.
            (true, Some(_)) => None,
            (true, None) => Some(format!("formerly at {}", self.path)),
        };
        let serial = self.serial.as_ref().map(|serial| format!("with serial number {serial}"));
        let words = [Some("disk".to_owned()), self.model.clone(), serial, place];
        Vec::from_iter(words.into_iter().flatten()).join(" ")
    }
}

/// The health of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DiskHealth {
    /// SMART has a current result, and neither it nor ZFS reports a problem.
    Good,
    /// SMART or ZFS reports a problem.
    Failing,
    /// No problem is known, but SMART has no current result.
    #[default]
    #[serde(other)]
    Unknown,
}

crate::text::display_as_serialized!(DiskHealth);

/// A device of a ZFS pool. ZFS counts its errors since the import of the pool, or since `zpool clear`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolMember {
    /// The name of the pool.
    pub pool: String,
    /// Identifies the device in commands of `zpool`. With zfs-fuse, this is its path.
    pub guid: String,
    /// The path under which the pool has last found it.
    pub path: String,
    /// Its state in `zpool status`, such as `ONLINE` or `REMOVED`.
    pub state: String,
    /// What its loss would mean.
    pub role: MemberRole,
    /// Failed reads.
    pub read_errors: u64,
    /// Failed writes.
    pub write_errors: u64,
    /// Reads that returned wrong data.
    pub checksum_errors: u64,
}

impl PoolMember {
    /// Returns whether ZFS has the device open.
    #[must_use]
    pub fn is_open(&self) -> bool {
        ["ONLINE", "DEGRADED", "AVAIL"].contains(&self.state.as_str())
    }

    /// Returns the number of errors of each kind.
    #[must_use]
    pub fn errors(&self) -> [(&'static str, u64); 3] {
        [
            ("read", self.read_errors),
            ("write", self.write_errors),
            ("checksum", self.checksum_errors),
        ]
    }
}

/// What the loss of a device would mean for its pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MemberRole {
    /// The other devices have all data.
    Redundant,
    /// It is the old or the new device of a running `zpool replace`.
    Replacing,
    /// It is a cache or an unused spare.
    Optional,
    /// The pool would be lost.
    #[default]
    #[serde(other)]
    Essential,
}

/// What a disk reports about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Smart {
    /// When it was read.
    pub checked: Timestamp,
    /// The model. Behind USB, the kernel often has only that of the adapter.
    pub model: Option<String>,
    /// The serial number, for the same reason.
    pub serial: Option<String>,
    /// The results of its self-assessment that call for action.
    pub warnings: Vec<String>,
    /// Sectors that it has replaced with spare ones.
    pub reallocated: Option<u64>,
    /// Sectors that it cannot read at present.
    pub pending: Option<u64>,
    /// Errors that it could not correct.
    pub uncorrectable: Option<u64>,
    /// When `reallocated` or `uncorrectable` last grew.
    pub grown: Option<Timestamp>,
    /// The used share of the rated endurance of an SSD. It can exceed 100.
    pub wear_percent: Option<u64>,
}

impl Smart {
    /// Returns the number of defects of each kind that the disk counts.
    pub fn defects(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let all = [
            ("reallocated", self.reallocated),
            ("pending", self.pending),
            ("uncorrectable", self.uncorrectable),
        ];
        all.into_iter().filter_map(|(kind, count)| Some((kind, count?)))
    }
}
