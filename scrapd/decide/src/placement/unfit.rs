//! The reasons for which a node cannot take a grain, and their texts.

use std::fmt;

use scrap_schema::id::Name;
use scrap_schema::node::{POOL_FULL_PERCENT, PoolState};
use scrap_schema::spec::Cidr;
use scrap_schema::unit::{Bytes, MilliCpu};

/// Why a node cannot take a grain. The variants are in the order of the checks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfit {
    /// The node is not online.
    NotOnline,
    /// The node is being drained, or was drained and not undrained since.
    Draining,
    /// The node runs on its battery.
    OnBattery,
    /// The node is cordoned and takes nothing new.
    Cordoned,
    /// The role of the node does not permit it.
    Role,
    /// The node cannot run this kind of grain.
    Template,
    /// The template is for another operating system.
    System { has: String, needs: String },
    /// The template is for another processor architecture.
    Arch { has: String, needs: String },
    /// The application may not run on this processor architecture.
    AppArch { has: String, why: String },
    /// The runtime of the node cannot start containers.
    Runtime { why: String },
    /// The node has no network for grains.
    Network,
    /// The node has no interface in the second network of the grain.
    NoSecondNetwork { name: Name },
    /// The node can use the first network of the grain only as a second one.
    OnlySecondNetwork { name: Name },
    /// The uplink of the node is in another subnet than the network of the grain.
    OtherSubnet { has: Cidr, name: Name },
    /// The node is in another house than the grain that this one has to follow.
    OtherHouse { anchor: Name, zone: String },
    /// The node lacks a device, a directory, WireGuard, or the ability to map the owners in a volume.
    Offer { why: String },
    /// The node lacks a required label.
    Label { key: String, wanted: String },
    /// The node has a grain from which this one must stay apart.
    Apart {
        /// Labels that describe the other grain. Its name is not shown, because the reader may have no access to it.
        other: String,
    },
    /// The node has too little memory.
    Memory { missing: Bytes },
    /// The node has too little processor time.
    Cpu { missing: MilliCpu },
    /// The node has too little disk space.
    Disk { missing: Bytes },
    /// The storage is not writable.
    Storage { state: PoolState, what: Option<String> },
    /// The storage is full.
    Full { percent: u64 },
    /// The node cannot take another member of the group.
    Member { title: String, why: Box<Unfit> },
}

impl Unfit {
    /// Returns whether a failover still uses the node if it has the newest data. The grain migrates afterwards.
    pub(crate) fn allows_failover(&self) -> bool {
        matches!(self, Self::Draining | Self::OnBattery | Self::OtherHouse { .. })
            || matches!(self, Self::Member { why, .. } if matches!(**why, Self::OtherHouse { .. }))
    }
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotOnline => f.write_str("is not online"),
            Self::Draining => f.write_str("is draining"),
            Self::OnBattery => f.write_str("runs on its battery"),
            Self::Cordoned => f.write_str("is cordoned"),
            Self::Role => f.write_str("has a role that does not allow it"),
            Self::Template => f.write_str("cannot run this template"),
            Self::System { has, needs } | Self::Arch { has, needs } => {
                write!(f, "is {has}, but the template is for {needs}")
            }
            Self::AppArch { has, why } => write!(f, "is {has}, but {why}"),
            Self::Runtime { why } | Self::Offer { why } => f.write_str(why),
            Self::Member { title, why } => write!(f, "{why} (for {title})"),
            Self::Network => f.write_str("has no network for grains"),
            Self::NoSecondNetwork { name } => write!(f, "has no interface for network {name}"),
            Self::OnlySecondNetwork { name } => {
                write!(f, "can use network {name} only as `secondNetwork`")
            }
            Self::OtherSubnet { has, name } => {
                write!(f, "is in the subnet {has}, which does not contain network {name}")
            }
            Self::OtherHouse { anchor, zone } => {
                write!(f, "is in another house than grain {anchor} (zone {zone})")
            }
            Self::Label { key, wanted } => write!(f, "lacks label {key}={wanted}"),
            Self::Apart { other } => write!(f, "has {other}"),
            Self::Memory { missing } => write!(f, "needs {} more memory", missing.rounded()),
            Self::Cpu { missing } => write!(f, "needs {missing} more cpu"),
            Self::Disk { missing } => write!(f, "needs {} more disk", missing.rounded()),
            Self::Storage { state, what: None } => write!(f, "has storage that is {state}"),
            Self::Storage { state, what: Some(what) } => {
                write!(f, "has storage that is {state} ({what})")
            }
            Self::Full { percent } => write!(
                f,
                "has storage that is {percent} % full and takes new data up to {POOL_FULL_PERCENT} %"
            ),
        }
    }
}
