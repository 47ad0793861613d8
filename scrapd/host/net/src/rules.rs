//! Generates the text of the nftables tables. It depends only on its input, and its order is stable.
//!
//! The table checks a packet of a grain before it is routed: its MAC and IP address must be those of the grain, and it
//! must belong to an allowed connection or match a rule. Only then it gets [`MARK`], without which an XFRM policy
//! blocks it. Packets in the direction in which a connection was opened are checked against the rules every time. So
//! the removal of a rule also ends the connections that it allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Write as _};
use std::net::IpAddr;

use scrap_schema::id::GrainId;

use super::frames::solicited_node_address;
use super::lxc::mac_text;
pub use super::policy::{HostNetwork, SecondLan};
use super::{
    AllowRule, Attachment, FirewallPeers, FirewallProtocol, GATEWAY4, GATEWAY6, INTERFACE_PREFIX,
    Prefix, interface,
};

/// Bit in the mark of a packet that allows it to pass.
pub const MARK: u32 = 0x0200_0000;

/// Beginning of the name of the chain that counts the dropped packets of a grain. The name of its interface follows.
pub const REFUSING_CHAIN: &str = "refuse_";
/// Beginning of the names of the sets with the latest destinations of these packets.
pub const DESTINATION_SETS: &str = "refused";

/// Returns the networks of one family, each with the interfaces of its grains.
fn with_grains<'a>(
    lans: impl Iterator<Item = &'a SecondLan>,
    v4: bool,
) -> impl Iterator<Item = (&'a Prefix, String)> {
    lans.flat_map(move |lan| {
        let networks = lan.networks.iter().filter(move |network| network.is_v4() == v4);
        networks.map(move |network| (network, quoted_set(lan.grains.iter())))
    })
}

/// Formats names as an anonymous set: `{ "a", "b" }`.
pub(crate) fn quoted_set(names: impl Iterator<Item = impl Display>) -> String {
    let names: Vec<String> = names.map(|name| format!("\"{name}\"")).collect();
    format!("{{ {} }}", names.join(", "))
}

/// Returns the input for `nft -f -`: one transaction that replaces both tables.
#[must_use]
pub fn transaction(
    table: &str,
    network: &HostNetwork,
    attachments: &BTreeMap<GrainId, Attachment>,
) -> String {
    let mut text = String::new();
    for family in ["inet", "arp"] {
        // A table must exist to be deleted.
        push_line(&mut text, 0, format_args!("table {family} {table}"));
        push_line(&mut text, 0, format_args!("delete table {family} {table}"));
    }
    push_line(&mut text, 0, format_args!("table inet {table} {{"));
    push_inet_sets(&mut text, network, attachments);
    text.push_str(
        &INET_CHAINS.replace(
            "$node_api",
            &attachments.values().filter_map(node_api_rule).collect::<String>(),
        ),
    );
    for attachment in attachments.values() {
        push_grain_chains(&mut text, attachment);
    }
    push_line(&mut text, 0, format_args!("}}\ntable arp {table} {{"));
    let sources = attachments.values().flat_map(sources4);
    push_set(&mut text, "set own", "ifname . ether_addr . ipv4_addr", "", sources);
    let grains = attachments.values().flat_map(Attachment::addresses4);
    push_set(&mut text, "set grains", "ipv4_addr", "", grains.map(|address| address.to_string()));
    text.push_str(ARP_CHAINS);
    push_line(&mut text, 0, format_args!("}}"));
    replace_names(&text, network)
}

/// Replaces the placeholders in the fixed parts of the text.
fn replace_names(text: &str, network: &HostNetwork) -> String {
    let uplinks = match network.second.is_empty() {
        true => format!("\"{}\"", network.uplink),
        false => quoted_set(network.uplinks()),
    };
    let grains = |key: &str| match &network.similar_interfaces {
        names if names.is_empty() => format!("{key} \"{INTERFACE_PREFIX}*\""),
        names => format!("{key} \"{INTERFACE_PREFIX}*\" {key} != {}", quoted_set(names.iter())),
    };
    text.replace("$second_lans", &second_lan_rules(network))
        .replace("$second_neighbours", &second_neighbour_rules(network))
        .replace("iifname $grains", &grains("iifname"))
        .replace("oifname $grains", &grains("oifname"))
        .replace("$uplink", &uplinks)
        .replace("$gateway4", &GATEWAY4.to_string())
        .replace("$gateway6_as_number", &format!("{:#x}", GATEWAY6.to_bits()))
        .replace("$gateway6", &GATEWAY6.to_string())
        .replace("$solicited_gateway6", &solicited_node_address(GATEWAY6).to_string())
        .replace("$mark", &format!("{MARK:#x}"))
}

fn node_api_rule(grain: &Attachment) -> Option<String> {
    let (name, api) = (interface(grain).host, grain.exceptions.node_api?);
    let (family, address, port) = (if api.is_ipv4() { "ip" } else { "ip6" }, api.ip(), api.port());
    Some(format!("\n\t\tiifname \"{name}\" {family} daddr {address} tcp dport {port} goto pass"))
}

/// Returns the rules that let only the grains of a second network reach it.
fn second_lan_rules(network: &HostNetwork) -> String {
    let rules = |v4: bool| {
        let family = if v4 { "ip" } else { "ip6" };
        with_grains(network.second.values(), v4).map(move |(lan, grains)| {
            format!("\n\t\tiifname != {grains} {family} daddr {lan} goto refuse")
        })
    };
    rules(true).chain(rules(false)).collect()
}

/// Returns the rules that let grains ask for the addresses of machines in a network that they take for their link.
/// The node answers for these machines.
fn second_neighbour_rules(network: &HostNetwork) -> String {
    let rules = with_grains(network.direct(), true).map(|(lan, grains)| {
        format!("\n\t\tiifname {grains} arp operation request arp daddr ip {lan} accept")
    });
    rules.collect()
}

/// Chains of the table `inet`.
///
/// `who` drops packets with a wrong source before any other processing. `decide` runs after other tables have changed
/// destinations, so that it checks the actual one. Packets with IPv4 options or an IPv6 routing header are dropped,
/// because they could take another route than that to their destination. The ICMPv6 types that are dropped are valid
/// only on a single link. `refuse` counts what `egress` does not allow. It omits multicasts and the late packets of
/// closed connections, which every system sends. `fib` lists the forbidden types, because the type of an IPv6
/// destination is not `unicast` if a VPN has a `throw` route for it.
const INET_CHAINS: &str = r"
	chain who {
		type filter hook prerouting priority raw; policy accept;
		iifname $grains jump sender
	}
	chain sender {
		iifname . ether saddr . ip saddr @own4 return
		iifname . ether saddr . ip6 saddr @own6 return
		drop
	}
	chain decide {
		type filter hook prerouting priority dstnat + 10; policy accept;
		iifname $grains goto from_grain
		ip saddr @grains4 drop
		ip6 saddr @grains6 drop
		ip daddr @grains4 goto to_grain
		ip6 daddr @grains6 goto to_grain
	}
	chain from_grain {
		ip hdrlength != 5 drop
		exthdr rt exists drop
		icmpv6 type nd-neighbor-solicit ip6 hoplimit 255 ip6 daddr { $gateway6, $solicited_gateway6 } @th,64,128 $gateway6_as_number meta pkttype set host goto pass
		icmpv6 type nd-neighbor-advert ip6 hoplimit 255 ip6 daddr fe80::/10 iifname vmap @advertising
		icmpv6 type 130-153 drop
		icmp type { redirect, router-advertisement, router-solicitation } drop
		ct direction reply ct state established goto pass
		ct state related meta l4proto { 1, 58 } iifname . ct original ip saddr @address4 goto pass
		ct state related meta l4proto { 1, 58 } iifname . ct original ip daddr @address4 goto pass
		ct state related meta l4proto { 1, 58 } iifname . ct original ip6 saddr @address6 goto pass
		ct state related meta l4proto { 1, 58 } iifname . ct original ip6 daddr @address6 goto pass$node_api
		fib daddr type { local, broadcast, anycast, multicast } goto refuse
		ip daddr @never4 goto refuse
		ip6 daddr @never6 goto refuse$second_lans
		iifname vmap @leaving
		goto refuse
	}
	chain refuse {
		ct state invalid drop
		ip daddr 224.0.0.0/3 drop
		ip6 daddr ff00::/8 drop
		iifname vmap @refusing
		drop
	}
	chain record {
		meta l4proto { 6, 17 } update @refused4 { iifname . ip daddr . meta l4proto . th dport } drop
		meta l4proto { 6, 17 } update @refused6 { iifname . ip6 daddr . meta l4proto . th dport } drop
		update @refused4 { iifname . ip daddr . meta l4proto . th dport & 0 } drop
		update @refused6 { iifname . ip6 daddr . meta l4proto . th dport & 0 } drop
		drop
	}
	chain leave {
		ip daddr @grains4 goto enter
		ip6 daddr @grains6 goto enter
		goto pass
	}
	chain to_grain {
		ct direction reply ct state established goto pass
		ct state related meta l4proto { 1, 58 } goto pass
		iifname $uplink icmpv6 type nd-neighbor-solicit ip6 hoplimit 255 goto pass
		goto enter
	}
	chain enter {
		ip daddr vmap @entering4
		ip6 daddr vmap @entering6
		drop
	}
	chain pass {
		meta mark set meta mark | $mark accept
	}
	chain forward {
		type filter hook forward priority filter; policy accept;
		iifname $grains meta mark & $mark == 0 drop
		oifname $grains meta mark & $mark == 0 drop
	}
	chain input {
		type filter hook input priority filter; policy accept;
		iifname $grains meta mark & $mark == 0 drop
	}
";

/// Chains of the table `arp`. A grain may ask for the address of its gateway and of machines in its second network, and
/// announce its own. On the LAN, the node answers only for its grains.
const ARP_CHAINS: &str = r"
	chain input {
		type filter hook input priority filter; policy accept;
		iifname $grains goto from_grain
		arp daddr ip $gateway4 drop
		arp saddr ip @grains drop
	}
	chain from_grain {
		iifname . arp saddr ether . arp saddr ip != @own drop
		iifname . ether saddr . arp saddr ip != @own drop
		arp operation reply accept
		arp operation request arp daddr ip $gateway4 accept$second_neighbours
		drop
	}
";

fn push_line(text: &mut String, depth: usize, arguments: fmt::Arguments<'_>) {
    text.extend(std::iter::repeat_n('\t', depth));
    // Writing to a string cannot fail.
    let _ = text.write_fmt(arguments);
    text.push('\n');
}

fn push_chain(text: &mut String, name: &str, rules: impl IntoIterator<Item = impl Display>) {
    push_line(text, 1, format_args!("chain {name} {{"));
    for rule in rules {
        push_line(text, 2, format_args!("{rule}"));
    }
    push_line(text, 1, format_args!("}}"));
}

/// Appends a set or a map. The elements are sorted, one per line.
fn push_set(
    text: &mut String,
    name: &str,
    kind: &str,
    more: &str,
    elements: impl IntoIterator<Item = String>,
) {
    let elements: BTreeSet<String> = elements.into_iter().collect();
    push_line(text, 1, format_args!("{name} {{"));
    push_line(text, 2, format_args!("type {kind}"));
    for part in more.split_terminator(';') {
        push_line(text, 2, format_args!("{part}"));
    }
    if !elements.is_empty() {
        push_line(text, 2, format_args!("elements = {{"));
        for element in elements {
            push_line(text, 3, format_args!("{element},"));
        }
        push_line(text, 2, format_args!("}}"));
    }
    push_line(text, 1, format_args!("}}"));
}

fn push_inet_sets(
    text: &mut String,
    network: &HostNetwork,
    attachments: &BTreeMap<GrainId, Attachment>,
) {
    let grains = || attachments.values();
    push_set(text, "set own4", "ifname . ether_addr . ipv4_addr", "", grains().flat_map(sources4));
    push_set(text, "set own6", "ifname . ether_addr . ipv6_addr", "", grains().flat_map(sources6));
    let named = |v4: bool| {
        let addresses = grains().flat_map(|grain| {
            let name = interface(grain).host;
            grain.addresses().map(move |address| (name.clone(), address))
        });
        let addresses = addresses.filter(move |(_, address)| address.is_ipv4() == v4);
        addresses.map(|(name, address)| format!("\"{name}\" . {address}"))
    };
    push_set(text, "set address4", "ifname . ipv4_addr", "", named(true));
    push_set(text, "set address6", "ifname . ipv6_addr", "", named(false));
    let v4 = || grains().flat_map(Attachment::addresses4);
    let v6 = || grains().flat_map(Attachment::addresses6);
    push_set(text, "set grains4", "ipv4_addr", "", v4().map(|address| address.to_string()));
    push_set(text, "set grains6", "ipv6_addr", "", v6().map(|address| address.to_string()));

    let intervals = "flags interval;auto-merge;";
    for (name, kind, v4) in [("4", "ipv4_addr", true), ("6", "ipv6_addr", false)] {
        let (never, inside) = (network.unreachable(v4), network.inside(attachments, v4));
        push_set(text, &format!("set never{name}"), kind, intervals, never);
        push_set(text, &format!("set inside{name}"), kind, intervals, inside);
        let destination = format!("ifname . {kind} . inet_proto . inet_service");
        let recent = "size 16384;flags dynamic,timeout;timeout 30s;";
        push_set(text, &format!("set {DESTINATION_SETS}{name}"), &destination, recent, []);
    }
    let to_chain = |verb: &str, prefix: &str, grain: &Attachment| {
        let name = interface(grain).host;
        format!("\"{name}\" : {verb} {prefix}{name}")
    };
    let refusing = grains().map(|grain| to_chain("goto", REFUSING_CHAIN, grain));
    push_set(text, "map refusing", "ifname : verdict", "", refusing);
    let advertising = grains().filter(|grain| !grain.sources6().is_empty());
    let advertising = advertising.map(|grain| to_chain("goto", "advertise_", grain));
    push_set(text, "map advertising", "ifname : verdict", "", advertising);
    let leaving = grains().filter(|grain| !grain.egress.is_empty());
    let leaving = leaving.map(|grain| to_chain("jump", "leave_", grain));
    push_set(text, "map leaving", "ifname : verdict", "", leaving);
    let entering = |v4: bool| {
        let open = grains().filter(|grain| !grain.ingress.is_empty());
        open.flat_map(move |grain| {
            let name = interface(grain).host;
            let addresses = grain.addresses().filter(move |address| address.is_ipv4() == v4);
            addresses.map(move |address| format!("{address} : jump enter_{name}"))
        })
    };
    push_set(text, "map entering4", "ipv4_addr : verdict", "", entering(true));
    push_set(text, "map entering6", "ipv6_addr : verdict", "", entering(false));
}

/// Returns interface, MAC and IPv4 address as packets of a grain must have them, for each of its addresses.
fn sources4(grain: &Attachment) -> Vec<String> {
    sources(grain, grain.addresses4())
}

/// Returns the same for IPv6.
fn sources6(grain: &Attachment) -> Vec<String> {
    sources(grain, grain.sources6().into_iter())
}

fn sources(grain: &Attachment, addresses: impl Iterator<Item = impl Display>) -> Vec<String> {
    let (name, mac) = (interface(grain).host, mac_text(grain.mac));
    addresses.map(|address| format!("\"{name}\" . {mac} . {address}")).collect()
}

fn push_grain_chains(text: &mut String, grain: &Attachment) {
    let name = interface(grain).host;
    // One grain must not fill the sets of destinations.
    let record = "limit rate 10/second burst 50 packets goto record";
    push_chain(text, &format!("{REFUSING_CHAIN}{name}"), ["counter", record, "drop"]);
    let advertised = grain.sources6();
    if !advertised.is_empty() {
        // Match the target address by its offset, because nft has no expression for it.
        let rules = advertised.iter().map(|it| format!("@th,64,128 {:#x} goto pass", it.to_bits()));
        push_chain(text, &format!("advertise_{name}"), rules.chain(["drop".to_owned()]));
    }
    if !grain.egress.is_empty() {
        // Limit new connections, so that a faulty grain cannot fill the connection tracking table.
        let limit = "ct state new limit rate over 200/second burst 400 packets goto refuse";
        let matches = grain.egress.iter().flat_map(|opening| match_expressions(opening, "daddr"));
        let (protocol, peers) = (FirewallProtocol::Tcp, FirewallPeers::Internet);
        let blocked = grain.exceptions.tunnelled.iter().flat_map(|ports| {
            match_expressions(&AllowRule { protocol, ports: Some(*ports), peers }, "daddr")
        });
        let rules = [limit.to_owned()]
            .into_iter()
            .chain(blocked.map(|it| it + "goto refuse"))
            .chain(matches.map(|it| it + "goto leave"));
        push_chain(text, &format!("leave_{name}"), rules);
    }
    if !grain.ingress.is_empty() {
        let matches = grain.ingress.iter().flat_map(|opening| match_expressions(opening, "saddr"));
        push_chain(text, &format!("enter_{name}"), matches.map(|it| it + "goto pass"));
    }
}

/// Returns the expressions for an opening. A packet is allowed if it matches one of them. `side` is the field that
/// contains the address of the peer.
fn match_expressions(opening: &AllowRule, side: &str) -> Vec<String> {
    // Use the number of the protocol, because minimal systems have no list of protocol names.
    let ports = |protocol: &str, number: u8| match opening.ports {
        None => format!("meta l4proto {number} "),
        Some((first, last)) if first == last => format!("{protocol} dport {first} "),
        Some((first, last)) => format!("{protocol} dport {first}-{last} "),
    };
    // The first value is `true` for IPv4, `false` for IPv6, and `None` for both.
    let protocols: Vec<(Option<bool>, String)> = match opening.protocol {
        FirewallProtocol::Tcp => vec![(None, ports("tcp", 6))],
        FirewallProtocol::Udp => vec![(None, ports("udp", 17))],
        FirewallProtocol::Icmp => vec![
            (Some(true), "icmp type echo-request ".to_owned()),
            (Some(false), "icmpv6 type echo-request ".to_owned()),
        ],
        FirewallProtocol::Any => vec![(None, String::new())],
    };
    let peers: Vec<(Option<bool>, String)> = match opening.peers {
        FirewallPeers::Anywhere => vec![(None, String::new())],
        FirewallPeers::Internet => vec![
            (Some(true), format!("ip {side} != @inside4 ")),
            (Some(false), format!("ip6 {side} != @inside6 ")),
        ],
        FirewallPeers::Net(address, length) => match (Prefix::new(address, length), address) {
            (Some(prefix), IpAddr::V4(_)) => vec![(Some(true), format!("ip {side} {prefix} "))],
            (Some(prefix), IpAddr::V6(_)) => vec![(Some(false), format!("ip6 {side} {prefix} "))],
            // Rejected by `super::check` before. It allows nothing.
            (None, _) => vec![],
        },
    };
    let mut all = Vec::new();
    for (family, peer) in &peers {
        let fitting = protocols
            .iter()
            .filter(|(other, _)| family.is_none() || other.is_none() || family == other);
        all.extend(fitting.map(|(_, protocol)| format!("{peer}{protocol}")));
    }
    all
}

#[cfg(test)]
mod tests;
