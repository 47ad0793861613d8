//! `/v1/grains/{name}/services`: the services inside a grain, as its init system reports them on the owner node.

use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use scrap_host::runtime::{Runtime, ServiceAction, ServiceState};
use scrap_schema::api::{ServiceView, ServicesView};
use scrap_schema::spec::app::{ALL_SERVICES, is_service_name};
use scrap_schema::unit::Span;

use crate::api::access::authorization;
use crate::api::request::error::{ApiError, from_runtime};
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_program};

/// Lists the services inside a grain, as its init system reports them.
#[utoipa::path(get, path = "/v1/grains/{name}/services", tag = "grains",
    responses((status = 200, description = "Services by name. Empty if the init system does not list them", body = ServicesView)))]
pub(crate) async fn services(api: Api, Named(name): Named, request: Request) -> RoutedResult {
    QueryParams::of(request.uri(), &[])?;
    let (grain, name, _) = route_to_program(&api, &name, request).await?;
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
pub(crate) async fn restart(api: Api, Named(name): Named, request: Request) -> RoutedResult {
    control(&api, &name, request, ServiceAction::Restart).await
}

/// Stops one service inside a grain. In an application, it stays stopped until it is started or its definition changes.
#[utoipa::path(post, path = "/v1/grains/{name}/services/stop", operation_id = "stop_service", tag = "grains",
    params(("service" = String, Query, description = "Name of the service")),
    responses((status = 204, description = "The init system has stopped it")))]
pub(crate) async fn stop(api: Api, Named(name): Named, request: Request) -> RoutedResult {
    control(&api, &name, request, ServiceAction::Stop).await
}

/// Starts one service inside a grain.
#[utoipa::path(post, path = "/v1/grains/{name}/services/start", operation_id = "start_service", tag = "grains",
    params(("service" = String, Query, description = "Name of the service")),
    responses((status = 204, description = "The init system has started it")))]
pub(crate) async fn start(api: Api, Named(name): Named, request: Request) -> RoutedResult {
    control(&api, &name, request, ServiceAction::Start).await
}

async fn control(api: &Api, name: &str, request: Request, action: ServiceAction) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["service"])?;
    let (grain, name, request) = route_to_program(api, name, request).await?;
    let (runtime, service) = (&api.daemon.host.runtime, query.text("service").unwrap_or_default());
    let app = api.read(|cluster| cluster.grains.get(&grain)?.spec.app().cloned());
    let listed = runtime.services(grain).await.map_err(|error| from_runtime(&error, &name))?;
    let is_listed = listed
        .iter()
        .any(|it| it.name == service || it.name.strip_suffix(".service") == Some(service));
    let exists = match action {
        ServiceAction::Restart => is_listed,
        // systemd no longer lists a unit that is stopped and not enabled.
        ServiceAction::Start if app.is_none() => is_listed || is_unit_name(service),
        ServiceAction::Start | ServiceAction::Stop => is_listed && service != ALL_SERVICES,
    };
    if !exists {
        return Err(ApiError::not_found("service", format!("{service:.80}"))
            .hint(format!("list them: scrapctl services {name}"))
            .into());
    }
    let who = authorization::count_audited_action(api, &request)?;
    let text = format!("{} service {service} in grain {name}", action.verb());
    api.audit(&who, &text);
    let stop_timeout = app.and_then(|app| app.services.get(service)?.process.stop_timeout);
    let stop_timeout = stop_timeout.unwrap_or(Span::from_secs(0));
    let result = runtime.control_service(grain, service, action, stop_timeout).await;
    result.map_err(|error| from_runtime(&error, &name))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn is_unit_name(name: &str) -> bool {
    name.splitn(2, '@').all(is_service_name)
}

fn service_view(ServiceState { name, activity, words, restarts }: ServiceState) -> ServiceView {
    ServiceView { name, activity, words, restarts }
}
