//! `/v1/tokens`: tokens for users, programs and new machines. The secret of a token is returned only once, when it is
//! created.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use scrap_decide::state::cluster::{Cluster, Node, TokenState};
use scrap_host::os::clock;
use scrap_schema::access::{Device, Grant, Invited, Role};
use scrap_schema::api::{TokenBody, TokenMade, TokenView};
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::spec::Labels;
use scrap_schema::unit::Span;
use scrap_wire::{ConnectionString, Token};

use super::authentication::digest_of;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::{Api, json_response};
use crate::logging::chain;

/// Default and maximum validity of a token.
const YEAR: Span = Span::from_secs(365 * 24 * 3_600);
pub(crate) const LONGEST: Span = Span::from_secs(10 * 365 * 24 * 3_600);
/// Default and maximum validity of an invitation.
const HOUR: Span = Span::from_secs(3_600);
const DAY: Span = Span::from_secs(24 * 3_600);
/// Maximum number of nodes in a connection string.
const SERVERS_MAX: usize = 5;
/// Maximum number of characters in the name of a device.
const DEVICE_NAME_MAX: usize = 60;

pub(crate) fn view(cluster: &Cluster, name: &Name, token: &TokenState) -> TokenView {
    let Grant { role, grains, node, until } = token.grant.clone();
    let (by, created) = (token.by.clone(), token.created);
    let used = token.used.map(|node| cluster.node_name(node));
    let parent = token.ancestors().iter().rfind(|it| cluster.tokens.contains_key(*it)).cloned();
    TokenView {
        name: name.clone(),
        role,
        grains,
        node,
        by,
        created,
        until,
        used,
        device: token.device.as_ref().map(|it| it.name.clone()),
        last_use: token.last_use,
        passkey: token.passkey().is_some(),
        parent,
    }
}

/// Checks the name of a device. Events and the audit log contain it.
pub(crate) fn device_name(text: &str) -> ApiResult<String> {
    let is_plain = |it: char| it.is_alphanumeric() || " '’,.-_+/&()".contains(it);
    let text = text.trim();
    if (1..=DEVICE_NAME_MAX).contains(&text.chars().count()) && text.chars().all(is_plain) {
        return Ok(text.to_owned());
    }
    let detail =
        format!("the name of a device has 1 to {DEVICE_NAME_MAX} letters, digits and spaces");
    Err(ApiError::invalid("/device", &detail).hint("write for example: Ana's phone"))
}

/// Lists all tokens by name, without their secrets.
#[utoipa::path(get, path = "/v1/tokens", operation_id = "list_tokens", tag = "tokens",
    responses((status = 200, description = "Tokens by name", body = [TokenView])))]
pub(crate) async fn list(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    Ok(api.read(|cluster| {
        let tokens = cluster.tokens.iter();
        let views: Vec<TokenView> =
            tokens.map(|(name, token)| view(cluster, name, token)).collect();
        json_response(cluster.index, views)
    }))
}

/// Creates a token. Only this response contains its secret.
#[utoipa::path(post, path = "/v1/tokens", operation_id = "create_token", tag = "tokens",
    request_body = TokenBody,
    responses((status = 201, description = "The token with its secret", body = TokenMade)))]
pub(crate) async fn create(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let TokenBody { name, role, grains, node, expires } = request.json()?;
    create_token(&api, &request, name, checked_grant(role, grains, node, expires)?).await
}

/// Returns the permissions of a new token, if they are valid.
pub(crate) fn checked_grant(
    role: Role,
    grains: Labels,
    node: Option<Invited>,
    expires: Option<Span>,
) -> ApiResult<Grant> {
    let (usual, longest) = if role == Role::Join { (HOUR, DAY) } else { (YEAR, LONGEST) };
    let expires = expires.unwrap_or(usual);
    if expires > longest || expires == Span::ZERO {
        let detail = format!(
            "a token with the role {role} must be valid for more than 0 s and at most {}",
            longest.rounded()
        );
        return Err(ApiError::bad_value(Code::BadQuantity, "/expires", &detail));
    }
    let grant = Grant { role, grains, node, until: clock::wall() + expires };
    grant.check().map_err(|(why, hint)| ApiError::new(Code::BadRequest, why).hint(hint))?;
    Ok(grant)
}

/// Returns a new name for a token that begins with this text.
pub(crate) fn unique_name(prefix: &str) -> ApiResult<Name> {
    let number = uuid::Uuid::now_v7().simple().to_string();
    Ok(format!("{prefix}{}", number.get(24..).unwrap_or(&number)).parse()?)
}

/// Adds a new token to the cluster and responds with its secret.
pub(crate) async fn create_token(
    api: &Api,
    request: &ApiRequest,
    name: Name,
    grant: Grant,
) -> ApiResult {
    let (index, created) = add_token(api, request, name, grant, None).await?;
    let location = [(header::LOCATION, "/v1/tokens")];
    Ok(no_store((StatusCode::CREATED, location, json_response(index, created))))
}

/// Adds a new token to the cluster. Returns the log index, and the token with its secret.
pub(crate) async fn add_token(
    api: &Api,
    request: &ApiRequest,
    name: Name,
    grant: Grant,
    device: Option<Device>,
) -> ApiResult<(u64, TokenMade)> {
    let no_luck =
        |error| ApiError::internal(format!("this machine provides no random numbers: {error}"));
    let token = Token::generate(grant.role, name.clone()).map_err(no_luck)?;
    let digest = digest_of(&token).to_hex().to_string();
    let command = match (name.clone(), digest.clone(), device) {
        (name, digest, None) => Command::CreateToken { name, digest, grant },
        (name, digest, Some(it)) => {
            Command::AddDevice { name, digest, grant, device: Box::new(it) }
        }
    };
    api.propose(request, command).await?;
    let (index, created) = api.read(|cluster| {
        let created = cluster.tokens.get(&name).filter(|it| it.digest == digest);
        (cluster.index, created.map(|created| view(cluster, &name, created)))
    });
    let Some(view) = created else {
        // The request was repeated. Only the first response contained the secret.
        let detail = format!(
            "token {name} exists already: only the first response to this request contained its secret"
        );
        let hint =
            format!("revoke the token, then create it again: `scrapctl token revoke {name}`");
        return Err(ApiError::new(Code::Conflict, detail).hint(hint));
    };
    let pass = connection_string(api, Some(token.clone()))?.expose_secret();
    Ok((index, TokenMade { token: view, bearer: token.expose_secret(), pass }))
}

/// Forbids proxies and browsers to store a response.
pub(crate) fn no_store(response: impl IntoResponse) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], response).into_response()
}

/// Returns a connection string for this cluster. It begins with the voters, because they are replaced less often.
pub(crate) fn connection_string(api: &Api, token: Option<Token>) -> ApiResult<ConnectionString> {
    let voters = api.daemon.consensus.members().voters;
    let (cluster, servers) = api.read(|cluster| {
        // Workers must not receive tokens, so clients should not connect to them.
        let shown = |node: &&Node| !node.worker || voters.contains(&node.id);
        let mut nodes: Vec<_> = cluster.present_nodes().filter(shown).collect();
        nodes.sort_by_key(|node| (!voters.contains(&node.id), node.id));
        let servers = nodes.into_iter().map(|node| node.addresses.api.clone());
        let name = cluster.identity.as_ref().map(|identity| identity.name.clone());
        (name, servers.take(SERVERS_MAX).collect())
    });
    let cluster = cluster.ok_or_else(|| ApiError::unavailable("there is no cluster yet"))?;
    let roots = api.daemon.certificates.files.roots().map_err(|error| {
        tracing::error!(error = chain(&error), "cannot read the CA certificates");
        ApiError::internal("this node cannot read the CA certificates of the cluster: see its log")
    })?;
    ConnectionString::new(cluster, servers, &roots, token)
        .map_err(|error| ApiError::internal(error.to_string()))
}

/// Revokes a token and the passkeys that descend from it, and ends their open streams and sessions.
#[utoipa::path(delete, path = "/v1/tokens/{name}", tag = "tokens",
    responses((status = 204, description = "It was removed")))]
pub(crate) async fn revoke(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    let name: Name = name.parse()?;
    api.propose_and_confirm(&request, Command::RevokeToken { name }).await
}

/// Returns the certificates of the cluster CA, which verify the nodes (PEM).
#[utoipa::path(get, path = "/v1/authority", tag = "tokens",
    responses((status = 200, description = "Certificates", body = String, content_type = "application/x-pem-file")))]
pub(crate) async fn authority(api: Api, head: Head) -> ApiResult {
    head.query(&[])?;
    let roots = api.daemon.certificates.files.roots();
    let roots =
        roots.map_err(|_| ApiError::unavailable("this node cannot read the CA certificates"))?;
    let kind = [(header::CONTENT_TYPE, "application/x-pem-file")];
    Ok((kind, roots).into_response())
}
