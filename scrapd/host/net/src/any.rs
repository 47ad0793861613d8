//! The interface through which the daemon uses the network backend of its platform.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use scrap_schema::egress::EgressDrops;
use scrap_schema::id::GrainId;

use super::{
    Attachment, ClusterAddresses, Interface, LocalNetwork, NetError, NetProblem, NetSettings,
    PlatformNet, interface,
};

/// Network of the grains on this node, if it is configured.
#[derive(Debug)]
pub enum AnyNet {
    /// The network of this machine: nftables on Linux, pf on FreeBSD.
    Host(PlatformNet),
    /// Grains have no network of their own.
    Off,
}

/// Notifications about changes that can damage the network of grains. Only Linux has them.
#[derive(Debug, Default)]
pub struct NetChanges {
    #[cfg(target_os = "linux")]
    pub(super) watcher: Option<super::host::NetlinkWatcher>,
}

impl NetChanges {
    /// Waits until there was a change since the last call. This includes the changes of this daemon. Never returns if
    /// the kernel sends no notifications.
    pub async fn next(&self) {
        #[cfg(target_os = "linux")]
        if let Some(watcher) = &self.watcher
            && watcher.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}

impl AnyNet {
    /// Opens the backend of this platform. Does not change the machine.
    ///
    /// # Errors
    /// If a name in the settings is invalid.
    pub fn open(settings: NetSettings) -> Result<Self, NetError> {
        PlatformNet::open(settings).map(Self::Host)
    }

    /// Sets the addresses of the nodes and the address pools of grains for the next [`Self::apply`].
    pub async fn set_cluster_addresses(&self, cluster_addresses: ClusterAddresses) {
        match self {
            Self::Host(net) => net.set_cluster_addresses(cluster_addresses).await,
            Self::Off => (),
        }
    }

    /// Creates the network that these grains need, and removes everything else that belongs to SCRAP.
    ///
    /// # Errors
    /// The first error. No further grain may be started then.
    pub async fn apply(&self, attachments: &BTreeMap<GrainId, Attachment>) -> Result<(), NetError> {
        match self {
            Self::Host(net) => net.apply(attachments).await,
            Self::Off => Ok(()),
        }
    }

    /// Like [`Self::apply`], for a grain that is about to start or was just started.
    ///
    /// # Errors
    /// The first error that affects the network of this grain.
    pub async fn apply_for(
        &self,
        grain: GrainId,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> Result<(), NetError> {
        match self {
            Self::Host(net) => net.apply_for(grain, attachments).await,
            Self::Off => Ok(()),
        }
    }

    /// Returns whether a grain can start without [`Self::apply_for`].
    pub async fn was_just_applied(&self, attachments: &BTreeMap<GrainId, Attachment>) -> bool {
        match self {
            Self::Host(net) => net.was_just_applied(attachments).await,
            Self::Off => false,
        }
    }

    /// Announces to the LAN that the addresses of a grain are on this node.
    ///
    /// # Errors
    /// If the uplink does not exist, or if sending fails.
    pub async fn announce(&self, grain: &Attachment) -> Result<(), NetError> {
        match self {
            Self::Host(net) => net.announce(grain).await,
            Self::Off => Ok(()),
        }
    }

    /// Returns whether this machine or another one uses an address of a grain.
    ///
    /// # Errors
    /// If the uplink does not exist, or if sending fails.
    pub async fn in_use(&self, grain: &Attachment, address: IpAddr) -> Result<bool, NetError> {
        match self {
            Self::Host(net) => net.in_use(grain, address).await,
            Self::Off => Ok(false),
        }
    }

    /// Returns the settings for the runtime to set up the interface of a grain. Call it after [`Self::apply_for`].
    #[must_use]
    pub fn interface(
        &self,
        attachment: &Attachment,
        cluster_addresses: &ClusterAddresses,
    ) -> Interface {
        match self {
            Self::Host(net) => net.interface(attachment, cluster_addresses),
            Self::Off => interface(attachment),
        }
    }

    /// Returns all differences from the required state, and changes nothing.
    pub async fn find_problems(
        &self,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> Vec<NetProblem> {
        match self {
            Self::Host(net) => net.find_problems(attachments).await,
            Self::Off => Vec::new(),
        }
    }

    /// Returns the networks and the routers of the uplink. Only Linux reports them.
    #[must_use]
    pub fn local_network(&self) -> LocalNetwork {
        match self {
            #[cfg(target_os = "linux")]
            Self::Host(net) => net.local_network(),
            _ => LocalNetwork::default(),
        }
    }

    /// Subscribes to changes. Call it inside a runtime of tokio.
    #[must_use]
    pub fn changes(&self) -> NetChanges {
        #[cfg(target_os = "linux")]
        if let Self::Host(net) = self {
            return net.changes();
        }
        NetChanges::default()
    }

    /// Returns the packets that the `egress` of each grain has dropped until the last check. Only Linux counts them.
    pub async fn egress_drops(&self, grains: &[GrainId]) -> BTreeMap<GrainId, EgressDrops> {
        match (self, grains) {
            #[cfg(target_os = "linux")]
            (Self::Host(net), grains) => net.egress_drops(grains).await,
            _ => BTreeMap::new(),
        }
    }

    /// Sets the grains whose packets wait in the [`crate::PacketQueue`], from the next [`Self::apply`] on. Unless the
    /// list `is_current`, those that an earlier daemon has held stay held. Only Linux holds packets.
    pub fn set_held(&self, grains: &BTreeSet<GrainId>, is_current: bool) {
        match (self, grains, is_current) {
            #[cfg(target_os = "linux")]
            (Self::Host(net), ..) => net.set_held(grains, is_current),
            _ => (),
        }
    }

    /// Returns whether no packet of a grain can leave without the verdict of the daemon.
    #[must_use]
    pub fn holds(&self, grain: GrainId) -> bool {
        match (self, grain) {
            #[cfg(target_os = "linux")]
            (Self::Host(net), _) => net.holds(grain),
            _ => matches!(self, Self::Off),
        }
    }

    /// Adds the missing rules that lead held packets into the queue.
    ///
    /// # Errors
    /// If iptables is missing or fails.
    pub async fn add_queue_rules(&self) -> Result<(), NetError> {
        match self {
            #[cfg(target_os = "linux")]
            Self::Host(net) => net.set_queue_rules(true).await,
            _ => Ok(()),
        }
    }

    /// Removes everything that SCRAP has added to the network of this machine.
    ///
    /// # Errors
    /// If grains still have interfaces, or if something cannot be removed.
    pub async fn restore_host(&self) -> Result<(), NetError> {
        match self {
            Self::Host(net) => net.restore_host().await,
            Self::Off => Ok(()),
        }
    }
}
