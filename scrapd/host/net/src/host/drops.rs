//! Counts the packets that the `egress` of grains drops. The nftables table has the counters and the latest
//! destinations. This module parses them from its listing, and keeps them when the table is replaced.

use std::collections::BTreeMap;

use scrap_schema::egress::{DroppedDestination, EgressDrops};

use crate::rules::{DESTINATION_SETS, REFUSING_CHAIN};

/// Number of destinations that are kept for each grain.
const DESTINATIONS: usize = 5;

/// The dropped packets of each grain, by its interface.
#[derive(Debug, Default)]
pub(super) struct DropCounters {
    /// The totals, and the last value of the counter in the kernel.
    grains: BTreeMap<String, (EgressDrops, u64)>,
}

impl DropCounters {
    /// Adds what a listing of `nft -n` contains. Returns the listing without these parts, which change with the
    /// traffic.
    pub(super) fn record(&mut self, listing: &str) -> String {
        let (mut constant, mut block) = (String::new(), "");
        let mut destinations = Vec::new();
        for line in listing.lines() {
            let text = line.trim();
            if let Some(header) = text.strip_suffix(" {") {
                block = header.rsplit(' ').next().unwrap_or_default();
            }
            let counter =
                text.strip_prefix("counter packets ").zip(block.strip_prefix(REFUSING_CHAIN));
            if let Some((values, interface)) = counter {
                let packets = values.split(' ').next().and_then(|packets| packets.parse().ok());
                self.count(interface, packets.unwrap_or(0));
            } else if block.starts_with(DESTINATION_SETS) && text.contains('"') {
                destinations.extend(text.split(',').filter_map(parse_element));
            } else {
                // Later versions of `nft` append the number of elements to the size of a set as a comment.
                constant.extend([text.split('#').next().unwrap_or_default().trim_end(), "\n"]);
            }
        }
        // The element that expires last is the newest one.
        destinations.sort_by_key(|(_, _, seconds_left)| *seconds_left);
        for (interface, destination, _) in destinations {
            let Some((drops, _)) = self.grains.get_mut(interface) else { continue };
            drops.destinations.retain(|known| *known != destination);
            drops.destinations.insert(0, destination);
            drops.destinations.truncate(DESTINATIONS);
        }
        constant
    }

    fn count(&mut self, interface: &str, packets: u64) {
        let (drops, last) = self.grains.entry(interface.to_owned()).or_default();
        // A smaller value means that another program has reset the counter.
        drops.packets += packets.checked_sub(*last).unwrap_or(packets);
        *last = packets;
    }

    /// Notes that the table was replaced, so that its counters begin at zero. Forgets the grains that have left.
    pub(super) fn restart(&mut self, is_present: impl Fn(&str) -> bool) {
        self.grains.retain(|interface, _| is_present(interface));
        self.grains.values_mut().for_each(|(_, last)| *last = 0);
    }

    /// Returns the dropped packets of the grain with this interface.
    pub(super) fn of(&self, interface: &str) -> Option<EgressDrops> {
        self.grains.get(interface).map(|(drops, _)| drops.clone())
    }
}

/// Parses an element such as `"scr000000000001" . 192.0.2.1 . 6 . 443 expires 29s`.
fn parse_element(text: &str) -> Option<(&str, DroppedDestination, u32)> {
    let (interface, rest) = text.split_once('"')?.1.split_once('"')?;
    let words: Vec<&str> = rest.split_whitespace().collect();
    let [".", address, ".", protocol, ".", port, rest @ ..] = words.as_slice() else { return None };
    let expires = rest.iter().skip_while(|word| **word != "expires").nth(1);
    let seconds_left = expires.and_then(|time| time.split('s').next()?.parse().ok());
    let protocol = match *protocol {
        "6" => "tcp",
        "17" => "udp",
        "1" | "58" => "icmp",
        number => number,
    };
    let destination = DroppedDestination {
        address: address.parse().ok()?,
        protocol: protocol.to_owned(),
        port: port.parse().ok().filter(|port| *port != 0),
    };
    Some((interface, destination, seconds_left.unwrap_or(0)))
}
