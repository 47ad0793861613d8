//! Translates small projects, and compares the results with what Docker makes of them.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::path::Path;

use proptest::prelude::*;
use scrap_compose::{Entry, Files, Project, Remark, is_compose, translate};
use scrap_schema::spec::app::App;
use scrap_schema::strict::Validate;
use serde_json::{Value, json};

mod cases;
mod catalogue;
mod change;
mod docker;
mod export;
mod grain;
mod protection;
mod routes;
mod shared;
mod source;

use cases::{NEWER_TRANSLATIONS, REFUSALS, TRANSLATIONS};

/// Files by path. A path that begins with `$` is a variable of the process, and one that ends in `/` is a directory.
struct Memory(BTreeMap<String, Vec<u8>>);

impl Files for Memory {
    fn read(&self, path: &str) -> io::Result<Entry> {
        if let Some(content) = self.0.get(path) {
            return Ok(Entry::File { mode: 0o644, content: content.clone() });
        }
        let below = self.0.keys().filter_map(|it| it.strip_prefix(path)?.strip_prefix('/'));
        let mut names: Vec<_> = below.filter_map(|it| it.split('/').next()).collect();
        names.dedup();
        if names.is_empty() {
            return Err(ErrorKind::NotFound.into());
        }
        names.retain(|it| !it.is_empty());
        Ok(Entry::Folder(names.into_iter().map(str::to_owned).collect()))
    }

    fn variable(&self, name: &str) -> Option<String> {
        String::from_utf8(self.0.get(&format!("${name}"))?.clone()).ok()
    }

    fn hash(&self, path: &str) -> Option<String> {
        let files = Vec::from_iter(self.0.iter().filter(|it| Path::new(it.0).starts_with(path)));
        Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(files).to_string())
    }
}

type Outcome = Result<Project, Vec<Remark>>;

fn run(compose: impl AsRef<[u8]>, others: &[(&str, &str)]) -> Outcome {
    replace(None, compose, others)
}

fn replace(present: Option<&App>, compose: impl AsRef<[u8]>, others: &[(&str, &str)]) -> Outcome {
    let others = others.iter().map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()));
    let files = others.chain([("compose.yaml".to_owned(), compose.as_ref().to_vec())]);
    translate(&["compose.yaml".to_owned()], "My_Photos", &Memory(files.collect()), present)
}

/// Returns a project whose service `a` has these keys from line 4 on. Lines after `|` follow as they are.
fn with(keys: &str) -> String {
    let (own, rest) = keys.split_once("\n|").unwrap_or((keys, ""));
    format!("services:\n  a:\n    image: x\n    {}\n{rest}\n", own.replace('\n', "\n    "))
}

fn text(remarks: &[Remark]) -> String {
    remarks.iter().map(|it| format!("{it} [{}]\n", it.hint.as_deref().unwrap_or(""))).collect()
}

#[track_caller]
fn accepted(outcome: Outcome) -> Project {
    outcome.unwrap_or_else(|errors| panic!("{}", text(&errors)))
}

/// Returns a part of the service `a`, as in a spec.
fn field(project: &Project, pointer: &str) -> Value {
    json!(project.app.services["a"]).pointer(pointer).cloned().unwrap_or_default()
}

fn expanded(project: &Project, text: &str) -> String {
    project.private.expand(text).unwrap_or_else(|name| panic!("{name} has no value"))
}

#[test]
fn keys_are_translated() {
    for (keys, pointer, expected) in TRANSLATIONS.iter().chain(NEWER_TRANSLATIONS) {
        let project = accepted(run(with(keys), &[("$PWD", "/home/ada/photos")]));
        let expected: Value = serde_json::from_str(expected).unwrap();
        assert_eq!(field(&project, pointer), expected, "{keys}");
        assert_eq!(text(&project.missing), "", "{keys}");
    }
}

#[test]
fn read_only_directory_is_followed_after_its_last_file_is_deleted() {
    let project = accepted(run(with("volumes: ['./conf:/conf:ro']"), &[("conf/", "")]));
    assert_eq!(project.private.followed, ["_project/conf"]);
}

#[test]
fn refusals_have_a_line_and_a_way_out() {
    for (keys, expected) in REFUSALS {
        let errors = run(with(keys), &[]).err().unwrap_or_else(|| panic!("{keys} is accepted"));
        let found = text(&errors);
        assert!(found.starts_with("compose.yaml:4: ") && found.contains(expected), "{found}");
        assert!(errors.len() == 1 && errors[0].hint.is_some(), "{found}");
    }
}

#[test]
fn all_reasons_are_listed_in_the_order_of_their_lines() {
    let compose = "services:\n  b: {build: .}\n  a:\n    image: x\n    volumes: [v:/v]\n    pid: host\n\
        volumes:\n  v: {driver_opts: {type: nfs, device: ':/v'}}\n";
    let lines: Vec<_> = run(compose, &[]).err().unwrap().iter().map(|it| it.line).collect();
    assert_eq!(lines, [Some(2), Some(6), Some(8)]);
}

#[test]
fn differences_from_docker_have_a_notice() {
    for (keys, expected) in [
        (
            "attach: true\n|  b: {image: x, attach: true, expose: [1]}",
            ":4: these keys have no effect: `attach`, `expose`",
        ),
        (
            "privileged: true\n|  b: {image: x, privileged: true}",
            ":4: services `a`, `b`: `privileged`",
        ),
        ("user: $A", "not set, and count as empty: `A`"),
        ("volumes: [/srv/a:/a]", "become empty volumes: `/srv/a`"),
        ("ports: [127.0.0.1:1:1]", "cannot connect to these ports of one address: `127.0.0.1:1:1`"),
        (
            "networks: [n]\nports: ['1:1']\n|networks: {n: {internal: true}}",
            "ports of internal networks",
        ),
        ("cap_add: [NET_ADMIN]", "cannot create `/dev/net/tun` itself"),
        ("healthcheck: {test: a}", "restarts if it has been healthy"),
        ("volumes: [./inbox:/inbox]", "not shared with this machine: `inbox`"),
        ("volumes: [v:/v]\n|volumes: {v: }", "without the data that they have in Docker: `v`"),
        ("\n|  b: {image: x}\nx-scrap: {secrets: [key]}", "all services get these secrets: `key`"),
        ("\n|jobs: {j: {image: x, triggers: {manual: true}}}", "jobs are left out: `j`"),
        ("command: a && b", "ends before `&`"),
        ("labels: [traefik.tcp.routers.a.rule=x]", "labels for TCP"),
        ("\n|  b: {image: x, profiles: [p]}", "service `b`: left out"),
    ] {
        let found = text(&accepted(run(with(keys), &[])).notices);
        assert_eq!(found.matches(expected).count(), 1, "{found}");
    }
}

#[test]
fn volume_keeps_its_data_under_a_new_key_if_its_name_stays() {
    let project = |key: &str, name: &str| {
        with(&format!("volumes: [{key}:/data]\n|volumes: {{{key}: {{{name}}}}}"))
    };
    for (before, after, source) in [
        ("name: photos", "name: photos", "old"),
        ("", "name: my_photos_old", "old"),
        ("name: photos", "name: other", "new"),
    ] {
        let present = accepted(run(project("old", before), &[])).app;
        let changed = accepted(replace(Some(&present), project("new", after), &[]));
        assert_eq!(field(&changed, "/mounts/0/source"), source, "{after}");
        assert_eq!(text(&changed.notices).contains("data stay in `/volumes/old`"), source == "new");
    }
}

#[test]
fn edit_changes_the_manifest_only_for_a_folder_that_no_service_writes_to() {
    for (options, is_change) in [(":ro", true), ("", false)] {
        let compose = with(&format!("volumes: [./html:/html{options}]"));
        let manifest =
            |page| accepted(run(&compose, &[("html/index.html", page)])).document(None, None);
        assert_eq!(manifest("first") != manifest("second"), is_change, "{options}");
    }
}

#[test]
fn ports_on_one_address_are_local() {
    let default = "\n|networks: {default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}";
    for (ports, rest, expected) in [
        ("127.0.0.1:1:1, '[::1]:2:1/udp', '3:3'", "", json!([[1, "tcp"], [2, "udp"]])),
        ("127.0.0.1:1:1, '1:1'", "", json!([])),
        (
            "100.64.0.5:1:1, '[fd7a::5]:2:2', 192.0.2.1::3",
            "",
            json!([[1, "tcp"], [2, "tcp"], [3, "tcp"]]),
        ),
        (
            "{target: 1, host_ip: 'fd7a::5'}, 192.0.2.1:2-3:2-3",
            "",
            json!([[1, "tcp"], [2, "tcp"], [3, "tcp"]]),
        ),
        ("0.0.0.0:1:1, '[::]:2:2'", "", json!([])),
        ("'1:1', 0.0.0.0:2:2", default, json!([[1, "tcp"]])),
    ] {
        let project = accepted(run(with(&format!("ports: [{ports}]{rest}")), &[]));
        assert_eq!(json!(project.local_ports), expected, "{ports}");
    }
}

#[test]
fn variables_have_the_values_that_docker_gives_them() {
    let dotenv = "\u{feff}# c\rexport A=a b # c\r\nEMPTY=\nB=\"1\\n\\\"\\$A $A\" # c\nC='$A\\n'\n\
        D: a#b\nE=\"1\r\n2\"\nSHELL=file\n";
    for (template, expected) in [
        ("$A|${A}|$$A|$ $1 $", "a b|a b|$A|$ $1 $"),
        ("${EMPTY:-x}|${EMPTY-x}|${U-x}|${A:-x}", "x||x|a b"),
        ("${EMPTY:+x}|${EMPTY+x}|${U+x}|${A:+x$A}", "|x||xa b"),
        ("${U:-${V:-{a}b}}}|${A:-${U:?no}}|${EMPTY?no}", "{a}b}|a b|"),
        ("$B", "1\n\"$A a b"),
        ("$C|$D|$E", "$A\\n|a#b|1\n2"),
        ("$SHELL $COMPOSE_PROJECT_NAME", "process my_photos"),
    ] {
        let files = [(".env", dotenv), ("$SHELL", "process")];
        let project = accepted(run(with(&format!("environment: {{V: '{template}'}}")), &files));
        assert_eq!(expanded(&project, &project.app.services["a"].env["V"]), expected);
        assert_eq!(project.missing, []);
    }
}

#[test]
fn values_of_variables_stay_out_of_the_application() {
    let keys = "env_file: [a.env, {path: raw.env, format: raw}, {path: no.env, required: false}]\n\
        environment: [URL=db://$P@db, TOKEN, $PAIR, OWN=plain]\ncommand: run $ARGS --p=\"$P\"\n\
        entrypoint: [$P]\nhealthcheck: {test: check $P}";
    let project = accepted(run(
        with(keys),
        &[
            (".env", "P='hush$1'\nPAIR=K=hush2\nARGS=\"hush3 'hush 4'\""),
            ("a.env", "P=hush5\nOWN=hush6"),
            ("raw.env", "R=\"hush$P\""),
            ("$TOKEN", "hush7"),
        ],
    ));
    assert!(!json!(project.app).to_string().contains("hush"));
    let service = &project.app.services["a"];
    assert_eq!(service.env["URL"], "db://${P}@db");
    let env = service.env.iter().map(|(name, it)| format!("{name}={}", expanded(&project, it)));
    let expected = "K=hush2 OWN=plain P=hush5 R=\"hush$P\" TOKEN=hush7 URL=db://hush$1@db";
    assert_eq!(env.collect::<Vec<_>>().join(" "), expected);
    let words: Vec<_> = service.command.iter().flatten().map(|it| expanded(&project, it)).collect();
    assert_eq!(words, ["run", "hush3", "hush 4", "--p=hush$1"]);
}

#[test]
fn files_become_private_values() {
    let keys = "volumes: [./a.conf:/a.conf:ro, ./site:/site]\nsecrets: [s, {source: e, mode: 0400}]\n\
        configs: [{source: c, target: /etc/c}]\n\
        |secrets: {s: {file: s.txt}, e: {environment: E}}\nconfigs: {c: {content: $E}}";
    let files = [("a.conf", "a"), ("site/b/c", "b"), ("s.txt", "c"), ("$E", "d")];
    let project = accepted(run(with(keys), &files));
    let stored = project.private.files.iter();
    let stored: Vec<_> =
        stored.map(|(path, it)| format!("{path} {:o} {}", it.mode, it.base64)).collect();
    let expected = [
        "_configs/c 444 ZA==",
        "_project/a.conf 644 YQ==",
        "_project/site/b/c 644 Yg==",
        "_secrets/e@400 400 ZA==",
        "_secrets/s 444 Yw==",
    ];
    assert_eq!(stored, expected);
    let mounts = project.app.services["a"].mounts.iter();
    let mounts: Vec<_> = mounts.map(|it| format!("{:?} {}", it.kind, it.target)).collect();
    let expected =
        "Project /a.conf,Project /etc/c,Project /run/secrets/e,Project /run/secrets/s,Folder /site";
    assert_eq!(mounts.join(","), expected);
}

#[test]
fn what_the_user_must_supply_is_listed() {
    let large = "x".repeat(30_000);
    for (keys, expected) in [
        ("env_file: a.env", "`a.env` does not exist"),
        ("volumes: [./Caddyfile:/c]", "`Caddyfile` does not exist"),
        ("secrets: [s]\n|secrets: {s: {file: ./s}}", "`s` does not exist"),
        ("ports: ['1:${PORT:?choose one}']", "`PORT` needs a value: choose one"),
        ("volumes: ['${DATA:?}:/data']", "`DATA` needs a value"),
        ("\n|  b: {image: 'x:${TAG?}'}", "`TAG` needs a value"),
        ("volumes: [./data:/data]", "cannot copy `data` with the project"),
    ] {
        let mut project = accepted(run(with(keys), &[("data/a", &large), ("data/b", &large)]));
        project.without_copies("");
        assert!(text(&project.missing).contains(expected), "{}", text(&project.missing));
        assert!(project.missing.len() == 1 && project.private.files.is_empty(), "{keys}");
    }
}

#[test]
fn variables_of_a_grain_are_missing_without_their_file() {
    for keys in [
        "environment: [P=$A]",
        "command: run ${A:-default}",
        "environment: [A]",
        "env_file: [{path: .env, required: false}]",
        "volumes: ['${A}/db:/db']",
    ] {
        let missing = |first: &[(&str, &str)], second: &[(&str, &str)]| {
            let present = accepted(run(with(keys), first)).app;
            text(&accepted(replace(Some(&present), with(keys), second)).missing)
        };
        let dotenv = [(".env", "A=/srv")];
        assert!(missing(&dotenv, &[]).contains("would lose their values: `A`"), "{keys}");
        assert_eq!(missing(&dotenv, &[(".env", "")]), "", "{keys}");
        assert_eq!(missing(&[], &[]), "", "{keys}");
    }
}

#[test]
fn large_folder_is_not_copied_after_its_first_use() {
    let compose = with("volumes: [./d:/d]");
    let present = accepted(run(&compose, &[])).app;
    let project = accepted(replace(Some(&present), &compose, &[("d/f", &"x".repeat(70_000))]));
    assert_eq!((project.bound, project.app), (Vec::new(), present));
}

#[test]
fn large_read_only_folder_keeps_its_place_if_the_client_cannot_copy() {
    let compose = with("volumes: ['./d:/d:ro']");
    let present = accepted(run(&compose, &[])).app;
    let mut project = accepted(replace(Some(&present), &compose, &[("d/f", &"x".repeat(70_000))]));
    assert_ne!(project.app, present);
    project.without_copies("");
    assert!(text(&project.notices).contains("edits of `d` are not copied"));
    assert_eq!((project.missing.len(), project.app), (0, present));
}

#[test]
fn files_without_room_in_the_secret_are_copied() {
    let places = |text: &str| {
        let (compose, text) = (with("volumes: [./a:/a, ./b:/b, './c:/c:ro']"), text.repeat(30_000));
        let project = accepted(run(compose, &[("a", &text), ("b", &text), ("c", &text)]));
        <[_; 2]>::try_from(project.bound).unwrap().map(|it| it.source)
    };
    let ([written, read], [edited, read_edited]) = (places("x"), places("y"));
    assert_eq!([written, edited], ["_project/b"; 2]);
    assert_ne!(read, read_edited);
}

#[test]
fn private_values_stay_below_their_limit() {
    for keys in ["volumes: [./d:/d]", "volumes: [./d/f:/f]"] {
        let mut fitting = 0;
        for bytes in 49_050..49_160 {
            if let Ok(project) = run(with(keys), &[("d/f", &"x".repeat(bytes))]) {
                assert!(json!(project.private).to_string().len() < 64 << 10);
                fitting += project.private.files.len();
            }
        }
        assert!((1..110).contains(&fitting), "{keys}");
    }
}

#[test]
fn override_file_is_merged() {
    let base = "command: [a, b]\nenvironment: [A=1, B=2, C=3]\nports: ['1:1']\ndns: 192.0.2.1\n\
        volumes: [/proc:/p]\ndevices: [/dev/sda]";
    let later = "services:\n  a:\n    command: [c]\n    environment: {A: 4, B: !reset }\n    \
        ports: ['2:2']\n    dns: !override [192.0.2.2]\n    volumes: [./p:/p]\n    devices: !reset []\n";
    let project = accepted(run(with(base), &[("docker-compose.override.yml", later)]));
    for (pointer, expected) in [
        ("/command", json!(["c"])),
        ("/env", json!({"A": "4", "C": "3"})),
        ("/ports/1/port", json!(2)),
        ("/network/dns", json!(["192.0.2.2"])),
        ("/mounts/0/source", json!("_project/p")),
    ] {
        assert_eq!(field(&project, pointer), expected);
    }
}

#[test]
fn included_file_has_its_own_folder_and_variables() {
    let files = [("sub/a.yaml", &*with("user: $U\nvolumes: [./d:/d]")), ("sub/.env", "U=ada")];
    let project = accepted(run("include: [sub/a.yaml]", &files));
    assert_eq!(field(&project, "/user"), "ada");
    assert_eq!(field(&project, "/mounts/0/source"), "_project/sub/d");
}

#[test]
fn project_has_a_name_profiles_and_an_extension() {
    let compose = with(
        "profiles: [p]\nplatform: linux/arm64/v8\n|x-scrap: {a: [$N, '2', true]}\nx-other: ${",
    );
    let project = accepted(run(&compose, &[(".env", "COMPOSE_PROFILES=o,p\nN=1")]));
    assert_eq!(project.name.as_str(), "my-photos");
    assert_eq!(project.app.architecture.as_deref(), Some("aarch64"));
    assert_eq!(json!(project.extension), json!({"a": [1, "2", true]}));
    let named = with("\n|name: wiki");
    assert_eq!(accepted(run(&named, &[])).name.as_str(), "wiki");
    assert_eq!(accepted(run(&named, &[("$COMPOSE_PROJECT_NAME", "b")])).name.as_str(), "b");
}

#[test]
fn files_from_windows_give_the_same_result() {
    let compose = with("command:\n  - |\n    a\n    b");
    let windows = format!("\u{feff}{}", compose.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [windows.as_bytes(), &utf16] {
        assert_eq!(field(&accepted(run(bytes, &[])), "/command"), json!(["a\nb\n"]));
    }
}

#[test]
fn expansion_is_bounded() {
    let aliases: String =
        (0..40).map(|it| format!("x-{0}: &a{0} [*a{it}, *a{it}]\n", it + 1)).collect();
    let doubling = format!("A=a\n{}", "A=$A$A\n".repeat(64));
    for (compose, dotenv) in [
        (format!("x-0: &a0 a\n{aliases}"), ""),
        (format!("x-a: {}{}", "[".repeat(99), "]".repeat(99)), ""),
        (with(&format!("user: {}{}", "${A:-".repeat(99), "}".repeat(99))), ""),
        (with(""), &doubling),
        (with("extends: a"), ""),
        (format!("include: [{}]", "compose.yaml,".repeat(9)), ""),
    ] {
        let errors = run(&compose, &[(".env", dotenv)]).err().unwrap();
        assert!(text(&errors).contains("too large or too deeply nested"), "{compose}");
    }
}

#[test]
fn large_file_is_refused_with_its_limit() {
    let found = text(&run(with("") + &"#".repeat(1 << 20), &[]).err().unwrap());
    assert!(found.contains("is 1 MiB [move large content"), "{found}");
}

#[test]
fn compose_files_differ_from_manifests() {
    for (text, expected) in [
        ("\u{feff}services:\r\n  a: {}", true),
        (r#"{"services": {}}"#, true),
        ("include: [a.yaml]", true),
        ("x-scrap: {policy: standard}", true),
        ("services:\n  a: [", true),
        ("kind: Grain\nservices: {}", false),
        ("spec:\n  services: {}", false),
        ("", false),
    ] {
        assert_eq!(is_compose(text), expected, "{text}");
    }
}

/// Returns a text in which some characters are replaced by pieces of syntax.
fn mutated(texts: Vec<String>) -> impl Strategy<Value = String> {
    let piece =
        r#"[-:,$&*!|>#'"\\\[\]{}/~.=\n 0aü\x00]{0,2}|\$\{A:[-+?]|\.\./|99999999999999999999"#;
    let edits = prop::collection::vec((any::<prop::sample::Index>(), 0..3_usize, piece), 0..3);
    (prop::sample::select(texts), edits).prop_map(|(text, edits)| {
        let mut chars: Vec<char> = text.chars().collect();
        for (index, length, piece) in edits {
            // The first lines are the same in all texts.
            let start = chars.len() - index.index(chars.len().saturating_sub(24).max(1));
            chars.splice(start..(start + length).min(chars.len()), piece.chars());
        }
        chars.into_iter().collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]
    #[test]
    fn mutated_project_is_valid_or_refused_with_a_hint(
        compose in mutated(TRANSLATIONS.iter().map(|it| with(it.0)).collect()),
        dotenv in mutated(vec!["# Settings of the project\nA=\"a\\n$B\"\nexport B='b' # c\nC".to_owned()]),
    ) {
        match run(&compose, &[(".env", &dotenv), ("data/a", "a")]) {
            Ok(project) => prop_assert!(project.app.validate().is_empty() && is_compose(&compose)),
            Err(errors) => prop_assert!(!errors.is_empty() && errors.iter().all(|it| it.hint.is_some())),
        }
    }
}
