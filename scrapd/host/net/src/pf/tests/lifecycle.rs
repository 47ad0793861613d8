//! Tests the start and the end of grains, and what jails and daemons leave behind.

use expect_test::expect_file;

use super::*;
use crate::pf::machine::parse_ifconfig;

fn server(last: u8) -> Attachment {
    grain(last, everything(), vec![])
}

fn assert_is_clean(node: &Node) {
    let (kernel, new) = (node.kernel(), Kernel::new());
    assert_eq!(kernel.links.len(), new.links.len(), "{:?}", kernel.links);
    assert_eq!((&kernel.routes, &kernel.neighbours), (&new.routes, &new.neighbours));
}

#[tokio::test]
async fn rules_and_commands_match_expected_text() {
    let network = FirewallPeers::Net(lan(7, true), 24);
    let range =
        AllowRule { protocol: FirewallProtocol::Udp, ports: Some((5000, 5100)), peers: network };
    let ingress = vec![
        allow(FirewallProtocol::Tcp, Some(80), FirewallPeers::Anywhere),
        allow(FirewallProtocol::Icmp, None, FirewallPeers::Anywhere),
        range,
    ];
    let web = grain(41, ingress, vec![allow(FirewallProtocol::Any, None, FirewallPeers::Internet)]);
    let home = with_second_network(Attachment { v6: None, ..grain(42, vec![], vec![]) });
    let mut node = Node::new().await;
    node.grains = [web, home].map(|grain| (grain.grain, grain)).into();
    node.apply().await;
    expect_file!["rules.golden"].assert_eq(&node.kernel().loaded);
    let added = node.changes().join("\n");
    node.net.restore_host().await.unwrap();
    let text = format!("# apply\n{added}\n# restore_host\n{}\n", node.changes().join("\n"));
    expect_file!["commands.golden"].assert_eq(&text);
    assert_is_clean(&node);
    assert_eq!(node.kernel().loaded, "");
    assert!(!node.folder.path().join("network.json").exists());
}

#[tokio::test]
async fn apply_changes_nothing_twice_even_after_a_restart_of_the_daemon() {
    let mut node = Node::with([server(41), with_second_network(server(42))]).await;
    node.changes();
    node.apply().await;
    node.restart_daemon().await;
    assert_eq!(node.problems().await, [""; 0]);
    node.apply().await;
    assert_eq!(node.changes(), [""; 0]);
}

#[tokio::test]
async fn grain_starts_again_whatever_its_last_jail_has_left() {
    type End = fn(&Node);
    let ends: [(&str, End); 3] = [
        ("disconnected", |node| node.remove_jail(41)),
        ("the dying jail keeps the inner end", |node| node.kernel().kill_jail("jail41")),
        ("the inner end returns with another name", |node| {
            node.run(&format!("ifconfig -j jail41 {} name eth0", node.interface(41).guest));
            node.run("ifconfig eth0 -vnet jail41");
            node.kernel().kill_jail("jail41");
        }),
    ];
    for (case, end) in ends {
        let mut node = Node::with([server(41)]).await;
        end(&node);
        assert!(!node.serves(41), "{case}");
        node.start(server(41)).await;
        assert!(node.serves(41), "{case}");
        assert_eq!(
            node.kernel().links.iter().filter(|link| link.pair.is_some()).count(),
            2,
            "{case}"
        );
    }
}

#[tokio::test]
async fn keeper_connects_a_new_jail_without_the_daemon() {
    let node = Node::with([server(41)]).await;
    node.remove_jail(41);
    node.create_jail(41);
    assert!(node.serves(41));
    assert_eq!(node.problems().await, [""; 0]);
}

#[tokio::test]
async fn running_jail_is_cut_off_while_its_grain_is_not_required() {
    let node = Node::with([server(41)]).await;
    let pair = || node.kernel().link("", &host_end(41)).unwrap().pair;
    let before = pair();
    node.net.apply(&BTreeMap::new()).await.unwrap();
    assert!(node.kernel().neighbours.is_empty(), "the node must not answer for the grain");
    assert_eq!(node.send(Packet::udp(lan(41, true), lan(NODE, true), 53)), None);
    let error = node.net.restore_host().await.unwrap_err();
    assert!(matches!(error, NetError::Attached { .. }), "{error}");
    node.apply().await;
    assert!(node.serves(41));
    assert_eq!(pair(), before);
}

#[tokio::test]
async fn new_daemon_without_a_record_removes_what_a_killed_grain_has_left() {
    let mut node = Node::with([with_second_network(server(41))]).await;
    node.kernel().kill_jail("jail41");
    std::fs::write(node.folder.path().join("network.json"), "damaged").unwrap();
    node.restart_daemon().await;
    node.grains.clear();
    node.apply().await;
    assert_is_clean(&node);
    assert!(!node.kernel().loaded.contains(&host_end(41)));
}

#[tokio::test]
async fn published_address_outside_the_lan_is_removed_without_its_route() {
    let mut node = Node::with([Attachment { v6: "2a01:61::41".parse().ok(), ..server(41) }]).await;
    assert!(node.connects(Packet::tcp(internet(false), ip("2a01:61::41"), 80)));
    node.run("route -n delete -inet6 -host 2a01:61::41");
    node.remove_jail(41);
    node.grains.clear();
    node.apply().await;
    assert_is_clean(&node);
}

#[tokio::test]
async fn route_to_the_node_follows_its_address() {
    let mut node = Node::with([server(41)]).await;
    node.kernel().has_addresses_per_fib = true;
    node.run("ifconfig em0 inet 192.168.60.42/24 alias");
    node.apply().await;
    assert!(node.connects(Packet::tcp(lan(42, true), lan(41, true), 80)));
    node.run("ifconfig em0 inet 192.168.60.42 -alias");
    node.start(server(42)).await;
    assert!(node.serves(42));
    assert_eq!(node.problems().await, [""; 0]);
}

#[tokio::test]
async fn entries_of_other_programs_stay() {
    let node = Node::new().await;
    node.run("ifconfig epair create group vms fib 0");
    node.run("route -n add -inet -host 192.168.60.77 -iface em0");
    node.run("arp -s 192.168.60.77 02:00:00:00:00:77 pub");
    node.changes();
    node.apply().await;
    assert_eq!(node.changes(), ["pfctl -a scrap -o none -f -"]);
}

#[tokio::test]
async fn invalid_grain_gets_no_epair_and_does_not_affect_others() {
    let mut node = Node::new().await;
    node.grains.insert(GrainId(NODE.into()), server(NODE));
    node.start(server(41)).await;
    let error = node.net.apply_for(GrainId(NODE.into()), &node.grains).await.unwrap_err();
    assert!(error.to_string().contains("is an address of this node"), "{error}");
    assert!(node.serves(41) && node.kernel().link("", &host_end(NODE)).is_err());
}

#[test]
fn ifconfig_output_is_parsed_with_tunnels_and_scopes() {
    let text = "vtnet0: flags=1008843<UP,BROADCAST,RUNNING,SIMPLEX,MULTICAST,LOWER_UP> metric 0 mtu 1500\n\
        \tdescription: inet 1.2.3.4\n\
        \tether 58:9c:fc:00:00:11\n\
        \tinet 192.168.60.11 netmask 0xffffff00 broadcast 192.168.60.255\n\
        \tinet6 fe80::11%vtnet0 prefixlen 64 scopeid 0x1\n\
        \tnd6 options=23<PERFORMNUD,ACCEPT_RTADV,AUTO_LINKLOCAL>\n\
        tun0: flags=1008050<POINTOPOINT,RUNNING,MULTICAST,LOWER_UP> metric 0 mtu 1500\n\
        \tinet 10.8.0.2 --> 10.8.0.1 netmask 0xfffffffc\n\
        \ttunnel inet 192.168.60.11 --> 9.9.9.9\n\
        \ttunnelfib: 3\n\
        \tnd6 options=29<PERFORMNUD,IFDISABLED,AUTO_LINKLOCAL>\n";
    let summary = parse_ifconfig(text).into_iter().map(|(name, it)| {
        let networks: Vec<String> = it.link.addresses.values().map(Prefix::to_string).collect();
        (name, it.link.up, it.link.mac, it.fib, it.v6_disabled, networks.join(" "))
    });
    let expected = [
        ("tun0".to_owned(), false, None, 0, true, "10.8.0.0/30".to_owned()),
        (
            "vtnet0".to_owned(),
            true,
            Some(UPLINK_MAC),
            0,
            false,
            "192.168.60.0/24 fe80::/64".to_owned(),
        ),
    ];
    assert_eq!(summary.collect::<Vec<_>>(), expected);
}
