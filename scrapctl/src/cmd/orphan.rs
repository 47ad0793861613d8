//! Implements the `orphan` commands.

use std::time::Duration;

use scrap_schema::api::{
    DiscardBody, ForkBody, MissingFiles, OrphanCopyBody, OrphanDiff, OrphanMount, OrphanView,
    PromoteBody,
};
use scrap_schema::problem::Code;

use super::{Ctx, grain, show};
use crate::cli::{
    ListArgs, OrphanCommand, OrphanCopyArgs, OrphanDecisionArgs, OrphanForkArgs, WaitArgs,
};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::orphans;

/// Time limit for a node to compare or mount an orphan, which can take long.
const SLOW: Duration = Duration::from_secs(60);

/// Runs an `orphan` command.
pub(crate) async fn run(ctx: &Ctx, command: OrphanCommand) -> Result<()> {
    match command {
        OrphanCommand::Ls(list) => ls(ctx, &list).await,
        OrphanCommand::Info(args) => info(ctx, &args.id).await,
        OrphanCommand::Diff(args) => diff(ctx, &args.orphan.id, args.limit).await,
        OrphanCommand::Copy(args) => copy(ctx, args).await,
        OrphanCommand::Mount(args) => mount(ctx, &args.id).await,
        OrphanCommand::Unmount(args) => unmount(ctx, &args.id).await,
        OrphanCommand::Fork(args) => fork(ctx, args).await,
        OrphanCommand::Promote(args) => promote(ctx, args).await,
        OrphanCommand::Discard(args) => discard(ctx, args).await,
    }
}

async fn fork(ctx: &Ctx, args: OrphanForkArgs) -> Result<()> {
    let body = ForkBody {
        name: args.new,
        like: args.like,
        env: args.env.into_iter().collect(),
        running: args.start,
        dry_run: args.dry_run,
    };
    let call = ApiCall::post(&["orphans", &args.orphan.id, "fork"]).json(&body);
    plan_or_start(ctx, &call, args.dry_run, args.wait).await
}

async fn promote(ctx: &Ctx, args: OrphanDecisionArgs) -> Result<()> {
    let path = ["orphans", &args.orphan.id, "promote"];
    let call = |dry_run| ApiCall::post(&path).json(&PromoteBody { dry_run });
    if !args.dry_run && !args.yes {
        let name = name(&get_orphan(ctx, &args.orphan.id).await?);
        // Show the plan before asking for confirmation.
        plan_or_start(ctx, &call(true), true, args.wait).await?;
        grain::confirm(ctx, &format!("This replaces the data of grain {name}."), &name)?;
    }
    plan_or_start(ctx, &call(args.dry_run), args.dry_run, args.wait).await
}

async fn discard(ctx: &Ctx, args: OrphanDecisionArgs) -> Result<()> {
    let path = ["orphans", &args.orphan.id, "discard"];
    let call = |by, dry_run| ApiCall::post(&path).json(&DiscardBody { by, dry_run });
    if !args.dry_run && !args.yes {
        let orphan = get_orphan(ctx, &args.orphan.id).await?;
        // Show the plan: only the cluster can determine whether data is deleted or only an entry of the list.
        plan_or_start(ctx, &call(None, true), true, args.wait).await?;
        grain::confirm(ctx, "This cannot be undone.", &name(&orphan))?;
    }
    plan_or_start(ctx, &call(local_user(ctx), args.dry_run), args.dry_run, args.wait).await
}

async fn plan_or_start(ctx: &Ctx, call: &ApiCall, dry_run: bool, wait: WaitArgs) -> Result<()> {
    with_id_hint(grain::start_or_plan(ctx, call, dry_run, &[], wait).await)
}

async fn get_orphan(ctx: &Ctx, id: &str) -> Result<OrphanView> {
    with_id_hint(ctx.read(ApiCall::get(&["orphans", id])).await)
}

/// Returns the text that the user types to confirm: the name of the grain.
fn name(orphan: &OrphanView) -> String {
    orphan.grain_name.as_ref().map_or_else(|| orphan.grain.to_string(), ToString::to_string)
}

/// Returns the name of the local user, for the event only.
fn local_user(ctx: &Ctx) -> Option<String> {
    let user = ctx.settings.environment.person.clone()?;
    let plain: String =
        user.chars().filter(|character| !character.is_control()).take(100).collect();
    (!plain.is_empty()).then_some(plain)
}

async fn ls(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let call = ApiCall::get(&["orphans"]);
    show::read_list(ctx, call, orphans::grid, list, "there are no orphans").await
}

/// Adds a hint to the error for an orphan that does not exist.
fn with_id_hint<T>(mut read: Result<T>) -> Result<T> {
    if let Err(CommandFailure::Problem { problem, .. }) = &mut read
        && problem.code == Code::NotFound
    {
        problem.hint = Some("list all with: scrapctl orphan ls".to_owned());
    }
    read
}

async fn diff(ctx: &Ctx, id: &str, limit: Option<u64>) -> Result<()> {
    let call =
        ApiCall::get(&["orphans", id, "diff"]).query_if("limit", limit).with_node_limit(SLOW);
    let diff: OrphanDiff = with_id_hint(ctx.client.send_for_json(&call).await)?;
    show::text(ctx, &diff, |theme| orphans::diff(&diff, theme))
}

async fn copy(ctx: &Ctx, args: OrphanCopyArgs) -> Result<()> {
    let OrphanCopyArgs { orphan, path, exclude, all, dry_run } = args;
    let grain = name(&get_orphan(ctx, &orphan.id).await?);
    let body = OrphanCopyBody { path, exclude, all, dry_run };
    let call = ApiCall::post(&["orphans", &orphan.id, "copy"]).json(&body).long_copy();
    let result: MissingFiles = ctx.client.send_for_json(&call).await?;
    show::text(ctx, &result, |theme| orphans::copied(&result, theme))?;
    ctx.print.note(&orphans::copy_summary(&result, &grain, dry_run));
    if let Some(warning) = &result.warning {
        ctx.print.err(&format!("warning: {}", crate::render::text::clean(warning)));
    }
    Ok(())
}

async fn mount(ctx: &Ctx, id: &str) -> Result<()> {
    let call = ApiCall::post(&["orphans", id, "view"]).with_node_limit(SLOW);
    let mount: OrphanMount = with_id_hint(ctx.client.send_for_json(&call).await)?;
    show::text(ctx, &mount, |_| orphans::mount(&mount))?;
    ctx.print.note(&format!("unmount it with: scrapctl orphan unmount {id}"));
    Ok(())
}

async fn unmount(ctx: &Ctx, id: &str) -> Result<()> {
    let call = ApiCall::delete(&["orphans", id, "view"], None).with_node_limit(SLOW);
    with_id_hint(ctx.client.send(&call).await)?;
    ctx.print.note("the orphan is unmounted");
    Ok(())
}

async fn info(ctx: &Ctx, id: &str) -> Result<()> {
    let view = get_orphan(ctx, id).await?;
    let grid = |theme| orphans::grid(std::slice::from_ref(&view), &ctx.clock(), theme);
    show::one(ctx, &view, |theme| orphans::info(&view, &ctx.clock(), theme), grid)
}
