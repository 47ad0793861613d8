//! Compares the descriptions of the API and of manifests with those of the first release, and reads its manifests,
//! configurations and problem codes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use scrap_schema::manifest::{self, Manifest, ManifestKind, Metadata};
use scrap_schema::problem::Code;
use scrap_schema::spec::Stop;
use serde_json::{Value, json};

use crate::FailureReport;
use crate::archives::interface;
use crate::home::Home;

const API: &str = include_str!("../../../schema/openapi.json");
const MANIFEST: &str = include_str!("../../../schema/manifest.schema.json");
/// Texts for people, and names of functions.
const TEXTS: [&str; 6] = ["description", "example", "operationId", "summary", "tags", "title"];

/// Two descriptions of an interface.
struct Descriptions<'a> {
    old: &'a Value,
    new: &'a Value,
}

/// References that lead to the compared values. A description can refer to itself.
type Open<'a> = Vec<(&'a str, &'a str)>;

impl<'a> Descriptions<'a> {
    /// Returns everything that the new description does not have any more. `at` describes the position.
    fn missing_parts(
        &self,
        (old, new): (&'a Value, &'a Value),
        at: &str,
        open: &mut Open<'a>,
    ) -> BTreeSet<String> {
        // The content consists of bytes, whatever its schema is.
        if at.ends_with("/application/octet-stream/schema") {
            return BTreeSet::new();
        }
        // A request and a manifest can accept more than before.
        let is_manifest = at.starts_with("/$defs/");
        let word = if is_manifest { "oneOf" } else { "anyOf" };
        if (is_manifest || at.contains("/requestBody"))
            && old.get(word).is_none()
            && let Some(choices) = new.get(word).and_then(Value::as_array)
            && choices.iter().any(|new| self.missing_parts((old, new), at, open).is_empty())
        {
            return BTreeSet::new();
        }
        if let (Some(from), Some(to)) = (reference(old), reference(new)) {
            if open.contains(&(from, to)) {
                return BTreeSet::new();
            }
            open.push((from, to));
            let targets = (target(self.old, from), target(self.new, to));
            let found = self.missing_parts(targets, from.trim_start_matches('#'), open);
            open.pop();
            return found;
        }
        match (old, new) {
            (Value::Object(fields), Value::Object(_)) => {
                let mut found = newly_required(old, new, at);
                let is_input = refuses_unknown_fields(old);
                for (key, value) in fields {
                    let is_text = TEXTS.contains(&key.as_str()) && !value.is_object();
                    if is_text || (is_input && key == "required") {
                        continue;
                    }
                    let at = format!("{at}/{key}");
                    match new.get(key) {
                        Some(new) => found.extend(self.missing_parts((value, new), &at, open)),
                        None => drop(found.insert(at)),
                    }
                }
                found
            }
            (Value::Array(items), Value::Array(others)) => {
                let mut found = BTreeSet::new();
                for item in items {
                    let same = others.iter().find(|other| name(other) == name(item));
                    let mut has_match =
                        |other| self.missing_parts((item, other), at, open).is_empty();
                    match same {
                        Some(other) => found.extend(self.missing_parts((item, other), at, open)),
                        None if others.iter().any(&mut has_match) => (),
                        None => drop(found.insert(format!("{at}: {}", name(item)))),
                    }
                }
                found
            }
            _ if old == new => BTreeSet::new(),
            _ => BTreeSet::from([format!("{at}: {old} is now {new}")]),
        }
    }
}

/// Returns the reference to another part of the description, if the value is one.
fn reference(value: &Value) -> Option<&str> {
    value.get("$ref")?.as_str()
}

fn target<'a>(document: &'a Value, reference: &str) -> &'a Value {
    document.pointer(reference.trim_start_matches('#')).unwrap_or(&Value::Null)
}

/// Returns what identifies an item of a list: its name, its reference, or the item itself.
fn name(item: &Value) -> &Value {
    item.get("name").or_else(|| item.get("$ref")).unwrap_or(item)
}

/// Returns whether a value describes an input. Only inputs refuse unknown fields.
fn refuses_unknown_fields(value: &Value) -> bool {
    value.get("additionalProperties") == Some(&Value::Bool(false))
}

/// Returns the fields that an input requires only in the new description.
fn newly_required(old: &Value, new: &Value, at: &str) -> BTreeSet<String> {
    let required = |value: &Value| -> BTreeSet<String> {
        let names = value.get("required").and_then(Value::as_array).into_iter().flatten();
        names.filter_map(|name| Some(name.as_str()?.to_owned())).collect()
    };
    if !refuses_unknown_fields(old) {
        return BTreeSet::new();
    }
    let added = &required(new) - &required(old);
    added.into_iter().map(|name| format!("{at}: `{name}` is now required")).collect()
}

/// Returns everything in a part of the old description that the new one does not have.
fn compare(old: &Value, new: &Value, part: &str) -> BTreeSet<String> {
    let parts = (target(old, part), target(new, part));
    Descriptions { old, new }.missing_parts(parts, part, &mut Open::new())
}

#[test]
fn api_and_manifests_have_all_routes_and_fields() -> anyhow::Result<()> {
    let files = interface()?;
    let mut report = FailureReport::default();
    for (path, new, part) in
        [("schema/openapi.json", API, "/paths"), ("schema/manifest.schema.json", MANIFEST, "")]
    {
        let old: Value = serde_json::from_str(&files[path])?;
        let found = compare(&old, &serde_json::from_str(new)?, part);
        found.into_iter().for_each(|difference| report.add(format!("{path}: {difference}")));
    }
    report.end()
}

/// Returns the operations of each operation id, as `path method`.
fn operation_ids(api: &Value) -> BTreeMap<&str, Vec<String>> {
    let mut found: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (path, item) in api["paths"].as_object().into_iter().flatten() {
        for (method, operation) in item.as_object().into_iter().flatten() {
            let id = operation["operationId"].as_str().unwrap_or_default();
            found.entry(id).or_default().push(format!("{path} {method}"));
        }
    }
    found
}

/// Generated clients name their functions after the ids. An id that the first release used several times still
/// identifies the first of its operations.
#[test]
fn operation_ids_identify_the_same_operations() -> anyhow::Result<()> {
    let files = interface()?;
    let (old, new): (Value, Value) =
        (serde_json::from_str(&files["schema/openapi.json"])?, serde_json::from_str(API)?);
    let (old, new) = (operation_ids(&old), operation_ids(&new));
    ensure!(old.len() > 50, "{old:?}");
    for (id, operations) in old {
        assert_eq!(new.get(id).map(Vec::as_slice), operations.get(..1), "operation id `{id}`");
    }
    Ok(())
}

#[test]
fn comparison_finds_what_clients_can_no_longer_use() {
    let input = |required: Value| json!({"additionalProperties": false, "required": required});
    for (old, new, count) in [
        (json!({"get": 1}), json!({"get": 1, "put": 1}), 0),
        (json!({"get": 1}), json!({"put": 1}), 1),
        (json!({"get": 1}), json!({"get": 2}), 1),
        (json!({"type": ["string"]}), json!({"type": ["null", "string"]}), 0),
        (json!({"type": ["null", "string"]}), json!({"type": ["string"]}), 1),
        (json!({"required": ["x"]}), json!({"required": []}), 1),
        (input(json!(["x"])), input(json!([])), 0),
        (input(json!(["x"])), input(json!(["x", "y"])), 1),
        (json!({"title": "One"}), json!({"title": "Two"}), 0),
        (json!({"requestBody": {"type": 1}}), json!({"requestBody": {"anyOf": [{"type": 1}]}}), 0),
        (json!({"requestBody": {"type": 1}}), json!({"requestBody": {"anyOf": [{"type": 2}]}}), 1),
        (json!({"responses": {"type": 1}}), json!({"responses": {"anyOf": [{"type": 1}]}}), 1),
        // A type that refers to itself has another name.
        (
            json!({"$ref": "#/old", "old": {"next": {"$ref": "#/old"}}}),
            json!({"$ref": "#/new", "new": {"next": {"$ref": "#/new"}}}),
            0,
        ),
        (
            json!({"$ref": "#/old", "old": {"next": {"$ref": "#/old"}}}),
            json!({"$ref": "#/new", "new": {"last": {"$ref": "#/new"}}}),
            1,
        ),
    ] {
        let found = compare(&old, &new, "");
        assert_eq!(found.len(), count, "{old} is now {new}: {found:?}");
    }
}

/// Returns manifests without their positions in the text.
fn parse(text: &str) -> anyhow::Result<Vec<(Metadata, ManifestKind)>> {
    let manifests = manifest::parse("manifest", text)?;
    let bare = |manifest: Manifest| (manifest.metadata, manifest.kind);
    Ok(manifests.into_iter().map(bare).collect())
}

/// Replaces the only default that differs from the first release: the time that a container has to stop.
fn with_changed_defaults(
    mut manifests: Vec<(Metadata, ManifestKind)>,
) -> Vec<(Metadata, ManifestKind)> {
    for (_, kind) in &mut manifests {
        if let ManifestKind::Grain(spec) = kind
            && spec.program().stop == Stop::default()
        {
            let stop = Stop::default_for(spec);
            spec.program_mut().into_iter().for_each(|it| it.stop = stop.clone());
        }
    }
    manifests
}

/// Returns the manifests in a file. Documents contain them in blocks.
fn manifests<'a>(path: &str, text: &'a str) -> Vec<&'a str> {
    match path.rsplit_once('.') {
        Some((_, "md")) => {
            let blocks = text.split("```yaml\n").skip(1);
            blocks.filter_map(|block| block.split("```").next()).collect()
        }
        Some((_, "yaml")) | Some(("schema/tests/wellformed/json", "json")) => vec![text],
        _ => Vec::new(),
    }
}

#[test]
fn manifests_are_valid_and_have_the_same_defaults() -> anyhow::Result<()> {
    let files = interface()?;
    let mut report = FailureReport::default();
    let mut count = 0;
    for (path, text) in &files {
        for text in manifests(path, text) {
            count += 1;
            let Some(manifests) = report.check(path, parse(text)) else { continue };
            // The complete form contains the defaults of the first release.
            let stem = path.rsplit_once('.').map_or("", |(stem, _)| stem);
            let Some(full) = files.get(&format!("{stem}.full")) else { continue };
            let full = report.check(path, parse(full)).map(with_changed_defaults);
            if full.as_ref().is_some_and(|full| *full != manifests) {
                report.add(format!("{path}: default changed: {full:#?} is now {manifests:#?}"));
            }
        }
    }
    ensure!(count == 10, "{count} manifests were found");
    report.end()
}

#[tokio::test]
async fn every_key_of_the_configuration_is_accepted() -> anyhow::Result<()> {
    let files = interface()?;
    let example = files.get("docs/examples/scrapd.toml").context("there is no example")?;
    let (dir, mut report) = (tempfile::tempdir()?, FailureReport::default());
    let home = Home { dir: dir.path().to_owned(), servers: String::new() };
    // Keys that are not for every node are in comments.
    let is_key = |line: &str| {
        let key = line.strip_prefix('#').and_then(|line| line.split_once(" = "));
        key.is_some_and(|(key, _)| key.chars().all(|it| it.is_ascii_lowercase() || it == '_'))
    };
    let lines = example.lines().map(|line| if is_key(line) { &line[1..] } else { line });
    let every_key = lines.collect::<Vec<_>>().join("\n");
    let every_key = every_key.replace("\"dir\"", "\"zfs\"").replace("\"process\"", "\"lxc\"");
    ensure!(every_key.contains("\nissuer = ") && every_key.contains("\ndataset = "), "{every_key}");
    for (name, text) in [("example.toml", example), ("every-key.toml", &every_key)] {
        std::fs::write(dir.path().join(name), text)?;
        home.check_command(&mut report, &format!("scrapd check-config {name}"), 0).await;
    }
    report.end()
}

#[test]
fn problem_codes_have_their_exit_status() -> anyhow::Result<()> {
    let files = interface()?;
    let page = files.get("docs/reference/problems.md").context("there is no list of codes")?;
    let codes: BTreeMap<&str, u8> = page
        .split("\n## ")
        .skip(1)
        .filter_map(|section| {
            let (_, status) = section.split_once("(exit code ")?;
            Some((section.lines().next()?, status.split(')').next()?.parse().ok()?))
        })
        .collect();
    ensure!(codes.len() > 30, "only {} codes were found", codes.len());
    let mut report = FailureReport::default();
    for (code, status) in codes {
        let exit_status = code.parse::<Code>().map(|code| code.exit_code().code());
        if exit_status.as_ref() != Ok(&status) {
            report.add(format!("problem `{code}` had exit status {status}, now: {exit_status:?}"));
        }
    }
    report.end()
}
