//! Tests the counters of the packets that `egress` drops.

use std::net::{IpAddr, UdpSocket};

use scrap_host::net::{AllowRule, FirewallPeers, FirewallProtocol};
use scrap_schema::id::GrainId;

use crate::lab::{INTERNET4, Lab, Node, attempt, internet6, lan4, lan6};

/// Returns the number of dropped packets of a grain, and their destinations.
fn drops(node: &Node, grain: GrainId) -> (u64, Vec<String>) {
    let problems = node.find_problems();
    assert!(problems.is_empty(), "counters are no change of the table: {problems:?}");
    let drops = node.block_on(async |net| net.egress_drops(&[grain]).await).remove(&grain).unwrap();
    (drops.packets, drops.destinations.iter().map(ToString::to_string).collect())
}

#[test]
#[ignore = "needs network"]
fn dropped_packets_are_counted_with_their_destinations() {
    let (lab, mut nodes) = Lab::with_grains();
    let a = nodes.get_mut("a").unwrap();
    let allowed = AllowRule {
        protocol: FirewallProtocol::Udp,
        ports: Some((53, 53)),
        peers: FirewallPeers::Net(INTERNET4.into(), 32),
    };
    a.set_rules(41, vec![], vec![allowed.clone()]);
    a.apply();
    // Afterwards the grain has resolved its gateways, so the kernel handles each packet before `send_to` returns.
    let ping = |address: IpAddr| {
        lab.enter("a1", || attempt("ping", &["-c", "1", "-W", "1", &address.to_string()]))
    };
    ping(INTERNET4.into()).unwrap_err();
    ping(internet6().into()).unwrap_err();
    let send = |address: IpAddr, port| {
        lab.enter("a1", || {
            UdpSocket::bind("[::]:0").unwrap().send_to(b"x", (address, port)).unwrap()
        })
    };
    send(INTERNET4.into(), 53);
    send(lan4(11).into(), 7273);
    send(lan6(99).into(), 25);
    let (packets, mut destinations) = drops(a, GrainId(41));
    destinations.sort();
    assert_eq!(packets, 4);
    assert_eq!(
        destinations,
        ["192.168.60.11:7273/udp", "2a02:8::8/icmp", "8.8.8.8/icmp", "[fd00:60::99]:25/udp"]
    );
    assert_eq!(drops(a, GrainId(42)), (0, vec![]));

    // A change of another grain replaces the table.
    send(lan6(99).into(), 25);
    a.set_rules(42, vec![], vec![allowed]);
    a.apply();
    send(lan4(99).into(), 1);
    send(lan4(99).into(), 1);
    let (packets, destinations) = drops(a, GrainId(41));
    assert_eq!((packets, destinations.len()), (7, 5));
    assert_eq!(destinations[0], "192.168.60.99:1/udp");
}
