//! `/v1/targets`: storage for backups outside of the cluster.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use scrap_schema::api::TargetView;
use scrap_schema::command::BackupCommand;
use scrap_schema::id::Name;
use scrap_schema::manifest::ManifestKind;

use crate::api::error::{ApiError, ApiResult};
use crate::api::input::{ApiRequest, Head, Named};
use crate::api::manifests::{TargetManifest, fixed_name, reject_ignored_metadata, wrong_kind};
use crate::api::state::{Api, json_response, json_response_with_etag};
use crate::api::view;

/// Lists all backup targets by name.
#[utoipa::path(get, path = "/v1/targets", operation_id = "list_targets", tag = "backups",
    responses((status = 200, description = "Targets by name", body = [TargetView])))]
pub(crate) async fn list(State(api): State<Api>, head: Head) -> ApiResult {
    head.query(&["stale"])?.flag("stale")?;
    Ok(api.with_view_input(|input| {
        let targets = input.cluster.targets.iter();
        let views: Vec<TargetView> =
            targets.map(|(name, state)| view::target(input, name, state)).collect();
        json_response(input.cluster.index, views)
    }))
}

/// Returns a backup target.
#[utoipa::path(get, path = "/v1/targets/{name}", operation_id = "get_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 200, description = "The target; its ETag is its modify index", body = TargetView)))]
pub(crate) async fn get(State(api): State<Api>, Named(name): Named, head: Head) -> ApiResult {
    head.query(&["stale"])?.flag("stale")?;
    show(&api, &name.parse()?)
}

fn show(api: &Api, name: &Name) -> ApiResult {
    api.with_view_input(|input| {
        let state =
            input.cluster.targets.get(name).ok_or_else(|| ApiError::not_found("target", name))?;
        Ok(json_response_with_etag(
            input.cluster.index,
            state.modified,
            view::target(input, name, state),
        ))
    })
}

/// Creates or changes a backup target.
#[utoipa::path(put, path = "/v1/targets/{name}", operation_id = "put_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    request_body(content((TargetManifest = "application/json"), (TargetManifest = "application/yaml"))),
    responses((status = 200, description = "The target after the change", body = TargetView)))]
pub(crate) async fn put(
    State(api): State<Api>,
    Named(name): Named,
    request: ApiRequest,
) -> ApiResult {
    let query = request.query(&["force"])?;
    let (manifest, version) = request.returned_manifest()?;
    let ManifestKind::Target(spec) = &manifest.kind else {
        return Err(wrong_kind(&manifest.kind, "BackupTarget"));
    };
    reject_ignored_metadata(&manifest)?;
    let name = fixed_name("target", &name, &manifest)?;
    let exists = api.read(|cluster| cluster.targets.contains_key(&name));
    let if_index = request.index_to_put(&query, version, exists)?;
    let command = BackupCommand::PutTarget { name: name.clone(), if_index, spec: spec.clone() };
    api.propose(&request, command.into()).await?;
    show(&api, &name)
}

/// Removes a backup target that no policy uses. The backups on it stay.
#[utoipa::path(delete, path = "/v1/targets/{name}", operation_id = "delete_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 204, description = "It was removed")))]
pub(crate) async fn delete(
    State(api): State<Api>,
    Named(name): Named,
    request: ApiRequest,
) -> ApiResult {
    let query = request.query(&["force"])?;
    request.expect_no_body()?;
    let name: Name = name.parse()?;
    show(&api, &name)?;
    let if_index = request.if_match(&query)?.index();
    api.propose(&request, BackupCommand::DeleteTarget { name, if_index }.into()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Requests that all locks of a restic repository are removed. The caller confirms that their programs have ended.
#[utoipa::path(post, path = "/v1/targets/{name}/unlock", operation_id = "unlock_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 200, description = "The target, which is busy until the locks are removed", body = TargetView)))]
pub(crate) async fn unlock(
    State(api): State<Api>,
    Named(name): Named,
    request: ApiRequest,
) -> ApiResult {
    act(&api, &name, &request, |target| BackupCommand::Unlock { target }).await
}

/// Requests that all data on a target, or on its disk that is plugged in, are compared with their checksums.
#[utoipa::path(post, path = "/v1/targets/{name}/verify", operation_id = "verify_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 200, description = "The target, which is busy until `verifications` has the result", body = TargetView)))]
pub(crate) async fn verify(
    State(api): State<Api>,
    Named(name): Named,
    request: ApiRequest,
) -> ApiResult {
    act(&api, &name, &request, |target| BackupCommand::Verify { target }).await
}

/// Creates the repository of a target again, for example on a new disk. An existing repository stays as it is.
#[utoipa::path(post, path = "/v1/targets/{name}/init", operation_id = "init_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 200, description = "The target, which is busy until it has new backups", body = TargetView)))]
pub(crate) async fn init(
    State(api): State<Api>,
    Named(name): Named,
    request: ApiRequest,
) -> ApiResult {
    act(&api, &name, &request, |target| BackupCommand::Initialize { target }).await
}

/// Commits the command of a request without a body, and returns its target.
async fn act(
    api: &Api,
    name: &str,
    request: &ApiRequest,
    command: impl FnOnce(Name) -> BackupCommand,
) -> ApiResult {
    request.query(&[])?;
    request.expect_no_body()?;
    let name: Name = name.parse()?;
    api.propose(request, command(name.clone()).into()).await?;
    show(api, &name)
}
