//! The files of an orphan, read on its node: `/v1/orphans/{id}/files`, `download` and `changes`. `copy` puts those that
//! the grain lacks into the grain.

use axum::body::Body;
use axum::extract::{FromRequest as _, Request};
use axum::http::request::Parts;
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use scrap_decide::state::cluster::{Cluster, Orphan, OrphanKey};
use scrap_host::storage::file_tree::{FileTree, Selection};
use scrap_schema::api::{FolderView, MissingFiles, OrphanCopyBody};
use scrap_schema::operation::Work;
use scrap_schema::problem::Code;
use scrap_schema::snapshot::Guid;

use super::{find, locate};
use crate::api::access::authorization;
use crate::api::data::snapshots::files::{
    FILES_MAX, folder_view, path_error, queued_response, short,
};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::RoutedResult;
use crate::api::server::stream_guard::StreamGuard;
use crate::api::workloads::grains::files::{self, Downloaded};
use crate::grains::orphans::{self, OrphanError};
use crate::grains::snapshots::{self, Download, ReadError};
use crate::logging::chain;

/// Separates the patterns of `exclude` in a query. No name contains it.
const SEPARATOR: &str = "/";

/// A request for a path that this node handles.
struct Wanted {
    api: Api,
    orphan: Orphan,
    id: String,
    path: String,
    /// The snapshot whose files are read in addition to those of the orphan.
    base: Option<Guid>,
}

impl Wanted {
    /// Finds the orphan, and forwards the request if another node has it.
    async fn locate(
        api: Api,
        id: String,
        query: &QueryParams,
        request: Request,
    ) -> RoutedResult<Self> {
        let path = query.path().to_owned();
        let who = authorization::count_audited_action(&api, &request)?;
        let orphan = locate(&api, &id, request).await?;
        api.audit(&who, &format!("read files in orphan {id}"));
        Ok(Self { api, orphan, id, path, base: None })
    }

    /// Runs work with the files and the path.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&FileTree, &str) -> std::io::Result<T> + Send + 'static,
    ) -> ApiResult<T> {
        let Self { api, orphan, id, path, base } = self;
        let (states, wanted) = ((orphan.head.guid, *base), path.clone());
        let work = move |tree: &FileTree, _: Option<&FileTree>| work(tree, &wanted);
        let read = orphans::with_files(api.daemon.local_node(), orphan.key, states, work);
        read.await.map_err(|error| match error {
            ReadError::Gone => OrphanError::NotHere.into(),
            ReadError::Storage(source) => ApiError::unavailable(chain(&source)),
            ReadError::File(source) => path_error(
                &source,
                path,
                &format!("orphan {id}"),
                &format!("scrapctl files {id}:/"),
            ),
        })
    }

    /// Returns a response with what `work` writes.
    fn stream(
        self,
        kind: Downloaded,
        closing: StreamGuard,
        work: impl FnOnce(&FileTree, Option<&FileTree>, &mut Download) -> std::io::Result<()>
        + Send
        + 'static,
    ) -> Response {
        let Self { api, orphan, base, .. } = self;
        let (local, key, states) = (api.daemon.local_node(), orphan.key, (orphan.head.guid, base));
        let is_needed = move || api.read(|cluster| is_being_changed(cluster, key));
        let queue = snapshots::stream(is_needed, move |mut out| {
            let work = move |tree: &FileTree, base: Option<&FileTree>| work(tree, base, &mut out);
            orphans::with_files(local, key, states, work)
        });
        queued_response(kind, queue, closing)
    }
}

/// Returns whether an orphan is gone, or is being discarded or promoted.
fn is_being_changed(cluster: &Cluster, key: OrphanKey) -> bool {
    let operation = cluster.grains.get(&key.grain).and_then(|grain| grain.operation);
    let work = operation.and_then(|id| cluster.operations.get(&id)).map(|it| &it.work);
    matches!(work, Some(Work::Promote { .. }))
        || cluster.orphans.get(&key).is_none_or(|orphan| orphan.discard.is_some())
}

/// Lists a directory in an orphan.
#[utoipa::path(get, path = "/v1/orphans/{id}/files", operation_id = "list_orphan_files", tag = "orphans",
    params(("path" = Option<String>, Query, description = "The directory; by default the root of the grain")),
    responses((status = 200, description = "Files by name", body = FolderView)))]
pub(crate) async fn files(api: Api, Named(id): Named, request: Request) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["path"])?;
    let wanted = Wanted::locate(api, id, &query, request).await?;
    let listed = wanted.read(|tree, path| tree.find(path)?.list(FILES_MAX)).await?;
    Ok(wanted.api.json(folder_view(wanted.orphan.head.guid, listed)))
}

/// Returns a file of an orphan, or a directory as a tar archive.
#[utoipa::path(get, path = "/v1/orphans/{id}/download", operation_id = "download_from_orphan", tag = "orphans",
    params(("path" = Option<String>, Query, description = "The file or directory; by default the root of the grain")),
    responses((status = 200, description = "The same as for a snapshot", body = String, content_type = "application/octet-stream")))]
pub(crate) async fn download(
    api: Api,
    Named(id): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["path"])?;
    let packed = files::accepts_packed_file(&request);
    let wanted = Wanted::locate(api, id, &query, request).await?;
    let kind = wanted.read(move |tree, path| Ok(Downloaded::of(&tree.find(path)?, packed))).await?;
    let path = wanted.path.clone();
    Ok(wanted.stream(kind, closing, move |tree, _, out| tree.find(&path)?.write(packed, out)))
}

/// Returns a tar archive with the files that are new or changed since the last common snapshot with the grain, and with
/// the directories above them. Files that were only renamed are left out.
#[utoipa::path(get, path = "/v1/orphans/{id}/changes", operation_id = "download_orphan_changes", tag = "orphans",
    params(
        ("path" = Option<String>, Query, description = "The file or directory; by default the root of the grain"),
        ("exclude" = Option<String>, Query, description = "Names to leave out, separated by `/`. `*` stands for any characters"),
        ("all" = Option<bool>, Query, description = "Include the files of the common snapshot"),
        ("empty" = Option<bool>, Query, description = "Leave out the content of files"),
    ),
    responses((status = 200, description = "The archive. Its paths begin at the root of the grain", body = String, content_type = "application/x-tar")))]
pub(crate) async fn changes(
    api: Api,
    Named(id): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["path", "exclude", "all", "empty"])?;
    let (all, names_only) = (query.flag("all")?, query.flag("empty")?);
    let mut wanted = Wanted::locate(api, id, &query, request).await?;
    wanted.base = wanted.orphan.base.filter(|_| !all);
    wanted.read(|tree, path| tree.identify(path)).await?;
    let exclude = query.text("exclude").into_iter().flat_map(|names| names.split(SEPARATOR));
    let exclude = exclude.map(str::to_owned).collect();
    let selection = Selection { path: wanted.path.clone(), exclude, names_only };
    Ok(wanted.stream(Downloaded::Folder, closing, move |tree, base, out| {
        tree.pack_changes(base, &selection, out)
    }))
}

/// Copies the files that only an orphan has into its grain, with their owners. Changes no existing file.
#[utoipa::path(post, path = "/v1/orphans/{id}/copy", operation_id = "copy_from_orphan", tag = "orphans",
    request_body(content = OrphanCopyBody, description = "May be left out"),
    responses((status = 200, description = "The files that were copied, or would be (`dryRun`)", body = MissingFiles)))]
pub(crate) async fn copy(
    api: Api,
    Named(id): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    QueryParams::of(request.uri(), &[])?;
    let (client, body) = request.into_parts();
    let request = ApiRequest::from_request(Request::from_parts(client.clone(), body), &api).await?;
    let OrphanCopyBody { path, exclude, all, dry_run } = request.json_or_default()?;
    if let Some(name) = exclude.iter().find(|name| name.contains(SEPARATOR)) {
        let detail = format!("`{}` is not a name, because it contains `/`", short(name));
        return Err(ApiError::invalid("/exclude", &detail)
            .hint("write only the name of a file or folder, such as `dovecot*`")
            .into());
    }
    let grain = find(&api, &id)?.key.grain;
    if !api.read(|cluster| cluster.grains.contains_key(&grain)) {
        return Err(ApiError::new(Code::NotFound, "the grain of this orphan was deleted")
            .hint(format!("copy its files to this machine: `scrapctl pull {id}:/ DIR`"))
            .into());
    }
    let (all, dry_run) = (all.to_string(), dry_run.to_string());
    let (path, exclude) = (path.unwrap_or_default(), exclude.join(SEPARATOR));
    let query = [("path", &*path), ("exclude", &exclude), ("all", &all), ("empty", &dry_run)];
    let read = for_client(&client, Method::GET, &format!("orphans/{id}/changes"), &query)?;
    // Not `?`, because the copy also continues with the archive of another node.
    let archive = changes(api.clone(), Named(id), closing.clone(), read).await.into_response();
    if !archive.status().is_success() {
        return Ok(archive);
    }
    let query = [("path", "/"), ("unpack", "true"), ("missing", "true"), ("dryRun", &dry_run)];
    let write = for_client(&client, Method::POST, &format!("grains/{grain}/upload"), &query)?;
    let write = write.map(|_| archive.into_body());
    files::upload(api, Named(grain.to_string()), closing, write).await
}

/// Returns another request of the same client, so that the node that handles it checks the rights of this client.
fn for_client(
    client: &Parts,
    method: Method,
    path: &str,
    query: &[(&str, &str)],
) -> ApiResult<Request> {
    let url = reqwest::Url::parse_with_params("https://node", query);
    let query = url.map_err(|error| ApiError::internal(error.to_string()))?;
    let uri = format!("/v1/{path}?{}", query.query().unwrap_or_default()).parse();
    let mut parts = client.clone();
    parts.uri =
        uri.map_err(|_| ApiError::new(Code::BadRequest, "the path or `exclude` is too long"))?;
    parts.method = method;
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.remove(header::CONTENT_TYPE);
    Ok(Request::from_parts(parts, Body::empty()))
}
