//! Merges manifests in JSON. In a pointer of this module, `*` stands for the name of a service.
//!
//! **Invariant:** a key or a rule that is equal in the base and in the file keeps the value that the grain has.

use std::collections::BTreeSet;

use scrap_schema::spec::Egress;
use serde_json::{Map, Value, json};

const EGRESS: &str = "/spec/egress";
const NETWORK: &str = "/spec/network";
/// The lists whose items are merged one by one. They all give access.
const SETS: [&str; 8] = [
    "/spec/app/services/*/ports",
    "/spec/app/services/*/process/capAdd",
    "/spec/app/services/*/secrets",
    "/spec/devices",
    EGRESS,
    "/spec/ingress",
    "/spec/secrets",
    "/spec/volumes",
];
/// The other values that give access.
const GRANTS: [&str; 2] = ["/metadata/labels/owner", "/spec/tunnel"];
/// The objects whose keys are independent. Any other one is removed as a whole.
const MAPS: [&str; 9] = [
    "/metadata/labels",
    "/spec/app/services/*/env",
    "/spec/app/services/*/network",
    "/spec/app/services/*/process",
    "/spec/env",
    NETWORK,
    "/spec/placement",
    "/spec/resources",
    "/spec/stop",
];
/// The values that the addresses and the data of a grain depend on. They stay unless a file has another one.
const KEPT: [&str; 3] = ["/spec/app/incoming", "/spec/network/name", "/spec/resources/ids"];
/// The keys that identify an item of a set.
const IDENTITY: [&str; 6] = ["port", "ports", "protocol", "to", "path", "target"];
/// Longer lists are not compared. The validation rejects them.
pub(super) const ITEMS_MAX: usize = 2048;

type Side<'a> = Option<&'a Value>;

pub(super) fn merge(base: &Value, file: &Value, grain: &Value) -> Value {
    value("", Some(base), Some(file), Some(grain)).unwrap_or_else(|| grain.clone())
}

fn below(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", if pointer == "/spec/app/services" { "*" } else { key })
}

fn child<'a>(side: Side<'a>, key: &str) -> Side<'a> {
    side?.get(key)
}

fn keys<'a>(one: Side<'a>, other: Side<'a>) -> BTreeSet<&'a String> {
    [one, other].into_iter().flatten().filter_map(Value::as_object).flat_map(Map::keys).collect()
}

fn value(pointer: &str, base: Side<'_>, file: Side<'_>, grain: Side<'_>) -> Option<Value> {
    if base == file || file.is_none() && KEPT.contains(&pointer) {
        return grain.cloned();
    }
    let is_map = MAPS.contains(&pointer);
    match file {
        // The first rules for `egress` replace the default ones.
        Some(Value::Array(_)) if pointer == EGRESS && base.is_none() => file.cloned(),
        None | Some(Value::Array(_)) if SETS.contains(&pointer) => {
            let [base, file, grain] = [base, file, grain].map(|it| items(pointer, it));
            Some(Value::Array(set(&base, &file, grain)))
        }
        None if is_map => Some(object(pointer, base, None, grain)).filter(|it| *it != json!({})),
        None | Some(Value::Null) => None,
        Some(Value::Object(_)) => {
            // A part of an object is not valid by itself.
            let base = base.filter(|_| grain.is_some() || is_map && pointer != NETWORK);
            Some(object(pointer, base, file, grain))
        }
        Some(_) => file.cloned(),
    }
}

fn object(pointer: &str, base: Side<'_>, file: Side<'_>, grain: Side<'_>) -> Value {
    let mut merged = grain.and_then(Value::as_object).cloned().unwrap_or_default();
    for key in keys(base, file) {
        match value(&below(pointer, key), child(base, key), child(file, key), child(grain, key)) {
            Some(new) => merged.insert(key.clone(), new),
            None => merged.remove(key),
        };
    }
    Value::Object(merged)
}

/// Returns the items of a set. Rules for `egress` get the form that they have in a grain.
fn items(pointer: &str, side: Side<'_>) -> Vec<Value> {
    let written = side.and_then(Value::as_array).cloned();
    if pointer != EGRESS {
        return written.unwrap_or_default();
    }
    let complete = |rule: Value| {
        serde_json::from_value::<Egress>(rule.clone()).map_or(rule, |parsed| json!(parsed))
    };
    match written {
        Some(rules) => rules.into_iter().map(complete).collect(),
        None => Egress::default_rules().iter().map(|it| json!(it)).collect(),
    }
}

/// Returns whether two items are for the same host name, port or path, so that one is a variant of the other.
fn is_same(one: &Value, other: &Value) -> bool {
    if one.get("host").or(other.get("host")).is_some() {
        return one.get("host") == other.get("host") && one.get("scheme") == other.get("scheme");
    }
    let has_identity = IDENTITY.iter().any(|key| one.get(key).is_some());
    one == other || has_identity && IDENTITY.iter().all(|key| one.get(key) == other.get(key))
}

fn set(base: &[Value], file: &[Value], mut grain: Vec<Value>) -> Vec<Value> {
    if base.len().max(file.len()) > ITEMS_MAX {
        return file.to_vec();
    }
    let removed: Vec<&Value> = base.iter().filter(|it| !file.contains(it)).collect();
    // A variant that was made elsewhere leaves together with the last item for its port.
    grain.retain(|it| {
        !removed.contains(&it)
            && (file.iter().any(|new| is_same(new, it))
                || !removed.iter().any(|old| is_same(old, it)))
    });
    for new in file.iter().filter(|it| !base.contains(it)) {
        if grain.contains(new) {
            continue;
        }
        let old = removed.iter().find(|it| is_same(it, new)).copied();
        let variant = grain.iter_mut().find(|it| is_same(it, new) && !file.contains(it));
        match (variant, old) {
            (Some(variant), Some(_)) => *variant = object("", old, Some(new), Some(variant)),
            // The file adds a second rule for a port, and the first one is narrower in the grain.
            (Some(_), None) if base.iter().any(|it| is_same(it, new)) => grain.push(new.clone()),
            (Some(variant), None) => variant.clone_from(new),
            (None, _) => grain.push(new.clone()),
        }
    }
    grain
}

/// Changes a part of the base so that the file replaces what the grain has there. Access that the base gives stays as
/// the grain has it, because it may have been withdrawn.
pub(super) fn claim(base: &mut Value, grain: &Value, pointer: &str) {
    let claimed = claimed(pointer, base.pointer(pointer), grain.pointer(pointer));
    put(base, pointer, claimed);
}

fn claimed(pointer: &str, base: Side<'_>, grain: Side<'_>) -> Option<Value> {
    let is_wide = |rule: &Value| {
        rule["protocol"] == "any" && (rule["to"] == "any" || rule["to"] == "internet")
    };
    let keeps_narrow_egress =
        pointer == EGRESS && base.is_none() && !items(pointer, grain).iter().any(is_wide);
    if pointer == "/spec/running" || keeps_narrow_egress {
        return base.cloned();
    }
    if SETS.contains(&pointer) && base.is_some() && grain.is_some() {
        let mut all = items(pointer, base);
        let mut added = items(pointer, grain);
        added.retain(|it| !all.iter().any(|known| is_same(known, it)));
        all.append(&mut added);
        return Some(Value::Array(all));
    }
    if SETS.contains(&pointer) || GRANTS.contains(&pointer) {
        return base.or(grain).cloned();
    }
    if !grain.map_or(MAPS.contains(&pointer), Value::is_object) {
        return grain.cloned();
    }
    let entry = |key: &String| {
        Some((key.clone(), claimed(&below(pointer, key), child(base, key), child(grain, key))?))
    };
    Some(Value::Object(keys(base, grain).into_iter().filter_map(entry).collect()))
}

/// Sets or removes the value at a pointer, and creates the objects above it.
pub(super) fn put(mut document: &mut Value, pointer: &str, new: Option<Value>) {
    let (parent, last) = pointer.rsplit_once('/').unwrap_or_default();
    for key in parent.split('/').skip(1) {
        let Value::Object(fields) = document else { return };
        document = fields.entry(key).or_insert_with(|| json!({}));
    }
    let Value::Object(fields) = document else { return };
    match new {
        Some(new) => fields.insert(last.to_owned(), new),
        None => fields.remove(last),
    };
}
