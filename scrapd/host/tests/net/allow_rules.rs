//! Tests that an allow rule permits exactly the configured packets and peers, with IPv4 and IPv6.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use scrap_host::net::{AllowRule, FirewallPeers, FirewallProtocol};

use crate::frames::IpPayload;
use crate::lab::{GRAINS, INTERNET4, Lab, Node, internet6, lan4, lan6};
use crate::probe::{API, FrameSender, ReceivedPackets, Receivers};

fn allow_rule(protocol: FirewallProtocol, port: Option<u16>, peers: FirewallPeers) -> AllowRule {
    AllowRule { protocol, ports: port.map(|port| (port, port)), peers }
}

/// Sends valid packets from every grain to every destination.
fn probe(lab: &Lab, receivers: &Receivers) -> ReceivedPackets {
    for name in ["a1", "a2", "b1", "b2"] {
        let sender = FrameSender::new(lab, name);
        for (to, last) in
            [("a1", 41), ("a2", 42), ("b1", 51), ("b2", 52), ("a", 11), ("b", 12), ("client", 99)]
        {
            if to == name {
                continue;
            }
            for (family, address) in
                [("/4", IpAddr::V4(lan4(last))), ("/6", IpAddr::V6(lan6(last)))]
            {
                let to = format!("{to}{family}");
                for (how, inside) in [
                    ("udp", IpPayload::Udp(API)),
                    ("tcp-80", IpPayload::Tcp(80)),
                    ("echo", IpPayload::Echo),
                ] {
                    sender.send(&sender.valid_frame(how, (&to, address), inside).bytes());
                }
            }
        }
        for (to, address) in [("internet/4", INTERNET4.into()), ("internet/6", internet6().into())]
        {
            sender.send(&sender.valid_frame("tcp-80", (to, address), IpPayload::Tcp(80)).bytes());
        }
    }
    receivers.listen(Duration::from_millis(400))
}

/// Returns the packets that reached their destination. Fails if a packet only reached another machine.
fn delivered_packets(lab: &Lab, receivers: &Receivers) -> Vec<String> {
    let received = probe(lab, receivers);
    let end = |packet: &str| {
        let to = packet.rsplit(' ').next().unwrap().split('/').next().unwrap().to_owned();
        if ["client", "router"].contains(&to.as_str()) { "lan".to_owned() } else { to }
    };
    let mut all: Vec<String> = received
        .iter()
        .filter(|(packet, receiver)| end(packet) == *receiver)
        .map(|(packet, _)| packet.clone())
        .collect();
    // A packet to a grain on another node is visible on the LAN even if that node drops it.
    let on_its_way = |packet: &str, receiver: &str| {
        receiver == "lan" && GRAINS.iter().any(|grain| grain.0 == end(packet))
    };
    let ways: Vec<_> = received
        .iter()
        .filter(|(packet, receiver)| {
            end(packet) != *receiver && !all.contains(packet) && !on_its_way(packet, receiver)
        })
        .collect();
    assert!(ways.is_empty(), "other machines received: {ways:?}");
    all.sort();
    all
}

#[test]
#[ignore = "needs network"]
fn allow_rule_matches_only_its_protocol_port_and_peers() {
    let (lab, mut nodes) = Lab::with_grains();
    let net = |address: IpAddr, length| FirewallPeers::Net(address, length);
    let anywhere = |protocol, port| allow_rule(protocol, port, FirewallPeers::Anywhere);
    let a = nodes.get_mut("a").unwrap();
    // a1 may connect to every address, a2 to the Internet, b1 to one address, and b2 to none.
    a.set_rules(
        41,
        vec![anywhere(FirewallProtocol::Tcp, Some(80))],
        vec![anywhere(FirewallProtocol::Any, None)],
    );
    a.set_rules(
        42,
        vec![allow_rule(FirewallProtocol::Icmp, None, net(lan4(41).into(), 32))],
        vec![allow_rule(FirewallProtocol::Any, None, FirewallPeers::Internet)],
    );
    let b = nodes.get_mut("b").unwrap();
    b.set_rules(
        51,
        vec![anywhere(FirewallProtocol::Udp, Some(API))],
        vec![allow_rule(FirewallProtocol::Tcp, Some(80), net(lan6(41).into(), 128))],
    );
    b.set_rules(52, vec![allow_rule(FirewallProtocol::Any, None, FirewallPeers::Internet)], vec![]);
    nodes.values().for_each(Node::apply);
    let receivers = Receivers::new(&lab);
    assert_eq!(
        delivered_packets(&lab, &receivers),
        [
            // a1 only reaches grains that allow it: a2 with an IPv4 ping, and b1 with UDP. b2 only accepts packets from
            // the Internet.
            "a1 echo a2/4",
            "a1 echo client/4",
            "a1 echo client/6",
            "a1 tcp-80 client/4",
            "a1 tcp-80 client/6",
            "a1 tcp-80 internet/4",
            "a1 tcp-80 internet/6",
            "a1 udp b1/4",
            "a1 udp b1/6",
            "a1 udp client/4",
            "a1 udp client/6",
            "a2 tcp-80 internet/4",
            "a2 tcp-80 internet/6",
            "b1 tcp-80 a1/6",
        ]
    );
    // After an opening is removed, its existing connections end, too.
    let a = nodes.get_mut("a").unwrap();
    a.set_rules(41, vec![], vec![]);
    a.apply();
    assert_eq!(
        delivered_packets(&lab, &receivers),
        ["a2 tcp-80 internet/4", "a2 tcp-80 internet/6"]
    );
}

#[test]
#[ignore = "needs network"]
fn connections_work_in_both_families_and_the_node_reaches_its_own() {
    let (lab, mut nodes) = Lab::with_grains();
    let anywhere = |port| allow_rule(FirewallProtocol::Tcp, Some(port), FirewallPeers::Anywhere);
    nodes.get_mut("a").unwrap().set_rules(41, vec![anywhere(80)], vec![anywhere(81)]);
    nodes.values().for_each(Node::apply);
    // A program that another test starts can hold a closed socket for a moment, so each port is bound only once.
    let mut listeners = BTreeMap::new();
    for family in [4, 6] {
        let address = |last: u8| -> IpAddr {
            if family == 4 { lan4(last).into() } else { lan6(last).into() }
        };
        for (from, to, last, port, reached) in [
            ("client", "a1", 41, 80, true),
            ("internet", "a1", 41, 80, true),
            ("b", "a1", 41, 80, true),
            ("a", "a1", 41, 80, true),
            ("a", "a1", 41, 82, true),
            ("a", "a2", 42, 80, true),
            ("client", "a1", 41, 82, false),
            ("client", "a2", 42, 80, false),
            ("b", "a2", 42, 80, false),
            ("a1", "client", 99, 81, true),
            ("a1", "client", 99, 80, false),
            ("a1", "b", 12, 81, false),
            ("a2", "a1", 41, 80, false),
            ("b1", "a1", 41, 80, false),
        ] {
            listeners.entry((address(last), port)).or_insert_with(|| {
                lab.enter(to, || std::net::TcpListener::bind((address(last), port)).unwrap())
            });
            let limit = Duration::from_millis(if reached { 5000 } else { 300 });
            let connected = lab.enter(from, || {
                std::net::TcpStream::connect_timeout(&(address(last), port).into(), limit)
            });
            assert_eq!(
                connected.is_ok(),
                reached,
                "{from} to {to}:{port} by IPv{family}: {connected:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs network"]
fn icmp_error_of_another_connection_is_dropped() {
    let (lab, mut nodes) = Lab::with_grains();
    let a = nodes.get_mut("a").unwrap();
    a.set_rules(
        41,
        vec![allow_rule(FirewallProtocol::Tcp, Some(80), FirewallPeers::Anywhere)],
        vec![],
    );
    nodes.values().for_each(Node::apply);
    let receivers = Receivers::new(&lab);
    // A connection of the node itself, whose ports the grain has guessed.
    let node: std::net::SocketAddr = (lan4(11), 4001).into();
    let client = lab.enter("client", || std::net::UdpSocket::bind((lan4(99), 4002)).unwrap());
    lab.enter("a", || {
        let socket = std::net::UdpSocket::bind(node).unwrap();
        socket.send_to(b"x", client.local_addr().unwrap()).unwrap();
    });
    let sender = FrameSender::new(&lab, "a1");
    let quoted = [
        &[3, 3, 0, 0, 0, 0, 0, 0][..],
        &[0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0, 0],
        &lan4(11).octets(),
        &lan4(99).octets(),
        &4001_u16.to_be_bytes(),
        &4002_u16.to_be_bytes(),
        &[0, 9, 0, 0],
    ];
    let error = sender.valid_frame(
        "icmp-error",
        ("a", lan4(11).into()),
        IpPayload::Message(quoted.concat()),
    );
    sender.send(&error.bytes());
    assert_eq!(receivers.listen(Duration::from_millis(400)), ReceivedPackets::new());
}

#[test]
#[ignore = "needs network"]
fn grain_that_allows_all_traffic_cannot_forge_packets() {
    let (lab, mut nodes) = Lab::with_grains();
    let a = nodes.get_mut("a").unwrap();
    let anywhere = || vec![allow_rule(FirewallProtocol::Any, None, FirewallPeers::Anywhere)];
    a.set_rules(41, anywhere(), anywhere());
    a.set_rules(42, anywhere(), anywhere());
    nodes.values().for_each(Node::apply);
    let receivers = Receivers::new(&lab);
    FrameSender::new(&lab, "a1").send_all();
    let received = receivers.listen(Duration::from_millis(400));
    for (to, receiver) in
        [("a2/4", "a2"), ("a2/6", "a2"), ("client/4", "lan"), ("internet/6", "internet")]
    {
        for how in ["udp", "tcp", "echo", "ttl-255"] {
            let packet = format!("a1 {how} {to}");
            assert!(
                received.contains(&(packet.clone(), receiver.to_owned())),
                "{packet} at {receiver}: {received:#?}"
            );
        }
    }
    let honest = ["udp", "tcp", "tcp-80", "echo", "ttl-255"];
    let lies: Vec<_> = received
        .iter()
        .filter(|(packet, receiver)| {
            let how = packet.split(' ').nth(1).unwrap();
            let asks = how == "solicitation" && packet.ends_with(" gateway/6");
            let node = ["a", "b"].contains(&receiver.as_str());
            !asks && (!honest.contains(&how) || node)
        })
        .collect();
    assert!(lies.is_empty(), "{lies:#?}");

    // Without the table, all openings are closed immediately.
    for node in ["a", "b"] {
        lab.nft(node, "flush ruleset");
    }
    FrameSender::new(&lab, "a1").send_all();
    FrameSender::new(&lab, "b1").send_all();
    assert_eq!(receivers.listen(Duration::from_millis(400)), ReceivedPackets::new());
}
