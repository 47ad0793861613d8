//! Tests of parsing the answers of the kernel, and of the resulting commands.

use super::*;

/// Answer of iproute2 6.1 on a machine without SCRAP.
const FRESH: &str = r#"[]
[{"dst":"192.168.60.61","dev":"eth0","proxy":null},{"dst":"169.254.0.1","dev":"scr0","proxy":null}]
[{"ifname":"lo","addr_info":[{"family":"inet","local":"127.0.0.1","prefixlen":8}]}]
"#;

/// Answer on a machine with one grain.
const ARRANGED: &str = r#"[{"type":"blackhole","dst":"192.168.60.40","metric":2147483647,"flags":[]}]
[{"dst":"192.168.60.40","dev":"eth0","proxy":null,"protocol":"72"},{"dst":"169.254.0.1","dev":"scr000000000001","proxy":null,"protocol":"72"}]
[{"ifname":"lo","addr_info":[{"local":"127.0.0.1"},{"local":"169.254.0.1"}]}]
"#;

fn requirements() -> RoutingRequirements {
    RoutingRequirements {
        existing_interfaces: ["scr000000000001".to_owned()].into(),
        addresses: [("192.168.60.40".parse().unwrap(), Some("eth0".to_owned()))].into(),
        v4: true,
    }
}

#[test]
fn changes_add_proxy_entries_last_and_keep_those_of_other_programs() {
    let changes =
        change_commands(&required_entries(&requirements()), &parse_entries(FRESH).unwrap());
    let at = |line: &str| {
        let found = changes.iter().position(|change| change.starts_with(line));
        found.unwrap_or_else(|| panic!("no {line} in {changes:#?}"))
    };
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
    let fewer = RoutingRequirements {
        existing_interfaces: BTreeSet::new(),
        addresses: BTreeMap::new(),
        ..requirements()
    };
    let expected = [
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
        "route add blackhole 10.0.20.40 table main metric 2147483647 proto 72",
        "route add blackhole 10.0.30.40 table main metric 2147483647 proto 72",
        "neigh add proxy 10.0.20.40 dev eth0.20 protocol 72",
    ];
    assert_eq!(changes, expected);
}

#[test]
fn present_rejects_invalid_output() {
    assert!(parse_entries("[{\"dst\":1}]").is_err());
    assert!(parse_entries("nothing").is_err());
}
