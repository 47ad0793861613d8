//! Implements `top`.

use std::time::Duration;

use scrap_schema::api::{GrainView, NodeView};

use super::{Ctx, show, terminal};
use crate::cli::{ListArgs, Output};
use crate::client::call::ApiCall;
use crate::failure::Result;
use crate::render::{grains, top};

/// Pause between two updates on a terminal. Nodes measure their grains every few seconds.
const UPDATE_EVERY: Duration = Duration::from_secs(2);

/// Shows the resource usage of nodes and grains. On a terminal, updates it until the user presses Ctrl-C.
pub(crate) async fn top(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let environment = &ctx.settings.environment;
    let is_live = environment.stdout_tty && !environment.dumb && !ctx.settings.stale;
    loop {
        let nodes: Vec<NodeView> = ctx.read(ApiCall::get(&["nodes"])).await?;
        ctx.client.store_node_addresses(&nodes);
        let grains: Vec<GrainView> = ctx.read(ApiCall::get(&["grains"])).await?;
        if !ctx.is_for_people() {
            let grid = |theme| grains::grid(&grains, theme);
            return show::list(ctx, &grains, grid, &top::by_usage(list, &[]), "");
        }
        let (theme, wide) = (ctx.print.out_theme(), ctx.settings.output == Output::Wide);
        let text = top::text(&nodes, &grains, list, wide, ctx.is_stale(), theme)?;
        // Without a leader there are no new measurements.
        if !is_live || ctx.is_stale() {
            return ctx.print.out(&text);
        }
        let rows = usize::from(terminal::window().rows);
        ctx.print.out_bytes(top::screen(&text, rows).as_bytes())?;
        tokio::time::sleep(UPDATE_EVERY).await;
    }
}
