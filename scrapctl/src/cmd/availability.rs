//! Implements `availability`.

use scrap_schema::availability::AvailabilityView;

use super::{Ctx, show};
use crate::cli::{AvailabilityArgs, Output};
use crate::client::call::ApiCall;
use crate::failure::Result;
use crate::render::availability as render;

/// Shows the downtime of all grains in a month, or the outages of one.
pub(crate) async fn availability(ctx: &Ctx, args: &AvailabilityArgs) -> Result<()> {
    let Some(grain) = &args.grain else {
        let call = ApiCall::get(&["availability"]).query_if("month", args.month);
        let all: Vec<AvailabilityView> = ctx.read(call).await?;
        let clock = ctx.clock();
        let grid = |theme| render::grid(&all, &clock, theme);
        return show::list(ctx, &all, grid, &args.list, "there are no grains");
    };
    let call = ApiCall::get(&["grains", grain.as_str(), "availability"]);
    let view: AvailabilityView = ctx.read(call.query_if("month", args.month)).await?;
    let (clock, theme) = (ctx.clock(), ctx.print.out_theme());
    match ctx.settings.output {
        Output::Json => show::json(ctx, &view),
        Output::Yaml => show::yaml(ctx, &view),
        Output::Table | Output::Wide => {
            ctx.print.out(&render::text(&view, &args.list, &clock, theme)?)
        }
        Output::Name | Output::Csv => {
            let all = [view.outages, view.stops].concat();
            show::list(ctx, &all, |theme| render::outages(&all, &clock, theme), &args.list, "")
        }
    }
}
