//! Tests `diff` with a repository that has several projects, files of other programs, and encrypted files.

use std::path::Path;
use std::process::Command;

use scrap_schema::api::ApplyView;
use scrap_schema::node::RuntimeKind;
use scrap_schema::problem::Code;
use serde_json::{Value, json};

use crate::fake::FakeNode;
use crate::{CommandOutput, command, command_output, empty_list, ok, problem, values};

const PROJECT: &str = "services: {web: {image: a}}\n";

fn write(root: &Path, file: &str, content: impl AsRef<[u8]>) {
    std::fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
    std::fs::write(root.join(file), content).unwrap();
}

/// Returns the output of `diff`, and the manifests that it has sent.
fn diff(root: &Path) -> (CommandOutput, Value) {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/nodes" => {
            let mut ada = values::node("ada");
            ada.status.facts.runtimes = [RuntimeKind::Lxc].into();
            ada.status.facts.version = env!("CARGO_PKG_VERSION").to_owned();
            ok(&[ada])
        }
        "GET /v1/networks" => empty_list(),
        "POST /v1/apply?dryRun=true" => {
            ok(&ApplyView { changed: false, index: 1, items: Vec::new(), notes: Vec::new() })
        }
        _ => problem(Code::NotFound, 404, "no"),
    });
    let mut diff = command(root, &[&node.address], &["diff", "-Rf", ".", "--label", "from=git"]);
    diff.current_dir(root).env("PATH", std::env::var_os("PATH").unwrap());
    let output = command_output(diff.env("SOPS_AGE_KEY_FILE", "key").output().unwrap());
    let sent = node.seen().pop().and_then(|it| serde_json::from_str(&it.body).ok());
    (output, sent.unwrap_or_default())
}

#[test]
fn diff_skips_files_of_other_programs() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    write(root, "a/compose.yaml", format!("{PROJECT}x-scrap: {{labels: {{tier: web}}}}"));
    write(root, "a/dashboard.yml", "services: []");
    write(root, "b/docker-compose.yml", PROJECT);
    write(root, "b/latin.yml", b"name: \xe4");
    write(root, "b/x/y.yml", "");
    write(root, "pod.yaml", "apiVersion: v1\nkind: Pod");
    write(root, "renovate.json", "{}");
    let (output, sent) = diff(root);
    let note =
        "skipped ./a/dashboard.yml, ./b/latin.yml, ./b/x/y.yml, ./pod.yaml, ./renovate.json;";
    assert!(output.status == 0 && output.stderr.contains(note), "{output:?}");
    assert_eq!(sent[0]["metadata"], json!({"name": "a", "labels": {"from": "git", "tier": "web"}}));
    assert_eq!(sent[1]["metadata"], json!({"name": "b", "labels": {"from": "git"}}));
}

#[test]
fn included_compose_file_is_no_project_of_its_own() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let extending = "services: {copy: {extends: {file: ../base/compose.yaml, service: web}}}";
    write(root, "all/compose.yaml", format!("include: [../part/compose.yaml]\n{extending}"));
    write(root, "part/compose.yaml", PROJECT);
    write(root, "base/compose.yaml", PROJECT);
    let (output, sent) = diff(root);
    let names = sent.as_array().into_iter().flatten().map(|it| &it["metadata"]["name"]);
    assert_eq!(Vec::from_iter(names), ["all", "base"], "{output:?}");
}

#[test]
fn diff_rejects_damaged_files_instead_of_skipping_them() {
    for (file, content) in [
        ("b/compose.yaml", ""),
        ("b/compose.yaml", "servces: {}"),
        ("b.yaml", "apiVersoin: scrap/v1\nkind: Grain"),
        ("b.yaml", ""),
        ("b.yaml", "apiVersion:\u{a0}scrap/v1"),
        ("b.json", "{\n  \"apiVersion\": \"scrap/v1\","),
    ] {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), "a/compose.yaml", PROJECT);
        write(root.path(), file, content);
        let (output, sent) = diff(root.path());
        assert!(output.status == 2 && output.stderr.contains(file) && sent.is_null(), "{output:?}");
    }
}

#[test]
fn diff_rejects_a_project_among_the_data_of_another_one() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    write(root, "a/compose.yaml", "services: {web: {image: a, volumes: [./data:/data]}}");
    write(root, "a/b/compose.yaml", PROJECT);
    assert_eq!(diff(root).1.as_array().map(Vec::len), Some(2));
    write(root, "a/data/uploads/compose.yaml", PROJECT);
    let (output, sent) = diff(root);
    assert!(output.stderr.contains("among the data of project a") && sent.is_null(), "{output:?}");
}

#[test]
#[cfg(target_os = "linux")]
fn diff_skips_an_unreadable_directory_only_if_a_service_binds_it() {
    use rustix::thread::CapabilitySet;
    use std::os::unix::fs::DirBuilderExt as _;

    // Root could read it. This only affects the children of this thread.
    for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
        rustix::thread::remove_capability_from_bounding_set(capability).ok();
    }
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    write(root, "a/compose.yaml", PROJECT);
    std::fs::DirBuilder::new().mode(0o0).create(root.join("a/db")).unwrap();
    let (unbound, sent) = diff(root);
    assert!(unbound.stderr.contains("cannot search `./a/db`") && sent.is_null(), "{unbound:?}");
    write(root, "a/compose.yaml", "services: {web: {image: a, volumes: [./db:/db]}}");
    let (bound, _) = diff(root);
    assert!(bound.stderr.contains("at their first use"), "{bound:?}");
    std::fs::remove_dir(root.join("a/db")).unwrap();
}

#[test]
fn link_out_of_a_project_is_named_and_copies_no_data() {
    let root = tempfile::tempdir().unwrap();
    let root = &root.path().canonicalize().unwrap();
    let bind = |path: &str| {
        write(
            root,
            "a/compose.yaml",
            format!("services: {{web: {{image: a, volumes: ['{path}:/a']}}}}"),
        );
        diff(root).0
    };
    write(root, "a/own/file", "a");
    write(root, "common.env", "A=b");
    write(root, "private/mail/large", vec![1; 100_000]);
    for (link, target) in [("a/.env", "common.env"), ("a/data", "private"), ("a/inner", "a/own")] {
        std::os::unix::fs::symlink(root.join(target), root.join(link)).unwrap();
    }
    let output = bind("./inner");
    assert!(output.status == 0 && output.stderr.contains(".env: this link reads"), "{output:?}");
    assert!(!output.stderr.contains("inner: this link"), "{output:?}");
    for path in ["./data", "./data/mail", "../a/data"] {
        let output = bind(path);
        assert!(
            output.status == 2 && output.stderr.contains("`data` leaves the project"),
            "{output:?}"
        );
    }
    assert_eq!(bind(&root.join("private").to_string_lossy()).status, 0);
}

#[test]
fn large_read_only_directory_gets_a_new_place_after_each_edit() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let project = |other: &str| {
        let text = format!("services: {{web: {{image: a, volumes: [./site:/a:ro, {other}]}}}}");
        write(root, "a/compose.yaml", text);
    };
    let place = || {
        let (output, sent) = diff(root);
        let source = sent[0]["spec"]["app"]["services"]["web"]["mounts"][0]["source"].as_str();
        source.unwrap_or_else(|| panic!("{output:?}")).to_owned()
    };
    project("");
    write(root, "a/site/large", vec![1; 100_000]);
    let first = place();
    write(root, "a/site/large", vec![2; 100_000]);
    assert_ne!(place(), first);
    write(root, "a/site/large", vec![1; 100_000]);
    assert_eq!(place(), first);
    std::fs::rename(root.join("a/site/large"), root.join("a/site/other")).unwrap();
    assert_ne!(place(), first);
    // Neither what a service writes nor a library is ever replaced.
    project("./site/uploads:/b");
    assert_eq!(place(), "_project/site");
    project("");
    std::fs::File::create(root.join("a/site/film")).unwrap().set_len(1 << 30).unwrap();
    assert_eq!(place(), "_project/site");
}

#[test]
#[ignore = "needs sops"]
fn encrypted_files_give_the_same_manifest_as_plain_ones() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let run = |program: &str, args: &[&str]| {
        let output = Command::new(program).args(args).current_dir(root).env("HOME", root).output();
        let output = command_output(output.unwrap());
        assert_eq!(output.status, 0, "{output:?}");
        output.stdout
    };
    let files = [
        ("a/.env", "TAG=7\n", ".sops"),
        ("a/db.env", "PASSWORD=secret\n", ""),
        ("a/b.txt", "secret", ".sops"),
        ("a/c.yaml", "mac: b\n", ".sops"),
    ];
    let service = "image: 'a:$TAG', env_file: db.env, volumes: ['./b.txt:/b', './c.yaml:/c']";
    write(root, "a/compose.yaml", format!("services: {{web: {{{service}}}}}"));
    files.iter().for_each(|(file, content, _)| write(root, file, content));
    // The name of the secret is a hash of all variables and files.
    let (output, plain) = diff(root);
    assert!(plain[0]["spec"]["app"]["secret"].is_string(), "{output:?}");
    run("age-keygen", &["-o", "key"]);
    let recipient = run("age-keygen", &["-y", "key"]);
    for (file, ..) in files {
        run("sops", &["--encrypt", "--in-place", "--age", recipient.trim(), file]);
    }
    assert!(diff(root).0.stderr.contains("b.txt: this file stays encrypted"));
    for (file, _, ending) in files {
        std::fs::rename(root.join(file), root.join(format!("{file}{ending}"))).unwrap();
    }
    assert_eq!(diff(root).1, plain);
    std::fs::remove_file(root.join("key")).unwrap();
    let (output, sent) = diff(root);
    assert!(output.stderr.contains(".env.sops: cannot decrypt it") && sent.is_null(), "{output:?}");
}
