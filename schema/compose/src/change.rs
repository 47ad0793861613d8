//! The one rule by which a project changes its grain: a three-way merge of the project that was last applied, the new
//! project and the grain (`docs/decisions/0066-projects-are-stored-beside-the-spec.md`).
//!
//! **Invariant:** a project that has not changed since it was applied changes nothing, unless it replaces the grain.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::{CLONE_OF, MergeMode, MergedView, ProjectSource};
use scrap_schema::manifest::{Manifest, ManifestForm};
use scrap_schema::spec::AUTO;
use scrap_schema::spec::app::{App, MountKind, Service, default_health, named_secrets};
use scrap_schema::strict::list;
use serde_json::{Value, json};

use crate::grain::{has_network, ingress, overlay};

mod images;
mod ports;
mod three_way;

pub use images::require_no_older_image;

/// The parts of a definition that an update changes, except for those that depend on the ports.
const VERSION: [&str; 4] =
    ["/spec/app/services", "/spec/app/secret", "/spec/app/subnet", "/spec/app/networks"];
/// The other parts that a translation computes. A later release can compute them differently.
const COMPUTED: [&str; 3] = ["/spec/ingress", "/spec/volumes", "/spec/devices"];
/// The settings that give access, with their names in `x-scrap`.
const GRANTS: [(&str, &str); 3] = [
    ("/metadata/labels/owner", "labels.owner"),
    ("/spec/egress", "egress"),
    ("/spec/tunnel", "tunnel"),
];
/// The keys of `health` that are no check.
const HEALTH_TIMES: [&str; 3] = ["every", "grace", "timeout"];

/// The reason why a project must not change a grain.
#[derive(Debug)]
pub struct Refused {
    /// What would happen.
    pub message: String,
    /// How to continue.
    pub hint: String,
}

/// A project that changes a grain.
pub struct Change<'a> {
    /// The result of [`crate::Project::definition`].
    pub definition: &'a Value,
    /// The grain, unless it is new.
    pub present: Option<&'a Manifest>,
    /// The definition that was last applied to the grain.
    pub base: Option<&'a Value>,
    /// Whether `base` was recorded when it was applied. Otherwise the services and ports of the project win.
    pub is_recorded: bool,
    /// Whether a restore has given the grain other variables or files than those of `base`.
    pub is_restored: bool,
    /// Whether the project has replaced all passwords of `base`.
    pub has_other_passwords: bool,
    /// The services that have had the data before the present ones, oldest first.
    pub earlier: Vec<&'a BTreeMap<String, Service>>,
    /// What the user has asked for.
    pub mode: MergeMode,
}

impl<'a> Change<'a> {
    /// Returns the change of a grain whose history is not known.
    #[must_use]
    pub fn new(definition: &'a Value, present: Option<&'a Manifest>, mode: MergeMode) -> Self {
        let (base, is_recorded, is_restored, has_other_passwords, earlier) = Default::default();
        Self {
            definition,
            present,
            base,
            is_recorded,
            is_restored,
            has_other_passwords,
            earlier,
            mode,
        }
    }

    /// Returns the new manifest as JSON, without digests. Only `x-scrap` can make it invalid.
    ///
    /// # Errors
    /// Refuses an older image, and a grant of which it is unknown whether the user has removed it from the files.
    pub fn manifest(&self) -> Result<Value, Refused> {
        self.require_known_grants()?;
        let mut manifest = self.merged();
        for (name, image) in images::choose(self)? {
            if let Some(service) = manifest["spec"]["app"]["services"].get_mut(&name) {
                overlay(service, &json!({"image": image}));
            }
        }
        Ok(manifest)
    }

    /// Checks that the project is the one that the grain runs, and not another one with its name. `is_same_origin`
    /// states whether it comes from the same file on the same machine as `base`.
    ///
    /// # Errors
    /// Refuses a project that has too little in common with the grain.
    pub fn require_related(&self, is_same_origin: bool) -> Result<(), Refused> {
        let Some((present, running)) = self.present.and_then(|it| Some((it, it.app()?))) else {
            return Ok(());
        };
        let (new, last) = (app_of(self.definition), self.base.map(app_of));
        let old = last.as_ref().unwrap_or(running);
        let names = |app: &App| BTreeSet::from_iter(app.services.keys().cloned());
        let programs = |app: &App| -> BTreeSet<String> {
            app.services.values().map(|it| images::program(&it.image)).collect()
        };
        let replaces_program = |old: &App| {
            let (old, new) = (programs(old), programs(&new));
            !old.is_subset(&new) && !new.is_subset(&old)
        };
        let has_other_names = names(old).is_disjoint(&names(&new));
        let (old_data, new_data) = (data_of(old), data_of(&new));
        let has_other_data =
            !old_data.is_empty() && !new_data.is_empty() && old_data.is_disjoint(&new_data);
        let is_unrelated = match is_same_origin {
            true => has_other_names && programs(old).is_disjoint(&programs(&new)),
            false => {
                replaces_program(old) && replaces_program(running)
                    || last.is_some()
                        && (has_other_names || has_other_data || self.has_other_passwords)
            }
        };
        if !is_unrelated || self.mode == MergeMode::Update {
            return Ok(());
        }
        let name = &present.metadata.name;
        let services = running.services.iter().map(|(name, it)| format!("{name}: {}", it.image));
        let services = Vec::from_iter(services);
        Err(Refused {
            message: format!(
                "grain {name} runs another project, with {}",
                list(services.iter().map(String::as_str))
            ),
            hint: format!(
                "write another `name:` at the top of the compose file. If it is the same project, \
                 give it the data with `scrapctl update {name} -f FILE`"
            ),
        })
    }

    fn require_known_grants(&self) -> Result<(), Refused> {
        let is_unknown = self.base.is_none() && self.mode == MergeMode::Merge;
        let Some(present) = self.present.filter(|_| is_unknown) else { return Ok(()) };
        let grain = json!(ManifestForm(present));
        let unknown = GRANTS.iter().filter(|(pointer, _)| {
            grain.pointer(pointer).is_some() && self.definition.pointer(pointer).is_none()
        });
        let keys: Vec<&str> = unknown.map(|(_, key)| *key).collect();
        if keys.is_empty() {
            return Ok(());
        }
        Err(Refused {
            message: format!(
                "the files lack {} of grain {}, and the cluster has no earlier files that show whether you have \
                 removed this",
                list(keys),
                present.metadata.name
            ),
            hint:
                "write each into `x-scrap`: with its value to keep it, or with `null` to remove it"
                    .to_owned(),
        })
    }

    /// Merges everything but the images.
    pub(crate) fn merged(&self) -> Value {
        let base = self.base.cloned().unwrap_or_else(|| {
            // A published port that is closed was closed on purpose.
            let reachable = self.present.filter(|it| has_network(Some(it))).and_then(Manifest::app);
            json!({"spec": {"ingress": reachable.map(ingress)}})
        });
        let mut manifest = merge(&base, self.definition, &self.grain(), &self.overridden());
        complete(&mut manifest["spec"]);
        manifest
    }

    /// Returns the parts in which the project also replaces what was set elsewhere.
    fn overridden(&self) -> Vec<&'static str> {
        if self.mode == MergeMode::Replace {
            return vec!["/metadata/labels", "/spec"];
        }
        // The services refer to the variables, so those of two versions cannot be mixed.
        let has_new_version = self.base.is_some_and(|base| {
            VERSION.iter().any(|it| base.pointer(it) != self.definition.pointer(it))
        });
        let mut parts = Vec::new();
        if !self.is_recorded
            || self.mode == MergeMode::Update
            || self.is_restored && has_new_version
        {
            parts.extend(VERSION);
        }
        if !self.is_recorded {
            parts.extend(COMPUTED);
            parts.extend(self.definition.pointer("/spec/secrets").map(|_| "/spec/secrets"));
        }
        parts
    }

    /// Returns the grain without what [`complete`] and [`App::keep_digests`] add again.
    fn grain(&self) -> Value {
        let Some(mut present) = self.present.cloned() else { return json!({}) };
        present.metadata.annotations.remove(CLONE_OF);
        let mut grain = json!(ManifestForm(&present));
        let mut app = present.app().cloned().unwrap_or_default();
        for service in app.services.values_mut() {
            (service.digest, service.architectures) = Default::default();
        }
        let listed = self.definition["spec"]["secrets"].as_array();
        let named = named_secrets(&app.services).into_iter().map(|it| json!(it));
        let named = named.filter(|it| listed.is_none_or(|listed| !listed.contains(it)));
        let implied: Vec<Value> = named.chain([json!(app.secret)]).collect();
        if let Some(Value::Array(secrets)) = grain.pointer_mut("/spec/secrets") {
            secrets.retain(|it| !implied.contains(it));
        }
        grain["spec"]["app"] = json!(app);
        grain
    }
}

/// Applies the differences between two definitions to a manifest. In `file`, `null` removes a key. Below the pointers
/// of `overridden`, the file also replaces what only the manifest has.
#[must_use]
pub fn merge(base: &Value, file: &Value, grain: &Value, overridden: &[&str]) -> Value {
    let [mut base, mut file, mut grain] = [base, file, grain].map(Value::clone);
    if grain.pointer("/metadata/name").is_some() {
        // A renamed grain keeps its former name in its files.
        for document in [&mut file, &mut base] {
            three_way::put(document, "/metadata/name", None);
        }
    }
    let forms = ports::align([&mut grain, &mut file, &mut base]);
    for pointer in overridden {
        three_way::claim(&mut base, &grain, pointer);
    }
    let mut manifest = three_way::merge(&base, &file, &grain);
    forms.restore(&mut manifest);
    manifest
}

/// Merges a project into a new grain, or into one whose projects the cluster does not have.
///
/// # Errors
/// Like [`Change::require_related`] and [`Change::manifest`].
pub fn merge_without_history(
    source: &ProjectSource,
    present: Option<&Manifest>,
    mode: MergeMode,
) -> Result<MergedView, Refused> {
    let applied = source.applied.clone().unwrap_or_default();
    let change = Change::new(&applied.definition, present, mode);
    change.require_related(false)?;
    Ok(MergedView {
        manifest: change.manifest()?,
        applied,
        former_origin: None,
        notices: Vec::new(),
    })
}

/// Adds what follows from the other keys of a spec.
fn complete(spec: &mut Value) {
    let mut defaults = json!({"resources": {"cpu": AUTO, "memory": AUTO, "disk": AUTO}});
    let health = spec["health"].as_object();
    if health.is_some_and(|it| it.keys().all(|key| HEALTH_TIMES.contains(&key.as_str()))) {
        defaults["health"] = json!(default_health());
    }
    overlay(&mut defaults, spec);
    *spec = defaults;
    let app: App = serde_json::from_value(spec["app"].clone()).unwrap_or_default();
    let named: Vec<Value> = named_secrets(&app.services).iter().map(|it| json!(it)).collect();
    if spec["secrets"].is_null() {
        spec["secrets"] = json!([]);
    }
    if let Value::Array(secrets) = &mut spec["secrets"] {
        secrets.retain(|it| !named.contains(it));
        secrets.extend(named);
    }
}

/// Returns the application in a definition.
#[must_use]
pub fn app_of(definition: &Value) -> App {
    let field = |key: &str| &definition["spec"]["app"][key];
    let version = json!({
        "services": field("services"),
        "secret": field("secret"),
        "subnet": field("subnet"),
        "networks": field("networks").as_object().cloned().unwrap_or_default(),
    });
    serde_json::from_value(version).unwrap_or_default()
}

/// Returns the places of the data that services write.
fn data_of(app: &App) -> BTreeSet<&str> {
    let mounts = app.services.values().flat_map(|it| &it.mounts).filter(|it| !it.read_only);
    let data = mounts.filter(|it| matches!(it.kind, MountKind::Volume | MountKind::Folder));
    data.map(|it| it.source.as_str()).collect()
}

/// Returns whether services write to a directory of their project. Under Docker, each copy of it has its own data.
#[must_use]
pub fn has_data_in_project(app: &App) -> bool {
    data_of(app).iter().any(|it| it.split('/').next() == Some("_project"))
}

/// Returns whether an application has the services, the variables and the files of a definition. Their images can
/// differ.
#[must_use]
pub fn describes(definition: &Value, present: &App) -> bool {
    let without_images = |App { mut services, secret, subnet, networks, .. }: App| {
        for it in services.values_mut() {
            (it.image, it.digest, it.architectures) = Default::default();
        }
        (services, secret, subnet, networks)
    };
    without_images(app_of(definition)) == without_images(present.clone())
}

/// Returns the definition with the settings of one, and with what an update to the other one brings.
#[must_use]
pub fn with_version_of(settings: &Value, version: &Value) -> Value {
    let has_other_ports = ingress(&app_of(settings)) != ingress(&app_of(version));
    let of_ports = ["/spec/ingress", "/spec/health"].into_iter().filter(|_| has_other_ports);
    let mut mixed = settings.clone();
    for pointer in VERSION.into_iter().chain(of_ports) {
        three_way::put(&mut mixed, pointer, version.pointer(pointer).cloned());
    }
    mixed
}
