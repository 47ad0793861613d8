//! Tests that the packets of a held grain leave only with the verdict of the daemon.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use scrap_host::net::{AllowRule, FirewallPeers, FirewallProtocol, PacketQueue};
use scrap_schema::id::GrainId;

use crate::lab::{Lab, lan4, lan6};

#[test]
#[ignore = "needs network"]
fn packets_leave_only_with_a_verdict_also_after_a_restart() {
    let (lab, mut nodes) = Lab::with_grains();
    let mut node = nodes.remove("a").unwrap();
    let all = || {
        vec![AllowRule {
            protocol: FirewallProtocol::Udp,
            ports: None,
            peers: FirewallPeers::Anywhere,
        }]
    };
    for last in [41, 42] {
        node.set_rules(last, all(), all());
    }
    node.net.set_held(&[GrainId(41)].into(), true);
    node.apply();
    // The next daemon begins with a state in which the grain is not held.
    let mut next = lab.node("a");
    next.wanted = node.wanted.clone();
    next.net.set_held(&BTreeSet::new(), false);
    next.apply();
    assert!(next.net.holds(GrainId(41)));
    let families: [[IpAddr; 2]; 2] =
        [[lan4(41).into(), lan4(42).into()], [lan6(41).into(), lan6(42).into()]];
    for [from, to] in families {
        let sender = lab.enter("a1", || UdpSocket::bind((from, 0)).unwrap());
        let receiver = lab.enter("a2", || UdpSocket::bind((to, 0)).unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let send =
            |text: &str| sender.send_to(text.as_bytes(), receiver.local_addr().unwrap()).unwrap();
        let set_rules = |wanted| next.block_on(|net| net.set_queue_rules(wanted)).unwrap();
        let receive = || {
            let mut text = [0; 32];
            let length = receiver.recv(&mut text).unwrap();
            String::from_utf8_lossy(&text[..length]).into_owned()
        };
        let pass = |text: &str, releases: bool| {
            let queue = lab.enter("a", || PacketQueue::open().unwrap());
            send(text);
            let packets = queue.receive().unwrap();
            assert!(matches!(packets[..], [packet] if packet.is_answer), "{packets:?}");
            queue.answer(&packets, releases).unwrap();
        };
        set_rules(true);
        // After this one the neighbours are known, so that the kernel handles each packet before `send` returns.
        pass("first", true);
        assert_eq!(receive(), "first");
        send("without a reader");
        set_rules(false);
        send("without the rule");
        set_rules(true);
        pass("dropped", false);
        pass("released", true);
        assert_eq!(receive(), "released", "{from}");
    }
    next.net.set_held(&BTreeSet::new(), true);
    next.apply();
    assert!(!next.net.holds(GrainId(41)));
}
