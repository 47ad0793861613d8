//! Implements `rm`: removes grains, and single snapshots of grains.

use scrap_schema::api::DryRun;
use scrap_schema::id::Name;
use scrap_schema::kind::Noun;

use super::names::GRAIN;
use super::{Ctx, grain};
use crate::cli::{Removed, RmArgs};
use crate::client::call::ApiCall;
use crate::failure::Result;

/// Removes grains, volumes and snapshots. With the noun of volumes, it refuses grains.
pub(crate) async fn rm(ctx: &Ctx, args: &RmArgs, noun: Noun) -> Result<()> {
    for Removed { grain, snapshot } in &args.targets {
        match snapshot {
            Some(snapshot) => {
                if noun != GRAIN {
                    ctx.send_about(noun, grain, &ApiCall::get(&[noun.plural, grain.as_str()]))
                        .await?;
                }
                rm_snapshot(ctx, args, grain, snapshot).await?;
            }
            None => grain::rm(ctx, args, noun, grain).await?,
        }
    }
    Ok(())
}

/// Deletes a snapshot permanently.
async fn rm_snapshot(ctx: &Ctx, args: &RmArgs, grain: &Name, snapshot: &str) -> Result<()> {
    let call = ApiCall::delete(&["grains", grain.as_str(), "snapshots", snapshot], None);
    let plan: DryRun = ctx.json_about(GRAIN, grain, &call.clone().query("dryRun", true)).await?;
    if args.dry_run {
        return grain::show_plan(ctx, &plan);
    }
    if !args.yes {
        let steps = ctx.clock().localize(&plan.steps.join(", "));
        grain::confirm(ctx, &format!("This cannot be undone: {steps}."), snapshot)?;
    }
    grain::accept_not_found(ctx.client.send(&call).await)?;
    ctx.print.note(&format!("snapshot {snapshot} of {grain} is permanently deleted"));
    Ok(())
}
