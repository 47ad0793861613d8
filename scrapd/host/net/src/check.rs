//! Validates the settings and the network configuration of grains before anything is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use scrap_schema::id::GrainId;

use super::error::NetError;
use super::lxc::mac_text;
use super::{
    AllowRule, Attachment, FirewallPeers, FirewallProtocol, NetSettings, Prefix, interface,
};

/// Returns the valid configurations, and an error for each of the others. An invalid one does not affect the rest. If
/// two grains use the same value, the first one keeps it.
pub(super) fn valid_attachments(
    attachments: &BTreeMap<GrainId, Attachment>,
    host: &HostAddresses,
) -> (BTreeMap<GrainId, Attachment>, Vec<NetError>) {
    let mut used_values: BTreeMap<(&'static str, String), GrainId> = BTreeMap::new();
    let (mut valid, mut errors) = (BTreeMap::new(), Vec::new());
    for (grain, attachment) in attachments {
        let values = unique_values(attachment);
        let checked = check_attachment(*grain, attachment)
            .map_err(|why| NetError::Attachment { grain: *grain, why })
            .and_then(|()| check_host_addresses(attachment, host))
            .and_then(|()| {
                match values.iter().find_map(|key| Some((key, *used_values.get(key)?))) {
                    None => Ok(()),
                    Some(((what, value), first)) => {
                        Err(NetError::Same { what, value: value.clone(), first, second: *grain })
                    }
                }
            });
        match checked {
            Ok(()) => {
                used_values.extend(values.into_iter().map(|key| (key, *grain)));
                valid.insert(*grain, attachment.clone());
            }
            Err(error) => errors.push(error),
        }
    }
    (valid, errors)
}

/// Properties of this machine that the addresses of grains depend on.
#[derive(Debug, Clone, Default)]
pub(super) struct HostAddresses {
    /// Addresses of this machine.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// Whether this machine supports IPv6.
    pub(super) v6: bool,
}

/// Returns the values that no other grain on this node may use.
fn unique_values(attachment: &Attachment) -> Vec<(&'static str, String)> {
    let addresses = attachment.addresses().map(|address| ("address", address.to_string()));
    let mac = ("MAC address", mac_text(attachment.mac));
    addresses.chain([mac, ("interface", interface(attachment).host)]).collect()
}

fn check_host_addresses(attachment: &Attachment, host: &HostAddresses) -> Result<(), NetError> {
    let grain = attachment.grain;
    for address in attachment.addresses() {
        if host.addresses.contains(&address) {
            let why = format!("{address} is an address of this node: use another one");
            return Err(NetError::Attachment { grain, why });
        }
        if address.is_ipv6() && !host.v6 {
            return Err(NetError::NoFamily { grain, address });
        }
    }
    Ok(())
}

fn check_attachment(grain: GrainId, attachment: &Attachment) -> Result<(), String> {
    if attachment.grain != grain {
        return Err(format!(
            "it is listed for grain {grain}, but belongs to grain {}",
            attachment.grain
        ));
    }
    let is_invalid = |address: &IpAddr| match address {
        IpAddr::V4(v4) => !is_host4(*v4),
        IpAddr::V6(v6) => !is_host6(*v6),
    };
    if let Some(address) = attachment.addresses().find(is_invalid) {
        return Err(format!(
            "{address} cannot be the address of a host: use another address range"
        ));
    }
    if attachment.mac[0] & 1 == 1 || attachment.mac == [0; 6] {
        let mac = mac_text(attachment.mac);
        return Err(format!(
            "{mac} cannot be the MAC address of a host: use one that begins with 02"
        ));
    }
    attachment.ingress.iter().chain(&attachment.egress).try_for_each(check_allow_rule)
}

fn is_host4(address: Ipv4Addr) -> bool {
    let [first, ..] = address.octets();
    !(first == 0 || first >= 224 || address.is_loopback() || address.is_link_local())
}

fn is_host6(address: Ipv6Addr) -> bool {
    let is_special = address.is_unspecified() || address.is_loopback() || address.is_multicast();
    let is_local = address.is_unicast_link_local() || address.to_ipv4().is_some();
    !(is_special || is_local)
}

fn check_allow_rule(opening: &AllowRule) -> Result<(), String> {
    if let Some((first, last)) = opening.ports {
        match opening.protocol {
            FirewallProtocol::Tcp | FirewallProtocol::Udp if first > last => {
                return Err(format!(
                    "the port range from {first} to {last} is empty: write the lower port first"
                ));
            }
            FirewallProtocol::Tcp | FirewallProtocol::Udp => (),
            FirewallProtocol::Icmp | FirewallProtocol::Any => {
                return Err("only TCP and UDP have ports: set the protocol".to_owned());
            }
        }
    }
    match opening.peers {
        FirewallPeers::Net(address, length) if Prefix::new(address, length).is_none() => {
            Err(format!("{address}/{length} is not a network: the prefix is too long"))
        }
        FirewallPeers::Anywhere | FirewallPeers::Internet | FirewallPeers::Net(..) => Ok(()),
    }
}

/// Rejects names that other programs would misread.
pub(super) fn check_settings(settings: &NetSettings) -> Result<(), NetError> {
    let fail =
        |what, value: &str, why| Err(NetError::Setting { what, value: value.to_owned(), why });
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@:".contains(&byte);
    for uplink in settings.others.values().chain([&settings.uplink]) {
        if uplink.is_empty() || uplink.len() > 15 || !uplink.bytes().all(plain) {
            return fail(
                "uplink",
                uplink,
                "an interface name has 1 to 15 letters, digits or . _ - @ :",
            );
        }
        if uplink.starts_with(super::INTERFACE_PREFIX) || ["lo", "lo0"].contains(&uplink.as_str()) {
            return fail("uplink", uplink, "it is not an interface to a LAN");
        }
    }
    let table = settings.table.as_str();
    let characters = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    let begins = table.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase());
    if !begins || table.len() > 30 || !table.bytes().all(characters) {
        return fail(
            "table",
            table,
            "a table name has up to 30 characters of a-z, 0-9 and _, and begins with a letter",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SecondAddresses;

    fn attachment(id: u128) -> Attachment {
        let last = u8::try_from(id).unwrap();
        Attachment {
            grain: GrainId(id),
            mac: [2, 0, 0, 0, 0, last],
            v4: Some(Ipv4Addr::new(192, 168, 60, last)),
            v6: Some(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, last.into())),
            second: None,
            ingress: vec![],
            egress: vec![],
            links: Default::default(),
            exceptions: Default::default(),
        }
    }

    fn error_after(change: impl FnOnce(&mut Attachment)) -> String {
        let mut second = attachment(2);
        change(&mut second);
        let wanted = [(GrainId(1), attachment(1)), (GrainId(2), second)].into();
        let here = HostAddresses { addresses: ["192.168.60.11".parse().unwrap()].into(), v6: true };
        let (good, refused) = valid_attachments(&wanted, &here);
        assert!(good.contains_key(&GrainId(1)), "an invalid grain must not affect others");
        assert_eq!(good.len() + refused.len(), 2);
        refused.first().map_or_else(|| "good".to_owned(), NetError::to_string)
    }

    #[test]
    fn attachments_rejects_invalid_configurations() {
        let tcp = |ports, peers| AllowRule { protocol: FirewallProtocol::Tcp, ports, peers };
        assert_eq!(error_after(|_| ()), "good");
        assert!(
            error_after(|g| g.v4 = Some(Ipv4Addr::BROADCAST))
                .contains("cannot be the address of a host")
        );
        assert!(
            error_after(|g| g.v6 = "fe80::7".parse().ok())
                .contains("cannot be the address of a host")
        );
        assert!(
            error_after(|g| g.v6 = "::ffff:10.0.0.1".parse().ok())
                .contains("cannot be the address of a host")
        );
        assert!(
            error_after(|g| g.v4 = Some(Ipv4Addr::new(192, 168, 60, 11))).contains("of this node")
        );
        let second = |address: &str| SecondAddresses {
            network: "devices".parse().unwrap(),
            v4: address.parse().ok(),
            v6: None,
        };
        assert_eq!(error_after(|g| g.second = Some(second("10.0.20.2"))), "good");
        assert!(error_after(|g| g.second = Some(second("192.168.60.11"))).contains("of this node"));
        assert!(error_after(|g| g.second = Some(second("192.168.60.1"))).contains("same address"));
        assert!(error_after(|g| g.mac[0] = 3).contains("begins with 02"));
        assert!(error_after(|g| g.v4 = attachment(1).v4).contains("same address 192.168.60.1"));
        assert!(error_after(|g| g.mac = attachment(1).mac).contains("same MAC address"));
        let backwards = tcp(Some((9, 8)), FirewallPeers::Anywhere);
        assert!(error_after(|g| g.egress.push(backwards)).contains("from 9 to 8"));
        let long = tcp(None, FirewallPeers::Net(IpAddr::V4(Ipv4Addr::LOCALHOST), 64));
        assert!(error_after(|g| g.ingress.push(long)).contains("127.0.0.1/64 is not a network"));
        let ports = AllowRule {
            protocol: FirewallProtocol::Any,
            ..tcp(Some((1, 2)), FirewallPeers::Internet)
        };
        assert!(error_after(|g| g.ingress.push(ports)).contains("only TCP and UDP have ports"));
    }

    #[test]
    fn names_that_programs_would_misread_are_refused() {
        let check = |uplink: &str, table: &str| {
            let (uplink, table) = (uplink.to_owned(), table.to_owned());
            let others = [("devices".parse().unwrap(), uplink.clone())].into();
            let memory = "memory".into();
            check_settings(&NetSettings { uplink, others, table, memory }).is_ok()
        };
        assert!(check("eth0", "scrap") && check("br-lan.7", "scrap_a"));
        for uplink in ["", "lo", "scr0", "eth0 drop", "a\"b", "sixteen-letters0"] {
            assert!(!check(uplink, "scrap"), "{uplink}");
        }
        for table in ["", "7", "a b", "a}", "Scrap"] {
            assert!(!check("eth0", table), "{table}");
        }
    }
}
