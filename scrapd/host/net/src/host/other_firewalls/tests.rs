//! Tests of the rules of other firewalls, as nftables 1.0.6 lists them.

use serde_json::json;

use super::*;

/// The chains for forwarded packets that Docker 20.10 creates with iptables 1.8.9, and the rule from the manual.
const DOCKER: &str = r#"{"nftables": [
{"metainfo": {"version": "1.0.6", "json_schema_version": 1}}, {"table": {"family": "ip", "name": "filter", "handle": 1}},
{"chain": {"family": "ip", "table": "filter", "name": "INPUT", "handle": 1, "type": "filter", "hook": "input", "prio": 0, "policy": "drop"}},
{"chain": {"family": "ip", "table": "filter", "name": "FORWARD", "handle": 2, "type": "filter", "hook": "forward", "prio": 0, "policy": "drop"}},
{"chain": {"family": "ip", "table": "filter", "name": "DOCKER", "handle": 4}},
{"chain": {"family": "ip", "table": "filter", "name": "DOCKER-USER", "handle": 7}},
{"rule": {"chain": "FORWARD", "expr": [{"counter": null}, {"jump": {"target": "DOCKER-USER"}}]}},
{"rule": {"chain": "FORWARD", "expr": [{"match": {"op": "==", "left": {"meta": {"key": "oifname"}}, "right": "docker0"}}, {"xt": {"type": "match", "name": "conntrack"}}, {"counter": null}, {"accept": null}]}},
{"rule": {"chain": "FORWARD", "expr": [{"match": {"op": "==", "left": {"meta": {"key": "oifname"}}, "right": "docker0"}}, {"counter": null}, {"jump": {"target": "DOCKER"}}]}},
{"rule": {"chain": "FORWARD", "expr": [{"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "docker0"}}, {"match": {"op": "!=", "left": {"meta": {"key": "oifname"}}, "right": "docker0"}}, {"counter": null}, {"accept": null}]}},
{"rule": {"chain": "DOCKER-USER", "expr": [{"match": {"op": "==", "left": {"&": [{"meta": {"key": "mark"}}, 33554432]}, "right": 33554432}}, {"counter": null}, {"accept": null}]}},
{"rule": {"chain": "DOCKER-USER", "expr": [{"counter": null}, {"return": null}]}}
]}"#;

fn networks(texts: &[(&str, u8)]) -> BTreeSet<Prefix> {
    let prefix = |(text, length): &(&str, u8)| Prefix::new(text.parse().unwrap(), *length).unwrap();
    texts.iter().map(prefix).collect()
}

fn grains() -> BTreeSet<Prefix> {
    networks(&[("192.168.60.0", 24), ("fd00:60::", 64)])
}

#[test]
fn docker_drops_packets_of_grains_until_it_accepts_the_mark() {
    let dropping = |table: &str, grains| dropping_chains(table, "eth0", &grains).unwrap();
    assert_eq!(dropping(DOCKER, grains()), [""; 0]);
    let with_other_mark = DOCKER.replace("33554432", "16384");
    assert_eq!(dropping(&with_other_mark, grains()), ["ip filter FORWARD"]);
    assert_eq!(dropping(&with_other_mark, networks(&[("fd00:60::", 64)])), [""; 0]);
}

#[test]
fn only_other_tables_for_forwarded_packets_are_read() {
    let tables = |own| forwarding_tables(DOCKER, own).unwrap().into_iter().collect::<Vec<_>>();
    assert_eq!(tables("scrap"), [("ip".to_owned(), "filter".to_owned())]);
    assert_eq!(tables("filter").len(), 0);
    let bridge = DOCKER.replace(r#""family": "ip""#, r#""family": "bridge""#);
    assert_eq!(forwarding_tables(&bridge, "scrap").unwrap().len(), 0);
}

/// Returns the verdict for a connection to a grain, or from one. Each rule belongs to the chain `forward` or to
/// `other`.
fn verdict(is_incoming: bool, rules: &[(&str, Value)]) -> Verdict {
    let mut chains: BTreeMap<&str, Vec<&[Value]>> = BTreeMap::new();
    for (chain, statements) in rules {
        chains.entry(*chain).or_default().push(statements.as_array().unwrap());
    }
    let packet = Packet { is_incoming, is_v4: true, uplink: "eth0", grains: &grains() };
    Ruleset { rules: &chains, packet }.chain("forward", 0)
}

#[test]
fn conditions_are_evaluated_for_connections_to_grains() {
    let meta = |key: &str| json!({"meta": {"key": key}});
    let ct = |key: &str| json!({"ct": {"key": key}});
    let header =
        |protocol: &str, field: &str| json!({"payload": {"protocol": protocol, "field": field}});
    let network = |address: &str, length: u8| json!({"prefix": {"addr": address, "len": length}});
    let marked = json!({"&": [meta("mark"), MARK]});
    for (left, op, right, expected) in [
        (meta("iifname"), "==", json!("eth0"), Met::Yes),
        (meta("iifname"), "==", json!({"set": ["lo", "eth*"]}), Met::Yes),
        (meta("iifname"), "!=", json!("eth0"), Met::No),
        (meta("oifname"), "==", json!("scr*"), Met::Yes),
        (meta("oifname"), "==", json!("scr0123456789ab"), Met::Unknown),
        (meta("oifname"), "==", json!("docker0"), Met::No),
        (meta("oifname"), "!=", json!("docker0"), Met::Yes),
        (meta("mark"), "==", json!(MARK), Met::Yes),
        (marked.clone(), "!=", json!(0), Met::Yes),
        (marked, "==", json!(0), Met::No),
        (meta("l4proto"), "==", json!("icmp"), Met::No),
        (meta("l4proto"), "==", json!({"set": ["tcp", "icmp"]}), Met::Unknown),
        (meta("nfproto"), "==", json!("ipv6"), Met::No),
        (ct("state"), "in", json!(["established", "related"]), Met::No),
        (ct("state"), "in", json!({"|": ["established", "new"]}), Met::Yes),
        (ct("status"), "in", json!("dnat"), Met::No),
        (header("ip", "daddr"), "==", network("192.168.0.0", 16), Met::Yes),
        (header("ip", "daddr"), "==", json!("192.168.60.7"), Met::Unknown),
        (header("ip", "daddr"), "==", json!({"set": ["10.0.0.1", "10.0.0.2"]}), Met::No),
        (header("ip", "daddr"), "==", json!("@lan"), Met::Unknown),
        (header("ip", "saddr"), "==", json!("10.0.0.1"), Met::Unknown),
        (header("ip6", "daddr"), "!=", json!("fd00::1"), Met::No),
        (header("tcp", "dport"), "==", json!(443), Met::Unknown),
    ] {
        let packet = Packet { is_incoming: true, is_v4: true, uplink: "eth0", grains: &grains() };
        let statement = json!({"op": op, "left": left, "right": right});
        assert_eq!(packet.matches(&statement), expected, "{statement}");
    }
}

#[test]
fn rules_are_followed_until_one_decides() {
    let from_lan =
        json!({"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "eth0"}});
    let unknown = json!({"match": {"op": "==", "left": {"fib": {}}, "right": "local"}});
    let (accept, drop, back) =
        (json!({"accept": null}), json!({"drop": null}), json!({"return": null}));
    let (jump, goto) = (json!({"jump": {"target": "other"}}), json!({"goto": {"target": "other"}}));
    let reject = json!({"xt": {"type": "target", "name": "REJECT"}});
    let states = json!({"vmap": {"key": {"ct": {"key": "state"}}, "data": {"set": [["established", accept], ["new", jump]]}}});
    for (rules, expected) in [
        (vec![("forward", json!([unknown, drop])), ("forward", json!([accept]))], Verdict::Accept),
        (vec![("forward", json!([unknown, accept])), ("forward", json!([drop]))], Verdict::Accept),
        (vec![("forward", json!([from_lan, reject])), ("forward", json!([accept]))], Verdict::Drop),
        (
            vec![("forward", json!([jump])), ("other", json!([back])), ("forward", json!([drop]))],
            Verdict::Drop,
        ),
        (
            vec![("forward", json!([goto])), ("other", json!([back])), ("forward", json!([drop]))],
            Verdict::Return,
        ),
        (vec![("forward", json!([unknown, back])), ("forward", json!([drop]))], Verdict::Return),
        (vec![("forward", json!([states])), ("other", json!([drop]))], Verdict::Drop),
        (vec![("forward", json!([jump])), ("other", json!([jump]))], Verdict::Accept),
    ] {
        assert_eq!(verdict(true, &rules), expected, "{rules:?}");
    }
    let only_from_lan = [("forward", json!([from_lan, accept])), ("forward", json!([drop]))];
    assert_eq!(verdict(true, &only_from_lan), Verdict::Accept);
    assert_eq!(verdict(false, &only_from_lan), Verdict::Drop);
}

#[test]
fn message_contains_the_mark() {
    let message = crate::NetProblem::OtherFirewall("ip filter FORWARD".to_owned());
    assert!(message.to_string().contains(&format!("mark {MARK:#x}")));
}
