//! Lets `docker-compose config` judge the reader. It needs no engine, and prints a project in the long syntax, without
//! variables, anchors and further files. That form must give the same application as the original.
//!
//! `SCRAP_COMPOSE_PROJECTS` can name a folder with further projects, each in a folder with a `compose.yaml`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::*;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const HOME: &str = "/home/ada";

type Contents = BTreeMap<String, Vec<u8>>;

fn entries(folder: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).unwrap().map(|it| it.unwrap().path())
}

fn read_folder(root: &Path) -> Contents {
    let (mut files, mut pending) = (Contents::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(entries(path));
        } else {
            let name = path.strip_prefix(root).unwrap().display().to_string();
            files.insert(name, fs::read(path).unwrap());
        }
    }
    files
}

/// Splits an input of the fuzz target into its files.
fn split(text: &str) -> Contents {
    let text = format!("compose.yaml\n{text}");
    let files = text.split("==> ").map(|part| part.split_once('\n').unwrap());
    files.map(|(name, content)| (name.to_owned(), content.into())).collect()
}

/// Returns what Docker prints for a project in this folder, with relative paths.
fn configuration(folder: &Path, files: &Contents) -> Result<String, String> {
    for (name, content) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let mut command = Command::new("docker-compose");
    command.args(["config", "--format", "json"]).current_dir(folder).env_clear();
    command.env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", HOME).env("PWD", folder);
    let output = command.output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let mut text = String::from_utf8(output.stdout).unwrap();
    for (path, short) in [(folder, "."), (folder.parent().unwrap(), ".."), (Path::new(HOME), "~")] {
        for key in ["source", "file"] {
            let start = format!("\"{key}\": \"");
            text = text.replace(&format!("{start}{}", path.display()), &format!("{start}{short}"));
        }
    }
    Ok(text)
}

/// Returns the services as they run: with the values of their variables.
fn services(project: &Project) -> Value {
    let mut services = project.app.services.clone();
    for service in services.values_mut() {
        let check = service.health.iter_mut().flat_map(|it| &mut it.command);
        let words = service.entrypoint.iter_mut().chain(&mut service.command).chain(check);
        words.flatten().chain(service.env.values_mut()).for_each(|it| *it = expanded(project, it));
        service.ports.sort_by_key(|it| (it.port, it.protocol));
    }
    json!(services)
}

/// Returns the differences between Docker and the reader.
fn differences(mut files: Contents) -> Result<Vec<String>, String> {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("project");
    let printed = configuration(&folder, &files).map_err(|it| format!("Docker refuses: {it}"))?;
    files.insert("$HOME".to_owned(), HOME.into());
    files.insert("$PWD".to_owned(), folder.display().to_string().into());
    files.insert("printed.json".to_owned(), printed.clone().into());
    let files = Memory(files);
    let read = |name: &str| {
        translate(&[name.to_owned()], "project", &files, None).map_err(|errors| text(&errors))
    };
    let (ours, theirs) = (read("compose.yaml")?, read("printed.json")?);
    let (found, mut expected) = (services(&ours), services(&theirs));
    // These values of Docker are compared without the reader.
    let literal: Value = serde_json::from_str(&printed.replace("$$", "$")).unwrap();
    for (name, service) in expected.as_object_mut().unwrap() {
        let original = &literal["services"][name];
        let mut env = original["environment"].as_object().cloned().unwrap_or_default();
        env.retain(|_, value| !value.is_null());
        service["env"] = json!((!env.is_empty()).then_some(env));
        service["command"] = original["command"].clone();
        service["entrypoint"] = original["entrypoint"].clone();
    }
    let mut differences = Vec::new();
    compare("", &found, &expected, &mut differences);
    let rest = |it: &Project| json!([it.name, it.local_ports, it.private.files, it.app.subnet]);
    compare("project", &rest(&ours), &rest(&theirs), &mut differences);
    Ok(differences)
}

fn compare(path: &str, found: &Value, expected: &Value, differences: &mut Vec<String>) {
    if let (Value::Object(one), Value::Object(other)) = (found, expected) {
        for key in one.keys().chain(other.keys().filter(|key| !one.contains_key(*key))) {
            compare(&format!("{path}/{key}"), &found[key], &expected[key], differences);
        }
    } else if found != expected {
        differences.push(format!("{path} is {found}, but in Docker {expected}"));
    }
}

#[test]
#[ignore = "needs docker-compose"]
fn projects_are_read_as_docker_reads_them() {
    let mut projects: Vec<_> =
        TRANSLATIONS.iter().map(|it| (it.0.to_owned(), split(&with(it.0)))).collect();
    for path in entries(format!("{REPOSITORY}/tests/fuzz/corpus/compose")) {
        projects.push((path.display().to_string(), split(&fs::read_to_string(path).unwrap())));
    }
    let further = std::env::var("SCRAP_COMPOSE_PROJECTS").into_iter().flat_map(entries);
    let folders = entries(format!("{REPOSITORY}/docs/examples")).chain(further);
    for path in folders.filter(|it| it.join("compose.yaml").exists()) {
        projects.push((path.display().to_string(), read_folder(&path)));
    }
    let mut report = String::new();
    for (name, files) in projects {
        for line in differences(files).unwrap_or_else(|refusal| vec![refusal]) {
            report += &format!("{name:?}: {line}\n");
        }
    }
    assert!(report.is_empty(), "{report}");
}
