//! Finds the name servers of this machine that a grain can use. A grain that may reach the internet may also query
//! them, although most of them are in the LAN: it could send all data to the internet anyway.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::policy::{HostNetwork, INSIDE4, INSIDE6, NEVER4, NEVER6};
use crate::{AllowRule, Attachment, FirewallPeers, FirewallProtocol, Prefix};

/// Files that list the name servers. The first one may contain only a resolver on this machine, such as 127.0.0.53.
/// Then systemd-resolved or NetworkManager has the actual ones in another file.
const LISTS: [&str; 3] = [
    "/etc/resolv.conf",
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
];
/// Port for DNS.
const PORT: u16 = 53;
/// Number of name servers that programs use. They ignore further ones.
const SERVERS_MAX: usize = 3;

/// Returns the contents of the files that list the name servers of this machine.
pub(super) fn read_lists() -> Vec<String> {
    LISTS.iter().map(|path| std::fs::read_to_string(path).unwrap_or_default()).collect()
}

/// Returns all name servers in these lists, except for resolvers that only the machine itself can reach.
pub(super) fn servers_in(lists: &[String]) -> BTreeSet<IpAddr> {
    let servers = lists.iter().flat_map(|text| text.lines()).filter_map(parse_server);
    servers.filter(|server| !server.is_loopback()).collect()
}

/// Lets a grain query these name servers if its rules allow connections to the internet. Otherwise only its own rules
/// count, so that a grain without access to the internet cannot send data there with its queries.
pub(super) fn allow_queries(attachment: &mut Attachment, servers: &BTreeSet<IpAddr>) {
    let is_internet = |rule: &AllowRule| {
        matches!(
            rule.peers,
            FirewallPeers::Anywhere | FirewallPeers::Internet | FirewallPeers::Net(_, 0)
        )
    };
    if !attachment.egress.iter().any(is_internet) {
        return;
    }
    for server in servers {
        let peers = FirewallPeers::Net(*server, if server.is_ipv4() { 32 } else { 128 });
        let rule = |protocol| AllowRule { protocol, ports: Some((PORT, PORT)), peers };
        attachment.egress.extend([FirewallProtocol::Udp, FirewallProtocol::Tcp].map(rule));
    }
}

/// Returns the name servers in these lists that a grain may query.
pub(super) fn grain_servers(
    lists: &[String],
    attachment: &Attachment,
    network: &HostNetwork,
) -> Vec<IpAddr> {
    let mut attachment = attachment.clone();
    allow_queries(&mut attachment, &servers_in(lists));
    reachable_servers(lists, &attachment, network)
}

/// Returns the reachable name servers of the first list that has any.
fn reachable_servers(
    lists: &[String],
    attachment: &Attachment,
    network: &HostNetwork,
) -> Vec<IpAddr> {
    let mut reachable = lists.iter().map(|text| {
        let servers = text.lines().filter_map(parse_server);
        let servers = servers.filter(|server| can_query(attachment, network, *server));
        servers.take(SERVERS_MAX).collect::<Vec<_>>()
    });
    reachable.find(|servers| !servers.is_empty()).unwrap_or_default()
}

/// Parses a line such as `nameserver 192.168.1.1`.
fn parse_server(line: &str) -> Option<IpAddr> {
    let mut words = line.split_ascii_whitespace();
    if words.next()? != "nameserver" {
        return None;
    }
    words.next()?.parse().ok()
}

/// Returns whether one of these networks contains an address.
fn contains(networks: &[&str], address: IpAddr) -> bool {
    networks.iter().copied().filter_map(Prefix::parse).any(|network| network.contains(address))
}

/// Returns whether the firewall lets a grain send DNS queries to an address.
fn can_query(attachment: &Attachment, network: &HostNetwork, server: IpAddr) -> bool {
    let (has_family, never, inside): (bool, &[&str], &[&str]) = match server {
        IpAddr::V4(_) => (attachment.v4.is_some(), &NEVER4, &INSIDE4),
        IpAddr::V6(_) => (attachment.v6.is_some(), &NEVER6, &INSIDE6),
    };
    let is_in = |networks: &BTreeSet<Prefix>| networks.iter().any(|one| one.contains(server));
    if !has_family || contains(never, server) || is_in(&network.never) {
        return false;
    }
    let is_internet = !contains(inside, server) && !is_in(&network.lans) && !is_in(&network.pools);
    attachment.egress.iter().any(|rule| {
        let is_dns = matches!(rule.protocol, FirewallProtocol::Udp | FirewallProtocol::Any)
            && rule.ports.is_none_or(|(first, last)| (first..=last).contains(&PORT));
        let is_peer = match rule.peers {
            FirewallPeers::Anywhere => true,
            FirewallPeers::Internet => is_internet,
            FirewallPeers::Net(first, length) => {
                Prefix::new(first, length).is_some_and(|peers| peers.contains(server))
            }
        };
        is_dns && is_peer
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AllowRule;

    fn prefix(first: &str, length: u8) -> Prefix {
        Prefix::new(first.parse().unwrap(), length).unwrap()
    }

    /// Returns the servers that a grain with this rule finds. The node is 192.168.1.11.
    fn found(lists: &[&str], ports: Option<(u16, u16)>, peers: FirewallPeers) -> Vec<String> {
        let attachment = Attachment {
            grain: scrap_schema::id::GrainId(5),
            mac: [2, 0, 0, 0, 0, 5],
            v4: Some([192, 168, 1, 40].into()),
            v6: None,
            second: None,
            ingress: Vec::new(),
            egress: vec![AllowRule { protocol: FirewallProtocol::Udp, ports, peers }],
            links: Default::default(),
            exceptions: Default::default(),
        };
        let network = HostNetwork {
            uplink: "eth0".to_owned(),
            lans: [prefix("192.168.1.0", 24)].into(),
            never: [prefix("192.168.1.11", 32)].into(),
            ..HostNetwork::default()
        };
        let lists: Vec<String> = lists.iter().map(|text| (*text).to_owned()).collect();
        let servers = grain_servers(&lists, &attachment, &network);
        servers.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn grain_gets_name_servers_that_its_rules_allow() {
        let list = "# comment\nsearch home\nnameserver 127.0.0.53\nnameserver 192.168.1.11\n\
            nameserver fe80::1%eth0\nnameserver 2620:fe::fe\nnameserver 192.168.1.1\n\
            nameserver 9.9.9.9\n";
        let router = FirewallPeers::Net([192, 168, 1, 1].into(), 32);
        for (ports, peers, expected) in [
            (None, FirewallPeers::Anywhere, vec!["192.168.1.1", "9.9.9.9"]),
            (None, FirewallPeers::Internet, vec!["192.168.1.1", "9.9.9.9"]),
            (Some((443, 443)), FirewallPeers::Internet, vec!["192.168.1.1", "9.9.9.9"]),
            (Some((53, 53)), router, vec!["192.168.1.1"]),
            (Some((50, 60)), router, vec!["192.168.1.1"]),
            (Some((80, 443)), router, vec![]),
        ] {
            assert_eq!(found(&[list], ports, peers), expected, "{ports:?} {peers:?}");
        }
    }

    #[test]
    fn local_resolver_is_replaced_by_its_own_servers() {
        let (local, actual) = ("nameserver 127.0.0.53\n", "nameserver 1.1.1.1\n");
        assert_eq!(found(&[local, actual], None, FirewallPeers::Internet), ["1.1.1.1"]);
        assert_eq!(
            found(&[actual, "nameserver 9.9.9.9"], None, FirewallPeers::Internet),
            ["1.1.1.1"]
        );
        assert_eq!(found(&[local, ""], None, FirewallPeers::Internet), [""; 0]);
    }
}
