//! The HTTP API `/v1`: parses requests strictly, proposes changes to the consensus and returns views. One file for each
//! kind of object.
//!
//! `authentication` identifies clients, and `authorization` checks their role (`docs/decisions/0036-roles.md`,
//! `docs/decisions/0037-tokens.md`). The API makes no decisions about grains or nodes. Only `error` maps problems to
//! HTTP statuses.
//!
//! **Invariant:** every endpoint states the role that it requires, or that it is public. The role is checked before the
//! body is read and before the request is forwarded. A client that is limited to some grains sees no others. A change
//! is one log entry, so a broken connection never leaves half of it. Only the purge of a grain that is not in the trash
//! or has orphans needs several, and continues without its client.
//!
//! **Never:** keep state of the cluster, or use the threads of consensus, leases and grains. So requests cannot delay
//! them.

mod apply;
mod arm;
mod audit;
mod authentication;
mod authorization;
mod backup_files;
mod backups;
mod battery;
mod changes;
mod child_datasets;
mod cluster;
mod connection_limit;
mod daemon;
mod error;
mod events;
mod exec;
mod exec_stream;
mod forward;
mod forwarded_identity;
mod grain_actions;
mod grain_files;
mod grains;
mod health;
mod input;
mod keyed_semaphore;
mod leader_routing;
mod left_out;
pub(crate) mod limits;
mod linger;
mod login;
mod logs;
mod maintenance;
mod manifests;
mod merge;
pub(crate) mod metrics;
mod names;
mod networks;
mod node_logs;
mod nodes;
mod openapi;
mod operations;
mod orphan_files;
mod orphans;
mod owner_proxy;
mod policies;
mod power;
mod principal;
mod proxy;
mod recovery;
mod request_log;
mod secrets;
mod selector;
mod serve;
mod services;
mod snapshot_files;
mod snapshot_removal;
mod snapshots;
mod state;
mod stream_guard;
mod targets;
mod templates;
mod terminal;
mod tokens;
mod view;

use std::sync::{Arc, OnceLock};

use axum::extract::Request;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::{Extension, Router};
use utoipa::openapi::OpenApi;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;

pub use crate::config::{ConnectionLimits, RateLimits};
use crate::raft::Consensus;
use authorization::RequiredRole;
use scrap_schema::access::Role;
use state::Api;

pub use daemon::Daemon;
pub use limits::ClientLimits;
pub(crate) use limits::client_prefix;
pub use serve::{ApiListener, serve};

/// Returns the API of a node whose host backends are not open yet. It rejects every request, and states the reason if
/// the client may read it.
pub(crate) fn not_ready(consensus: &Consensus, why: &str) -> Router {
    let (consensus, why) = (consensus.clone(), error::ApiError::not_ready(why));
    let for_anonymous =
        error::ApiError::not_ready("see its log, or repeat the request with a token");
    Router::new().fallback(async move |request: Request| {
        let caller = request.extensions().get().copied().unwrap_or_default();
        let may_read = authentication::may_read_status(&consensus, caller, request.headers());
        if may_read { why.clone() } else { for_anonymous.clone() }
    })
}

/// Returns the router of the whole API.
pub fn routes(daemon: Arc<Daemon>) -> Router {
    let api = Api { daemon };
    let (router, _) = local_routes().merge(leader_routes()).split_for_parts();
    router
        .fallback(request_log::not_found)
        .method_not_allowed_fallback(request_log::method_not_allowed)
        .with_state(api.clone())
        .layer(Extension(api.clone()))
        .layer(from_fn_with_state(api, authorization::authenticate_layer))
        .layer(from_fn(request_log::trace_request))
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
            methods = methods.route_layer(from_fn(authorization::enforce_scope));
        }
        if self.led {
            methods = methods.route_layer(from_fn(leader_routing::require_leader));
        }
        // The last layer runs first, so a request of a client without the role is never forwarded.
        let methods = methods.route_layer(from_fn_with_state(needed, authorization::check_role));
        Self { router: self.router.routes((schemas, paths, methods)), led: self.led }
    }
}

/// Returns the endpoints that need no leader. This node handles the requests, or forwards them to the node that has the
/// data.
fn local_routes() -> OpenApiRouter<Api> {
    let router = GuardedRouter { router: OpenApiRouter::default(), led: false };
    router
        .add(RequiredRole::Nothing, routes!(health::livez))
        .add(RequiredRole::Nothing, routes!(health::readyz))
        .add(RequiredRole::All(Role::Integration), routes!(metrics::metrics))
        .add(RequiredRole::Some(Role::Integration), routes!(cluster::info))
        .add(RequiredRole::Nothing, routes!(tokens::authority))
        .add(VIEWER, routes!(cluster::hash))
        .add(RequiredRole::Some(Role::Integration), routes!(openapi_document))
        .add(HANDLE, routes!(logs::logs))
        .add(HANDLE, routes!(exec::exec))
        .add(HANDLE, routes!(forward::forward))
        .add(HANDLE, routes!(terminal::console))
        .add(GRAIN_VIEWER, routes!(services::services))
        .add(HANDLE, routes!(snapshot_files::files))
        .add(HANDLE, routes!(snapshot_files::download))
        .add(HANDLE, routes!(grain_files::upload))
        .add(OPERATOR, routes!(orphans::diff))
        .add(OPERATOR, routes!(orphan_files::files))
        .add(OPERATOR, routes!(orphan_files::download))
        .add(OPERATOR, routes!(orphan_files::changes))
        .add(OPERATOR, routes!(orphan_files::copy))
        .add(OPERATOR, routes!(orphans::view, orphans::unmount))
        .add(ADMIN, routes!(node_logs::node_logs))
        .add(ADMIN, routes!(templates::import))
        .add(ADMIN, routes!(power::fence_test))
        .add(OPERATOR, routes!(battery::wake))
        .add(OPERATOR, routes!(backup_files::files))
        .add(OPERATOR, routes!(backup_files::download))
        .add(ADMIN, routes!(recovery::from_target))
        .router
}

/// Returns the endpoints that the leader handles.
fn leader_routes() -> OpenApiRouter<Api> {
    let router = GuardedRouter { router: OpenApiRouter::default(), led: true };
    router
        .add(RequiredRole::All(Role::Integration), routes!(cluster::cluster))
        .add(ADMIN, routes!(arm::disarm))
        .add(ADMIN, routes!(arm::arm))
        .add(VIEWER, routes!(cluster::quorum))
        .add(VIEWER, routes!(cluster::orphans))
        .add(VIEWER, routes!(cluster::orphan))
        .add(OPERATOR, routes!(orphans::fork))
        .add(OPERATOR, routes!(orphans::promote))
        .add(OPERATOR, routes!(orphans::discard))
        .add(RequiredRole::Some(Role::Integration), routes!(grains::list))
        .add(RequiredRole::Some(Role::Operator), routes!(grains::create))
        .add(RequiredRole::Grain(Role::Integration), routes!(grains::get))
        .add(GRAIN_OPERATOR, routes!(grains::put, grains::patch, grains::delete))
        .add(GRAIN_OPERATOR, routes!(names::rename_grain))
        .add(OPERATOR, routes!(grains::undelete))
        .add(HANDLE, routes!(grain_actions::start))
        .add(HANDLE, routes!(grain_actions::stop))
        .add(HANDLE, routes!(grain_actions::restart))
        .add(HANDLE, routes!(maintenance::maintenance))
        .add(GRAIN_OPERATOR, routes!(grain_actions::migrate))
        .add(GRAIN_OPERATOR, routes!(grain_actions::failover))
        .add(HANDLE, routes!(grain_actions::snapshot))
        .add(GRAIN_VIEWER, routes!(snapshots::snapshots))
        .add(GRAIN_OPERATOR, routes!(snapshot_removal::remove_snapshot))
        .add(HANDLE, routes!(grain_actions::restore))
        .add(OPERATOR, routes!(grain_actions::clone))
        .add(VIEWER, routes!(grain_actions::placement))
        .add(VIEWER, routes!(grain_actions::place_new))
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
        .add(ADMIN, routes!(power::confirm_off))
        .add(OPERATOR, routes!(battery::power))
        .add(ADMIN, routes!(tokens::list, tokens::create))
        .add(ADMIN, routes!(tokens::revoke))
        .add(RequiredRole::Some(Role::Viewer), routes!(login::view))
        .add(RequiredRole::Nothing, routes!(login::begin))
        .add(RequiredRole::Nothing, routes!(login::end))
        .add(RequiredRole::Some(Role::Integration), routes!(login::logout))
        .add(ADMIN, routes!(audit::audit))
        .add(OPERATOR, routes!(secrets::list))
        .add(OPERATOR, routes!(secrets::put, secrets::delete))
        .add(VIEWER, routes!(policies::list))
        .add(VIEWER, routes!(policies::get))
        .add(ADMIN, routes!(policies::put, policies::delete))
        .add(VIEWER, routes!(networks::list))
        .add(VIEWER, routes!(networks::get))
        .add(ADMIN, routes!(networks::put, networks::delete))
        .add(VIEWER, routes!(templates::list))
        .add(VIEWER, routes!(templates::get))
        .add(ADMIN, routes!(templates::delete))
        .add(RequiredRole::Some(Role::Viewer), routes!(operations::list))
        .add(RequiredRole::Some(Role::Viewer), routes!(operations::get))
        .add(RequiredRole::Some(Role::Owner), routes!(operations::cancel))
        .add(RequiredRole::Some(Role::Viewer), routes!(events::events))
        .add(OPERATOR, routes!(apply::apply))
        .router
        .merge(backup_routes())
}

/// Returns the endpoints for backups that the leader handles.
fn backup_routes() -> OpenApiRouter<Api> {
    let router = GuardedRouter { router: OpenApiRouter::default(), led: true };
    router
        .add(VIEWER, routes!(targets::list))
        .add(VIEWER, routes!(targets::get))
        .add(ADMIN, routes!(targets::put, targets::delete))
        .add(ADMIN, routes!(targets::unlock))
        .add(ADMIN, routes!(targets::init))
        .add(OPERATOR, routes!(targets::verify))
        .add(VIEWER, routes!(backups::list))
        .add(OPERATOR, routes!(backups::request))
        .add(OPERATOR, routes!(backups::restore))
        .add(ADMIN, routes!(backups::discard))
        .add(ADMIN, routes!(backups::keep))
        .add(VIEWER, routes!(backups::simulation))
        .add(ADMIN, routes!(recovery::get_key, recovery::put_key))
        .add(ADMIN, routes!(recovery::from_pools))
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
    let mut response = axum::response::Response::new(openapi_json().into());
    let json = axum::http::HeaderValue::from_static("application/json");
    response.headers_mut().insert(axum::http::header::CONTENT_TYPE, json);
    Ok(response)
}

/// Returns the OpenAPI document as JSON. The text is created only once.
fn openapi_json() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| openapi().to_pretty_json().unwrap_or_default())
}
