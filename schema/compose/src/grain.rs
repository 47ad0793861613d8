//! Makes the manifest of a translated project. `scrapctl launch --image` uses the same defaults.
//!
//! **Invariant:** the same project results in the same manifest, whichever client sends it.

use std::num::NonZeroU32;
use std::path::Path;

use ring::pbkdf2;
use scrap_schema::id::Name;
use scrap_schema::manifest::{API_VERSION, Manifest, ManifestForm};
use scrap_schema::spec::app::{App, MountKind, PrivateValues};
use scrap_schema::unit::{Bytes, MilliCpu};
use serde_json::{Value, json};

use crate::Project;

/// Memory for a service without a limit of its own.
const SERVICE_MEMORY: Bytes = Bytes(512 << 20);
/// Limit for the volumes of a new application.
pub const DISK: Bytes = Bytes(20 << 30);
/// Viewers see the name of a secret. These rounds make it slow to guess a password from the name.
const NAME_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(99_999);

impl Project {
    /// Returns whether the grain should get the network of the cluster, because it has none of its own.
    #[must_use]
    pub fn wants_network(&self, present: Option<&Manifest>) -> bool {
        present.is_none() && !self.extension.contains_key("network")
    }

    /// Returns the manifest as JSON. Only `x-scrap` can make it invalid. An existing grain keeps all settings that the
    /// project does not contain.
    #[must_use]
    pub fn document(&self, present: Option<&Manifest>, network: Option<&str>) -> Value {
        let new = || {
            let spec = json!({"resources": default_resources(&self.app), "network": network.map(|name| json!({"name": name}))});
            json!({"apiVersion": API_VERSION, "kind": "Grain", "metadata": {"name": self.name}, "spec": spec})
        };
        let mut document = present.map_or_else(new, |present| json!(ManifestForm(present)));
        let mut services = self.app.clone();
        services.secret = secret_name(&self.name, &identity(self));
        let before = document.pointer("/spec/app").cloned().unwrap_or_default();
        services.pull_secret = serde_json::from_value(before["pullSecret"].clone()).ok();
        services.other_architectures =
            serde_json::from_value(before["otherArchitectures"].clone()).unwrap_or_default();
        let secrets =
            document.pointer("/spec/secrets").and_then(Value::as_array).into_iter().flatten();
        let secrets: Vec<_> = secrets.filter(|name| **name != before["secret"]).collect();
        let rest = json!({"secrets": secrets, "ingress": null, "app": null, "volumes": self.volumes, "devices": self.devices});
        merge(&mut document, &json!({"spec": rest}));
        merge(&mut document, &json!({"spec": {"app": services}}));
        if self.extension.contains_key("network") || !document["spec"]["network"].is_null() {
            let mut open = self.app.clone();
            for service in open.services.values_mut() {
                service.ports.retain(|it| !self.local_ports.contains(&(it.port, it.protocol)));
            }
            merge(&mut document, &json!({"spec": {"ingress": ingress(&open)}}));
        }
        merge(&mut document, &json!({"spec": self.extension}));
        if !self.routes.is_empty() && !document["spec"]["network"].is_null() {
            let mut rules = document["spec"]["ingress"].as_array().cloned().unwrap_or_default();
            let routes = self.routes.iter().map(|it| json!(it));
            let new: Vec<_> =
                routes.filter(|it| rules.iter().all(|rule| rule["host"] != it["host"])).collect();
            rules.extend(new);
            merge(&mut document, &json!({"spec": {"ingress": rules}}));
        }
        document
    }
}

/// Returns the resources of a new application.
fn default_resources(app: &App) -> Value {
    let memory = app.services.values().map(|it| it.process.memory.unwrap_or(SERVICE_MEMORY).0);
    let memory = Bytes(memory.fold(0, u64::saturating_add));
    json!({"cpu": MilliCpu(1000), "memory": memory, "disk": DISK})
}

/// Returns the rules that let other machines reach the published ports.
#[must_use]
pub fn ingress(app: &App) -> Vec<Value> {
    let mut ports: Vec<_> =
        app.services.values().flat_map(|it| &it.ports).map(|it| (it.protocol, it.port)).collect();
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

/// Returns the values that determine the name of the secret. A bound folder that services write to is only copied at its
/// first use, so a change of its files is no new version.
fn identity(project: &Project) -> PrivateValues {
    let mounts = || project.app.services.values().flat_map(|service| &service.mounts);
    let mut values = project.private.clone();
    values.files.retain(|path, _| {
        mounts().any(|it| it.kind == MountKind::Project && Path::new(path).starts_with(&it.source))
            || project.private.followed.iter().any(|it| Path::new(path).starts_with(it))
    });
    if values.files.len() < project.private.files.len() {
        let folders = mounts().filter(|it| it.kind == MountKind::Folder);
        values.variables.extend(folders.map(|it| (format!("/{}", it.source), String::new())));
    }
    values
}

/// Applies a merge patch: `null` removes a key, and lists are replaced.
fn merge(document: &mut Value, patch: &Value) {
    let (Value::Object(into), Value::Object(changes)) = (&mut *document, patch) else {
        return document.clone_from(patch);
    };
    for (key, change) in changes {
        merge(into.entry(key).or_insert(Value::Null), change);
    }
    into.retain(|_, value| !value.is_null());
}
