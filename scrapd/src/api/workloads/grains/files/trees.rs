//! `/v1/grains/{name}/tree`: mirrors a directory into a grain, or removes one.

use axum::extract::Request;
use scrap_host::runtime::file_copy::FileCopy;
use scrap_schema::api::MissingFiles;
use scrap_schema::problem::Code;

use super::{change, path_in_grain, read};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::{Api, find_grain};
use crate::api::server::owner_proxy::RoutedResult;
use crate::api::server::stream_guard::StreamGuard;

fn path_of(request: &Request) -> ApiResult<String> {
    path_in_grain(QueryParams::of(request.uri(), &["path"])?.text("path").unwrap_or_default())
}

/// Lists a file or a directory of a grain with all below it, so that a client can send only what differs.
#[utoipa::path(get, path = "/v1/grains/{name}/tree", operation_id = "index_tree", tag = "grains",
    params(("path" = String, Query, description = "The file or directory")),
    responses((status = 200, description = "For each entry `TYPE_AND_MODE SIZE UID:GID MTIME` and its relative path, both ended by a zero byte. Empty if the path does not exist", body = String, content_type = "application/octet-stream")))]
pub(crate) async fn index(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    read(&api, &name, FileCopy::Index(path_of(&request)?), closing, request).await
}

/// Writes and removes files that no program of the grain uses, and waits until the changes are durable.
#[utoipa::path(post, path = "/v1/grains/{name}/tree", operation_id = "mirror_tree", tag = "grains",
    params(("path" = String, Query, description = "The existing directory at which the paths of the archive begin"),
        ("checkIndex" = Option<u64>, Query, description = "Refuse with `changed` (412) if the grain was changed after this log index")),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "A tar archive, sorted by path. An entry with the pax keyword `SCRAP.remove` is removed"),
    responses((status = 200, description = "Only `warning` is set, if attributes are lost", body = MissingFiles)))]
pub(crate) async fn mirror(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["path", "checkIndex"])?;
    let (path, index) =
        (path_in_grain(query.text("path").unwrap_or_default())?, query.number("checkIndex")?);
    api.catch_up().await;
    let modified = api.read(|cluster| find_grain(cluster, &name).map(|it| it.modified))?;
    if index.is_some_and(|index: u64| index < modified) {
        let detail = format!("grain `{name}` has changed during the copy");
        return Err(ApiError::new(Code::Changed, detail).hint("repeat the command").into());
    }
    change(api, &name, FileCopy::Mirror(path), closing, request).await
}

/// Removes a file of a grain, or a directory with all below it.
#[utoipa::path(delete, path = "/v1/grains/{name}/tree", operation_id = "remove_tree", tag = "grains",
    params(("path" = String, Query, description = "The file or directory. A symbolic link is removed itself")),
    responses((status = 204, description = "It was removed")))]
pub(crate) async fn remove(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    change(api, &name, FileCopy::Remove(path_of(&request)?), closing, request).await
}
