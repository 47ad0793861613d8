//! The manifest of a project: its sizes, the keys of `x-scrap`, its secrets and its open ports.

use scrap_compose::Project;
use scrap_schema::manifest::{Manifest, ManifestForm, ManifestKind, parse};
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::Version;
use serde_json::{Value, json};

use crate::{accepted, run, text, with};

fn project(keys: &str) -> Project {
    accepted(run(with(keys), &[]))
}

/// Does what `apply` does in a cluster with the network `lan`.
#[track_caller]
fn apply(project: &mut Project, present: Option<&Manifest>) -> Manifest {
    let document = project.document(present, project.wants_network(present).then_some("lan"));
    let parsed = parse("x-scrap", &document.to_string());
    let manifest = parsed.unwrap_or_else(|errors| panic!("{errors:?}")).remove(0);
    project.notices.clear();
    project.note_sizes(present, &manifest);
    manifest
}

fn part(manifest: &Manifest, pointer: &str) -> Value {
    json!(ManifestForm(manifest))["spec"].pointer(pointer).cloned().unwrap_or_default()
}

fn spec(manifest: &Manifest) -> &GrainSpec {
    let ManifestKind::Grain(spec) = &manifest.kind else { panic!("no grain") };
    spec
}

#[test]
fn each_key_of_the_extension_works_alone() {
    let plain = apply(&mut project("ports: ['1:1']"), None);
    let sizes = |memory| json!({"cpu": "auto", "memory": memory, "disk": "auto"});
    for (key, pointer, expected) in [
        ("app: {pullSecret: s}", "/app/pullSecret", json!("s")),
        ("backup: {preSnapshot: {command: [a]}}", "/backup/preSnapshot/command", json!(["a"])),
        ("devices: [{source: /dev/dri}]", "/devices/0/source", json!("/dev/dri")),
        ("egress: []", "/egress", json!([])),
        ("env: {A: b}", "/env/A", json!("b")),
        ("health: {grace: 10m}", "/health/grace", json!("10m")),
        ("health: {every: 1s}", "/health/service/name", json!("all-services")),
        ("health: {tcp: {port: 1}}", "/health/tcp/port", json!(1)),
        ("ingress: [{port: 2}]", "/ingress/0/port", json!(2)),
        ("network: {address: 10.0.0.2}", "/network", json!({"name": "lan", "address": "10.0.0.2"})),
        ("network: {keepMac: true}", "/ingress/0/port", json!(1)),
        ("network: {name: other}", "/network/name", json!("other")),
        ("network: null", "/ingress", Value::Null),
        ("place: {prefer: ada}", "/placement/prefer", json!("ada")),
        ("placement: {prefer: ada}", "/placement/prefer", json!("ada")),
        ("policy: p", "/policy", json!("p")),
        ("protect: p", "/policy", json!("p")),
        ("resources: {memory: 1GiB}", "/resources", sizes("1GiB")),
        ("resources: {memory: null}", "/resources", sizes("auto")),
        ("resources: {reserve: 30GiB}", "/resources/disk", json!("auto")),
        ("running: false", "/running", json!(false)),
        ("secondNetwork: {name: b}", "/secondNetwork/name", json!("b")),
        ("secrets: [s]", "/secrets", json!(["s"])),
        ("stop: {order: 1}", "/stop", json!({"timeout": "90s", "order": 1})),
        ("volumes: [{name: v, path: /v}]", "/volumes/0/name", json!("v")),
    ] {
        let mut project = project(&format!("ports: ['1:1']\n|x-scrap: {{{key}}}"));
        let new = apply(&mut project, None);
        assert_eq!(part(&new, pointer), expected, "{key}");
        assert_eq!(part(&apply(&mut project, Some(&plain)), pointer), expected, "{key}");
        assert_eq!(apply(&mut project, Some(&new)), new, "{key}");
    }
}

#[test]
fn default_grace_grows_by_the_start_periods_of_dependent_services() {
    let services = "healthcheck: {start_period: 10m}\ndepends_on: [b]\n\
        |  b: {image: x, healthcheck: {start_period: 1m}}";
    for (own, minutes) in [("", 16), ("\nx-scrap: {health: {grace: 2m}}", 2)] {
        let manifest = apply(&mut project(&format!("{services}{own}")), None);
        assert_eq!(spec(&manifest).health_grace().unwrap().ms(), minutes * 60_000);
    }
}

#[test]
fn fixed_limit_below_that_of_a_service_has_a_notice() {
    let fixed = apply(&mut project("\n|x-scrap: {resources: {cpu: 1, memory: 512MiB}}"), None);
    for (keys, expected) in [
        ("mem_limit: 512m\ncpus: 1", ""),
        (
            "mem_limit: 2g",
            "2GiB of memory, but the grain is limited to 512MiB [set `x-scrap: {resources: {memory: auto}}`",
        ),
        ("cpus: 4", "service `a` asks for 4 cores, but the grain is limited to 1 ["),
        ("pids_limit: 5000", "5000 processes, but the grain is limited to 4096 [raise `pids`"),
        ("mem_limit: 300m\n|  b: {image: x, mem_limit: 300m}", "600MiB of memory together"),
        ("\n|  b: {image: x}", "further services add no memory"),
        ("mem_limit: 2g\n|x-scrap: {resources: {memory: auto}}", ""),
    ] {
        let mut project = project(keys);
        apply(&mut project, Some(&fixed));
        let found = text(&project.notices);
        assert!(found.contains(expected), "{keys}: {found}");
        assert_eq!(project.notices.len(), usize::from(!expected.is_empty()), "{keys}: {found}");
        apply(&mut project, None);
        assert_eq!(text(&project.notices), "", "{keys}");
    }
}

#[test]
fn secrets_of_services_enter_and_leave_the_grain_with_their_version() {
    let naming = |names: &[&str], present| {
        let mut project = project("\n|x-scrap: {secrets: [all]}");
        project.extension.retain(|_, _| names.len() == 2);
        let service = project.app.services.get_mut("a").unwrap();
        service.secrets = names.iter().map(|it| it.parse().unwrap()).collect();
        apply(&mut project, present)
    };
    let first = naming(&["y", "x"], None);
    assert_eq!(part(&first, "/secrets"), json!(["all", "x", "y"]));
    let second = naming(&["z"], Some(&first));
    assert_eq!(part(&second, "/secrets"), json!(["all", "z"]));
    for (from, to) in [(&first, &second), (&second, &first)] {
        assert_eq!(Version::of(spec(to)).unwrap().applied_to(spec(from).clone()), *spec(to));
    }
}

#[test]
fn host_network_opens_all_ports_except_local_ones() {
    for (rest, expected) in [
        ("", "tcp 1-65535,udp 1-65535"),
        (
            "  b: {image: x, ports: ['127.0.0.1:5432:1', '80:80']}",
            "tcp 1-5431,tcp 5433-65535,udp 1-65535",
        ),
        ("x-scrap: {ingress: [{ports: 1-2}]}", "tcp 1-2"),
        ("x-scrap: {ingress: []}", ""),
    ] {
        let manifest = apply(&mut project(&format!("network_mode: host\n|{rest}")), None);
        let rules = spec(&manifest).program().ingress.iter();
        let rules = rules
            .map(|it| format!("{} {}", json!(it.protocol).as_str().unwrap(), it.ports.unwrap()));
        assert_eq!(rules.collect::<Vec<_>>().join(","), expected, "{rest}");
    }
}

#[test]
fn first_or_last_file_of_a_writable_folder_is_no_new_version() {
    let compose = with("volumes: [./inbox:/inbox]");
    let (empty, filled) = (&[][..], &[("inbox/scan.pdf", "text")][..]);
    for (before, after) in [(empty, filled), (filled, empty)] {
        let first = apply(&mut accepted(run(&compose, before)), None);
        let second = apply(&mut accepted(run(&compose, after)), Some(&first));
        assert_eq!(spec(&first), spec(&second));
    }
}
