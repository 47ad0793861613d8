//! Tests the backend for pf on a FreeBSD kernel. Each test of this file runs again in a VNET jail that represents the
//! node, so it changes neither pf nor the routes of the machine. The client and the grains are jails in that jail.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::process::{Command, Output};
use std::time::Duration;

use scrap_host::net::{
    AllowRule, AnyNet, Attachment, ClusterAddresses, FirewallPeers, FirewallProtocol, NetProblem,
    NetSettings, bind_broadcast, jail_connect_commands, send_broadcast,
};
use scrap_schema::id::GrainId;

mod runtime;

/// Variable that is set in the jail of the node.
const IN_NODE: &str = "SCRAP_TEST_IN_NODE";
const NODE: u8 = 11;
const CLIENT: u8 = 99;
/// The rules of the manual.
const PF_CONF: &str =
    "set skip on lo0\nset reassemble yes\nether anchor \"scrap\"\nanchor \"scrap\"\n";

#[expect(clippy::disallowed_methods, reason = "the test sets up jails with programs")]
fn output(words: &[&str]) -> Output {
    Command::new(words[0]).args(&words[1..]).env(IN_NODE, "1").output().unwrap()
}

fn run_words(words: &[&str]) -> String {
    let output = output(words);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{words:?}: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    text
}

fn run(line: &str) -> String {
    run_words(&line.split(' ').collect::<Vec<_>>())
}

/// Starts the test again in the jail of the node, and runs its body there.
async fn in_node(test: &str, body: impl Future<Output = ()>) {
    struct Jail(String);
    impl Drop for Jail {
        fn drop(&mut self) {
            output(&["jail", "-R", &self.0]);
        }
    }
    if std::env::var_os(IN_NODE).is_some() {
        return body.await;
    }
    run("kldload -n pf if_epair");
    let jail = Jail(format!("scrap_{}_{test}", std::process::id()));
    run(&format!("jail -c name={} path=/ vnet persist children.max=8", jail.0));
    let program = std::env::current_exe().unwrap();
    let name = format!("freebsd::{test}");
    let text =
        run_words(&["jexec", &jail.0, program.to_str().unwrap(), "--ignored", "--exact", &name]);
    assert!(text.contains("1 passed"), "{text}");
}

fn addresses(last: u8) -> [IpAddr; 2] {
    [format!("192.168.60.{last}"), format!("fd00:60::{last}")].map(|text| text.parse().unwrap())
}

fn create_jail(last: u8) -> String {
    let name = format!("machine{last}");
    run(&format!("jail -c name={name} path=/ vnet persist"));
    run(&format!("ifconfig -j {name} lo0 inet 127.0.0.1/8 up"));
    name
}

/// Returns whether an echo request gets an answer, for IPv4 and for IPv6.
fn pings(from: u8, to: u8) -> [bool; 2] {
    let jail = format!("machine{from}");
    let enter: &[&str] = if from == NODE { &[] } else { &["jexec", &jail] };
    addresses(to).map(|address| {
        let address = address.to_string();
        output(&[enter, &["ping", "-o", "-t", "3", &address]].concat()).status.success()
    })
}

struct Node {
    net: AnyNet,
    grains: BTreeMap<GrainId, Attachment>,
    folder: tempfile::TempDir,
}

impl Node {
    /// Prepares the node as the manual describes, and starts three grains. 41 and 42 allow all connections, 43 none.
    async fn new() -> Self {
        run("ifconfig lo0 inet 127.0.0.1/8 up");
        run("sysctl net.fibs=8 net.inet.ip.forwarding=1 net.inet6.ip6.forwarding=1");
        let uplink = run("ifconfig epair create").trim().to_owned();
        let (other, client) =
            (format!("{}b", uplink.strip_suffix('a').unwrap()), create_jail(CLIENT));
        run(&format!("ifconfig {other} vnet {client}"));
        for (end, last) in [(uplink.clone(), NODE), (format!("-j {client} {other}"), CLIENT)] {
            let [v4, v6] = addresses(last);
            run(&format!("ifconfig {end} inet6 no_dad -ifdisabled"));
            run(&format!("ifconfig {end} inet {v4}/24 up"));
            run(&format!("ifconfig {end} inet6 {v6}/64"));
        }
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("pf.conf"), PF_CONF).unwrap();
        let (table, memory) = ("scrap".to_owned(), folder.path().join("network.json"));
        let net =
            AnyNet::open(NetSettings { uplink, others: BTreeMap::new(), table, memory }).unwrap();
        let mut node = Self { net, grains: BTreeMap::new(), folder };
        node.start_pf();
        for last in [41, 42, 43] {
            node.start(last).await;
        }
        node
    }

    fn start_pf(&self) {
        run_words(&["pfctl", "-f", self.folder.path().join("pf.conf").to_str().unwrap()]);
        if !run("pfctl -s info").contains("Status: Enabled") {
            run("pfctl -e");
        }
    }

    async fn start(&mut self, last: u8) {
        let all = AllowRule {
            protocol: FirewallProtocol::Any,
            ports: None,
            peers: FirewallPeers::Anywhere,
        };
        let rules = if last == 43 { vec![] } else { vec![all] };
        let grain = Attachment {
            grain: GrainId(last.into()),
            mac: [2, 0, 0, 0, 0, last],
            v4: Some([192, 168, 60, last].into()),
            v6: format!("fd00:60::{last}").parse().ok(),
            second: None,
            ingress: rules.clone(),
            egress: rules,
            links: Default::default(),
            exceptions: Default::default(),
        };
        self.grains.insert(grain.grain, grain.clone());
        self.net.apply_for(grain.grain, &self.grains).await.unwrap();
        let interface = self.net.interface(&grain, &ClusterAddresses::default());
        for command in jail_connect_commands(&interface, &create_jail(last)) {
            run(&command.join(" "));
        }
        self.net.announce(&grain).await.unwrap();
        self.net.apply_for(grain.grain, &self.grains).await.unwrap();
    }

    async fn assert_no_problems(&self) {
        let problems = self.net.find_problems(&self.grains).await;
        assert!(problems.is_empty(), "{problems:?}");
    }
}

#[tokio::test]
#[ignore = "needs vnet"]
async fn rules_decide_which_machines_connect() {
    in_node("rules_decide_which_machines_connect", async {
        let node = Node::new().await;
        node.assert_no_problems().await;
        for (from, to, expected) in [
            (CLIENT, 41, true),
            (41, CLIENT, true),
            (41, 42, true),
            (NODE, 43, true),
            (CLIENT, 43, false),
            (43, CLIENT, false),
            (41, 43, false),
            (43, 41, false),
            (41, NODE, false),
        ] {
            assert_eq!(pings(from, to), [expected; 2], "{from} to {to}");
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs vnet"]
async fn grains_are_isolated_without_pf() {
    in_node("grains_are_isolated_without_pf", async {
        let node = Node::new().await;
        for fault in ["pfctl -a scrap -F all", "pfctl -F all", "pfctl -d"] {
            assert_eq!(pings(CLIENT, 41), [true; 2], "before {fault}");
            run(fault);
            for (from, to) in [(CLIENT, 41), (41, CLIENT), (41, 42), (41, NODE)] {
                assert_eq!(pings(from, to), [false; 2], "{fault}: {from} to {to}");
            }
            let problems = node.net.find_problems(&node.grains).await;
            let is_reported =
                matches!(problems[..], [NetProblem::AnchorChanged(_) | NetProblem::Host(_)]);
            assert!(is_reported, "{fault}: {problems:?}");
            assert_eq!(node.net.apply(&node.grains).await.is_ok(), fault.contains("-a scrap"));
            node.start_pf();
            node.net.apply(&node.grains).await.unwrap();
            node.assert_no_problems().await;
        }
        assert_eq!(pings(CLIENT, 41), [true; 2]);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs vnet"]
async fn probe_finds_only_addresses_in_use() {
    in_node("probe_finds_only_addresses_in_use", async {
        let node = Node::new().await;
        for (last, expected) in [(CLIENT, true), (77, false)] {
            for address in addresses(last) {
                let in_use = node.net.in_use(&node.grains[&GrainId(41)], address).await.unwrap();
                assert_eq!(in_use, expected, "{address}");
            }
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs vnet"]
async fn removed_jails_leave_nothing_behind() {
    in_node("removed_jails_leave_nothing_behind", async {
        let mut node = Node::new().await;
        run("jail -R machine41");
        node.start(41).await;
        assert_eq!(pings(CLIENT, 41), [true; 2]);
        run("jail -R machine41 machine42 machine43");
        node.net.restore_host().await.unwrap();
        assert_eq!(run("ifconfig -g scrap") + &run("pfctl -a scrap -s rules"), "");
        for listing in ["netstat -rn", "netstat -rn -F 6", "netstat -rn -F 7", "arp -an", "ndp -an"]
        {
            let text = run(listing);
            assert!(
                !text.contains("192.168.60.41") && !text.contains("fd00:60::41"),
                "{listing}: {text}"
            );
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs vnet"]
async fn broadcast_has_the_destination_that_linux_nodes_receive() {
    in_node("broadcast_has_the_destination_that_linux_nodes_receive", async {
        let _node = Node::new().await;
        let (source, all) =
            ([192, 168, 60, NODE].into(), SocketAddrV4::new(Ipv4Addr::BROADCAST, 7273));
        let socket = bind_broadcast(all).unwrap();
        // The kernel delivers a copy of a broadcast to its own sockets.
        send_broadcast(source, all, b"hello").await.unwrap();
        let mut datagram = [0; 8];
        let received =
            tokio::time::timeout(Duration::from_secs(30), socket.recv_from(&mut datagram));
        let (length, from) = received.await.unwrap().unwrap();
        assert_eq!((&datagram[..length], from.ip()), (&b"hello"[..], source.into()));
    })
    .await;
}
