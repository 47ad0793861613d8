//! An IP network: its address and the length of its prefix. Contains only arithmetic, no I/O.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// An IP network, such as `192.168.60.0/24`. All bits of the address after the prefix are zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix(IpNet);

impl Prefix {
    /// Returns the network that contains an address, or `None` if the prefix is longer than the address.
    #[must_use]
    pub fn new(address: IpAddr, length: u8) -> Option<Self> {
        IpNet::new(address, length).ok().map(|net| Self(net.trunc()))
    }

    /// Parses `ADDRESS/LENGTH`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (address, length) = text.split_once('/')?;
        Self::new(address.parse().ok()?, length.parse().ok()?)
    }

    /// Returns the network that contains only this address.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        Self(address.into())
    }

    /// Returns the network that contains all IPv4 addresses, or all IPv6 addresses.
    #[must_use]
    pub fn all(v4: bool) -> Self {
        let address = if v4 { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        Self(IpNet::new_assert(address, 0))
    }

    /// Returns the length of the prefix.
    #[must_use]
    pub fn length(self) -> u8 {
        self.0.prefix_len()
    }

    /// Returns the first address of the network.
    #[must_use]
    pub fn first(self) -> IpAddr {
        self.0.addr()
    }

    /// Returns the last address of the network.
    #[must_use]
    pub fn last(self) -> IpAddr {
        self.0.broadcast()
    }

    /// Returns whether this is an IPv4 network.
    #[must_use]
    pub fn is_v4(self) -> bool {
        self.first().is_ipv4()
    }

    /// Returns whether this is a link-local or loopback network.
    #[must_use]
    pub fn is_link_local(self) -> bool {
        match self.first() {
            IpAddr::V4(v4) => v4.is_link_local() || v4.is_loopback(),
            IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.is_loopback(),
        }
    }

    /// Returns whether an address is in the network.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }

    /// Returns whether the other network is part of this one.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.0.contains(&other.0)
    }

    /// Returns whether the networks have an address in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.covers(other) || other.covers(self)
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(address: &str, length: u8) -> Prefix {
        Prefix::new(address.parse().unwrap(), length).unwrap()
    }

    #[test]
    fn prefix_clears_the_host_bits() {
        assert_eq!(prefix("192.168.60.40", 24).to_string(), "192.168.60.0/24");
        assert_eq!(prefix("192.168.60.40", 0).to_string(), "0.0.0.0/0");
        assert_eq!(prefix("fd00:1::5", 64).to_string(), "fd00:1::/64");
        assert_eq!(prefix("fd00:1::5", 0).to_string(), "::/0");
        assert_eq!(Prefix::new("10.0.0.0".parse().unwrap(), 33), None);
        assert_eq!(Prefix::of("10.0.0.1".parse().unwrap()).to_string(), "10.0.0.1/32");
    }

    #[test]
    fn network_contains_only_its_own_addresses() {
        let lan = prefix("192.168.60.0", 24);
        assert!(lan.contains("192.168.60.255".parse().unwrap()));
        assert!(!lan.contains("192.168.61.0".parse().unwrap()));
        assert!(!lan.contains("::ffff:192.168.60.1".parse().unwrap()));
        assert!(lan.overlaps(prefix("192.168.0.0", 16)) && prefix("0.0.0.0", 0).overlaps(lan));
        assert!(!lan.overlaps(prefix("192.168.61.0", 24)) && !lan.overlaps(prefix("::", 0)));
    }
}
