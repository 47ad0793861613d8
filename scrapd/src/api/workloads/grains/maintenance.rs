//! `/v1/grains/{name}/maintenance`: begins and ends the maintenance of a grain.

use scrap_host::os::clock;
use scrap_schema::api::{GrainView, MaintenanceBody};
use scrap_schema::command::Command;
use scrap_schema::unit::Span;

use super::actions::find_grain_id;
use super::show_id;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::Api;

/// Duration if the request contains none.
const DEFAULT: Span = Span::from_secs(3_600);
/// A forgotten maintenance must not leave a grain without restarts for long.
const MAX: Span = Span::from_secs(24 * 3_600);

/// Begins the maintenance of a grain, changes its end, or ends it.
///
/// During maintenance, failed health checks restart nothing. If the node fails, the grain still fails over.
#[utoipa::path(post, path = "/v1/grains/{name}/maintenance", tag = "grains",
    request_body(content = MaintenanceBody, description = "May be left out"),
    responses((status = 200, description = "The grain after the change", body = GrainView)))]
pub(crate) async fn maintenance(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let MaintenanceBody { r#for, end } = request.json_or_default()?;
    let span = r#for.unwrap_or(DEFAULT);
    if span == Span::ZERO || span > MAX {
        let detail = format!("maintenance cannot last {span}: it ends after at most {MAX}");
        return Err(ApiError::invalid("/for", &detail)
            .hint("use for example `1h`, and repeat the request to extend it"));
    }
    let grain = find_grain_id(&api, &name)?;
    let until = (!end).then(|| clock::wall() + span);
    let by = Some(request.principal.who.clone());
    api.propose(&request, Command::SetMaintenance { grain, until, by }).await?;
    show_id(&api, grain)
}
