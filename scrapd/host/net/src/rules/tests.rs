//! Tests of the generated tables.

use std::net::{Ipv4Addr, Ipv6Addr};

use expect_test::expect_file;

use super::*;
use crate::SecondAddresses;

fn grain(id: u128, ingress: Vec<AllowRule>, egress: Vec<AllowRule>) -> (GrainId, Attachment) {
    let last = u8::try_from(id).unwrap();
    let attachment = Attachment {
        grain: GrainId(id),
        mac: [2, 0, 0, 0, 0xab, last],
        v4: Some(Ipv4Addr::new(192, 168, 60, last)),
        v6: Some(Ipv6Addr::new(0xfd00, 0x60, 0, 0, 0, 0, 0, last.into())),
        second: None,
        ingress,
        egress,
        links: Default::default(),
        exceptions: Default::default(),
    };
    (GrainId(id), attachment)
}

fn allow_rule(
    protocol: FirewallProtocol,
    ports: Option<(u16, u16)>,
    peers: FirewallPeers,
) -> AllowRule {
    AllowRule { protocol, ports, peers }
}

fn test_host_network() -> HostNetwork {
    let prefix = |text: &str, length| Prefix::new(text.parse().unwrap(), length).unwrap();
    HostNetwork {
        uplink: "eth0".to_owned(),
        lans: [prefix("192.168.60.0", 24), prefix("2a01:60::", 64)].into(),
        pools: [prefix("2a01:61::", 64)].into(),
        never: [prefix("192.168.60.10", 32), prefix("172.17.0.0", 16), prefix("2a01:60::10", 128)]
            .into(),
        ..HostNetwork::default()
    }
}

#[test]
fn ruleset_for_three_grains_matches_expected_text() {
    let net = |text: &str, length| FirewallPeers::Net(text.parse().unwrap(), length);
    let wanted = [
        grain(40, vec![], vec![]),
        grain(
            41,
            vec![
                allow_rule(FirewallProtocol::Tcp, Some((80, 80)), FirewallPeers::Anywhere),
                allow_rule(FirewallProtocol::Icmp, None, FirewallPeers::Anywhere),
                allow_rule(FirewallProtocol::Udp, Some((5000, 5100)), net("192.168.60.7", 24)),
            ],
            vec![allow_rule(FirewallProtocol::Any, None, FirewallPeers::Internet)],
        ),
        grain(
            42,
            vec![allow_rule(FirewallProtocol::Icmp, None, net("fd00:7::", 64))],
            vec![
                allow_rule(FirewallProtocol::Udp, Some((53, 53)), net("192.168.60.1", 32)),
                allow_rule(FirewallProtocol::Tcp, None, FirewallPeers::Anywhere),
            ],
        ),
    ];
    let text = transaction("scrap", &test_host_network(), &wanted.into());
    expect_file!["golden.nft"].assert_eq(&text);
}

#[test]
fn only_grains_of_a_second_network_reach_it() {
    let mut wanted: BTreeMap<_, _> = [grain(40, vec![], vec![]), grain(41, vec![], vec![])].into();
    let (name, interface) = ("devices".parse().unwrap(), "scr000000000018".to_owned());
    let second = SecondAddresses { network: name, v4: Some([10, 0, 20, 40].into()), v6: None };
    wanted.get_mut(&GrainId(40)).unwrap().second = Some(second);
    let prefix = |text: &str, length| Prefix::new(text.parse().unwrap(), length).unwrap();
    let networks = [prefix("10.0.20.0", 24), prefix("fd20::", 64)].into();
    let lan = SecondLan { networks, grains: [interface].into() };
    let second = [("eth0.20".to_owned(), lan)].into();
    let network = HostNetwork { second, ..test_host_network() };
    let text = transaction("scrap", &network, &wanted);
    for (line, count) in [
        // The sets `own4` and `own`.
        ("\t\t\t\"scr000000000018\" . 02:00:00:00:ab:28 . 10.0.20.40,", 2),
        // The sets `grains4`, `inside4` and `grains`.
        ("\t\t\t10.0.20.40,", 3),
        ("\t\t\t10.0.20.0/24,", 1),
        ("\t\tiifname != { \"scr000000000018\" } ip daddr 10.0.20.0/24 goto refuse", 1),
        ("\t\tiifname != { \"scr000000000018\" } ip6 daddr fd20::/64 goto refuse", 1),
        (
            "\t\tiifname { \"scr000000000018\" } arp operation request arp daddr ip 10.0.20.0/24 accept",
            1,
        ),
    ] {
        assert_eq!(text.lines().filter(|found| *found == line).count(), count, "{line}: {text}");
    }
    assert!(!text.contains('$'), "a placeholder was not replaced: {text}");
}

#[test]
fn node_without_grains_has_closed_tables() {
    let text = transaction(
        "scrap",
        &HostNetwork { uplink: "eth0".to_owned(), ..HostNetwork::default() },
        &[].into(),
    );
    assert!(text.contains("iifname \"scr*\" goto from_grain"), "{text}");
    assert!(!text.contains('$'), "a placeholder was not replaced: {text}");
}

#[test]
fn matches_never_mix_ipv4_and_ipv6() {
    let check = |protocol, peers, expected: &[&str]| {
        assert_eq!(match_expressions(&allow_rule(protocol, None, peers), "daddr"), expected);
    };
    check(FirewallProtocol::Any, FirewallPeers::Anywhere, &[""]);
    check(FirewallProtocol::Tcp, FirewallPeers::Anywhere, &["meta l4proto 6 "]);
    check(
        FirewallProtocol::Icmp,
        FirewallPeers::Net("fd00::".parse().unwrap(), 8),
        &["ip6 daddr fd00::/8 icmpv6 type echo-request "],
    );
    check(
        FirewallProtocol::Icmp,
        FirewallPeers::Internet,
        &[
            "ip daddr != @inside4 icmp type echo-request ",
            "ip6 daddr != @inside6 icmpv6 type echo-request ",
        ],
    );
}

#[test]
fn solicited_node_address_uses_last_address_bytes() {
    let address: Ipv6Addr = "fd00::12:3456".parse().unwrap();
    assert_eq!(solicited_node_address(address).to_string(), "ff02::1:ff12:3456");
}
