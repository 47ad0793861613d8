//! Generates the file for `wg-quick` on a VPS. It forwards ports without changing the source address, so the services
//! see their clients.
//!
//! **Invariant:** the commands contain only numbers and addresses. A grain can open no connection to the VPS, and through
//! it only those of its `outbound`.

use std::net::IpAddr;

use scrap_schema::id::Name;
use scrap_schema::spec::{Endpoint, TunnelPort};

use super::rules::{family, lines, port_matches};
use super::{MTU, TunnelRules};

/// Leaves room for the headers of WireGuard and of TCP, both over IPv6. So an encrypted segment fits through a path with
/// the least MTU, even if that drops fragments and ICMP errors.
const MSS: u16 = MTU - 80 - 60;
/// AppArmor can forbid `wg-quick` to change the settings of the kernel. There, the commands for the installation copy
/// the lines with `#net` to `/etc/sysctl.d`.
const FORWARD4: &str = "\
#net.ipv4.ip_forward = 1
PreUp = echo 1 >/proc/sys/net/ipv4/ip_forward || true
";
/// With IPv6 forwarding, the kernel would ignore the router advertisements from which a VPS can have its default route.
const FORWARD6: &str = "\
#net.ipv6.conf.all.forwarding = 1
PreUp = for it in /proc/sys/net/ipv6/conf/*/accept_ra; do [ \"$(cat $it)\" != 1 ] || echo 2 >$it; done
PreUp = echo 1 >/proc/sys/net/ipv6/conf/all/forwarding || true
";
/// The forward would lock the operator out.
const KEEP_SSH: &str = "\
PreUp = [ -z \"$(ss -Hlnt sport = :22)\" ] || { echo 'port 22 is forwarded: move the SSH server of this VPS to another port first' >&2; exit 1; }
";
/// AppArmor can also forbid `ss`. Then port 22 is forwarded only while no server of the VPS listens on it.
const KEEP_SSH_WITHOUT_SS: &str = "\
PreUp = ss -V >/dev/null || nft 'insert rule inet wg-%i ports tcp dport 22 socket wildcard <= 1 accept'
";
/// The rules only apply to new flows. A client that has sent before they existed would stay cut off while it keeps sending.
const FORGET_UDP: &str = "PostUp = conntrack -D -p udp >/dev/null 2>&1 || true\n";

/// Returns the file. `peers` are the grains, each with its public key. The keys are in Base64.
#[must_use]
pub fn vps_file(
    endpoint: &Endpoint,
    private_key: &str,
    peers: &[(&Name, String, TunnelRules)],
) -> String {
    let all = || peers.iter().map(|(_, _, rules)| rules);
    let has_v6 = all().flat_map(|it| &it.addresses).any(IpAddr::is_ipv6);
    let has_ssh = all().flat_map(|it| &it.ports).any(|it| it.overlaps(TunnelPort::tcp(22)));
    let has_udp = all().flat_map(|it| &it.ports).any(|it| it.is_udp);
    let port = endpoint.port();
    let mut commands = vec![
        "add table inet wg-%i; delete table inet wg-%i; add table inet wg-%i".to_owned(),
        "add chain inet wg-%i ports { type nat hook prerouting priority dstnat - 10; }".to_owned(),
        "add chain inet wg-%i sources { type nat hook postrouting priority srcnat; iifname \"%i\" masquerade; }".to_owned(),
        "add chain inet wg-%i own { type filter hook input priority filter; iifname \"%i\" drop; }".to_owned(),
        format!("add chain inet wg-%i tunnel {{ tcp flags & syn == syn tcp option maxseg size set {MSS}; ct state established,related accept; ct status dnat oifname \"%i\" accept; }}"),
        "add chain inet wg-%i through { type filter hook forward priority filter; iifname \"%i\" goto tunnel; oifname \"%i\" goto tunnel; }".to_owned(),
    ];
    commands.extend(all().flat_map(grain_commands));
    commands.push("add rule inet wg-%i tunnel drop".to_owned());
    let commands = lines(commands.into_iter().map(|it| format!("PreUp = nft '{it}'")));
    let accept = |verb| {
        format!(
            "for it in iptables ip6tables; do for rule in 'INPUT -p udp --dport {port}' 'FORWARD -i %i' 'FORWARD -o %i'; do $it {verb} $rule -j ACCEPT 2>/dev/null || true; done; done"
        )
    };
    let sections = peers.iter().map(|(name, key, rules)| {
        let addresses: Vec<String> = rules.addresses.iter().map(IpAddr::to_string).collect();
        format!(
            "\n[Peer]\n# grain {name}\nPublicKey = {key}\nAllowedIPs = {}",
            addresses.join(", ")
        )
    });
    format!(
        "# For the VPS {host}, as /etc/wireguard/scrap.conf. It needs the packages wireguard-tools, nftables and conntrack.
# With the AppArmor profile for wg-quick, as on Ubuntu, enable forwarding first:
# sed -n s/^#net/net/p /etc/wireguard/scrap.conf | tee /etc/sysctl.d/scrap.conf | sysctl -qp -
# Start it: systemctl enable wg-quick@scrap && systemctl restart wg-quick@scrap
[Interface]
PrivateKey = {private_key}
ListenPort = {port}
MTU = {MTU}
{}{FORWARD4}{}{commands}{}# For ufw, Docker and other firewalls with iptables. The rules above still apply.
PostUp = {}
{}PostDown = {}
PostDown = nft delete table inet wg-%i || true
{}",
        if has_ssh { KEEP_SSH } else { "" },
        if has_v6 { FORWARD6 } else { "" },
        if has_ssh { KEEP_SSH_WITHOUT_SS } else { "" },
        accept("-I"),
        if has_udp { FORGET_UDP } else { "" },
        accept("-D"),
        lines(sections),
        host = endpoint.host(),
    )
}

fn grain_commands(rules: &TunnelRules) -> impl Iterator<Item = String> {
    rules.addresses.iter().flat_map(move |address| {
        let ip = family(*address);
        let ports = port_matches(&rules.ports).map(move |ports| {
            format!("add rule inet wg-%i ports iifname != \"%i\" fib daddr type local {ports} dnat {ip} to {address}")
        });
        let outbound = port_matches(&rules.outbound).map(move |ports| {
            format!("add rule inet wg-%i tunnel iifname \"%i\" oifname != \"%i\" {ip} saddr {address} {ports} accept")
        });
        ports.chain(outbound)
    })
}
