//! `/v1/grains/{name}/services`: the services inside a grain, as its init system reports them on the owner node.

use axum::Json;
use axum::extract::Request;
use axum::response::IntoResponse;
use scrap_host::runtime::{Activity, Runtime, ServiceState};
use scrap_schema::api::{ServiceActivity, ServiceView, ServicesView};

use crate::api::error::{ApiResult, from_runtime};
use crate::api::input::{Named, QueryParams};
use crate::api::server::owner_proxy::{Routed, route_to_owner};
use crate::api::state::Api;

/// Lists the services inside a grain, as its init system reports them.
#[utoipa::path(get, path = "/v1/grains/{name}/services", tag = "grains",
    responses((status = 200, description = "Services by name. Empty if the init system does not list them", body = ServicesView)))]
pub(crate) async fn services(api: Api, Named(name): Named, request: Request) -> ApiResult {
    QueryParams::of(request.uri(), &[])?;
    let (grain, name) = match route_to_owner(&api, &name, request).await? {
        Routed::Here { grain, name, request: _ } => (grain, name),
        Routed::Answered(response) => return Ok(response),
    };
    let reported = api.daemon.host.runtime.services(grain).await;
    let reported = reported.map_err(|error| from_runtime(&error, &name))?;
    Ok(Json(ServicesView { services: reported.into_iter().map(service_view).collect() })
        .into_response())
}

fn service_view(reported: ServiceState) -> ServiceView {
    let activity = match reported.activity {
        Activity::Active => ServiceActivity::Active,
        Activity::Changing => ServiceActivity::Changing,
        Activity::Inactive => ServiceActivity::Inactive,
        Activity::Failed => ServiceActivity::Failed,
    };
    ServiceView { name: reported.name, activity, words: reported.words }
}
