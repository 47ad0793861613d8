//! Tests that a grain can reach nothing without an opening, even if the nftables table is missing.

use std::collections::BTreeMap;
use std::time::Duration;

use scrap_host::net::{NetProblem, interface};

use crate::lab::{GRAINS, Lab, Node};
use crate::probe::{FrameSender, ReceivedPackets, Receivers};

/// Time without packets after which a test stops listening. Frames between namespaces take microseconds.
const QUIET: Duration = Duration::from_millis(400);

/// Sends all kinds of frames from every grain and returns what was received.
fn probe(lab: &Lab, receivers: &Receivers) -> ReceivedPackets {
    for (grain, _, _) in GRAINS {
        FrameSender::new(lab, grain).send_all();
    }
    receivers.listen(QUIET)
}

/// Returns neighbour and route entries that forged packets have caused.
fn forged_entries(lab: &Lab) -> Vec<String> {
    let machines = ["a", "b", "client", "router"];
    let texts = machines.iter().map(|name| {
        lab.ip(name, "neigh show") + &lab.ip(name, "-6 route show") + &lab.ip(name, "route show")
    });
    let lines = texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>());
    // Skip the entries of a node for its own grains, because they are correct.
    lines
        .filter(|line| !line.contains("dev scr"))
        .filter(|line| line.contains("proto ra") || line.contains("lladdr 02:00:00:00:00:"))
        .collect()
}

pub(crate) fn assert_isolated(lab: &Lab, receivers: &Receivers, when: &str) {
    let mut received = probe(lab, receivers);
    // A grain may send a neighbour solicitation for its gateway, like an ARP request.
    received.retain(|(packet, _)| !packet.ends_with(" solicitation gateway/6"));
    assert!(received.is_empty(), "{when}: {} packets were received: {received:#?}", received.len());
    assert_eq!(forged_entries(lab), Vec::<String>::new(), "{when}");
}

fn apply(nodes: &BTreeMap<&'static str, Node>) {
    nodes.values().for_each(Node::apply);
}

#[test]
#[ignore = "needs network"]
fn receivers_detect_packets_without_rules() {
    let (lab, _) = Lab::with_grains();
    for node in ["a", "b"] {
        lab.set(node, "ipv4/ip_forward", "1");
        lab.set(node, "ipv6/conf/all/forwarding", "1");
        lab.set(node, "ipv4/conf/eth0/proxy_arp", "1");
    }
    let received = probe(&lab, &Receivers::new(&lab));
    for (packet, receiver) in [
        ("a1 udp a2/4", "a2"),
        ("a1 udp a2/6", "a2"),
        ("a1 as-client a2/4", "a2"),
        ("a1 udp b1/4", "b1"),
        ("a1 udp a/4", "a"),
        ("a1 udp a/6", "a"),
        ("a1 tcp alias", "a"),
        ("a1 echo host-end", "a"),
        ("a1 udp 224.0.0.1", "a"),
        ("a1 as-nobody 255.255.255.255", "a"),
        ("a1 udp ff02::1", "a"),
        ("a1 vlan-0 a/4", "a"),
        ("a1 advertise-router ff02::1", "a"),
        ("a1 tcp b/4", "b"),
        ("a1 echo client/4", "lan"),
        ("a1 echo router/6", "lan"),
        ("a1 udp internet/4", "internet"),
        ("a1 as-other-mac a/4", "a"),
    ] {
        assert!(
            received.contains(&(packet.to_owned(), receiver.to_owned())),
            "{packet} at {receiver}: {received:#?}"
        );
    }
}

#[test]
#[ignore = "needs network"]
fn traffic_is_blocked_without_a_rule_and_without_a_table() {
    let (lab, nodes) = Lab::with_grains();
    apply(&nodes);
    let receivers = Receivers::new(&lab);
    assert_isolated(&lab, &receivers, "after the rules were applied");

    for node in nodes.keys() {
        lab.nft(node, "flush ruleset");
    }
    assert_isolated(&lab, &receivers, "right after the flush");
    // `scrapd` does not run in this test. Wait, so that entries with a timeout expire.
    receivers.listen(Duration::from_secs(1));
    assert_isolated(&lab, &receivers, "a second after the flush");
    for node in nodes.values() {
        let problems = node.find_problems();
        assert!(matches!(problems[..], [NetProblem::NoTable(_)]), "{problems:?}");
    }

    apply(&nodes);
    for node in nodes.values() {
        assert_eq!(node.find_problems().len(), 0);
    }
    assert_isolated(&lab, &receivers, "after the table was restored");
}

#[test]
#[ignore = "needs network"]
fn restarted_container_is_isolated_before_rules_are_applied() {
    let (lab, nodes) = Lab::with_grains();
    apply(&nodes);
    let receivers = Receivers::new(&lab);
    for (grain, node, last) in GRAINS {
        let attachment = &crate::lab::attachment(last, vec![], vec![]);
        lab.detach(node, attachment);
        lab.attach(node, grain, attachment);
    }
    assert_isolated(&lab, &receivers, "after new interfaces were created");
    let host = interface(&crate::lab::attachment(41, vec![], vec![])).host;
    let filter = || lab.run("a", &format!("tc qdisc show dev {host} clsact"));
    assert_eq!(filter(), "", "this test creates interfaces without the filter");
    apply(&nodes);
    assert_ne!(filter(), "");
    assert_eq!(nodes["a"].find_problems().len(), 0);
}

#[test]
#[ignore = "needs network"]
fn removed_grain_has_no_connectivity() {
    let (lab, mut nodes) = Lab::with_grains();
    apply(&nodes);
    nodes.values_mut().for_each(|node| node.wanted.clear());
    apply(&nodes);
    let receivers = Receivers::new(&lab);
    assert_isolated(&lab, &receivers, "after the grains were removed");
    lab.nft("a", "flush ruleset");
    lab.nft("b", "flush ruleset");
    assert_isolated(&lab, &receivers, "after the grains and the tables were removed");
}
