//! Tests the values of a configuration, and the texts of its errors.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use expect_test::{Expect, expect};
use scrap_schema::access::Role;
use scrap_schema::spec::Labels;
use scrap_schema::timing::{Preset, Timing};
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use super::*;

const SMALLEST: &str = "data_dir = \"/var/lib/scrap\"\nname = \"ada\"\n";

const EXAMPLE: &str = include_str!("../../../docs/examples/scrapd.toml");

fn assert_rejected(text: &str, expected: &Expect) {
    let faults = match Config::parse(text) {
        Ok(config) => panic!("accepted:\n{}", config.complete_text),
        Err(faults) => faults,
    };
    let lines: Vec<String> = faults.iter().map(ToString::to_string).collect();
    expected.assert_eq(&lines.join("\n"));
}

fn accepted(text: &str) -> Config {
    match Config::parse(text) {
        Ok(config) => config,
        Err(faults) => panic!("refused: {faults:#?}"),
    }
}

#[test]
fn test_doubles_cannot_be_selected() {
    for key in ["datasets", "runtime"] {
        assert!(Config::parse(&format!("{SMALLEST}[host]\n{key} = \"mem\"\n")).is_err(), "{key}");
    }
}

#[test]
fn minimal_configuration_needs_two_keys() {
    let config = accepted(SMALLEST);
    expect![[r#"
        data_dir = "/var/lib/scrap"
        run_dir = "/var/lib/scrap/run"
        name = "ada"
        role = "data"
        on_shutdown = "keep"

        [labels]

        [listen]
        api = "127.0.0.1:7272"
        peer = "127.0.0.1:7273"

        [advertise]
        api = "127.0.0.1:7272"
        peer = "127.0.0.1:7273"

        [host]
        datasets = "dir"
        runtime = "process"

        [network]

        [fence]
        settings = "/etc/scrap/fence"
        agents = "/usr/sbin"
        hooks = "/etc/scrap/fence/hooks"

        [reserve]

        [limits]
        requests = 100
        at_once = 100
        changes = 1000
        strangers = 20
        logins = 30
        connections = 1000
        connections_of_one = 250
        head = "32KiB"
        head_within = "15s"
        body = "1MiB"
        body_within = "30s"

        [login]

        [dashboard]

        [log]
        format = "text"
        filter = "info,openraft=error"

        [timing]
        preset = "standard"
        renew = "1s"
        suspect = "3s"
        stop = "6s"
        lease = "9s"
        kill = "4s"
        tick = "2s"
        ticks = 8

        [raft]
        heartbeat = "500ms"
        election = "2s"
    "#]]
    .assert_eq(&config.complete_text);
}

#[test]
fn example_contains_every_key() {
    let all = serde_json::to_value(file::ConfigFile::default()).unwrap();
    let mut known = ["peers", "second_networks", "registries"].map(str::to_owned).to_vec();
    for (name, value) in all.as_object().unwrap() {
        let keys = value.as_object().into_iter().flat_map(|section| section.keys());
        known.extend(keys.map(|key| format!("{name}.{key}")).chain([name.clone()]));
    }
    assert!(known.len() > 60);
    // Keys that are not valid together with the defaults are comments without a space after `#`.
    let key = |line: &str| {
        line.strip_prefix('#').is_some_and(|rest| rest.starts_with(char::is_alphabetic))
    };
    let lines: Vec<&str> =
        EXAMPLE.lines().map(|line| if key(line) { &line[1..] } else { line }).collect();
    let table: toml::Table = lines.join("\n").parse().unwrap();
    for key in known {
        let mut value = Some(&toml::Value::Table(table.clone())).cloned();
        for part in key.split('.') {
            value = value.and_then(|value| value.get(part).cloned());
        }
        assert!(value.is_some(), "the example does not contain `{key}`");
    }
}

#[test]
fn example_contains_the_real_defaults() {
    let example = accepted(EXAMPLE);
    let plain = Config {
        labels: Labels::new(),
        complete_text: accepted(SMALLEST).complete_text,
        reserve: Reserve::default(),
        host: HostConfig { keeper: None, guard: None, watchdog: None, ..example.host.clone() },
        ..example.clone()
    };
    assert_eq!(plain, accepted(SMALLEST));
    assert_eq!(example.reserve.cpu, Some(MilliCpu(2000)));
    assert_eq!(example.reserve.memory, Some(Bytes(1 << 30)));
}

#[test]
fn login_requires_a_group() {
    let with = |login: &str| format!("{SMALLEST}[login]\n{login}\n");
    let least = "issuer = \"https://id.example.org/x\"\nclient = \"scrap\"\nowner = \"*\"";
    let config = accepted(&with(least));
    assert_eq!(accepted(&config.complete_text), config);
    let login = config.login.unwrap();
    assert_eq!(login.roles, [(Role::Owner, "*".to_owned())]);
    let all = EXAMPLE.split("[login]").nth(1).unwrap().split("\n\n").next().unwrap();
    let config = accepted(&with(&all.replace('#', "")));
    assert_eq!(config.login.as_ref().unwrap().roles.len(), 4);
    assert_eq!(accepted(&config.complete_text), config);
    assert_rejected(
        &with("issuer = \"http://id.example.org\"\nlasts = \"90d\"\nsecret = \"x\""),
        &expect![[r#"
            `login.client`: it is missing
                hint: the client ID of this cluster at the provider
            `login.viewer`: it is missing
                hint: set a group of the provider for at least one of `viewer`, `owner`, `operator` and `admin`; "*" means all users
            line 4: `login.issuer`: `http://id.example.org` is not the `https://` address of an identity provider
                hint: copy `issuer` from the provider's `/.well-known/openid-configuration`
            line 5: `login.lasts`: 90d must be more than zero and at most 30 d
                hint: the roles of a user are updated only at the next login
            line 6: `login.secret`: `x` is not an absolute path
                hint: begin the path with `/`"#]],
    );
}

#[test]
fn printed_configuration_round_trips() {
    let config = accepted(EXAMPLE);
    assert_eq!(accepted(&config.complete_text), config);
    let odd = accepted(
        "data_dir = '/srv/a \"b\"\\c'\nrun_dir = '/run/ä'\nname = 'ada'\nlabels.'zone.de' = 'x'\nreserve.cpu = 0.5",
    );
    assert_eq!(accepted(&odd.complete_text), odd);
}

#[test]
fn numbers_can_have_quotes_and_texts_can_be_numbers() {
    let login = "issuer = 'https://id.example.org'\nadmin = 7\nclient = 12345";
    let config = accepted(&format!("{SMALLEST}limits.requests = '7'\n[login]\n{login}"));
    assert_eq!((config.limits.requests.get(), config.login.unwrap().client), (7, "12345".into()));
    for key in ["requests", "at_once", "connections"] {
        assert!(Config::parse(&format!("{SMALLEST}limits.{key} = 0")).is_err(), "{key}");
    }
}

#[test]
fn all_errors_are_reported_with_lines() {
    let text = r#"nam = "Ada"
data_dir = "var/lib"
role = "datas"

[listen]
apy = "127.0.0.1:1"
peer = "example.org:7273"

[hosts]
datasets = "zfs"

[reserve]
memory = 512

[timing]
kill = "40s"
"#;
    assert_rejected(
        text,
        &expect![[r#"
            `name`: it is missing
                hint: the node's name in the cluster, such as "ada"
            line 1: `nam`: there is no key `nam` here
                hint: did you mean `name`?
            line 2: `data_dir`: `var/lib` is not an absolute path
                hint: begin the path with `/`
            line 3: `role`: `datas` is not allowed here
                hint: did you mean `data`?
            line 6: `listen.apy`: there is no key `apy` here
                hint: did you mean `api`?
            line 7: `listen.peer`: `example.org:7273` is not `address:port` with a literal address, `localhost`, or a network interface of this machine
            line 9: `hosts`: there is no key `hosts` here
                hint: did you mean `host`?
            line 13: `reserve.memory`: `512` is not a size: it has no unit; write `512MiB` or `512GiB`
            line 15: `timing.*`: the countdown of 8 × 2s must be longer than lease 9s + kill 40s at 1 % clock drift: 15841 ms is not more than 49090 ms
                hint: with these timeouts, a grain could run on two nodes at once; every `preset` is safe"#]],
    );
}

#[test]
fn explicit_timing_values_override_preset() {
    let timing = |text: &str| accepted(&format!("{SMALLEST}\n[timing]\n{text}")).timing;
    assert_eq!(timing(""), Preset::Standard.timing());
    for preset in Preset::ALL {
        assert_eq!(timing(&format!("preset = \"{preset}\"")), preset.timing());
    }
    let swift = Preset::Swift.timing();
    assert_eq!(timing("ticks = 9\npreset = \"swift\""), Timing { ticks: 9, ..swift });
}

#[test]
fn unknown_or_unsafe_preset_is_rejected() {
    assert_rejected(
        &format!("{SMALLEST}\n[timing]\npreset = \"swif\""),
        &expect![[r#"
            line 5: `timing.preset`: `swif` is not allowed here
                hint: did you mean `swift`?"#]],
    );
    assert_rejected(
        &format!("{SMALLEST}\n[timing]\npreset = \"swift\"\nticks = 7"),
        &expect![[r#"
            line 4: `timing.*`: the countdown of 7 × 1s must be longer than lease 5s + kill 2s at 1 % clock drift: 6930 ms is not more than 7050 ms
                hint: with these timeouts, a grain could run on two nodes at once; every `preset` is safe"#]],
    );
}

#[test]
fn listen_and_advertise_addresses_are_independent() {
    let config = accepted(&format!(
        "{SMALLEST}[listen]\napi = \"0.0.0.0:7272\"\npeer = \"[::1]:2\"\n[advertise]\napi = \"203.0.113.4:3\""
    ));
    assert_eq!(config.listen.api.to_string(), "0.0.0.0:7272");
    assert_eq!(
        (config.advertise.api, config.advertise.peer),
        ("203.0.113.4:3".into(), "[::1]:2".into())
    );
    assert_rejected(
        &format!("{SMALLEST}[listen]\napi = \"0.0.0.0:7272\"\npeer = \"ada:7273\""),
        &expect![[r#"
            line 1: `advertise.api`: `0.0.0.0:7272` means all addresses of this machine, but other machines need a specific one
                hint: set the address at which other machines reach this one under `[advertise]`
            line 5: `listen.peer`: `ada:7273` is not `address:port` with a literal address, `localhost`, or a network interface of this machine"#]],
    );
}

#[test]
fn interface_stands_for_its_address() {
    let config = accepted(&format!(
        "{SMALLEST}[listen]\napi = \"lo:1\"\npeer = \"0.0.0.0:2\"\n[advertise]\npeer = \"lo:3\""
    ));
    assert_eq!(config.listen.api.to_string(), "127.0.0.1:1");
    assert_eq!(config.advertise.peer, "127.0.0.1:3");
    assert_eq!(config.interfaces, [("lo".to_owned(), Ipv4Addr::LOCALHOST)].into());
    let again = accepted(&config.complete_text);
    assert_eq!(again, Config { interfaces: BTreeMap::new(), ..config });
    assert!(Config::parse(&format!("{SMALLEST}[listen]\napi = \"lo:0\"")).is_err());
}

#[test]
fn addresses_of_other_nodes_are_literal() {
    let config = accepted(&format!("{SMALLEST}[peers]\nben = \"192.168.2.12:7273\""));
    assert_eq!(config.peers, [("ben".to_owned(), "192.168.2.12:7273".parse().unwrap())].into());
    assert_eq!(accepted(&config.complete_text), config);
    assert_rejected(
        &format!("{SMALLEST}[peers]\nben = \"192.168.2.12\""),
        &expect![[r#"
            line 4: `peers.ben`: `192.168.2.12` is not the address of a node
                hint: write the address and the port for other nodes, such as "192.168.1.12:7273""#]],
    );
}

#[test]
fn syntax_error_is_reported_with_its_line() {
    assert_rejected(
        "name = \"ada\"\ndata_dir = /var/lib\n",
        &expect!["line 2: this is not TOML: string values must be quoted, expected literal string"],
    );
    assert_rejected(
        &format!("{SMALLEST}name = \"bob\"\n"),
        &expect![[r#"line 3: this is not TOML: duplicate key"#]],
    );
}

#[test]
fn wrong_types_of_values_are_reported() {
    assert_rejected(
        "data_dir = [1]\nname = true\nlabels = 3\n[raft]\nelection = \"500ms\"\n[log]\nfilter = \"scrapd=loud\"",
        &expect![[r#"
            line 1: `data_dir`: expected a text, found a list
            line 2: `name`: expected a text, found `true`
                hint: put it in quotes
            line 3: `labels`: expected a block of keys and values, found "3"
            line 5: `raft.election`: 500ms must be at least four heartbeats of 250ms
                hint: otherwise a single lost packet could cause an election
            line 7: `log.filter`: `scrapd=loud` is not a filter: error parsing level filter: expected one of "off", "error", "warn", "info", "debug", "trace", or a number 0-5
                hint: such as `info` or `info,scrapd::leader=debug`"#]],
    );
}

#[test]
fn zfs_and_lxc_backends_are_configured() {
    let hands = "[host]\ndatasets = \"zfs\"\ndataset = \"tank/scrap\"\nruntime = \"lxc\"\n";
    let config = accepted(&format!("{SMALLEST}{hands}[network]\nuplink = \"eth0\"\n"));
    let zfs = config.host.zfs.as_ref().unwrap();
    assert_eq!(
        (zfs.dataset.as_str(), zfs.mount.to_str()),
        ("tank/scrap", Some("/var/lib/scrap/pool"))
    );
    assert_eq!(zfs.scrub_every.to_string(), "35d");
    let never = hands.replace("runtime", "scrub_every = \"0s\"\nruntime");
    let never = accepted(&format!("{SMALLEST}{never}[network]\nuplink = \"eth0\"\n"));
    assert_eq!(never.host.zfs.unwrap().scrub_every, Span::ZERO);
    assert_eq!(
        (config.host.runtime, config.network.uplink.as_deref()),
        (RuntimeBackend::Lxc, Some("eth0"))
    );
    assert_eq!(accepted(&config.complete_text), config);
    assert_rejected(
        &format!("{SMALLEST}[host]\ndatasets = \"zfs\""),
        &expect![[r#"
        `host.dataset`: it is missing
            hint: set the parent of all datasets of SCRAP, such as "tank/scrap""#]],
    );
    for name in [
        "tank",
        "/tank/a",
        "tank/-rf",
        "tank/../x",
        "tank/a@b",
        "tank/a b",
        "tank/ä",
        "tank/a;b",
        "",
        "a/",
    ] {
        let text =
            format!("{SMALLEST}[host]\ndatasets = \"zfs\"\ndataset = {}", toml::Value::from(name));
        assert!(Config::parse(&text).is_err(), "{name}");
    }
    assert_rejected(
        &format!("{SMALLEST}[host]\ndataset = \"tank/scrap\""),
        &expect![[r#"
        line 4: `host.dataset`: only the `zfs` backend has a dataset
            hint: set `datasets = "zfs"`, or remove this key"#]],
    );
    assert_rejected(
        &format!("{SMALLEST}[host]\nscrub_every = \"30d\""),
        &expect![[r#"
        line 4: `host.scrub_every`: only the `zfs` backend has a pool to scrub
            hint: set `datasets = "zfs"`, or remove this key"#]],
    );
    assert_rejected(
        &format!("{SMALLEST}[network]\nuplink = \"eth0\""),
        &expect![[r#"
            line 4: `network.uplink`: grains of this runtime have no network of their own
                hint: remove `uplink`, or set `runtime = "lxc"` under `[host]`"#]],
    );
    for name in ["eth0; rm", "-rf", "..", "a/b", "sixteen-bytes-ab", "", "e\nh"] {
        let text = format!(
            "{SMALLEST}[host]\nruntime = \"lxc\"\n[network]\nuplink = {}",
            toml::Value::from(name)
        );
        assert!(Config::parse(&text).is_err(), "{name}");
    }
}

#[test]
fn second_networks_have_an_interface_of_their_own() {
    let second = |text: &str| {
        let network = "[host]\nruntime = \"lxc\"\n[network]\nuplink = \"eth0\"";
        format!("{SMALLEST}{network}\n[second_networks]\n{text}")
    };
    let config = accepted(&second("devices = \"eth0.20\""));
    let devices = ("devices".parse().unwrap(), "eth0.20".to_owned());
    assert_eq!(config.network.others, [devices].into());
    assert_eq!(accepted(&config.complete_text), config);
    assert_rejected(
        &second("devices = \"eth0\"\ncameras = \"a b\"\n\"-\" = \"eth1\""),
        &expect![[r#"
            line 8: `second_networks.devices`: `uplink` names the same interface
                hint: name the interface to another network
            line 9: `second_networks.cameras`: `a b` is not a valid name of a network interface
                hint: `ip address` lists them
            line 10: `second_networks.-`: `-` is not a name: it must begin and end with a letter or digit"#]],
    );
    assert_rejected(
        &format!("{SMALLEST}[second_networks]\ndevices = \"eth1\""),
        &expect![[r#"
            line 4: `second_networks.devices`: grains have no first network
                hint: set `uplink` under `[network]`"#]],
    );
}

#[test]
fn raft_settings_determine_timers() {
    let text = format!("{SMALLEST}[raft]\nheartbeat = \"20ms\"\nelection = \"150ms\"");
    let timers = crate::consensus::Timers::from(accepted(&text).raft);
    let ms = [timers.heartbeat, timers.election_min, timers.election_max].map(|d| d.as_millis());
    assert_eq!(ms, [20, 50, 100]);
}

#[test]
fn default_heartbeat_follows_a_short_election() {
    for (election, heartbeat_ms) in [("1s", 250), ("1600ms", 400), ("2s", 500), ("10s", 500)] {
        let text = format!("{SMALLEST}[raft]\nelection = \"{election}\"");
        assert_eq!(accepted(&text).raft.heartbeat.ms(), heartbeat_ms, "{election}");
    }
}
