//! Plants faults, and tests that the backend reports them and repairs them, or that its hint does.

use super::model::PF_CONF;
use super::*;
use crate::NetSeverity;

type Fault = fn(&Node);

fn server() -> Attachment {
    grain(41, everything(), vec![])
}

fn load_main_rules(node: &Node, rules: &str) {
    node.kernel().run(&["pfctl", "-f", "-"], rules).unwrap();
}

/// Runs the commands of a hint that change the running machine.
fn follow_hint(node: &Node, message: &str) {
    let (_, hint) = message.split_once("\n  hint: ").unwrap();
    let is_command =
        |text: &&str| ["sysctl ", "service ", "kldload "].iter().any(|it| text.starts_with(it));
    hint.split('`').filter(is_command).for_each(|command| node.run(command));
}

#[tokio::test]
async fn changes_of_other_programs_are_reported_and_repaired() {
    let host = host_end(41);
    let (tampered, passing) = (NetSeverity::Tampered, NetSeverity::Passing);
    for (command, severity) in [
        ("pfctl -a scrap -F all".to_owned(), tampered),
        ("pfctl -a scrap -F ether".to_owned(), tampered),
        ("pfctl -a scrap -F rules".to_owned(), tampered),
        (format!("ifconfig {host} destroy"), passing),
        (format!("ifconfig {host} down"), passing),
        (format!("ifconfig {host} fib 0"), passing),
        (format!("ifconfig {host} -group scrap"), passing),
        (format!("ifconfig {host} inet6 ifdisabled"), passing),
        (format!("ifconfig {host} inet 169.254.0.1 -alias"), passing),
        ("route -n delete -fib 6 -inet -host 192.168.60.41".to_owned(), passing),
        ("route -n delete -fib 7 -inet -host 192.168.60.41".to_owned(), passing),
        ("route -n delete -fib 6 -inet -host 192.168.60.11".to_owned(), passing),
        ("arp -d 192.168.60.41".to_owned(), passing),
        ("ndp -d fd00:60::41".to_owned(), passing),
        ("setfib 6 ndp -d fd00:60::41".to_owned(), passing),
    ] {
        let node = Node::with([server()]).await;
        node.run(&command);
        node.changes();
        let problems = node.net.find_problems(&node.grains).await;
        assert_eq!(problems.first().map(NetProblem::severity), Some(severity), "{command}");
        assert_eq!(node.changes(), [""; 0], "a check changes nothing");
        node.apply().await;
        assert_eq!(node.problems().await, [""; 0], "{command}");
        assert!(node.serves(41), "{command}");
    }
}

#[tokio::test]
async fn grains_are_disconnected_until_the_operator_follows_the_hint() {
    let faults: [(Fault, &str); 8] = [
        (|node| node.run("pfctl -d"), "pf is disabled"),
        (|node| node.kernel().pf = None, "module `pf` is not loaded"),
        (|node| node.run("pfctl -F all"), "do not contain `ether anchor \"scrap\"`"),
        (
            |node| load_main_rules(node, "ether anchor \"scrap\" l3 all"),
            "do not contain `anchor \"scrap\"`",
        ),
        (
            |node| load_main_rules(node, &PF_CONF.replace("\" all", "\" in on em0 all")),
            "do not contain `anchor",
        ),
        (
            |node| node.kernel().pf.as_mut().unwrap().skipped = ["epair".to_owned()].into(),
            "not filter `epair`",
        ),
        (
            |node| node.kernel().pf.as_mut().unwrap().skipped = ["em0".to_owned()].into(),
            "not filter `em0`",
        ),
        (|node| node.run("sysctl net.add_addr_allfibs=1"), "net.add_addr_allfibs"),
    ];
    for (fault, expected) in faults {
        let node = Node::with([server()]).await;
        fault(&node);
        let problems = node.net.find_problems(&node.grains).await;
        let [problem] = &problems[..] else { panic!("{expected}: {problems:?}") };
        assert_eq!(problem.severity(), NetSeverity::Lasting);
        let error = node.net.apply_for(GrainId(41), &node.grains).await.unwrap_err().to_string();
        assert!(error.contains(expected) && error == problem.to_string(), "{error}");
        assert!(!node.kernel().link("", &host_end(41)).unwrap().up, "{expected}");
        assert!(node.kernel().neighbours.is_empty(), "{expected}");
        follow_hint(&node, &error);
        node.apply().await;
        assert!(node.serves(41), "{expected}");
        assert_eq!(node.problems().await, [""; 0], "{expected}");
    }
}

#[tokio::test]
async fn grain_starts_after_the_operator_follows_the_hint() {
    let faults: [(Fault, &str); 4] = [
        (|node| node.run("sysctl net.fibs=7"), "`net.fibs` is too low"),
        (|node| node.run("sysctl net.inet.ip.forwarding=0"), "`net.inet.ip.forwarding` is 0"),
        (|node| node.run("sysctl net.inet6.ip6.forwarding=0"), "`net.inet6.ip6.forwarding` is 0"),
        (|node| node.kernel().lacks_epair_module = true, "cannot create the interface"),
    ];
    for (fault, expected) in faults {
        let mut node = Node::new().await;
        fault(&node);
        let grains = [(GrainId(41), server())].into();
        let error = node.net.apply_for(GrainId(41), &grains).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        follow_hint(&node, &error);
        node.start(server()).await;
        assert!(node.serves(41), "{expected}");
    }
}

#[tokio::test]
async fn grain_without_ipv6_needs_no_ipv6_forwarding() {
    let mut node = Node::new().await;
    node.run("sysctl net.inet6.ip6.forwarding=0");
    node.start(Attachment { v6: None, ..server() }).await;
    assert!(node.connects(Packet::tcp(lan(CLIENT, true), lan(41, true), 80)));
    assert!(node.kernel().link("", &host_end(41)).unwrap().v6_disabled);
}

#[tokio::test]
async fn routing_table_of_another_program_is_reported_and_keeps_its_routes() {
    let node = Node::with([server()]).await;
    node.run("route -n add -fib 7 -inet default -iface wg0");
    node.run("route -n add -fib 7 -inet -host 9.9.9.9 -iface lo0 -blackhole");
    let error = node.net.apply(&node.grains).await.unwrap_err().to_string();
    assert!(error.contains("routing table 7 has a route through `wg0`"), "{error}");
    assert!(!node.kernel().link("", &host_end(41)).unwrap().up);
    assert!(node.kernel().lookup("", 7, internet(true)).unwrap().drops);
}

#[tokio::test]
async fn quick_rule_is_reported_only_above_the_anchor() {
    let node = Node::with([server()]).await;
    let (anchors, quick) =
        (PF_CONF.replace("\npass all", ""), "pass in quick proto tcp from any to any port 22");
    load_main_rules(&node, &format!("{anchors}\n{quick}"));
    assert_eq!(node.problems().await, [""; 0]);
    load_main_rules(&node, &anchors.replace('\n', &format!("\n{quick}\n")));
    let problems = node.problems().await;
    assert!(matches!(&problems[..], [problem] if problem.contains(quick)), "{problems:?}");
}

#[tokio::test]
async fn apply_recovers_from_a_failure_of_each_command() {
    let grains: BTreeMap<_, _> = [(GrainId(41), with_second_network(server()))].into();
    for count in 0.. {
        let mut node = Node::new().await;
        node.kernel().changes_left = Some(count);
        let result = node.net.apply(&grains).await;
        node.kernel().changes_left = None;
        let has_epair = node.kernel().links.iter().any(|link| link.pair.is_some());
        assert!(!has_epair || !node.kernel().loaded.is_empty(), "the rules come first");
        node.restart_daemon().await;
        node.start(with_second_network(server())).await;
        assert!(node.serves(41), "after {count} commands");
        assert_eq!(node.problems().await, [""; 0], "after {count} commands");
        assert_eq!(node.kernel().links.iter().filter(|link| link.pair.is_some()).count(), 2);
        if result.is_ok() {
            assert!(count > 20, "only {count} commands");
            break;
        }
    }
}

#[tokio::test]
async fn connections_of_a_removed_rule_end_after_a_failed_attempt() {
    let mut node = Node::with([server()]).await;
    let packet = Packet::tcp(lan(CLIENT, true), lan(41, true), 80);
    assert!(node.connects(packet));
    node.grains.get_mut(&GrainId(41)).unwrap().ingress.clear();
    node.kernel().changes_left = Some(1);
    node.net.apply(&node.grains).await.unwrap_err();
    node.kernel().changes_left = None;
    node.apply().await;
    assert!(!node.delivers(packet.continued()));
}
