//! `/v1/grains/{name}/upload` and `/v1/grains/{name}/download`: copies files into a grain and out of it, with a program
//! inside the running grain. An ordinary program or an application does not have to run ([`data_at_rest`]).
//! `snapshots::files` reads those of snapshots.

use std::io;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::stream::unfold;
use scrap_host::runtime::file_copy::{CopyTarget, FileCopy, IS_FILE, IS_FOLDER, IS_PACKED_FILE};
use scrap_host::storage::file_tree::FoundFile;
use scrap_schema::api::{MissingFiles, PACKED_FILE, file_mode, file_type};
use scrap_schema::id::GrainId;
use scrap_schema::problem::Code;

use crate::api::access::authorization;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_owner};
use crate::api::server::stream_guard::StreamGuard;

mod data_at_rest;
mod program;
pub(crate) mod trees;

use data_at_rest::DataAtRest;
use program::CopyProgram;

/// Copies a file or a directory into a running grain, into a volume, or into an ordinary program or an application
/// that does not run.
#[utoipa::path(post, path = "/v1/grains/{name}/upload", tag = "grains",
    params(
        ("path" = String, Query, description = "The copy, or an existing directory that gets it. `/` is the root of the grain's files"),
        ("basename" = Option<String>, Query, description = "Name of the copy if `path` is an existing directory"),
        ("unpack" = Option<bool>, Query, description = "The body is a tar archive with the content of a directory"),
        ("missing" = Option<bool>, Query, description = "With `unpack`: copy only the entries that the existing directory `path` lacks, and list them"),
        ("dryRun" = Option<bool>, Query, description = "With `missing`: only list the entries"),
    ),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "The content, streamed. The type `application/octet-stream; mode=600` sets the permission bits of a file, or of a new directory"),
    responses(
        (status = 200, description = "The result of a copy with `missing`", body = MissingFiles),
        (status = 204, description = "The copy is complete"),
    ))]
pub(crate) async fn upload(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    change(api, &name, requested_upload(&request)?, closing, request).await
}

/// Runs a copy that changes the files of a grain, with the request body as its input.
async fn change(
    api: Api,
    name: &str,
    copy: FileCopy,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let (grain, name, request) = route_to_owner(&api, name, request).await?;
    let who = authorization::count_audited_action(&api, &request)?;
    closing.check_access(&name)?;
    let work =
        if matches!(copy, FileCopy::Remove(_)) { "remove files of" } else { "copy files into" };
    api.audit(&who, &format!("{work} grain {name}"));
    // If the copy is cancelled, its program is killed before the reservation ends.
    let busy = || {
        ApiError::new(Code::Busy, format!("volume `{name}` moves or is restored"))
            .hint("repeat the copy later")
    };
    let written: Vec<GrainId> = api.read(|cluster| {
        let children =
            cluster.grains.get(&grain).into_iter().flat_map(|it| cluster.children_of(it));
        [grain].into_iter().chain(children.map(|it| it.id)).collect()
    });
    let mut at_rest = Vec::new();
    if is_volume(&api, grain) {
        for volume in &written {
            at_rest.push(DataAtRest::reserve(&api, *volume, busy()).await?);
        }
    }
    let mut program = CopyProgram::start(&api, grain, name, &copy).await?;
    let own = program.at_rest.take();
    let result = tokio::select! {
        written = program.write(request.into_body().into_data_stream()) => written?,
        () = closing.cancelled() => return Err(ApiError::unavailable(closing.end_reason()).into()),
    };
    at_rest.into_iter().chain(own).try_for_each(|data| data.check_present())?;
    for id in written {
        super::sync::wait_for_copy(&api, id, true).await?;
    }
    Ok(match copy {
        FileCopy::UnpackMissing { .. } | FileCopy::Mirror(_) => api.json(result),
        FileCopy::Read { .. }
        | FileCopy::Index(_)
        | FileCopy::Remove(_)
        | FileCopy::Write(..)
        | FileCopy::Unpack(..) => StatusCode::NO_CONTENT.into_response(),
    })
}

fn is_volume(api: &Api, grain: GrainId) -> bool {
    api.read(|cluster| cluster.grains.get(&grain).is_some_and(|it| it.is_volume()))
}

fn requested_upload(request: &Request) -> ApiResult<FileCopy> {
    let keys = ["path", "basename", "unpack", "missing", "dryRun"];
    let query = QueryParams::of(request.uri(), &keys)?;
    let path = path_in_grain(query.text("path").unwrap_or_default())?;
    let target = CopyTarget { path, name: query.text("basename").map(basename).transpose()? };
    match (query.flag("unpack")?, query.flag("missing")?, query.flag("dryRun")?) {
        (false, false, false) => Ok(FileCopy::Write(target, requested_mode(request)?)),
        (true, false, false) => Ok(FileCopy::Unpack(target, requested_mode(request)?)),
        (true, true, dry_run) if target.name.is_none() => {
            Ok(FileCopy::UnpackMissing { path: target.path, dry_run })
        }
        _ => {
            let detail = "`dryRun` needs `missing`, which needs `unpack` and excludes `basename`";
            Err(ApiError::invalid("/query/missing", detail)
                .hint("?path=/srv&unpack=true&missing=true"))
        }
    }
}

/// Returns whether the client wants a single file in an archive.
pub(crate) fn accepts_packed_file(request: &Request) -> bool {
    let accepted = request.headers().get(header::ACCEPT).and_then(|kinds| kinds.to_str().ok());
    accepted.unwrap_or_default().split(',').any(|kind| kind.trim() == PACKED_FILE)
}

/// Returns a file of a running grain, or a folder as a tar archive.
pub(crate) async fn download(
    api: &Api,
    name: &str,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["path"])?;
    let path = query.path();
    let copy = FileCopy::Read { path: path_in_grain(path)?, packed: accepts_packed_file(&request) };
    read(api, name, copy, closing, request).await
}

/// Responds with the output of a copy that changes nothing.
async fn read(
    api: &Api,
    name: &str,
    copy: FileCopy,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let (grain, name, request) = route_to_owner(api, name, request).await?;
    let who = authorization::count_audited_action(api, &request)?;
    api.audit(&who, &format!("copy files out of grain {name}"));
    if let Some(secret) = data_at_rest::secret(api, grain, &copy).await? {
        return Ok(download_response(Downloaded::File(Some(0o400)), secret.into()));
    }
    let hint = format!(
        "start it with `scrapctl start {name}`, or copy from a snapshot: `scrapctl snapshots {name}` lists them"
    );
    let program = CopyProgram::start(api, grain, name, &copy).await;
    let program = program.map_err(|failure| {
        if failure.problem.code == Code::NotRunning { failure.hint(hint) } else { failure }
    })?;
    let (kind, content) = tokio::select! {
        begun = program.read() => begun?,
        () = closing.cancelled() => return Err(ApiError::unavailable(closing.end_reason()).into()),
    };
    let pieces = unfold((content, closing), |(mut content, closing)| async move {
        let piece = tokio::select! {
            piece = content.next() => piece,
            () = closing.cancelled() => Some(Err(io::Error::other(closing.end_reason()))),
        };
        Some((piece?, (content, closing)))
    });
    Ok(download_response(kind, Body::from_stream(pieces)))
}

/// The content of a download.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Downloaded {
    /// A file, with its permission bits if they are known.
    File(Option<u32>),
    /// A file in a tar archive.
    PackedFile,
    /// A folder as a tar archive.
    Folder,
}

impl Downloaded {
    pub(crate) fn of(found: &FoundFile, packed: bool) -> Self {
        match (found.is_folder(), packed) {
            (true, _) => Self::Folder,
            (false, true) => Self::PackedFile,
            (false, false) => Self::File(Some(found.mode())),
        }
    }

    /// Parses the first line that a program writes.
    fn parse(line: &str) -> Self {
        match line.trim_end() {
            IS_FOLDER => return Self::Folder,
            IS_PACKED_FILE => return Self::PackedFile,
            _ => (),
        }
        let mode = line.strip_prefix(IS_FILE).map(str::trim);
        Self::File(mode.and_then(|mode| u32::from_str_radix(mode, 8).ok()))
    }
}

/// Returns a response with the content of a file or a folder.
pub(crate) fn download_response(kind: Downloaded, content: Body) -> Response {
    let kind = match kind {
        Downloaded::File(mode) => file_type(mode),
        Downloaded::PackedFile => PACKED_FILE.to_owned(),
        Downloaded::Folder => "application/x-tar".to_owned(),
    };
    ([(header::CONTENT_TYPE, kind)], content).into_response()
}

/// Returns the permission bits that an uploaded file gets.
fn requested_mode(request: &Request) -> ApiResult<Option<u32>> {
    let kind = request.headers().get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    file_mode(kind).map_err(|mode| {
        let detail = format!("`{mode:.20}` are not the permission bits of a file");
        ApiError::invalid("/headers/content-type", &detail)
            .hint("application/octet-stream; mode=644")
    })
}

/// Checks a path in a grain.
fn path_in_grain(path: &str) -> ApiResult<String> {
    if path.starts_with('/') && !path.contains('\0') {
        return Ok(path.to_owned());
    }
    let detail = "the path of a file in a grain begins with `/`";
    Err(ApiError::invalid("/query/path", detail).hint("?path=/etc/hosts"))
}

/// Checks the name of a copy.
fn basename(name: &str) -> ApiResult<String> {
    if !["", ".", ".."].contains(&name) && !name.contains(['/', '\0']) {
        return Ok(name.to_owned());
    }
    let detail = "the name of a copy is not empty, `.` or `..`, and contains no `/`";
    Err(ApiError::invalid("/query/basename", detail))
}
