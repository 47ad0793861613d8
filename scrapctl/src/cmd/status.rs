//! Implements `status`, and `cluster` without a command.

use scrap_schema::api::{ClusterHealth, ClusterView, QuorumView};
use scrap_schema::problem::Exit;

use super::{Ctx, show, upgrade};
use crate::cli::Output;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::{quorum, status};

/// Shows whether the cluster is healthy, and if not, why. Returns an error if its state is critical.
pub(crate) async fn status(ctx: &Ctx) -> Result<()> {
    let cluster: ClusterView = ctx.read(ApiCall::get(&["cluster"])).await?;
    print_cluster(ctx, &cluster)?;
    // Stale data have an exit status of their own.
    match cluster.health {
        ClusterHealth::Critical if !ctx.is_stale() => {
            Err(CommandFailure::Status(Exit::Failed.code()))
        }
        ClusterHealth::Healthy | ClusterHealth::Degraded | ClusterHealth::Critical => Ok(()),
    }
}

/// Prints the health of the cluster.
pub(super) fn print_cluster(ctx: &Ctx, view: &ClusterView) -> Result<()> {
    let (wide, clock) = (ctx.settings.output == Output::Wide, ctx.clock());
    let text = |theme| status::text(view, wide, ctx.is_stale(), &clock, theme);
    show::one(ctx, view, text, |theme| status::grid(view, theme))
}

/// Shows the voters, the effect of one more failure, and the versions of the nodes.
pub(crate) async fn quorum(ctx: &Ctx) -> Result<()> {
    let mut view: QuorumView = ctx.read(ApiCall::get(&["cluster", "quorum"])).await?;
    upgrade::add_missing_upgrades(&mut view);
    show::one(
        ctx,
        &view,
        |theme| quorum::text(&view, ctx.is_stale(), theme),
        |theme| quorum::grid(&view, theme),
    )
}
