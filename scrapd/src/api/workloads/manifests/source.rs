//! `/v1/grains/{name}/source`: shows, stores and edits the compose project of an application, as it was written.
//!
//! **Never:** return a value that [`scrap_compose::source`] hides.

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use scrap_compose::change::describes;
use scrap_compose::{Project, Remark, source};
use scrap_schema::api::{PreparedView, ProjectSource, SourceEdit, SourceView};
use scrap_schema::problem::Code;
use scrap_schema::spec::Ingress;

use super::history::{History, Stored};
use super::prepare::{prepare_project, refusal};
use super::project::merge_edit;
use crate::api::access::tokens::no_store;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::Api;
use crate::api::settings::secrets::{self, differing};

/// Returns the compose project of an application. Variables and files that can contain secrets are hidden.
#[utoipa::path(get, path = "/v1/grains/{name}/source", operation_id = "get_source", tag = "apply",
    responses((status = 200, description = "The project", body = SourceView)))]
pub(crate) async fn get(api: Api, Named(name): Named, head: Head) -> ApiResult {
    head.query(&[])?;
    let history = History::read(&api, name).await?;
    let shown = history.shown()?;
    Ok(no_store(api.json(SourceView {
        revision: shown.revision,
        by: shown.by.clone(),
        at: shown.at,
        edited: shown.is_edit(),
        current: describes(&shown.definition, &history.app) && has_host_names(&history, shown),
        can_undo: history.previous().is_some(),
        images: history.other_images(shown),
        files: source::files(&shown.source),
        variables: source::variables(&shown.source),
    })))
}

/// Returns whether the grain has the host names of a project, and no others.
fn has_host_names(history: &History, stored: &Stored) -> bool {
    let rules = stored.definition.pointer("/spec/ingress").cloned().unwrap_or_default();
    let written: Vec<Ingress> = serde_json::from_value(rules).unwrap_or_default();
    let present = &history.grain.program().ingress;
    let mut named = written.iter().chain(present).filter(|it| it.host.is_some());
    named.all(|it| written.contains(it) && present.contains(it))
}

/// Stores the compose project that was applied to an application. This does not change the application.
#[utoipa::path(put, path = "/v1/grains/{name}/source", operation_id = "put_source", tag = "apply",
    request_body = ProjectSource,
    responses((status = 204, description = "It is stored")))]
pub(crate) async fn put(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let source: ProjectSource = request.json()?;
    let history = History::read(&api, name).await?;
    history.add(&api, &request, source, false).await?;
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
    let (history, mut prepared) = tokio::task::spawn_blocking(move || {
        let (project, present) = (edited_project(&history, &edit)?, Some(&history.manifest));
        let merge = |source: &ProjectSource| {
            merge_edit(&history, source.applied.clone().unwrap_or_default().definition)
        };
        let prepared = prepare_project(&for_work, project, present, None, merge)?;
        Ok::<_, ApiError>((history, prepared))
    })
    .await??;
    let (secret, source) = (prepared.secret.take(), prepared.source.take());
    if let Some(source) = source.filter(|_| !is_dry) {
        history.add(&api, &request, source, true).await?;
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
    let earlier = source::translate(&shown.source, Some(&history.app)).ok();
    if project.name != *name && earlier.as_ref().is_none_or(|it| it.name != project.name) {
        let file = edited.compose_files.first().cloned().unwrap_or_default();
        let message = format!("the files name the project {}, not {name}", project.name);
        let hint =
            format!("write `name: {name}`, or first run `scrapctl rename {name} {}`", project.name);
        return Err(refusal(vec![Remark::about(file, message, &hint)], None));
    }
    if let Some(earlier) = earlier.filter(|_| edit.undo) {
        project.notices.extend(describe_undo(&earlier, &project));
    }
    for path in edited.files.into_keys().filter(|it| !project.source.files.contains_key(it)) {
        let message = format!("`{path}` is not kept, because the project does not read it");
        let hint = "name it in a compose file; a bound directory needs `:ro`";
        project.notices.push(Remark::about(path, message, hint));
    }
    Ok(project)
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
