//! Encodes and parses the ARP and neighbour discovery packets that a node sends on its LAN.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

/// Time to wait for an answer after each request for an address. The answer to an earlier request counts, too. The sum
/// covers two beacons of a Wi-Fi network, after which most access points send broadcasts to devices that save power.
pub(super) const ANSWER_TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_millis(30), Duration::from_millis(170)];
/// Multicast address of all machines on a link.
pub(super) const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// An ARP packet that asks for an address or announces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Arp {
    /// Whether this is a reply (2) or a request (1).
    pub(super) reply: bool,
    /// MAC and IP address of the sender.
    pub(super) sender: ([u8; 6], Ipv4Addr),
    /// MAC and IP address of the target.
    pub(super) target: ([u8; 6], Ipv4Addr),
}

const HEAD: [u8; 6] = [0, 1, 8, 0, 6, 4];
const TO_ALL: [u8; 6] = [0xff; 6];
const ARP_TYPE: [u8; 2] = [8, 6];

impl Arp {
    /// Encodes the announcement of an address: a request and a reply, because some devices accept only one of them.
    pub(super) fn announcements(address: Ipv4Addr, mac: [u8; 6]) -> [Vec<u8>; 2] {
        [false, true].map(|reply| {
            let target = if reply { mac } else { [0; 6] };
            Self { reply, sender: (mac, address), target: (target, address) }.broadcast()
        })
    }

    /// Encodes the requests that check whether an address is in use. `own` is the address of this node.
    pub(super) fn probes(address: Ipv4Addr, mac: [u8; 6], own: Option<Ipv4Addr>) -> Vec<Vec<u8>> {
        // The first request has no sender address, so that no machine learns a wrong one (RFC 5227). A node answers
        // this only for its own address. For those of its grains it answers only a request with a sender address, so
        // the second one has it.
        let senders = [Some(Ipv4Addr::UNSPECIFIED), own].into_iter().flatten();
        let request =
            |sender| Self { reply: false, sender: (mac, sender), target: ([0; 6], address) };
        senders.map(request).map(Self::broadcast).collect()
    }

    /// Encodes a broadcast frame.
    pub(super) fn broadcast(self) -> Vec<u8> {
        let operation = if self.reply { [0, 2] } else { [0, 1] };
        [
            &TO_ALL[..],
            &self.sender.0,
            &ARP_TYPE,
            &HEAD,
            &operation,
            &self.sender.0,
            &self.sender.1.octets(),
            &self.target.0,
            &self.target.1.octets(),
        ]
        .concat()
    }

    /// Parses a frame. Returns `None` if it is no ARP packet.
    pub(super) fn parse(frame: &[u8]) -> Option<Self> {
        let body = frame.get(14..42)?;
        if frame.get(12..14)? != ARP_TYPE || body.get(..6)? != HEAD {
            return None;
        }
        let reply = match body.get(6..8)? {
            [0, 1] => false,
            [0, 2] => true,
            _ => return None,
        };
        let mac = |at: usize| <[u8; 6]>::try_from(body.get(at..at + 6)?).ok();
        let address =
            |at: usize| Some(Ipv4Addr::from(<[u8; 4]>::try_from(body.get(at..at + 4)?).ok()?));
        Some(Self { reply, sender: (mac(8)?, address(14)?), target: (mac(18)?, address(24)?) })
    }

    /// Returns whether another machine than that with the MAC address `but_not` uses the address.
    pub(super) fn is_claimed_by_other(self, address: Ipv4Addr, but_not: [u8; 6]) -> bool {
        // A request for the same address without a sender means that another machine wants to use it, too (RFC 5227).
        let also_asks = !self.reply && self.sender.1.is_unspecified() && self.target.1 == address;
        self.sender.0 != but_not && (self.sender.1 == address || also_asks)
    }
}

/// Returns the solicited-node multicast address of an address.
pub(super) fn solicited_node_address(address: Ipv6Addr) -> Ipv6Addr {
    let low = address.to_bits() & 0xff_ffff;
    Ipv6Addr::from_bits(0xff02_0000_0000_0000_0000_0001_ff00_0000 | low)
}

/// Encodes the announcement of an address (RFC 4861, 4.4), without the checksum.
pub(super) fn neighbour_advertisement(address: Ipv6Addr, mac: [u8; 6]) -> Vec<u8> {
    const ROUTER_OVERRIDE: u8 = 0xa0;
    let head = [136, 0, 0, 0, ROUTER_OVERRIDE, 0, 0, 0];
    [&head[..], &address.octets(), &[2, 1], &mac].concat()
}

/// Encodes the request for an address (RFC 4861, 4.3), without the checksum.
pub(super) fn neighbour_solicitation(address: Ipv6Addr, mac: [u8; 6]) -> Vec<u8> {
    let head = [135, 0, 0, 0, 0, 0, 0, 0];
    [&head[..], &address.octets(), &[1, 1], &mac].concat()
}

/// Returns whether a message announces the address.
pub(super) fn is_advertisement_of(message: &[u8], address: Ipv6Addr) -> bool {
    message.first() == Some(&136) && message.get(8..24) == Some(&address.octets()[..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: [u8; 6] = [2, 0, 0, 0, 0, 1];
    const THEIRS: [u8; 6] = [2, 0, 0, 0, 0, 2];
    const WANTED: Ipv4Addr = Ipv4Addr::new(192, 168, 60, 40);

    fn arp(reply: bool, mac: [u8; 6], sender: Ipv4Addr) -> Arp {
        Arp { reply, sender: (mac, sender), target: ([0; 6], WANTED) }
    }

    #[test]
    fn frame_round_trips() {
        let frame = arp(true, THEIRS, WANTED).broadcast();
        assert_eq!(frame.len(), 42);
        assert_eq!(Arp::parse(&frame), Some(arp(true, THEIRS, WANTED)));
        for short in 0..frame.len() {
            assert_eq!(Arp::parse(&frame[..short]), None, "{short} bytes");
        }
        let mut other = frame;
        other[13] = 0;
        assert_eq!(Arp::parse(&other), None, "a frame of another protocol");
    }

    #[test]
    fn address_conflict_is_detected_only_for_other_hosts() {
        let none = Ipv4Addr::UNSPECIFIED;
        let other = Ipv4Addr::new(192, 168, 60, 41);
        assert!(
            arp(true, THEIRS, WANTED).is_claimed_by_other(WANTED, OURS),
            "a reply of another machine"
        );
        assert!(
            arp(false, THEIRS, none).is_claimed_by_other(WANTED, OURS),
            "a probe of another machine"
        );
        assert!(
            !arp(false, OURS, none).is_claimed_by_other(WANTED, OURS),
            "a probe of this machine"
        );
        assert!(
            !arp(false, THEIRS, other).is_claimed_by_other(WANTED, OURS),
            "an ordinary request for the address"
        );
    }

    #[test]
    fn neighbour_advertisement_matches_only_its_address() {
        let address: Ipv6Addr = "fd00::5".parse().unwrap();
        let message = neighbour_advertisement(address, OURS);
        assert_eq!(message.len(), 32);
        assert!(is_advertisement_of(&message, address));
        assert!(!is_advertisement_of(&message, "fd00::6".parse().unwrap()));
        assert!(!is_advertisement_of(&neighbour_solicitation(address, OURS), address));
    }
}
