//! Implements `maintenance`, which postpones restarts of grains because of failed health checks.

use scrap_schema::api::{GrainView, MaintenanceBody};

use super::Ctx;
use super::grain::show_one;
use super::names::GRAIN;
use crate::cli::MaintenanceArgs;
use crate::client::call::ApiCall;
use crate::failure::Result;

/// Begins or ends the maintenance of grains.
pub(crate) async fn maintenance(ctx: &Ctx, args: &MaintenanceArgs) -> Result<()> {
    let body = MaintenanceBody { r#for: args.span, end: args.end };
    for grain in &args.grains.grains {
        let call = ApiCall::post(&["grains", grain.as_str(), "maintenance"]).json(&body);
        let view: GrainView = ctx.json_about(GRAIN, grain, &call).await?;
        let name = &view.metadata.name;
        let message = match &view.status.maintenance {
            Some(maintenance) => format!(
                "{name} is in maintenance until {}; to end it earlier: scrapctl maintenance {name} --end",
                ctx.clock().format_time(maintenance.until)
            ),
            None => format!("{name} is not in maintenance: failed health checks can restart it"),
        };
        ctx.print.note(&message);
        if !ctx.is_for_people() {
            show_one(ctx, &view)?;
        }
    }
    Ok(())
}
