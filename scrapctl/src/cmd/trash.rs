//! Finds removed grains by their name, which several of them can have.

use std::cmp::Reverse;
use std::time::Duration;

use scrap_schema::api::{GrainView, VolumeView, data_in_trash};
use scrap_schema::codes::ConditionReason;
use scrap_schema::id::{GrainId, Name};

use super::Ctx;
use crate::client::call::ApiCall;
use crate::failure::Result;
use crate::render::text::clean;

/// Time limit for a request that only adds a note or a hint.
const WITHIN: Duration = Duration::from_secs(5);

/// Returns the grains and the volumes in the trash.
pub(crate) async fn all(ctx: &Ctx, adjust: impl Fn(ApiCall) -> ApiCall) -> Result<Vec<GrainView>> {
    let list = |plural| adjust(ApiCall::get(&[plural]).query("trashed", true));
    let mut removed: Vec<GrainView> = ctx.client.send_for_json(&list("grains")).await?;
    let volumes: Vec<VolumeView> = ctx.client.send_for_json(&list("volumes")).await?;
    removed.extend(volumes.into_iter().map(GrainView::from));
    Ok(removed)
}

/// Returns the removed grains with this name, the last one first. Returns none if no node answers. `stale`: a node may
/// answer although it is behind.
pub(crate) async fn removed_grains(ctx: &Ctx, name: &Name, stale: bool) -> Vec<GrainView> {
    let adjust = |call: ApiCall| call.flag("stale", stale).with_total_limit(WITHIN);
    let mut removed = all(ctx, adjust).await.unwrap_or_default();
    removed.retain(|grain| grain.metadata.name == *name);
    removed.sort_by_key(|grain| Reverse(grain.status.trashed_until));
    removed
}

/// Returns the command that restores a removed grain. It works even if other grains have its name.
pub(crate) fn undelete_command(removed: &GrainView) -> String {
    let id = removed.metadata.id.as_deref().map(clean);
    format!("scrapctl undelete {}", id.unwrap_or_else(|| removed.metadata.name.to_string()))
}

/// Prints a note if a new grain has the name of a removed one, because it does not have its data.
pub(crate) async fn note_removed_data(ctx: &Ctx, name: &Name) {
    if !ctx.is_for_people() {
        return;
    }
    let has_data = |grain: &GrainView| {
        !grain.status.conditions.iter().any(|condition| condition.reason == ConditionReason::NoData)
    };
    let removed = removed_grains(ctx, name, false).await.into_iter().find(has_data);
    if let Some(removed) = removed
        && let Some(id) = removed.metadata.id.and_then(|id| id.parse::<GrainId>().ok())
        && let Some(until) = removed.status.trashed_until
    {
        let note = data_in_trash(name, id, until, true);
        ctx.print.note(&format!("note: {}", ctx.clock().localize(&note)));
    }
}
