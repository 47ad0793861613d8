//! Finds the networks and the routers that an interface reaches directly.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use scrap_schema::spec::Cidr;

/// The machines around a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalNetwork {
    /// The networks on the link. Public IPv4 networks are left out, because other customers of a provider share them.
    pub networks: Vec<Cidr>,
    /// The gateways of its routes.
    pub routers: Vec<IpAddr>,
}

impl LocalNetwork {
    /// Reads the routes of an interface.
    pub(crate) fn read(interface: &str) -> Self {
        let read = |name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
        Self::parse(interface, &read("route"), &read("ipv6_route"))
    }

    fn parse(interface: &str, v4: &str, v6: &str) -> Self {
        let v4 = v4.lines().filter_map(|line| parse_route4(interface, line));
        let v6 = v6.lines().filter_map(|line| parse_route6(interface, line));
        let mut found = Self::default();
        for (network, gateway) in v4.chain(v6) {
            let is_local = match network.address() {
                IpAddr::V4(first) => first.is_private() && network.prefix() >= 8,
                IpAddr::V6(first) => {
                    (48..128).contains(&network.prefix()) && !first.is_unicast_link_local()
                }
            };
            if !gateway.is_unspecified() {
                found.routers.push(gateway);
            } else if is_local && !found.networks.contains(&network) {
                found.networks.push(network);
            }
        }
        found
    }
}

/// Returns the destination and the gateway in a line of `/proc/net/route`.
fn parse_route4(interface: &str, line: &str) -> Option<(Cidr, IpAddr)> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let [name, destination, gateway, _, _, _, _, mask, ..] = words[..] else { return None };
    let address = |text| Some(Ipv4Addr::from(u32::from_str_radix(text, 16).ok()?.to_ne_bytes()));
    let length = u8::try_from(address(mask)?.to_bits().count_ones()).ok()?;
    let network = Cidr::around(address(destination)?.into(), length)?;
    (name == interface).then_some((network, address(gateway)?.into()))
}

/// Returns the same for a line of `/proc/net/ipv6_route`.
fn parse_route6(interface: &str, line: &str) -> Option<(Cidr, IpAddr)> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let [destination, length, _, _, gateway, .., name] = words[..] else { return None };
    let address = |text| u128::from_str_radix(text, 16).ok().map(Ipv6Addr::from_bits);
    let network = Cidr::around(address(destination)?.into(), u8::from_str_radix(length, 16).ok()?)?;
    (name == interface).then_some((network, address(gateway)?.into()))
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[test]
    fn only_private_networks_on_the_link_are_local() {
        let v4 = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            eth0\t00000000\t0101A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
            eth0\t0001A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
            eth0\t00030205\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
            docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        let route = |first: &str, length| {
            format!(
                "{first:0<32} {length} {0:032} 00 {0:032} 00000100 00000001 00000000 00000001 eth0\n",
                0
            )
        };
        let v6 = [("20010db8", "40"), ("fe80", "40"), ("ff", "08"), ("20010db8", "80")];
        let found = LocalNetwork::parse("eth0", v4, &v6.map(|it| route(it.0, it.1)).concat());
        let networks: Vec<String> = found.networks.iter().map(Cidr::to_string).collect();
        assert_eq!(networks, ["192.168.1.0/24", "2001:db8::/64"]);
        assert_eq!(found.routers, [IpAddr::from([192, 168, 1, 1])]);
    }
}
