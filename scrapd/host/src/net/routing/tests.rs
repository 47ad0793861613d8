//! Tests of parsing the answers of the kernel, and of the resulting commands.

use super::*;

/// Answer of iproute2 6.1 on a machine without SCRAP.
const FRESH: &str = r#"[{"priority":0,"src":"all","table":"local"},{"priority":32766,"src":"all","table":"main"}]
[]
[]
[{"dst":"192.168.60.61","dev":"eth0","proxy":null},{"dst":"169.254.0.1","dev":"scr0","proxy":null}]
[{"ifname":"lo","addr_info":[{"family":"inet","local":"127.0.0.1","prefixlen":8}]}]
"#;

/// Answer on a machine with one grain.
const ARRANGED: &str = r#"[{"priority":1,"src":"all","iif":"lo","goto":5},{"priority":2,"src":"all","iif":"eth0","goto":5},{"priority":3,"src":"all","fwmark":"0x2000000","fwmask":"0x2000000","goto":5},{"priority":4,"src":"all","iif":"scr000000000001","iif_detached":null,"action":"blackhole"},{"priority":5,"src":"all","table":"local"},{"priority":6,"src":"all","iif":"lo","goto":10},{"priority":7,"src":"all","fwmark":"0x2000000","fwmask":"0x2000000","goto":10},{"priority":8,"src":"all","table":"7272"},{"priority":9,"src":"all","action":"blackhole"},{"priority":10,"src":"all","nop":null},{"priority":32766,"src":"all","table":"main"}]
[{"type":"blackhole","dst":"192.168.60.40","metric":2147483647,"flags":[]}]
[{"type":"blackhole","dst":"192.168.60.40","flags":[]}]
[{"dst":"192.168.60.40","dev":"eth0","proxy":null,"protocol":"72"},{"dst":"169.254.0.1","dev":"scr000000000001","proxy":null,"protocol":"72"}]
[{"ifname":"lo","addr_info":[{"local":"127.0.0.1"},{"local":"169.254.0.1"}]}]
"#;

fn requirements() -> RoutingRequirements {
    RoutingRequirements {
        interfaces: ["scr000000000001".to_owned()].into(),
        existing_interfaces: ["scr000000000001".to_owned()].into(),
        addresses: [("192.168.60.40".parse().unwrap(), Some("eth0".to_owned()))].into(),
        uplink: "eth0".to_owned(),
        router: false,
        v4: true,
    }
}

#[test]
fn changes_add_the_new_local_rule_before_removing_the_old_one() {
    let changes =
        change_commands(&required_entries(&requirements()), &parse_entries(FRESH).unwrap());
    let at = |line: &str| {
        let found = changes.iter().position(|change| change.starts_with(line));
        found.unwrap_or_else(|| panic!("no {line} in {changes:#?}"))
    };
    assert_eq!(at("rule del pref 0 lookup local"), changes.len() - 1);
    assert_eq!(at("rule add pref 10 nop protocol kernel"), 0);
    assert!(at("rule add pref 5 lookup local") < at("rule add pref 1 "));
    assert!(at("rule add pref 7 ") < at("rule add pref 9 blackhole"));
    assert!(changes.contains(&"neigh add proxy 192.168.60.40 dev eth0 protocol 72".to_owned()));
    assert!(!changes.iter().any(|change| change.contains("192.168.60.61")), "{changes:#?}");
    // The host end answers for the gateway even if LXC has created an entry. This comes last, because the interface may
    // be gone.
    let gateway = "neigh add proxy 169.254.0.1 dev scr000000000001 protocol 72";
    assert!(at(gateway) > at("route add blackhole 192.168.60.40 table main"));
    let v6 = RoutingRequirements { v4: false, addresses: BTreeMap::new(), ..requirements() };
    let changes = super::change_commands(&required_entries(&v6), &parse_entries(FRESH).unwrap());
    assert!(
        changes.contains(&"neigh add proxy fe80::1 dev scr000000000001 protocol 72".to_owned())
    );
}

#[test]
fn changes_are_empty_when_all_entries_exist() {
    let present = parse_entries(ARRANGED).unwrap();
    assert_eq!(change_commands(&required_entries(&requirements()), &present), Vec::<String>::new());
    let none = BTreeSet::new;
    let fewer = RoutingRequirements {
        interfaces: none(),
        existing_interfaces: none(),
        addresses: BTreeMap::new(),
        ..requirements()
    };
    let expected = [
        "rule del pref 4 iif scr000000000001 blackhole",
        "route del blackhole 192.168.60.40 table 7272 proto 72",
        "route del blackhole 192.168.60.40 table main metric 2147483647 proto 72",
        "neigh del proxy 169.254.0.1 dev scr000000000001 protocol 72",
        "neigh del proxy 192.168.60.40 dev eth0 protocol 72",
    ];
    assert_eq!(change_commands(&required_entries(&fewer), &present), expected);
}

#[test]
fn node_answers_on_the_interface_of_each_address() {
    let mut wanted = requirements();
    wanted.addresses.insert("10.0.20.40".parse().unwrap(), Some("eth0.20".to_owned()));
    wanted.addresses.insert("10.0.30.40".parse().unwrap(), None);
    let changes = change_commands(&required_entries(&wanted), &parse_entries(ARRANGED).unwrap());
    let expected = [
        "route add blackhole 10.0.20.40 table 7272 proto 72",
        "route add blackhole 10.0.20.40 table main metric 2147483647 proto 72",
        "route add blackhole 10.0.30.40 table 7272 proto 72",
        "route add blackhole 10.0.30.40 table main metric 2147483647 proto 72",
        "neigh add proxy 10.0.20.40 dev eth0.20 protocol 72",
    ];
    assert_eq!(changes, expected);
}

#[test]
fn removal_drops_no_foreign_packets() {
    let changes = change_commands(&original_entries(), &parse_entries(ARRANGED).unwrap());
    assert_eq!(changes[0], "rule add pref 0 lookup local protocol kernel");
    assert_eq!(changes[1], "rule del pref 9 blackhole", "the drop rule must be removed first");
    let last_rule = changes.iter().rposition(|change| change.starts_with("rule")).unwrap();
    assert_eq!(changes[last_rule], "rule del pref 10 nop");
    assert!(changes.contains(&"addr del 169.254.0.1/32 dev lo scope link".to_owned()));
    assert_eq!(
        super::change_commands(&original_entries(), &parse_entries(FRESH).unwrap()),
        Vec::<String>::new()
    );
}

#[test]
fn router_forwards_traffic_that_is_not_for_grains() {
    let router = RoutingRequirements { router: true, ..requirements() };
    let changes = change_commands(&required_entries(&router), &parse_entries(ARRANGED).unwrap());
    assert_eq!(changes, ["rule del pref 9 blackhole"]);
}

#[test]
fn present_rejects_invalid_output() {
    assert!(parse_entries("[{\"priority\":\"x\"}]").is_err());
    assert!(parse_entries("nothing").is_err());
}
