//! The three-way merge of the last project, the new project and the grain.

use scrap_compose::change::{Change, Refused};
use scrap_schema::api::MergeMode;
use scrap_schema::manifest::{Manifest, ManifestForm, parse};
use serde_json::{Value, json};

use crate::{accepted, run, with};

const OWNER: &str = "/metadata/labels/owner";
const IMAGE: &str = "/spec/app/services/a/image";
const INGRESS: &str = "/spec/ingress";

fn definition(compose: &str) -> Value {
    accepted(run(compose, &[])).definition(None, Some("lan"))
}

fn settings(keys: &str) -> String {
    with(&format!("ports: ['80:80']\n|x-scrap: {{{keys}}}"))
}

fn services(services: &str) -> String {
    format!("services: {{{services}}}\nvolumes: {{data: , other: }}")
}

#[track_caller]
fn parsed(document: &Value) -> Manifest {
    parse("", &document.to_string()).unwrap_or_else(|errors| panic!("{errors:?}")).remove(0)
}

/// Returns the grain of a project, in which a value was then set elsewhere. `null` removes it.
fn grain(compose: &str, (pointer, value): (&str, Value)) -> Manifest {
    let mut grain =
        json!(ManifestForm(&parsed(&accepted(run(compose, &[])).document(None, Some("lan")))));
    if let Some((parent, key)) = pointer.rsplit_once('/') {
        let fields = parent.split('/').skip(1).fold(&mut grain, |it, key| &mut it[key]);
        fields[key] = value;
        fields.as_object_mut().into_iter().for_each(|it| it.retain(|_, it| !it.is_null()));
    }
    parsed(&grain)
}

const UNTOUCHED: (&str, Value) = ("", Value::Null);

fn apply(
    base: Option<&str>,
    new: &str,
    grain: &Manifest,
    mode: MergeMode,
) -> Result<Value, Refused> {
    let (base, new) = (base.map(definition), definition(new));
    let is_recorded = base.is_some();
    let change =
        Change { base: base.as_ref(), is_recorded, ..Change::new(&new, Some(grain), mode) };
    change.manifest().map(|it| json!(ManifestForm(&parsed(&it))))
}

fn at(manifest: &Value, pointer: &str) -> Value {
    manifest.pointer(pointer).cloned().unwrap_or_default()
}

#[test]
fn key_that_leaves_the_file_leaves_the_grain() {
    let plain = json!(ManifestForm(&grain(&settings(""), UNTOUCHED)));
    for keys in [
        "labels: {owner: ana}",
        "egress: [{to: any}]",
        "egress: []",
        "secrets: [key]",
        "ingress: [{port: 80, from: 10.0.0.0/8}, {port: 80, host: a.example.org, public: true}]",
        "policy: other",
        "env: {A: b}",
        "health: {grace: 10m}",
        "placement: {prefer: ada}",
        "network: {keepMac: true}",
        "secondNetwork: {name: b}",
        "resources: {memory: 1GiB}",
        "stop: {order: 1}",
        "app: {pullSecret: login}",
        "backup: {preSnapshot: {command: [a]}}",
        "volumes: [{name: v, path: /v}]",
        "running: false",
    ] {
        let before = settings(keys);
        let merged =
            apply(Some(&before), &settings(""), &grain(&before, UNTOUCHED), MergeMode::Merge);
        assert_eq!(merged.unwrap(), plain, "{keys}");
    }
}

#[test]
fn access_that_was_narrowed_elsewhere_stays_so_in_each_mode() {
    let base = settings("labels: {owner: ana}, secrets: [key], egress: [{to: any}], running: true");
    let new =
        base.replace("ports:", "user: ben\n    ports:").replace("labels: {", "labels: {a: b, ");
    for (pointer, value) in [
        (OWNER, json!("ben")),
        (OWNER, Value::Null),
        ("/spec/secrets", Value::Null),
        ("/spec/egress", json!([])),
        ("/spec/egress", Value::Null),
        (INGRESS, Value::Null),
        (INGRESS, json!([{"port": 80, "protocol": "tcp", "from": "10.0.0.0/8"}])),
        ("/spec/app/services/a/ports", Value::Null),
        ("/spec/running", json!(false)),
        (IMAGE, json!("x:2")),
    ] {
        for mode in [MergeMode::Merge, MergeMode::Replace, MergeMode::Update] {
            let (base, new) =
                (base.replace("image: x", "image: x:1"), new.replace("image: x", "image: x:1"));
            let merged =
                apply(Some(&base), &new, &grain(&base, (pointer, value.clone())), mode).unwrap();
            assert_eq!(at(&merged, pointer), value, "{pointer} {mode:?}");
            assert_eq!(at(&merged, "/spec/app/services/a/user"), "ben", "{pointer} {mode:?}");
        }
    }
}

#[test]
fn only_a_replacement_resets_what_was_set_elsewhere() {
    let compose = settings("resources: {memory: 1GiB, ids: 70000}");
    let plain = json!(ManifestForm(&grain(&compose, UNTOUCHED)));
    let open = |port| json!({"port": port, "protocol": "tcp", "from": "any"});
    for (pointer, value) in [
        (OWNER, json!("ana")),
        ("/spec/policy", json!("other")),
        ("/spec/resources/memory", json!("2GiB")),
        ("/spec/egress", json!([{"protocol": "any", "to": "any"}])),
        (INGRESS, json!([open(80), open(22)])),
        ("/spec/app/services/a/env", json!({"A": "b"})),
    ] {
        let present = grain(&compose, (pointer, value.clone()));
        let merged = |mode| apply(Some(&compose), &compose, &present, mode).unwrap();
        assert_eq!(at(&merged(MergeMode::Merge), pointer), value, "{pointer}");
        assert_eq!(merged(MergeMode::Replace), plain, "{pointer}");
    }
    let isolated = grain(&compose, ("/spec/egress", json!([])));
    let replaced = apply(Some(&compose), &settings(""), &isolated, MergeMode::Replace).unwrap();
    assert_eq!(at(&replaced, "/spec/egress"), json!([]));
    assert_eq!(at(&replaced, "/spec/resources/ids"), 70000);
}

#[test]
fn new_port_does_not_open_its_neighbour() {
    let ports = |range: &str| with(&format!("ports: ['{range}:{range}']"));
    let narrow = json!({"port": 80, "protocol": "tcp", "from": "10.0.0.0/8"});
    let present = grain(&ports("80-81"), (INGRESS, json!([narrow])));
    for base in [Some(&*ports("80-81")), None] {
        let merged = apply(base, &ports("80-83"), &present, MergeMode::Merge).unwrap();
        assert_eq!(
            at(&merged, INGRESS),
            json!([narrow, {"ports": "82-83", "protocol": "tcp", "from": "any"}])
        );
    }
}

#[test]
fn grant_that_the_file_lacks_needs_a_decision_if_no_project_is_stored() {
    for (keys, removal, name) in [
        ("labels: {owner: ana}", "labels: {owner: null}", "`labels.owner`"),
        ("egress: [{to: any}]", "egress: null", "`egress`"),
    ] {
        let present = grain(&settings(keys), UNTOUCHED);
        let merged = |keys| apply(None, &settings(keys), &present, MergeMode::Merge);
        assert!(merged("").unwrap_err().message.contains(name));
        assert_eq!(merged(keys).unwrap(), json!(ManifestForm(&present)));
        assert_eq!(merged(removal).unwrap(), json!(ManifestForm(&grain(&settings(""), UNTOUCHED))));
    }
}

#[test]
fn renamed_or_added_service_gets_the_image_of_the_update() {
    let base = services("a: {image: 'x:1'}");
    let present = grain(&base, (IMAGE, json!("x:2")));
    for new in ["b: {image: 'x:1'}", "a: {image: 'x:1'}, b: {image: 'x:1'}"] {
        let merged = apply(Some(&base), &services(new), &present, MergeMode::Merge).unwrap();
        assert_eq!(at(&merged, "/spec/app/services/b/image"), "x:2", "{new}");
    }
}

#[test]
fn older_image_is_refused_unless_an_update_names_it() {
    let project = |image: &str| services(&format!("a: {{image: '{image}'}}"));
    for (earlier, running, new, is_older) in [
        ("", "x:2", "x:1", true),
        ("", "x:v1.10.0-alpine", "ghcr.io/a/x:1.9", true),
        ("x:sha-f0", "x:sha-0a", "x:sha-f0", true),
        ("x:2", "x:1", "x:2", false),
        ("x:16", "x:16.2", "x:16", false),
        ("x:latest", "x:2", "x:latest", false),
        ("", "x:sha-0a", "x:sha-f0", false),
        ("", "x:2", "y:1", false),
    ] {
        let present = grain(&project(running), UNTOUCHED);
        let earlier = run(project(earlier), &[]).map(|it| it.app.services).unwrap_or_default();
        let (base, file) = (definition(&project(running)), definition(&project(new)));
        for mode in [MergeMode::Merge, MergeMode::Replace, MergeMode::Update] {
            let change = Change::new(&file, Some(&present), mode);
            let merged = Change { base: Some(&base), earlier: vec![&earlier], ..change }.manifest();
            let expected = (!is_older || mode == MergeMode::Update).then(|| at(&file, IMAGE));
            assert_eq!(merged.ok().map(|it| at(&it, IMAGE)), expected, "{running} {new} {mode:?}");
        }
    }
}

#[test]
fn project_from_another_place_must_resemble_the_grain() {
    let first = services("web: {image: ledger, volumes: ['data:/d']}, db: {image: postgres}");
    let (base, present) = (definition(&first), grain(&first, UNTOUCHED));
    for (new, from_elsewhere, from_same_file) in [
        ("web: {image: 'ghcr.io/a/ledger:2', user: a}, db: {image: postgres}", true, true),
        ("web: {image: ledger}, db: {image: postgres}, cache: {image: redis}", true, true),
        ("web: {image: ledger}", true, true),
        ("web: {image: chat, volumes: ['data:/d']}, db: {image: postgres}", false, true),
        ("web: {image: ledger, volumes: ['other:/d']}, db: {image: postgres}", false, true),
        ("books: {image: ledger}", false, true),
        ("chat: {image: chat}", false, false),
    ] {
        let file = definition(&services(new));
        let change =
            Change { base: Some(&base), ..Change::new(&file, Some(&present), MergeMode::Replace) };
        let accepted = [false, true].map(|is_same| change.require_related(is_same).is_ok());
        assert_eq!(accepted, [from_elsewhere, from_same_file], "{new}");
    }
}

#[test]
fn installations_of_one_application_differ_by_their_passwords() {
    let compose = services(
        "a: {image: x, environment: {DB_PASSWORD: '${DB_PASSWORD}', TOKEN: '${TOKEN}', TZ: '${TZ}'}}",
    );
    let project = |env: &str| accepted(run(&compose, &[(".env", &env.replace(' ', "\n"))]));
    let first = project("DB_PASSWORD=a TOKEN=b TZ=UTC");
    for (env, is_other) in [
        ("DB_PASSWORD=a TOKEN=b TZ=CET", false),
        ("DB_PASSWORD=c TOKEN=b TZ=UTC", false),
        ("DB_PASSWORD=c TOKEN=d TZ=UTC", true),
        ("DB_PASSWORD= TOKEN= TZ=UTC", false),
    ] {
        assert_eq!(project(env).has_other_passwords_than(&first), is_other, "{env}");
    }
    let inline = |it| accepted(run(with(&format!("environment: {{DB_PASSWORD: {it}}}")), &[]));
    assert!(inline("first-secret").has_other_passwords_than(&inline("other-secret")));
}

#[test]
fn variable_with_a_default_is_missed_with_its_file() {
    let compose = services("a: {image: 'x:${TAG:-latest}'}");
    let last = accepted(run(&compose, &[(".env", "TAG=2\nUNUSED=a")])).source;
    let check = |files: &[(&str, &str)]| accepted(run(&compose, files)).require_variables_of(&last);
    assert!(check(&[]).unwrap_err().message.ends_with("values: `TAG`"));
    assert!(check(&[(".env", "")]).is_ok() && check(&[("$TAG", "2")]).is_ok());
}
