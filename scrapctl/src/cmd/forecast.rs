//! Implements `forecast` and `rebalance`. Both need the reports that only the leader has, so they read nothing stale.

use scrap_schema::api::{ForecastView, MigrateBody, MoveView, OperationView, RebalanceView};
use scrap_schema::operation::OperationState;

use super::names::NODE;
use super::{Ctx, operation, show};
use crate::cli::{ForecastArgs, ListArgs, Output, RebalanceArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::{clean, count};
use crate::render::{forecast, operations};

fn refuse_stale(ctx: &Ctx) -> Result<()> {
    match ctx.settings.stale {
        true => Err(CommandFailure::usage_with_hint(
            "this command needs a leader, because only the leader has the reports of the nodes",
            "leave out `--stale`; without a majority, `scrapctl --stale status` shows the last known state",
        )),
        false => Ok(()),
    }
}

/// Shows what the loss of a node or a zone would do to the grains.
pub(crate) async fn forecast(ctx: &Ctx, args: &ForecastArgs) -> Result<()> {
    refuse_stale(ctx)?;
    let call = ApiCall::get(&["forecast"]).query_if("node", args.node.as_ref());
    let result = ctx.client.send_for_json(&call.query_if("zone", args.zone.as_ref())).await;
    let names: Vec<_> = args.node.iter().map(|node| (NODE, node)).collect();
    let view: ForecastView = ctx.with_name_hint(result, &names).await?;
    let text = forecast::text(&view, ctx.settings.output == Output::Wide, ctx.print.out_theme())?;
    show::one(ctx, &view, |_| text, |theme| forecast::grid(&view, theme))
}

/// Shows the suggested moves, and makes them one after another. Ends at the first one that fails, because the later
/// ones can need the room that it frees.
pub(crate) async fn rebalance(ctx: &Ctx, args: &RebalanceArgs) -> Result<()> {
    refuse_stale(ctx)?;
    let plan: RebalanceView = ctx.client.get(&["rebalance"]).await?;
    if args.dry_run || ctx.is_for_people() {
        let text = forecast::moves_text(&plan, ctx.print.out_theme())?;
        show::one(ctx, &plan, |_| text, |theme| forecast::moves_grid(&plan, theme))?;
    }
    for note in &plan.notes {
        ctx.print.note(&format!("note: {}", clean(note)));
    }
    if args.dry_run {
        return Ok(());
    }
    let (mut ended, mut result) = (Vec::new(), Ok(()));
    for (done, step) in plan.moves.iter().enumerate() {
        let MoveView { grain, from, to, .. } = step;
        ctx.print.note(&format!("moving {grain} from {from} to {to}"));
        result = make_move(ctx, step, &mut ended).await;
        if result.is_err() {
            let all = count(plan.moves.len(), "move");
            ctx.print
                .note(&format!("ending after {done} of {all}; repeat the command for a new plan"));
            break;
        }
    }
    if !ctx.is_for_people() {
        let grid = |theme| operations::grid(&ended, &ctx.clock(), theme);
        show::list(ctx, &ended, grid, &ListArgs::default(), "")?;
    }
    result
}

/// Migrates a grain, and adds the operation to `ended` when it is over.
async fn make_move(ctx: &Ctx, step: &MoveView, ended: &mut Vec<OperationView>) -> Result<()> {
    let body = MigrateBody { to: Some(step.to.clone()), ..MigrateBody::default() };
    let begun = ctx.client.post(&["grains", step.grain.as_str(), "migrate"], &body).await?;
    let finished = operation::watch(ctx, vec![begun], None).await?;
    ended.extend(finished.iter().cloned());
    operation::check_ended(ctx, finished.clone(), OperationState::Succeeded).await?;
    for migration in finished.iter().filter(|_| ctx.is_for_people()) {
        ctx.print.out(&operations::end(migration, &ctx.clock(), ctx.print.out_theme()))?;
    }
    Ok(())
}
