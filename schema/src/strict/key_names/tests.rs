//! Manifests accept both names of a key. Only YAML for users contains the names in manifests.

use serde_json::{Value, json};

use super::*;
use crate::manifest::schema::explain;
use crate::manifest::{Manifest, parse};
use crate::spec::{GrainSpec, Policy};

/// Returns a manifest with these keys in the block of a name.
fn manifest(name: &KeyName, keys: &Value) -> String {
    let spec = match name.block {
        "/spec" => keys.clone(),
        "/spec/snapshots" => json!({"snapshots": keys}),
        "/spec/backup" => {
            let mut keys = keys.clone();
            keys["targets"] = json!(["nas"]);
            json!({"backup": keys})
        }
        other => panic!("no manifest for {other}"),
    };
    let kind = if name.owner == "GrainSpec" { "Grain" } else { "Policy" };
    let mut manifest =
        json!({"apiVersion": "scrap/v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec});
    if kind == "Grain" {
        manifest["spec"]["command"] = json!(["run"]);
    }
    manifest.to_string()
}

fn value(name: &KeyName) -> Value {
    match name.stored {
        "protect" => json!("gold"),
        "place" => json!({"prefer": "n1"}),
        _ => json!(7),
    }
}

fn read(text: &str) -> Manifest {
    let mut manifests = parse("-", text).unwrap_or_else(|errors| panic!("{errors}\n{text}"));
    manifests.remove(0)
}

fn errors(text: &str) -> String {
    parse("-", text).unwrap_err().to_string()
}

#[test]
fn manifests_accept_either_name_and_yaml_contains_the_new_one() {
    for name in &KEY_NAMES {
        let old = read(&manifest(name, &json!({name.stored: value(name)})));
        let new = read(&manifest(name, &json!({name.manifest: value(name)})));
        assert_eq!(old, new, "{name:?}");

        let json = serde_json::to_value(&new).unwrap();
        let block = json.pointer(name.block).unwrap();
        assert_eq!((&block[name.stored], &block[name.manifest]), (&value(name), &Value::Null));

        let yaml = new.to_yaml().unwrap();
        assert!(yaml.contains(&format!(" {}:", name.manifest)), "{yaml}");
        assert!(!yaml.contains(&format!(" {}:", name.stored)), "{yaml}");
        assert_eq!(read(&yaml), new);
    }
}

#[test]
fn both_names_in_one_object_are_an_error() {
    for name in &KEY_NAMES {
        let KeyName { block, stored, manifest: new, .. } = name;
        let message = errors(&manifest(name, &json!({*stored: value(name), *new: value(name)})));
        assert!(message.contains(&format!("`{new}` and `{stored}` are two names")), "{message}");
        assert!(message.contains(&format!("(at {block}/{stored})")), "{message}");
        assert!(
            message.ends_with(&format!("hint: keep `{new}` and remove `{stored}`")),
            "{message}"
        );
    }
}

#[test]
fn misspelt_keys_suggest_the_new_name() {
    let [grain, .., policy] = &KEY_NAMES;
    for (name, written, meant) in [
        (grain, "polcy", "policy"),
        (grain, "protcet", "policy"),
        (grain, "placment", "placement"),
        (grain, "plase", "placement"),
        (policy, "keep_last", "keepLast"),
        (policy, "keephourly", "keepHourly"),
        (policy, "keep-dayly", "keepDaily"),
    ] {
        let message = errors(&manifest(name, &json!({written: "x"})));
        assert!(message.contains(&format!("did you mean `{meant}`?")), "{written}: {message}");
        let path = if name.owner == "GrainSpec" { "grain.spec" } else { "policy.spec.backup" };
        let explained = explain(&format!("{path}.{written}")).unwrap_err();
        assert_eq!(explained.hint, format!("did you mean `{meant}`?"), "{written}");
    }
}

#[test]
fn errors_in_values_have_the_name_that_was_written() {
    for name in &KEY_NAMES {
        let bad = match name.stored {
            "protect" => continue,
            "place" => json!({"apartFrom": [{}]}),
            _ => json!(10_001),
        };
        for written in [name.stored, name.manifest] {
            let message = errors(&manifest(name, &json!({written: bad})));
            assert!(message.contains(&format!("(at {}/{written}", name.block)), "{message}");
        }
    }
}

#[test]
fn specs_in_the_log_keep_the_stored_names() {
    let grain = json!({"command": ["run"], "protect": "gold", "place": {"prefer": "n1"}});
    let policy = json!({"snapshots": {"keep-last": 1, "keep-hourly": 2, "keep-daily": 3}});
    let grain_again =
        serde_json::to_value(serde_json::from_value::<GrainSpec>(grain.clone()).unwrap()).unwrap();
    let policy_again =
        serde_json::to_value(serde_json::from_value::<Policy>(policy.clone()).unwrap()).unwrap();
    for (before, after) in [(grain, grain_again), (policy, policy_again)] {
        for (key, value) in before.as_object().unwrap() {
            assert_eq!(after.get(key), Some(value));
        }
    }
}

#[test]
fn patches_can_use_either_name() {
    let stored = || json!({"spec": {"protect": "gold", "running": true}});
    let renamed = || json!({"spec": {"policy": "gold", "running": true}});
    for (patch, expected) in [
        (json!({"spec": {"policy": "x"}}), renamed()),
        (json!({"spec": {"policy": null}}), renamed()),
        (json!({"spec": {"protect": "x"}}), stored()),
        // After the patch the manifest has both names, which the parser rejects.
        (json!({"spec": {"protect": "x", "policy": "x"}}), stored()),
        (json!({"spec": {"placement": {"prefer": "n1"}}}), stored()),
        (json!({"spec": null}), stored()),
    ] {
        let mut manifest = stored();
        adopt_key_names(&mut manifest, &patch);
        assert_eq!(manifest, expected, "{patch}");
    }
}

#[test]
fn pointers_get_the_names_in_manifests() {
    for (stored, manifest) in [
        ("/spec/protect", "/spec/policy"),
        ("/spec/place/require/zone", "/spec/placement/require/zone"),
        ("/spec/snapshots/keep-last", "/spec/snapshots/keepLast"),
        ("/spec/placement", "/spec/placement"),
        ("/spec/env/place", "/spec/env/place"),
        ("/metadata/labels/protect", "/metadata/labels/protect"),
        ("", ""),
    ] {
        assert_eq!(manifest_pointer(stored), manifest);
    }
}
