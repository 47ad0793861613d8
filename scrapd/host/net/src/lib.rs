//! Network of grains. Each grain has its own address, which it keeps on every node. Its own node can always connect to
//! it. All other connections are possible only if its manifest allows them.
//!
//! A grain is connected to its node by a pair of virtual interfaces. Its packets are routed, never bridged. The node
//! answers on its LAN for the addresses of its grains. `AnyNet::open` selects the backend of the platform: `host` on
//! Linux, [`pf`] on FreeBSD. Both enforce the decisions of `policy`. On Linux, two mechanisms together enforce which
//! packets pass (`docs/decisions/0013-grain-traffic-needs-an-nftables-mark.md`):
//!
//! 1. A table of nftables ([`rules`]) marks every packet that is allowed.
//! 2. XFRM policies (`host::xfrm`) block every packet from an address of a grain, or to one, that has no mark. A filter
//!    at each interface (`filter`) ensures that a grain uses only its own addresses.
//!
//! So grains lose their connections immediately if the table is deleted (`nft flush ruleset`), without a process that
//! watches it. SCRAP adds no routing rules, so those of a VPN work as on any other machine.
//!
//! A grain can have addresses in a second network. They are on the same interface, and the node answers for them on its
//! own interface to that network. Only the grains of a second network can reach it.
//!
//! A third table (`link_rules`) exists only for grains with [`LinkOptions`]. It changes and copies frames.
//!
//! All rules use the *name* of the grain's interface, which stays the same when the runtime creates the interface again
//! at a restart. The runtime installs the filter then, and the daemon restores some settings of the interface. This
//! module adds queries to the name servers of the node where a rule allows the internet.
//!
//! `pf` uses an anchor and two routing tables (`docs/decisions/0045-pf-selects-the-routing-table.md`). It changes the
//! machine only through the trait `System`, so its tests run on Linux against a model. It creates the epair of a grain,
//! and the runtime connects the jail with the commands of `jail`.
//!
//! **Invariant:** without the table, grains have no connections, except TCP connections that their own node has opened
//! to them. On FreeBSD without the anchor, a grain can also send packets to its own node, but cannot connect to it. The
//! rules for a grain exist before its interface does.
//!
//! **Never:** decide which connections are allowed, or change the rules of other firewalls. If one drops packets of
//! grains, the module reports it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use scrap_schema::id::{GrainId, Name};
use scrap_schema::spec::Discovery;

mod any;
mod broadcast;
mod check;
mod error;
mod filter;
mod frames;
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
mod hold;
mod interfaces;
mod jail;
mod lan;
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
mod link_rules;
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
mod local_network;
mod lxc;
mod name_servers;
mod packet_queue;
pub mod pf;
mod policy;
mod prefix;
mod program;
pub mod routing;
pub mod rules;
mod second_networks;
pub mod tunnel;

#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(target_os = "linux")]
mod host;

pub use any::{AnyNet, NetChanges};
pub use broadcast::{bind_broadcast, send_broadcast};
pub use error::{NetError, NetProblem, NetSeverity};
#[cfg(target_os = "freebsd")]
pub use freebsd::{Bpf, FreeBsd, PlatformNet};
#[cfg(target_os = "linux")]
pub use host::{HostNet, HostNet as PlatformNet};
pub use jail::{jail_connect_commands, jail_disconnect_commands};
pub use lan::read_lan;
pub use local_network::LocalNetwork;
pub use lxc::lxc_keys;
pub use packet_queue::{PacketQueue, QueuedPacket};
pub use prefix::Prefix;

/// Prefix of the interface names of all grains on the host. The rules match this prefix.
pub const INTERFACE_PREFIX: &str = "scr";

/// IPv4 gateway of every grain. It is in the part of 169.254/16 that no machine selects automatically (RFC 3927).
pub const GATEWAY4: Ipv4Addr = Ipv4Addr::new(169, 254, 0, 1);

/// IPv6 gateway of every grain.
pub const GATEWAY6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

/// Network configuration of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// The grain.
    pub grain: GrainId,
    /// MAC address of the interface inside the grain, the same on every node.
    pub mac: [u8; 6],
    /// IPv4 address, if the grain has one.
    pub v4: Option<Ipv4Addr>,
    /// IPv6 address, if the grain has one.
    pub v6: Option<Ipv6Addr>,
    /// Addresses in a second network.
    pub second: Option<SecondAddresses>,
    /// Allowed incoming connections. If this is empty, only the node of the grain can connect to it.
    pub ingress: Vec<AllowRule>,
    /// Allowed outgoing connections. If this is empty, the grain cannot open any. Replies always pass. If a rule allows
    /// connections to the internet, the grain can also query the name servers of its node.
    pub egress: Vec<AllowRule>,
    /// The options for the first and for the second network.
    pub links: [LinkOptions; 2],
    /// Connections that `egress` does not decide.
    pub exceptions: Exceptions,
}

/// Connections of a grain that are blocked or allowed whatever its `egress` is. Only Linux supports them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exceptions {
    /// Blocked TCP ports in the internet. The grain reaches them through its [`tunnel`], or not at all.
    pub tunnelled: Vec<(u16, u16)>,
    /// The only address and TCP port of its node that it can reach.
    pub node_api: Option<SocketAddr>,
}

/// What passes between a grain and one network below the routing. Only Linux supports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkOptions {
    /// Whether the network sees the MAC address of the grain instead of that of its node.
    pub keeps_mac: bool,
    /// The multicasts and broadcasts that pass.
    pub discovery: BTreeSet<Discovery>,
}

/// Addresses of a grain in its second network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecondAddresses {
    /// Name of the network.
    pub network: Name,
    /// IPv4 address, if the grain has one there.
    pub v4: Option<Ipv4Addr>,
    /// IPv6 address, if the grain has one there.
    pub v6: Option<Ipv6Addr>,
}

impl Attachment {
    /// Returns the addresses in both networks, as far as they exist.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let v4 = self.addresses4().map(IpAddr::V4);
        v4.chain(self.addresses6().map(IpAddr::V6))
    }

    /// Returns the IPv4 addresses. The one in the first network comes first.
    fn addresses4(&self) -> impl Iterator<Item = Ipv4Addr> + use<> {
        let second = self.second.as_ref().and_then(|second| second.v4);
        self.v4.into_iter().chain(second)
    }

    /// Returns the IPv6 addresses in the same order.
    fn addresses6(&self) -> impl Iterator<Item = Ipv6Addr> + use<> {
        let second = self.second.as_ref().and_then(|second| second.v6);
        self.v6.into_iter().chain(second)
    }

    /// Returns the IPv6 addresses that packets of the grain may have as their source: its own, and the link-local one.
    /// Empty if it has no IPv6 address.
    fn sources6(&self) -> Vec<Ipv6Addr> {
        let link_local = self.addresses6().next().map(|_| link_local_address(self.mac));
        self.addresses6().chain(link_local).collect()
    }
}

/// Returns the addresses that packets of a grain may have as their source: its own, and the link-local one if it has an
/// IPv6 address.
fn source_addresses(addresses: impl Iterator<Item = IpAddr>, mac: [u8; 6]) -> Vec<IpAddr> {
    let mut all: Vec<IpAddr> = addresses.collect();
    if all.iter().any(IpAddr::is_ipv6) {
        all.push(link_local_address(mac).into());
    }
    all
}

/// Returns the link-local IPv6 address that follows from a MAC address.
fn link_local_address([a, b, c, d, e, f]: [u8; 6]) -> Ipv6Addr {
    let low = u64::from_be_bytes([a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
    Ipv6Addr::from_bits((0xfe80_u128 << 112) | u128::from(low))
}

/// A rule that allows connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowRule {
    /// Protocol of the connections.
    pub protocol: FirewallProtocol,
    /// First and last destination port, or `None` for all ports. Only valid for TCP and UDP.
    pub ports: Option<(u16, u16)>,
    /// Sources of incoming connections, or destinations of outgoing ones.
    pub peers: FirewallPeers,
}

/// Protocol that a rule allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirewallProtocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// Echo requests. ICMP errors that belong to an allowed connection need no rule.
    Icmp,
    /// All IP protocols.
    Any,
}

/// Peers that a rule allows.
///
/// No rule lets a grain reach a node. This includes all addresses of its own node, the known addresses of the other
/// nodes, and the networks of all interfaces of its node except for the uplink and its second network. Loopback,
/// link-local, multicast and broadcast addresses are never reachable, either.
///
/// A connection between two grains needs two rules: the `egress` of the sender must allow the address of the receiver,
/// and the `ingress` of the receiver must allow that of the sender. This also applies if both are on the same node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirewallPeers {
    /// For `ingress`, all sources. For `egress`, all destinations that are reachable through the uplink, including the
    /// LAN.
    Anywhere,
    /// All addresses except for private, link-local, multicast and reserved ones, the LAN of the uplink, nodes and
    /// grains.
    Internet,
    /// A network, given as address and prefix length.
    Net(IpAddr, u8),
}

/// Settings for the runtime to create the interface of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Name of the interface on the host: [`INTERFACE_PREFIX`] and the end of the grain's id.
    pub host: String,
    /// Name of the interface inside the grain.
    pub guest: String,
    /// MAC address of the interface inside the grain.
    pub mac: [u8; 6],
    /// IPv4 address and prefix length.
    pub v4: Option<(Ipv4Addr, u8)>,
    /// IPv6 address and prefix length.
    pub v6: Option<(Ipv6Addr, u8)>,
    /// Addresses in a second network. The length of the IPv4 prefix is that of the network, so that the grain uses this
    /// address for its connections there.
    pub second: Vec<(IpAddr, u8)>,
    /// IPv4 gateway, if the grain has an IPv4 address in the first network.
    pub gateway4: Option<Ipv4Addr>,
    /// IPv6 gateway, if the grain has an IPv6 address in any network.
    pub gateway6: Option<Ipv6Addr>,
    /// Name servers that the grain can reach. The runtime writes them into the container.
    pub name_servers: Vec<IpAddr>,
}

/// Returns the interface of a grain, without name servers and the second network. It depends only on the attachment.
#[must_use]
pub fn interface(attachment: &Attachment) -> Interface {
    Interface {
        host: host_name(attachment.grain),
        guest: "eth0".to_owned(),
        mac: attachment.mac,
        v4: attachment.v4.map(|address| (address, 32)),
        v6: attachment.v6.map(|address| (address, 128)),
        second: Vec::new(),
        gateway4: attachment.v4.map(|_| GATEWAY4),
        gateway6: attachment.addresses6().next().map(|_| GATEWAY6),
        name_servers: Vec::new(),
    }
}

/// Returns the interface name on the host. The kernel allows 15 bytes, so it uses the end of the id, which is random.
#[must_use]
pub fn host_name(grain: GrainId) -> String {
    let id = grain.to_string();
    let end: String = id.chars().skip(id.len().saturating_sub(12)).collect();
    format!("{INTERFACE_PREFIX}{end}")
}

/// Returns whether an interface belongs to a grain. Other names can begin with the prefix, too, such as `scrap-vpn`.
fn is_grain_interface(name: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_lowercase();
    name.strip_prefix(INTERFACE_PREFIX).is_some_and(|id| id.len() == 12 && id.bytes().all(is_digit))
}

/// Settings for the network of grains on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetSettings {
    /// Interface to the LAN.
    pub uplink: String,
    /// Interfaces to other networks, in which grains can have a second address.
    pub others: BTreeMap<Name, String>,
    /// Name of the two nftables tables of SCRAP, one of the family `inet` and one of the family `arp`. On FreeBSD,
    /// the name of its pf anchor.
    pub table: String,
    /// File in which the backend records its changes to the machine. Its directory must exist. It should be deleted at
    /// a reboot, and no other daemon may use it.
    pub memory: PathBuf,
}

/// Other addresses of the cluster. Grains cannot reach the nodes, and [`FirewallPeers::Internet`] contains none of
/// these addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterAddresses {
    /// Addresses of all nodes.
    pub nodes: BTreeSet<IpAddr>,
    /// Address pools of grains.
    pub pools: BTreeSet<Prefix>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_name_uses_end_of_grain_id() {
        let grain = GrainId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
        let attachment = Attachment {
            grain,
            mac: [2, 0, 0, 0, 0, 5],
            v4: Some(Ipv4Addr::new(192, 168, 60, 40)),
            v6: None,
            second: None,
            ingress: vec![],
            egress: vec![],
            links: Default::default(),
            exceptions: Default::default(),
        };
        let interface = interface(&attachment);
        assert_eq!(interface.host.len(), 15);
        let end = interface.host.strip_prefix(INTERFACE_PREFIX).unwrap();
        assert!(grain.to_string().ends_with(end), "{} of {grain}", interface.host);
        assert_eq!(interface.v4, Some((Ipv4Addr::new(192, 168, 60, 40), 32)));
        assert_eq!((interface.gateway4, interface.gateway6), (Some(GATEWAY4), None));
    }
}
