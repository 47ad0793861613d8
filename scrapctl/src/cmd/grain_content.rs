//! Implements the commands for the content of a grain: services, snapshots, restore and clone.

use scrap_schema::api::{CloneBody, GrainView, RestoreBody, ServicesView, SnapshotBody};
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::GrainSpec;

use super::names::GRAIN;
use super::{Ctx, grain, show, snapshots};
use crate::cli::{CloneArgs, RestoreArgs, ServicesArgs, SnapshotArgs, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result, did_you_mean};
use crate::render::services as render;
use crate::render::text::join_names;

/// Lists the services as the init system of the grain reports them.
pub(crate) async fn services(ctx: &Ctx, args: &ServicesArgs) -> Result<()> {
    let name = &args.grain.grain;
    let view: ServicesView = ctx.read_object(GRAIN, name, &["services"]).await?;
    let nothing = "no services are listed; supported init systems are systemd, OpenRC and runit";
    let grid = |theme| render::grid(&view, &ctx.clock(), theme);
    show::list(ctx, &view.services, grid, &args.list, nothing)
}

/// Takes a snapshot.
pub(crate) async fn snapshot(ctx: &Ctx, args: SnapshotArgs) -> Result<()> {
    let name = args.grain.grain;
    let body = SnapshotBody { name: args.name };
    let call = ApiCall::post(&["grains", name.as_str(), "snapshots"]).json(&body);
    grain::start_or_plan(ctx, &call, false, &[(GRAIN, &name)], args.wait).await
}

/// Resets the data of a grain to a snapshot.
pub(crate) async fn restore(ctx: &Ctx, args: &RestoreArgs) -> Result<()> {
    let name = &args.grain.grain;
    let snapshot = snapshots::select(ctx, name, &args.snapshot).await?;
    if !args.dry_run && !args.yes {
        // Show the plan before asking for confirmation.
        restore_or_plan(ctx, name, &snapshot, true, args.wait).await?;
        let question = format!("This replaces the data of grain {name}.");
        grain::confirm(ctx, &question, name.as_str())?;
    }
    restore_or_plan(ctx, name, &snapshot, args.dry_run, args.wait).await
}

pub(super) async fn restore_or_plan(
    ctx: &Ctx,
    name: &Name,
    snapshot: &str,
    dry_run: bool,
    wait: WaitArgs,
) -> Result<()> {
    let body = RestoreBody { snapshot: snapshot.to_owned(), dry_run };
    let call = ApiCall::post(&["grains", name.as_str(), "restore"]).json(&body);
    let begun = grain::start_or_plan(ctx, &call, dry_run, &[(GRAIN, name)], wait).await;
    snapshot_hint(ctx, begun, name, snapshot).await
}

/// Creates a new grain from the data of another one.
pub(crate) async fn clone(ctx: &Ctx, args: CloneArgs) -> Result<()> {
    let name: Name = args.grain.grain;
    let snapshot = match &args.snapshot {
        Some(text) => Some(snapshots::select(ctx, &name, text).await?),
        None => None,
    };
    let body = CloneBody {
        name: args.new,
        snapshot,
        env: args.env.into_iter().collect(),
        ids: args.ids,
        running: args.start,
        isolated: false,
    };
    let call = ApiCall::post(&["grains", name.as_str(), "clone"]).json(&body);
    let begun = grain::start_or_plan(ctx, &call, false, &[(GRAIN, &name)], args.wait).await;
    if begun.is_ok()
        && let Ok(source) = ctx.client.get::<GrainView>(&["grains", name.as_str()]).await
        && let Some(note) = unshared(&source.spec, &body.name)
    {
        ctx.print.note(&note);
    }
    match &body.snapshot {
        Some(snapshot) => snapshot_hint(ctx, begun, &name, snapshot).await,
        None => begun,
    }
}

/// States which volumes and devices of its source a clone lacks.
fn unshared(source: &GrainSpec, clone: &Name) -> Option<String> {
    let mut copy = source.clone();
    copy.share_nothing_writable();
    let (before, after) = (source.program(), copy.program());
    let volumes = (before.volumes.len() > after.volumes.len()).then_some("volumes");
    let devices = (before.devices.len() > after.devices.len()).then_some("devices");
    let keys = volumes.into_iter().chain(devices).collect::<Vec<_>>().join(" and ");
    (!keys.is_empty()).then(|| {
        format!("{clone} lacks the {keys} of its source; to add them: scrapctl edit grain {clone}")
    })
}

/// Adds the most similar name as a hint if there is no snapshot with this name.
async fn snapshot_hint(
    ctx: &Ctx,
    mut result: Result<()>,
    grain: &Name,
    wanted: &str,
) -> Result<()> {
    if let Err(CommandFailure::Problem { problem, .. }) = &mut result
        && problem.code == Code::NotFound
        && wanted.parse::<Guid>().is_err()
        && let Ok(view) = ctx.client.get::<GrainView>(&["grains", grain.as_str()]).await
    {
        let snapshots = view.status.snapshots.iter();
        let names: Vec<String> =
            snapshots.map(scrap_schema::snapshot::Snapshot::name_or_guid).collect();
        problem.hint = Some(match did_you_mean(wanted, names.iter().map(String::as_str)) {
            Some(hint) => hint,
            None if names.is_empty() => {
                format!("the automatic ones have no names: scrapctl snapshots {grain}")
            }
            None => {
                let quoted = join_names(names.iter().map(|name| format!("`{name}`")));
                format!("{grain} has {quoted}; for details: scrapctl snapshots {grain}")
            }
        });
    }
    result
}
