//! Runs the program that copies files in a grain, and converts its messages to errors of the API.

use std::io;
use std::process::ExitStatus;

use axum::body::{BodyDataStream, Bytes};
use futures_util::StreamExt;
use scrap_decide::apply::require_children;
use scrap_host::runtime::Runtime;
use scrap_host::runtime::file_copy::{COPIED, FileCopy};
use scrap_schema::api::MissingFiles;
use scrap_schema::id::GrainId;
use scrap_schema::problem::Code;
use scrap_schema::spec::Workload;
use scrap_schema::text::shell_word;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout};
use tokio::task::JoinHandle;

use super::{DataAtRest, Downloaded, is_volume};
use crate::api::request::error::{ApiError, ApiResult, from_runtime};
use crate::api::request::state::Api;
use crate::grains::orphans::printable_path;
use crate::grains::shared::mount_volume;
use crate::logging::chain;

/// Maximum number of bytes that are sent at once.
const PIECE: usize = 64 << 10;
/// Maximum length of the first line of a download, which states what follows.
const KIND_MAX: u64 = 16;
/// Maximum number of bytes that are kept of the messages of a program.
const MESSAGES_MAX: u64 = 64 << 10;
/// Maximum number of paths in the result of an upload.
const PATHS_MAX: usize = 100_000;

/// A program that copies files in a grain.
pub(super) struct CopyProgram {
    child: Child,
    /// Its work, for messages.
    verb: &'static str,
    /// Whether the grain is an ordinary program, which shares the file system of its node.
    on_host: bool,
    /// Whether the grain is an application, whose services have file systems of their own.
    is_app: bool,
    name: String,
    path: String,
    /// The last field, so that a cancelled program is killed before the reservation ends.
    pub(super) at_rest: Option<DataAtRest>,
}

impl CopyProgram {
    pub(super) async fn start(
        api: &Api,
        grain: GrainId,
        name: String,
        copy: &FileCopy,
    ) -> ApiResult<Self> {
        let host = &api.daemon.host;
        let started = match is_volume(api, grain) {
            true => {
                api.read(|cluster| require_children(cluster, grain))?;
                let mounted = mount_volume(&api.daemon.local_node(), grain).await;
                let path = mounted.map_err(|error| ApiError::unavailable(chain(&*error)))?;
                host.runtime.copy_in_volume(grain, &path, copy).await
            }
            false => host.runtime.copy(grain, copy).await,
        };
        let (on_host, is_app) = api.read(|cluster| {
            match cluster.grains.get(&grain).map(|grain| &grain.spec.workload) {
                Some(Workload::Process { .. } | Workload::Volume { .. }) => (true, false),
                Some(Workload::Application { .. }) => (false, true),
                Some(Workload::System { .. }) | None => (false, false),
            }
        });
        let may_rest = is_app || !matches!(copy, FileCopy::Read { .. });
        let (started, at_rest) = match started.map_err(|error| from_runtime(&error, &name)) {
            Err(failure) if failure.problem.code == Code::NotRunning && may_rest => {
                let data = DataAtRest::reserve(api, grain, failure).await?;
                (data.start_copy(&name, copy).await?, Some(data))
            }
            started => (started?, None),
        };
        let verb = if matches!(copy, FileCopy::Remove(_)) { "remove" } else { "copy" };
        Ok(Self {
            child: started.child,
            verb,
            on_host,
            is_app,
            name,
            path: copy.path().to_owned(),
            at_rest,
        })
    }

    /// Writes a request body to the program, and waits until it has ended.
    pub(super) async fn write(mut self, input: BodyDataStream) -> ApiResult<MissingFiles> {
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
                let lacks_folder =
                    failure.problem.code == Code::NotFound && !self.is_app && self.verb == "copy";
                Err(if lacks_folder { failure.hint(self.missing_folder_hint()) } else { failure })
            }
        }
    }

    /// Returns how to create the folder into which files should be copied.
    fn missing_folder_hint(&self) -> String {
        let Self { name, path, on_host, .. } = self;
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        // `exec` begins in the data directory of an ordinary program.
        let (root, note) = match on_host {
            true => (".", "`/` is the data directory of the grain; "),
            false => ("", ""),
        };
        let folder = shell_word(format_args!("{root}{folder}"));
        format!(
            "{note}push a whole folder, or create the missing one while the grain runs: `scrapctl exec {name} -- mkdir -p {folder}`"
        )
    }

    /// Waits for the first output. Returns what it is, and its content.
    pub(super) async fn read(mut self) -> ApiResult<(Downloaded, Content)> {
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
        let path = printable_path(format!("{path:.200}").as_bytes());
        let detail = format!("cannot {} `{path}` of `{name}`: {why}", self.verb);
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
                "volumes are in /volumes/NAME, bound directories in /volumes/_project/DIR, and other files in /layers/SERVICE",
            );
        }
        failure
    }
}

/// The output of a program that reads files.
pub(super) struct Content {
    program: CopyProgram,
    out: BufReader<ChildStdout>,
    messages: JoinHandle<String>,
    has_ended: bool,
}

impl Content {
    /// Returns the next piece, or `None` at the end. After an error the connection breaks, so that no client mistakes a
    /// part for the whole.
    pub(super) async fn next(&mut self) -> Option<io::Result<Bytes>> {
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
