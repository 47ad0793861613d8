//! The HTTP API `/v1`: parses requests strictly, proposes changes to the consensus and returns views. The handlers are
//! in `workloads`, `data`, `cluster`, `settings` and `reports`, with one module for each kind of object.
//!
//! `server` carries the requests. `access` identifies clients and checks their role (`docs/decisions/0036-roles.md`,
//! `docs/decisions/0037-tokens.md`). `browser` serves the dashboard. The API makes no decisions about grains or nodes.
//! Only `request::error` maps problems to HTTP statuses.
//!
//! **Invariant:** every endpoint states the role that it requires, or that it is public. The role is checked before the
//! body is read and before the request is forwarded. A client that is limited to some grains sees no others. A change
//! is one log entry, so a broken connection never leaves half of it. Only the purge of a grain that is not in the trash
//! or has orphans needs several, and continues without its client.
//!
//! **Never:** keep state of the cluster, or use the threads of consensus, leases and grains. So requests cannot delay
//! them.

pub mod access;
mod browser;
mod cluster;
mod data;
mod openapi;
pub(crate) mod reports;
mod request;
pub(crate) mod server;
mod settings;
mod view;
mod workloads;

use std::sync::{Arc, OnceLock};

use axum::extract::Request;
use axum::http::header;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::IntoResponse;
use axum::{Extension, Router};
use utoipa::openapi::OpenApi;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter, UtoipaMethodRouterExt};
use utoipa_axum::routes;

pub use crate::config::ApiLimits;
use crate::consensus::Consensus;
use access::authorization::RequiredRole;
use cluster::nodes;
use data::{backups, orphans, snapshots};
use reports::{availability, events, forecast, metrics, usage};
use request::state::Api;
use request::{error, input};
use scrap_schema::access::Role;
use scrap_schema::kind;
use settings::{kinds, notifiers, routes, secrets};
use workloads::{catalogue, grains, images, manifests, names, operations, templates, volumes};

pub use browser::manual::MANUAL;
pub use request::daemon::Daemon;
pub use server::limits::ClientLimits;
pub(crate) use server::limits::client_prefix;
pub(crate) use server::serve::serve_with;
pub use server::serve::{ApiListener, serve};

/// Returns the API of a node whose host backends are not open yet. It rejects every request, and states the reason if
/// the client may read it.
pub(crate) fn not_ready(consensus: &Consensus, why: &str) -> Router {
    let (consensus, why) = (consensus.clone(), error::ApiError::not_ready(why));
    let for_anonymous =
        error::ApiError::not_ready("see its log, or repeat the request with a token");
    Router::new().fallback(async move |request: Request| {
        let caller = request.extensions().get().copied().unwrap_or_default();
        let may_read =
            access::authentication::may_read_status(&consensus, caller, request.headers());
        if may_read { why.clone() } else { for_anonymous.clone() }
    })
}

/// Returns the API of a locked node, for its Unix socket. It rejects every request with the present reason.
pub(crate) fn locked(why: tokio::sync::watch::Receiver<String>) -> Router {
    let hint = "it retries its sources of the key. Otherwise run `scrapd unlock` on it, or use another node";
    Router::new().fallback(async move || {
        error::ApiError::new(scrap_schema::problem::Code::Unavailable, why.borrow().clone())
            .hint(hint)
    })
}

/// Returns the router of the whole API.
pub fn routes(daemon: Arc<Daemon>) -> Router {
    let (forecasts, links, challenges) = Default::default();
    let api = Api { daemon, forecasts, links, challenges };
    let (router, _) = local_routes().merge(leader_routes()).split_for_parts();
    let router = router
        .fallback(server::request_log::not_found)
        .method_not_allowed_fallback(server::request_log::method_not_allowed)
        .with_state(api.clone())
        .layer(Extension(api.clone()))
        .layer(from_fn_with_state(api.clone(), browser::visit::attend))
        .layer(from_fn_with_state(api, access::authorization::authenticate_layer))
        .layer(from_fn(server::request_log::trace_request));
    Router::new().fallback_service(router).layer(from_fn(browser::translate))
}

const VIEWER: RequiredRole = RequiredRole::All(Role::Viewer);
const OPERATOR: RequiredRole = RequiredRole::All(Role::Operator);
const ADMIN: RequiredRole = RequiredRole::All(Role::Admin);
/// Required role for the grain in the path, like the next two constants.
const GRAIN_VIEWER: RequiredRole = RequiredRole::Grain(Role::Viewer);
const HANDLE: RequiredRole = RequiredRole::Grain(Role::Owner);
const GRAIN_OPERATOR: RequiredRole = RequiredRole::Grain(Role::Operator);

/// Builds a router. An endpoint cannot be added without a required role.
struct GuardedRouter {
    router: OpenApiRouter<Api>,
    /// Whether the leader handles the requests.
    led: bool,
}

impl GuardedRouter {
    fn add(self, needed: RequiredRole, routes: UtoipaMethodRouter<Api>) -> Self {
        let (schemas, mut paths, mut methods) = routes;
        openapi::add_required_role(&mut paths, needed);
        if let RequiredRole::Grain(_) = needed {
            methods = methods.route_layer(from_fn(access::authorization::enforce_scope));
        }
        if self.led {
            methods = methods.route_layer(from_fn(server::leader_routing::require_leader));
        }
        // The last layer runs first, so a request of a client without the role is never forwarded.
        let methods =
            methods.route_layer(from_fn_with_state(needed, access::authorization::check_role));
        Self { router: self.router.routes((schemas, paths, methods)), led: self.led }
    }

    /// Adds the endpoints of a kind, with the roles that read and change its objects.
    fn add_kind<K: kinds::Resource>(self, reader: RequiredRole, writer: RequiredRole) -> Self {
        let [list, get, change] = kinds::routes::<K>();
        self.add(reader, list).add(reader, get).add(writer, change)
    }
}

/// Returns the endpoints that need no leader. This node handles the requests, or forwards them to the node that has the
/// data.
fn local_routes() -> OpenApiRouter<Api> {
    GuardedRouter { router: OpenApiRouter::default(), led: false }
        .add(RequiredRole::Nothing, routes!(cluster::health::livez))
        .add(RequiredRole::Nothing, routes!(cluster::health::readyz))
        .add(RequiredRole::All(Role::Integration), routes!(metrics::metrics))
        .add(RequiredRole::Some(Role::Integration), routes!(cluster::info))
        .add(RequiredRole::Nothing, routes!(access::tokens::authority))
        .add(
            RequiredRole::Nothing,
            routes!(browser::session::view, browser::session::sign_in, browser::session::sign_out),
        )
        .add(GRAIN_VIEWER, routes!(usage::of_grain))
        .add(VIEWER, routes!(usage::of_node))
        .add(VIEWER, routes!(cluster::hash))
        .add(RequiredRole::All(Role::Integration), routes!(routes::traefik))
        .add(RequiredRole::Some(Role::Integration), routes!(openapi_document))
        .add(HANDLE, routes!(grains::logs::logs))
        .add(HANDLE, routes!(grains::exec::exec))
        .add(HANDLE, routes!(grains::forward::forward))
        .add(HANDLE, routes!(grains::terminal::console))
        .add(GRAIN_VIEWER, routes!(grains::services::services))
        .add(HANDLE, routes!(snapshots::files::files))
        .add(HANDLE, routes!(snapshots::files::download))
        .add(HANDLE, routes!(grains::files::upload))
        .add(HANDLE, routes!(grains::files::trees::index))
        .add(HANDLE, routes!(grains::files::trees::mirror))
        .add(HANDLE, routes!(grains::files::trees::remove))
        .add(HANDLE, routes!(images::save))
        .add(OPERATOR, routes!(orphans::diff))
        .add(OPERATOR, routes!(orphans::files::files))
        .add(OPERATOR, routes!(orphans::files::download))
        .add(OPERATOR, routes!(orphans::files::changes))
        .add(OPERATOR, routes!(orphans::files::copy))
        .add(OPERATOR, routes!(orphans::view, orphans::unmount))
        .add(ADMIN, routes!(nodes::logs::node_logs))
        .add(ADMIN, routes!(nodes::checks::node_checks))
        .add(HANDLE, routes!(grains::services::restart))
        .add(HANDLE, routes!(grains::services::stop))
        .add(HANDLE, routes!(grains::services::start))
        .add(OPERATOR, routes!(catalogue::search_catalogue))
        .add(OPERATOR, routes!(catalogue::new_project))
        .add(OPERATOR, routes!(images::pull))
        .add(OPERATOR, routes!(images::import))
        .add(ADMIN, routes!(templates::import))
        .add(ADMIN, routes!(nodes::power::fence_test))
        .add(ADMIN, routes!(notifiers::test))
        .add(OPERATOR, routes!(nodes::battery::wake))
        .add(OPERATOR, routes!(backups::files::files))
        .add(OPERATOR, routes!(backups::files::download))
        .add(ADMIN, routes!(backups::recovery::from_target))
        .router
}

/// Returns the endpoint that the leader handles unless the only voter is absent.
fn confirm_off_route() -> GuardedRouter {
    let routing = from_fn(nodes::absent_voter::route);
    let route = routes!(nodes::power::confirm_off).map(|it| it.route_layer(routing));
    GuardedRouter { router: OpenApiRouter::default(), led: false }.add(ADMIN, route)
}

/// Returns the endpoints that the leader handles.
fn leader_routes() -> OpenApiRouter<Api> {
    GuardedRouter { led: true, ..confirm_off_route() }
        .add(RequiredRole::All(Role::Integration), routes!(cluster::cluster))
        .add(ADMIN, routes!(cluster::arming::disarm))
        .add(ADMIN, routes!(cluster::arming::arm))
        .add(ADMIN, routes!(cluster::timing::change_timing))
        .add(OPERATOR, routes!(cluster::git::get, cluster::git::put, cluster::git::delete))
        .add(VIEWER, routes!(cluster::quorum))
        .add(VIEWER, routes!(forecast::forecast))
        .add(VIEWER, routes!(forecast::rebalance))
        .add(VIEWER, routes!(cluster::orphans))
        .add(VIEWER, routes!(cluster::orphan))
        .add(OPERATOR, routes!(orphans::fork))
        .add(OPERATOR, routes!(orphans::promote))
        .add(OPERATOR, routes!(orphans::discard))
        .add(RequiredRole::Some(Role::Integration), routes!(grains::list))
        .add(RequiredRole::Some(Role::Operator), routes!(grains::create))
        .add(RequiredRole::Grain(Role::Integration), routes!(grains::get))
        .add(RequiredRole::Some(Role::Integration), routes!(availability::list))
        .add(RequiredRole::Grain(Role::Integration), routes!(availability::get))
        .add(RequiredRole::Some(Role::Integration), routes!(routes::list))
        .add(ADMIN, routes!(settings::tunnels::file))
        .add(GRAIN_OPERATOR, routes!(grains::put, grains::patch, grains::delete))
        .add(GRAIN_OPERATOR, routes!(names::rename_grain))
        .add(OPERATOR, routes!(grains::undelete))
        .add(HANDLE, routes!(grains::actions::start))
        .add(HANDLE, routes!(grains::actions::stop))
        .add(HANDLE, routes!(grains::actions::restart))
        .add(HANDLE, routes!(grains::maintenance::maintenance))
        .add(GRAIN_OPERATOR, routes!(grains::actions::migrate))
        .add(GRAIN_OPERATOR, routes!(grains::actions::failover))
        .add(HANDLE, routes!(grains::actions::snapshot))
        .add(GRAIN_VIEWER, routes!(snapshots::snapshots))
        .add(GRAIN_OPERATOR, routes!(snapshots::removal::remove_snapshot))
        .add(HANDLE, routes!(grains::actions::restore))
        .add(OPERATOR, routes!(grains::actions::clone))
        .add(VIEWER, routes!(grains::actions::placement))
        .add(VIEWER, routes!(grains::actions::place_new))
        .add(RequiredRole::All(Role::Integration), routes!(nodes::list))
        .add(RequiredRole::Invitation, routes!(nodes::join))
        .add(RequiredRole::Invitation, routes!(nodes::invitation))
        .add(RequiredRole::All(Role::Integration), routes!(nodes::get))
        .add(ADMIN, routes!(nodes::put, nodes::delete))
        .add(ADMIN, routes!(names::rename_node))
        .add(ADMIN, routes!(nodes::drain))
        .add(ADMIN, routes!(nodes::undrain))
        .add(ADMIN, routes!(nodes::cordon))
        .add(ADMIN, routes!(nodes::uncordon))
        .add(OPERATOR, routes!(nodes::battery::power))
        .add_kind::<kind::Policies>(VIEWER, ADMIN)
        .add_kind::<kind::Networks>(VIEWER, ADMIN)
        .add_kind::<kind::Notifiers>(VIEWER, ADMIN)
        .add(VIEWER, routes!(templates::list))
        .add(VIEWER, routes!(templates::get))
        .add(ADMIN, routes!(templates::delete))
        .add(ADMIN, routes!(images::prune))
        .add(OPERATOR, routes!(images::newer))
        .add(RequiredRole::Some(Role::Viewer), routes!(operations::list))
        .add(RequiredRole::Some(Role::Viewer), routes!(operations::get))
        .add(RequiredRole::Some(Role::Owner), routes!(operations::cancel))
        .add(RequiredRole::Some(Role::Viewer), routes!(events::events))
        .add(OPERATOR, routes!(manifests::apply::apply))
        .add(OPERATOR, routes!(manifests::prepare::prepare))
        .add(OPERATOR, routes!(manifests::project::merge))
        .router
        .merge(access_routes())
        .merge(backup_routes())
        .merge(volume_routes())
}

/// Returns the endpoints for secrets, tokens, logins and the audit log that the leader handles.
fn access_routes() -> OpenApiRouter<Api> {
    GuardedRouter { router: OpenApiRouter::default(), led: true }
        .add(OPERATOR, routes!(secrets::list))
        .add(OPERATOR, routes!(secrets::put, secrets::delete))
        .add(OPERATOR, routes!(secrets::diff))
        .add(
            OPERATOR,
            routes!(manifests::source::get, manifests::source::put, manifests::source::edit),
        )
        .add(ADMIN, routes!(access::tokens::list, access::tokens::create))
        .add(ADMIN, routes!(access::tokens::revoke))
        .add(ADMIN, routes!(browser::session::create_link))
        .add(RequiredRole::Nothing, routes!(browser::passkeys::challenge))
        .add(RequiredRole::Some(Role::Viewer), routes!(browser::passkeys::add))
        .add(RequiredRole::Some(Role::Viewer), routes!(access::login::view))
        .add(RequiredRole::Nothing, routes!(access::login::begin))
        .add(RequiredRole::Nothing, routes!(access::login::end))
        .add(RequiredRole::Some(Role::Integration), routes!(access::login::logout))
        .add(ADMIN, routes!(access::audit::audit))
        .router
}

/// Returns the endpoints for volumes, which the leader handles.
fn volume_routes() -> OpenApiRouter<Api> {
    GuardedRouter { router: OpenApiRouter::default(), led: true }
        .add(RequiredRole::Some(Role::Integration), routes!(volumes::list))
        .add(RequiredRole::Some(Role::Operator), routes!(volumes::create))
        .add(RequiredRole::Grain(Role::Integration), routes!(volumes::get))
        .add(GRAIN_OPERATOR, routes!(volumes::put, volumes::delete))
        .add(ADMIN, routes!(volumes::release))
        .router
}

/// Returns the endpoints for backups that the leader handles.
fn backup_routes() -> OpenApiRouter<Api> {
    GuardedRouter { router: OpenApiRouter::default(), led: true }
        .add_kind::<kind::Targets>(VIEWER, ADMIN)
        .add(ADMIN, routes!(backups::targets::unlock))
        .add(ADMIN, routes!(backups::targets::init))
        .add(OPERATOR, routes!(backups::targets::verify))
        .add(VIEWER, routes!(backups::list))
        .add(OPERATOR, routes!(backups::request))
        .add(OPERATOR, routes!(backups::restore))
        .add(ADMIN, routes!(backups::discard))
        .add(ADMIN, routes!(backups::keep))
        .add(VIEWER, routes!(backups::simulation))
        .add(ADMIN, routes!(backups::recovery::get_key, backups::recovery::put_key))
        .add(ADMIN, routes!(backups::recovery::from_pools))
        .router
}

/// Returns the OpenAPI document of the API.
#[must_use]
pub fn openapi() -> OpenApi {
    let (led, mut all) = (leader_routes().into_openapi(), local_routes().into_openapi());
    all.merge(led.clone());
    openapi::complete(all, &led)
}

/// Returns this document.
#[utoipa::path(get, path = "/v1/openapi.json", tag = "cluster", operation_id = "openapi",
    responses((status = 200, description = "OpenAPI 3.1", body = Object)))]
async fn openapi_document(head: input::Head) -> error::ApiResult {
    head.query(&[])?;
    Ok(([(header::CONTENT_TYPE, "application/json")], openapi_json()).into_response())
}

/// Returns the OpenAPI document as JSON. The text is created only once.
fn openapi_json() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| openapi().to_pretty_json().unwrap_or_default())
}
