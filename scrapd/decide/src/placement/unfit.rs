//! The reasons for which a node cannot take a grain, and their texts.

use scrap_schema::id::Name;
use scrap_schema::node::{POOL_FULL_PERCENT, PoolState};
use scrap_schema::spec::Cidr;
use scrap_schema::unit::{Bytes, MilliCpu};
use thiserror::Error;

/// Why a node cannot take a grain. The variants are in the order of the checks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Unfit {
    /// The node is not online.
    #[error("is not online")]
    NotOnline,
    /// The node is being drained, or was drained and not undrained since.
    #[error("is draining")]
    Draining,
    /// The node runs on its battery.
    #[error("runs on its battery")]
    OnBattery,
    /// The node is cordoned and takes nothing new.
    #[error("is cordoned")]
    Cordoned,
    /// The role of the node does not permit it.
    #[error("has a role that does not allow it")]
    Role,
    /// The node cannot run this kind of grain.
    #[error("cannot run this template")]
    Template,
    /// The template is for another operating system.
    #[error("is {has}, but the template is for {needs}")]
    System { has: String, needs: String },
    /// The template is for another processor architecture.
    #[error("is {has}, but the template is for {needs}")]
    Arch { has: String, needs: String },
    /// The application may not run on this processor architecture.
    #[error("is {has}, but {why}")]
    AppArch { has: String, why: String },
    /// The runtime of the node cannot start containers.
    #[error("{why}")]
    Runtime { why: String },
    /// The node has no network for grains.
    #[error("has no network for grains")]
    Network,
    /// The node has no interface in the second network of the grain.
    #[error("has no interface for network {name}")]
    NoSecondNetwork { name: Name },
    /// The node can use the first network of the grain only as a second one.
    #[error("can use network {name} only as `secondNetwork`")]
    OnlySecondNetwork { name: Name },
    /// The uplink of the node is in another subnet than the network of the grain.
    #[error("is in the subnet {has}, which does not contain network {name}")]
    OtherSubnet { has: Cidr, name: Name },
    /// The node is in another house than the grain that this one has to follow.
    #[error("is in another house than grain {anchor} (zone {zone})")]
    OtherHouse { anchor: Name, zone: String },
    /// The node lacks a device, a directory, WireGuard, or the ability to map the owners in a volume.
    #[error("{why}")]
    Offer { why: String },
    /// The node lacks a required label.
    #[error("lacks label {key}={wanted}")]
    Label { key: String, wanted: String },
    /// The node has a grain from which this one must stay apart.
    #[error("has {other}")]
    Apart {
        /// Labels that describe the other grain. Its name is not shown, because the reader may have no access to it.
        other: String,
    },
    /// The node has too little memory.
    #[error("needs {} more memory", missing.rounded())]
    Memory { missing: Bytes },
    /// The node has too little processor time.
    #[error("needs {missing} more cpu")]
    Cpu { missing: MilliCpu },
    /// The node has too little disk space.
    #[error("needs {} more disk", missing.rounded())]
    Disk { missing: Bytes },
    /// The storage is not writable.
    #[error("has storage that is {state}{}", pool_details(what.as_deref()))]
    Storage { state: PoolState, what: Option<String> },
    /// The storage is full.
    #[error(
        "has storage that is {percent} % full and takes new data up to {} %",
        POOL_FULL_PERCENT
    )]
    Full { percent: u64 },
    /// The node cannot take another member of the group.
    #[error("{why} (for {title})")]
    Member { title: String, why: Box<Unfit> },
}

impl Unfit {
    /// Returns whether a failover still uses the node if it has the newest data. The grain migrates afterwards.
    pub(crate) fn allows_failover(&self) -> bool {
        matches!(self, Self::Draining | Self::OnBattery | Self::OtherHouse { .. })
            || matches!(self, Self::Member { why, .. } if matches!(**why, Self::OtherHouse { .. }))
    }
}

/// Formats the details that follow the state of a pool.
fn pool_details(what: Option<&str>) -> String {
    what.map_or_else(String::new, |what| format!(" ({what})"))
}
