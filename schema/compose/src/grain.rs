//! Makes the manifest of a translated project. `scrapctl launch --image` uses the same defaults.
//!
//! **Invariant:** the same project results in the same manifest, whichever client sends it.

use std::num::NonZeroU32;
use std::path::Path;

use ring::pbkdf2;
use scrap_schema::api::MergeMode;
use scrap_schema::id::Name;
use scrap_schema::manifest::{API_VERSION, Manifest};
use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::{App, MountKind, PrivateValues};
use scrap_schema::strict::KeyName;
use serde_json::{Value, json};

use crate::Project;
use crate::change::Change;
use crate::ports::{ALL_V4, ALL_V6};
use crate::sizes::spec_of;

/// Viewers see the name of a secret. These rounds make it slow to guess a password from the name.
const NAME_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(99_999);

impl Project {
    /// Returns whether the grain should get the network of the cluster, because nothing names its network.
    #[must_use]
    pub fn wants_network(&self, present: Option<&Manifest>) -> bool {
        match self.extension.get("network") {
            None => present.is_none(),
            Some(it) => !has_network(present) && it.is_object() && it.get("name").is_none(),
        }
    }

    /// Returns the name of the second network, which cannot be the first one.
    #[must_use]
    pub fn second_network(&self) -> Option<&str> {
        self.extension.get("secondNetwork")?.get("name")?.as_str()
    }

    /// Returns the manifest as JSON, for a grain whose history is not known. Only `x-scrap` can make it invalid.
    #[must_use]
    pub fn document(&self, present: Option<&Manifest>, network: Option<&str>) -> Value {
        Change::new(&self.definition(present, network), present, MergeMode::Merge).merged()
    }

    /// Returns the keys of a manifest that the project sets, with `null` for those that it removes. `network` is the
    /// network of the cluster, if [`Project::wants_network`].
    #[must_use]
    pub fn definition(&self, present: Option<&Manifest>, network: Option<&str>) -> Value {
        let before = present.and_then(Manifest::app).cloned().unwrap_or_default();
        let app = App { secret: name_of_secret(self, &before), ..self.app.clone() };
        let mut spec = json!({"app": app, "volumes": self.volumes, "devices": self.devices});
        if let Some(name) = network {
            spec["network"] = json!({"name": name});
        }
        let mut metadata = json!({"name": self.name});
        for (key, value) in &self.extension {
            // The spec has the names of manifests, and must not get a key under both names.
            let renamed = KeyName::of("GrainSpec").find(|it| it.stored == key);
            let part = if key == "labels" { &mut metadata } else { &mut spec };
            overlay(part, &json!({renamed.map_or(key.as_str(), |it| it.manifest): value}));
        }
        if spec.get("network").map_or(has_network(present), |it| !it.is_null()) {
            self.open_ports(&mut spec);
        }
        json!({"apiVersion": API_VERSION, "kind": "Grain", "metadata": metadata, "spec": spec})
    }

    /// Adds the rules for the ports unless `x-scrap` has its own, and those for the host names.
    fn open_ports(&self, spec: &mut Value) {
        if !self.extension.contains_key("ingress") {
            overlay(spec, &json!({"ingress": self.port_rules()}));
        }
        if !self.routes.is_empty() {
            let mut rules = spec["ingress"].as_array().cloned().unwrap_or_default();
            let routes = self.routes.iter().map(|it| json!(it));
            let new: Vec<_> =
                routes.filter(|it| rules.iter().all(|rule| rule["host"] != it["host"])).collect();
            rules.extend(new);
            overlay(spec, &json!({"ingress": rules}));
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
        let of_block = |block: Option<&str>| {
            let has_it = |it: &&(_, _)| self.port_clients.get(&(it.1, it.0)).copied() == block;
            let mut all = rules(ports.iter().filter(has_it).copied().collect());
            for (rule, block) in all.iter_mut().filter_map(|it| Some(it).zip(block)) {
                rule["from"] = block.into();
            }
            all
        };
        [None, Some(ALL_V4), Some(ALL_V6)].map(of_block).concat()
    }
}

pub(crate) fn has_network(grain: Option<&Manifest>) -> bool {
    grain.and_then(spec_of).is_some_and(|it| it.program().network.is_some())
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

/// Writes the keys of `upper` over those of a document. Lists are replaced.
pub(crate) fn overlay(document: &mut Value, upper: &Value) {
    let (Value::Object(into), Value::Object(keys)) = (&mut *document, upper) else {
        return document.clone_from(upper);
    };
    for (key, value) in keys {
        overlay(into.entry(key).or_insert(Value::Null), value);
    }
}
