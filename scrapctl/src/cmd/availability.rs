//! Implements `availability`.

use scrap_schema::availability::AvailabilityView;

use super::{Ctx, show};
use crate::cli::AvailabilityArgs;
use crate::client::call::ApiCall;
use crate::failure::Result;
use crate::render::availability as render;

/// Shows the downtime of all grains in a month, or the outages of one.
pub(crate) async fn availability(ctx: &Ctx, args: &AvailabilityArgs) -> Result<()> {
    let Some(grain) = &args.grain else {
        let call = ApiCall::get(&["availability"]).query_if("month", args.month);
        return show::read_list(ctx, call, render::grid, &args.list, "there are no grains").await;
    };
    let call = ApiCall::get(&["grains", grain.as_str(), "availability"]);
    let view: AvailabilityView = ctx.read(call.query_if("month", args.month)).await?;
    let (clock, theme) = (ctx.clock(), ctx.print.out_theme());
    if ctx.is_for_people() {
        return ctx.print.out(&render::text(&view, &args.list, &clock, theme)?);
    }
    let all = [view.outages.as_slice(), &view.stops].concat();
    show::list(ctx, &view, |theme| render::outages(&all, &clock, theme), &args.list, "")
}
