//! The routes of SCRAP, and the proxy entries with which the node answers for its grains on the LAN. This module
//! computes the required entries, parses the present ones, and returns the commands for the difference. It runs no
//! programs.
//!
//! For each grain there is a route with the worst metric that drops packets if its interface does not exist.
//! Otherwise such a packet would leave through the uplink and return in an endless loop.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Deserialize;

use super::{GATEWAY4, GATEWAY6};

/// Protocol number that identifies the entries of SCRAP.
pub const PROTOCOL_NUMBER: u8 = 72;
/// Metric that is worse than that of any route of the runtime.
const WORST: u32 = 2_147_483_647;

/// Queries for `ip -details -json -batch`, in the order in which [`parse_entries`] parses the answers.
pub const QUESTIONS: &str =
    "route show table main proto 72 type blackhole\nneigh show proxy\naddr show dev lo\n";

/// An entry of the kernel: the arguments of an `ip` command without its verb.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteEntry {
    object: &'static str,
    words: String,
}

impl RouteEntry {
    fn command(&self, verb: &str) -> String {
        format!("{} {verb} {}", self.object, self.words)
    }

    fn route(address: IpAddr) -> Self {
        let words =
            format!("blackhole {address} table main metric {WORST} proto {PROTOCOL_NUMBER}");
        Self { object: "route", words }
    }

    fn proxy(address: IpAddr, uplink: &str) -> Self {
        let words = format!("proxy {address} dev {uplink} protocol {PROTOCOL_NUMBER}");
        Self { object: "neigh", words }
    }

    fn gateway() -> Self {
        Self { object: "addr", words: format!("{GATEWAY4}/32 dev lo scope link") }
    }
}

impl std::fmt::Display for RouteEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.command("add"))
    }
}

/// Requirements of a node for IPv4 or IPv6.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoutingRequirements {
    /// The existing interfaces of grains.
    pub existing_interfaces: BTreeSet<String>,
    /// Addresses of grains, each with the interface on which the node answers for it. `None`: the interface does not
    /// exist, so that it can have no entry.
    pub addresses: BTreeMap<IpAddr, Option<String>>,
    /// `true` for IPv4, which has an address for the gateway on `lo`.
    pub v4: bool,
}

/// Returns the required entries.
#[must_use]
pub fn required_entries(requirements: &RoutingRequirements) -> BTreeSet<RouteEntry> {
    let mut all = BTreeSet::new();
    for (address, interface) in &requirements.addresses {
        all.insert(RouteEntry::route(*address));
        all.extend(interface.as_ref().map(|interface| RouteEntry::proxy(*address, interface)));
    }
    // LXC creates these entries once. The kernel can lose them while the other end is moved into the grain.
    let gateway = if requirements.v4 { IpAddr::V4(GATEWAY4) } else { IpAddr::V6(GATEWAY6) };
    for interface in &requirements.existing_interfaces {
        all.insert(RouteEntry::proxy(gateway, interface));
    }
    if requirements.v4 {
        all.insert(RouteEntry::gateway());
    }
    all
}

/// Returns the commands that change the present entries to the required ones. Missing entries are added before others
/// are removed.
#[must_use]
pub fn change_commands(
    required: &BTreeSet<RouteEntry>,
    present: &BTreeSet<RouteEntry>,
) -> Vec<String> {
    let mut add: Vec<&RouteEntry> = required.difference(present).collect();
    let mut remove: Vec<&RouteEntry> = present.difference(required).collect();
    // Proxy entries are last, because the kernel rejects them if their interface has just disappeared.
    add.sort_by_key(|entry| entry.object == "neigh");
    remove.sort_by_key(|entry| entry.object == "neigh");
    let add = add.into_iter().map(|entry| entry.command("add"));
    add.chain(remove.into_iter().map(|entry| entry.command("del"))).collect()
}

/// Returns the entries of SCRAP in the answers to [`QUESTIONS`].
///
/// # Errors
/// If an answer is invalid.
pub fn parse_entries(answers: &str) -> Result<BTreeSet<RouteEntry>, serde_json::Error> {
    let mut answers = serde_json::Deserializer::from_str(answers).into_iter::<serde_json::Value>();
    let mut next = || answers.next().unwrap_or(Ok(serde_json::Value::Array(Vec::new())));
    let routes: Vec<RouteAnswer> = serde_json::from_value(next()?)?;
    let addresses = routes.iter().filter_map(|route| route.dst.parse().ok());
    let mut all: BTreeSet<RouteEntry> = addresses.map(RouteEntry::route).collect();
    let proxies: Vec<ProxyAnswer> = serde_json::from_value(next()?)?;
    for proxy in proxies.iter().filter(|it| it.protocol == Some(PROTOCOL_NUMBER.to_string())) {
        all.extend(proxy.dst.parse().ok().map(|address| RouteEntry::proxy(address, &proxy.dev)));
    }
    let links: Vec<LinkAnswer> = serde_json::from_value(next()?)?;
    let mut addresses = links.iter().flat_map(|link| &link.addr_info);
    if addresses.any(|address| address.local == Some(IpAddr::V4(GATEWAY4))) {
        all.insert(RouteEntry::gateway());
    }
    Ok(all)
}

#[derive(Deserialize)]
struct RouteAnswer {
    dst: String,
}

#[derive(Deserialize)]
struct ProxyAnswer {
    dst: String,
    #[serde(default)]
    dev: String,
    protocol: Option<String>,
}

#[derive(Deserialize)]
struct LinkAnswer {
    #[serde(default)]
    addr_info: Vec<AddressAnswer>,
}

#[derive(Deserialize)]
struct AddressAnswer {
    local: Option<IpAddr>,
}

#[cfg(test)]
mod tests;
