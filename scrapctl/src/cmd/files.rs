//! Implements `push` and `pull`: copy files and folders into a grain, out of it, or out of a snapshot or an orphan.

use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hyper::body::Bytes;
use scrap_archive::Destination;
use scrap_schema::api::{GrainView, PACKED_FILE, file_mode, file_type};
use scrap_schema::spec::app::MountKind;

use super::Ctx;
use super::names::GRAIN;
use super::snapshots;
use crate::cli::{FilesRmArgs, GrainFile, PullArgs, PullSource, PushArgs, SnapshotFile};
use crate::client::call::ApiCall;
use crate::client::upload::{self, Packed};
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

mod unpack;

use unpack::unpack;

/// Adds the content of a local file or folder to an upload.
fn with_content(call: ApiCall, args: &PushArgs) -> Result<ApiCall> {
    let from = &args.file;
    let unreadable = |source| CommandFailure::unreadable(from, source);
    // This also checks that the file can be read before any request is sent.
    let file = (from != Path::new("-")).then(|| std::fs::File::open(from));
    let file = file.transpose().map_err(unreadable)?;
    let about = file.as_ref().map(std::fs::File::metadata).transpose().map_err(unreadable)?;
    let is_folder = about.as_ref().is_some_and(std::fs::Metadata::is_dir);
    if args.keep_owners && !is_folder || args.unpack && is_folder {
        return Err(CommandFailure::local_with_hint(
            "`--keep-owners` needs a folder, and `--unpack` needs a tar archive",
            "leave the option out",
        ));
    }
    let call = call.query_if("basename", name_of(from).filter(|_| file.is_some() && !args.unpack));
    let call = call.flag("unpack", is_folder || args.unpack);
    let content = match (&file, is_folder) {
        (None, _) => upload::stdin_once(),
        (Some(_), false) => upload::file(from.clone(), Arc::default()),
        (Some(_), true) => {
            let packed = if args.keep_owners { Packed::Exact } else { Packed::Content };
            upload::folder(from.clone(), packed, Arc::default())
        }
    };
    // The mode of a pipe or an archive does not describe its content. That of `Packed::Exact` is in the archive.
    let has_mode = about.is_some_and(|about| about.is_file() || is_folder);
    let described = file.filter(|_| has_mode && !args.unpack && !args.keep_owners);
    let mode = described.as_ref().map(scrap_archive::safe_mode).transpose().map_err(unreadable)?;
    Ok(call.streamed_as(file_type(mode), content))
}

/// Copies a local file or folder into a grain.
pub(crate) async fn push(ctx: &Ctx, args: PushArgs) -> Result<()> {
    let (GrainFile { grain, path }, from) = (&args.to, &args.file);
    let call = ApiCall::post(&["grains", grain.as_str(), "upload"]).query("path", path).long_copy();
    let call = with_content(call, &args)?;
    ctx.send_about(GRAIN, grain, &call).await?;
    let from = clean(&from.display().to_string());
    ctx.print.note(&format!("{from} is copied to {grain}:{}", clean(path)));
    Ok(())
}

/// Returns the name of a local file or folder. `None` if the path ends with `.` or `..`: then only the content of the
/// folder is copied.
fn name_of(path: &Path) -> Option<String> {
    let last = path.to_string_lossy();
    let last = last.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    (!["", ".", ".."].contains(&last)).then(|| last.to_owned())
}

/// Returns the request to an endpoint for a path in a grain, a snapshot or an orphan.
pub(super) async fn source_call(ctx: &Ctx, source: &PullSource, endpoint: &str) -> Result<ApiCall> {
    let (owner, path) = place_of(source);
    let call = match source {
        PullSource::Grain(_) => ApiCall::get(&["grains", owner, endpoint]),
        PullSource::Snapshot(from) => {
            let snapshot = snapshots::select(ctx, &from.file.grain, &from.snapshot).await?;
            ApiCall::get(&["grains", owner, endpoint]).query("snapshot", snapshot)
        }
        PullSource::Orphan { .. } => ApiCall::get(&["orphans", owner, endpoint]),
    };
    Ok(call.query("path", path).with_limit(snapshots::SLOW))
}

/// Returns the name of the grain or the id of the orphan, and the path.
fn place_of(source: &PullSource) -> (&str, &str) {
    match source {
        PullSource::Grain(file) | PullSource::Snapshot(SnapshotFile { file, .. }) => {
            (file.grain.as_str(), &file.path)
        }
        PullSource::Orphan { id, path } => (id, path),
    }
}

/// Adds similar names to the error for a grain that does not exist.
pub(super) async fn with_source_hint<T>(
    ctx: &Ctx,
    read: Result<T>,
    source: &PullSource,
) -> Result<T> {
    match source {
        PullSource::Grain(file) | PullSource::Snapshot(SnapshotFile { file, .. }) => {
            ctx.with_name_hint(read, &[(GRAIN, &file.grain)]).await
        }
        PullSource::Orphan { .. } => read,
    }
}

/// Returns the content types of a download. A file that is not for stdout is requested with its attributes.
pub(super) fn accepted_types(target: &Path) -> String {
    let types = "application/octet-stream, application/x-tar";
    if target == Path::new("-") { types.to_owned() } else { format!("{PACKED_FILE}, {types}") }
}

/// Copies a file or folder out of a grain, a snapshot or an orphan.
pub(crate) async fn pull(ctx: &Ctx, args: PullArgs) -> Result<()> {
    let call = source_call(ctx, &args.from, "download").await?;
    let opened = ctx.client.open(&call.header("accept", accepted_types(&args.file))).await;
    let answer = with_source_hint(ctx, opened, &args.from).await?;
    save_download(ctx, answer, place_of(&args.from), args.file, args.no_overwrite).await
}

/// Writes a downloaded file or folder to `file`, into this folder if it is one, or to stdout if it is `-`.
pub(super) async fn save_download(
    ctx: &Ctx,
    answer: reqwest::Response,
    (grain, path): (&str, &str),
    file: PathBuf,
    no_overwrite: bool,
) -> Result<()> {
    let kind = answer.headers().get("content-type").and_then(|kind| kind.to_str().ok());
    let is_folder = kind == Some("application/x-tar");
    let is_archive = is_folder || kind == Some(PACKED_FILE);
    let mode = kind.and_then(|kind| file_mode(kind).ok().flatten());
    let is_stdout = file == Path::new("-");
    let name = name_of(Path::new(path)).unwrap_or_else(|| grain.to_string());
    let target = if file.is_dir() { file.join(name) } else { file };
    let exists = !is_stdout && target.symlink_metadata().is_ok();
    if exists && (is_folder || no_overwrite) {
        return Err(CommandFailure::local_with_hint(
            format!("`{}` exists already", target.display()),
            "name another target, or remove this one first",
        ));
    }
    let what = format!("{grain}:{path}");
    let download = Download { answer, what: &what };
    match (is_stdout, is_archive) {
        (true, _) => copy(download, |bytes| ctx.print.out_bytes(bytes)).await?,
        (false, false) => copy_to_file(download, &target, mode).await?,
        (false, true) => unpack(ctx, download, &target, is_folder, Destination::Client).await?,
    }
    if !is_stdout {
        let (path, target) = (clean(path), clean(&target.display().to_string()));
        let replaced = if exists { " and has replaced the file that was there" } else { "" };
        ctx.print.note(&format!("{grain}:{path} is copied to {target}{replaced}"));
    }
    Ok(())
}

/// Writes a download to a new file.
pub(super) async fn save_file(answer: reqwest::Response, target: &Path) -> Result<()> {
    copy_to_file(Download { answer, what: "a file" }, target, None).await
}

/// Unpacks a download into a new folder, with the setuid bits and the capabilities of its programs.
pub(super) async fn save_folder(ctx: &Ctx, answer: reqwest::Response, target: &Path) -> Result<()> {
    unpack(ctx, Download { answer, what: "a folder" }, target, true, Destination::Mirror).await
}

/// Writes a text to a new file, which has these permission bits from the beginning.
pub(super) fn write_new(path: &Path, text: &str, mode: u32) -> std::io::Result<()> {
    let mut file = std::fs::File::options().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())
}

/// Removes a file or a folder of a grain.
pub(crate) async fn remove(ctx: &Ctx, args: &FilesRmArgs) -> Result<()> {
    let GrainFile { grain, path } = &args.file;
    let GrainView { spec, .. } = ctx.get_object(GRAIN, grain).await?;
    let mut mounts =
        spec.app().into_iter().flat_map(|it| it.services.values()).flat_map(|it| &it.mounts);
    if spec.program().running
        && mounts.any(|it| {
            it.kind != MountKind::Shared && Path::new("/volumes").join(&it.source).starts_with(path)
        })
    {
        let hint = format!("remove the files in it, or run `scrapctl stop {grain}` first");
        return Err(CommandFailure::local_with_hint(
            format!("a service mounts {grain}:{path}, or a part of it"),
            hint,
        ));
    }
    if !args.yes {
        let question = format!("This removes {grain}:{} with all below it.", clean(path));
        super::grain::confirm(ctx, &question, grain.as_str())?;
    }
    super::data::remove(ctx, grain, path).await?;
    ctx.print.note(&format!("{grain}:{} is removed", clean(path)));
    Ok(())
}

/// A response with a file or folder.
struct Download<'a> {
    answer: reqwest::Response,
    /// Its name in messages.
    what: &'a str,
}

impl Download<'_> {
    /// Returns the next piece. Fails if the connection breaks before the end of the content.
    async fn next_piece(&mut self) -> Result<Option<Bytes>> {
        self.answer.chunk().await.map_err(|error| {
            let why = crate::client::retry::describe(&error);
            CommandFailure::local(format!("cannot copy {} completely: {why}", clean(self.what)))
        })
    }
}

async fn copy(
    mut download: Download<'_>,
    mut write: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    while let Some(bytes) = download.next_piece().await? {
        write(&bytes)?;
    }
    Ok(())
}

/// Writes a file that appears only when it is complete, with these permission bits. Until then, and if they are
/// unknown, only its owner can read it, because it can contain a private key.
async fn copy_to_file(download: Download<'_>, target: &Path, mode: Option<u32>) -> Result<()> {
    let failed = |source| CommandFailure::unwritable(target, source);
    let path = temporary_path(target);
    let opened = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
    let mut file = opened.map_err(failed)?;
    // Removes an incomplete file when it is dropped. After the rename, no file has this name any more.
    let partial = tempfile::TempPath::try_from_path(path).map_err(failed)?;
    copy(download, |bytes| file.write_all(bytes).map_err(failed)).await?;
    if let Some(mode) = mode {
        // Ignored: some file systems have no permission bits, such as those of memory cards.
        drop(file.set_permissions(Permissions::from_mode(mode)));
    }
    std::fs::rename(&partial, target).map_err(failed)
}

/// Returns a path beside the target for an incomplete copy.
fn temporary_path(target: &Path) -> PathBuf {
    let mut temporary = target.to_owned().into_os_string();
    temporary.push(format!(".{}.part", uuid::Uuid::now_v7().simple()));
    PathBuf::from(temporary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_keep_the_name_of_their_source() {
        for (path, expected) in [
            ("site", Some("site")),
            ("/srv/site/", Some("site")),
            ("a b/c", Some("c")),
            ("site/.", None),
            (".", None),
            ("../..", None),
            ("/", None),
        ] {
            assert_eq!(name_of(Path::new(path)).as_deref(), expected, "{path}");
        }
    }
}
