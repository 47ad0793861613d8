//! The interfaces of this machine and their networks. Each backend reads them in its own way.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use nix::sys::socket::LinkAddr;

use super::{Prefix, is_grain_interface};

/// The existing interfaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Interfaces {
    /// All interfaces by name.
    pub(super) all: BTreeMap<String, Link>,
}

/// An interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Link {
    /// Index in the kernel. It changes when the interface is created again.
    pub(super) index: usize,
    /// MAC address.
    pub(super) mac: Option<[u8; 6]>,
    /// Whether the interface is up.
    pub(super) up: bool,
    /// Its addresses with their networks.
    pub(super) addresses: BTreeMap<IpAddr, Prefix>,
    /// Address for binding a packet socket.
    pub(super) address: Option<LinkAddr>,
}

impl Interfaces {
    /// Returns all addresses of this machine.
    pub(super) fn own_addresses(&self) -> BTreeSet<IpAddr> {
        self.all.values().flat_map(|link| link.addresses.keys().copied()).collect()
    }

    /// Returns the networks of the uplink.
    pub(super) fn uplink_networks(&self, uplink: &str) -> BTreeSet<Prefix> {
        let networks = self.all.get(uplink).into_iter().flat_map(|link| link.addresses.values());
        networks.copied().collect()
    }

    /// Returns the networks that only this machine can reach: those of all interfaces except for the uplinks and the
    /// grains. Omits networks that contain one of an uplink's. A network whose addresses are part of an uplink's is
    /// included, because it is a different one.
    pub(super) fn other_networks(&self, uplinks: &[&str]) -> BTreeSet<Prefix> {
        let lans: BTreeSet<Prefix> =
            uplinks.iter().flat_map(|uplink| self.uplink_networks(uplink)).collect();
        let others = self
            .all
            .iter()
            .filter(|(name, _)| !uplinks.contains(&name.as_str()) && !is_grain_interface(name));
        let networks = others.flat_map(|(_, link)| link.addresses.values().copied());
        networks.filter(|network| !lans.iter().any(|lan| network.covers(*lan))).collect()
    }

    /// Returns the link-local IPv6 address of an interface, which is the source address for neighbour discovery.
    pub(super) fn link_local(&self, name: &str) -> Option<Ipv6Addr> {
        let mut addresses = self.all.get(name)?.addresses.keys();
        addresses.find_map(|address| match address {
            IpAddr::V6(v6) if v6.is_unicast_link_local() => Some(*v6),
            IpAddr::V6(_) | IpAddr::V4(_) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(address: &str, network: &str) -> Link {
        let address: IpAddr = address.parse().unwrap();
        let length = network.split_once('/').unwrap().1.parse().unwrap();
        Link {
            addresses: [(address, Prefix::new(address, length).unwrap())].into(),
            ..Link::default()
        }
    }

    #[test]
    fn others_includes_subnets_of_the_uplink_network() {
        let interfaces = Interfaces {
            all: [
                ("eth0".to_owned(), link("192.168.7.2", "/16")),
                ("virbr0".to_owned(), link("192.168.122.1", "/24")),
                ("wlan0".to_owned(), link("192.168.7.3", "/16")),
                ("vpn".to_owned(), link("192.168.9.9", "/8")),
            ]
            .into(),
        };
        let others =
            interfaces.other_networks(&["eth0"]).iter().map(Prefix::to_string).collect::<Vec<_>>();
        assert_eq!(others, ["192.168.122.0/24"]);
        assert!(interfaces.other_networks(&["eth0", "virbr0"]).is_empty());
    }
}
