//! Generates the nftables table in a grain with a tunnel. Packets from the VPS bypass the firewall of the node, so this
//! table filters them. It marks the connections that use the tunnel, so that their responses do, too.
//!
//! **Invariant:** the VPS reaches only the listed ports at the grain's own address, and never with a local source.

use std::fmt::Display;
use std::net::IpAddr;

use scrap_schema::spec::{Cidr, TunnelPort};

use super::{MARK, TunnelRules};
use crate::policy::{INSIDE4, INSIDE6, NEVER4, NEVER6};

pub(super) const TABLE: &str = "scrap_tunnel";
/// The set of the ports that a client has reached in the last minute.
pub(super) const REACHED: &str = "reached";

/// Returns the input for `nft -f -`: one transaction that replaces the table.
pub(super) fn table(interface: &str, rules: &TunnelRules, local: &[Cidr]) -> String {
    let inside = |v4: bool, fixed: &[&[&str]]| {
        let local = local.iter().filter(|it| it.address().is_ipv4() == v4).map(Cidr::to_string);
        set(fixed.concat().into_iter().map(str::to_owned).chain(local)).unwrap_or_default()
    };
    let (inside4, inside6) =
        (inside(true, &[&NEVER4, &INSIDE4]), inside(false, &[&NEVER6, &INSIDE6]));
    let (is_marked, mark) =
        (format!("ct mark & {MARK:#x} != 0"), format!("ct mark set ct mark | {MARK:#x}"));
    let each_address = |rule: &dyn Fn(&str, &IpAddr) -> String| {
        lines(rules.addresses.iter().map(|it| rule(family(*it), it)))
    };
    let own = each_address(&|ip, address| format!("{ip} daddr {address} goto to_grain"));
    let source =
        each_address(&|ip, address| format!("oifname \"{interface}\" snat {ip} to {address}"));
    let open = lines(port_matches(&rules.ports).map(|ports| format!("{ports} goto client")));
    let record = lines(
        set(rules.recorded_ports())
            .map(|it| format!("tcp dport {it} update @{REACHED} {{ tcp dport }}")),
    );
    let outbound = lines(port_matches(&rules.outbound).flat_map(|ports| {
        ["ip daddr != @inside4", "ip6 daddr != @inside6"]
            .map(|to| format!("ct state new {ports} {to} {mark}"))
    }));
    format!(
        "table inet {TABLE}
delete table inet {TABLE}
table inet {TABLE} {{
set inside4 {{ type ipv4_addr; flags interval; auto-merge; elements = {inside4}; }}
set inside6 {{ type ipv6_addr; flags interval; auto-merge; elements = {inside6}; }}
set {REACHED} {{ type inet_service; size 64; flags dynamic, timeout; timeout 1m; }}
chain incoming {{ type filter hook prerouting priority mangle;
iifname \"{interface}\" goto from_vps
iifname != {{ \"eth0\", \"lo\" }} goto outgoing
}}
chain from_vps {{
{own}drop
}}
chain to_grain {{
{is_marked} ct state related meta l4proto {{ 1, 58 }} goto pass
ip saddr @inside4 drop
ip6 saddr @inside6 drop
{is_marked} ct direction reply goto pass
{open}drop
}}
chain client {{
{is_marked} goto pass
ct state != new drop
{record}{mark} goto pass
}}
chain own {{ type route hook output priority mangle; goto outgoing; }}
chain outgoing {{
{outbound}{is_marked} goto pass
}}
chain pass {{ meta mark set meta mark | {MARK:#x} accept; }}
chain source {{ type nat hook postrouting priority srcnat - 10;
{source}}}
}}
"
    )
}

/// Returns the name of an address family in rules.
pub(super) fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}

/// Returns one expression for the TCP ports and one for the UDP ports, as far as there are any.
pub(super) fn port_matches(ports: &[TunnelPort]) -> impl Iterator<Item = String> {
    [("tcp", false), ("udp", true)].into_iter().filter_map(|(protocol, is_udp)| {
        let own = ports.iter().filter(|it| it.is_udp == is_udp);
        Some(format!(
            "{protocol} dport {}",
            set(own.map(|it| TunnelPort { is_udp: false, ..*it }))?
        ))
    })
}

/// Returns `None` for an empty set, which is a syntax error.
fn set(elements: impl Iterator<Item: Display>) -> Option<String> {
    let all: Vec<String> = elements.map(|it| it.to_string()).collect();
    (!all.is_empty()).then(|| format!("{{ {} }}", all.join(", ")))
}

pub(super) fn lines(all: impl IntoIterator<Item = String>) -> String {
    all.into_iter().map(|line| line + "\n").collect()
}
