//! Tests for the manifest that `edit` sends.

use scrap_schema::kind::{Nodes, Policies};

use super::*;
use crate::values;

/// Applies a change to the text of a manifest, as the user of `edit` does. Returns the manifest, if it has changed.
fn edited(change_text: impl Fn(&str) -> String) -> Result<Option<Manifest>, CommandFailure> {
    let before = Grains::manifest(&values::grain_with_problems());
    let text = show::manifest(&before).unwrap();
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    std::fs::write(file.path(), change_text(&text)).unwrap();
    changed_manifest(&before, &file.path().to_owned())
}

#[test]
fn edit_sends_nothing_if_the_manifest_is_unchanged() {
    assert!(edited(str::to_owned).unwrap().is_none());
    assert!(edited(|text| format!("# a remark\n{text}")).unwrap().is_none());
}

#[test]
fn edit_sends_a_changed_manifest() {
    assert!(edited(|text| text.replace("256MiB", "512MiB")).unwrap().is_some());
    assert!(edited(|text| text.replace("owner: alice", "owner: bob")).unwrap().is_some());
}

#[test]
fn edit_accepts_the_api_name_of_a_key() {
    let policy = |line: &'static str| {
        edited(move |text| {
            assert!(text.contains("\n  policy: standard\n"), "{text}");
            text.replace("policy: standard", line)
        })
    };
    assert!(policy("protect: standard").unwrap().is_none());
    assert!(policy("protect: prompt").unwrap().is_some());
}

#[test]
fn edit_rejects_renames_and_invalid_manifests() {
    let renamed = edited(|text| text.replace("mail-alice", "mail-bob")).unwrap_err();
    assert_eq!(renamed.to_string(), "kind and name cannot be changed");
    let invalid = edited(|text| text.replace("memory:", "memroy:")).unwrap_err();
    assert!(matches!(invalid, CommandFailure::Manifests { .. }), "{invalid:?}");
}

#[test]
fn every_kind_is_written_as_a_manifest_that_can_be_read() {
    let manifests = [
        Grains::manifest(&values::grain("web")),
        Nodes::manifest(&values::node("ada")),
        Policies::manifest(&values::policy("standard")),
    ];
    for manifest in manifests {
        let text = show::manifest(&manifest).unwrap();
        let read = scrap_schema::manifest::parse("-", &text).unwrap();
        assert_eq!(read, [manifest], "{text}");
    }
}
