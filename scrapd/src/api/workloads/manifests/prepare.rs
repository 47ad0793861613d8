//! `POST /v1/apply/prepare`: does for clients without a parser what `scrapctl apply` does before its request.
//!
//! **Never:** let a compose project read a file or a variable of the node.

use scrap_compose::change::merge_without_history;
use scrap_compose::source::{self, MAIN_FILE};
use scrap_compose::{Project, Remark, is_compose};
use scrap_schema::api::{
    AppliedProject, MergeMode, MergedView, PrepareBody, PreparedSecret, PreparedView, ProjectSource,
};
use scrap_schema::id::Name;
use scrap_schema::manifest::{Manifest, ManifestKind, parse};
use scrap_schema::problem::FieldError;
use scrap_schema::strict::list;

use super::history::History;
use super::project::{conflict, merge_files};
use crate::api::access::tokens::no_store;
use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::request::input::ApiRequest;
use crate::api::request::state::Api;
use crate::api::view;

/// Converts manifests or a compose project to the body of `POST /v1/apply`. This changes nothing.
///
/// The pointer of an error in another file of a project is `/files/PATH`.
#[utoipa::path(post, path = "/v1/apply/prepare", tag = "apply", request_body = PrepareBody,
    responses((status = 200, description = "The manifests", body = PreparedView)))]
pub(crate) async fn prepare(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let body: PrepareBody = request.json()?;
    api.catch_up().await;
    let work = tokio::task::spawn_blocking(move || {
        let prepared = if is_compose(&body.text) || body.name.is_some() {
            from_compose(&api, body)?
        } else {
            let mut manifests = parse("-", &body.text)?;
            keep_digests(&api, &mut manifests);
            PreparedView { manifests, secret: None, source: None, notices: vec![] }
        };
        Ok(no_store(api.json(prepared)))
    });
    work.await?
}

fn keep_digests(api: &Api, manifests: &mut [Manifest]) {
    for Manifest { metadata, kind, .. } in manifests {
        if let ManifestKind::Grain(spec) = kind
            && let Some(app) = spec.app_mut()
            && let Some(before) =
                present_grain(api, &metadata.name).as_ref().and_then(Manifest::app)
        {
            app.keep_digests(before);
        }
    }
}

fn present_grain(api: &Api, name: &Name) -> Option<Manifest> {
    api.read(|cluster| cluster.grain_named(name).map(view::grain_manifest))
}

fn from_compose(
    api: &Api,
    PrepareBody { text, name, files }: PrepareBody,
) -> ApiResult<PreparedView> {
    let mut sent = ProjectSource {
        directory: name.map(|it| it.to_string()).unwrap_or_default(),
        compose_files: vec![MAIN_FILE.to_owned()],
        ..ProjectSource::default()
    };
    for (path, text) in files.into_iter().chain([(MAIN_FILE.to_owned(), text)]) {
        source::write(&mut sent, &path, text);
    }
    let read = |before| source::translate(&sent, before).map_err(|it| refusal(it, Some(MAIN_FILE)));
    let mut project = read(None)?;
    let present = present_grain(api, &project.name);
    if present.as_ref().is_some_and(|it| it.app().is_none()) {
        let detail = format!("grain {} exists, and is no application", project.name);
        return Err(bad_manifest(vec![
            FieldError::new("", detail).with_hint("choose another name"),
        ]));
    }
    let history =
        present.map(|_| History::read_blocking(api, project.name.as_str())).transpose()?;
    if let Some(history) = &history {
        project = read(Some(&history.app))?;
    }
    let merge = |source: &ProjectSource| match &history {
        Some(history) => merge_files(history, source, MergeMode::Merge),
        None => merge_without_history(source, None, MergeMode::Merge).map_err(conflict),
    };
    prepare_project(api, project, history.as_ref().map(|it| &it.manifest), Some(MAIN_FILE), merge)
}

/// Returns what applies a translated project. `main` is the argument of [`refusal`].
pub(super) fn prepare_project(
    api: &Api,
    mut project: Project,
    present: Option<&Manifest>,
    main: Option<&str>,
    merge: impl FnOnce(&ProjectSource) -> ApiResult<MergedView>,
) -> ApiResult<PreparedView> {
    let before = present.and_then(Manifest::app);
    project.without_copies("apply the project with `scrapctl`, which copies files of any size");
    if !project.missing.is_empty() {
        return Err(refusal(project.missing, main));
    }
    let mut notices = Vec::new();
    let network = default_network(api, &project, present, &mut notices)?;
    let definition = project.definition(present, network.as_deref());
    project.source.applied = Some(AppliedProject { definition, ..AppliedProject::default() });
    let merged = merge(&project.source)?;
    project.source.applied = Some(merged.applied);
    notices.extend(merged.notices);
    let mut manifests = parse("x-scrap", &merged.manifest.to_string()).map_err(|errors| {
        let without_place = |it| FieldError { line: None, column: None, ..it };
        bad_manifest(errors.field_errors().into_iter().map(without_place).collect())
    })?;
    let describe = |it: &Remark| match &it.hint {
        Some(hint) => format!("{}; {hint}", it.message),
        None => it.message.clone(),
    };
    manifests.iter().for_each(|manifest| project.note_sizes(present, manifest));
    let notices = project.notices.iter().map(describe).chain(notices).collect();
    // The stored secret can have the files of bound folders, which its name does not depend on.
    let name = manifests.first().and_then(Manifest::app).and_then(|app| app.secret.clone());
    let name = name.filter(|name| before.is_none_or(|it| it.secret.as_ref() != Some(name)));
    let value = serde_json::to_string(&project.private).unwrap_or_default();
    keep_digests(api, &mut manifests);
    let secret = name.map(|name| PreparedSecret { name, value });
    Ok(PreparedView { manifests, secret, source: Some(project.source), notices })
}

/// Returns the only network of the cluster, if the project needs one.
fn default_network(
    api: &Api,
    project: &Project,
    present: Option<&Manifest>,
    notices: &mut Vec<String>,
) -> ApiResult<Option<String>> {
    if !project.wants_network(present) {
        return Ok(None);
    }
    let mut names: Vec<_> = api.read(|it| it.networks.keys().map(Name::to_string).collect());
    names.retain(|name| Some(name.as_str()) != project.second_network());
    if names.len() > 1 {
        let detail =
            format!("the cluster has the networks {}", list(names.iter().map(String::as_str)));
        let hint = "add `x-scrap: {network: {name: NAME}}` to the compose file";
        return Err(bad_manifest(vec![FieldError::new("", detail).with_hint(hint)]));
    }
    if names.is_empty() {
        let text = "the cluster has no network, so only `scrapctl forward GRAIN PORT` reaches the application";
        notices.push(text.to_owned());
    }
    Ok(names.pop())
}

/// Converts the errors of a project. Those in the file `main` have an empty pointer.
pub(super) fn refusal(remarks: Vec<Remark>, main: Option<&str>) -> ApiError {
    let fault = |Remark { file, line, message, hint }| {
        let pointer = match file.trim_start_matches("./") {
            file if main == Some(file) => String::new(),
            other => format!("/files/{}", other.replace('~', "~0").replace('/', "~1")),
        };
        FieldError { line, hint, ..FieldError::new(pointer, message) }
    };
    bad_manifest(remarks.into_iter().map(fault).collect())
}
