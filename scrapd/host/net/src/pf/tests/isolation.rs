//! Tests which packets pass. The cases are those of the tests with a Linux kernel in `tests/net`.

use FirewallPeers::{Anywhere, Internet, Net};
use FirewallProtocol::{Any, Icmp, Tcp, Udp};

use super::model::PF_CONF;
use super::*;

/// Returns a new packet of each protocol.
fn packets(from: IpAddr, to: IpAddr) -> [(&'static str, Packet); 3] {
    [
        ("tcp", Packet::tcp(from, to, 80)),
        ("udp", Packet::udp(from, to, 7272)),
        ("echo", Packet::echo(from, to)),
    ]
}

/// Returns the packets between all machines that `passes` accepts, if a grain of this node sends or receives them.
fn passing(node: &Node, passes: impl Fn(&Node, Packet) -> bool) -> Vec<String> {
    let mut all = Vec::new();
    for (v4, family) in [(true, 4), (false, 6)] {
        let machines = [
            ("a1", 41),
            ("a2", 42),
            ("b1", REMOTE_GRAIN),
            ("node", NODE),
            ("other", OTHER_NODE),
            ("client", CLIENT),
        ];
        let mut machines: Vec<_> = machines.map(|(name, last)| (name, lan(last, v4))).into();
        machines.push(("internet", internet(v4)));
        for (from, source) in &machines {
            for (to, destination) in &machines {
                if from == to || !(from.starts_with('a') || to.starts_with('a')) {
                    continue;
                }
                let passed =
                    packets(*source, *destination).into_iter().filter(|it| passes(node, it.1));
                let protocols: Vec<&str> = passed.map(|(name, _)| name).collect();
                if !protocols.is_empty() {
                    all.push(format!("{from} {to}/{family} {}", protocols.join(",")));
                }
            }
        }
    }
    all
}

#[tokio::test]
async fn only_the_node_reaches_a_grain_without_rules() {
    let node = Node::with([grain(41, vec![], vec![]), grain(42, vec![], vec![])]).await;
    let expected = ["a1/4", "a2/4", "a1/6", "a2/6"].map(|to| format!("node {to} tcp,udp,echo"));
    assert_eq!(passing(&node, Node::delivers), expected);
    assert_eq!(passing(&node, Node::connects), expected);
}

#[tokio::test]
async fn same_connections_pass_when_addresses_are_local_only_in_their_table() {
    let node = Node::with([grain(41, vec![], vec![]), grain(42, everything(), everything())]).await;
    let expected = (passing(&node, Node::delivers), passing(&node, Node::connects));
    node.kernel().has_addresses_per_fib = true;
    assert_eq!((passing(&node, Node::delivers), passing(&node, Node::connects)), expected);
}

#[tokio::test]
async fn allow_rule_matches_only_its_protocol_port_and_peers() {
    let node = Node::with([
        grain(
            41,
            vec![allow(Tcp, Some(80), Anywhere), allow(Udp, Some(7273), Anywhere)],
            everything(),
        ),
        grain(
            42,
            vec![allow(Icmp, None, Net(lan(41, true), 32)), allow(Udp, None, Internet)],
            vec![allow(Any, None, Internet), allow(Tcp, Some(80), Net(lan(41, false), 128))],
        ),
    ])
    .await;
    let expected = [
        "a1 a2/4 echo",
        "a1 b1/4 tcp,udp,echo",
        "a1 client/4 tcp,udp,echo",
        "a1 internet/4 tcp,udp,echo",
        "a2 internet/4 tcp,udp,echo",
        "b1 a1/4 tcp",
        "node a1/4 tcp,udp,echo",
        "node a2/4 tcp,udp,echo",
        "other a1/4 tcp",
        "client a1/4 tcp",
        "internet a1/4 tcp",
        "internet a2/4 udp",
        "a1 b1/6 tcp,udp,echo",
        "a1 client/6 tcp,udp,echo",
        "a1 internet/6 tcp,udp,echo",
        "a2 a1/6 tcp",
        "a2 internet/6 tcp,udp,echo",
        "b1 a1/6 tcp",
        "node a1/6 tcp,udp,echo",
        "node a2/6 tcp,udp,echo",
        "other a1/6 tcp",
        "client a1/6 tcp",
        "internet a1/6 tcp",
        "internet a2/6 udp",
    ];
    // The rules of the operator after the anchor have no effect on grains.
    for last_rule in ["pass all", "block all"] {
        node.kernel().run(&["pfctl", "-f", "-"], &PF_CONF.replace("pass all", last_rule)).unwrap();
        assert_eq!(passing(&node, Node::delivers), expected, "{last_rule}");
        assert_eq!(passing(&node, Node::connects), expected, "{last_rule}");
    }
}

#[tokio::test]
async fn grain_that_allows_everything_cannot_reach_reserved_addresses() {
    let node = Node::with([
        grain(41, everything(), everything()),
        with_second_network(grain(42, vec![], vec![])),
    ])
    .await;
    for to in [
        "192.168.60.11",
        "192.168.60.12",
        "192.168.60.255",
        "255.255.255.255",
        "224.0.0.1",
        "169.254.0.1",
        "127.0.0.1",
        "172.17.0.1",
        "172.17.0.9",
        "10.0.20.0",
        "10.0.20.9",
        "fd00:60::11",
        "fd00:60::12",
        "fe80::1",
        "ff02::1",
        "::ffff:9.9.9.9",
    ] {
        for (name, packet) in packets(lan(41, ip(to).is_ipv4()), ip(to)) {
            assert_eq!(node.send(packet), None, "{name} to {to}");
        }
    }
    for (v4, icmp_type) in
        [(true, 5), (true, 9), (false, 134), (false, 135), (false, 136), (false, 137)]
    {
        let packet = Packet::icmp(lan(41, v4), lan(CLIENT, v4), icmp_type);
        assert_eq!(node.send(packet), None, "ICMP type {icmp_type}");
    }
    let solicitation = Packet::icmp(lan(41, false), ip("ff02::1:ff00:1"), 135);
    assert_eq!(node.send(solicitation), Some(End::Node), "a grain asks for its gateway");
}

#[tokio::test]
async fn forged_packets_are_dropped() {
    let open = |last| grain(last, everything(), everything());
    let node = Node::with([open(41), open(42), grain(43, vec![], vec![])]).await;
    let (jail, uplink) = (End::Jail("jail41".to_owned()), End::Behind("em0".to_owned()));
    for v4 in [true, false] {
        let udp = |from, to| Packet::udp(lan(from, v4), lan(to, v4), 53);
        let query = udp(NODE, CLIENT);
        assert!(node.connects(query) && node.connects(udp(41, 42)));
        for (case, sender, packet) in [
            ("address of another grain", &jail, udp(42, CLIENT)),
            ("address of a client", &jail, udp(CLIENT, 42)),
            ("address of the node", &jail, udp(NODE, 43)),
            ("another MAC address", &jail, Packet { mac: Some([2; 6]), ..udp(41, CLIENT) }),
            ("answer to a query of the node", &jail, query.reply()),
            ("address of a grain from the LAN", &uplink, udp(41, 42)),
            ("address of the node from the LAN", &uplink, udp(NODE, 43)),
        ] {
            assert_eq!(node.kernel().send(sender, packet), None, "{case}, IPv4: {v4}");
        }
    }
}

#[tokio::test]
async fn grains_are_isolated_without_pf_and_without_the_daemon() {
    for fault in ["pfctl -F all", "pfctl -a scrap -F all", "pfctl -a scrap -F rules", "pfctl -d"] {
        let node = Node::with([41, 42].map(|last| grain(last, everything(), everything()))).await;
        assert!(node.serves(41));
        node.run(fault);
        assert_eq!(passing(&node, Node::connects), [""; 0], "{fault}");
        // The documented limit: the kernel delivers packets for its own addresses without a route.
        let one_way = ["a1 node/4", "a2 node/4", "a1 node/6", "a2 node/6"];
        assert_eq!(
            passing(&node, Node::delivers),
            one_way.map(|it| format!("{it} tcp,udp,echo")),
            "{fault}"
        );
        let _ = node.net.apply(&node.grains).await;
        let delivered = passing(&node, Node::delivers);
        assert!(!delivered.iter().any(|line| line.contains(" node/")), "{fault}: {delivered:?}");
    }
}

#[tokio::test]
async fn allowed_connections_continue_without_the_rules_only_with_their_states() {
    let with_states = ["41 42", "42 41", "11 41", "41 11", "41 99"];
    for (fault, expected) in [
        ("pfctl -F all", &["41 11"][..]),
        ("pfctl -d", &["41 11"]),
        ("pfctl -a scrap -F all", &with_states),
    ] {
        let node = Node::with([41, 42].map(|last| grain(last, everything(), everything()))).await;
        let mut packets = Vec::new();
        for (from, to) in [(41, 42), (NODE, 41), (41, CLIENT)] {
            let first = Packet::tcp(lan(from, true), lan(to, true), 80);
            assert!(node.connects(first));
            packets.push((format!("{from} {to}"), first.continued()));
            packets.push((format!("{to} {from}"), first.reply()));
        }
        node.run(fault);
        packets.retain(|(_, packet)| node.delivers(*packet));
        assert_eq!(packets.iter().map(|(name, _)| name).collect::<Vec<_>>(), expected, "{fault}");
    }
}

#[tokio::test]
async fn services_of_the_node_get_no_datagrams_without_pf_if_sockets_keep_to_their_table() {
    for fault in ["pfctl -F all", "pfctl -a scrap -F all", "pfctl -d"] {
        let node = Node::with([grain(41, everything(), everything())]).await;
        node.run("sysctl net.inet.udp.bind_all_fibs=0");
        node.run(fault);
        for v4 in [true, false] {
            let udp = |from| Packet::udp(lan(from, v4), lan(NODE, v4), 7273);
            assert!(!node.delivers(udp(41)) && node.delivers(udp(CLIENT)), "{fault}");
        }
    }
}

#[tokio::test]
async fn repair_ends_connections_that_were_opened_without_the_rules() {
    let node = Node::with([grain(41, vec![], vec![])]).await;
    node.run("pfctl -a scrap -F all");
    let packet = Packet::udp(lan(41, true), lan(NODE, true), 7273);
    assert!(node.delivers(packet));
    node.apply().await;
    assert!(!node.delivers(packet.continued()));
}

#[tokio::test]
async fn removal_of_a_rule_ends_only_its_connections() {
    let ingress = vec![allow(Tcp, Some(80), Anywhere), allow(Tcp, Some(22), Anywhere)];
    let mut node = Node::with([grain(41, ingress, everything())]).await;
    let [web, ssh] = [80, 22].map(|port| Packet::tcp(lan(CLIENT, true), lan(41, true), port));
    let outgoing = Packet::tcp(lan(41, true), lan(CLIENT, true), 80);
    assert!(node.connects(web) && node.connects(ssh) && node.connects(outgoing));
    node.restart_daemon().await;
    let rules = node.grains.get_mut(&GrainId(41)).unwrap();
    rules.ingress.pop();
    rules.egress[0].peers = Internet;
    node.apply().await;
    assert!(node.connects(web.continued()));
    for packet in [ssh.continued(), ssh.reply(), outgoing.continued(), outgoing.reply()] {
        assert!(!node.delivers(packet), "{packet:?}");
    }
}

#[tokio::test]
async fn connection_ends_when_its_peer_becomes_a_node() {
    let node = Node::with([grain(41, vec![], everything())]).await;
    let [joining, other] = [CLIENT, 98].map(|to| Packet::tcp(lan(41, true), lan(to, true), 80));
    assert!(node.connects(joining) && node.connects(other));
    let mut addresses = cluster_addresses();
    addresses.nodes.insert(lan(CLIENT, true));
    node.net.set_cluster_addresses(addresses).await;
    node.apply().await;
    assert!(!node.delivers(joining.continued()) && node.connects(other.continued()));
}

#[tokio::test]
async fn packets_follow_a_grain_that_comes_to_this_node_and_leaves_it() {
    let mut node = Node::with([grain(41, vec![], everything())]).await;
    let flows = [41, NODE].map(|from| Packet::udp(lan(from, true), lan(42, true), 53));
    let assert_flows = |node: &Node, end: End| {
        for flow in flows {
            assert_eq!(node.send(flow).as_ref(), Some(&end), "{flow:?}");
        }
    };
    assert_flows(&node, End::Behind("em0".to_owned()));
    node.start(grain(42, everything(), vec![])).await;
    assert_flows(&node, End::Jail("jail42".to_owned()));
    node.remove_jail(42);
    node.grains.remove(&GrainId(42));
    node.apply().await;
    assert_flows(&node, End::Behind("em0".to_owned()));
}

#[tokio::test]
async fn only_grains_of_a_second_network_reach_it() {
    let open = |last| grain(last, everything(), everything());
    let node = Node::with([with_second_network(open(41)), open(42)]).await;
    let second = ip("10.0.20.41");
    for device in [ip("10.0.20.9"), ip("10.0.20.200")] {
        let route = node.kernel().lookup("jail41", 0, device).cloned().unwrap();
        assert_eq!(route.source, Some(second), "the jail uses its second address");
        let gateway = route.gateway.unwrap();
        assert!(node.kernel().link("", &host_end(41)).unwrap().addresses.contains_key(&gateway));
        assert!(node.connects(Packet::tcp(second, device, 80)));
        assert!(node.connects(Packet::tcp(device, second, 80)));
        assert!(!node.delivers(Packet::tcp(lan(42, true), device, 80)));
        assert!(!node.delivers(Packet::udp(second, gateway, 7273)), "the gateway is the node");
    }
    assert_eq!(
        node.kernel().lookup("jail41", 0, internet(true)).unwrap().source,
        Some(lan(41, true))
    );
    assert!(node.kernel().neighbours[&("em0.20".to_owned(), second)].1, "the address is published");
}

#[tokio::test]
async fn only_a_grain_with_internet_access_gets_and_reaches_the_name_server() {
    let node = Node::with([
        grain(41, vec![], vec![allow(Any, None, Internet)]),
        grain(42, vec![], vec![]),
    ])
    .await;
    let server = lan(1, true);
    assert_eq!(
        (node.interface(41).name_servers, node.interface(42).name_servers),
        (vec![server], vec![])
    );
    for (last, port, expected) in [(41, 53, true), (41, 54, false), (42, 53, false)] {
        assert_eq!(
            node.connects(Packet::udp(lan(last, true), server, port)),
            expected,
            "{last} {port}"
        );
    }
}

#[tokio::test]
async fn only_the_node_sends_neighbour_advertisements_to_a_grain() {
    let node = Node::with([grain(41, vec![], vec![])]).await;
    let answer = Packet::icmp(ip("fe80::1"), lan(41, false), 136);
    let (host, groups) = (host_end(41), [GROUP.to_owned()].into());
    let at = filter::Hook { interface: &host, groups: &groups, inbound: false };
    assert!(node.kernel().pf.as_mut().unwrap().test(&at, &answer, &mut filter::Marks::default()));
    assert!(!node.delivers(Packet { from: lan(CLIENT, false), ..answer }));
}
