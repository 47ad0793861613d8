//! Tests of the configuration for LXC: no input can add a line to it.

use std::net::{Ipv4Addr, Ipv6Addr};

use proptest::prelude::*;
use scrap_host_os::ids::IdRange;

use super::*;

const IDS: IdRange = IdRange { base: 1_000_000, count: 65_536 };

fn interface(host: &str) -> Interface {
    Interface {
        host: host.to_owned(),
        guest: "eth0".to_owned(),
        mac: [2, 0, 0, 0xab, 0, 1],
        v4: Some((Ipv4Addr::new(10, 7, 0, 2), 32)),
        v6: Some((Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 2), 128)),
        second: Vec::new(),
        gateway4: Some(Ipv4Addr::new(169, 254, 0, 1)),
        gateway6: None,
        name_servers: Vec::new(),
    }
}

fn system(hostname: &str, host: &str) -> System {
    System {
        hostname: hostname.to_owned(),
        ids: IDS,
        pids: 50,
        interface: Some(interface(host)),
        mounts: Vec::new(),
        devices: Vec::new(),
    }
}

fn text(
    system: &System,
    rootfs: &str,
    env: &BTreeMap<String, String>,
    unified: bool,
) -> Result<String, InvalidValue> {
    let description = Description {
        devices: Path::new("/run/scrap/lxc/g.node/dev"),
        rootfs: Path::new(rootfs),
        seccomp: Path::new("/run/scrap/lxc/g/seccomp"),
        group: "scrap-0-g",
        env,
        memory: Bytes(64 << 20),
        cpu: MilliCpu(1500),
        processors: &[],
        system,
        machine: &HostFeatures::with(unified),
        lxcfs: true,
        mounts_cgroups: true,
    };
    description.text()
}

fn values<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    let lines = text.lines().filter_map(|line| line.split_once(" = "));
    lines.filter(|(found, _)| *found == key).map(|(_, value)| value).collect()
}

#[test]
fn limits_use_cgroup_version_of_host() {
    let env = BTreeMap::new();
    let first = text(&system("web", "sg1"), "/d/rootfs", &env, false).unwrap();
    assert_eq!(values(&first, "lxc.cgroup.memory.limit_in_bytes"), ["67108864"]);
    assert_eq!(values(&first, "lxc.cgroup.memory.memsw.limit_in_bytes"), ["67108864"]);
    assert_eq!(values(&first, "lxc.cgroup.pids.max"), ["50"]);
    assert_eq!(values(&first, "lxc.cgroup.cpu.cfs_quota_us"), ["150000"]);
    assert_eq!(values(&first, "lxc.apparmor.profile"), ["lxc-container-scrap"]);
    assert!(!first.contains("cgroup2"));
    let second = text(&system("web", "sg1"), "/d/rootfs", &env, true).unwrap();
    assert_eq!(values(&second, "lxc.cgroup2.memory.max"), ["67108864"]);
    assert_eq!(values(&second, "lxc.cgroup2.memory.swap.max"), ["0"]);
    assert_eq!(values(&second, "lxc.cgroup2.cpu.max"), ["150000 100000"]);
    assert_eq!(values(&second, "lxc.cgroup2.devices.deny"), ["a"]);
    assert!(!second.contains("lxc.cgroup.memory") && !second.contains("lxc.cgroup.devices"));
}

#[test]
fn unenforceable_limit_is_rejected() {
    let env = BTreeMap::new();
    let description = Description {
        devices: Path::new("/run/scrap/lxc/g.node/dev"),
        rootfs: Path::new("/d/rootfs"),
        seccomp: Path::new("/s"),
        group: "scrap-0-g",
        env: &env,
        memory: Bytes(1),
        cpu: MilliCpu(0),
        processors: &[],
        system: &system("web", "sg1"),
        machine: &HostFeatures::default(),
        lxcfs: false,
        mounts_cgroups: true,
    };
    let refused = description.text().unwrap_err().to_string();
    assert!(refused.contains("memory") && refused.contains("controller"), "{refused}");
}

#[test]
fn replaced_limits_are_those_of_a_new_configuration() {
    let limits =
        Limits { cpu: MilliCpu(250), memory: Bytes(1 << 30), pids: 7, ..Limits::default() };
    let env = BTreeMap::from([("A".to_owned(), "lxc.cgroup.memory.max = 1".to_owned())]);
    for unified in [false, true] {
        let machine = HostFeatures::with(unified);
        let old_system = system("web", "sg1");
        let old = text(&old_system, "/d/rootfs", &env, unified).unwrap();
        let new_system = System { pids: limits.pids, ..old_system };
        let description = Description {
            devices: Path::new("/run/scrap/lxc/g.node/dev"),
            rootfs: Path::new("/d/rootfs"),
            seccomp: Path::new("/run/scrap/lxc/g/seccomp"),
            group: "scrap-0-g",
            env: &env,
            memory: limits.memory,
            cpu: limits.cpu,
            processors: &[0, 2],
            system: &new_system,
            machine: &machine,
            lxcfs: true,
            mounts_cgroups: true,
        };
        let files = limit_files(limits, &[0, 2], &machine).unwrap();
        let replaced = replace_limits(&old, limits.memory, &files);
        assert_eq!(replaced, description.text().unwrap());
        assert_eq!(replace_limits(&replaced, limits.memory, &files), replaced);
    }
}

#[test]
fn limits_are_shown_by_lxcfs_if_it_runs() {
    let (env, system) = (BTreeMap::new(), system("web", "sg1"));
    let machine = HostFeatures::with(true);
    let mounts = |lxcfs| {
        let description = Description {
            devices: Path::new("/run/scrap/lxc/g.node/dev"),
            rootfs: Path::new("/d/rootfs"),
            seccomp: Path::new("/s"),
            group: "scrap-0-g",
            env: &env,
            memory: Bytes(64 << 20),
            cpu: MilliCpu(0),
            processors: &[],
            system: &system,
            machine: &machine,
            lxcfs,
            mounts_cgroups: true,
        };
        description.text().unwrap()
    };
    let shown = "/var/lib/lxcfs/proc/meminfo proc/meminfo none bind,optional 0 0";
    assert!(values(&mounts(true), "lxc.mount.entry").contains(&shown));
    assert!(!mounts(false).contains("lxcfs"));
}

#[test]
fn size_of_run_follows_the_memory_limit() {
    let text = text(&system("web", "sg1"), "/d/rootfs", &BTreeMap::new(), true).unwrap();
    for (memory, size) in [(30, 10), (64, 20), (1000, 200)] {
        let changed = replace_limits(&text, Bytes(memory << 20), &[]);
        let run =
            format!("tmpfs run tmpfs rw,nosuid,nodev,mode=755,size={},optional 0 0", size << 20);
        assert!(values(&changed, "lxc.mount.entry").contains(&run.as_str()), "{changed}");
    }
}

#[test]
fn shared_memory_can_use_half_of_the_memory() {
    let text = text(&system("web", "sg1"), "/d/rootfs", &BTreeMap::new(), true).unwrap();
    let shared = "tmpfs dev/shm tmpfs rw,nosuid,nodev,mode=1777,size=33554432,create=dir 0 0";
    assert!(values(&text, "lxc.mount.entry").contains(&shared), "{text}");
}

#[test]
fn secrets_are_mounted_and_not_in_the_configuration() {
    let system = |at: &str| System {
        mounts: vec![Mount::read_only(at, "/run/secrets")],
        ..system("web", "sg1")
    };
    let text = |at| text(&system(at), "/d/rootfs", &BTreeMap::new(), true);
    let mounts = text("/run/scrap-secrets.1/g").unwrap();
    let last = values(&mounts, "lxc.mount.entry").pop().unwrap();
    assert_eq!(last, "/run/scrap-secrets.1/g run/secrets none bind,ro,create=dir 0 0");
    assert!(text("/run/a b").is_err());
}

#[test]
fn interface_is_veth_in_router_mode() {
    let text = text(&system("web", "sg1"), "/d/rootfs", &BTreeMap::new(), true).unwrap();
    for (key, value) in [
        ("type", "veth"),
        ("veth.mode", "router"),
        ("veth.pair", "sg1"),
        ("name", "eth0"),
        ("hwaddr", "02:00:00:ab:00:01"),
        ("ipv4.address", "10.7.0.2/32"),
        ("ipv4.gateway", "169.254.0.1"),
        ("ipv6.address", "fd00::2/128"),
    ] {
        assert_eq!(values(&text, &format!("lxc.net.0.{key}")), [value]);
    }
    assert_eq!(values(&text, "lxc.net.0.ipv6.gateway"), Vec::<&str>::new());
}

#[test]
fn invalid_value_is_reported() {
    let env = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let good = system("web", "sg1");
    for (refused, named) in [
        (text(&system("", "a"), "/d", &env("A", ""), true), "host name"),
        (text(&system("-a", "a"), "/d", &env("A", ""), true), "host name"),
        (
            text(&system("a\nlxc.include = /etc/shadow", "a"), "/d", &env("A", ""), true),
            "host name",
        ),
        (text(&system(&"a".repeat(64), "a"), "/d", &env("A", ""), true), "host name"),
        (text(&system("web", "a/../b"), "/d", &env("A", ""), true), "interface name"),
        (text(&system("web", ".."), "/d", &env("A", ""), true), "interface name"),
        (text(&good, "d", &env("A", ""), true), "path"),
        (text(&good, "/d\n", &env("A", ""), true), "path"),
        (text(&good, "/d/../e", &env("A", ""), true), "path"),
        (text(&good, "/a:b", &env("A", ""), true), "path"),
        (text(&good, "/d", &env("A B", ""), true), "variable"),
        (text(&good, "/d", &env("", "x"), true), "variable"),
        (text(&good, "/d", &env("KEY", "one\ntwo"), true), "variable KEY"),
        (text(&good, "/d", &env("KEY", "one\u{85}two"), true), "variable KEY"),
    ] {
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains(named), "{refused}");
    }
    let ids = IdRange { base: 1000, count: 65_536 };
    let low = System { ids, ..good };
    assert!(text(&low, "/d", &env("A", ""), true).unwrap_err().to_string().contains("1000"));
}

/// Keys that a text may contain.
const KEYS: &[&str] = &[
    "lxc.uts.name",
    "lxc.rootfs.path",
    "lxc.idmap",
    "lxc.cgroup.dir.monitor",
    "lxc.cgroup.dir.container",
    "lxc.signal.halt",
    "lxc.monitor.signal.pdeath",
    "lxc.console.logfile",
    "lxc.tty.max",
    "lxc.pty.max",
    "lxc.autodev",
    "lxc.mount.auto",
    "lxc.mount.entry",
    "lxc.cap.drop",
    "lxc.seccomp.profile",
    "lxc.apparmor.profile",
    "lxc.cgroup2.devices.deny",
    "lxc.cgroup2.devices.allow",
    "lxc.cgroup2.memory.max",
    "lxc.cgroup2.memory.swap.max",
    "lxc.cgroup2.pids.max",
    "lxc.cgroup2.cpu.max",
    "lxc.net.0.type",
    "lxc.net.0.veth.mode",
    "lxc.net.0.veth.pair",
    "lxc.net.0.name",
    "lxc.net.0.flags",
    "lxc.net.0.hwaddr",
    "lxc.net.0.script.up",
    "lxc.net.0.ipv4.address",
    "lxc.net.0.ipv4.gateway",
    "lxc.net.0.ipv6.address",
    "lxc.environment",
];

/// Texts with ordinary characters and those that have a meaning in a configuration.
fn words() -> impl Strategy<Value = String> {
    let characters = prop_oneof![
        6 => proptest::char::range('a', 'z'),
        2 => proptest::sample::select(vec!['\n', '\r', '\0', ' ', '=', '"', '\'', '#', '/', '.', ':', '\\', '-', '\u{2028}']),
        1 => any::<char>(),
    ];
    proptest::collection::vec(characters, 0..20).prop_map(String::from_iter)
}

proptest! {
    #[test]
    fn input_cannot_inject_configuration_lines(
        hostname in words(), host in words(), folder in words(),
        env in proptest::collection::btree_map(words(), words(), 0..4),
    ) {
        let plain = text(&system("web", "sg1"), "/d", &BTreeMap::new(), true).unwrap();
        let rootfs = format!("/{folder}");
        if let Ok(text) = text(&system(&hostname, &host), &rootfs, &env, true) {
            prop_assert_eq!(text.lines().count(), plain.lines().count() + env.len());
            prop_assert!(!text.chars().any(|character| character.is_control() && character != '\n'));
            for line in text.lines() {
                let (key, value) = line.split_once(" = ").unwrap();
                prop_assert!(KEYS.contains(&key), "{}", key);
                prop_assert_eq!(value.trim(), value);
            }
            prop_assert_eq!(values(&text, "lxc.uts.name"), [hostname.as_str()]);
            prop_assert_eq!(values(&text, "lxc.net.0.veth.pair"), [host.as_str()]);
            prop_assert_eq!(values(&text, "lxc.rootfs.path"), [format!("dir:{rootfs}")]);
            let written: Vec<String> = env.iter().map(|(k, v)| format!("\"{k}={v}\"")).collect();
            prop_assert_eq!(values(&text, "lxc.environment"), written);
        }
    }
}
