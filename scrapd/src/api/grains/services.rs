//! `/v1/grains/{name}/services`: the services inside a grain, as its init system reports them on the owner node.

use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use scrap_host::runtime::{Activity, Runtime, ServiceState};
use scrap_schema::api::{ServiceActivity, ServiceView, ServicesView};
use scrap_schema::spec::app::ALL_SERVICES;

use crate::api::access::authorization;
use crate::api::error::{ApiError, ApiResult, from_runtime};
use crate::api::input::{Named, QueryParams};
use crate::api::server::owner_proxy::{Routed, route_to_program};
use crate::api::state::Api;

/// Lists the services inside a grain, as its init system reports them.
#[utoipa::path(get, path = "/v1/grains/{name}/services", tag = "grains",
    responses((status = 200, description = "Services by name. Empty if the init system does not list them", body = ServicesView)))]
pub(crate) async fn services(api: Api, Named(name): Named, request: Request) -> ApiResult {
    QueryParams::of(request.uri(), &[])?;
    let (grain, name) = match route_to_program(&api, &name, request).await? {
        Routed::Here { grain, name, request: _ } => (grain, name),
        Routed::Answered(response) => return Ok(response),
    };
    let reported = api.daemon.host.runtime.services(grain).await;
    let reported = reported.map_err(|error| from_runtime(&error, &name))?;
    let reported = reported.into_iter().filter(|service| service.name != ALL_SERVICES);
    let services = reported.map(service_view).collect();
    let writable_layers = api.daemon.host.runtime.scratch_usage(grain);
    Ok(Json(ServicesView { services, writable_layers }).into_response())
}

/// Restarts one service inside a grain.
#[utoipa::path(post, path = "/v1/grains/{name}/services/restart", operation_id = "restart_service", tag = "grains",
    params(("service" = String, Query, description = "Name of the service")),
    responses((status = 204, description = "The init system has restarted it")))]
pub(crate) async fn restart(api: Api, Named(name): Named, request: Request) -> ApiResult {
    let query = QueryParams::of(request.uri(), &["service"])?;
    let (grain, name, request) = match route_to_program(&api, &name, request).await? {
        Routed::Here { grain, name, request } => (grain, name, request),
        Routed::Answered(response) => return Ok(response),
    };
    let (runtime, service) = (&api.daemon.host.runtime, query.text("service").unwrap_or_default());
    let known = runtime.services(grain).await.map_err(|error| from_runtime(&error, &name))?;
    if !known
        .iter()
        .any(|it| it.name == service || it.name.strip_suffix(".service") == Some(service))
    {
        let short: String = service.chars().take(80).collect();
        return Err(ApiError::not_found("service", short)
            .hint(format!("list them: scrapctl services {name}")));
    }
    let who = authorization::count_audited_action(&api, &request)?;
    api.daemon.audit_buffer.record(
        &who,
        &format!("restart service {service} in grain {name}"),
        None,
    );
    runtime.restart_service(grain, service).await.map_err(|error| from_runtime(&error, &name))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn service_view(reported: ServiceState) -> ServiceView {
    let activity = match reported.activity {
        Activity::Active => ServiceActivity::Active,
        Activity::Changing => ServiceActivity::Changing,
        Activity::Inactive => ServiceActivity::Inactive,
        Activity::Failed => ServiceActivity::Failed,
    };
    ServiceView {
        name: reported.name,
        activity,
        words: reported.words,
        restarts: reported.restarts,
    }
}
