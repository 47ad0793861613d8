//! Generates the table `netdev` for grains with [`LinkOptions`]. It depends only on its input.
//!
//! For a grain that keeps its MAC address, the table exchanges this address with that of the node in all frames of the
//! grain, in ARP and in neighbour discovery. So routing and firewall work as for any other grain.
//!
//! For discovery, it copies the multicasts of the selected protocols between the grain and the network. For a few
//! seconds after a query, UDP datagrams to the port of its sender pass, too: these are the answers.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use scrap_schema::id::GrainId;
use scrap_schema::spec::Discovery;

use crate::lxc::mac_text;
use crate::{LinkOptions, Prefix};

/// SSDP lets devices delay their answer by up to five seconds.
const ANSWERS: &str = "size 4096; flags dynamic,timeout; timeout 10s;";
const DHCP_REQUEST: &str = "udp sport 68 udp dport 67";

/// A network with the grains that have options in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lan {
    /// The interface of the node.
    pub(crate) interface: String,
    /// Its index in the kernel.
    pub(crate) index: usize,
    pub(crate) mac: [u8; 6],
    /// Its IPv4 networks.
    pub(crate) networks: BTreeSet<Prefix>,
    pub(crate) members: Vec<Member>,
}

/// A grain in a [`Lan`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) grain: GrainId,
    /// The name of its interface on the node.
    pub(crate) interface: String,
    /// The index of this interface, if it exists.
    pub(crate) index: Option<usize>,
    pub(crate) mac: [u8; 6],
    /// Its addresses in this network.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) options: LinkOptions,
}

/// Returns the destination of the queries of a protocol, and their port if they are multicasts.
pub(crate) fn destination(protocol: Discovery) -> (Ipv4Addr, Option<u16>) {
    match protocol {
        Discovery::Mdns => (Ipv4Addr::new(224, 0, 0, 251), Some(5353)),
        Discovery::Ssdp => (Ipv4Addr::new(239, 255, 255, 250), Some(1900)),
        Discovery::Dhcp => (Ipv4Addr::BROADCAST, None),
    }
}

impl Member {
    /// Returns the address with which the grain takes part in discovery, if it does so now.
    pub(crate) fn discovery_address(&self) -> Option<IpAddr> {
        let address = self.addresses.iter().copied().find(IpAddr::is_ipv4);
        address.filter(|_| self.index.is_some() && !self.options.discovery.is_empty())
    }

    /// Returns the expressions that match the multicasts of its protocols.
    fn multicasts(&self) -> impl Iterator<Item = String> {
        let all = self.options.discovery.iter().map(|protocol| destination(*protocol));
        all.filter_map(|(group, port)| Some(format!("ip daddr {group} udp dport {}", port?)))
    }
}

/// Returns the input for `nft -f -` that replaces the table. `nodes` are the addresses that no grain may reach.
pub(crate) fn transaction(table: &str, lans: &[Lan], nodes: &[String]) -> String {
    let removal = format!("table netdev {table}\ndelete table netdev {table}\n");
    let chains: String = lans.iter().map(|lan| lan.chains(nodes)).collect();
    if lans.is_empty() {
        removal
    } else {
        format!("{removal}table netdev {table} {{\n{chains}}}\n")
    }
}

fn chain(name: &str, rules: impl IntoIterator<Item = String>) -> String {
    let rules: Vec<String> = rules.into_iter().collect();
    format!("\tchain {name} {{\n\t\t{}\n\t}}\n", rules.join("\n\t\t"))
}

/// Returns the head of a base chain. The kernel stores the index of an interface, so the text must change with it.
fn hook(direction: &str, interface: &str, index: usize) -> String {
    format!("type filter hook {direction} device \"{interface}\" priority filter; # {index}")
}

fn number(mac: [u8; 6]) -> u64 {
    mac.into_iter().fold(0, |number, byte| number << 8 | u64::from(byte))
}

/// Returns the statement that sets the source of a frame. `ether saddr set` skips frames that the node has created.
fn set_source(mac: [u8; 6]) -> String {
    format!("@ll,48,48 set {:#x}", number(mac))
}

/// Returns the statements that replace the MAC address in a neighbour advertisement. nft does not update the checksum
/// for this field. So the type first takes up the difference, and is then restored with an update.
fn replace_advertised(old: [u8; 6], new: [u8; 6]) -> String {
    // The checksum is a sum modulo 0xffff, and so a number has the same rest as the sum of its words.
    let kind = (0x8800 + number(old) % 0xffff + 0xffff - number(new) % 0xffff) % 0xffff;
    let (old, new) = (number(old), number(new));
    format!(
        "@th,208,48 {old:#x} @th,208,48 set {new:#x} @th,0,16 set {kind:#x} icmpv6 type set 136 icmpv6 code set 0"
    )
}

impl Lan {
    fn chains(&self, nodes: &[String]) -> String {
        let mut text = String::new();
        let mut incoming = vec![hook("ingress", &self.interface, self.index)];
        let mut outgoing = Vec::new();
        for member in self.members.iter().filter(|member| member.options.keeps_mac) {
            let (own, node) = (mac_text(member.mac), mac_text(self.mac));
            incoming
                .push(format!("ether daddr {own} ether daddr set {node} meta pkttype set host"));
            outgoing.extend(member.addresses.iter().flat_map(|it| self.outgoing(member, *it)));
        }
        for (member, address) in self.discovering() {
            text += &self.delivery(member, address);
            // Frames of other VLANs have another type.
            incoming.push(format!("ether type ip jump to_{}", member.interface));
        }
        for (member, address) in self.discovering() {
            text += &self.departure(member, address, nodes);
        }
        text += &chain(&format!("in_{}", self.index), incoming);
        if !outgoing.is_empty() {
            outgoing.insert(0, hook("egress", &self.interface, self.index));
            text += &chain(&format!("out_{}", self.index), outgoing);
        }
        text
    }

    /// Returns the rules that give the frames of an address the MAC address of its grain.
    fn outgoing(&self, member: &Member, address: IpAddr) -> [String; 2] {
        let source = set_source(member.mac);
        match address {
            IpAddr::V4(_) => [
                format!("ip saddr {address} {source}"),
                format!(
                    "arp saddr ip {address} arp saddr ether set {} {source}",
                    mac_text(member.mac)
                ),
            ],
            IpAddr::V6(v6) => [
                format!("ip6 saddr {address} {source}"),
                format!(
                    "icmpv6 type nd-neighbor-advert @th,64,128 {:#x} {source} {}",
                    v6.to_bits(),
                    replace_advertised(self.mac, member.mac)
                ),
            ],
        }
    }

    fn discovering(&self) -> impl Iterator<Item = (&Member, IpAddr)> {
        let members = self.members.iter().filter(|_| !self.networks.is_empty());
        members.filter_map(|member| Some((member, member.discovery_address()?)))
    }

    fn network_list(&self) -> String {
        self.networks.iter().map(Prefix::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Returns the chain that hands frames of the network or of another grain to a grain, with its sets.
    fn delivery(&self, member: &Member, address: IpAddr) -> String {
        let (name, local) = (&member.interface, format!("ip saddr {{ {} }}", self.network_list()));
        let pass = format!("ether daddr set {} fwd to \"{name}\"", mac_text(member.mac));
        let copy = format!("update @clients_{name} {{ ip saddr . udp sport }} dup to \"{name}\"");
        let mut rules: Vec<_> =
            member.multicasts().map(|it| format!("{local} {it} {copy}")).collect();
        rules.push(format!("{local} ip daddr {address} udp dport @ports_{name} {pass}"));
        if member.options.discovery.contains(&Discovery::Dhcp) {
            rules.push(format!("ip daddr 255.255.255.255 {DHCP_REQUEST} dup to \"{name}\""));
            rules.push(format!("{local} ip daddr {address} {DHCP_REQUEST} {pass}"));
        }
        let mut text = String::new();
        for (set, kind) in [("clients", "ipv4_addr . inet_service"), ("ports", "inet_service")] {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "\tset {set}_{name} {{ type {kind}; {ANSWERS} }}");
        }
        text + &chain(&format!("to_{name}"), rules)
    }

    /// Returns the chains for the queries and answers of a grain. All other frames continue to the firewall.
    fn departure(&self, member: &Member, address: IpAddr, nodes: &[String]) -> String {
        let (name, uplink) = (&member.interface, &self.interface);
        let others = self.discovering().filter(|(other, _)| other.grain != member.grain);
        let others: Vec<String> = others.map(|it| format!("jump to_{}", it.0.interface)).collect();
        let last = |rule: String| others.iter().cloned().chain([rule]);
        let send = last(format!("{} fwd to \"{uplink}\"", set_source(self.mac)));
        let route = last(format!("fwd ip to ip daddr device \"{uplink}\""));
        let mut rules = vec![
            hook("ingress", name, member.index.unwrap_or_default()),
            "meta protocol != ip accept".to_owned(),
            "ip hdrlength != 5 accept".to_owned(),
            format!("ip saddr != {address} accept"),
        ];
        let query = format!("update @ports_{name} {{ udp sport }} goto send_{name}");
        rules.extend(member.multicasts().map(|it| format!("{it} {query}")));
        rules.extend(nodes.iter().map(|node| format!("ip daddr {node} accept")));
        rules.push(format!("ip daddr . udp dport @clients_{name} goto route_{name}"));
        if member.options.discovery.contains(&Discovery::Dhcp) {
            let local = self.network_list();
            let offer =
                format!("udp sport 67 udp dport 68 ip daddr {{ {local}, 255.255.255.255 }}");
            // A client without an address cannot answer ARP, so the server sends to its MAC address.
            rules.push(format!("{offer} meta pkttype host goto route_{name}"));
            rules.push(format!("{offer} goto send_{name}"));
        }
        let (send, route) =
            (chain(&format!("send_{name}"), send), chain(&format!("route_{name}"), route));
        send + &route + &chain(&format!("from_{name}"), rules)
    }
}
