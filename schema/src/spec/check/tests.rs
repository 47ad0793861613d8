//! One line per rule: a change to a valid spec, and the errors that it causes.

use serde_json::{Value, json};

use super::*;
use crate::spec::Limits;

/// Merges `change` into `spec` (RFC 7396 without removal).
fn merge(spec: &mut Value, change: &Value) {
    match (spec, change) {
        (Value::Object(spec), Value::Object(change)) => {
            for (key, value) in change {
                merge(spec.entry(key.clone()).or_insert(Value::Null), value);
            }
        }
        (spec, change) => *spec = change.clone(),
    }
}

fn faults<T: Validate + serde::de::DeserializeOwned>(sound: Value, change: Value) -> Vec<String> {
    let mut spec = sound;
    merge(&mut spec, &change);
    let spec: T = serde_json::from_value(spec).unwrap();
    spec.validate().into_iter().map(|fault| format!("{} {}", fault.pointer, fault.detail)).collect()
}

fn grain(change: Value, expected: &[&str]) {
    let found = faults::<GrainSpec>(json!({"command": ["run"]}), change.clone());
    assert!(found.len() == expected.len(), "{change}: {found:#?}");
    for (found, expected) in found.iter().zip(expected) {
        assert!(found.starts_with(expected), "{change}: {found}");
    }
}

fn policy(change: Value, expected: &[&str]) {
    let found = faults::<Policy>(json!({}), change.clone());
    assert!(found.len() == expected.len(), "{change}: {found:#?}");
    for (found, expected) in found.iter().zip(expected) {
        assert!(found.starts_with(expected), "{change}: {found}");
    }
}

#[test]
fn fence_spec_accepts_agents_and_rejects_shells() {
    let node = |fence: Value| faults::<NodeSpec>(json!({}), json!({"fence": fence}));
    let none: [&str; 0] = [];
    assert_eq!(node(json!({"program": "fence_ipmilan"})), none);
    assert_eq!(node(json!({"program": "cut-power.sh", "protocol": "hook", "timeout": "5m"})), none);
    let shell =
        "/fence/program `sh` is not a fence agent: the names of fence agents begin with `fence_`";
    assert_eq!(node(json!({"program": "sh"})), [shell]);
    let limit = "/fence/timeout 999ms is not a valid time limit for a power cut";
    assert_eq!(node(json!({"program": "fence_x", "timeout": "999ms"})), [limit]);
    for path in ["/bin/sh", "../sh", "", ".x", "-x", "a b", "a\nb"] {
        let spec = serde_json::from_value::<NodeSpec>(json!({"fence": {"program": path}}));
        assert!(spec.is_err(), "{path}");
    }
}

#[test]
fn valid_specs_pass_validation() {
    grain(json!({}), &[]);
    grain(json!({"command": ["run", "", "ä"]}), &[]);
    grain(json!({"health": {"tcp": {"port": 1}}}), &[]);
    grain(json!({"health": {"http": {"port": 65535, "path": "/a?b=%20"}}}), &[]);
    grain(json!({"resources": {"cpu": 0.01, "memory": "4MiB", "disk": "1MiB"}}), &[]);
    grain(json!({"stop": {"timeout": "10m"}}), &[]);
    grain(json!({"stop": {"timeout": "0s"}}), &[]);
    grain(
        json!({"place": {"require": {"zone": ""}, "apartFrom": [{"scrap/app": "a.b-c_d"}]}}),
        &[],
    );
    grain(json!({"env": {"_a1": "", "SCRAPBOOK": "x"}}), &[]);
    policy(json!({}), &[]);
    policy(json!({"replicate": {"copies": 8, "every": "1s"}}), &[]);
    policy(json!({"replicate": {"every": "60s"}, "failover": {"maxDataLoss": "60s"}}), &[]);
}

#[test]
fn built_in_policies_are_valid() {
    let built_in = Policy::built_in();
    let names: Vec<&str> = built_in.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["relaxed", "standard", "prompt"]);
    for (name, policy) in built_in {
        assert_eq!(policy.validate(), [], "{name}");
    }
}

#[test]
fn omitted_section_equals_empty_section() {
    let from = |value: Value| serde_json::from_value::<Policy>(value).unwrap();
    let defaults = from(json!({}));
    assert_eq!(from(json!({"replicate": {}, "failover": {}, "snapshots": {}})), defaults);
    assert_eq!(defaults, Policy::standard());
    let from = |value: Value| serde_json::from_value::<GrainSpec>(value).unwrap();
    assert_eq!(from(json!({"resources": {}, "place": {}, "stop": {}})), from(json!({})));
}

#[test]
fn invalid_programs_are_rejected() {
    grain(json!({"command": []}), &["/command a grain of the template `process` needs a command"]);
    grain(json!({"command": [""]}), &["/command/0 the name of the program is empty"]);
    grain(json!({"command": ["run", "a\0b"]}), &["/command/1 the text contains a NUL"]);
    grain(
        json!({"command": ["x".repeat(TEXT_BYTES_MAX + 1)]}),
        &["/command the command is longer"],
    );
}

#[test]
fn invalid_environments_are_rejected() {
    grain(json!({"env": {"": "x"}}), &["/env/ `` is not a name for a variable: it is empty"]);
    grain(json!({"env": {"1A": "x"}}), &["/env/1A "]);
    grain(json!({"env": {"A=B": "x"}}), &["/env/A=B "]);
    grain(json!({"env": {"A/B": "x"}}), &["/env/A~1B "]);
    grain(json!({"env": {"SCRAP_NODE": "x"}}), &["/env/SCRAP_NODE "]);
    grain(json!({"env": {"A": "\0"}}), &["/env/A the text contains a NUL"]);
    grain(json!({"env": {"A": "x".repeat(TEXT_BYTES_MAX)}}), &["/env the environment is larger"]);
    let entries = |count: usize| {
        let entries: serde_json::Map<String, Value> =
            (0..count).map(|number| (format!("A{number}"), json!("x"))).collect();
        json!({"env": entries})
    };
    grain(entries(ENV_ENTRIES_MAX), &[]);
    grain(entries(ENV_ENTRIES_MAX + 1), &["/env 257 variables exceed the limit of 256"]);
}

#[test]
fn invalid_second_networks_are_rejected() {
    let change = |template: &str, first: Value, second: &str| {
        let second = json!({"name": second});
        json!({"template": template, "network": first, "secondNetwork": second})
    };
    let (none, grains) = (Value::Null, json!({"name": "grains"}));
    grain(change("debian-13", grains.clone(), "devices"), &[]);
    grain(change("debian-13", grains, "grains"), &["/secondNetwork `network` names the same"]);
    grain(change("debian-13", none.clone(), "devices"), &["/secondNetwork a second network needs"]);
    grain(change("process", none, "devices"), &["/secondNetwork a grain of the template"]);
}

#[test]
fn invalid_resources_are_rejected() {
    grain(json!({"resources": {"cpu": 0}}), &["/resources/cpu 0 cores"]);
    grain(json!({"resources": {"cpu": 1025}}), &["/resources/cpu 1025 cores"]);
    grain(json!({"resources": {"memory": "4095KiB"}}), &["/resources/memory 4095KiB of memory"]);
    grain(json!({"resources": {"disk": "0B"}}), &["/resources/disk 0B of disk"]);
    grain(json!({"resources": {"pids": 15}}), &["/resources/pids 15 processes"]);
    grain(json!({"resources": {"pids": 16, "reserve": "1GiB", "recordSize": "4KiB"}}), &[]);
    for (template, ids, expected) in [
        ("debian-13", 65_536, None),
        ("debian-13", 100_000_000, None),
        ("debian-13", 65_535, Some("/resources/ids 65535 user ids")),
        ("debian-13", 100_000_001, Some("/resources/ids 100000001 user ids")),
        ("process", 65_536, Some("/resources/ids a grain of the template `process`")),
    ] {
        let expected: Vec<&str> = expected.into_iter().collect();
        grain(json!({"template": template, "resources": {"ids": ids}}), &expected);
    }
    grain(json!({"resources": {"reserve": "1025MiB"}}), &["/resources/reserve 1025MiB is more"]);
    for size in ["2KiB", "5KiB", "256KiB", "0B"] {
        grain(json!({"resources": {"recordSize": size}}), &["/resources/recordSize a block size"]);
    }
}

#[test]
fn container_needs_no_command_and_has_process_limit() {
    let spec = |text: Value| serde_json::from_value::<GrainSpec>(text).unwrap();
    let system = spec(json!({"template": "debian-13"}));
    assert_eq!(system.validate(), []);
    assert_eq!(system.pids(), 4096);
    assert_eq!(spec(json!({"command": ["run"]})).pids(), 0);
    assert_eq!(spec(json!({"resources": {"pids": 100}})).pids(), 100);
}

#[test]
fn program_is_limited_by_values_that_differ_from_the_defaults() {
    let limits = |text: Value| serde_json::from_value::<GrainSpec>(text).unwrap().limits();
    let none = Limits::default();
    let container =
        Limits { cpu: MilliCpu(100), memory: Bytes(64 << 20), pids: 4096, ..Limits::default() };
    assert_eq!(limits(json!({"template": "debian-13"})), Some(container));
    for (resources, expected) in [
        (json!({}), None),
        (json!({"cpu": 0.1, "memory": "64MiB", "disk": "2GiB"}), None),
        (json!({"memory": "1GiB"}), Some(Limits { memory: Bytes(1 << 30), ..none })),
        (json!({"cpu": 2}), Some(Limits { cpu: MilliCpu(2000), ..none })),
        (json!({"pids": 20}), Some(Limits { pids: 20, ..none })),
    ] {
        assert_eq!(limits(json!({"resources": resources})), expected, "{resources}");
    }
}

#[test]
fn invalid_health_checks_are_rejected() {
    let both = json!({"tcp": {"port": 1}, "http": {"port": 1}});
    grain(json!({"health": {}}), &["/health a health check needs"]);
    grain(json!({"health": both}), &[]);
    grain(
        json!({"health": {"checks": [both]}}),
        &["/health/checks/0 a list item can contain only one check"],
    );
    grain(json!({"health": {"checks": [{}]}}), &["/health/checks/0 a check needs one of"]);
    let exec = |command: Value| json!({"health": {"exec": {"command": command}}});
    grain(exec(json!(["/bin/true", "$(x)"])), &[]);
    grain(exec(json!([])), &["/health/exec/command a check needs a program"]);
    grain(exec(json!([""])), &["/health/exec/command/0 the name of the program is empty"]);
    grain(exec(json!(["a", "\0"])), &["/health/exec/command/1 the text contains a NUL"]);
    grain(
        json!({"health": {"tcp": {"port": 1}, "timeout": "10ms"}}),
        &["/health/timeout 10ms is not between"],
    );
    grain(json!({"health": {"tcp": {"port": 0}}}), &["/health/tcp/port port 0"]);
    grain(json!({"health": {"http": {"port": 0}}}), &["/health/http/port port 0"]);
    grain(
        json!({"health": {"http": {"port": 1, "path": "x"}}}),
        &["/health/http/path the path `x`"],
    );
    grain(
        json!({"health": {"http": {"port": 1, "path": "/a b"}}}),
        &["/health/http/path the path must"],
    );
    grain(
        json!({"health": {"http": {"port": 1, "path": "/\r\nX: y"}}}),
        &["/health/http/path the path must"],
    );
    grain(json!({"health": {"tcp": {"port": 1}, "every": "99ms"}}), &["/health/every "]);
    grain(json!({"health": {"listen": {"port": 25}}}), &[]);
    grain(json!({"health": {"listen": {"port": 0}}}), &["/health/listen/port port 0"]);
}

#[test]
fn services_have_names_and_need_a_container() {
    let container = |health: Value| json!({"template": "debian-13", "health": health});
    let service = |name: &str| json!({"service": {"name": name}});
    for name in ["postfix", "postfix@-.service", "dev-disk-by\\x2dlabel-a.device"] {
        grain(container(service(name)), &[]);
    }
    for name in ["", "-a", "--all", "*", "..", "a b", "a/b", "a\n", "x".repeat(256).as_str()] {
        grain(container(service(name)), &["/health/service/name "]);
    }
    let checks =
        json!({"checks": [{"listen": {"port": 25, "restart": "postfix"}}, service("a b")]});
    grain(container(checks), &["/health/checks/1/service/name `a b` is not the name"]);
    let process = "/health a grain of the template `process` has no services";
    grain(json!({"health": service("postfix")}), &[process]);
    grain(json!({"health": {"tcp": {"port": 25, "restart": "postfix"}}}), &[process]);
}

#[test]
fn placement_and_stop_settings_are_validated() {
    let long = "x".repeat(64);
    grain(json!({"place": {"require": {"": "x"}}}), &["/place/require/ `` is not a key"]);
    grain(json!({"place": {"require": {&long: "x"}}}), &["/place/require/xxx"]);
    grain(json!({"place": {"require": {"zone": &long}}}), &["/place/require/zone "]);
    grain(json!({"place": {"require": {"zone": "attic|cellar"}}}), &["/place/require/zone "]);
    grain(json!({"place": {"require": {"a/b": "-x"}}}), &["/place/require/a~1b "]);
    grain(json!({"place": {"apartFrom": [{"a": "b"}, {}]}}), &["/place/apartFrom/1 a set without"]);
    let many: Vec<Value> = (0..17).map(|number| json!({"app": number.to_string()})).collect();
    grain(json!({"place": {"apartFrom": many}}), &["/place/apartFrom 17 sets"]);
    grain(json!({"stop": {"timeout": "600001ms"}}), &["/stop/timeout 600001ms is too long"]);
}

#[test]
fn number_of_labels_is_limited() {
    let labels = |count: usize| (0..count).map(|at| (format!("k{at}"), String::new())).collect();
    assert_eq!(validate_labels(&labels(LABELS_MAX)), []);
    let faults = validate_labels(&labels(LABELS_MAX + 1));
    assert_eq!(faults, [FieldError::new("", "65 labels exceed the limit of 64")]);
}

#[test]
fn invalid_policies_are_rejected() {
    policy(json!({"replicate": {"every": "999ms"}}), &["/replicate/every an interval of 999ms"]);
    policy(json!({"replicate": {"copies": 9}}), &["/replicate/copies 9 copies"]);
    policy(json!({"replicate": {"spread": "a zone"}}), &["/replicate/spread "]);
    policy(json!({"replicate": {"alertAfter": "14s"}}), &["/replicate/alertAfter "]);
    policy(json!({"snapshots": {"keep-last": 10_001}}), &["/snapshots/keep-last 10001 snapshots"]);
}

#[test]
fn policy_that_never_fails_over_is_reported() {
    let never = "/failover/maxDataLoss copies are made every 15s";
    policy(json!({"failover": {"maxDataLoss": "14s"}}), &[never]);
    policy(json!({"failover": {"maxDataLoss": "15s"}}), &[]);
    // With `manual` there is no automatic failover that the limit could prevent.
    policy(json!({"failover": {"maxDataLoss": "14s", "mode": "manual"}}), &[]);
    policy(json!({"failover": {"maxDataLoss": "14s"}, "replicate": {"copies": 0}}), &[]);
}
