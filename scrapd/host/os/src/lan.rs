//! Finds IPv4 addresses of the local network for which no machine answers.
//!
//! **Invariant:** only addresses in the network of an interface are probed, at most 254.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use scrap_schema::spec::{Cidr, Range};

/// Number of addresses in a proposal for a network with 256 or more.
const WANTED: u32 = 30;
/// The kernel repeats a request of ARP after a second, and a device on Wi-Fi can miss the first one.
const ANSWERS_WITHIN: Duration = Duration::from_millis(2200);
const DISCARD_PORT: u16 = 9;

/// The address of this machine in a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lan {
    /// The address of this machine.
    pub address: Ipv4Addr,
    /// The network.
    pub network: Cidr,
}

impl Lan {
    /// Returns the first IPv4 network of an interface.
    #[must_use]
    pub fn of(interface: &str) -> Option<Self> {
        let all = nix::ifaddrs::getifaddrs().ok()?;
        all.filter(|found| found.interface_name == interface).find_map(|found| {
            let address = Some(found.address?.as_sockaddr_in()?.ip());
            let address = address.filter(|address| !address.is_link_local())?;
            let prefix = found.netmask?.as_sockaddr_in()?.ip().to_bits().count_ones();
            let network = Cidr::around(address.into(), u8::try_from(prefix).ok()?)?;
            Some(Self { address, network })
        })
    }

    /// Returns the addresses near that of this machine for which it or another machine answers.
    ///
    /// # Errors
    /// If the kernel has no table of neighbours in `/proc`.
    pub async fn answering(self) -> io::Result<BTreeSet<Ipv4Addr>> {
        let socket = UdpSocket::bind((self.address, 0))?;
        socket.set_nonblocking(true)?;
        let (first, size) = self.block();
        for address in (1..size.saturating_sub(1)).map(|at| Ipv4Addr::from_bits(first + at)) {
            // The datagram only makes the kernel ask for the address. A firewall of its receiver does not matter.
            drop(socket.send_to(&[], (address, DISCARD_PORT)));
        }
        tokio::time::sleep(ANSWERS_WITHIN).await;
        let mut found = resolved(&std::fs::read_to_string("/proc/net/arp")?);
        found.insert(self.address);
        Ok(found)
    }

    /// Returns the first address and the size of the network, or of the 256 addresses around that of this machine.
    fn block(self) -> (u32, u32) {
        let size = 1 << (32 - u32::from(self.network.prefix().max(24)));
        (self.address.to_bits() & !(size - 1), size)
    }

    /// Returns the highest range without any of these addresses. DHCP servers tend to assign the lower ones, and
    /// routers to have the last ones.
    #[must_use]
    pub fn free_range(self, used: &BTreeSet<Ipv4Addr>) -> Option<Range> {
        let (first, size) = self.block();
        let length = Some(WANTED.min(size / 4)).filter(|length| *length > 1)?;
        let highest = size - 1 - (size / 40).max(1);
        (length..=highest).rev().find_map(|last| {
            let [from, to] = [last + 1 - length, last].map(|at| Ipv4Addr::from_bits(first + at));
            used.range(from..=to).next().is_none().then(|| format!("{from}-{to}").parse().ok())?
        })
    }

    /// Returns why grains cannot have these addresses, as a predicate.
    #[must_use]
    pub fn obstacle(self, range: &Range) -> Option<String> {
        if !(self.network.contains(range.first()) && self.network.contains(range.last())) {
            return Some(format!("is not within {}, the network of this machine", self.network));
        }
        let own = range.contains(IpAddr::V4(self.address));
        own.then(|| format!("contains {}, the address of this machine", self.address))
    }
}

/// Returns the addresses in `/proc/net/arp` whose machine has answered.
fn resolved(table: &str) -> BTreeSet<Ipv4Addr> {
    let answered = |line: &str| {
        let mut fields = line.split_whitespace();
        let address = fields.next()?.parse().ok()?;
        (fields.nth(1)? != "0x0").then_some(address)
    };
    table.lines().filter_map(answered).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lan(address: &str, prefix: u8) -> Lan {
        let address: Ipv4Addr = address.parse().unwrap();
        Lan { address, network: Cidr::around(address.into(), prefix).unwrap() }
    }

    #[test]
    fn proposal_avoids_machines_that_answer() {
        let table = "IP address HW type Flags HW address Mask Device\n\
                     10.1.2.230 0x1 0x2 52:54:00:00:00:01 * eth0\n\
                     10.1.2.225 0x1 0x0 00:00:00:00:00:00 * eth0\n";
        for (prefix, table, expected) in [
            (24, "", Some("10.1.2.220-10.1.2.249")),
            (8, table, Some("10.1.2.200-10.1.2.229")),
            (28, "", Some("10.1.2.11-10.1.2.14")),
            (30, "", None),
            (32, "", None),
        ] {
            let range = lan("10.1.2.1", prefix).free_range(&resolved(table));
            assert_eq!(range.map(|it| it.to_string()).as_deref(), expected, "/{prefix}");
        }
    }

    #[test]
    fn range_is_in_the_network_and_omits_this_machine() {
        let obstacle = |range: &str| lan("10.1.2.7", 24).obstacle(&range.parse().unwrap());
        assert_eq!(obstacle("10.1.2.64/26"), None);
        assert!(obstacle("10.1.2.1-10.1.2.9").unwrap().starts_with("contains 10.1.2.7"));
        for range in ["10.1.2.250-10.1.3.9", "fd00::/64"] {
            assert!(obstacle(range).unwrap().starts_with("is not within 10.1.2.0/24"));
        }
    }
}
