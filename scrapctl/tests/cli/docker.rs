//! Tests `import` with a script in place of `docker`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use scrap_schema::problem::Code;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fake::{FakeNode, Reaction};
use crate::values::node;
use crate::{command, command_output, empty_list, ok, problem};

/// Prints the file that its arguments name.
const SCRIPT: &str = "#!/bin/sh\nexec cat \"$HOME/$(echo \"$*\" | tr / _)\"\n";

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

fn respond(home: &Path, arguments: &str, output: impl ToString) {
    fs::write(home.join(arguments.replace('/', "_")), output.to_string()).unwrap();
}

/// Returns the home directory of a host with one container. `store` is a directory in the data root of its engine.
fn host(store: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    fs::create_dir(home.join(store)).unwrap();
    fs::write(home.join("docker"), SCRIPT).unwrap();
    fs::set_permissions(home.join("docker"), fs::Permissions::from_mode(0o755)).unwrap();
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    respond(home, "info --format {{json .}}", json!({"Name": name, "DockerRootDir": home}));
    respond(home, "ps --all --quiet", "c1");
    respond(home, "diff c1", "");
    let manifest = json!({"digest": digest("2"), "platform": {"os": "linux", "architecture": "a"}});
    let container = json!({
        "Id": "c1", "Name": "/web", "Image": digest("1"), "ImageManifestDescriptor": manifest, "Mounts": [],
        "State": {"Running": true}, "Config": {"Image": "web:1"}, "HostConfig": {}, "NetworkSettings": {},
    });
    respond(home, "container inspect c1", json!([container]));
    folder
}

fn import(home: &Path, servers: &[&str]) -> Command {
    let mut command = command(home, servers, &["import"]);
    command.env("PATH", format!("{}:/usr/bin:/bin", home.display()));
    command
}

#[test]
fn import_names_podman_as_the_reason() {
    let home = host("overlay-containers");
    let ran = command_output(import(home.path(), &[]).output().unwrap());
    assert!(ran.stderr.contains("Podman") && !ran.stderr.contains("as root"), "{ran:?}");
}

#[test]
fn import_replaces_a_forgotten_image_only_by_one_with_its_content() {
    for (manifest, expected) in [("2", "possible"), ("4", "no longer has the image")] {
        let (home, rebuilt) = (host("containers"), digest("3"));
        for name in ["web:1", &rebuilt] {
            let image = json!([{"Id": rebuilt, "Config": {}}]);
            respond(home.path(), &format!("image inspect {name}"), image);
        }
        let arguments = format!("image inspect --format {{{{.Id}}}} --platform linux/a {rebuilt}");
        respond(home.path(), &arguments, digest(manifest));
        let node = FakeNode::start(|_, _| empty_list());
        let ran = command_output(import(home.path(), &[&node.address]).output().unwrap());
        assert!(ran.all(&[]).contains(expected), "{ran:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs mounts"]
fn import_pulls_an_image_by_its_digest_if_docker_saves_no_layers() {
    let (home, id) = (host("containers"), digest("1"));
    respond(home.path(), &format!("image inspect {id}"), json!([{"Config": {}}]));
    respond(home.path(), &format!("save {id}"), "an archive");
    let mut ada = crate::json(&node("ada"));
    ada["status"]["facts"]["version"] = json!(env!("CARGO_PKG_VERSION"));
    ada["status"]["facts"]["runtimes"] = json!(["lxc"]);
    let node = FakeNode::start(move |request, _| match request.line.split('?').next().unwrap() {
        "GET /v1/nodes" => ok(&[&ada]),
        "GET /v1/networks" => empty_list(),
        "POST /v1/images" => problem(Code::BadRequest, 400, "a blob of its image is missing"),
        "POST /v1/images/pull" => Reaction::Drop,
        _ => problem(Code::NotFound, 404, "nothing"),
    });
    // The import keeps its journal below `/var/lib`.
    let (import, mut isolated) = (import(home.path(), &[&node.address]), Command::new("unshare"));
    let script = r#"mount -t tmpfs none /var/lib && exec "$0" import web --yes"#;
    isolated.args(["--mount", "sh", "-c", script]).arg(import.get_program());
    isolated.env_clear().envs(import.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let ran = command_output(isolated.output().unwrap());
    assert!(ran.stderr.contains("`docker save` omits layers of web:1"), "{ran:?}");
    let pull = node.seen().into_iter().find(|it| it.line.ends_with("/pull")).unwrap();
    let image = &serde_json::from_str::<Value>(&pull.body).unwrap()["image"];
    assert_eq!(*image, format!("docker.io/library/web:1@{id}"));
}
