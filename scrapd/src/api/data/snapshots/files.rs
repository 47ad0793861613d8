//! `/v1/grains/{name}/files` and `/v1/grains/{name}/download`: the files in a snapshot, read on the owner node. The
//! grain does not have to run. Without a snapshot, `grains::files` handles a download.

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::Response;
use futures_util::stream::unfold;
use scrap_decide::replication::snapshot_choice::choose;
use scrap_host::storage::file_tree::FolderEntry;
use scrap_schema::api::{FileView, FolderView};
use scrap_schema::id::GrainId;
use scrap_schema::problem::Code;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::text::shell_word;
use tokio::sync::mpsc;

use super::not_chosen;
use crate::api::access::authorization;
use crate::api::request::error::ApiError;
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::{Api, find_grain};
use crate::api::server::owner_proxy::{RoutedResult, route_to_owner};
use crate::api::server::stream_guard::StreamGuard;
use crate::api::workloads::grains::files;
use crate::api::workloads::grains::files::Downloaded;
use crate::grains::orphans::printable_path;
use crate::grains::snapshots::{self, ReadError};
use crate::logging::chain;

/// Maximum number of files in a list.
pub(crate) const FILES_MAX: usize = 10_000;

/// A request for a file that this node handles.
struct Wanted {
    grain: GrainId,
    name: String,
    guid: Guid,
    /// The snapshot as messages name it.
    snapshot: String,
    path: String,
}

/// Lists a directory in a snapshot of a grain.
#[utoipa::path(get, path = "/v1/grains/{name}/files", tag = "grains",
    params(
        ("snapshot" = String, Query, description = "The snapshot, as for a restore"),
        ("path" = Option<String>, Query, description = "The directory; by default the root of the grain"),
    ),
    responses((status = 200, description = "Files by name", body = FolderView)))]
pub(crate) async fn files(api: Api, Named(name): Named, request: Request) -> RoutedResult {
    let wanted = locate(&api, &name, request).await?;
    let Wanted { grain, guid, path, .. } = &wanted;
    let (local, folder) = (api.daemon.local_node(), path.clone());
    let list = snapshots::with_files(local, *grain, *guid, move |tree| {
        let found = tree.find(&folder)?;
        Ok(if found.is_folder() { Some(found.list(FILES_MAX)?) } else { None })
    });
    let Some(listed) = list.await.map_err(|error| read_error(error, &wanted))? else {
        let (name, path) = (&wanted.name, short(path));
        let detail = format!("`{path}` is not a folder");
        let file = shell_word(format_args!("{name}@{guid}:{}", wanted.path));
        let hint = format!("to copy the file: `scrapctl pull {file} FILE`");
        return Err(ApiError::invalid("/query/path", &detail).hint(hint).into());
    };
    Ok(api.json(folder_view(*guid, listed)))
}

/// Returns a file of a grain or of one of its snapshots, or a directory as a tar archive.
#[utoipa::path(get, path = "/v1/grains/{name}/download", tag = "grains",
    params(
        ("snapshot" = Option<String>, Query, description = "The snapshot, as for a restore; by default the current files of the running grain"),
        ("path" = Option<String>, Query, description = "The file or directory; by default the root of the grain"),
    ),
    responses((status = 200, description = "The content of a file with its permission bits, as in `application/octet-stream; mode=600`, or a directory as `application/x-tar`. A client that accepts `application/vnd.scrap.file+tar` gets a file in an archive, with all attributes", body = String, content_type = "application/octet-stream")))]
pub(crate) async fn download(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["snapshot", "path"])?;
    if query.text("snapshot").is_none() {
        return files::download(&api, &name, closing, request).await;
    }
    let packed = files::accepts_packed_file(&request);
    let wanted = locate(&api, &name, request).await?;
    let (local, path) = (api.daemon.local_node(), wanted.path.clone());
    let kind = snapshots::with_files(local.clone(), wanted.grain, wanted.guid, move |tree| {
        Ok(Downloaded::of(&tree.find(&path)?, packed))
    });
    let kind = kind.await.map_err(|error| read_error(error, &wanted))?;
    let queue = snapshots::download(local, (wanted.grain, wanted.guid), wanted.path, packed);
    Ok(queued_response(kind, queue, closing))
}

/// Returns a response with the pieces of a queue.
pub(crate) fn queued_response(
    kind: Downloaded,
    queue: mpsc::Receiver<std::io::Result<Bytes>>,
    closing: StreamGuard,
) -> Response {
    let pieces = unfold((queue, closing), |(mut queue, closing)| async move {
        let piece = next_piece(&mut queue, &closing).await?;
        Some((piece, (queue, closing)))
    });
    files::download_response(kind, Body::from_stream(pieces))
}

/// Returns the next piece of a download; `None` at its end. After an error the connection breaks, so that no client
/// mistakes a part for the whole.
async fn next_piece(
    queue: &mut mpsc::Receiver<std::io::Result<Bytes>>,
    closing: &StreamGuard,
) -> Option<std::io::Result<Bytes>> {
    let piece = tokio::select! {
        piece = queue.recv() => piece,
        () = closing.cancelled() => Some(Err(std::io::Error::other(closing.end_reason()))),
    };
    match piece {
        Some(Ok(piece)) if piece.is_empty() => None,
        Some(Ok(piece)) => Some(Ok(piece)),
        Some(Err(error)) => {
            tracing::warn!(error = chain(&error), "a download has failed");
            Some(Err(error))
        }
        None => Some(Err(std::io::Error::other("the download has ended early"))),
    }
}

/// Finds the snapshot if this node owns the grain, and forwards the request otherwise.
async fn locate(api: &Api, name: &str, request: Request) -> RoutedResult<Wanted> {
    let query = QueryParams::of(request.uri(), &["snapshot", "path"])?;
    let Some(text) = query.text("snapshot").map(str::to_owned) else {
        let detail = "the query parameter `snapshot` is missing";
        return Err(ApiError::invalid("/query/snapshot", detail)
            .hint(format!("`scrapctl snapshots {}` lists the snapshots", shell_word(short(name))))
            .into());
    };
    let path = query.path().to_owned();
    let (grain, name, request) = route_to_owner(api, name, request).await?;
    let who = authorization::count_audited_action(api, &request)?;
    let mut known = api.daemon.agent.with(|state| {
        state.facts.data.get(&grain).map(|data| data.snapshots.clone()).unwrap_or_default()
    });
    let (guid, snapshot) = api.read(|cluster| {
        let grain = find_grain(cluster, &name)?;
        known.retain(|snapshot| !grain.removed_snapshots.contains(&snapshot.guid));
        let chosen = choose(&known, &text).map(|chosen| (chosen.guid, describe(chosen)));
        chosen.map_err(|why| not_chosen(grain, &text, why))
    })?;
    let what = format!("read files in snapshot {guid} of grain {name}");
    api.audit(&who, &what);
    Ok(Wanted { grain, name, guid, snapshot, path })
}

/// Returns the name of a snapshot, or its time if it has none.
fn describe(snapshot: &Snapshot) -> String {
    match &snapshot.name.purpose {
        Purpose::User(name) => format!("snapshot {name}"),
        _ => format!("the snapshot of {}", snapshot.created),
    }
}

pub(crate) fn short(text: &str) -> String {
    text.chars().take(200).collect()
}

fn read_error(error: ReadError, wanted: &Wanted) -> ApiError {
    let Wanted { name, guid, snapshot, path, .. } = wanted;
    match error {
        ReadError::Gone => ApiError::new(Code::NotFound, format!("{snapshot} was just removed"))
            .hint(format!("`scrapctl snapshots {name}` lists the others")),
        ReadError::Storage(source) => ApiError::unavailable(chain(&source)),
        ReadError::File(source) => {
            path_error(&source, path, snapshot, &format!("scrapctl files {name}@{guid}:/"))
        }
    }
}

/// Returns the error for a path in a snapshot, an orphan or a backup. `list` is the command that lists its root.
pub(crate) fn path_error(error: &std::io::Error, path: &str, place: &str, list: &str) -> ApiError {
    let path = short(path);
    let failure = match error.kind() {
        std::io::ErrorKind::NotFound => {
            ApiError::new(Code::NotFound, format!("there is no `{path}` in {place}"))
        }
        _ => ApiError::new(Code::BadRequest, format!("cannot read `{path}` in {place}: {error}")),
    };
    failure.hint(format!("to list the files: `{list}`"))
}

pub(crate) fn folder_view(snapshot: Guid, (entries, more): (Vec<FolderEntry>, bool)) -> FolderView {
    let view = |FolderEntry { name, kind, size, modified, target }: FolderEntry| {
        let target = target.map(|target| printable_path(&target));
        FileView { name: printable_path(&name), kind, size, modified, target }
    };
    FolderView { snapshot, files: entries.into_iter().map(view).collect(), more }
}
