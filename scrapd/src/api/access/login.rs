//! `/v1/login`: a user who logs in with an identity provider receives a token that is valid for some hours. The leader
//! handles logins, so the section `[login]` of the configuration must be the same on every node.

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use scrap_schema::access::{Grant, Role};
use scrap_schema::api::{
    LOGIN_PREFIX, LoginBody, LoginCompletion, LoginStarted, LoginView, TokenMade,
};
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::spec::{Labels, validate_labels};
use tokio::sync::Semaphore;

use super::oidc::{Login, LoginError, Person};
use super::principal::PrincipalSource;
use super::tokens;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::Api;

/// Maximum number of logins at the same time. The leader waits for the provider in each of them.
static BUSY: Semaphore = Semaphore::const_new(BUSY_MAX);
const BUSY_MAX: usize = 64;
/// Maximum length of the user's name in the name of a token.
const USER_NAME_MAX: usize = 30;

fn login(api: &Api) -> ApiResult<&Login> {
    api.daemon.login.as_ref().ok_or_else(|| {
        let detail = format!("no identity provider is configured on node {}, the leader", api.node_name());
        ApiError::new(Code::NotFound, detail).hint(
            "add the same section [login] to scrapd.toml on every node, or use tokens: `scrapctl token create NAME`",
        )
    })
}

/// Converts an error of a login. Only the log contains details of the configuration, because unauthenticated clients
/// can cause such errors, too.
fn failure(api: &Api, error: &LoginError) -> ApiError {
    let detail = error.to_string();
    let here = api.node_name();
    match error {
        LoginError::Silent(_) => {
            tracing::warn!(detail, "users cannot log in");
            ApiError::unavailable("the identity provider does not respond")
        }
        LoginError::Wrong(_) => {
            tracing::warn!(detail, "users cannot log in");
            let detail = format!("logins are not configured correctly: see the log of node {here}");
            ApiError::new(Code::Unsupported, detail)
                .hint("use a token instead: `scrapctl token create NAME` on a node")
        }
        LoginError::Refused(_) => {
            ApiError::new(Code::Forbidden, detail).hint("log in again: `scrapctl login`")
        }
        LoginError::Strange(_) => {
            ApiError::new(Code::BadRequest, detail).hint("start a new login with `POST /v1/login`")
        }
    }
}

/// Returns the identity provider, and a connection string without a token.
#[utoipa::path(get, path = "/v1/login", tag = "tokens",
    responses((status = 200, description = "The identity provider", body = LoginView)))]
pub(crate) async fn view(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    let issuer = login(&api)?.config().issuer.clone();
    let pass = tokens::connection_string(&api, None)?.expose_secret();
    Ok(api.json(LoginView { issuer, pass }))
}

/// Starts a login and returns the page that the user has to open.
#[utoipa::path(post, path = "/v1/login", tag = "tokens",
    request_body = LoginBody,
    responses((status = 200, description = "The page to open", body = LoginStarted)))]
pub(crate) async fn begin(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let login = login(&api)?;
    let LoginBody { redirect } = request.json_or_default()?;
    let _busy = acquire_login_slot()?;
    let begun = login.begin(redirect).await.map_err(|error| failure(&api, &error))?;
    Ok(tokens::no_store((StatusCode::OK, Json(begun))))
}

fn acquire_login_slot() -> ApiResult<tokio::sync::SemaphorePermit<'static>> {
    BUSY.try_acquire().map_err(|_| {
        ApiError::new(Code::TooManyRequests, "too many logins are in progress")
            .hint("try again in a moment")
            .retry_in(5)
    })
}

/// Completes a login and returns a token.
///
/// Waits a short time until the user has approved the login. If the approval is still missing, the response is 202.
#[utoipa::path(post, path = "/v1/login/token", tag = "tokens",
    request_body = LoginCompletion,
    responses((status = 201, description = "The token with its secret", body = TokenMade),
              (status = 202, description = "The user has not approved the login yet. Repeat the request")))]
pub(crate) async fn end(api: Api, mut request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let shown: LoginCompletion = request.json()?;
    let login = login(&api)?;
    let busy = acquire_login_slot()?;
    // Unauthenticated clients must not block other logins, so the wait is shorter if many logins are in progress.
    let is_crowded = BUSY.available_permits() < BUSY_MAX / 2;
    let person = login.end(shown, is_crowded).await.map_err(|error| failure(&api, &error))?;
    drop(busy);
    let Some(person) = person else {
        return Ok((StatusCode::ACCEPTED, Json(serde_json::json!({}))).into_response());
    };
    let who = format!("{} of {}", person.name, login.config().issuer);
    let grant = grant_for(login, &person).map_err(|failure| {
        api.daemon.audit_buffer.record(&who, "login", Some(&failure.problem.detail));
        failure.mark_audited()
    })?;
    api.daemon.limits.count_login(&who)?;
    request.principal.who = who;
    tokens::create_token(&api, &request, token_name(&person.name)?, grant).await
}

/// Returns the permissions of a user.
fn grant_for(login: &Login, person: &Person) -> ApiResult<Grant> {
    let Some(role) = login.role(person) else {
        let detail = format!("{} is not in a group that has a role in this cluster", person.name);
        return Err(ApiError::new(Code::Forbidden, detail).hint(
            "add the user at the identity provider to a group that has a role in the section [login] of scrapd.toml",
        ));
    };
    let mut grains = Labels::new();
    if role == Role::Owner {
        grains.insert("owner".to_owned(), person.name.clone());
        if let Some(fault) = validate_labels(&grains).first() {
            return Err(ApiError::new(Code::Forbidden, fault.detail.clone())
                .hint("the label `owner` of a grain contains the name of the user: use a simpler name at the identity provider, or another `name_claim`"));
        }
    }
    let until = scrap_host::os::clock::wall() + login.config().lifetime;
    Ok(Grant { role, grains, node: None, until })
}

/// Returns a name for a token. It contains the user's name, so that admins find it in a list.
fn token_name(person: &str) -> ApiResult<Name> {
    let character =
        |character: char| if character.is_ascii_alphanumeric() { character } else { '-' };
    let person: String = person.to_lowercase().chars().map(character).take(USER_NAME_MAX).collect();
    tokens::unique_name(&format!("{LOGIN_PREFIX}{person}-"))
}

/// Logs out: revokes the token of this request.
#[utoipa::path(delete, path = "/v1/login/{name}", operation_id = "leave", tag = "tokens",
    params(("name" = String, Path, description = "The name of that token")),
    responses((status = 204, description = "It was removed")))]
pub(crate) async fn logout(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    let name: Name = name.parse()?;
    if !matches!(&request.principal.source, PrincipalSource::Token(own, _) if *own == name) {
        let detail = "only the token of the request itself can be revoked here";
        return Err(ApiError::new(Code::NotFound, detail)
            .hint("an admin can revoke other tokens: `scrapctl token revoke TOKEN`"));
    }
    api.propose_and_confirm(&request, Command::RevokeToken { name }).await
}

#[cfg(test)]
mod tests {
    use scrap_schema::api::is_login;

    use super::*;

    #[test]
    fn every_user_name_results_in_a_valid_token_name() {
        for person in ["ana", "Ana.Lu@example.org", "-", "ö", &"x".repeat(300), "a\nb"] {
            let name = token_name(person).unwrap();
            assert!(is_login(&name) && name.as_str().len() < 60, "{name}");
            assert_ne!(name, token_name(person).unwrap());
        }
    }
}
