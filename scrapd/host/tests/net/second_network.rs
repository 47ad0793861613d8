//! Tests grains that have an address in a second network.

use std::future::ready;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::Duration;

use scrap_host::net::{
    AllowRule, Attachment, ClusterAddresses, FirewallPeers, FirewallProtocol, NetError, NetProblem,
    SecondAddresses,
};
use scrap_schema::id::GrainId;

use crate::lab::{Lab, Node, attachment, lan4, lan6};

fn device4(last: u8) -> IpAddr {
    [10, 0, 20, last].into()
}

fn device6(last: u8) -> IpAddr {
    format!("fd20::{last}").parse().unwrap()
}

/// Connects node a to the network `devices`, which has one device.
fn add_device(lab: &Lab) {
    lab.create_namespace("device");
    let peer = lab.namespace_name("device");
    lab.ip("a", &format!("link add name eth1 type veth peer name eth0 netns {peer}"));
    for (name, interface, last) in [("a", "eth1", 11), ("device", "eth0", 99)] {
        lab.ip(name, &format!("addr add {}/24 dev {interface}", device4(last)));
        lab.ip(name, &format!("addr add {}/64 dev {interface} nodad", device6(last)));
        lab.ip(name, &format!("link set {interface} up"));
    }
}

/// Creates a grain on node a that allows all TCP connections.
fn start(lab: &Lab, node: &mut Node, space: &str, last: u8, has_second: bool) {
    let all = || {
        vec![AllowRule {
            protocol: FirewallProtocol::Tcp,
            ports: None,
            peers: FirewallPeers::Anywhere,
        }]
    };
    let second = has_second.then(|| SecondAddresses {
        network: "devices".parse().unwrap(),
        v4: Some([10, 0, 20, last].into()),
        v6: format!("fd20::{last}").parse().ok(),
    });
    let grain = Attachment { second, ..attachment(last, all(), all()) };
    node.wanted.insert(grain.grain, grain.clone());
    node.apply();
    lab.create_namespace(space);
    let interface = node.block_on(|net| ready(net.interface(&grain, &ClusterAddresses::default())));
    lab.create_interface("a", space, &interface);
    node.apply();
}

/// Connects to an address of the server. Returns the address that the server sees, or `None` if it is not reachable.
fn source(lab: &Lab, client: &str, server: &str, address: IpAddr) -> Option<IpAddr> {
    let listener = lab.enter(server, || TcpListener::bind((address, 80)).unwrap());
    let limit = Duration::from_secs(2);
    let _stream =
        lab.enter(client, || TcpStream::connect_timeout(&(address, 80).into(), limit).ok())?;
    Some(listener.accept().unwrap().1.ip())
}

#[test]
#[ignore = "needs network"]
fn grain_uses_its_address_in_each_network() {
    let lab = Lab::new();
    add_device(&lab);
    let mut node = lab.node("a");
    for (space, last, has_second) in [("a1", 41, true), ("a2", 42, true), ("b1", 43, false)] {
        start(&lab, &mut node, space, last, has_second);
    }
    for (client, server, address, expected) in [
        ("device", "a1", device4(41), Some(device4(99))),
        ("device", "a1", device6(41), Some(device6(99))),
        ("a1", "device", device4(99), Some(device4(41))),
        ("a1", "device", device6(99), Some(device6(41))),
        ("a1", "a2", device4(42), Some(device4(41))),
        ("client", "a1", lan4(41).into(), Some(lan4(99).into())),
        ("a1", "client", lan4(99).into(), Some(lan4(41).into())),
        ("a1", "client", lan6(99).into(), Some(lan6(41).into())),
        // A grain without the second network cannot reach it.
        ("b1", "client", lan4(99).into(), Some(lan4(43).into())),
        ("b1", "device", device4(99), None),
        ("b1", "a2", device4(42), None),
    ] {
        assert_eq!(source(&lab, client, server, address), expected, "{client} to {address}");
    }
    assert_eq!(node.find_problems().len(), 0);
    // Without the interface, only the second network is missing.
    lab.ip("a", "link del eth1");
    node.apply();
    let problems = node.find_problems();
    let is_second =
        |it: &NetProblem| matches!(it, NetProblem::Refused(NetError::SecondNetwork { .. }));
    assert!(problems.iter().any(is_second), "{problems:?}");
    // The grain cannot start like this, because it would not use its second address later.
    let error = node.block_on(|net| net.apply_for(GrainId(41), &node.wanted)).unwrap_err();
    assert!(error.to_string().contains("this node has no interface `eth1`"), "{error}");
    assert_eq!(source(&lab, "client", "a1", lan4(41).into()), Some(lan4(99).into()));
}
