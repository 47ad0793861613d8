//! `/v1/session`: signs a browser in and out, with a token, a one-time link or a passkey.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use ring::rand::{SystemRandom, generate};
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::routes;
use scrap_host::os::clock;
use scrap_schema::access::{Device, Grant, Role};
use scrap_schema::api::{LinkBody, LinkView, SessionBody, SessionUser, SessionView, is_login};
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::unit::Span;
use scrap_wire::dashboard::ROOT;

use super::{cookie, passkeys};
use crate::api::access::links::{LINKS_MAX, Link, is_for_member};
use crate::api::access::principal::{Principal, PrincipalSource};
use crate::api::access::{authentication, tokens};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head};
use crate::api::request::state::Api;
use crate::api::server::leader_routing;

/// How long a link can be opened.
const LINK_LIFETIME: Span = Span::from_secs(600);
/// How long a browser stays signed in by default.
const MONTH: Span = Span::from_secs(30 * 24 * 3_600);
/// Prefix of the names of tokens that a link or a passkey has created.
const LINK_PREFIX: &str = "link-";

/// Returns who the client is.
#[utoipa::path(get, path = "/v1/session", operation_id = "get_session", tag = "tokens",
    responses((status = 200, description = "The client, if it is signed in", body = SessionView)))]
pub(crate) async fn view(api: Api, principal: Principal, head: Head) -> ApiResult {
    head.query(&[])?;
    let session = api.read(|cluster| {
        let at_proxy = routes::dashboard_host(cluster).map(ToString::to_string);
        let passkey_hosts: Vec<_> =
            at_proxy.into_iter().chain(api.daemon.dashboard_name.clone()).collect();
        SessionView {
            user: user_of(cluster, principal),
            provider: api.daemon.login.is_some(),
            passkey_url: passkey_hosts.first().map(|_| url_of_dashboard(&api, cluster)),
            passkey_hosts,
        }
    });
    Ok(tokens::no_store(Json(session)))
}

fn url_of_dashboard(api: &Api, cluster: &Cluster) -> String {
    let at_proxy = routes::dashboard_host(cluster).map(ToString::to_string);
    format!("https://{}{ROOT}", at_proxy.unwrap_or_else(|| api.daemon.browser_address()))
}

fn user_of(cluster: &Cluster, principal: Principal) -> Option<SessionUser> {
    let token = passkeys::registering_token(cluster, &principal);
    let has_passkey = token.is_some_and(|(name, own)| {
        let mut passkeys = cluster.tokens.iter().filter(|it| it.1.passkey().is_some());
        passkeys.any(|(key, token)| token.descends_from(name) || own.descends_from(key))
    });
    Some(SessionUser {
        role: principal.role.filter(|role| *role != Role::Join)?,
        name: principal.who,
        grains: principal.grains,
        device: token.and_then(|it| it.1.device.as_ref()).map(|it| it.name.clone()),
        may_add_passkey: token.is_some(),
        has_passkey,
    })
}

/// Signs a browser in: the response sets a cookie with a token.
#[utoipa::path(post, path = "/v1/session", operation_id = "sign_in", tag = "tokens",
    request_body = SessionBody,
    responses((status = 204, description = "The browser is signed in")))]
pub(crate) async fn sign_in(api: Api, mut request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let SessionBody { token, code, passkey, device } = request.json()?;
    if token.is_none()
        && (code.is_some() || passkey.is_some())
        && let Some(response) = forward_to_leader(&api, &request).await?
    {
        return Ok(response);
    }
    let name = tokens::device_name(device.as_deref().unwrap_or("Browser"))?;
    let (grant, device) = match (token, code, passkey) {
        (Some(token), None, None) => return with_token(&api, token.trim()).await,
        (None, Some(code), None) => open_link(&api, &mut request, &code, name)?,
        (None, None, Some(response)) => {
            let (grant, device) =
                passkeys::authenticate(&api, &mut request, response, name).await?;
            (Grant { until: grant.until.min(clock::wall() + MONTH), ..grant }, device)
        }
        _ => {
            let detail = "the body needs either `token` or `code` or `passkey`";
            return Err(ApiError::new(Code::BadRequest, detail)
                .hint("`scrapctl ui --link --role admin` prints a link with a code"));
        }
    };
    let (name, lifetime) = (tokens::unique_name(LINK_PREFIX)?, grant.until.since(clock::wall()));
    let (_, created) = tokens::add_token(&api, &request, name, grant, Some(device)).await?;
    Ok(cookie::storing(&created.bearer, lifetime))
}

async fn with_token(api: &Api, token: &str) -> ApiResult {
    let (principal, guessed) = authentication::authenticate_token(api, token).await;
    if let Some(invitation) = guessed {
        authentication::record_failed_invitation(api, invitation);
    }
    let hint = "paste the whole token `scrap_…` that `scrapctl token create NAME` prints, with the role viewer or a higher one";
    principal.authorize_for_some_grains(Role::Viewer).map_err(|failure| failure.hint(hint))?;
    let until = api.read(|cluster| authentication::access_expiry(cluster, &principal));
    Ok(cookie::storing(token, until.map_or(Span::ZERO, |until| until.since(clock::wall()))))
}

/// Uses up a link, whose creator then is the client of the request. Returns the session for it.
fn open_link(
    api: &Api,
    request: &mut ApiRequest,
    code: &str,
    name: String,
) -> ApiResult<(Grant, Device)> {
    let link = api.links.take(code);
    let is_granted = |link: &Link| {
        api.read(|cluster| authentication::access_expiry(cluster, &link.creator)).is_some()
    };
    let Some(Link { grant, device, passkeys_until, creator, .. }) = link.filter(is_granted) else {
        let detail = "this link is not valid: it was opened already, its access was removed, it is older than 10 minutes, or the leader has changed";
        return Err(ApiError::new(Code::Unauthenticated, detail)
            .hint("create a new one: `scrapctl ui --link --role admin`, or `scrapctl ui --link --owner NAME`"));
    };
    request.principal = creator;
    let name = device.unwrap_or(name);
    Ok((grant, Device { name, ancestors: Vec::new(), passkeys_until, passkey: None }))
}

/// Returns the response of the leader, or `None` if this node leads.
async fn forward_to_leader(api: &Api, request: &ApiRequest) -> ApiResult<Option<Response>> {
    if api.daemon.consensus.leadership().borrow().is_leader {
        return Ok(None);
    }
    leader_routing::forward(api, request.to_request()).await.map(Some)
}

/// Signs a browser out: the response removes the cookie. If a link or a login has created its token, and there is a
/// leader, the token is revoked. Its passkeys stay valid.
#[utoipa::path(delete, path = "/v1/session", operation_id = "sign_out", tag = "tokens",
    responses((status = 204, description = "The browser is signed out")))]
pub(crate) async fn sign_out(api: Api, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    if let PrincipalSource::Token(name, _) = &request.principal.source
        && (is_login(name) || name.as_str().starts_with(LINK_PREFIX))
        && let Err(failure) = revoke(&api, &request, name).await
    {
        tracing::warn!(%name, detail = failure.problem.detail, "cannot revoke the token of a session");
    }
    Ok(cookie::storing("", Span::ZERO))
}

async fn revoke(api: &Api, request: &ApiRequest, name: &Name) -> ApiResult<()> {
    if forward_to_leader(api, request).await?.is_none() {
        api.propose(request, Command::SignOut { name: name.clone() }).await?;
    }
    Ok(())
}

/// Creates a link that signs one browser in. It can be opened for 10 minutes.
#[utoipa::path(post, path = "/v1/session/links", operation_id = "create_link", tag = "tokens",
    request_body = LinkBody,
    responses((status = 201, description = "The link", body = LinkView)))]
pub(crate) async fn create_link(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let LinkBody { role, grains, expires, device } = request.json()?;
    let device = device.as_deref().map(tokens::device_name).transpose()?;
    if role < Role::Viewer {
        return Err(ApiError::invalid(
            "/role",
            &format!("the role {role} cannot use the dashboard"),
        )
        .hint("use viewer, owner, operator or admin"));
    }
    let grant = tokens::checked_grant(role, grains, None, expires.or(Some(MONTH)))?;
    let random = generate::<[u8; 32]>(&SystemRandom::new());
    let random =
        random.map_err(|_| ApiError::internal("this machine provides no random numbers"))?;
    let code: String = blake3::Hash::from(random.expose()).to_hex().chars().take(32).collect();
    let passkeys_until = clock::wall() + expires.unwrap_or(tokens::LONGEST);
    let (creator, ends) = (request.principal, clock::boot_time() + LINK_LIFETIME);
    let has_member = api.read(|cluster| is_for_member(cluster, &grant));
    let link = Link { grant, device, passkeys_until, creator, ends, has_member };
    if !api.links.add(&code, link) {
        return Err(ApiError::new(
            Code::TooManyRequests,
            format!("{LINKS_MAX} links were not opened yet"),
        )
        .hint("they expire after 10 minutes"));
    }
    let at_proxy = api.read(|cluster| routes::dashboard_host(cluster).is_some());
    let has_certificate = at_proxy || api.daemon.dashboard_name.is_some();
    let url = format!("{}#code={code}", api.read(|cluster| url_of_dashboard(&api, cluster)));
    let valid_until = clock::wall() + LINK_LIFETIME;
    let view = LinkView { code, url, valid_until, has_certificate };
    Ok(tokens::no_store((StatusCode::CREATED, Json(view))))
}
