//! Finds the interfaces through which grains of this node have addresses in a second network.

use std::collections::BTreeMap;
use std::net::IpAddr;

use scrap_schema::id::GrainId;

use crate::error::NetError;
use crate::interfaces::Interfaces;
use crate::policy::SecondLan;
use crate::{Attachment, NetSettings, SecondAddresses, interface};

/// Returns the interface to the network in which a grain has this address, if the configuration names it.
pub(super) fn interface_to<'a>(
    settings: &'a NetSettings,
    grain: &Attachment,
    address: IpAddr,
) -> Option<&'a String> {
    let contains = |second: &&SecondAddresses| match address {
        IpAddr::V4(v4) => second.v4 == Some(v4),
        IpAddr::V6(v6) => second.v6 == Some(v6),
    };
    match grain.second.as_ref().filter(contains) {
        Some(second) => settings.others.get(&second.network),
        None => Some(&settings.uplink),
    }
}

/// Returns the interface on which this node announces and probes an address of a grain.
pub(super) fn announcing_interface<'a>(
    settings: &'a NetSettings,
    interfaces: &Interfaces,
    grain: &Attachment,
    address: IpAddr,
) -> Result<&'a String, NetError> {
    let name = interface_to(settings, grain, address);
    match second_network_problem(settings, interfaces, grain) {
        Some(error) if name != Some(&settings.uplink) => Err(error),
        Some(_) | None => Ok(name.unwrap_or(&settings.uplink)),
    }
}

/// Returns the second networks of these grains by the interface of this node.
pub(super) fn second_lans(
    settings: &NetSettings,
    interfaces: &Interfaces,
    grains: &BTreeMap<GrainId, Attachment>,
) -> BTreeMap<String, SecondLan> {
    let mut lans: BTreeMap<String, SecondLan> = BTreeMap::new();
    for grain in grains.values() {
        let network = grain.second.as_ref().map(|second| &second.network);
        let name = network.and_then(|network| settings.others.get(network));
        if let Some(name) = name.filter(|name| interfaces.all.contains_key(*name)) {
            let lan = lans.entry(name.clone()).or_default();
            lan.grains.insert(interface(grain).host);
            let networks = interfaces.uplink_networks(name).into_iter();
            lan.networks = networks.filter(|network| !network.is_link_local()).collect();
        }
    }
    lans
}

/// Returns the addresses of a grain in its second network. The IPv4 address has the prefix length of this node's own
/// address there.
pub(super) fn second_addresses(
    settings: &NetSettings,
    interfaces: &Interfaces,
    grain: &Attachment,
) -> Vec<(IpAddr, u8)> {
    let Some(second) = &grain.second else { return Vec::new() };
    let networks =
        settings.others.get(&second.network).map(|name| interfaces.uplink_networks(name));
    let prefix_length = |address: IpAddr| {
        let network = networks.iter().flatten().find(|network| network.contains(address));
        network.map_or(32, |network| network.length())
    };
    let v4 = second.v4.map(|v4| (IpAddr::V4(v4), prefix_length(IpAddr::V4(v4))));
    v4.into_iter().chain(second.v6.map(|v6| (IpAddr::V6(v6), 128))).collect()
}

/// Returns why a grain cannot use its second network on this node.
pub(super) fn second_network_problem(
    settings: &NetSettings,
    interfaces: &Interfaces,
    grain: &Attachment,
) -> Option<NetError> {
    let SecondAddresses { network, v4, .. } = grain.second.as_ref()?;
    let why = match settings.others.get(network) {
        None => "add its interface under `[second_networks]` in `scrapd.toml`".to_owned(),
        Some(name) => match interfaces.all.get(name) {
            None => format!(
                "this node has no interface `{name}`: correct `[second_networks]` in `scrapd.toml`"
            ),
            Some(link) if !link.up => format!("the interface `{name}` of this node is down"),
            Some(link) => {
                let address = IpAddr::V4((*v4)?);
                if link.addresses.values().any(|network| network.contains(address)) {
                    return None;
                }
                format!("give this node an address in the network of {address} on `{name}`")
            }
        },
    };
    Some(NetError::SecondNetwork { grain: grain.grain, network: network.clone(), why })
}
