//! The last compose projects of an application, in one secret for each grain. They are not part of the spec: the
//! project that is shown is the newest one that describes the services, so it follows an undo or a restore.
//!
//! **Invariant:** a change that the grain has not taken is never the base of the next one.

use std::collections::BTreeMap;

use scrap_compose::change::{app_of, describes, with_version_of};
use scrap_compose::source;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_host::os::clock;
use scrap_schema::api::{AppliedProject, ProjectSource, source_secret};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::image::ImageReference;
use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::problem::Code;
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::{App, Version};
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::ApiRequest;
use crate::api::request::state::{Api, find_grain};
use crate::api::settings::secrets::{self, SECRET_MAX};
use crate::api::view;

/// Number of projects that are kept for a grain, if they fit into its secret.
const KEPT: usize = 8;
/// Limit of their size before the compression.
const JSON_MAX: usize = 4 << 20;

/// A project in the secret.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Stored {
    /// An earlier grain can have had the same name.
    grain: Option<GrainId>,
    pub(super) revision: u64,
    pub(super) by: String,
    pub(super) at: Timestamp,
    pub(super) source: ProjectSource,
    /// An edit has an empty map here, and an applied project has none. Version 0.1.7 requires this form and `images`.
    edit: Option<Map<String, Value>>,
    images: BTreeMap<String, String>,
    /// That of `source.applied`, or else the present translation of `source`.
    #[serde(skip)]
    pub(super) definition: Value,
}

impl Stored {
    pub(super) fn is_edit(&self) -> bool {
        self.edit.is_some()
    }

    pub(super) fn applied(&self) -> Option<&AppliedProject> {
        self.source.applied.as_ref()
    }

    fn with_definition(mut self, manifest: &Manifest) -> Self {
        let translated = || {
            let project = source::translate(&self.source, manifest.app()).ok()?;
            Some(project.definition(Some(manifest), None))
        };
        let recorded = self.applied().map(|it| it.definition.clone());
        self.definition = recorded.or_else(translated).unwrap_or_default();
        self
    }

    /// Returns whether it has the same files and has asked for the same.
    fn is_like(&self, other: &Self) -> bool {
        let without_hashes = |it: &Self| {
            let mut source = it.source.clone();
            source
                .applied
                .iter_mut()
                .for_each(|it| (it.update, it.replaced_settings) = (None, None));
            (source, it.is_edit())
        };
        without_hashes(self) == without_hashes(other)
    }
}

/// The definition from which a change starts.
pub(super) struct Base<'a> {
    pub(super) stored: &'a Stored,
    pub(super) definition: Value,
    /// Whether all of `definition` was recorded when it was applied.
    pub(super) is_recorded: bool,
}

/// An application with its projects.
pub(super) struct History {
    pub(super) grain: Grain,
    pub(super) manifest: Manifest,
    pub(super) app: App,
    /// Newest first.
    projects: Vec<Stored>,
    /// The projects of earlier grains with this name, which the trash or a backup can still contain.
    others: Vec<Stored>,
}

impl History {
    pub(super) async fn read(api: &Api, name: String) -> ApiResult<Self> {
        let api = api.clone();
        tokio::task::spawn_blocking(move || Self::read_blocking(&api, &name)).await?
    }

    pub(super) fn read_blocking(api: &Api, name: &str) -> ApiResult<Self> {
        let (grain, secret) = api.read(|cluster: &Cluster| {
            let grain = find_grain(cluster, name)?;
            let secret = grain.source_secrets().find(|it| cluster.secrets.contains_key(it));
            Ok::<_, ApiError>((grain.clone(), secret))
        })?;
        let app = grain.spec.app().cloned().ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("{} is no application", grain.title()))
                .hint(format!("change it with `scrapctl edit grain {}`", grain.name))
        })?;
        // A secret of a lost key counts as empty, so that the next `apply` replaces it.
        let packed = secret.and_then(|name| secrets::open(api, &name).ok());
        let json = packed.and_then(|it| zstd::bulk::decompress(&it, JSON_MAX).ok());
        let all: Vec<Stored> =
            json.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default();
        let manifest = view::grain_manifest(&grain);
        let all: Vec<Stored> = all.into_iter().map(|it| it.with_definition(&manifest)).collect();
        // A recovered grain has a new id, but the services of one of its projects.
        let own = all.iter().find(|it| it.grain == Some(grain.id));
        let own = own.or_else(|| all.iter().find(|it| describes(&it.definition, &app)));
        let id = own.map(|it| it.grain);
        let (projects, others) = all.into_iter().partition(|it| Some(it.grain) == id);
        Ok(Self { grain, manifest, app, projects, others })
    }

    /// Returns the services that run another image than a project names.
    pub(super) fn other_images(&self, stored: &Stored) -> BTreeMap<String, String> {
        let (named, parse) = (app_of(&stored.definition), str::parse::<ImageReference>);
        let running = self.app.services.iter().map(|(name, it)| (name.clone(), it.image.clone()));
        let is_other = |(name, image): &(String, String)| {
            named.services.get(name).is_some_and(|it| parse(&it.image) != parse(image))
        };
        running.filter(is_other).collect()
    }

    /// Returns whether the update of a project has failed, or has not reached its trial yet.
    fn lacks_version_of(&self, stored: &Stored) -> bool {
        let Some([before, after]) = stored.applied().and_then(|it| it.update.as_ref()) else {
            return false;
        };
        let present = Version::of(&self.grain.spec).map(version_hash);
        let periods = self.grain.app.earlier.iter().filter(|it| it.ended >= stored.at);
        let own = periods.filter(|it| version_hash(it.version.clone()) == *after);
        let trials: Vec<bool> = own.map(|it| it.period.on_trial).collect();
        let has_run = present.as_ref() == Some(after) || trials.contains(&false);
        !has_run && (present.as_ref() == Some(before) || !trials.is_empty())
    }

    /// Returns whether the grain has not taken all of a project. An edit is stored before its client applies it.
    fn lacks(&self, stored: &Stored) -> bool {
        let replaced = stored.applied().and_then(|it| it.replaced_settings.as_ref());
        self.lacks_version_of(stored)
            || stored.is_edit() && replaced == Some(&settings_hash(&self.manifest))
    }

    fn position(&self) -> usize {
        let taken = self.projects.iter().enumerate().filter(|(_, it)| !self.lacks(it));
        let best = taken.min_by_key(|(_, it)| {
            let is_present = describes(&it.definition, &self.app);
            (!is_present, is_present && !self.other_images(it).is_empty())
        });
        best.map_or(0, |(position, _)| position)
    }

    /// Returns the project that users see and edit.
    pub(super) fn shown(&self) -> ApiResult<&Stored> {
        let shown = self.projects.get(self.position());
        shown.filter(|it| !it.source.compose_files.is_empty()).ok_or_else(|| {
            let name = &self.grain.name;
            let hint = format!(
                "if it has a compose file of up to 64 KiB, write `name: {name}` into it, and run \
                 `scrapctl apply -f compose.yaml`. Otherwise change it with `scrapctl edit grain {name}`"
            );
            ApiError::new(Code::NotFound, format!("the cluster has no compose project of {name}"))
                .hint(hint)
        })
    }

    pub(super) fn previous(&self) -> Option<&Stored> {
        self.projects.get(self.position() + 1).filter(|it| !it.source.compose_files.is_empty())
    }

    /// Returns the files that were last applied. If their update has failed, they have only brought their settings.
    pub(super) fn last_applied(&self) -> Option<Base<'_>> {
        let mut applied = self.projects.iter().filter(|it| !it.is_edit());
        let stored = applied.next().filter(|it| !it.definition.is_null())?;
        let running = [stored].into_iter().chain(applied).find(|it| !self.lacks_version_of(it));
        let present = || json!({"spec": {"app": self.app}});
        let version = running.map_or_else(present, |it| it.definition.clone());
        let definition = with_version_of(&stored.definition, &version);
        Some(Base { stored, definition, is_recorded: running.and_then(Stored::applied).is_some() })
    }

    /// Stores a project as the newest one, unless it repeats the last one and has changed nothing.
    pub(super) async fn add(
        mut self,
        api: &Api,
        request: &ApiRequest,
        source: ProjectSource,
        is_edit: bool,
    ) -> ApiResult<()> {
        let revision = self.projects.iter().map(|it| it.revision).max().unwrap_or(0) + 1;
        let (grain, by, at) = (Some(self.grain.id), request.principal.who.clone(), clock::wall());
        let (edit, images, definition) = (is_edit.then(Map::new), BTreeMap::new(), Value::Null);
        let new = Stored { grain, revision, by, at, source, edit, images, definition };
        let has_changed =
            new.applied().is_some_and(|it| it.update.is_some() || it.replaced_settings.is_some());
        let last = self.projects.iter().find(|it| is_edit || !it.is_edit());
        if !has_changed && last.is_some_and(|it| it.is_like(&new)) {
            return Ok(());
        }
        // The next one is the state before the change, to which an undo or a failure returns.
        let untaken = self.projects.iter().take_while(|it| self.lacks(it)).count();
        self.projects.drain(..if is_edit { self.position() } else { untaken });
        self.projects.retain(|it| !it.is_like(&new));
        self.projects.insert(0, new);
        // Many edits must not displace the files from which the next `apply` starts.
        if let Some(files) = self.projects.iter().position(|it| !it.is_edit()) {
            self.projects.drain(files.min(KEPT - 1)..files);
        }
        self.projects.iter_mut().for_each(|it| it.grain = grain);
        self.projects.append(&mut self.others);
        let secret: Name = source_secret(&self.grain.name)
            .ok_or_else(|| ApiError::internal("the secret has no name"))?;
        let work = move || match pack(&self.projects) {
            None if !is_edit => (pack_without_files(self.projects), false),
            packed => (packed.clone(), packed.is_some()),
        };
        let (packed, has_files) = tokio::task::spawn_blocking(work).await?;
        if let Some(packed) = packed {
            api.propose_next(request, secrets::put_command(api, &secret, &packed)?).await??;
        }
        has_files.ok_or_else(|| {
            let detail = "the files of the project need more than 64 KiB, even if compressed";
            ApiError::new(Code::BadRequest, detail)
                .hint("make them smaller, or keep them on your machine and edit them there")
        })
    }
}

/// Records in a project what its manifest changes in the grain.
pub(super) fn record_change(applied: &mut AppliedProject, before: &Manifest, after: &Manifest) {
    let version = |it| spec_of(it).and_then(Version::of).map(version_hash).unwrap_or_default();
    applied.update = Some([version(before), version(after)]).filter(|[old, new]| old != new);
    applied.replaced_settings =
        Some(settings_hash(before)).filter(|it| *it != settings_hash(after));
}

fn spec_of(manifest: &Manifest) -> Option<&GrainSpec> {
    if let ManifestKind::Grain(spec) = &manifest.kind { Some(spec) } else { None }
}

fn hash(value: &Value) -> String {
    format!("{:.16}", blake3::hash(value.to_string().as_bytes()).to_hex())
}

/// The client adds the digests later, and nightly updates change them.
fn version_hash(Version { mut services, secret, subnet, networks, .. }: Version) -> String {
    for service in services.values_mut() {
        (service.digest, service.architectures) = Default::default();
        if let Ok(reference) = service.image.parse::<ImageReference>() {
            service.image = reference.to_string();
        }
    }
    hash(&json!([services, secret, subnet, networks]))
}

fn settings_hash(manifest: &Manifest) -> String {
    let mut spec = spec_of(manifest).cloned();
    spec.iter_mut().filter_map(GrainSpec::app_mut).for_each(|app| *app = App::default());
    hash(&json!([manifest.metadata.labels, spec]))
}

/// Copies the projects of a renamed grain to the secret of its new name, because a new grain can take the old one.
pub(crate) async fn follow_rename(
    api: &Api,
    request: &ApiRequest,
    grain: GrainId,
    from: &Name,
    to: &Name,
) -> ApiResult<()> {
    // A grain in the trash can get the name of another one.
    let is_free = api.read(|cluster| cluster.names.get(to).is_none_or(|it| *it == grain));
    let packed = source_secret(from).and_then(|it| secrets::open(api, &it).ok());
    if let Some((secret, packed)) = source_secret(to).zip(packed).filter(|_| is_free && from != to)
    {
        api.propose_next(request, secrets::put_command(api, &secret, &packed)?).await??;
    }
    Ok(())
}

/// Compresses as many of the projects as fit into a secret.
fn pack(projects: &[Stored]) -> Option<Vec<u8>> {
    (1..=projects.len().min(KEPT)).rev().find_map(|count| {
        let json = serde_json::to_vec(projects.get(..count)?).ok()?;
        let packed = zstd::bulk::compress(&json, zstd::DEFAULT_COMPRESSION_LEVEL).ok()?;
        (json.len() <= JSON_MAX && packed.len() <= SECRET_MAX).then_some(packed)
    })
}

/// Keeps only the definition of the newest project, which the next change needs.
fn pack_without_files(mut projects: Vec<Stored>) -> Option<Vec<u8>> {
    let source = &mut projects.first_mut()?.source;
    *source = ProjectSource { applied: source.applied.take(), ..ProjectSource::default() };
    pack(&projects)
}
