//! Keys whose name in manifests differs from their stored name. The log, the replicated state, the API and the messages
//! between nodes contain the stored name, which never changes.
//!
//! Users can write either name, but only one of the two in the same object. Texts for users contain the name in
//! manifests.

use serde_json::Value;

use super::suggest::nearest;

/// A key with two names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyName {
    /// Type that has the key, as serde and the schemas name it.
    pub owner: &'static str,
    /// JSON pointer of the block with this type in a manifest.
    pub block: &'static str,
    /// Name in the log and in the API.
    pub stored: &'static str,
    /// Name in manifests.
    pub manifest: &'static str,
}

/// All keys with two names.
pub const KEY_NAMES: [KeyName; 11] = [
    key("GrainSpec", "/spec", "protect", "policy"),
    key("GrainSpec", "/spec", "place", "placement"),
    key("Keep", "/spec/snapshots", "keep-last", "keepLast"),
    key("Keep", "/spec/snapshots", "keep-hourly", "keepHourly"),
    key("Keep", "/spec/snapshots", "keep-daily", "keepDaily"),
    key("BackupPolicy", "/spec/backup", "keep-last", "keepLast"),
    key("BackupPolicy", "/spec/backup", "keep-hourly", "keepHourly"),
    key("BackupPolicy", "/spec/backup", "keep-daily", "keepDaily"),
    key("BackupPolicy", "/spec/backup", "keep-weekly", "keepWeekly"),
    key("BackupPolicy", "/spec/backup", "keep-monthly", "keepMonthly"),
    key("BackupPolicy", "/spec/backup", "keep-yearly", "keepYearly"),
];

const fn key(
    owner: &'static str,
    block: &'static str,
    stored: &'static str,
    manifest: &'static str,
) -> KeyName {
    KeyName { owner, block, stored, manifest }
}

impl KeyName {
    /// Returns the keys of a type that have two names.
    pub fn of(owner: &str) -> impl Iterator<Item = &'static Self> {
        KEY_NAMES.iter().filter(move |name| name.owner == owner)
    }

    /// Splits a pointer into a stored manifest after the first key with two names. Returns this key and the rest.
    pub(crate) fn split(pointer: &str) -> Option<(&'static Self, &str)> {
        KEY_NAMES.iter().find_map(|name| {
            let inside = pointer.strip_prefix(name.block)?.strip_prefix('/')?;
            let rest = inside.strip_prefix(name.stored)?;
            (rest.is_empty() || rest.starts_with('/')).then_some((name, rest))
        })
    }
}

/// Returns the name that a key of a type has in manifests.
pub(crate) fn manifest_key<'k>(owner: &str, key: &'k str) -> &'k str {
    KeyName::of(owner).find(|name| name.stored == key).map_or(key, |name| name.manifest)
}

/// Returns the stored name of a key that a user has written.
pub(super) fn stored_key<'k>(owner: &str, key: &'k str) -> &'k str {
    KeyName::of(owner).find(|name| name.manifest == key).map_or(key, |name| name.stored)
}

/// Returns the key that a misspelt one probably means, by its name in manifests. `stored` contains the keys of the type.
pub(super) fn nearest_key(
    owner: &str,
    written: &str,
    stored: &'static [&'static str],
) -> Option<&'static str> {
    let names = stored.iter().flat_map(|key| [*key, manifest_key(owner, key)]);
    nearest(written, names).map(|near| manifest_key(owner, near))
}

/// Converts a JSON pointer into a stored manifest to a pointer with the key names of manifests.
#[must_use]
pub fn manifest_pointer(pointer: &str) -> String {
    match KeyName::split(pointer) {
        Some((name, rest)) => format!("{}/{}{rest}", name.block, name.manifest),
        None => pointer.to_owned(),
    }
}

/// Gives the keys of a stored manifest the names that a merge patch uses, so that the patch replaces their values.
pub fn adopt_key_names(manifest: &mut Value, patch: &Value) {
    for KeyName { block, stored, manifest: name, .. } in KEY_NAMES {
        let changes =
            |key: &str| patch.pointer(block).is_some_and(|block| block.get(key).is_some());
        if !changes(name) || changes(stored) {
            continue;
        }
        let Some(Value::Object(block)) = manifest.pointer_mut(block) else { continue };
        if let Some(value) = block.remove(stored) {
            block.insert(name.to_owned(), value);
        }
    }
}

#[cfg(test)]
mod tests;
