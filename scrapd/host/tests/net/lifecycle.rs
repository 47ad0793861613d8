//! Tests applying and clearing the network state, also repeatedly, after damage, and with two daemons on one machine.

use std::net::{IpAddr, SocketAddrV6};
use std::time::Duration;

use rustix::net::{AddressFamily, SendFlags, SocketType, ipproto, sockopt};
use scrap_host::net::{
    AllowRule, FirewallPeers, FirewallProtocol, NetError, NetProblem, interface,
};

use crate::lab::{Lab, Node, attachment, lan4, lan6};

/// Returns everything that the daemon changes on a node.
fn state(lab: &Lab, node: &str) -> String {
    let mut text = lab.nft(node, "-s list ruleset");
    for command in [
        "-4 rule",
        "-6 rule",
        "-4 route show table all",
        "-6 route show table all",
        "-4 neigh show proxy",
        "-6 neigh show proxy",
        "-4 addr show dev lo",
        "-o xfrm policy list",
    ] {
        text += &lab.ip(node, command);
    }
    let sysctls = lab.run(node, "sysctl -a --pattern ^net.ipv[46].(conf|neigh|ip_forward)");
    // The kernel changes these values by itself.
    let lines =
        sysctls.lines().filter(|line| !line.contains("base_reachable") && !line.contains("mtu"));
    text + &lines.collect::<Vec<_>>().join("\n")
}

#[test]
#[ignore = "needs network"]
fn clear_restores_previous_state() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    lab.set("a", "ipv6/conf/eth0/accept_ra", "1");
    let before = state(&lab, "a");
    let one = attachment(41, vec![], vec![]);
    node.wanted.insert(one.grain, one.clone());
    node.apply();
    lab.create_namespace("a1");
    lab.attach("a", "a1", &one);
    node.apply();
    assert_eq!(
        lab.get("a", "ipv6/conf/eth0/accept_ra").trim(),
        "2",
        "the node must still accept router advertisements"
    );
    assert_ne!(state(&lab, "a"), before);
    let error = node.block_on(|net| net.restore_host()).unwrap_err();
    assert!(matches!(error, NetError::Attached { .. }), "{error}");
    lab.detach("a", &one);
    // A restarted daemon reads from a file what the first one has changed.
    let again = lab.node("a");
    again.block_on(|net| net.restore_host()).unwrap();
    assert_same_state(&before, &state(&lab, "a"));
    again.block_on(|net| net.restore_host()).unwrap();
}

fn assert_same_state(before: &str, after: &str) {
    let lost: Vec<&str> = before.lines().filter(|line| !after.contains(line)).collect();
    let left: Vec<&str> = after.lines().filter(|line| !before.contains(line)).collect();
    assert!(lost.is_empty() && left.is_empty(), "lost {lost:#?}\nleft {left:#?}");
}

/// Sends a router advertisement on an interface of a machine. Others learn a default route from it.
fn advertise_router(lab: &Lab, name: &str, device: &str) {
    let links = lab.ip(name, &format!("-j link show dev {device}"));
    let links: serde_json::Value = serde_json::from_str(&links).unwrap();
    let index = u32::try_from(links[0]["ifindex"].as_u64().unwrap()).unwrap();
    let all_nodes = SocketAddrV6::new("ff02::1".parse().unwrap(), 0, 0, index);
    // The route is valid for 1800 s.
    let message: [u8; 16] = [134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0];
    lab.enter(name, || {
        let protocol = Some(ipproto::ICMPV6);
        let socket = rustix::net::socket(AddressFamily::INET6, SocketType::RAW, protocol).unwrap();
        sockopt::set_ipv6_multicast_hops(&socket, 255).unwrap();
        // This fails until the interface has its link-local address.
        let _ = rustix::net::sendto(&socket, &message, SendFlags::empty(), &all_nodes);
    });
}

#[test]
#[ignore = "needs network"]
fn learned_routes_remain_when_a_grain_starts() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    // The node learns routes on its uplink and on another interface.
    let router = lab.namespace_name("router");
    lab.ip("a", &format!("link add name eth1 type veth peer name other netns {router}"));
    lab.ip("a", "link set eth1 up");
    lab.ip("router", "link set other up");
    for device in ["eth0", "eth1"] {
        lab.set("a", &format!("ipv6/conf/{device}/accept_ra"), "1");
    }
    let learned = || lab.ip("a", "-6 route show default").matches("proto ra").count();
    while learned() < 2 {
        advertise_router(&lab, "router", "eth0");
        advertise_router(&lab, "router", "other");
        std::thread::sleep(Duration::from_millis(20));
    }
    let one = attachment(41, vec![], vec![]);
    node.wanted.insert(one.grain, one.clone());
    node.apply();
    assert_eq!(learned(), 2, "lost when forwarding was turned on");
    lab.create_namespace("a1");
    lab.attach("a", "a1", &one);
    node.apply();
    assert_eq!(learned(), 2, "lost at the start of a grain");
    lab.detach("a", &one);
    node.block_on(|net| net.restore_host()).unwrap();
    assert_eq!(learned(), 2, "lost when the settings were restored");
}

/// Returns the messages for everything that differs from the wanted state.
fn problem_messages(node: &Node) -> Vec<String> {
    node.find_problems().iter().map(NetProblem::to_string).collect()
}

#[test]
#[ignore = "needs network"]
fn network_setup_is_idempotent_and_reports_and_repairs_damage() {
    let (lab, nodes) = Lab::with_grains();
    let (a, b) = (&nodes["a"], &nodes["b"]);
    let other = state(&lab, "b");
    a.apply();
    assert_eq!(state(&lab, "b"), other, "the other node must not change");
    b.apply();
    let handles = |lab: &Lab| lab.nft("a", "-a list ruleset");
    let (arranged, numbers) = (state(&lab, "a"), handles(&lab));
    // The first round checks everything, later ones only whether anything has changed.
    for _ in 0..3 {
        a.apply();
        assert_eq!(handles(&lab), numbers, "the table was loaded again");
    }
    assert_same_state(&arranged, &state(&lab, "a"));
    assert_eq!(a.find_problems().len(), 0, "{:?}", a.find_problems());

    for (damage, words) in [
        ("nft flush chain inet scrap from_grain", "changed by another program"),
        ("nft delete table arp scrap", "nftables table `scrap` is missing"),
        ("ip xfrm policy flush", "missing: `ip xfrm policy add src 192.168.60.41/32"),
        ("ip neigh del proxy 192.168.60.41 dev eth0", "missing: `ip neigh add proxy 192.168.60.41"),
        (
            "ip neigh del proxy 169.254.0.1 dev scr000000000019",
            "missing: `ip neigh add proxy 169.254.0.1 dev scr000000000019",
        ),
        ("ip route flush proto 72", "missing: `ip route add blackhole"),
        ("ip route add blackhole 10.1.0.1 metric 2147483647 proto 72", "obsolete: `ip route add"),
        ("sysctl -q net.ipv4.conf.eth0.forwarding=0", "eth0/forwarding is `0` and should be `1`"),
        ("sysctl -q net.ipv6.conf.all.forwarding=0", "all/forwarding is `0` and should be `1`"),
        ("tc qdisc del dev scr000000000019 clsact", "has no `tc` filter"),
        ("ip link set eth0 down", "uplink `eth0` is down"),
    ] {
        lab.run("a", damage);
        let named = problem_messages(a);
        assert!(named.iter().any(|problem| problem.contains(words)), "{damage}: {named:?}");
        if damage.contains("down") {
            lab.run("a", "ip link set eth0 up");
            // The address is usable only after duplicate address detection.
            while !lab.run("a", "ip -6 addr show dev eth0 tentative").is_empty() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        a.apply();
        assert_eq!(problem_messages(a), [""; 0], "after {damage}");
    }
}

#[test]
#[ignore = "needs network"]
fn firewall_that_drops_packets_of_grains_is_reported() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    let one = attachment(41, vec![], vec![]);
    node.wanted.insert(one.grain, one);
    node.apply();
    lab.nft("a", "add table ip filter");
    let chain = "FORWARD { type filter hook forward priority 0 ; policy drop ; }";
    lab.nft("a", &format!("add chain ip filter {chain}"));
    let named = problem_messages(&node);
    assert!(named.len() == 1 && named[0].contains("`ip filter FORWARD`"), "{named:?}");
    lab.nft("a", "insert rule ip filter FORWARD meta mark and 0x2000000 != 0 accept");
    assert_eq!(problem_messages(&node), [""; 0]);
}

#[test]
#[ignore = "needs network"]
fn new_interface_is_not_reported() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    let attachment = attachment(41, vec![], vec![]);
    node.wanted.insert(attachment.grain, attachment.clone());
    node.apply();
    assert_eq!(node.find_problems().len(), 0, "{:?}", node.find_problems());
    lab.create_namespace("a1");
    // This is the state after the kernel has created the interface and before the daemon has detected that the grain
    // has started.
    lab.attach("a", "a1", &attachment);
    assert_eq!(problem_messages(&node), [""; 0]);
    node.apply();
    let host = interface(&attachment).host;
    lab.run("a", &format!("tc qdisc del dev {host} clsact"));
    lab.set("a", &format!("ipv4/conf/{host}/rp_filter"), "0");
    let named = problem_messages(&node);
    assert_eq!(named.len(), 2, "{named:?}");
}

#[test]
#[ignore = "needs network"]
fn node_stays_reachable_while_its_network_is_set_up_and_removed() {
    let lab = Lab::new();
    let node = lab.node("a");
    let target = lan4(11).to_string();
    std::thread::scope(|scope| {
        let ping =
            scope.spawn(|| lab.run("client", &format!("ping -q -c 200 -i 0.005 -W 1 {target}")));
        while !ping.is_finished() {
            node.apply();
            node.block_on(|net| net.restore_host()).unwrap();
        }
        let output = ping.join().unwrap();
        assert!(output.contains(" 200 received"), "{output}");
    });
}

#[test]
#[ignore = "needs network"]
fn invalid_network_is_rejected_with_reason() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    let mut one = attachment(11, vec![], vec![]);
    node.wanted.insert(one.grain, one.clone());
    let error = node.try_apply().unwrap_err().to_string();
    assert!(error.contains("192.168.60.11 is an address of this node"), "{error}");
    let good = attachment(42, vec![], vec![]);
    let id = good.grain;
    node.wanted.insert(id, good);
    node.try_apply().unwrap_err();
    node.block_on(|net| net.apply_for(id, &node.wanted))
        .expect("an invalid grain must not affect others");
    node.block_on(|net| net.apply_for(one.grain, &node.wanted)).unwrap_err();
    let (table, blocks) = (lab.nft("a", "list ruleset"), lab.ip("a", "xfrm policy list"));
    assert!(table.contains("192.168.60.42") && blocks.contains("192.168.60.42"), "{table}");
    one = attachment(41, vec![], vec![]);
    node.wanted = [(one.grain, one.clone())].into();
    lab.ip("a", "link set eth0 down");
    lab.ip("a", "link set eth0 name lan0");
    let error = node.try_apply().unwrap_err().to_string();
    assert!(error.contains("the uplink `eth0` does not exist"), "{error}");
    node.block_on(|net| net.apply_for(one.grain, &node.wanted))
        .expect_err("a missing uplink affects every grain");
    assert!(
        lab.nft("a", "list tables").contains("scrap"),
        "the table must be loaded without an uplink, too"
    );
    assert!(node.block_on(|net| net.announce(&one)).is_err());
}

#[test]
#[ignore = "needs network"]
fn address_in_use_is_detected() {
    let (_lab, mut nodes) = Lab::with_grains();
    let a = nodes.remove("a").unwrap();
    a.apply();
    let grain = attachment(77, vec![], vec![]);
    let in_use = |address: IpAddr| a.block_on(|net| net.in_use(&grain, address)).unwrap();
    for (last, expected) in [(11, true), (99, true), (77, false), (51, false)] {
        for address in [IpAddr::V4(lan4(last)), IpAddr::V6(lan6(last))] {
            assert_eq!(in_use(address), expected, "{address}");
        }
    }
    // The node of a grain answers the requests for the grain's address.
    nodes["b"].apply();
    assert!(in_use(lan4(51).into()) && in_use(lan6(51).into()));
}

#[test]
#[ignore = "needs network"]
fn own_announcement_is_no_conflict() {
    let (_lab, nodes) = Lab::with_grains();
    let grain = &attachment(77, vec![], vec![]);
    for address in grain.addresses() {
        let in_use = nodes["a"].block_on(|net| async move {
            let announce = async {
                loop {
                    net.announce(grain).await.unwrap();
                    tokio::task::yield_now().await;
                }
            };
            tokio::select! { in_use = net.in_use(grain, address) => in_use, never = announce => never }
        });
        assert!(!in_use.unwrap(), "{address}");
    }
}

#[test]
#[ignore = "needs network"]
fn network_is_configured_for_hundreds_of_grains_at_once() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    let opening = |protocol, ports, peers| AllowRule { protocol, ports, peers };
    for number in 0..400_u32 {
        let mut one = attachment(
            41,
            vec![
                opening(FirewallProtocol::Tcp, Some((80, 80)), FirewallPeers::Anywhere),
                opening(FirewallProtocol::Icmp, None, FirewallPeers::Anywhere),
            ],
            vec![opening(FirewallProtocol::Any, None, FirewallPeers::Internet)],
        );
        one.grain.0 += u128::from(number);
        one.v4 = Some((lan4(0).to_bits() + 0x1_0000 + number).into());
        one.v6 = Some((lan6(0).to_bits() + 0x1_0000 + u128::from(number)).into());
        one.mac[3..5].copy_from_slice(&number.to_be_bytes()[2..]);
        node.wanted.insert(one.grain, one);
    }
    for run in ["first run", "full check", "no changes"] {
        let begin = std::time::Instant::now();
        node.apply();
        println!("400 grains, {run}: {:?}", begin.elapsed());
    }
    assert_eq!(node.find_problems().len(), 0);
}

#[test]
#[ignore = "needs network"]
fn only_the_applied_configuration_counts_as_just_applied() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    // The first call changes addresses and settings of the node, on which the next configuration depends.
    node.apply();
    for last in [41, 42] {
        let added = attachment(last, vec![], vec![]);
        node.wanted.insert(added.grain, added);
        assert!(!node.block_on(|net| net.was_just_applied(&node.wanted)));
        node.apply();
        assert!(node.block_on(|net| net.was_just_applied(&node.wanted)));
    }
}
