//! Networks for grains: their address pools, the addresses of a grain, and its firewall rules.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::{IpNet, IpSubnets, Ipv4Subnets, Ipv6Subnets};
use serde::{Deserialize, Deserializer, Serialize, de};
use thiserror::Error;

use crate::text::as_text;

/// Error for a text that cannot be parsed as addresses or ports.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{text}` is not {what}: {reason}")]
pub struct InvalidAddress {
    /// The rejected text, shortened.
    pub text: String,
    /// The expected kind of value with its article: "a block of addresses".
    pub what: &'static str,
    /// Why the text was rejected, and what to write instead.
    pub reason: String,
}

fn bad_address(text: &str, what: &'static str, reason: impl Into<String>) -> InvalidAddress {
    let text = text.chars().take(60).flat_map(char::escape_debug).collect();
    InvalidAddress { text, what, reason: reason.into() }
}

/// A block of addresses in CIDR notation: `192.168.60.0/24`, `fd00:60::/64`. One address is a block of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr(IpNet);

/// Returns the address as a number.
#[must_use]
pub fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(u32::from(address)),
        IpAddr::V6(address) => u128::from(address),
    }
}

/// Converts a number to an address of the same family as another one.
fn of_family(like: IpAddr, number: u128) -> IpAddr {
    match like {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::from(u32::try_from(number).unwrap_or(u32::MAX))),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::from(number)),
    }
}

impl Cidr {
    /// Returns the first address of the block.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.0.addr()
    }

    /// Returns the number of leading bits that all addresses of the block have in common.
    #[must_use]
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// Returns the last address of the block.
    #[must_use]
    pub fn last(&self) -> IpAddr {
        self.0.broadcast()
    }

    /// Returns whether the block contains this address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix() == self.0.max_prefix_len() {
            true => f.pad(&self.address().to_string()),
            false => f.pad(&self.0.to_string()),
        }
    }
}

impl FromStr for Cidr {
    type Err = InvalidAddress;
    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let what = "a block of addresses";
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, p)| (a, Some(p)));
        let address: IpAddr = address.parse().map_err(|_| {
            bad_address(text, what, "write it as `192.168.60.0/24` or `fd00:60::/64`")
        })?;
        let single = IpNet::from(address);
        let Some(prefix) = prefix else { return Ok(Self(single)) };
        let digits = prefix.bytes().all(|byte| byte.is_ascii_digit());
        let block = prefix.parse().ok().and_then(|prefix| IpNet::new(address, prefix).ok());
        let block = block.filter(|_| digits).ok_or_else(|| {
            let width = single.prefix_len();
            bad_address(text, what, format!("a number up to {width} must follow the `/`"))
        })?;
        if block != block.trunc() {
            let advice = format!("write the first address of the block: `{}`", block.trunc());
            return Err(bad_address(text, what, advice));
        }
        Ok(Self(block))
    }
}
as_text!(Cidr, "A block of addresses, or one address.", "192.168.60.0/24");

/// Addresses from one to another, both included: `192.168.60.10-192.168.60.99`, a block, or one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Range {
    first: IpAddr,
    last: IpAddr,
}

impl Range {
    /// Returns the first address.
    #[must_use]
    pub fn first(&self) -> IpAddr {
        self.first
    }

    /// Returns the last address.
    #[must_use]
    pub fn last(&self) -> IpAddr {
        self.last
    }

    /// Returns whether the range contains this address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        address.is_ipv4() == self.first.is_ipv4() && self.first <= address && address <= self.last
    }

    /// Returns whether both ranges have an address in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.first.is_ipv4() == other.first.is_ipv4()
            && self.first <= other.last
            && other.first <= self.last
    }

    /// Returns the range as a block, or `None` if it is not exactly one block.
    #[must_use]
    pub fn as_block(&self) -> Option<Cidr> {
        <[Cidr; 1]>::try_from(self.blocks()).ok().map(|[block]| block)
    }

    /// Returns the range as the smallest possible number of blocks, in ascending order.
    #[must_use]
    pub fn blocks(&self) -> Vec<Cidr> {
        let blocks: IpSubnets = match (self.first, self.last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => Ipv4Subnets::new(first, last, 0).into(),
            (IpAddr::V6(first), IpAddr::V6(last)) => Ipv6Subnets::new(first, last, 0).into(),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return Vec::new(),
        };
        blocks.map(Cidr).collect()
    }

    /// Returns the lowest free address. `beyond` returns the last address of the occupied stretch around an address, or
    /// `None` if the address is free.
    pub fn lowest(&self, mut beyond: impl FnMut(IpAddr) -> Option<IpAddr>) -> Option<IpAddr> {
        let mut candidate = self.first;
        while self.contains(candidate) {
            match beyond(candidate) {
                None => return Some(candidate),
                Some(end) => {
                    let next = number(end.max(candidate)).checked_add(1)?;
                    if self.first.is_ipv4() && next > u128::from(u32::MAX) {
                        return None;
                    }
                    candidate = of_family(self.first, next);
                }
            }
        }
        None
    }
}

impl From<Cidr> for Range {
    fn from(block: Cidr) -> Self {
        Self { first: block.address(), last: block.last() }
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.as_block() {
            Some(block) => fmt::Display::fmt(&block, f),
            None => f.pad(&format!("{}-{}", self.first, self.last)),
        }
    }
}

impl FromStr for Range {
    type Err = InvalidAddress;
    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let Some((first, last)) = text.split_once('-') else {
            return Ok(text.parse::<Cidr>()?.into());
        };
        let what = "a range of addresses";
        let address = |part: &str| {
            part.parse::<IpAddr>()
                .map_err(|_| bad_address(text, what, "write it as `192.168.60.10-192.168.60.99`"))
        };
        let (first, last) = (address(first)?, address(last)?);
        if first.is_ipv4() != last.is_ipv4() {
            return Err(bad_address(text, what, "one end is IPv4 and the other is IPv6"));
        }
        if last < first {
            return Err(bad_address(text, what, "it ends before it begins"));
        }
        Ok(Self { first, last })
    }
}
as_text!(
    Range,
    "A block of addresses, a range from one to another, or one address.",
    "192.168.60.10-192.168.60.99"
);

/// Address pools of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct NetworkSpec {
    /// IPv4 addresses for grains: a block or a range of the network of the nodes that no other machine uses.
    /// Of a block, the first and the last address are not used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub v4: Option<Range>,
    /// IPv6 addresses for grains, as in `v4`. Of a block, only the first address is not used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub v6: Option<Range>,
    /// Addresses, blocks and ranges that no grain can have, because other machines use them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<Range>,
}

impl NetworkSpec {
    /// Returns the last address of the excluded stretch around an address, or `None` if a grain can have the address.
    #[must_use]
    pub fn end_of_excluded_range(&self, address: IpAddr) -> Option<IpAddr> {
        let pool = if address.is_ipv4() { self.v4 } else { self.v6 };
        // The first address of a block belongs to the network itself, the last one of an IPv4 block is for broadcasts.
        let edge = pool.filter(|pool| {
            let block = pool.as_block();
            let wide = block.is_some_and(|block| block.0.max_prefix_len() - block.prefix() > 1);
            wide && (pool.first() == address || pool.last() == address && address.is_ipv4())
        });
        let excluded = self.exclude.iter().filter(|range| range.contains(address));
        excluded.map(Range::last).chain(edge.map(|_| address)).max()
    }
}

/// The network of a grain, and the addresses that it requests there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct GrainNetwork {
    /// Name of the network. The grain gets one address from each pool and keeps it on every node.
    pub name: crate::id::Name,
    /// The requested IPv4 address. The default is the lowest free one.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "address4")]
    #[schema(value_type = Option<String>, example = "192.168.60.40")]
    pub address: Option<Ipv4Addr>,
    /// The requested IPv6 address. The default is the lowest free one.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "address6")]
    #[schema(value_type = Option<String>, example = "fd00:60::40")]
    pub address6: Option<Ipv6Addr>,
}

fn address<'de, D: Deserializer<'de>, A: FromStr>(
    deserializer: D,
    what: &'static str,
    example: &str,
) -> Result<Option<A>, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(None) };
    let reason = match text.split_once('/') {
        Some((bare, _)) if bare.parse::<A>().is_ok() => format!("write it without `/`: `{bare}`"),
        Some(_) | None => format!("write it as `{example}`"),
    };
    text.parse().map(Some).map_err(|_| de::Error::custom(bad_address(&text, what, reason)))
}

fn address4<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Ipv4Addr>, D::Error> {
    address(deserializer, "an IPv4 address", "192.168.60.40")
}

fn address6<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Ipv6Addr>, D::Error> {
    address(deserializer, "an IPv6 address", "fd00:60::40")
}

/// Protocol of a firewall rule.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// ICMP and ICMPv6, such as ping.
    Icmp,
    /// All protocols. With ports: TCP and UDP.
    Any,
}

impl Protocol {
    /// Returns the protocols to which a rule applies. With ports, these are only protocols that have ports.
    #[must_use]
    pub fn each(self, with_ports: bool) -> &'static [Self] {
        match (self, with_ports) {
            (Self::Tcp, _) => &[Self::Tcp],
            (Self::Udp, _) => &[Self::Udp],
            (Self::Icmp, _) => &[Self::Icmp],
            (Self::Any, true) => &[Self::Tcp, Self::Udp],
            (Self::Any, false) => &[Self::Any],
        }
    }
}

/// Ports from one to another, both included: `8000-8010`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ports {
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}-{}", self.first, self.last))
    }
}

impl FromStr for Ports {
    type Err = InvalidAddress;
    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let what = "a range of ports";
        let port = |part: &str| {
            let digits = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            part.parse::<u16>().ok().filter(|port| digits && *port > 0)
        };
        let ends = text.split_once('-').map(|(first, last)| (port(first), port(last)));
        match ends {
            Some((Some(first), Some(last))) if first <= last => Ok(Self { first, last }),
            Some((Some(_), Some(_))) => Err(bad_address(text, what, "it ends before it begins")),
            Some(_) | None => {
                Err(bad_address(text, what, "write it as `8000-8010`, with ports from 1 to 65535"))
            }
        }
    }
}
as_text!(Ports, "Ports from one to another, both included.", "8000-8010");

/// The remote side of a connection: `any`, `internet`, an address or a block of addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peers {
    /// All addresses.
    #[default]
    Any,
    /// All addresses except private ones, those of nodes and those of other grains.
    Internet,
    /// The addresses of this block.
    Block(Cidr),
}

impl fmt::Display for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.pad("any"),
            Self::Internet => f.pad("internet"),
            Self::Block(block) => fmt::Display::fmt(block, f),
        }
    }
}

impl FromStr for Peers {
    type Err = InvalidAddress;
    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        match text {
            "any" => Ok(Self::Any),
            "internet" => Ok(Self::Internet),
            block => block.parse().map(Self::Block).map_err(|refused: InvalidAddress| {
                let what = "`any`, `internet` or a block of addresses";
                InvalidAddress { what, ..refused }
            }),
        }
    }
}
as_text!(Peers, "`any`, `internet`, an address or a block of addresses.", "internet");

/// Connections that other machines and grains can open to a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Ingress {
    /// Port of the grain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: Option<u16>,
    /// Range of ports of the grain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ports: Option<Ports>,
    /// Protocol of the connections.
    #[serde(default = "Ingress::tcp")]
    pub protocol: Protocol,
    /// Addresses that can open these connections.
    #[serde(default)]
    pub from: Peers,
}

impl Ingress {
    fn tcp() -> Protocol {
        Protocol::Tcp
    }

    /// Returns the ports of the grain, both ends included. `None` means all ports, or a protocol without ports.
    #[must_use]
    pub fn range(&self) -> Option<(u16, u16)> {
        range(self.port, self.ports)
    }
}

/// Connections that a grain can open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Egress {
    /// Port of the remote side. The default is all ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: Option<u16>,
    /// Range of ports of the remote side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ports: Option<Ports>,
    /// Protocol of the connections.
    #[serde(default = "Egress::everything")]
    pub protocol: Protocol,
    /// Addresses that the grain can connect to.
    #[serde(default)]
    pub to: Peers,
}

impl Egress {
    fn everything() -> Protocol {
        Protocol::Any
    }

    /// Returns the default rules: a grain can reach the internet and the name servers of its node. It can reach neither
    /// nodes nor other machines in their network nor other grains.
    #[must_use]
    pub fn default_rules() -> Vec<Self> {
        let (protocol, to) = (Self::everything(), Peers::Internet);
        vec![Self { port: None, ports: None, protocol, to }]
    }

    /// Returns the ports of the remote side, both ends included. `None` means all ports, or a protocol without ports.
    #[must_use]
    pub fn range(&self) -> Option<(u16, u16)> {
        range(self.port, self.ports)
    }
}

fn range(port: Option<u16>, ports: Option<Ports>) -> Option<(u16, u16)> {
    port.map(|port| (port, port)).or(ports.map(|ports| (ports.first, ports.last)))
}
