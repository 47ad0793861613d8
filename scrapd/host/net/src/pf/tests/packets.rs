//! The path of a packet through the model: input filter, local delivery or route, output filter, neighbour.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU16, Ordering};

use super::filter::{Hook, Marks};
use super::model::{HOST, Kernel};
use crate::Prefix;

pub(super) const ICMP: u16 = 1;
pub(super) const TCP: u16 = 6;
pub(super) const UDP: u16 = 17;
pub(super) const ICMP6: u16 = 58;

/// A sender or a receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    Node,
    Jail(String),
    /// A machine behind an interface of the node.
    Behind(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    pub(super) protocol: u16,
    /// Source and destination port. For ICMP, both are the identifier.
    pub(super) ports: (u16, u16),
    pub(super) icmp_type: u16,
    pub(super) is_first: bool,
    /// Source of the frame. With `None`, a jail uses the address of its interface.
    pub(super) mac: Option<[u8; 6]>,
}

impl Packet {
    /// Returns the first packet of a new connection.
    pub(super) fn tcp(from: IpAddr, to: IpAddr, port: u16) -> Self {
        static NEXT_PORT: AtomicU16 = AtomicU16::new(10_000);
        let ports = (NEXT_PORT.fetch_add(1, Ordering::Relaxed), port);
        Self { from, to, protocol: TCP, ports, icmp_type: 0, is_first: true, mac: None }
    }

    pub(super) fn udp(from: IpAddr, to: IpAddr, port: u16) -> Self {
        Self { protocol: UDP, ..Self::tcp(from, to, port) }
    }

    pub(super) fn icmp(from: IpAddr, to: IpAddr, icmp_type: u16) -> Self {
        let packet = Self::tcp(from, to, 0);
        let protocol = if from.is_ipv4() { ICMP } else { ICMP6 };
        Self { protocol, icmp_type, ports: (packet.ports.0, packet.ports.0), ..packet }
    }

    pub(super) fn echo(from: IpAddr, to: IpAddr) -> Self {
        Self::icmp(from, to, if from.is_ipv4() { 8 } else { 128 })
    }

    pub(super) fn continued(self) -> Self {
        Self { is_first: false, ..self }
    }

    pub(super) fn reply(self) -> Self {
        let icmp_type = if self.protocol == ICMP6 { self.icmp_type + 1 } else { 0 };
        let (from, to, ports) = (self.to, self.from, (self.ports.1, self.ports.0));
        Self { from, to, ports, icmp_type, is_first: false, mac: None, ..self }
    }

    pub(super) fn key(self) -> (IpAddr, IpAddr, u16, (u16, u16)) {
        (self.from, self.to, self.protocol, self.ports)
    }
}

impl Kernel {
    /// Returns the machine that has an address.
    pub(super) fn owner(&self, address: IpAddr) -> End {
        let has_address = |link: &&super::model::Link| {
            link.addresses.contains_key(&address)
                && (link.vnet == HOST || self.jails.contains(&link.vnet))
        };
        match self.links.iter().find(has_address) {
            Some(link) if link.vnet == HOST => End::Node,
            Some(link) => End::Jail(link.vnet.clone()),
            None => End::Behind(self.lookup(HOST, 0, address).unwrap().interface.clone()),
        }
    }

    /// Returns where a packet arrives, or `None` if the node drops it.
    pub(super) fn send(&mut self, sender: &End, mut packet: Packet) -> Option<End> {
        let mut marks = Marks::default();
        let input = match sender {
            End::Node => return self.send_from_node(&packet, marks),
            End::Behind(interface) => interface.clone(),
            End::Jail(jail) => {
                let inner = self.links.iter().find(|link| link.vnet == *jail && link.up)?;
                packet.mac = packet.mac.or(Some(inner.mac));
                self.peer(inner)?.name.clone()
            }
        };
        let link = self.link(HOST, &input).ok()?;
        if !link.up || link.v6_disabled && packet.from.is_ipv6() {
            return None;
        }
        marks.fib = link.fib;
        let is_local = self.is_local(link.fib, packet.to);
        self.filter(&input, true, &packet, &mut marks)?;
        if is_local {
            // The sockets of the node are in table 0. One without a peer can reject the packets of other tables.
            let is_any_fib = self.sysctls.get("net.inet.udp.bind_all_fibs") != Some(&0);
            let needs_listener = packet.protocol == UDP && packet.is_first;
            return (is_any_fib || !needs_listener || marks.fib == 0).then_some(End::Node);
        }
        let family = if packet.to.is_ipv4() { "inet.ip" } else { "inet6.ip6" };
        (self.sysctls[&format!("net.{family}.forwarding")] == 1).then_some(())?;
        let output = self.next_hop(marks.fib, packet.to)?;
        // The route of a forwarded packet does not change if the output filter selects another table.
        self.filter(&output, false, &packet, &mut marks)?;
        if output == "lo0" && self.owner(packet.to) == End::Node {
            return self.filter(&output, true, &packet, &mut marks).map(|()| End::Node);
        }
        self.transmit(&output, &packet)
    }

    /// Returns whether the kernel delivers a packet without a route. `fib` is the table of the receiving interface.
    fn is_local(&self, fib: u32, to: IpAddr) -> bool {
        let is_any_fib = !self.has_addresses_per_fib || Prefix::of(to).is_link_local();
        let mut links = self.links.iter().filter(|link| link.vnet == HOST);
        to.is_multicast()
            || to == IpAddr::from([255; 4])
            || links.any(|link| link.addresses.contains_key(&to) && (is_any_fib || link.fib == fib))
    }

    fn send_from_node(&mut self, packet: &Packet, mut marks: Marks) -> Option<End> {
        let output = self.next_hop(0, packet.to)?;
        self.filter(&output, false, packet, &mut marks)?;
        // For a packet of the node, the kernel looks the route up again, and then skips the filter.
        self.transmit(&self.next_hop(marks.fib, packet.to)?, packet)
    }

    fn next_hop(&self, fib: u32, to: IpAddr) -> Option<String> {
        self.lookup(HOST, fib, to).filter(|route| !route.drops).map(|it| it.interface.clone())
    }

    fn filter(
        &mut self,
        name: &str,
        inbound: bool,
        packet: &Packet,
        marks: &mut Marks,
    ) -> Option<()> {
        let groups = self.link(HOST, name).ok()?.groups.clone();
        let at = Hook { interface: name, groups: &groups, inbound };
        self.pf.as_mut().is_none_or(|pf| pf.test(&at, packet, marks)).then_some(())
    }

    fn transmit(&self, output: &str, packet: &Packet) -> Option<End> {
        let link = self.link(HOST, output).ok().filter(|link| link.up)?;
        let neighbour = self.neighbours.get(&(output.to_owned(), packet.to));
        let Some(inner) = self.peer(link) else {
            // A frame for a published address has the MAC address of the node, so the switch drops it.
            return neighbour.is_none().then(|| End::Behind(output.to_owned()));
        };
        let is_resolved = match packet.to {
            // ARP needs an address on the host end, and a route in the table of the host end.
            IpAddr::V4(_) => {
                link.addresses.keys().any(IpAddr::is_ipv4)
                    && self.lookup(HOST, link.fib, packet.to).is_some()
            }
            IpAddr::V6(_) => !link.v6_disabled && neighbour.is_some_and(|it| it.0 == inner.mac),
        };
        let is_enabled = inner.up && !(inner.v6_disabled && packet.to.is_ipv6());
        let is_received = is_enabled && inner.addresses.contains_key(&packet.to);
        (is_resolved && is_received).then(|| End::Jail(inner.vnet.clone()))
    }
}
