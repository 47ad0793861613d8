//! `/v1/grains/{name}/snapshots/{id}`: deletes one snapshot.

use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use scrap_decide::state::cluster::Grain;
use scrap_schema::api::DryRun;
use scrap_schema::command::Command;
use scrap_schema::problem::Code;
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::time::Timestamp;

use crate::api::data::snapshots;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::ApiRequest;
use crate::api::request::state::{Api, find_grain};

/// Deletes one snapshot permanently, on all nodes.
///
/// From then on, nothing can be restored from it. Its space becomes free when no copy and no operation needs it.
#[utoipa::path(delete, path = "/v1/grains/{name}/snapshots/{id}", tag = "grains",
    params(
        ("id" = String, Path, description = "A name, or a guid or the first digits of it"),
        ("dryRun" = Option<bool>, Query, description = "Only return what would be removed"),
    ),
    responses(
        (status = 200, description = "What would be removed (`dryRun`)", body = DryRun),
        (status = 204, description = "The snapshot was removed"),
    ))]
pub(crate) async fn remove_snapshot(
    api: Api,
    path: Result<Path<(String, String)>, PathRejection>,
    request: ApiRequest,
) -> ApiResult {
    let not_utf8 = |_| ApiError::new(Code::BadRequest, "the path is not UTF-8");
    let Path((name, text)) = path.map_err(not_utf8)?;
    let is_dry = request.query(&["dryRun"])?.flag("dryRun")?;
    request.expect_no_body()?;
    if is_dry {
        api.ensure_linearizable().await?;
    }
    let grain = api.read(|cluster| find_grain(cluster, &name).cloned())?;
    let snapshot = choose(&api, &grain, &text).await?;
    if is_dry {
        let plan = DryRun { steps: vec![removal_step(&snapshot)], ..DryRun::default() };
        return Ok(api.json(plan));
    }
    let command = Command::RemoveSnapshot { grain: grain.id, snapshot: snapshot.guid };
    api.propose_and_confirm(&request, command).await
}

/// Describes the removal of a snapshot, with the name or the guid that selects it.
pub(crate) fn removal_step(snapshot: &Snapshot) -> String {
    format!("delete snapshot {} of {}", snapshot.name_or_guid(), snapshot.created)
}

/// Finds the snapshot that a client wants to delete.
async fn choose(api: &Api, grain: &Grain, text: &str) -> ApiResult<Snapshot> {
    let hint = format!("`scrapctl snapshots {}` lists names and guids", grain.name);
    if text.parse::<Timestamp>().is_ok() {
        // The selected snapshot could change between the dry run and the removal.
        let detail = "a snapshot cannot be deleted by its time";
        return Err(ApiError::invalid("/snapshot", detail).hint(hint));
    }
    let snapshot = snapshots::find(api, grain, text).await?;
    if snapshot.name.purpose == Purpose::Orphan {
        let detail = format!(
            "snapshot {} is the end of an orphan, and stays as long as grain `{}`",
            snapshot.guid, grain.name
        );
        return Err(ApiError::new(Code::InUse, detail).hint(hint));
    }
    Ok(snapshot)
}
