//! `/v1/grains/{name}/upload` and `/v1/grains/{name}/download`: copies files into a grain and out of it, with a program
//! inside the running grain. An ordinary program can also get files while it does not run ([`data_at_rest`]).
//! `snapshots::files` reads those of snapshots.

use std::io;
use std::process::ExitStatus;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::unfold;
use scrap_host::runtime::Runtime;
use scrap_host::runtime::file_copy::{
    COPIED, CopyTarget, FileCopy, IS_FILE, IS_FOLDER, IS_PACKED_FILE,
};
use scrap_host::storage::datasets::Datasets as _;
use scrap_host::storage::file_tree::FoundFile;
use scrap_schema::api::{MissingFiles, PACKED_FILE, file_mode, file_type};
use scrap_schema::id::GrainId;
use scrap_schema::problem::Code;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout};
use tokio::task::JoinHandle;

use crate::api::access::authorization;
use crate::api::error::{ApiError, ApiResult, from_runtime};
use crate::api::input::{Named, QueryParams};
use crate::api::server::owner_proxy::{Routed, route_to_owner};
use crate::api::server::stream_guard::StreamGuard;
use crate::api::state::Api;
use crate::grains::orphans::printable_path;
use crate::logging::chain;

mod data_at_rest;

use data_at_rest::DataAtRest;

/// Maximum number of bytes that are sent at once.
const PIECE: usize = 64 << 10;
/// Maximum length of the first line of a download, which states what follows.
const KIND_MAX: u64 = 16;
/// Maximum number of bytes that are kept of the messages of a program.
const MESSAGES_MAX: u64 = 64 << 10;
/// Maximum number of paths in the result of an upload.
const PATHS_MAX: usize = 100_000;

/// A program that copies files in a grain.
struct CopyProgram {
    child: Child,
    /// Whether the grain is an ordinary program, which shares the file system of its node.
    on_host: bool,
    /// Whether the grain is an application, whose services have file systems of their own.
    is_app: bool,
    name: String,
    path: String,
}

/// Copies a file or a folder into a running grain, into a volume, or into an ordinary program that does not run.
#[utoipa::path(post, path = "/v1/grains/{name}/upload", tag = "grains",
    params(
        ("path" = String, Query, description = "The copy, or an existing folder that gets it. `/` is the root of the grain's files"),
        ("basename" = Option<String>, Query, description = "Name of the copy if `path` is an existing folder"),
        ("unpack" = Option<bool>, Query, description = "The body is a tar archive with the content of a folder"),
        ("missing" = Option<bool>, Query, description = "With `unpack`: copy only the entries that the existing folder `path` lacks, and list them"),
        ("dryRun" = Option<bool>, Query, description = "With `missing`: only list the entries"),
    ),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "The content, streamed. The type `application/octet-stream; mode=600` sets the permission bits of a file, or of a new folder"),
    responses(
        (status = 200, description = "The result of a copy with `missing`", body = MissingFiles),
        (status = 204, description = "The copy is complete"),
    ))]
pub(crate) async fn upload(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> ApiResult {
    let copy = requested_upload(&request)?;
    let (grain, name, request) = match route_to_owner(&api, &name, request).await? {
        Routed::Here { grain, name, request } => (grain, name, request),
        Routed::Answered(response) => return Ok(response),
    };
    let who = authorization::count_audited_action(&api, &request)?;
    closing.check_access(&name)?;
    api.daemon.audit_buffer.record(&who, &format!("copy files into grain {name}"), None);
    // If the copy is cancelled, its program is killed before the reservation ends.
    let busy = || {
        ApiError::new(Code::Busy, format!("volume `{name}` moves or is restored"))
            .hint("repeat the copy later")
    };
    let in_volume = match is_volume(&api, grain) {
        true => Some(DataAtRest::reserve(&api, grain, busy()).await?),
        false => None,
    };
    let (at_rest, program) = match CopyProgram::start(&api, grain, name.clone(), &copy).await {
        Err(failure) if failure.problem.code == Code::NotRunning => {
            let data = DataAtRest::reserve(&api, grain, failure).await?;
            let child = data.start_copy(&name, &copy).await?.child;
            (
                Some(data),
                CopyProgram {
                    child,
                    on_host: true,
                    is_app: false,
                    name,
                    path: copy.path().to_owned(),
                },
            )
        }
        started => (in_volume, started?),
    };
    let result = tokio::select! {
        written = program.write(request.into_body().into_data_stream()) => written?,
        () = closing.cancelled() => return Err(ApiError::unavailable(closing.end_reason())),
    };
    if let Some(data) = at_rest {
        data.check_present()?;
    }
    super::sync::wait_for_copy(&api, grain, true).await?;
    Ok(match copy {
        FileCopy::UnpackMissing { .. } => api.json(result),
        FileCopy::Read { .. } | FileCopy::Write(..) | FileCopy::Unpack(..) => {
            StatusCode::NO_CONTENT.into_response()
        }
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
            Err(ApiError::bad_value(Code::BadRequest, "/query/missing", detail)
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
) -> ApiResult {
    let query = QueryParams::of(request.uri(), &["path"])?;
    let path = query.path();
    let copy = FileCopy::Read { path: path_in_grain(path)?, packed: accepts_packed_file(&request) };
    let (grain, name, request) = match route_to_owner(api, name, request).await? {
        Routed::Here { grain, name, request } => (grain, name, request),
        Routed::Answered(response) => return Ok(response),
    };
    let who = authorization::count_audited_action(api, &request)?;
    api.daemon.audit_buffer.record(&who, &format!("copy files out of grain {name}"), None);
    let hint = format!(
        "start it with `scrapctl start {name}`, or copy from a snapshot: `scrapctl snapshots {name}` lists them"
    );
    let program = CopyProgram::start(api, grain, name, &copy).await;
    let program = program.map_err(|failure| {
        if failure.problem.code == Code::NotRunning { failure.hint(hint) } else { failure }
    })?;
    let (kind, content) = tokio::select! {
        begun = program.read() => begun?,
        () = closing.cancelled() => return Err(ApiError::unavailable(closing.end_reason())),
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
        let mode: String = mode.chars().take(20).collect();
        let detail = format!("`{mode}` are not the permission bits of a file");
        ApiError::bad_value(Code::BadRequest, "/headers/content-type", &detail)
            .hint("application/octet-stream; mode=644")
    })
}

/// Checks a path in a grain.
fn path_in_grain(path: &str) -> ApiResult<String> {
    if path.starts_with('/') && !path.contains('\0') {
        return Ok(path.to_owned());
    }
    let detail = "the path of a file in a grain begins with `/`";
    Err(ApiError::bad_value(Code::BadRequest, "/query/path", detail).hint("?path=/etc/hosts"))
}

/// Checks the name of a copy.
fn basename(name: &str) -> ApiResult<String> {
    if !["", ".", ".."].contains(&name) && !name.contains(['/', '\0']) {
        return Ok(name.to_owned());
    }
    let detail = "the name of a copy is not empty, `.` or `..`, and contains no `/`";
    Err(ApiError::bad_value(Code::BadRequest, "/query/basename", detail))
}

impl CopyProgram {
    async fn start(api: &Api, grain: GrainId, name: String, copy: &FileCopy) -> ApiResult<Self> {
        let host = &api.daemon.host;
        let started = match is_volume(api, grain) {
            true => {
                let mounted = host.datasets.ensure_head_mounted(grain).await;
                mounted.map_err(|error| ApiError::unavailable(chain(&error)))?;
                host.runtime.copy_in_volume(grain, &host.datasets.path(grain), copy).await
            }
            false => host.runtime.copy(grain, copy).await,
        };
        let started = started.map_err(|error| from_runtime(&error, &name))?;
        let (on_host, is_app) = api.read(|cluster| {
            let spec = cluster.grains.get(&grain).map(|grain| &grain.spec);
            spec.map_or((false, false), |it| (!it.template.is_isolated(), it.app.is_some()))
        });
        Ok(Self { child: started.child, on_host, is_app, name, path: copy.path().to_owned() })
    }

    /// Writes a request body to the program, and waits until it has ended.
    async fn write(mut self, input: BodyDataStream) -> ApiResult<MissingFiles> {
        let paths = tokio::spawn(read_paths(self.child.stdout.take()));
        let reading = read_messages(self.child.stderr.take());
        tokio::pin!(reading);
        let early = tokio::select! {
            // After an error, the program is killed before its input ends, so that it does not complete the file.
            fed = feed(self.child.stdin.as_mut(), input) => fed.map(|()| None)?,
            // The program has ended without reading the whole input.
            messages = &mut reading => Some(messages),
        };
        drop(self.child.stdin.take());
        let messages = match early {
            Some(messages) => messages,
            None => reading.await,
        };
        match self.child.wait().await {
            Ok(status) if status.success() => {
                let paths = paths.await.unwrap_or_else(|error| Err(error.into()));
                let paths = paths.map_err(|error| ApiError::internal(chain(&error)))?;
                let warning = messages.lines().next().map(str::to_owned);
                if let Some(warning) = &warning {
                    tracing::warn!(grain = self.name, warning, "copied files lack attributes");
                }
                Ok(MissingFiles { warning, ..paths })
            }
            ended => {
                let failure = self.failure(&ended, &messages);
                Err(match failure.problem.code == Code::NotFound && !self.is_app {
                    true => failure.hint(self.missing_folder_hint()),
                    false => failure,
                })
            }
        }
    }

    /// Returns how to create the folder into which files should be copied.
    fn missing_folder_hint(&self) -> String {
        let Self { name, path, on_host, .. } = self;
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let is_plain = folder.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it));
        let folder = if is_plain { folder } else { "/FOLDER" };
        // `exec` begins in the data directory of an ordinary program.
        let (root, note) = match on_host {
            true => (".", "`/` is the data directory of the grain; "),
            false => ("", ""),
        };
        format!(
            "{note}push a whole folder, or create the missing one while the grain runs: `scrapctl exec {name} -- mkdir -p {root}{folder}`"
        )
    }

    /// Waits for the first output. Returns what it is, and its content.
    async fn read(mut self) -> ApiResult<(Downloaded, Content)> {
        drop(self.child.stdin.take());
        let messages = tokio::spawn(read_messages(self.child.stderr.take()));
        let Some(out) = self.child.stdout.take() else {
            return Err(ApiError::internal("the program has no output"));
        };
        let mut out = BufReader::with_capacity(PIECE, out);
        let mut kind = String::new();
        let begun = (&mut out).take(KIND_MAX).read_line(&mut kind).await;
        // An empty file has no more output, and neither has a program that has failed.
        let has_output = begun.is_ok() && out.fill_buf().await.is_ok_and(|more| !more.is_empty());
        let mut content = Content { program: self, out, messages, has_ended: false };
        if !has_output {
            content.has_ended = true;
            content.end().await?;
        }
        Ok((Downloaded::parse(&kind), content))
    }

    /// Returns the error of a program that has failed, with its first message.
    fn failure(&self, ended: &io::Result<ExitStatus>, messages: &str) -> ApiError {
        let Self { name, path, on_host, .. } = self;
        let first = messages.lines().next().filter(|line| !line.is_empty());
        let why = match (first, ended) {
            (Some(first), _) => printable_path(first.as_bytes()),
            (None, Ok(status)) => format!("the program has ended with {status}"),
            (None, Err(error)) => format!("the end of the program is unknown: {error}"),
        };
        let path = printable_path(path.chars().take(200).collect::<String>().as_bytes());
        let detail = format!("cannot copy `{path}` of `{name}`: {why}");
        if why.contains("cannot write") && why.contains("Is a directory") {
            let hint = "the grain has a folder with the name of this file: rename it, and repeat the command";
            return ApiError::new(Code::BadRequest, detail).hint(hint);
        }
        if !why.contains("No such file") {
            return ApiError::new(Code::BadRequest, detail);
        }
        let failure = ApiError::new(Code::NotFound, detail);
        if *on_host {
            return failure.hint("`/` is the data directory of the grain, not that of its node");
        }
        if self.is_app {
            return failure.hint(
                "only volumes can be copied: they are in /volumes/NAME, and bound folders in /volumes/_project/DIR",
            );
        }
        failure
    }
}

/// The output of a program that reads files.
struct Content {
    program: CopyProgram,
    out: BufReader<ChildStdout>,
    messages: JoinHandle<String>,
    has_ended: bool,
}

impl Content {
    /// Returns the next piece, or `None` at the end. After an error the connection breaks, so that no client mistakes a
    /// part for the whole.
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        if self.has_ended {
            return None;
        }
        let mut piece = vec![0; PIECE];
        match self.out.read(&mut piece).await {
            Ok(0) => {
                self.has_ended = true;
                let failure = self.end().await.err()?;
                let why = failure.problem.detail;
                tracing::warn!(why, "a copy out of a grain has failed");
                Some(Err(io::Error::other(why)))
            }
            Ok(length) => {
                piece.truncate(length);
                Some(Ok(piece.into()))
            }
            Err(error) => {
                self.has_ended = true;
                tracing::warn!(error = chain(&error), "cannot read the output of a program");
                Some(Err(error))
            }
        }
    }

    /// Waits until the program has ended. Returns an error if it has not copied everything.
    async fn end(&mut self) -> ApiResult<()> {
        let ended = self.program.child.wait().await;
        let messages = (&mut self.messages).await.unwrap_or_default();
        let is_complete = ended.as_ref().is_ok_and(ExitStatus::success);
        if is_complete { Ok(()) } else { Err(self.program.failure(&ended, &messages)) }
    }
}

/// Returns the paths that a program has listed for [`FileCopy::UnpackMissing`].
async fn read_paths(pipe: Option<ChildStdout>) -> io::Result<MissingFiles> {
    let mut files = MissingFiles::default();
    let Some(mut lines) = pipe.map(|pipe| BufReader::new(pipe).split(0)) else { return Ok(files) };
    while let Some(line) = lines.next_segment().await? {
        let Some((sign, path)) = line.split_first() else { continue };
        let list = if *sign == COPIED { &mut files.copied } else { &mut files.different };
        match list.len() < PATHS_MAX {
            true => list.push(printable_path(path)),
            false => files.more = true,
        }
    }
    Ok(files)
}

/// Returns the messages of a program when it has ended. Drops those that exceed the limit, because a program with a
/// full pipe would wait forever.
async fn read_messages(pipe: Option<ChildStderr>) -> String {
    let Some(mut pipe) = pipe else { return String::new() };
    let mut messages = Vec::new();
    // After an error, the messages that were read count.
    let _ = (&mut pipe).take(MESSAGES_MAX).read_to_end(&mut messages).await;
    let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    String::from_utf8_lossy(&messages).into_owned()
}

/// Writes the client's input to the program.
async fn feed(stdin: Option<&mut ChildStdin>, mut input: BodyDataStream) -> ApiResult<()> {
    let Some(stdin) = stdin else { return Ok(()) };
    while let Some(piece) = input.next().await {
        let piece =
            piece.map_err(|_| ApiError::new(Code::BadRequest, "the request body is incomplete"))?;
        if stdin.write_all(&piece).await.is_err() {
            // The program has ended. Its messages contain the reason.
            break;
        }
    }
    Ok(())
}
