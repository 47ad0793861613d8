//! Implements the `cluster` commands.

use std::time::Duration;

use scrap_schema::api::{ArmBody, ClusterView, DisarmBody, TimingBody};
use scrap_schema::id::Name;
use scrap_schema::kind::Noun;
use scrap_schema::timing::Preset;
use tokio::time::Instant;

use super::names::NODE;
use super::{Ctx, git, show, status};
use crate::cli::{ArmArgs, ClusterCommand, DisarmArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::status::lease_timeouts;
use crate::render::text::join_names;

/// Time limit for the owners of grains to apply the change. Reachable ones need less than a second.
const OWNERS_LIMIT: Duration = Duration::from_secs(60);
/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(300);

/// Runs a `cluster` command.
pub(crate) async fn run(ctx: &Ctx, command: Option<ClusterCommand>) -> Result<()> {
    match command {
        None => status::quorum(ctx).await,
        Some(ClusterCommand::Disarm(args)) => disarm(ctx, args).await,
        Some(ClusterCommand::Arm(args)) => arm(ctx, args).await,
        Some(ClusterCommand::Timing { preset }) => change_timing(ctx, preset).await,
        Some(ClusterCommand::Follow(args)) => git::follow(ctx, &args).await,
        Some(ClusterCommand::Unfollow) => git::unfollow(ctx).await,
    }
}

async fn disarm(ctx: &Ctx, args: DisarmArgs) -> Result<()> {
    let by = ctx.settings.environment.person.clone();
    let body = DisarmBody { node: args.node.clone(), r#for: args.span, by };
    let call = ApiCall::post(&["cluster", "disarm"]).json(&body);
    let mut view = change(ctx, &call, args.node.as_ref()).await?;
    if !args.wait.no_wait {
        let state = "still stop when their lease expires";
        view = wait_for_owners(ctx, view, |view| view.disarming.clone(), state).await?;
    }
    if ctx.is_for_people() && !args.wait.no_wait {
        ctx.print.note(
            "maintenance can begin: the selected grains have no automatic failover and no lease",
        );
    }
    status::print_cluster(ctx, &view)
}

async fn arm(ctx: &Ctx, args: ArmArgs) -> Result<()> {
    let by = ctx.settings.environment.person.clone();
    let body = ArmBody { node: args.node.clone(), by };
    let call = ApiCall::post(&["cluster", "arm"]).json(&body);
    let mut view = change(ctx, &call, args.node.as_ref()).await?;
    if !args.wait.no_wait {
        let state = "are not protected by a lease yet";
        view = wait_for_owners(ctx, view, |view| view.arming.clone(), state).await?;
    }
    status::print_cluster(ctx, &view)
}

async fn change_timing(ctx: &Ctx, preset: Preset) -> Result<()> {
    let view: ClusterView = ctx.client.post(&["cluster", "timing"], &TimingBody { preset }).await?;
    show::text(ctx, &view, |_| view.lease.iter().map(|it| lease_timeouts(it) + "\n").collect())
}

async fn change(ctx: &Ctx, call: &ApiCall, node: Option<&Name>) -> Result<ClusterView> {
    let names: Vec<(Noun, &Name)> = node.into_iter().map(|node| (NODE, node)).collect();
    ctx.with_name_hint(ctx.client.send_for_json(call).await, &names).await
}

/// Waits until the owners have applied the change on their running grains. Before that, it is not safe to continue.
async fn wait_for_owners(
    ctx: &Ctx,
    mut view: ClusterView,
    left: impl Fn(&ClusterView) -> Vec<Name>,
    state: &str,
) -> Result<ClusterView> {
    let end = Instant::now() + OWNERS_LIMIT;
    loop {
        let grains = left(&view);
        if grains.is_empty() {
            return Ok(view);
        }
        if Instant::now() > end {
            let names = join_names(&grains);
            return Err(CommandFailure::local(format!("these grains {state}: {names}")));
        }
        tokio::time::sleep(PAUSE).await;
        view = ctx.client.get(&["cluster"]).await?;
    }
}
