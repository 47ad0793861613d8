//! Implements `backup restore`: of a whole grain, of files into the grain, and of files onto this machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use scrap_schema::api::{
    BackupRestoreBody, DryRun, FolderView, GrainState, GrainView, OperationView, SnapshotBody,
};
use scrap_schema::id::Name;
use scrap_schema::operation::OperationState;
use scrap_schema::problem::Code;

use super::choice::choose;
use crate::cli::BackupRestoreArgs;
use crate::client::call::ApiCall;
use crate::client::upload;
use crate::cmd::names::GRAIN;
use crate::cmd::{Ctx, files, grain, operation};
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

/// Time limit for a request for which a node reads a target, unless `--timeout` is shorter.
const READ_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of symbolic links that are followed from one path.
const LINKS_MAX: usize = 8;

/// Gives a request the time that a slow target needs.
pub(super) fn slow(call: ApiCall) -> ApiCall {
    call.with_total_limit(READ_LIMIT).send_at_most_once()
}

/// Returns the request that lists or downloads a path of a backup.
pub(super) fn read_call(id: &str, route: &str, path: &str) -> ApiCall {
    slow(ApiCall::get(&["backups", id, route]).query("path", path))
}

pub(super) async fn restore(ctx: &Ctx, args: &BackupRestoreArgs) -> Result<()> {
    let id = choose(ctx, &args.grain, &args.choice).await?.backup.id.to_string();
    match (&args.to, args.paths.is_empty()) {
        (_, true) => restore_grain(ctx, args, &id).await,
        (Some(folder), false) => copy_here(ctx, args, &id, folder).await,
        (None, false) => restore_files(ctx, args, &id).await,
    }
}

async fn restore_grain(ctx: &Ctx, args: &BackupRestoreArgs, id: &str) -> Result<()> {
    let call = |dry_run| {
        let body = BackupRestoreBody { name: args.new.clone(), running: args.start, dry_run };
        ApiCall::post(&["backups", id, "restore"]).json(&body)
    };
    let name = args.grain.as_str();
    let replaces =
        args.new.is_none() && ctx.client.send(&ApiCall::get(&["grains", name])).await.is_ok();
    if replaces && !args.dry_run && !args.yes {
        grain::start_or_plan(ctx, &call(true), true, &[], args.wait).await?;
        grain::confirm(ctx, &format!("This replaces the data of grain {name}."), name)?;
    }
    grain::start_or_plan(ctx, &call(args.dry_run), args.dry_run, &[], args.wait).await
}

fn show_steps(ctx: &Ctx, steps: Vec<String>) -> Result<()> {
    grain::show_plan(ctx, &DryRun { steps, ..DryRun::default() })
}

async fn download(ctx: &Ctx, id: &str, path: &str, to: Option<&Path>) -> Result<reqwest::Response> {
    ctx.print.note(&format!("reading {}", clean(path)));
    let call = read_call(id, "download", path)
        .header("accept", to.map_or("application/x-tar".to_owned(), files::accepted_types))
        .query("archive", to.is_none());
    ctx.client.open(&call).await
}

async fn copy_here(ctx: &Ctx, args: &BackupRestoreArgs, id: &str, folder: &Path) -> Result<()> {
    if args.dry_run {
        for path in &args.paths {
            // The node sends its status only after it has found the path.
            drop(download(ctx, id, path, Some(folder)).await?);
        }
        let steps = args.paths.iter().map(|path| format!("copy {path} into {}", folder.display()));
        return show_steps(ctx, steps.collect());
    }
    let created = std::fs::create_dir_all(folder);
    created.map_err(|source| CommandFailure::File {
        what: "cannot create",
        path: folder.to_owned(),
        source,
    })?;
    for path in &args.paths {
        let answer = download(ctx, id, path, Some(folder)).await?;
        files::save_download(ctx, answer, (args.grain.as_str(), path), folder.to_owned(), true)
            .await?;
    }
    Ok(())
}

/// Unpacks each path in the grain, with all attributes. Other files in a restored folder stay.
async fn restore_files(ctx: &Ctx, args: &BackupRestoreArgs, id: &str) -> Result<()> {
    let name = &args.grain;
    let view: GrainView = ctx.get_object(GRAIN, name).await?;
    if view.spec.is_isolated()
        && !matches!(view.status.state, GrainState::Running | GrainState::Unhealthy)
    {
        return Err(CommandFailure::local_with_hint(
            format!("files can be put back only into a running container, and {name} does not run"),
            format!(
                "start it with `scrapctl start {name}`, or copy the files to this machine with `--to DIR`"
            ),
        ));
    }
    let mut entries = Vec::new();
    for path in &args.paths {
        require_own_path(&view, path)?;
        require_folder(ctx, name, &folder_of(path)).await?;
        entries.extend(entries_of(ctx, id, path).await?);
    }
    entries.iter().try_for_each(|entry| require_own_path(&view, &entry.path))?;
    // The target of a link can be in another folder.
    for entry in entries.iter().filter(|entry| !args.paths.contains(&entry.path)) {
        require_folder(ctx, name, &folder_of(&entry.path)).await?;
    }
    if args.dry_run {
        let keep = format!("keep the current data of grain {name} as a snapshot");
        let copy = entries.iter().map(|Entry { path, target }| match target {
            Some(target) => format!("make {path} a link to {target}"),
            None => format!("copy {path} into the grain, and replace files with the same names"),
        });
        return show_steps(ctx, [keep].into_iter().chain(copy).collect());
    }
    for (place, Entry { path, target }) in entries.iter().enumerate() {
        let archive = match target {
            Some(_) => {
                ctx.client.open(&read_call(id, "download", path).query("link", true)).await?
            }
            None => download(ctx, id, path, None).await?,
        };
        if place == 0 {
            keep_snapshot(ctx, name).await?;
        }
        let call = ApiCall::post(&["grains", name.as_str(), "upload"])
            .query("path", folder_of(path))
            .query("unpack", true);
        ctx.client.send(&slow(call).streamed(upload::response_once(archive))).await?;
        ctx.print.note(&format!("{} is restored in {name}", clean(path)));
    }
    Ok(())
}

/// Refuses a path in or above a child of a volume. The backup of the parent has only an empty folder there.
fn require_own_path(view: &GrainView, path: &str) -> Result<()> {
    let root = std::path::Path::new("/");
    let path = root.join(path);
    let mut places =
        view.status.children.iter().filter_map(|it| Some((&it.name, root.join(it.path.as_ref()?))));
    let Some((child, place)) = places.find(|(_, it)| path.starts_with(it) || it.starts_with(&path))
    else {
        return Ok(());
    };
    Err(CommandFailure::local_with_hint(
        format!(
            "{} is volume {child}, which has backups of its own",
            clean(&place.display().to_string())
        ),
        format!("name that volume and a path in it: scrapctl backup restore {child} PATH"),
    ))
}

/// A path of a backup that is restored.
struct Entry {
    path: String,
    /// Its target, if it is a symbolic link.
    target: Option<String>,
}

/// Returns what makes a path look as in the backup. For a symbolic link, these are its target in its own place, and
/// then the link: in the grain, the link may lead to other data by now. Fails if the backup lacks the path.
async fn entries_of(ctx: &Ctx, id: &str, path: &str) -> Result<Vec<Entry>> {
    let (mut entries, mut next) = (Vec::new(), Some(path.to_owned()));
    while let Some(path) = next.take().filter(|_| entries.len() < LINKS_MAX) {
        let target = match link_target(ctx, id, &path).await {
            // The last link leads nowhere.
            Err(failure) if failure.has_code(Code::NotFound) && !entries.is_empty() => {
                break;
            }
            target => target?,
        };
        let folder = PathBuf::from(folder_of(&path));
        next = target.as_ref().map(|target| folder.join(target).display().to_string());
        // With `/` or `/.` at its end, the path would name the target of the link.
        let path = Path::new(&path).components().collect::<PathBuf>().display().to_string();
        entries.insert(0, Entry { path, target });
    }
    Ok(entries)
}

/// Returns the target of a path in a backup, or `None` if it is no symbolic link.
async fn link_target(ctx: &Ctx, id: &str, path: &str) -> Result<Option<String>> {
    let Some(name) = Path::new(path).file_name() else { return Ok(None) };
    let folder: FolderView =
        ctx.client.send_for_json(&read_call(id, "files", &folder_of(path))).await?;
    match folder.files.into_iter().find(|file| name == file.name.as_str()) {
        Some(file) => Ok(file.target),
        None if folder.more => read_link(ctx, id, path).await,
        // Lists escape some names. If the path does not exist, this returns the error of the node.
        None => ctx.client.open(&read_call(id, "download", path)).await.map(|_| None),
    }
}

/// Like [`link_target`], for a path that the list of a large folder lacks. The node may read all of it for this.
async fn read_link(ctx: &Ctx, id: &str, path: &str) -> Result<Option<String>> {
    let answer = match ctx.client.open(&read_call(id, "download", path).query("link", true)).await {
        Err(failure) if failure.has_code(Code::BadRequest) => return Ok(None),
        answer => answer?,
    };
    let target = |archive: &[u8]| {
        let mut archive = tar::Archive::new(archive);
        let link = archive.entries().ok()?.next()?.ok()?;
        Some(String::from_utf8_lossy(&link.link_name_bytes()?).into_owned())
    };
    let target = answer.bytes().await.ok().and_then(|archive| target(&archive));
    let failure = || CommandFailure::local(format!("cannot read the link {}", clean(path)));
    target.ok_or_else(failure).map(Some)
}

/// Returns the folder into which the archive of a path is unpacked. After `..`, it has only the content.
fn folder_of(path: &str) -> String {
    let path = Path::new("/").join(path);
    path.file_name().and(path.parent()).unwrap_or(&path).display().to_string()
}

/// Refuses a folder that the grain lacks. An upload would create it for root, and readable by all users.
async fn require_folder(ctx: &Ctx, grain: &Name, folder: &str) -> Result<()> {
    if folder == "/" {
        return Ok(());
    }
    // Only the status of the response is read.
    let call = ApiCall::get(&["grains", grain.as_str(), "download"])
        .header("accept", "application/octet-stream, application/x-tar")
        .query("path", folder);
    match ctx.client.open(&call).await {
        Err(failure) if failure.has_code(Code::NotFound) => {
            let folder = clean(folder);
            Err(CommandFailure::local_with_hint(
                format!("grain {grain} has no folder `{folder}`"),
                format!(
                    "restore `{folder}` itself, or create it with the right owner, or copy the files here with `--to DIR`"
                ),
            ))
        }
        opened => opened.map(drop),
    }
}

/// Takes a snapshot, from which replaced files can be copied back.
async fn keep_snapshot(ctx: &Ctx, grain: &Name) -> Result<()> {
    let name = jiff::Timestamp::now().strftime("before-restore-%Y%m%d-%H%M%S-%3f").to_string();
    let body = SnapshotBody {
        name: name.parse().map_err(|_| CommandFailure::local("the clock is wrong"))?,
    };
    let begun: OperationView =
        ctx.client.post(&["grains", grain.as_str(), "snapshots"], &body).await?;
    let ended = operation::watch(ctx, vec![begun], None).await?;
    operation::check_ended(ctx, ended, OperationState::Succeeded).await?;
    ctx.print
        .note(&format!("the previous state is kept; to delete it: scrapctl rm {grain}@{name}"));
    Ok(())
}
