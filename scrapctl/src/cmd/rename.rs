//! Implements `rename`.

use scrap_schema::api::{GrainState, GrainView, RenameBody};

use super::names::GRAIN;
use super::{Ctx, grain};
use crate::cli::RenameArgs;
use crate::client::call::ApiCall;
use crate::failure::Result;

/// Gives a grain another name.
pub(crate) async fn rename(ctx: &Ctx, args: &RenameArgs) -> Result<()> {
    let (from, to) = (&args.grain.grain, &args.new);
    let call = ApiCall::post(&["grains", from.as_str(), "rename"]);
    let call = call.json(&RenameBody { name: to.clone() });
    let view: GrainView = ctx.json_about(GRAIN, from, &call).await?;
    if !ctx.is_for_people() {
        return grain::show_one(ctx, &view);
    }
    ctx.print.note(&format!("{from} is called {to} now; change the name in its manifest, too"));
    let is_off = matches!(view.status.state, GrainState::Stopped | GrainState::Trashed);
    if view.spec.is_isolated() && !is_off {
        ctx.print.note(&format!("its host name changes with: scrapctl restart {to}"));
    }
    Ok(())
}
