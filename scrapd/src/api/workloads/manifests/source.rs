//! `/v1/grains/{name}/source`: keeps the compose project of an application, so that it can be edited as it was written.
//! One secret for each grain contains its last projects. The present one is the newest that describes its services, so
//! the project follows an undo or a restore without being part of the spec.
//!
//! **Never:** return a value that [`scrap_compose::source`] hides.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use scrap_compose::{Project, Remark, source};
use scrap_decide::state::cluster::Cluster;
use scrap_host::os::clock;
use scrap_schema::api::{PreparedView, ProjectSource, SourceEdit, SourceView, source_secret};
use scrap_schema::feature::Feature;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::manifest::Manifest;
use scrap_schema::problem::Code;
use scrap_schema::spec::app::App;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::prepare::{prepare_project, refusal};
use crate::api::access::tokens::no_store;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::{Api, find_grain};
use crate::api::settings::secrets::{self, SECRET_MAX, differing};
use crate::api::view;

/// Number of projects that are kept for a grain, if they fit into its secret.
const KEPT: usize = 8;
/// Limit of their size before the compression.
const JSON_MAX: usize = 4 << 20;

/// A project in the secret.
#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    /// An earlier grain can have had the same name.
    grain: Option<GrainId>,
    revision: u64,
    by: String,
    at: Timestamp,
    source: ProjectSource,
    /// The `x-scrap` of an edit, with `null` for the settings that it removes. An applied project has none.
    edit: Option<Map<String, Value>>,
    /// The images that updates had given to its services when another project replaced it.
    images: BTreeMap<String, String>,
}

/// The project that describes the services of an application.
struct Present {
    position: usize,
    project: Project,
    has_settings: bool,
    /// The services that run another image than it names.
    images: BTreeMap<String, String>,
}

impl Present {
    fn of(position: usize, stored: &Stored, manifest: &Manifest, app: &App) -> Option<Self> {
        let project = source::translate(&stored.source, Some(app)).ok();
        let mut project = project.filter(|it| it.describes(app))?;
        let edit = stored.edit.clone().unwrap_or_else(|| project.extension.clone());
        let written = std::mem::replace(&mut project.extension, edit);
        let has_settings = project.has_settings_of(manifest);
        project.extension = written;
        let running = app.services.iter().map(|(name, it)| (name.clone(), it.image.clone()));
        let is_other = |(name, image): &(String, String)| {
            project.app.services.get(name).is_some_and(|it| it.image != *image)
        };
        let images = running.filter(is_other).collect();
        Some(Self { position, project, has_settings, images })
    }

    /// The grain may have refused a newer project that differs only in its settings or its images.
    fn rank(&self) -> (bool, bool) {
        (self.has_settings, self.images.is_empty())
    }
}

/// An application with its projects.
struct History {
    grain: GrainId,
    manifest: Manifest,
    app: App,
    /// Newest first.
    projects: Vec<Stored>,
    present: Option<Present>,
    /// The projects of earlier grains with this name, which the trash or a backup can still contain.
    others: Vec<Stored>,
}

impl History {
    async fn read(api: &Api, name: String) -> ApiResult<Self> {
        let api = api.clone();
        tokio::task::spawn_blocking(move || Self::read_blocking(&api, &name)).await?
    }

    fn read_blocking(api: &Api, name: &str) -> ApiResult<Self> {
        let (grain, manifest, app, secret) = api.read(|cluster: &Cluster| {
            let grain = find_grain(cluster, name)?;
            let app = grain.spec.app().cloned().ok_or_else(|| {
                ApiError::new(Code::NotFound, format!("{} is no application", grain.title()))
                    .hint(format!("change it with `scrapctl edit grain {}`", grain.name))
            })?;
            let secret = grain.source_secrets().find(|it| cluster.secrets.contains_key(it));
            Ok::<_, ApiError>((grain.id, view::grain_manifest(grain), app, secret))
        })?;
        // A secret of a lost key counts as empty, so that the next `apply` replaces it.
        let packed = secret.and_then(|name| secrets::open(api, &name).ok());
        let json = packed.and_then(|it| zstd::bulk::decompress(&it, JSON_MAX).ok());
        let projects: Vec<Stored> =
            json.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default();
        // A recovered grain has a new id, but the services of one of its projects.
        let id = projects.iter().find(|it| it.grain == Some(grain));
        let id =
            id.or_else(|| projects.iter().find(|it| Present::of(0, it, &manifest, &app).is_some()));
        let id = id.map(|it| it.grain);
        let (projects, others): (Vec<_>, _) =
            projects.into_iter().partition(|it| Some(it.grain) == id);
        let mut present: Option<Present> = None;
        for (position, stored) in projects.iter().enumerate() {
            // The name of each secret takes a slow hash.
            if present.as_ref().is_none_or(|it| it.rank() < (true, true))
                && let Some(other) = Present::of(position, stored, &manifest, &app)
                && present.as_ref().is_none_or(|it| it.rank() < other.rank())
            {
                present = Some(other);
            }
        }
        Ok(Self { grain, manifest, app, projects, present, others })
    }

    fn position(&self) -> usize {
        self.present.as_ref().map_or(0, |it| it.position)
    }

    /// Returns the project that users see and edit.
    fn shown(&self) -> ApiResult<&Stored> {
        self.projects.get(self.position()).ok_or_else(|| {
            let name = &self.manifest.metadata.name;
            let hint = format!(
                "if it has a compose file of up to 64 KiB, write `name: {name}` into it, and run \
                 `scrapctl apply -f compose.yaml`. Otherwise change it with `scrapctl edit grain {name}`"
            );
            ApiError::new(Code::NotFound, format!("the cluster has no compose project of {name}"))
                .hint(hint)
        })
    }

    fn previous(&self) -> Option<&Stored> {
        self.projects.get(self.position() + 1)
    }

    /// Stores a project as the newest one. The present one is next, because the grain may not accept the new one.
    async fn add(
        mut self,
        api: &Api,
        request: &ApiRequest,
        source: ProjectSource,
        edit: Option<Map<String, Value>>,
    ) -> ApiResult<()> {
        let shown = self.shown().ok().filter(|it| it.source == source && it.edit == edit);
        if shown.is_some() && self.position() == 0 {
            return Ok(());
        }
        let name = &self.manifest.metadata.name;
        let secret: Name =
            source_secret(name).ok_or_else(|| ApiError::internal("the secret has no name"))?;
        let revision = self.projects.iter().map(|it| it.revision).max().unwrap_or(0) + 1;
        self.projects.drain(..self.position());
        if let Some((stored, present)) = self.projects.first_mut().zip(self.present) {
            stored.images = present.images;
        }
        self.projects.retain(|it| it.source != source);
        let (by, at) = (request.principal.who.clone(), clock::wall());
        let (grain, images) = (Some(self.grain), BTreeMap::new());
        self.projects.insert(0, Stored { grain, revision, by, at, source, edit, images });
        self.projects.iter_mut().for_each(|it| it.grain = grain);
        self.projects.append(&mut self.others);
        let packed = tokio::task::spawn_blocking(move || pack(&self.projects)).await?;
        let packed = packed.ok_or_else(|| {
            let detail = "the files of the project need more than 64 KiB, even if compressed";
            ApiError::new(Code::BadRequest, detail)
                .hint("make them smaller, or keep them on your machine and edit them there")
        })?;
        let command = secrets::put_command(api, &secret, &packed)?;
        api.propose_next(request, command).await??;
        Ok(())
    }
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

/// Returns the compose project of an application. Variables and files that can contain secrets are hidden.
#[utoipa::path(get, path = "/v1/grains/{name}/source", operation_id = "get_source", tag = "apply",
    responses((status = 200, description = "The project", body = SourceView)))]
pub(crate) async fn get(api: Api, Named(name): Named, head: Head) -> ApiResult {
    head.query(&[])?;
    let history = History::read(&api, name).await?;
    let Stored { revision, by, at, source, edit, .. } = history.shown()?.clone();
    let present = history.present.as_ref();
    Ok(no_store(api.json(SourceView {
        revision,
        by,
        at,
        edited: edit.is_some(),
        current: present.is_some_and(|it| it.has_settings),
        can_undo: history.previous().is_some(),
        images: present.map(|it| it.images.clone()).unwrap_or_default(),
        files: source::files(&source),
        variables: source::variables(&source),
    })))
}

/// Stores the compose project that was applied to an application. This does not change the application.
#[utoipa::path(put, path = "/v1/grains/{name}/source", operation_id = "put_source", tag = "apply",
    request_body = ProjectSource,
    responses((status = 204, description = "It is stored, unless a node is older than version 0.1.7")))]
pub(crate) async fn put(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let source = request.json()?;
    let history = History::read(&api, name).await?;
    if api.read(|cluster| cluster.all_run(Feature::Sources.since())) {
        history.add(&api, &request, source, None).await?;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Edits the compose project of an application, and returns the body of `POST /v1/apply` that applies the edit.
///
/// It stores the edited project and the secret that the manifest needs. The pointer of an error is `/files/PATH`.
#[utoipa::path(post, path = "/v1/grains/{name}/source", operation_id = "edit_source", tag = "apply",
    params(("dryRun" = Option<bool>, Query, description = "Store nothing")),
    request_body = SourceEdit,
    responses((status = 200, description = "The manifests", body = PreparedView)))]
pub(crate) async fn edit(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let is_dry = request.query(&["dryRun"])?.flag("dryRun")?;
    let edit: SourceEdit = request.json()?;
    let (history, for_work) = (History::read(&api, name).await?, api.clone());
    let (history, settings, mut prepared) = tokio::task::spawn_blocking(move || {
        let project = edited_project(&history, &edit)?;
        let settings = project.extension.clone();
        let prepared = prepare_project(&for_work, project, Some(&history.manifest), None)?;
        Ok::<_, ApiError>((history, settings, prepared))
    })
    .await??;
    let (secret, source) = (prepared.secret.take(), prepared.source.take());
    if let Some(source) = source.filter(|_| !is_dry) {
        history.add(&api, &request, source, Some(settings)).await?;
        if let Some(secret) = secret {
            let command = secrets::put_command(&api, &secret.name, secret.value.as_bytes())?;
            api.propose_next(&request, command).await??;
        }
    }
    Ok(no_store(api.json(prepared)))
}

fn edited_project(history: &History, edit: &SourceEdit) -> ApiResult<Project> {
    let (shown, name) = (history.shown()?, &history.manifest.metadata.name);
    if shown.revision != edit.revision {
        let detail = format!("the project of {name} has changed since it was read");
        return Err(
            ApiError::new(Code::Conflict, detail).hint("read it again, and repeat the edit")
        );
    }
    let base = if edit.undo { history.previous() } else { Some(shown) };
    let base = base.ok_or_else(|| {
        ApiError::new(Code::Conflict, format!("the cluster has no earlier project of {name}"))
            .hint("edit the files instead")
    })?;
    let mut edited = base.source.clone();
    source::edit(&mut edited, edit).map_err(|remark| refusal(vec![remark], None))?;
    let mut project =
        source::translate(&edited, Some(&history.app)).map_err(|all| refusal(all, None))?;
    // A renamed grain keeps the name in its files.
    if project.name != *name
        && history.present.as_ref().is_none_or(|it| it.project.name != project.name)
    {
        let file = edited.compose_files.first().cloned().unwrap_or_default();
        let message = format!("the files name the project {}, not {name}", project.name);
        let hint =
            format!("write `name: {name}`, or first run `scrapctl rename {name} {}`", project.name);
        return Err(refusal(vec![Remark::about(file, message, &hint)], None));
    }
    if let Ok(earlier) = source::translate(&shown.source, Some(&history.app)) {
        project.make_edit_of(&earlier);
        if edit.undo {
            project.notices.extend(describe_undo(&earlier, &project));
        }
        choose_images(&mut project, &earlier, &history.app, edit.undo.then_some(base));
    }
    for path in edited.files.into_keys().filter(|it| !project.source.files.contains_key(it)) {
        let message = format!("`{path}` is not kept, because the project does not read it");
        let hint = "name it in a compose file; a bound directory needs `:ro`";
        project.notices.push(Remark::about(path, message, hint));
    }
    Ok(project)
}

/// Keeps the image of an update, unless an edit changes the image of its service. An undo returns to the image that ran
/// with the previous project.
fn choose_images(project: &mut Project, earlier: &Project, app: &App, previous: Option<&Stored>) {
    for (name, service) in &mut project.app.services {
        let Some(running) = app.services.get(name) else { continue };
        if earlier.app.services.get(name).is_some_and(|it| it.image == service.image) {
            service.image.clone_from(&running.image);
        } else if let Some(previous) = previous {
            service.image = previous.images.get(name).unwrap_or(&service.image).clone();
            let message =
                format!("service {name} returns to {}, but its data does not", service.image);
            let hint = "if the other image has converted the data, undo the update instead";
            project.notices.push(Remark::about(String::new(), message, hint));
        }
    }
}

/// Names what an undo changes. The client has neither the previous files nor the hidden values.
fn describe_undo(present: &Project, previous: &Project) -> Option<Remark> {
    let (new, old) = (&present.source.files, &previous.source.files);
    let variables = differing(&present.private.variables, &previous.private.variables);
    let names: Vec<_> = differing(new, old).chain(variables).map(|it| format!("`{it}`")).collect();
    let message =
        format!("these files and variables return to their previous state: {}", names.join(", "));
    (!names.is_empty()).then(|| Remark::about(String::new(), message, ""))
}
