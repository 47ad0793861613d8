//! The decisions that the firewalls of all platforms enforce: which grains have a valid configuration, which networks
//! no grain can reach, and which ones are not part of the internet. Contains no I/O and no syntax of a firewall.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::GrainId;

use super::check::{self, HostAddresses};
use super::error::NetError;
use super::interfaces::Interfaces;
use super::second_networks::{second_addresses, second_lans, second_network_problem};
use super::{
    Attachment, ClusterAddresses, INTERFACE_PREFIX, Interface, NetSettings, Prefix, interface,
    is_grain_interface, name_servers,
};

/// The facts of a node that its policy depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeNetwork<'a> {
    pub(super) settings: &'a NetSettings,
    pub(super) interfaces: &'a Interfaces,
    pub(super) cluster_addresses: &'a ClusterAddresses,
    /// Contents of the files that list the name servers.
    pub(super) resolver_lists: &'a [String],
    /// Whether the kernel supports IPv6.
    pub(super) has_v6: bool,
}

/// The input for the rules of a firewall.
#[derive(Debug, Clone, Default)]
pub(super) struct Policy {
    /// The grains with a valid configuration. Their `egress` includes the queries to name servers.
    pub(super) grains: BTreeMap<GrainId, Attachment>,
    pub(super) network: HostNetwork,
}

impl Policy {
    /// Computes the policy. Also returns an error for each grain with an invalid configuration.
    pub(super) fn compute(
        node: NodeNetwork<'_>,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> (Self, Vec<NetError>) {
        let NodeNetwork { settings, interfaces, .. } = node;
        let host = HostAddresses { addresses: interfaces.own_addresses(), v6: node.has_v6 };
        let (mut grains, mut errors) = check::valid_attachments(attachments, &host);
        let servers = name_servers::servers_in(node.resolver_lists);
        grains.values_mut().for_each(|grain| name_servers::allow_queries(grain, &servers));
        let problem = |grain| second_network_problem(settings, interfaces, grain);
        errors.extend(grains.values().filter_map(problem));
        let second = second_lans(settings, interfaces, &grains);
        let mut network =
            host_network(&settings.uplink, interfaces, node.cluster_addresses, second);
        for grain in grains.values() {
            if let Some(lan) = discovered_network(&network, grain) {
                network.discovered.networks.insert(lan);
                network.discovered.grains.insert(interface(grain).host);
            }
        }
        (Self { grains, network }, errors)
    }
}

/// Networks around a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNetwork {
    /// Interface to the LAN.
    pub uplink: String,
    /// Networks of the uplink. A rule for all peers contains them, one for the internet does not.
    pub lans: BTreeSet<Prefix>,
    /// Address pools of grains. They are treated like the networks of the uplink.
    pub pools: BTreeSet<Prefix>,
    /// Networks that no grain can reach, whatever its rules are: nodes, and the networks of other interfaces.
    pub never: BTreeSet<Prefix>,
    /// Networks in which grains have a second address, by the interface of the node.
    pub second: BTreeMap<String, SecondLan>,
    /// The network of the uplink, with the grains that discover devices in it.
    pub discovered: SecondLan,
    /// Interfaces of other programs whose names begin like those of grains.
    pub similar_interfaces: BTreeSet<String>,
}

/// A network in which some grains have a second address. The other grains cannot reach it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecondLan {
    /// The networks of the node's interface.
    pub networks: BTreeSet<Prefix>,
    /// Interfaces of these grains.
    pub grains: BTreeSet<String>,
}

impl HostNetwork {
    /// Returns the networks that some grains take for their own link, so that they ask for its machines by ARP.
    pub(super) fn direct(&self) -> impl Iterator<Item = &SecondLan> {
        self.second.values().chain([&self.discovered])
    }

    /// Returns all interfaces on which the node answers for grains.
    pub(super) fn uplinks(&self) -> impl Iterator<Item = &str> {
        [self.uplink.as_str()].into_iter().chain(self.second.keys().map(String::as_str))
    }

    /// Returns the networks of one family that no grain can reach.
    pub(super) fn unreachable(&self, v4: bool) -> Vec<String> {
        let fixed = if v4 { NEVER4 } else { NEVER6 };
        fixed.into_iter().map(str::to_owned).chain(of_family(&self.never, v4)).collect()
    }

    /// Returns the networks and addresses of one family that are not part of the internet.
    pub(super) fn inside(&self, grains: &BTreeMap<GrainId, Attachment>, v4: bool) -> Vec<String> {
        let fixed: &[&str] = if v4 { &INSIDE4 } else { &INSIDE6 };
        let second = self.second.values().flat_map(|lan| &lan.networks);
        let networks = of_family(self.lans.iter().chain(&self.pools).chain(second), v4);
        let addresses = grains.values().flat_map(Attachment::addresses);
        let addresses = addresses.filter(|address| address.is_ipv4() == v4);
        let fixed = fixed.iter().map(|network| (*network).to_owned()).chain(self.unreachable(v4));
        fixed.chain(networks).chain(addresses.map(|address| address.to_string())).collect()
    }
}

fn of_family<'a>(
    networks: impl IntoIterator<Item = &'a Prefix>,
    v4: bool,
) -> impl Iterator<Item = String> {
    networks.into_iter().filter(move |network| network.is_v4() == v4).map(Prefix::to_string)
}

/// IPv4 networks that no grain can reach.
pub(super) const NEVER4: [&str; 5] =
    ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4", "240.0.0.0/4"];
/// IPv6 networks that no grain can reach.
pub(super) const NEVER6: [&str; 5] =
    ["::/96", "::ffff:0:0/96", "fe80::/10", "fec0::/10", "ff00::/8"];
/// IPv4 networks that are not part of the Internet.
pub(super) const INSIDE4: [&str; 10] = [
    "10.0.0.0/8",
    "100.64.0.0/10",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
];
/// IPv6 networks that are not part of the Internet, or that contain IPv4 addresses which are not.
pub(super) const INSIDE6: [&str; 5] =
    ["64:ff9b:1::/48", "2001::/32", "2001:db8::/32", "2002::/16", "fc00::/7"];

/// Returns the networks around this node, which the rules of grains refer to.
pub(super) fn host_network(
    uplink: &str,
    interfaces: &Interfaces,
    cluster_addresses: &ClusterAddresses,
    second: BTreeMap<String, SecondLan>,
) -> HostNetwork {
    // Loopback and link-local addresses are always blocked. Omit them, because they change with the interfaces of
    // grains.
    let own = interfaces.own_addresses().into_iter().map(Prefix::of);
    let mut never: BTreeSet<Prefix> = own.filter(|address| !address.is_link_local()).collect();
    never.extend(cluster_addresses.nodes.iter().copied().map(Prefix::of));
    let uplinks: Vec<&str> =
        [uplink].into_iter().chain(second.keys().map(String::as_str)).collect();
    let others = interfaces.other_networks(&uplinks).into_iter();
    never.extend(others.filter(|network| !network.is_link_local()));
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"\\*$".contains(&byte);
    let similar = interfaces.all.keys().filter(|name| {
        name.starts_with(INTERFACE_PREFIX)
            && !is_grain_interface(name)
            && name.bytes().all(is_plain)
    });
    HostNetwork {
        similar_interfaces: similar.cloned().collect(),
        uplink: uplink.to_owned(),
        lans: interfaces.uplink_networks(uplink),
        second,
        discovered: SecondLan::default(),
        pools: cluster_addresses.pools.clone(),
        never,
    }
}

/// Returns the IPv4 network of the uplink, if a grain discovers devices in it. Such programs ignore machines outside of
/// the network of their interface.
fn discovered_network(network: &HostNetwork, grain: &Attachment) -> Option<Prefix> {
    let [first, _] = &grain.links;
    let address = grain.v4.filter(|_| !first.discovery.is_empty())?;
    network.lans.iter().copied().find(|lan| lan.contains(address.into()))
}

/// Returns the interface of a grain on this node, with the name servers in these lists that it may query. Servers in a
/// second network are not used.
pub(super) fn interface_on_node(
    settings: &NetSettings,
    interfaces: &Interfaces,
    lists: &[String],
    attachment: &Attachment,
    cluster_addresses: &ClusterAddresses,
) -> Interface {
    let network = host_network(&settings.uplink, interfaces, cluster_addresses, BTreeMap::new());
    let length = discovered_network(&network, attachment).map_or(32, Prefix::length);
    Interface {
        v4: attachment.v4.map(|address| (address, length)),
        second: second_addresses(settings, interfaces, attachment),
        name_servers: name_servers::grain_servers(lists, attachment, &network),
        ..interface(attachment)
    }
}
