//! Decides whether a service keeps its writable layer.
//!
//! **Never:** change what [`Definition::of`] computes for a service. The next start would discard its layer.

use std::collections::BTreeSet;

use scrap_schema::spec::app::{MountKind, PrivateValues, Service};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::short_hash;
use crate::Plan;
use crate::linux::Result;

/// The image and the settings with which a service has written a layer. It omits networks, secrets and devices, so that a
/// restore that does not bring them back keeps the layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Definition {
    /// The digest of the image. It is the same on all architectures.
    image: String,
    /// The hash of the image's files. It is the same for an imported image and for its original in the registry.
    files: Option<String>,
    /// The hash of the settings.
    settings: String,
    /// The paths of the shared volumes.
    shared: BTreeSet<String>,
}

impl Definition {
    pub(super) fn of(plan: &Plan, values: &PrivateValues, name: &str) -> Result<Self> {
        let (service, image) = plan.service(name)?;
        let files = plan.images.get(name).and_then(|it| it.config.pointer("/rootfs/diff_ids"));
        let mounts = plan.mounts(name, service, &image).into_iter();
        let (shared, own): (Vec<_>, Vec<_>) = mounts.partition(|it| it.kind == MountKind::Shared);
        // The source of a bound file can change with its content.
        let own = own
            .iter()
            .map(|it| json!([it.target, (it.kind == MountKind::Volume).then_some(&it.source)]));
        let settings = json!([process_settings(service, values), Vec::from_iter(own)]);
        Ok(Self {
            image: service.digest.clone().unwrap_or_else(|| service.image.clone()),
            files: files.map(|it| short_hash(&it.to_string())),
            settings: short_hash(&settings.to_string()),
            shared: shared.into_iter().map(|it| it.target).collect(),
        })
    }

    /// Returns whether a service with this definition keeps the layer of an `earlier` one.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let has_same_files = self.files.is_some() && self.files == earlier.files;
        (self.image == earlier.image || has_same_files)
            && self.settings == earlier.settings
            && self.shared.is_subset(&earlier.shared)
    }
}

/// Returns the settings as the program sees them, whether the compose file or the secret has their values.
fn process_settings(service: &Service, values: &PrivateValues) -> Value {
    let expand = |text: &String| values.expand(text).unwrap_or_default();
    let words = |all: &Vec<String>| Vec::from_iter(all.iter().map(expand));
    let env = Vec::from_iter(service.env.iter().map(|(name, value)| (name, expand(value))));
    json!([
        service.entrypoint.as_ref().map(words),
        service.command.as_ref().map(words),
        env,
        service.user,
        service.groups,
        service.working_dir,
        service.process.read_only,
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PlannedImage;

    fn definition(mut service: Value, files: &str) -> Definition {
        service["image"] = json!("web");
        let app = serde_json::from_value(json!({"services": {"web": service}})).unwrap();
        let config = json!({"rootfs": {"diff_ids": [files]}});
        let images = [("web".to_owned(), PlannedImage { root: "root".to_owned(), config })].into();
        let values = serde_json::from_value(json!({"variables": {"WORD": "sesame"}})).unwrap();
        Definition::of(&Plan { app, images, ..Plan::default() }, &values, "web").unwrap()
    }

    #[test]
    fn stored_definition_stays_valid() {
        let mounts = json!([{"kind": "volume", "source": "data", "target": "/data"}]);
        let service = json!({"command": ["serve"], "env": {"A": "${WORD}"}, "mounts": mounts});
        let stored = json!({
            "image": "web",
            "files": "868f90a88659f27ea056feae804e3526",
            "settings": "bd01c54be3fcfedafc96cc94fc2b5642",
            "shared": [],
        });
        assert_eq!(json!(definition(service, "one")), stored);
    }

    #[test]
    fn layer_is_kept_until_the_image_or_the_settings_change() {
        let mount =
            |kind, source| json!({"mounts": [{"kind": kind, "source": source, "target": "/a"}]});
        let digest = |digit: &str| json!({"digest": format!("sha256:{}", digit.repeat(64))});
        for (before, after, files, is_kept) in [
            (digest("1"), digest("2"), "other", false),
            (digest("1"), digest("2"), "same", true),
            (digest("1"), digest("1"), "other", true),
            (json!({"env": {"A": "sesame"}}), json!({"env": {"A": "${WORD}"}}), "same", true),
            (json!({"env": {"A": "other"}}), json!({"env": {"A": "${WORD}"}}), "same", false),
            (json!({"ports": [{"port": 80, "target": 80}]}), json!({}), "same", true),
            (mount("folder", "_files/1"), mount("folder", "_files/2"), "same", true),
            (mount("volume", "old"), mount("volume", "new"), "same", false),
            (json!({}), mount("shared", "music"), "same", false),
            (mount("shared", "music"), json!({}), "same", true),
        ] {
            let (earlier, later) = (definition(before, "same"), definition(after.clone(), files));
            assert_eq!(later.continues(&earlier), is_kept, "{after} with {files} files");
        }
    }
}
