//! Checks what clients may do. Every endpoint requires a role, and clients without a role cannot find out which
//! endpoints exist.
//!
//! **Invariant:** the role is checked before the body is read and before the request is forwarded to another node.
//! Clients that are limited to some grains see no others.

use axum::Extension;
use axum::body::{Body, HttpBody as _};
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{MatchedPath, RawPathParams, Request, State};
use axum::middleware::Next;
use http_body_util::BodyExt as _;
use scrap_schema::access::Role;
use scrap_schema::problem::{Code, Problem};

use super::authentication;
use super::forwarded_identity::{HEADER_CLIENT_IDENTITY, HEADER_HOP};
use super::principal::{GrainScope, Principal, PrincipalSource};
use crate::api::request::error::{AlreadyAudited, ApiError, ApiResult};
use crate::api::request::state::Api;
use crate::api::server::connection_limit::ConnectionSlot;
use crate::api::server::serve::ClientAddress;
use crate::trust::Caller;

/// The health checks.
const HEALTH_ENDPOINTS: [&str; 2] = ["/livez", "/readyz"];

/// The permission that an endpoint requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequiredRole {
    /// None, because the content is public.
    Nothing,
    /// An invitation or the role `admin`.
    Invitation,
    /// At least this role for all grains.
    All(Role),
    /// At least this role for the grain in the path.
    Grain(Role),
    /// At least this role. The handler shows only the grains that the client may see.
    Some(Role),
}

impl RequiredRole {
    /// Returns the role, or `None` for public endpoints.
    pub(crate) fn role(self) -> Option<Role> {
        match self {
            Self::Nothing => None,
            Self::Invitation => Some(Role::Join),
            Self::All(role) | Self::Grain(role) | Self::Some(role) => Some(role),
        }
    }
}

/// Identifies the client, once for each request.
pub(crate) async fn authenticate_layer(
    State(api): State<Api>,
    mut request: Request,
    next: Next,
) -> ApiResult {
    let caller = request.extensions().get::<Caller>().copied().unwrap_or_default();
    if caller.node().is_none() {
        // Only nodes forward requests, so ignore these headers from other clients.
        request.headers_mut().remove(HEADER_HOP);
        request.headers_mut().remove(HEADER_CLIENT_IDENTITY);
    }
    // Health checks must not wait for the database of users.
    if is_health_check(&request) {
        return Ok(next.run(request).await);
    }
    // The node that forwarded the request has counted the client already.
    let from = request.extensions().get::<ClientAddress>().map(|origin| origin.0);
    let member = caller.node().is_some_and(|node| !api.daemon.consensus.is_removed(node));
    let from = from.filter(|_| !member);
    let (mut principal, guessed) =
        authentication::authenticate(&api, caller, request.headers()).await;
    if let (PrincipalSource::Unknown(_), Some(from)) = (&principal.source, from) {
        principal.who = format!("unauthenticated client at {from}");
    }
    // The connection of a node carries requests of many clients, so it belongs to no account.
    if let (Some(_), false, Some(slot)) =
        (principal.role, member, request.extensions().get::<ConnectionSlot>())
    {
        slot.assign_to_account(&principal.account, api.daemon.limits.allowance.at_once);
    }
    api.daemon.limits.count_request(&principal, from)?;
    let under_way = api.daemon.limits.count_running_request(&principal, &api.node_name())?;
    if let Some(invitation) = guessed {
        authentication::record_failed_invitation(&api, invitation);
    }
    let (client, description) = (principal.clone(), audit_description(&request, &principal));
    request.extensions_mut().insert(principal);
    let response = next.run(request).await;
    // A forwarded request is recorded by the node that rejected it.
    if let Some(problem) = response.extensions().get::<Problem>()
        && matches!(problem.code, Code::Unauthenticated | Code::Forbidden)
        && response.extensions().get::<AlreadyAudited>().is_none()
        && api.daemon.limits.may_audit_refusal(&client)
    {
        api.daemon.audit_buffer.record(&client.who, &description, Some(&problem.detail));
    }
    Ok(match under_way {
        // A stream counts as a running request until it ends.
        Some(under_way) if response.body().size_hint().exact().is_none() => response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _until_its_end = &under_way;
                frame
            }))
        }),
        Some(_) | None => response,
    })
}

/// Middleware of every endpoint: checks that the client has the required role.
pub(crate) async fn check_role(
    State(needed): State<RequiredRole>,
    request: Request,
    next: Next,
) -> ApiResult {
    match needed {
        RequiredRole::Nothing => require_tls(&request)?,
        RequiredRole::Invitation if of(&request)?.invitation().is_some() => (),
        RequiredRole::Invitation => of(&request)?.authorize(Role::Admin)?,
        RequiredRole::All(role) => of(&request)?.authorize(role)?,
        RequiredRole::Grain(role) | RequiredRole::Some(role) => {
            of(&request)?.authorize_for_some_grains(role)?;
        }
    }
    Ok(next.run(request).await)
}

/// Requires TLS for public endpoints. Without TLS only the health checks are available.
fn require_tls(request: &Request) -> ApiResult<()> {
    match (request.extensions().get::<Caller>(), of(request)) {
        (Some(Caller::Plaintext), Ok(principal)) => {
            principal.authorize_for_some_grains(Role::Integration)
        }
        _ => Ok(()),
    }
}

/// Returns the method and the path of a request for the audit log.
fn audit_description(request: &Request, principal: &Principal) -> String {
    let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let path = match principal.source {
        // An unauthenticated client could send a new path each time.
        PrincipalSource::Unknown(_) => route.unwrap_or("an unknown path"),
        PrincipalSource::Token(..)
        | PrincipalSource::User(_)
        | PrincipalSource::UserElsewhere(_) => request.uri().path(),
    };
    format!("{} {path}", request.method())
}

/// Middleware that rejects requests for grains that the client may not see. It runs behind `require_leader`, so it
/// checks the same state that the response is based on.
pub(crate) async fn enforce_scope(
    Extension(api): Extension<Api>,
    path: Result<RawPathParams, RawPathParamsRejection>,
    mut request: Request,
    next: Next,
) -> ApiResult {
    let path = path.map_err(|_| ApiError::new(Code::BadRequest, "the path is not UTF-8"))?;
    let name = path.iter().find_map(|(key, value)| (key == "name").then_some(value));
    let grains = of(&request)?.grains.clone();
    if !grains.is_empty() {
        let scope = GrainScope { name: name.unwrap_or_default().to_owned(), grains };
        api.read(|cluster| scope.check_valid(cluster))?;
        request.extensions_mut().insert(scope);
    }
    Ok(next.run(request).await)
}

/// Returns whether the request is a health check.
pub(crate) fn is_health_check(request: &Request) -> bool {
    HEALTH_ENDPOINTS.contains(&request.uri().path())
}

/// Checks that the client may find out which endpoints exist.
///
/// # Errors
/// If it may not.
pub(crate) fn check_may_list_endpoints(request: &Request) -> ApiResult<()> {
    match is_health_check(request) {
        true => Ok(()),
        false => of(request)?.authorize_for_some_grains(Role::Integration),
    }
}

/// Returns the client of a request.
fn of(request: &Request) -> ApiResult<&Principal> {
    Principal::of(request.extensions())
}

/// Returns the name of the client for an action that changes no state but is in the audit log. The action counts as a
/// change.
///
/// # Errors
/// If the client has reached its limit for changes.
pub(crate) fn count_audited_action(api: &Api, request: &Request) -> ApiResult<String> {
    let principal = of(request)?;
    api.daemon.limits.count_change(principal)?;
    Ok(principal.who.clone())
}

/// Returns the name of the client.
pub(crate) fn client_name(request: &Request) -> String {
    of(request)
        .map_or_else(|_| "unauthenticated client".to_owned(), |principal| principal.who.clone())
}
