//! Finds the operation that ends when a grain runs with its changed manifest.

use scrap_schema::api::{GrainState, GrainView, OperationView};

use super::{Ctx, operation};
use crate::client::call::ApiCall;
use crate::failure::Result;
use crate::render::text::clean;

/// Returns the operation that ends when a grain runs with its changed manifest. Returns `None` if the grain runs, or
/// should not run. Waits until the present operation on the grain has ended, because the grain restarts only then. This
/// applies to starts as well: the present one has the previous manifest.
pub(crate) async fn start_of(ctx: &Ctx, grain: &str) -> Result<Option<OperationView>> {
    let mut view: GrainView = ctx.client.get(&["grains", grain]).await?;
    if !view.spec.program().running {
        return Ok(None);
    }
    if let Some(id) = view.status.operation {
        let present: OperationView = ctx.client.get(&["operations", &id.to_string()]).await?;
        let (name, kind) = (&view.metadata.name, clean(&present.kind));
        ctx.print.note(&format!("waiting until the present operation on {name} has ended: {kind}"));
        operation::watch(ctx, vec![present], Some(operation::START_LIMIT)).await?;
        view = ctx.client.get(&["grains", grain]).await?;
    }
    match view.status.state {
        // If the program has failed, this restarts it.
        GrainState::Pending
        | GrainState::Starting
        | GrainState::Stopping
        | GrainState::Unhealthy => {
            let start = ApiCall::post(&["grains", grain, "start"]);
            ctx.client.send_for_json(&start).await.map(Some)
        }
        GrainState::Running
        | GrainState::Stopped
        | GrainState::Moving
        | GrainState::Lost
        | GrainState::Trashed => Ok(None),
    }
}
