//! Identifies the network at the uplink by its subnets and by its router. Only Linux reports the router.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use nix::sys::socket::SockaddrStorage;
use scrap_schema::node::Lan;
use scrap_schema::spec::{Cidr, number};

use crate::{LocalNetwork, Prefix};

/// Returns the network at an interface.
#[must_use]
pub fn read_lan(uplink: &str) -> Lan {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let subnets = all.filter(|it| it.interface_name == uplink).filter_map(|it| {
        let address = ip(&it.address?).filter(|it| !Prefix::of(*it).is_link_local())?;
        Cidr::around(address, number(ip(&it.netmask?)?).count_ones().try_into().ok()?)
    });
    let router = LocalNetwork::read(uplink).routers.into_iter().find(IpAddr::is_ipv4);
    Lan { subnets: subnets.collect(), router: router.and_then(|it| mac_address(uplink, it)) }
}

pub(crate) fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
}

/// Looks a neighbour up in the ARP table. If it is missing, an empty datagram adds it for the next call.
fn mac_address(uplink: &str, neighbour: IpAddr) -> Option<String> {
    let table = std::fs::read_to_string("/proc/net/arp").ok()?;
    let found =
        table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [address, _, flags, mac, _, name] if name == uplink && flags != "0x0" => {
                (address.parse() == Ok(neighbour)).then(|| mac.to_owned())
            }
            _ => None,
        });
    if found.is_none() {
        drop(
            UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
                .and_then(|it| it.send_to(&[], (neighbour, 9))),
        );
    }
    found
}
