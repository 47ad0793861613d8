//! `/v1/availability` and `/v1/grains/{name}/availability`: the outages of grains in a month.

use scrap_decide::facts::availability::availability;
use scrap_decide::state::cluster::Grain;
use scrap_host::os::clock;
use scrap_schema::availability::{AvailabilityView, Month};
use scrap_schema::problem::Code;

use crate::api::access::principal::Principal;
use crate::api::request::error::ApiResult;
use crate::api::request::input::{Head, Named};
use crate::api::request::state::{Api, find_grain};

/// Lists the downtime of all grains in a month.
#[utoipa::path(get, path = "/v1/availability", tag = "grains", operation_id = "list_availability",
    params(("month" = Option<String>, Query, description = "A month in UTC, such as `2026-11`. The default is the current one")),
    responses((status = 200, description = "Grains by name", body = [AvailabilityView])))]
pub(crate) async fn list(api: Api, principal: Principal, head: Head) -> ApiResult {
    let month = month(&head)?;
    api.respond(|input| {
        let grains = input.cluster.names.values().filter_map(|id| input.cluster.grains.get(id));
        let is_shown = |grain: &&Grain| {
            principal.may_see(&grain.labels) && !grain.backups.is_test && !grain.is_volume()
        };
        let view = |grain| availability(input.cluster, grain, month, input.now.wall);
        Ok(grains.filter(is_shown).map(view).collect::<Vec<_>>())
    })
}

/// Returns the downtime and the outages of a grain in a month.
#[utoipa::path(get, path = "/v1/grains/{name}/availability", tag = "grains", operation_id = "get_availability",
    params(("month" = Option<String>, Query, description = "A month in UTC, such as `2026-11`. The default is the current one")),
    responses((status = 200, description = "The outages and their sums", body = AvailabilityView)))]
pub(crate) async fn get(api: Api, Named(name): Named, head: Head) -> ApiResult {
    let month = month(&head)?;
    api.respond(|input| {
        Ok(availability(input.cluster, find_grain(input.cluster, &name)?, month, input.now.wall))
    })
}

fn month(head: &Head) -> ApiResult<Month> {
    let query = head.query(&["month", "stale"])?;
    Ok(query.parsed("month", Code::BadRequest)?.unwrap_or_else(|| Month::of(clock::wall())))
}
