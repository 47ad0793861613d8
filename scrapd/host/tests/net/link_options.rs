//! Tests grains that keep their MAC address, and grains that discover devices.

use std::future::ready;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use scrap_host::net::{
    AllowRule, Attachment, ClusterAddresses, FirewallPeers, FirewallProtocol, LinkOptions,
};
use scrap_schema::spec::Discovery::{self, Dhcp, Mdns, Ssdp};

use crate::lab::{Lab, Node, attachment, lan4, lan6};

const MDNS: (Ipv4Addr, u16) = (Ipv4Addr::new(224, 0, 0, 251), 5353);
const SSDP: (Ipv4Addr, u16) = (Ipv4Addr::new(239, 255, 255, 250), 1900);
const ANY: Ipv4Addr = Ipv4Addr::UNSPECIFIED;
const LIMIT: Duration = Duration::from_secs(20);

/// Starts a grain that accepts TCP and may send nothing.
fn start(
    lab: &Lab,
    (name, node): (&str, &mut Node),
    space: &str,
    last: u8,
    options: LinkOptions,
) -> Attachment {
    let tcp =
        AllowRule { protocol: FirewallProtocol::Tcp, ports: None, peers: FirewallPeers::Anywhere };
    let grain = Attachment {
        links: [options, LinkOptions::default()],
        ..attachment(last, vec![tcp], vec![])
    };
    node.wanted.insert(grain.grain, grain.clone());
    node.apply();
    lab.create_namespace(space);
    let interface = node.block_on(|net| ready(net.interface(&grain, &ClusterAddresses::default())));
    lab.create_interface(name, space, &interface);
    node.apply();
    grain
}

fn discovers(protocols: &[Discovery]) -> LinkOptions {
    LinkOptions { keeps_mac: false, discovery: protocols.iter().copied().collect() }
}

#[test]
#[ignore = "needs network"]
fn network_sees_the_mac_address_of_the_grain_on_every_node() {
    let lab = Lab::new();
    let mac = "02:00:00:00:00:29";
    // The client drops all frames of the grain with another source, as a strict router would.
    lab.nft("client", "add table inet strict");
    lab.nft("client", "add chain inet strict in { type filter hook input priority 0 ; }");
    for source in [format!("ip saddr {}", lan4(41)), format!("ip6 saddr {}", lan6(41))] {
        lab.nft("client", &format!("add rule inet strict in {source} ether saddr != {mac} drop"));
    }
    for (name, space) in [("a", "a1"), ("b", "b1")] {
        let mut node = lab.node(name);
        let keeps = LinkOptions { keeps_mac: true, ..LinkOptions::default() };
        let grain = start(&lab, (name, &mut node), space, 41, keeps);
        node.block_on(|net| net.announce(&grain)).unwrap();
        for address in [IpAddr::V4(lan4(41)), IpAddr::V6(lan6(41))] {
            let _listener = lab.enter(space, || TcpListener::bind((address, 80)).unwrap());
            lab.enter("client", || {
                TcpStream::connect_timeout(&(address, 80).into(), LIMIT).unwrap()
            });
            let known = lab.ip("client", &format!("neigh show {address}"));
            assert!(known.contains(mac), "on {name}: {known}");
        }
        assert!(
            lab.run(name, "bridge fdb show dev eth0").contains(mac),
            "the card does not receive it"
        );
        lab.detach(name, &grain);
        node.block_on(|net| net.restore_host()).unwrap();
        assert!(!lab.ip(name, "link").contains(mac) && lab.nft(name, "list ruleset").is_empty());
    }
}

fn socket(lab: &Lab, space: &str, port: u16) -> UdpSocket {
    let socket = lab.enter(space, || UdpSocket::bind((ANY, port)).unwrap());
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    socket.set_broadcast(true).unwrap();
    socket.set_multicast_loop_v4(false).unwrap();
    socket
}

fn member(lab: &Lab, space: &str, (group, port): (Ipv4Addr, u16)) -> UdpSocket {
    let socket = socket(lab, space, port);
    socket.join_multicast_v4(&group, &ANY).unwrap();
    socket
}

/// Checks that this text is the next one that arrives, and returns its source.
#[track_caller]
fn receive(socket: &UdpSocket, expected: &str) -> SocketAddr {
    let mut text = [0; 64];
    let (length, from) = socket.recv_from(&mut text).unwrap();
    assert_eq!(String::from_utf8_lossy(&text[..length]), expected);
    from
}

#[track_caller]
fn assert_empty(socket: &UdpSocket) {
    socket.set_nonblocking(true).unwrap();
    socket.recv_from(&mut [0; 64]).unwrap_err();
}

#[test]
#[ignore = "needs network"]
fn queries_and_their_answers_pass_in_both_directions() {
    let lab = Lab::new();
    let (mut a, mut b) = (lab.node("a"), lab.node("b"));
    start(
        &lab,
        ("a", &mut a),
        "a1",
        41,
        LinkOptions { keeps_mac: true, ..discovers(&[Mdns, Ssdp]) },
    );
    start(&lab, ("a", &mut a), "a2", 42, discovers(&[Mdns, Ssdp]));
    start(&lab, ("b", &mut b), "b1", 51, discovers(&[Mdns, Ssdp]));
    for group in [MDNS, SSDP] {
        for (asker, server) in
            [("a1", "client"), ("client", "a1"), ("client", "a2"), ("a1", "a2"), ("a1", "b1")]
        {
            let (query, service) = (socket(&lab, asker, 0), member(&lab, server, group));
            query.send_to(b"who", group).unwrap();
            service.send_to(b"me", receive(&service, "who")).unwrap();
            receive(&query, "me");
        }
    }
    // A flush of all rules removes the table, and the daemon restores it.
    lab.nft("a", "flush ruleset");
    a.apply();
    let service = member(&lab, "a1", MDNS);
    socket(&lab, "client", 0).send_to(b"again", MDNS).unwrap();
    receive(&service, "again");
}

#[test]
#[ignore = "needs network"]
fn discovery_opens_nothing_else() {
    let lab = Lab::new();
    let mut a = lab.node("a");
    start(&lab, ("a", &mut a), "a1", 41, discovers(&[Mdns]));
    start(&lab, ("a", &mut a), "a2", 42, LinkOptions::default());
    let spaces = [("a1", 41), ("client", 99), ("a2", 42), ("a", 11)];
    let others = [SSDP, (MDNS.0, 5354), (Ipv4Addr::BROADCAST, 67), (Ipv4Addr::BROADCAST, 68)];
    let listen = |space, (to, port): (Ipv4Addr, u16)| match to.is_multicast() {
        true => member(&lab, space, (to, port)),
        false => socket(&lab, space, port),
    };
    let closed: Vec<_> =
        spaces.iter().take(3).map(|it| others.map(|to| listen(it.0, to))).collect();
    let (inside, outside, plain) =
        (member(&lab, "a1", MDNS), member(&lab, "client", MDNS), member(&lab, "a2", MDNS));
    let node = socket(&lab, "a", 5354);
    for sockets in &closed {
        for (socket, to) in sockets.iter().zip(others.into_iter().rev()) {
            socket.send_to(b"no", to).unwrap();
        }
        spaces.iter().for_each(|(_, last)| drop(sockets[0].send_to(b"no", (lan4(*last), 5354))));
    }
    plain.send_to(b"no", MDNS).unwrap();
    // These take the same ways after the others.
    inside.send_to(b"out", MDNS).unwrap();
    receive(&outside, "out");
    outside.send_to(b"in", MDNS).unwrap();
    receive(&inside, "in");
    assert_empty(&plain);
    for (sockets, (space, last)) in closed.iter().zip(spaces) {
        for socket in sockets.iter().chain((space == "client").then_some(&node)) {
            socket.set_nonblocking(true).unwrap();
            let mut sources = std::iter::from_fn(|| Some(socket.recv_from(&mut [0; 8]).ok()?.1));
            assert_eq!(sources.find(|it| it.ip() != lan4(last)), None, "{space} {socket:?}");
        }
    }
}

#[test]
#[ignore = "needs network"]
fn dhcp_server_in_a_grain_gives_a_device_its_address() {
    let lab = Lab::new();
    let mut a = lab.node("a");
    start(&lab, ("a", &mut a), "a1", 41, discovers(&[Dhcp]));
    let (server, renewal) = (socket(&lab, "a1", 67), socket(&lab, "client", 68));
    renewal.send_to(b"renew", (lan4(41), 67)).unwrap();
    server.send_to(b"ack", receive(&server, "renew")).unwrap();
    receive(&renewal, "ack");
    drop((server, renewal));

    let folder = tempfile::tempdir().unwrap();
    let (pid, leases) = (folder.path().join("pid"), folder.path().join("leases"));
    let range = format!("--dhcp-range={0},{0}", lan4(200));
    let files = format!("--pid-file={} --dhcp-leasefile={}", pid.display(), leases.display());
    lab.run(
        "a1",
        &format!("dnsmasq --conf-file=/dev/null --user=root --port=0 --no-ping {range} {files}"),
    );
    let client = |options: &str| {
        let command = format!("udhcpc -i eth0 -f -q -n -t 10 -T 1 -s /bin/true {options}");
        lab.enter("client", || {
            crate::lab::attempt("busybox", &command.split_whitespace().collect::<Vec<_>>())
        })
    };
    // The server answers to the MAC address of the client, and with `-B` by a broadcast.
    let results = [client(""), client("-B")];
    crate::lab::run("kill", &["-KILL", std::fs::read_to_string(pid).unwrap().trim()]);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}
