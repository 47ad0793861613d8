//! The JSON Schema of manifests, for editors and `scrapctl explain`. It is generated from the types, so it always
//! matches them.
//!
//! Descriptions are the doc comments of the types. Defaults are the values that the parser fills in.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value, json};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

use super::{API_VERSION, Metadata};
use crate::for_each_kind;
use crate::kind::{KINDS, Kind, KindInfo};
use crate::spec::{
    AUTO, Egress, GrainSpec, HttpCheck, Ingress, NetworkSpec, NodeSpec, Policy, VolumeSpec,
};
use crate::strict::{KEY_NAMES, KeyName};

mod explain;

pub use explain::{Explanation, Field, NoSuchPath, explain};

/// URL at which the schema is published, for `# yaml-language-server: $schema=`.
pub const SCHEMA_ID: &str = "https://docs.scrap.example/schemas/manifest.schema.json";

/// Returns the JSON Schema (2020-12) of one manifest document.
#[must_use]
pub fn json_schema() -> Value {
    let mut definitions = Map::new();
    for (name, mut schema) in schemas() {
        rewrite(&mut schema);
        definitions.insert(name, schema);
    }
    add_defaults(&mut definitions);
    add_key_names(&mut definitions);
    add_auto(&mut definitions);
    let specs = for_each_kind!(|K| (<K as Kind>::Spec::name(), K::SPEC_IS_OPTIONAL));
    for (KindInfo { name: kind, description, .. }, (spec, is_optional)) in KINDS.iter().zip(specs) {
        let required = ["apiVersion", "kind", "metadata"].into_iter();
        let required: Vec<_> = required.chain((!is_optional).then_some("spec")).collect();
        let document = json!({
            "type": "object",
            "description": description,
            "required": required,
            "additionalProperties": false,
            "properties": {
                "apiVersion": {"const": API_VERSION, "description": "The version of this format."},
                "kind": {"const": kind, "description": "The kind of the object."},
                "metadata": {"$ref": "#/$defs/Metadata"},
                "spec": {"$ref": format!("#/$defs/{spec}")},
            },
        });
        definitions.insert(format!("{kind}Manifest"), document);
    }
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$id": SCHEMA_ID,
        "title": "SCRAP manifest",
        "description": "One document of a manifest file for `scrapctl apply -f FILE`.",
        "oneOf": for_each_kind!(|K| json!({"$ref": format!("#/$defs/{}Manifest", K::NAME)})),
        "$defs": definitions,
    })
}

/// Adds the schema of a type, and those of the types in it.
pub fn add_schema<T: ToSchema>(all: &mut Vec<(String, RefOr<Schema>)>) {
    all.push((T::name().into_owned(), T::schema()));
    T::schemas(all);
}

/// Returns the schemas of all types in a manifest, by name.
fn schemas() -> BTreeMap<String, Value> {
    let mut all = Vec::new();
    add_schema::<Metadata>(&mut all);
    for_each_kind!(|K| add_schema::<<K as Kind>::Spec>(&mut all));
    let json = |schema: &RefOr<Schema>| serde_json::to_value(schema).unwrap_or_default();
    all.iter().map(|(name, schema)| (name.clone(), json(schema))).collect()
}

/// Converts a schema from OpenAPI to JSON Schema: other paths of references, `examples` instead of `example`, and
/// neither formats nor `null` as a default.
fn rewrite(schema: &mut Value) {
    match schema {
        Value::Object(object) => {
            if let Some(Value::String(target)) = object.get_mut("$ref") {
                *target = target.replace("#/components/schemas/", "#/$defs/");
            }
            if let Some(example) = object.remove("example") {
                object.insert("examples".to_owned(), json!([example]));
            }
            if object.get("format").is_some_and(Value::is_string) {
                object.remove("format");
            }
            if object.get("default").is_some_and(Value::is_null) {
                object.remove("default");
            }
            object.values_mut().for_each(rewrite);
        }
        Value::Array(items) => items.iter_mut().for_each(rewrite),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Lets the sizes in `resources` also be `auto`.
fn add_auto(definitions: &mut Map<String, Value>) {
    let Some(resources) = definitions.get_mut("Resources") else { return };
    for key in ["cpu", "memory", "disk"] {
        if let Some(Value::Object(property)) = resources.pointer_mut(&format!("/properties/{key}"))
            && let Some(target) = property.remove("$ref")
        {
            property.insert("oneOf".to_owned(), json!([{"$ref": target}, {"const": AUTO}]));
        }
    }
}

/// Adds the defaults: parses the smallest text of each type, and reads the values that the parser has filled in.
fn add_defaults(definitions: &mut Map<String, Value>) {
    fn with_defaults<T: Serialize + serde::de::DeserializeOwned>(smallest: Value) -> Value {
        serde_json::from_value::<T>(smallest)
            .ok()
            .and_then(|value| serde_json::to_value(value).ok())
            .unwrap_or_default()
    }
    let grain = with_defaults::<GrainSpec>(json!({"health": {}}));
    let policy = with_defaults::<Policy>(json!({"replicate": {}, "failover": {}, "snapshots": {}}));
    let of = |value: &Value, key: &str| value.get(key).cloned().unwrap_or_default();
    let types = [
        ("Resources", of(&grain, "resources")),
        ("Health", of(&grain, "health")),
        ("Stop", of(&grain, "stop")),
        ("GrainSpec", grain),
        ("HttpCheck", with_defaults::<HttpCheck>(json!({"port": 1}))),
        ("Replicate", of(&policy, "replicate")),
        ("Failover", of(&policy, "failover")),
        ("Keep", of(&policy, "snapshots")),
        ("Policy", policy),
        ("VolumeSpec", with_defaults::<VolumeSpec>(json!({}))),
        ("NodeSpec", with_defaults::<NodeSpec>(json!({}))),
        ("NetworkSpec", with_defaults::<NetworkSpec>(json!({}))),
        ("Ingress", with_defaults::<Ingress>(json!({}))),
        ("Egress", with_defaults::<Egress>(json!({}))),
    ];
    for (name, defaults) in types {
        let Some(definition) = definitions.get_mut(name) else { continue };
        let required = definition.get("required").cloned().unwrap_or_default();
        let needed = |key: &str| {
            required.as_array().is_some_and(|keys| keys.iter().any(|needed| needed == key))
        };
        let properties = definition.get_mut("properties").and_then(Value::as_object_mut);
        for (key, property) in properties.into_iter().flatten() {
            let (Some(default), Some(property)) = (defaults.get(key), property.as_object_mut())
            else {
                continue;
            };
            // The defaults of a nested block are described in the definition of that block.
            if !needed(key) && !default.is_object() {
                property.insert("default".to_owned(), default.clone());
            }
        }
    }
}

/// Replaces the stored names of keys by their names in manifests. The stored names stay as deprecated keys, because the
/// parser accepts them, too.
fn add_key_names(definitions: &mut Map<String, Value>) {
    for properties in definitions.values_mut().filter_map(|it| it.get_mut("properties")) {
        properties.as_object_mut().into_iter().flat_map(Map::values_mut).for_each(rename_default);
    }
    for KeyName { owner, stored, manifest, .. } in KEY_NAMES {
        let Some(Value::Object(definition)) = definitions.get_mut(owner) else { continue };
        let Some(Value::Object(properties)) = definition.get_mut("properties") else { continue };
        let Some(Value::Object(property)) = properties.remove(stored) else { continue };
        let text = property.get("description").and_then(Value::as_str).unwrap_or_default();
        let text = format!("API name of `{manifest}`. {text}");
        let mut old = property.clone();
        old.extend([
            ("description".to_owned(), json!(text)),
            ("deprecated".to_owned(), json!(true)),
        ]);
        properties.insert(stored.to_owned(), Value::Object(old));
        properties.insert(manifest.to_owned(), Value::Object(property));
        let rules = definition.entry("allOf").or_insert_with(|| json!([]));
        let not_both = json!({"not": {"required": [manifest, stored]}});
        rules.as_array_mut().into_iter().for_each(|rules| rules.push(not_both.clone()));
    }
}

/// Renames the keys in the default value of a block.
fn rename_default(property: &mut Value) {
    let target = property.get("$ref").and_then(Value::as_str).unwrap_or_default();
    let owner = target.rsplit('/').next().unwrap_or_default().to_owned();
    let Some(default) = property.get_mut("default").and_then(Value::as_object_mut) else { return };
    for name in KeyName::of(&owner) {
        if let Some(value) = default.remove(name.stored) {
            default.insert(name.manifest.to_owned(), value);
        }
    }
}
