//! Tests the network of grains beside other programs that configure the node: VPNs and network managers.

use std::net::IpAddr;
use std::time::Duration;

use scrap_host::net::{AllowRule, FirewallPeers, FirewallProtocol, NetProblem};

use crate::isolation::assert_isolated;
use crate::lab::{Lab, Node, attachment, attempt, lan4, lan6};
use crate::probe::Receivers;

/// The rules that `wg-quick` adds for `AllowedIPs = 0.0.0.0/0, ::/0`. They have no priorities.
const WG_QUICK: &[&str] = &["not fwmark 51820 table 51820", "table main suppress_prefixlength 0"];
/// The rules of Tailscale.
const TAILSCALE: &[&str] = &[
    "pref 5210 fwmark 0x80000/0xff0000 table main",
    "pref 5230 fwmark 0x80000/0xff0000 table default",
    "pref 5250 fwmark 0x80000/0xff0000 unreachable",
    "pref 5270 table 52",
];
/// Rules of an operator that come before those of the VPNs.
const LOW_PRIORITIES: &[&str] =
    &["pref 1 iif other goto 5", "pref 5 table 52", "pref 9 iif other blackhole", "pref 10 nop"];

/// Creates a tunnel with default routes in the tables of both VPNs, and adds rules.
fn start_vpn(lab: &Lab, node: &str, device: &str, rules: &[&str]) {
    lab.ip(node, &format!("link add name {device} type veth peer name far"));
    for name in [device, "far"] {
        lab.ip(node, &format!("link set {name} up"));
    }
    lab.set(node, "ipv4/conf/all/src_valid_mark", "1");
    for (family, lan) in [("-4", "192.168.60.0/24"), ("-6", "fd00:60::/64")] {
        lab.ip(node, &format!("{family} route add default dev {device} table 51820"));
        lab.ip(node, &format!("{family} route add default dev {device} table 52"));
        lab.ip(node, &format!("{family} route add throw {lan} table 52"));
        for rule in rules {
            lab.ip(node, &format!("{family} rule add {rule}"));
        }
    }
}

fn rules_of(lab: &Lab, node: &str) -> String {
    lab.ip(node, "-4 -d rule") + &lab.ip(node, "-6 -d rule")
}

fn pings(lab: &Lab, from: &str, address: IpAddr) -> bool {
    let arguments = ["-c", "1", "-w", "5", &address.to_string()];
    lab.enter(from, || attempt("ping", &arguments)).is_ok()
}

fn assert_reaches(lab: &Lab, from: &str, last: u8, when: &str) {
    for address in [lan4(last).into(), lan6(last).into()] {
        assert!(pings(lab, from, address), "{from} to {address}, {when}");
    }
}

fn allow_pings(node: &mut Node) {
    let echo =
        AllowRule { protocol: FirewallProtocol::Icmp, ports: None, peers: FirewallPeers::Anywhere };
    node.set_rules(41, vec![echo.clone()], vec![echo]);
}

fn problems(node: &Node) -> Vec<String> {
    node.find_problems().iter().map(NetProblem::to_string).collect()
}

#[test]
#[ignore = "needs network"]
fn vpn_has_the_same_rules_as_on_a_machine_without_scrap() {
    for rules in [WG_QUICK, TAILSCALE, LOW_PRIORITIES] {
        for is_vpn_first in [true, false] {
            let when = format!("with {rules:?}, VPN first: {is_vpn_first}");
            let (lab, mut nodes) = Lab::with_grains();
            let a = nodes.get_mut("a").unwrap();
            allow_pings(a);
            if !is_vpn_first {
                a.apply();
            }
            // Node b never applies its network.
            for node in ["a", "b"] {
                start_vpn(&lab, node, "wg0", rules);
            }
            a.apply();
            assert_eq!(problems(a), [""; 0], "{when}");
            assert_eq!(rules_of(&lab, "a"), rules_of(&lab, "b"), "{when}");
            for (from, last) in [("client", 11), ("client", 41), ("a", 42), ("a1", 99)] {
                assert_reaches(&lab, from, last, &when);
            }
            for address in ["8.8.8.8", "2a02:8::8"] {
                let route = lab.ip("a", &format!("route get {address}"));
                assert!(route.contains("dev wg0"), "{when}: {route}");
            }
            for last in [41, 42] {
                lab.detach("a", &attachment(last, vec![], vec![]));
            }
            a.block_on(|net| net.restore_host()).unwrap();
            assert_eq!(rules_of(&lab, "a"), rules_of(&lab, "b"), "{when}");
        }
    }
}

#[test]
#[ignore = "needs network"]
fn grains_of_a_vpn_gateway_are_isolated_without_the_table() {
    let (lab, nodes) = Lab::with_grains();
    for (name, node) in &nodes {
        node.apply();
        start_vpn(&lab, name, "wg0", WG_QUICK);
        lab.set(name, "ipv4/ip_forward", "1");
        lab.set(name, "ipv6/conf/all/forwarding", "1");
        node.apply();
        lab.nft(name, "flush ruleset");
    }
    assert_isolated(&lab, &Receivers::new(&lab), "after the flush");
}

/// Connects the machine `device` to node a through an interface with this name.
fn connect_peer(lab: &Lab, device: &str) {
    lab.create_namespace("device");
    let peer = lab.namespace_name("device");
    lab.ip("a", &format!("link add name {device} type veth peer name eth0 netns {peer}"));
    for (name, device, last) in [("a", device, 1), ("device", "eth0", 2)] {
        lab.ip(name, &format!("addr add 10.8.0.{last}/24 dev {device}"));
        lab.ip(name, &format!("link set {device} up"));
    }
    lab.ip("device", "route add default via 10.8.0.1");
    lab.ip("client", &format!("route add 10.8.0.0/24 via {}", lan4(11)));
}

#[test]
#[ignore = "needs network"]
fn interface_with_a_name_like_that_of_a_grain_is_left_alone() {
    let lab = Lab::new();
    let node = lab.node("a");
    connect_peer(&lab, "scrap-vpn");
    let state = || {
        lab.run("a", "tc qdisc show dev scrap-vpn")
            + &lab.run("a", "sysctl net.ipv4.conf.scrap-vpn")
    };
    let before = state();
    node.apply();
    assert_eq!(state(), before);
    assert!(pings(&lab, "device", [10, 8, 0, 1].into()));
    node.block_on(|net| net.restore_host()).unwrap();
}

#[test]
#[ignore = "needs network"]
fn node_forwards_for_others_only_after_they_have_turned_it_on() {
    for setting in ["ipv4/ip_forward", "ipv4/conf/wg0/forwarding"] {
        let lab = Lab::new();
        let node = lab.node("a");
        connect_peer(&lab, "wg0");
        node.apply();
        lab.nft("a", "flush ruleset");
        let _ = lab.enter("client", || attempt("ping", &["-c", "1", "-w", "1", "10.8.0.2"]));
        assert_eq!(lab.ip("device", "neigh show 10.8.0.1"), "", "the node has forwarded a packet");
        lab.set("a", setting, "1");
        node.apply();
        assert!(pings(&lab, "client", [10, 8, 0, 2].into()), "{setting}");
    }
}

#[test]
#[ignore = "needs network"]
fn removal_keeps_what_other_programs_have_set() {
    let lab = Lab::new();
    let node = lab.node("a");
    node.apply();
    let settings = [
        ("ipv4/ip_forward", "1"),
        ("ipv4/conf/eth0/forwarding", "1"),
        ("ipv6/conf/all/forwarding", "1"),
        ("ipv6/conf/eth0/accept_ra", "0"),
    ];
    settings.iter().for_each(|(path, value)| lab.set("a", path, value));
    lab.ip("a", "xfrm policy add src 10.1.0.0/16 dst 0.0.0.0/0 dir fwd action block");
    lab.ip("a", "route add blackhole 10.1.0.1 table 7272");
    lab.ip("a", "route add 10.1.0.2 dev eth0 proto 72");
    lab.ip("a", "neigh add proxy 10.1.0.3 dev eth0");
    node.apply();
    node.block_on(|net| net.restore_host()).unwrap();
    for (path, value) in settings {
        assert_eq!(lab.get("a", path).trim(), value, "{path}");
    }
    assert_eq!(lab.ip("a", "-o xfrm policy list").lines().count(), 1);
    let all = ["xfrm policy list", "route show table all", "neigh show proxy"]
        .map(|list| lab.ip("a", list));
    for address in ["10.1.0.0", "10.1.0.1", "10.1.0.2", "10.1.0.3"] {
        assert!(all.concat().contains(address), "{address}: {all:#?}");
    }
}

#[test]
#[ignore = "needs network"]
fn kernel_reports_only_changes_that_can_damage_the_network() {
    let (lab, nodes) = Lab::with_grains();
    let a = &nodes["a"];
    for (command, is_reported) in [
        ("ip route flush proto 72", true),
        ("ip -6 route flush proto 72", true),
        ("sysctl -q net.ipv6.conf.eth0.proxy_ndp=0", true),
        ("ip addr del 169.254.0.1/32 dev lo", true),
        ("ip xfrm policy flush", true),
        ("tc qdisc del dev scr000000000019 clsact", true),
        ("nft flush ruleset", true),
        ("nft add table inet other", false),
        ("ip route add 10.1.0.0/16 dev eth0", false),
        ("ip route del 10.1.0.0/16", false),
    ] {
        a.apply();
        let reported = a.block_on(async |net| {
            let changes = net.changes();
            lab.run("a", command);
            // The kernel has queued its notifications when the command ends.
            tokio::time::timeout(Duration::ZERO, changes.next()).await.is_ok()
        });
        assert_eq!(reported, is_reported, "{command}");
        a.apply();
        assert_eq!(problems(a), [""; 0], "{command}");
    }
}

#[test]
#[ignore = "needs network"]
fn change_wakes_a_task_that_waits() {
    let lab = Lab::new();
    let node = lab.node("a");
    node.apply();
    node.block_on(async |net| {
        let changes = net.changes();
        let flush = async { lab.nft("a", "flush ruleset") };
        let both = async { tokio::join!(biased; changes.next(), flush) };
        tokio::time::timeout(Duration::from_secs(30), both).await.unwrap();
    });
}
