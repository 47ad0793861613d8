//! Parses objects that the API has returned. They are manifests with additional keys that only SCRAP sets.

use super::{Manifest, ManifestErrors, parse_all};
use crate::strict::{SourceTree, SourceValue, documents};

/// Keys of `metadata` that only SCRAP sets.
const SERVER_KEYS: [&str; 4] = ["id", "created", "modifyIndex", "generation"];

/// Parses manifests as [`super::parse`] does. Each of them can also be an object that the API has returned: the keys
/// that only SCRAP sets are ignored then. Also returns the modify index of the last object, if the text contains it.
///
/// # Errors
/// As in [`super::parse`].
pub fn parse_returned(
    source_name: &str,
    text: &str,
) -> Result<(Vec<Manifest>, Option<u64>), ManifestErrors> {
    let (mut stream, mut modify_index) = (documents(text), None);
    for (_, tree) in &mut stream.documents {
        modify_index = remove_server_keys(tree);
    }
    Ok((parse_all(source_name, stream, false)?, modify_index))
}

/// Removes the keys that only SCRAP sets. Returns the modify index, or `None` for a manifest that a user has written.
/// Such a manifest keeps all keys, so that the parser rejects those that users cannot set.
fn remove_server_keys(tree: &mut SourceTree) -> Option<u64> {
    let SourceValue::Map(entries) = &mut tree.value else { return None };
    let metadata = entries.iter_mut().find(|entry| entry.key == "metadata")?;
    let SourceValue::Map(fields) = &mut metadata.value.value else { return None };
    let modify_index = fields.iter().find(|field| field.key == "modifyIndex")?;
    let SourceValue::Number(number) = &modify_index.value.value else { return None };
    let modify_index = number.parse().ok()?;
    fields.retain(|field| !SERVER_KEYS.contains(&field.key.as_str()));
    entries.retain(|entry| entry.key != "status");
    Some(modify_index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::parse;

    const MANIFEST: &str =
        r#"{"apiVersion": "scrap/v1", "kind": "Node", "metadata": {"name": "ada"}, "spec": {}}"#;

    #[test]
    fn returned_object_is_its_manifest() {
        let returned = MANIFEST
            .replace(r#""ada""#, r#""ada", "id": "1", "modifyIndex": 42, "generation": 3"#)
            .replace(r#""spec""#, r#""status": {"state": "online"}, "spec""#);
        let manifests = parse("-", MANIFEST).unwrap();
        assert_eq!(parse_returned("-", &returned).unwrap(), (manifests.clone(), Some(42)));
        assert_eq!(parse_returned("-", MANIFEST).unwrap(), (manifests, None));
    }

    #[test]
    fn keys_of_scrap_are_rejected_in_manifests_of_users() {
        for (from, to, pointer) in [
            (r#""spec""#, r#""status": {}, "spec""#, "/status"),
            (r#""ada""#, r#""ada", "id": "1""#, "/metadata/id"),
            (r#""ada""#, r#""ada", "modifyIndex": "x""#, "/metadata/modifyIndex"),
        ] {
            let errors = parse_returned("-", &MANIFEST.replace(from, to)).unwrap_err();
            assert_eq!(errors.errors[0].pointer, pointer, "{errors}");
        }
    }
}
