//! Translates the network interface of a grain to the configuration keys of LXC. The runtime writes the file.

use std::net::{IpAddr, Ipv6Addr};

use super::{Interface, Prefix, filter, source_addresses};

/// Returns the keys below `lxc.net.0.` with their values. LXC requires that `type` is the first one.
///
/// With `veth.mode = router`, LXC 5 does the following at every start. This includes restarts by a keeper while no
/// daemon runs.
///
/// - It creates the pair of interfaces with the given name, and turns on forwarding at the host end.
/// - It adds routes to the grain's addresses to the table `main`.
/// - It adds proxy entries, so that the host end answers for both gateways.
/// - It runs `script.up`, which keeps the proxy entry for the IPv6 gateway and installs the filter. The container does
///   not start if this fails.
/// - It gives the grain its addresses, a route to each gateway on the link, and a default route.
///
/// LXC does not start a container with an IPv6 address while `net.ipv6.conf.all.forwarding` is off, so `HostNet::apply`
/// turns this on first. LXC does not answer for the grain on the uplink.
#[must_use]
pub fn lxc_keys(interface: &Interface) -> Vec<(&'static str, String)> {
    let mut keys = vec![
        ("type", "veth".to_owned()),
        ("veth.mode", "router".to_owned()),
        ("veth.pair", interface.host.clone()),
        ("name", interface.guest.clone()),
        ("flags", "up".to_owned()),
        ("hwaddr", mac_text(interface.mac)),
    ];
    if let Some((address, length)) = interface.v4 {
        keys.push(("ipv4.address", address_text(address.into(), length)));
    }
    let second = |v4: bool| {
        let addresses = interface.second.iter().filter(move |(address, _)| address.is_ipv4() == v4);
        let key = if v4 { "ipv4.address" } else { "ipv6.address" };
        addresses.map(move |(address, length)| (key, address_text(*address, *length)))
    };
    // The kernel prefers the first IPv4 address and the last IPv6 address for connections to other networks.
    keys.extend(second(true));
    let gateway4 = interface.gateway4.filter(|_| interface.v4.is_some());
    keys.extend(gateway4.map(|gateway| ("ipv4.gateway", gateway.to_string())));
    keys.extend(second(false));
    if let Some((address, length)) = interface.v6 {
        keys.push(("ipv6.address", format!("{address}/{length}")));
    }
    let has_v6 = keys.iter().any(|(key, _)| *key == "ipv6.address");
    let gateway6 = interface.gateway6.filter(|_| has_v6);
    keys.extend(gateway6.map(|gateway| ("ipv6.gateway", gateway.to_string())));
    let gateway = gateway6.map(|gateway| gateway_commands(&interface.host, gateway));
    let script = gateway.unwrap_or_default() + &filter_commands(interface);
    // The shell ignores the arguments that LXC appends.
    keys.push(("script.up", format!("/bin/sh -c 'PATH=/usr/sbin:/usr/bin:/sbin:/bin; {script}'")));
    keys
}

/// Formats an address. LXC 5 calculates a wrong broadcast address for an IPv4 network, so this follows it.
fn address_text(address: IpAddr, length: u8) -> String {
    match Prefix::new(address, length).filter(|it| it.is_v4() && length < 31) {
        Some(network) => format!("{address}/{length} {}", network.last()),
        None => format!("{address}/{length}"),
    }
}

/// Returns the commands that keep the proxy entry for the IPv6 gateway.
///
/// The host end has no carrier until the grain's end is up. The kernel then drops its proxy entries, and a busy one
/// does so after LXC has added them. Linux before 5.16 lacks the setting against this, so only the daemon restores the
/// entry there. IPv4 needs no entry, because its gateway is an address of the node.
fn gateway_commands(host: &str, gateway: Ipv6Addr) -> String {
    format!(
        "echo 0 2>/dev/null >/proc/sys/net/ipv6/conf/{host}/ndisc_evict_nocarrier; \
         ip -6 neigh replace proxy {gateway} dev {host} && "
    )
}

/// Returns the commands that install the filter.
fn filter_commands(interface: &Interface) -> String {
    let v4 = interface.v4.map(|(address, _)| IpAddr::V4(address));
    let v6 = interface.v6.map(|(address, _)| IpAddr::V6(address));
    let second = interface.second.iter().map(|(address, _)| *address);
    let sources = source_addresses(v4.into_iter().chain(v6).chain(second), interface.mac);
    let [queue, filter] = filter::commands(&interface.host, sources.into_iter(), &[]);
    format!("tc {queue} && exec tc {filter}")
}

/// Formats a MAC address as `02:00:00:00:00:05`.
pub(super) fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::{GATEWAY4, GATEWAY6};

    #[test]
    fn lxc_keys_contain_only_the_address_families_of_the_grain() {
        let mut interface = Interface {
            host: "scr000000000005".to_owned(),
            guest: "eth0".to_owned(),
            mac: [2, 0, 0xab, 0, 0, 5],
            v4: Some((Ipv4Addr::new(192, 168, 60, 40), 32)),
            v6: Some((Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 5), 128)),
            second: Vec::new(),
            gateway4: Some(GATEWAY4),
            gateway6: Some(GATEWAY6),
            name_servers: Vec::new(),
        };
        let text = |interface: &Interface| {
            let keys = lxc_keys(interface).into_iter().filter(|(key, _)| *key != "script.up");
            let lines = keys.map(|(key, value)| format!("{key}={value}"));
            lines.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            text(&interface),
            "type=veth veth.mode=router veth.pair=scr000000000005 name=eth0 flags=up \
             hwaddr=02:00:ab:00:00:05 ipv4.address=192.168.60.40/32 ipv4.gateway=169.254.0.1 \
             ipv6.address=fd00::5/128 ipv6.gateway=fe80::1"
        );
        interface.second =
            vec![("10.0.20.40".parse().unwrap(), 24), ("fd20::5".parse().unwrap(), 128)];
        let both = text(&interface);
        assert!(
            both.contains("ipv4.address=192.168.60.40/32 ipv4.address=10.0.20.40/24 10.0.20.255"),
            "{both}"
        );
        assert!(both.contains("ipv6.address=fd20::5/128 ipv6.address=fd00::5/128"), "{both}");
        (interface.v6, interface.second) = (None, Vec::new());
        assert!(!text(&interface).contains("ipv6"));
    }
}
