//! Makes the manifest of a translated project. `scrapctl launch --image` uses the same defaults.
//!
//! **Invariant:** the same project results in the same manifest, whichever client sends it.

use std::num::NonZeroU32;
use std::path::Path;

use ring::pbkdf2;
use scrap_schema::id::Name;
use scrap_schema::manifest::{API_VERSION, Manifest, ManifestForm, ManifestKind, parse};
use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::{App, MountKind, PrivateValues, default_health, named_secrets};
use scrap_schema::strict::KeyName;
use serde_json::{Value, json};

use crate::Project;
use crate::sizes::spec_of;

/// The keys of `health` that are no check.
const HEALTH_TIMES: [&str; 3] = ["every", "grace", "timeout"];
/// Viewers see the name of a secret. These rounds make it slow to guess a password from the name.
const NAME_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(99_999);

impl Project {
    /// Returns whether the grain should get the network of the cluster, because nothing names its network.
    #[must_use]
    pub fn wants_network(&self, present: Option<&Manifest>) -> bool {
        let has_network =
            present.and_then(spec_of).is_some_and(|it| it.program().network.is_some());
        match self.extension.get("network") {
            None => present.is_none(),
            Some(network) => !has_network && network.is_object() && network.get("name").is_none(),
        }
    }

    /// Returns whether an application has the services, the variables and the files of this project. Their images can
    /// differ.
    #[must_use]
    pub fn describes(&self, present: &App) -> bool {
        let without_images = |app: &App| {
            let mut services = app.services.clone();
            for it in services.values_mut() {
                (it.image, it.digest, it.architectures) = Default::default();
            }
            (services, app.subnet, app.networks.clone())
        };
        without_images(&self.app) == without_images(present)
            && name_of_secret(self, present) == present.secret
    }

    /// Returns whether a grain has the labels, the ingress rules and the other settings of this project.
    #[must_use]
    pub fn has_settings_of(&self, present: &Manifest) -> bool {
        let settings = |Manifest { metadata, mut kind, .. }: Manifest| {
            if let ManifestKind::Grain(spec) = &mut kind {
                spec.app_mut().into_iter().for_each(|app| *app = App::default());
                spec.program_mut().into_iter().for_each(|it| it.secrets.sort());
            }
            (metadata.labels, kind)
        };
        let own = parse("x-scrap", &self.document(Some(present), None).to_string());
        own.ok().and_then(|mut it| it.pop()).map(settings) == Some(settings(present.clone()))
    }

    /// Makes this project an edit of an earlier one. The grain loses the settings that the edit removes. It keeps its
    /// own value of each label that the edit does not change, because labels decide who has access.
    pub fn make_edit_of(&mut self, earlier: &Self) {
        // The rules are replaced anyway.
        for (key, before) in earlier.extension.iter().filter(|it| it.0 != "ingress") {
            // These have other keys, too.
            let is_shared = ["app", "labels", "network", "resources"].contains(&key.as_str());
            let missing = if is_shared { json!({}) } else { Value::Null };
            let now = self.extension.entry(key).or_insert(missing);
            if let (Value::Object(now), Value::Object(before)) = (now, before) {
                for name in
                    before.keys().filter(|it| (key.as_str(), it.as_str()) != ("network", "name"))
                {
                    now.entry(name).or_insert(Value::Null);
                }
                now.retain(|name, value| key != "labels" || before.get(name) != Some(value));
            }
        }
    }

    /// Returns the name of the second network, which cannot be the first one.
    #[must_use]
    pub fn second_network(&self) -> Option<&str> {
        self.extension.get("secondNetwork")?.get("name")?.as_str()
    }

    /// Returns the manifest as JSON. Only `x-scrap` can make it invalid. An existing grain keeps all settings that the
    /// project does not contain. `network` is the network of the cluster, if [`Project::wants_network`].
    #[must_use]
    pub fn document(&self, present: Option<&Manifest>, network: Option<&str>) -> Value {
        let new = || json!({"apiVersion": API_VERSION, "kind": "Grain", "metadata": {"name": self.name}, "spec": {}});
        self.merged_into(present.map_or_else(new, |present| json!(ManifestForm(present))), network)
    }

    /// Returns the manifest like [`Project::document`], but with the defaults for labels and settings that the project
    /// does not contain. The grain keeps its network and its user ids, and stays stopped.
    #[must_use]
    pub fn replacement(&self, present: &Manifest, network: Option<&str>) -> Value {
        let mut document = json!(ManifestForm(present));
        let old = document["spec"].take();
        let kept = json!({
            "app": {"services": old["app"]["services"], "secret": old["app"]["secret"], "incoming": old["app"]["incoming"]},
            "network": old.get("network").map(|it| json!({"name": it["name"]})),
            "resources": {"ids": old["resources"]["ids"]},
            "running": old["running"],
        });
        merge(&mut document, &json!({"metadata": {"labels": null}, "spec": kept}));
        self.merged_into(document, network)
    }

    fn merged_into(&self, mut document: Value, network: Option<&str>) -> Value {
        if let Some(labels) = self.extension.get("labels") {
            merge(&mut document, &json!({"metadata": {"labels": labels}}));
        }
        let mut spec = document["spec"].clone();
        let mut services = self.app.clone();
        let before: App = serde_json::from_value(spec["app"].clone()).unwrap_or_default();
        services.secret = name_of_secret(self, &before);
        services.pull_secret.clone_from(&before.pull_secret);
        services.incoming.clone_from(&before.incoming);
        services.other_architectures = before.other_architectures.clone();
        let replaced: Vec<_> =
            named_secrets(&before.services).into_iter().chain(before.secret).collect();
        let secrets = without(&spec["secrets"], &replaced);
        merge(
            &mut spec,
            &json!({"secrets": secrets, "ingress": null, "app": null, "volumes": self.volumes, "devices": self.devices}),
        );
        merge(&mut spec, &json!({"app": services}));
        if let Some(name) = network {
            merge(&mut spec, &json!({"network": {"name": name}}));
        }
        self.extend(&mut spec);
        let mut resources = self.default_resources();
        merge(&mut resources, spec.get("resources").unwrap_or(&json!({})));
        merge(&mut spec, &json!({"resources": resources}));
        let named = Vec::from_iter(named_secrets(&self.app.services));
        if spec.get("secrets").is_none_or(Value::is_array) {
            let mut secrets = without(&spec["secrets"], &named);
            secrets.extend(named.iter().map(|name| json!(name)));
            merge(&mut spec, &json!({"secrets": secrets}));
        }
        if !spec["network"].is_null() {
            self.open_ports(&mut spec);
        }
        document["spec"] = spec;
        document
    }

    /// Applies `x-scrap` to a spec.
    fn extend(&self, spec: &mut Value) {
        let health = self.extension.get("health").and_then(Value::as_object);
        if spec["health"].is_null()
            && health.is_some_and(|it| it.keys().all(|key| HEALTH_TIMES.contains(&key.as_str())))
        {
            merge(spec, &json!({"health": default_health()}));
        }
        for (key, value) in self.extension.iter().filter(|(key, _)| *key != "labels") {
            // The spec has the names of manifests, and must not get a key under both names.
            let renamed = KeyName::of("GrainSpec").find(|it| it.stored == key);
            merge(spec, &json!({renamed.map_or(key.as_str(), |it| it.manifest): value}));
        }
    }

    /// Adds the rules for the ports unless `x-scrap` has its own, and those for the host names.
    fn open_ports(&self, spec: &mut Value) {
        if !self.extension.contains_key("ingress") {
            merge(spec, &json!({"ingress": self.port_rules()}));
        }
        if !self.routes.is_empty() {
            let mut rules = spec["ingress"].as_array().cloned().unwrap_or_default();
            let routes = self.routes.iter().map(|it| json!(it));
            let new: Vec<_> =
                routes.filter(|it| rules.iter().all(|rule| rule["host"] != it["host"])).collect();
            rules.extend(new);
            merge(spec, &json!({"ingress": rules}));
        }
    }

    /// Returns the rules for all ports that are not local. A service with the mode `grain` can listen on any port.
    fn port_rules(&self) -> Vec<Value> {
        let mut services = self.app.services.values();
        let mut ports = published(&self.app);
        if services.any(|it| it.network.mode.as_deref() == Some("grain")) {
            let all = |protocol| (1..=u16::MAX).map(move |port| (protocol, port));
            ports = all(Protocol::Tcp).chain(all(Protocol::Udp)).collect();
        }
        ports.retain(|(protocol, port)| !self.local_ports.contains(&(*port, *protocol)));
        rules(ports)
    }
}

/// Returns the items of a list except these names.
fn without(list: &Value, names: &[Name]) -> Vec<Value> {
    let is_kept = |item: &&Value| names.iter().all(|name| *item != name.as_str());
    list.as_array().into_iter().flatten().filter(is_kept).cloned().collect()
}

/// Returns the rules that let other machines reach the published ports.
#[must_use]
pub fn ingress(app: &App) -> Vec<Value> {
    rules(published(app))
}

fn published(app: &App) -> Vec<(Protocol, u16)> {
    app.services.values().flat_map(|it| &it.ports).map(|it| (it.protocol, it.port)).collect()
}

fn rules(mut ports: Vec<(Protocol, u16)>) -> Vec<Value> {
    ports.sort();
    let ranges = ports.chunk_by(|one, next| one.0 == next.0 && next.1 - one.1 <= 1);
    let rule = |range: &[(_, u16)]| match range {
        [(protocol, first), .., (_, last)] => {
            json!({"ports": format!("{first}-{last}"), "protocol": protocol})
        }
        [(protocol, port)] => json!({"port": port, "protocol": protocol}),
        [] => Value::Null,
    };
    ranges.map(rule).collect()
}

/// Returns the name of the secret with these values, or `None` if there are none. Other values get another name, so
/// that the spec changes with them, and an earlier spec still finds its own.
#[must_use]
pub fn secret_name(grain: &Name, values: &PrivateValues) -> Option<Name> {
    let json = serde_json::to_vec(values).ok().filter(|_| *values != PrivateValues::default())?;
    let mut hash = [0; 8];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        NAME_ROUNDS,
        grain.as_str().as_bytes(),
        &json,
        &mut hash,
    );
    let start: String = grain.as_str().chars().take(40).collect();
    format!("{}-{:016x}", start.trim_end_matches('-'), u64::from_be_bytes(hash)).parse().ok()
}

/// Returns the name of the secret of a project that replaces `before`. A bound folder that services write to is only
/// copied at its first use, so a change of its files is no new version.
fn name_of_secret(project: &Project, before: &App) -> Option<Name> {
    let mounts = || project.app.services.values().flat_map(|service| &service.mounts);
    let mut without_folders = project.private.clone();
    without_folders.files.retain(|path, _| {
        mounts().any(|it| it.kind == MountKind::Project && Path::new(path).starts_with(&it.source))
            || project.private.is_followed(path)
    });
    without_folders.directories.retain(|path| project.private.is_followed(path));
    let folders = || mounts().filter(|it| it.kind == MountKind::Folder);
    let mut with_folders = without_folders.clone();
    with_folders.variables.extend(folders().map(|it| (format!("/{}", it.source), String::new())));
    let (own, other) = match without_folders != project.private {
        true => (with_folders, without_folders),
        false => (without_folders, with_folders),
    };
    // The folders can have become empty, or have got their first files.
    let existed = |source: &String| {
        before.services.values().flat_map(|it| &it.mounts).any(|it| it.source == *source)
    };
    if own != other
        && folders().all(|it| existed(&it.source))
        && secret_name(&project.name, &other) == before.secret
    {
        return before.secret.clone();
    }
    secret_name(&project.name, &own)
}

/// Applies a merge patch: `null` removes a key, and lists are replaced.
fn merge(document: &mut Value, patch: &Value) {
    if patch.is_object() && !document.is_object() {
        *document = json!({});
    }
    let (Value::Object(into), Value::Object(changes)) = (&mut *document, patch) else {
        return document.clone_from(patch);
    };
    for (key, change) in changes {
        merge(into.entry(key).or_insert(Value::Null), change);
    }
    into.retain(|_, value| !value.is_null());
}
