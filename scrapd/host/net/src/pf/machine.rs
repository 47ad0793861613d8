//! Reads the settings of the kernel, the interfaces and the running jails. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::system::{System, run};
use super::{CLOSED_FIB, GRAIN_FIB, GROUP};
use crate::error::NetError;
use crate::interfaces::{Interfaces, Link};
use crate::jail::{JAIL_DESCRIPTION, inner_name};
use crate::{Attachment, INTERFACE_PREFIX, Prefix};

const FIBS: &str = "net.fibs";
const ALL_FIBS: &str = "net.add_addr_allfibs";
const FORWARDING4: &str = "net.inet.ip.forwarding";
const FORWARDING6: &str = "net.inet6.ip6.forwarding";

/// The present state of the machine.
#[derive(Debug)]
pub(super) struct Machine {
    sysctls: BTreeMap<String, u32>,
    /// All interfaces. The host ends have no addresses here, because those are no addresses of the node.
    pub(super) interfaces: Interfaces,
    /// All interfaces as `ifconfig` lists them.
    pub(super) details: BTreeMap<String, Details>,
    /// Names and numbers of the jails that are not dying.
    pub(super) jails: BTreeSet<String>,
}

/// The properties of an interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Details {
    pub(super) link: Link,
    pub(super) fib: u32,
    pub(super) groups: BTreeSet<String>,
    /// The jail that the description names.
    pub(super) jail: Option<String>,
    /// Whether the interface drops all IPv6 packets.
    pub(super) v6_disabled: bool,
}

impl Details {
    /// Returns whether SCRAP has created this interface as a host end.
    pub(super) fn is_host_end(&self, name: &str) -> bool {
        let is_in = |group| self.groups.contains(group);
        is_in("epair") && (is_in(GROUP) || name.starts_with(INTERFACE_PREFIX))
    }
}

impl Machine {
    /// Reads the state. Returns an error if the routing tables of SCRAP do not exist.
    pub(super) async fn read(system: &impl System) -> Result<Self, NetError> {
        let names = ["-i", "-e", FIBS, ALL_FIBS, FORWARDING4, FORWARDING6];
        let sysctls = run(system, "sysctl", &names).await?;
        let sysctls = sysctls.lines().filter_map(|line| {
            let (name, value) = line.split_once('=')?;
            Some((name.to_owned(), value.parse().ok()?))
        });
        let sysctls: BTreeMap<String, u32> = sysctls.collect();
        if sysctls.get(FIBS).is_none_or(|count| *count <= CLOSED_FIB) {
            let problem = format!(
                "the routing tables {GRAIN_FIB} and {CLOSED_FIB} for grains do not exist: `{FIBS}` is too low"
            );
            return Err(sysctl_error(problem, FIBS, CLOSED_FIB + 1));
        }
        // A keeper can remove and create a jail at any time. A jail that runs while `ifconfig` does is in one list.
        let mut jails = run(system, "jls", &["jid", "name"]).await?;
        let details = parse_ifconfig(&run(system, "ifconfig", &["-a"]).await?);
        jails += &run(system, "jls", &["jid", "name"]).await?;
        let jails = jails.split_whitespace().map(str::to_owned).collect();
        Ok(Self { sysctls, interfaces: node_interfaces(&details), details, jails })
    }

    pub(super) fn has_v6(&self) -> bool {
        self.sysctls.contains_key(FORWARDING6)
    }

    fn is_on(&self, name: &str) -> bool {
        self.sysctls.get(name).is_some_and(|value| *value != 0)
    }

    /// Returns whether the inner end of an epair is on the host.
    pub(super) fn has_inner_end(&self, host: &str) -> bool {
        self.details.contains_key(&inner_name(host))
    }

    /// Returns the host ends whose inner end is in a running jail, each with that jail.
    pub(super) fn connected_jails(&self) -> BTreeMap<String, String> {
        let connected = self.details.iter().filter_map(|(name, details)| {
            let jail = details.jail.as_ref().filter(|jail| self.jails.contains(*jail))?;
            let is_connected = details.is_host_end(name) && !self.has_inner_end(name);
            is_connected.then(|| (name.clone(), jail.clone()))
        });
        connected.collect()
    }

    /// Returns an error if the kernel copies the routes of all interfaces to the routing tables of SCRAP.
    pub(super) fn check_fibs(&self) -> Result<(), NetError> {
        if !self.is_on(ALL_FIBS) {
            return Ok(());
        }
        let problem = format!("grains cannot be isolated: `{ALL_FIBS}` gives them routes");
        Err(sysctl_error(problem, ALL_FIBS, 0))
    }

    /// Returns an error if no packet can pass between grains and the LAN.
    pub(super) fn check(&self, uplink: &str) -> Result<(), NetError> {
        if !self.interfaces.all.contains_key(uplink) {
            return Err(no_uplink(uplink));
        }
        if self.is_on(FORWARDING4) {
            return Ok(());
        }
        Err(NetError::Host {
            problem: format!("this node does not forward packets of grains: `{FORWARDING4}` is 0"),
            hint: format!("run `sysrc gateway_enable=YES` and `sysctl {FORWARDING4}=1`"),
        })
    }

    /// Returns an error if a grain has an IPv6 address and the node does not forward IPv6 packets.
    pub(super) fn check_v6(&self, grain: &Attachment) -> Result<(), NetError> {
        if grain.addresses6().next().is_none() || self.is_on(FORWARDING6) {
            return Ok(());
        }
        let why = format!(
            "it has an IPv6 address, but `{FORWARDING6}` is 0\n  hint: run `sysrc ipv6_gateway_enable=YES` and \
             `sysctl {FORWARDING6}=1`; if the node uses router advertisements, read docs/networking.md first"
        );
        Err(NetError::Attachment { grain: grain.grain, why })
    }
}

fn sysctl_error(problem: String, name: &str, value: u32) -> NetError {
    let hint = format!("run `sysctl {name}={value}`, and add `{name}={value}` to /etc/sysctl.conf");
    NetError::Host { problem, hint }
}

pub(super) fn no_uplink(uplink: &str) -> NetError {
    NetError::Host {
        problem: format!("the uplink `{uplink}` does not exist"),
        hint: "set `uplink` under `[network]` to the LAN interface of this node (`ifconfig -l` lists them)"
            .to_owned(),
    }
}

/// Reads only [`Machine::interfaces`].
pub(super) async fn read_interfaces(system: &impl System) -> Result<Interfaces, NetError> {
    Ok(node_interfaces(&parse_ifconfig(&run(system, "ifconfig", &["-a"]).await?)))
}

fn node_interfaces(details: &BTreeMap<String, Details>) -> Interfaces {
    let all = details.iter().map(|(name, details)| {
        let mut link = details.link.clone();
        if details.is_host_end(name) {
            link.addresses.clear();
        }
        (name.clone(), link)
    });
    Interfaces { all: all.collect() }
}

/// Parses the output of `ifconfig -a`. The lines after the first one of an interface begin with a tab.
pub(super) fn parse_ifconfig(text: &str) -> BTreeMap<String, Details> {
    let mut all: Vec<(String, Details)> = Vec::new();
    for line in text.lines() {
        if line.starts_with(char::is_whitespace) {
            if let Some((_, details)) = all.last_mut() {
                parse_property(line, details);
            }
        } else if let Some((name, flags)) = line.split_once(": flags=") {
            let link = Link { up: has_flag(flags, "UP"), ..Link::default() };
            all.push((name.to_owned(), Details { link, ..Details::default() }));
        }
    }
    all.into_iter().collect()
}

/// Returns whether a text such as `8843<UP,BROADCAST>` contains a flag.
fn has_flag(text: &str, flag: &str) -> bool {
    text.split(['<', ',', '>']).any(|word| word == flag)
}

fn parse_property(line: &str, details: &mut Details) {
    match line.split_whitespace().collect::<Vec<_>>().as_slice() {
        ["ether", mac, ..] => details.link.mac = parse_mac(mac),
        ["inet" | "inet6", address, rest @ ..] => {
            details.link.addresses.extend(parse_address(address, rest));
        }
        ["fib:", fib] => details.fib = fib.parse().unwrap_or(0),
        ["groups:", groups @ ..] => details.groups.extend(groups.iter().map(|it| (*it).to_owned())),
        ["description:", text] => {
            details.jail = text.strip_prefix(JAIL_DESCRIPTION).map(str::to_owned);
        }
        ["nd6", options] => details.v6_disabled = has_flag(options, "IFDISABLED"),
        _ => (),
    }
}

/// Parses an address and the words after it, which contain `netmask 0xffffff00` or `prefixlen 64`.
fn parse_address(address: &str, rest: &[&str]) -> Option<(IpAddr, Prefix)> {
    let address: IpAddr = address.split('%').next()?.parse().ok()?;
    let length = rest.windows(2).find_map(|pair| match pair {
        ["prefixlen", length] => length.parse().ok(),
        ["netmask", mask] => {
            u32::from_str_radix(mask.strip_prefix("0x")?, 16).ok()?.count_ones().try_into().ok()
        }
        _ => None,
    });
    let network = length.and_then(|length| Prefix::new(address, length));
    Some((address, network.unwrap_or(Prefix::of(address))))
}

pub(super) fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let bytes = text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok());
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}
