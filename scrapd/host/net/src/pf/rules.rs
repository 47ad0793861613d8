//! Generates the rules of the anchor. The text depends only on its input, and its order is stable.
//!
//! All decisions are made at the host end of a grain: `in` is its egress, `out` its ingress. States are bound to that
//! interface. On other interfaces, the rules only direct packets to the routing table of the grains. The rules use no
//! tables of pf, because a flushed table would turn a list of blocked networks into an empty one.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use super::{GRAIN_FIB, GROUP};
use crate::frames::solicited_node_address;
use crate::lxc::mac_text;
use crate::policy::Policy;
use crate::{AllowRule, Attachment, FirewallPeers, FirewallProtocol, GATEWAY6, Prefix, interface};

/// Number of connections that one `egress` rule allows at a time, so that a faulty grain cannot fill the state table.
const STATES_MAX: u32 = 10_000;
/// Tag of the packets that have entered the node for a grain.
const FORWARDED: &str = "scrap_forwarded";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Egress,
    Ingress,
}

/// Returns the input for `pfctl -f -`. `own` contains the addresses of this node.
pub(super) fn anchor_text(policy: &Policy, own: &BTreeSet<IpAddr>) -> String {
    let mut lines = frame_rules(policy);
    if let Some(grains) = list(policy.grains.values().flat_map(Attachment::addresses)) {
        lines.extend([
            "# Other interfaces".to_owned(),
            format!("block in quick on ! {GROUP} from {grains} to any"),
            format!(
                "pass in quick on ! {GROUP} from any to {grains} no state tag {FORWARDED} rtable {GRAIN_FIB}"
            ),
            format!("pass out quick on ! {GROUP} from {grains} to any no state"),
        ]);
        lines.extend(link_rules());
        lines.extend(node_rules(policy, own));
        lines.extend([
            "# A state keeps this routing table for the packets that come from the grain"
                .to_owned(),
            format!("match on {GROUP} all rtable 0"),
            format!("match in on {GROUP} from any to {grains} rtable {GRAIN_FIB}"),
            format!("match out on {GROUP} from {grains} to any rtable {GRAIN_FIB}"),
        ]);
        lines.extend(unreachable_rules(policy));
        lines.extend(grain_rules(policy));
    }
    lines.push(format!("block quick on {GROUP} all\n"));
    lines.join("\n")
}

/// Returns the labels in the text of an anchor.
pub(super) fn labels(text: &str) -> BTreeSet<String> {
    let labels = text.lines().filter_map(|line| line.split_once(" label \"")?.1.strip_suffix('"'));
    labels.map(str::to_owned).collect()
}

/// Returns a short hash of a text.
pub(super) fn hash(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex().chars().take(16).collect()
}

/// Formats a list such as `{ a, b }`. Returns `None` for an empty one, which pf rejects.
fn list(items: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let items: BTreeSet<String> = items.into_iter().map(|item| item.to_string()).collect();
    let items: Vec<String> = items.into_iter().collect();
    (!items.is_empty()).then(|| format!("{{ {} }}", items.join(", ")))
}

fn family(v4: bool) -> &'static str {
    if v4 { "inet" } else { "inet6" }
}

/// Returns the rules that check the sender of a frame. pf evaluates them before it searches a state, so a grain cannot
/// forge a packet of a connection of its node.
fn frame_rules(policy: &Policy) -> Vec<String> {
    let mut lines = vec!["# Senders".to_owned()];
    for grain in policy.grains.values() {
        let (host, mac) = (interface(grain).host, mac_text(grain.mac));
        let pass = |kind: &str| format!("ether pass in quick on {host} proto {kind} from {mac}");
        if let Some(sources) = list(grain.addresses4()) {
            lines.extend([pass("0x0806"), format!("{} l3 from {sources} to any", pass("0x0800"))]);
        }
        let sources6 = list(grain.sources6());
        lines
            .extend(sources6.map(|sources| format!("{} l3 from {sources} to any", pass("0x86dd"))));
    }
    lines.push(format!("ether block in quick on {GROUP}"));
    lines
}

/// Returns the rules for messages that are valid only on a single link. A grain may only ask for its gateway.
fn link_rules() -> Vec<String> {
    let (pass, block) = (format!("pass in quick on {GROUP}"), format!("block in quick on {GROUP}"));
    let gateway = format!("{{ {GATEWAY6}, {} }}", solicited_node_address(GATEWAY6));
    let solicitation = format!("to {gateway} icmp6-type 135 no state");
    let types = list(130..=153).unwrap_or_default();
    vec![
        "# Neighbour discovery".to_owned(),
        // The kernel sends the answer through the routing table of the request.
        format!("{pass} inet6 proto icmp6 from fe80::/10 {solicitation}"),
        format!("{pass} inet6 proto icmp6 from any {solicitation} rtable {GRAIN_FIB}"),
        format!(
            "pass out quick on {GROUP} inet6 proto icmp6 all icmp6-type 136 no state ! tagged {FORWARDED}"
        ),
        format!("{block} inet6 proto icmp6 all icmp6-type {types}"),
        format!("{block} inet proto icmp all icmp-type {{ 5, 9, 10 }}"),
    ]
}

/// Returns the rules for connections of the node to its grains. Their first packet is on its way to the LAN, and the
/// answer arrives on the host end, so the state is valid on every interface.
fn node_rules(policy: &Policy, own: &BTreeSet<IpAddr>) -> Vec<String> {
    let rules = [true, false].into_iter().filter_map(|v4| {
        let own = node_sources(policy, own, v4);
        let grains = policy.grains.values().flat_map(Attachment::addresses);
        let (own, grains) = (list(own)?, list(grains.filter(|grain| grain.is_ipv4() == v4))?);
        Some(format!(
            "pass out quick {} from {own} to {grains} keep state (floating) ! tagged {FORWARDED} rtable {GRAIN_FIB}",
            family(v4)
        ))
    });
    ["# The node reaches its grains".to_owned()].into_iter().chain(rules).collect()
}

/// Returns the addresses of one family from which the node can connect to its grains.
pub(super) fn node_sources(policy: &Policy, own: &BTreeSet<IpAddr>, v4: bool) -> Vec<IpAddr> {
    let mut grains = policy.grains.values().flat_map(Attachment::addresses);
    if !grains.any(|grain| grain.is_ipv4() == v4) {
        return Vec::new();
    }
    let is_source = |own: &IpAddr| own.is_ipv4() == v4 && !Prefix::of(*own).is_link_local();
    own.iter().copied().filter(is_source).collect()
}

/// Returns the rules for the destinations that no `egress` can allow.
fn unreachable_rules(policy: &Policy) -> Vec<String> {
    let network = &policy.network;
    let block = |on: &str, to: String| format!("block in quick on {on} from any to {to}");
    let lans = network.lans.iter().chain(network.second.values().flat_map(|lan| &lan.networks));
    // The first address of a second network is on the host ends, and the last one of each network is its broadcast.
    let lans = lans.filter(|lan| lan.is_v4() && lan.length() <= 30);
    let reserved = lans.flat_map(|lan| [lan.first(), lan.last()]);
    let mut lines = vec!["# Never reachable".to_owned()];
    let lists = [list(network.unreachable(true)), list(network.unreachable(false)), list(reserved)];
    lines.extend(lists.into_iter().flatten().map(|to| block(GROUP, to)));
    for host in policy.grains.values().map(|grain| interface(grain).host) {
        let others = network.second.values().filter(|lan| !lan.grains.contains(&host));
        lines.extend(list(others.flat_map(|lan| &lan.networks)).map(|to| block(&host, to)));
    }
    lines
}

/// Returns the rules for `ingress` and `egress`. Those for the internet come last, after all other peers are blocked.
fn grain_rules(policy: &Policy) -> Vec<String> {
    let rules = |internet: bool| {
        let mut lines = Vec::new();
        for grain in policy.grains.values() {
            let egress = grain.egress.iter().map(|rule| (Direction::Egress, rule));
            let all = egress.chain(grain.ingress.iter().map(|rule| (Direction::Ingress, rule)));
            for (direction, rule) in all {
                if (rule.peers == FirewallPeers::Internet) == internet {
                    lines.extend([true, false].map(|v4| pass_rule(grain, direction, rule, v4)));
                }
            }
        }
        lines.into_iter().flatten()
    };
    let mut lines = vec!["# Allowed connections".to_owned()];
    lines.extend(rules(false));
    lines.push("# Allowed connections with the internet".to_owned());
    for v4 in [true, false] {
        let inside = list(policy.network.inside(&policy.grains, v4)).unwrap_or_default();
        lines.push(format!("block in quick on {GROUP} from any to {inside}"));
        lines.push(format!("block out quick on {GROUP} from {inside} to any"));
    }
    lines.extend(rules(true));
    lines
}

/// Returns the rule for one family, or `None` if the grain or the peers have no such address.
fn pass_rule(
    grain: &Attachment,
    direction: Direction,
    rule: &AllowRule,
    v4: bool,
) -> Option<String> {
    let own = list(grain.addresses().filter(|address| address.is_ipv4() == v4))?;
    let peers = match rule.peers {
        FirewallPeers::Anywhere | FirewallPeers::Internet => "any".to_owned(),
        FirewallPeers::Net(address, length) => {
            Prefix::new(address, length).filter(|network| network.is_v4() == v4)?.to_string()
        }
    };
    let ports = match rule.ports {
        None => String::new(),
        Some((first, last)) if first == last => format!(" port {first}"),
        Some((first, last)) => format!(" port {first}:{last}"),
    };
    let (protocol, detail) = match (rule.protocol, v4) {
        (FirewallProtocol::Tcp, _) => (" proto tcp", ports.as_str()),
        (FirewallProtocol::Udp, _) => (" proto udp", ports.as_str()),
        (FirewallProtocol::Icmp, true) => (" proto icmp", " icmp-type 8"),
        (FirewallProtocol::Icmp, false) => (" proto icmp6", " icmp6-type 128"),
        (FirewallProtocol::Any, _) => ("", ""),
    };
    let (way, from, to, limit) = match direction {
        Direction::Egress => ("in", own, peers, format!(", max {STATES_MAX}")),
        Direction::Ingress => ("out", peers, own, String::new()),
    };
    let (host, family) = (interface(grain).host, family(v4));
    let text = format!(
        "pass {way} quick on {host} {family}{protocol} from {from} to {to}{detail} keep state (if-bound{limit})"
    );
    // The label selects the states of the rule when it is removed. The text is the same for all peers and the internet.
    let scope = if rule.peers == FirewallPeers::Internet { "internet" } else { "peers" };
    Some(format!("{text} label \"scrap-{scope}-{}\"", hash(&text)))
}
