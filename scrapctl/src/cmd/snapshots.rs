//! Implements the commands for snapshots of a grain: list, choose by time, list files.

use std::time::Duration;

use scrap_schema::api::{FolderView, GrainView, SnapshotView, SnapshotsView};
use scrap_schema::id::Name;
use scrap_schema::snapshot::Snapshot;

use super::names::GRAIN;
use super::{Ctx, show};
use crate::cli::{FilesCommand, ListArgs, SnapshotFilesArgs, SnapshotsArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::snapshots as render;
use crate::render::text::join_names;

/// Time limit for a node to open a snapshot, which can take long.
pub(super) const SLOW: Duration = Duration::from_secs(120);
/// Time limit for a list of snapshots that only completes another result.
const ADDITION: Duration = Duration::from_secs(3);

/// Lists the snapshots of a grain. A table leaves out most of the automatic ones.
pub(crate) async fn ls(ctx: &Ctx, args: &SnapshotsArgs) -> Result<()> {
    let name = &args.grain.grain;
    let view: SnapshotsView = ctx.read_object(GRAIN, name, &["snapshots"]).await?;
    let clock = ctx.clock();
    let (total, mut snapshots) = (view.snapshots.len(), view.snapshots);
    if ctx.is_for_people() && !args.all {
        snapshots = render::selection(snapshots, &clock);
    }
    let grid = |theme| render::grid(&snapshots, &clock, theme);
    show::list(ctx, &snapshots, grid, &args.list, &format!("{name} has no snapshots yet"))?;
    let hidden = total.saturating_sub(snapshots.len());
    if hidden > 0 {
        ctx.print.note(&format!("{hidden} more: scrapctl snapshots {name} --all"));
    }
    if !view.unanswered.is_empty() {
        ctx.print.note(&format!("no answer from {}", join_names(&view.unanswered)));
    }
    Ok(())
}

/// Appends the automatic snapshots to those of a grain. Only the nodes with its data have a list of them.
pub(super) async fn add_automatic(ctx: &Ctx, grain: &mut GrainView) {
    let metadata = &grain.metadata;
    let id = metadata.id.clone().unwrap_or_else(|| metadata.name.to_string());
    let call = ApiCall::get(&["grains", &id, "snapshots"]).with_total_limit(ADDITION);
    let Ok(all) = ctx.client.send_for_json::<SnapshotsView>(&call).await else {
        return ctx.print.note("the automatic snapshots are missing: no node has listed them");
    };
    let listed = &mut grain.status.snapshots;
    for SnapshotView { guid, storage_name, created, .. } in all.snapshots {
        let is_new = listed.iter().all(|snapshot| snapshot.guid != guid);
        listed.extend(storage_name.filter(|_| is_new).map(|name| Snapshot { name, guid, created }));
    }
}

/// Returns the text that selects a snapshot in a request. For a time, finds the snapshot first, so that later requests
/// use the same one.
pub(super) async fn select(ctx: &Ctx, grain: &Name, text: &str) -> Result<String> {
    // Neither names nor guids contain colons.
    if !text.contains(':') {
        return Ok(text.to_owned());
    }
    let clock = ctx.clock();
    let until = clock.parse_time(text).map(|period| *period.end()).ok_or_else(|| {
        let hint = "write a time as `14:00` or `2026-11-20 14:00`";
        CommandFailure::usage_with_hint(format!("`{text}` is neither a snapshot nor a time"), hint)
    })?;
    let call = ApiCall::get(&["grains", grain.as_str(), "snapshots"]).query("snapshot", until);
    let view: SnapshotsView = ctx.json_about(GRAIN, grain, &call).await?;
    let Some(found) = view.snapshots.first() else {
        return Err(CommandFailure::local(format!("{grain} has no snapshot from before {text}")));
    };
    let taken = clock.format_time(found.created);
    ctx.print.note(&format!("the newest snapshot until then is {} of {taken}", found.guid));
    Ok(found.guid.to_string())
}

/// Lists a folder in a snapshot or an orphan.
pub(crate) async fn files(ctx: &Ctx, args: &SnapshotFilesArgs) -> Result<()> {
    if let Some(FilesCommand::Rm(args)) = &args.command {
        return super::files::remove(ctx, args).await;
    }
    let folder = args.folder.as_ref().ok_or_else(|| CommandFailure::usage("no folder is given"))?;
    let read = super::files::source_call(ctx, folder, "files").await?;
    let read = ctx.client.send_for_json(&read).await;
    let view: FolderView = super::files::with_source_hint(ctx, read, folder).await?;
    print_folder(ctx, &view, &args.list)
}

/// Prints the files in a folder.
pub(super) fn print_folder(ctx: &Ctx, view: &FolderView, list: &ListArgs) -> Result<()> {
    let clock = ctx.clock();
    let grid = |theme| render::files(&view.files, &clock, theme);
    show::list(ctx, &view.files, grid, list, "the folder is empty")?;
    if view.more {
        ctx.print.note("the folder has more files than this list");
    }
    Ok(())
}
