//! `/v1/backups/{id}/files` and `/v1/backups/{id}/download`: the files in a backup, read on a node that can reach its
//! target.

use axum::extract::Request;
use scrap_decide::state::cluster::Node;
use scrap_decide::state::rules::node_of_target;
use scrap_schema::api::FolderView;
use scrap_schema::backup::BackupError;
use scrap_schema::id::NodeId;
use scrap_schema::node::NodeRole;
use scrap_schema::problem::Code;
use scrap_schema::snapshot::Guid;

use crate::api::access::authorization;
use crate::api::data::backups;
use crate::api::data::snapshots::files::{FILES_MAX, folder_view, path_error, queued_response};
use crate::api::request::error::ApiError;
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_node};
use crate::api::server::stream_guard::StreamGuard;
use crate::api::workloads::grains::files::{Downloaded, accepts_packed_file};
use crate::backup::files::{self, BackupPath, FilesError, Form};

/// A request that this node handles.
struct Wanted {
    id: Guid,
    grain: String,
    path: BackupPath,
}

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        Self::new(Code::OperationFailed, error.what).optional_hint(error.hint)
    }
}

impl Wanted {
    fn failure(&self, error: FilesError) -> ApiError {
        let Self { id, grain, path } = self;
        match error {
            FilesError::Target(error) => error.into(),
            FilesError::Path(error) => {
                let list = format!("scrapctl backup ls {grain} / --id {id}");
                path_error(&error, &path.path, &format!("backup {id}"), &list)
            }
        }
    }
}

/// Returns the node that reads the files of a target without a node of its own: one that has storage and the CA key.
fn reader(api: &Api) -> Option<NodeId> {
    let (certificates, me) = (&api.daemon.certificates, api.daemon.me);
    let mut signers =
        certificates.must_sign(me).then_some(me).into_iter().chain(certificates.signers());
    let is_able = |node: &Node| node.role != NodeRole::Witness && node.liveness.is_online();
    signers.find(|id| api.read(|cluster| cluster.nodes.get(id).is_some_and(is_able)))
}

/// Finds the backup, and forwards the request if another node has to read it.
async fn locate(
    api: &Api,
    id: &str,
    query: &QueryParams,
    request: Request,
) -> RoutedResult<Wanted> {
    let path = query.path().to_owned();
    let (wanted, node) = api.read(|cluster| {
        let entry = backups::find(cluster, id)?;
        let (target, definition) =
            (cluster.targets.get(entry.target), &entry.series.record.definition);
        if let Some(disk) = entry
            .backup
            .disk
            .as_ref()
            .filter(|disk| target.and_then(|it| it.disk_name()) != Some(disk))
        {
            let detail = format!("backup {id} is on disk {disk}, which is not plugged in");
            return Err(ApiError::new(Code::WrongState, detail)
                .hint("plug it in; `scrapctl target ls` shows when it is found"));
        }
        let (location, is_container) =
            (entry.backup.location.clone(), definition.spec.is_isolated());
        let path = BackupPath { target: entry.target.clone(), location, is_container, path };
        let wanted = Wanted { id: entry.backup.id, grain: definition.name.to_string(), path };
        Ok((wanted, target.and_then(|target| node_of_target(cluster, target))))
    })?;
    let node = node.or_else(|| reader(api)).ok_or_else(|| {
        ApiError::new(Code::WrongState, "no node that votes and has storage is online")
            .hint("restore the whole backup as a new grain with `--as NEW`")
    })?;
    let request = route_to_node(api, node, request).await?;
    let who = authorization::count_audited_action(api, &request)?;
    api.audit(&who, &format!("read files in backup {id} of grain {}", wanted.grain));
    Ok(wanted)
}

/// Lists a directory in a backup.
#[utoipa::path(get, path = "/v1/backups/{id}/files", operation_id = "list_backup_files", tag = "backups",
    params(("path" = Option<String>, Query, description = "The directory; by default the root of the grain")),
    responses((status = 200, description = "Files by name", body = FolderView)))]
pub(crate) async fn files(api: Api, Named(id): Named, request: Request) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["path"])?;
    let wanted = locate(&api, &id, &query, request).await?;
    let listed = files::list(api.daemon.local_node(), wanted.path.clone(), FILES_MAX).await;
    let listed = listed.map_err(|error| wanted.failure(error))?;
    Ok(api.json(folder_view(wanted.id, listed)))
}

/// Returns a file in a backup, or a directory as a tar archive. The response begins when the node has read all of it.
#[utoipa::path(get, path = "/v1/backups/{id}/download", operation_id = "download_from_backup", tag = "backups",
    params(
        ("path" = Option<String>, Query, description = "The file or directory; by default the root of the grain"),
        ("archive" = Option<bool>, Query, description = "Return a file as a tar archive, too, with all its attributes"),
        ("link" = Option<bool>, Query, description = "The path is a symbolic link. Return it as a tar archive, instead of its target"),
    ),
    responses((status = 200, description = "The content of a file with its permission bits, as in `application/octet-stream; mode=600`, or `application/x-tar`", body = String, content_type = "application/octet-stream")))]
pub(crate) async fn download(
    api: Api,
    Named(id): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["path", "archive", "link"])?;
    let (as_archive, packed) = (query.flag("archive")?, accepts_packed_file(&request));
    let form = match query.flag("link")? {
        true => Form::Link,
        false if as_archive || packed => Form::Archive,
        false => Form::Plain,
    };
    let wanted = locate(&api, &id, &query, request).await?;
    let download = files::download(api.daemon.local_node(), wanted.path.clone(), form).await;
    let download = download.map_err(|error| wanted.failure(error))?;
    let kind = match download.mode.filter(|_| !as_archive) {
        Some(_) if packed => Downloaded::PackedFile,
        Some(mode) => Downloaded::File(Some(mode)),
        None => Downloaded::Folder,
    };
    Ok(queued_response(kind, download.pieces, closing))
}
