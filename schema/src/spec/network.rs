//! Networks for grains: their address pools, and the addresses of a grain.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::{IpNet, IpSubnets, Ipv4Subnets, Ipv6Subnets};
use serde::{Deserialize, Deserializer, Serialize, de};

use super::is_default;
use crate::text::{InvalidText, as_text};

pub(super) fn bad_address(
    text: &str,
    what: &'static str,
    reason: impl Into<String>,
) -> InvalidText {
    InvalidText::new(text.chars().take(60).flat_map(char::escape_debug).collect(), what, reason)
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

    /// Returns the blocks that remain without the addresses of another one.
    #[must_use]
    pub fn without(self, other: Self) -> Vec<Self> {
        if other.0.contains(&self.0) {
            return Vec::new();
        }
        match self.0.subnets(self.prefix().saturating_add(1)) {
            Ok(halves) if self.0.contains(&other.0) => {
                halves.flat_map(|half| Self(half).without(other)).collect()
            }
            Ok(_) | Err(_) => vec![self],
        }
    }

    /// Returns the block with this prefix length around an address, unless the length is too large.
    #[must_use]
    pub fn around(address: IpAddr, prefix: u8) -> Option<Self> {
        IpNet::new(address, prefix).ok().map(|block| Self(block.trunc()))
    }
}

impl From<IpAddr> for Cidr {
    fn from(address: IpAddr) -> Self {
        Self(address.into())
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
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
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
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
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
    /// The default for `keepMac` of its containers on Linux.
    #[serde(skip_serializing_if = "is_default")]
    pub keep_mac: bool,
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
    /// Whether the network sees the grain's own MAC address, instead of that of its node. Many routers need this to
    /// forward a port after a move. The default is the setting of the network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_mac: Option<bool>,
    /// The protocols with which the grain and the devices in this network find each other, over IPv4.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub discovery: BTreeSet<Discovery>,
}

impl GrainNetwork {
    /// Requests the lowest free addresses of a network.
    #[must_use]
    pub fn named(name: crate::id::Name) -> Self {
        Self { name, address: None, address6: None, keep_mac: None, discovery: BTreeSet::new() }
    }
}

/// A protocol that uses multicasts or broadcasts.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Discovery {
    /// Multicast DNS, also called Bonjour or Zeroconf.
    Mdns,
    /// SSDP, which UPnP and DLNA use.
    Ssdp,
    /// DHCP, with the grain as a server or an observer.
    Dhcp,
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
