//! Passkeys: WebAuthn credentials with which a browser gets a session. Each one is a token without a secret.
//!
//! **Invariant:** a passkey has the permissions of the session that has added it, and ends when that is revoked.

use axum::Json;
use axum::http::StatusCode;
use scrap_decide::state::cluster::{Cluster, TokenState};
use scrap_schema::access::{Device, Grant, Passkey, Role};
use scrap_schema::api::{
    ChallengeBody, ChallengeView, PasskeyBody, PasskeyResponse, TokenView, is_login,
};
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use webauthn_rs::prelude as webauthn;

use crate::api::access::challenges::Ceremony;
use crate::api::access::principal::{Principal, PrincipalSource};
use crate::api::access::{authentication, tokens};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::ApiRequest;
use crate::api::request::state::{Api, json_response};

/// Limit of a stored credential. One with a large RSA key has 2 KiB.
const CREDENTIAL_MAX: usize = 8 << 10;
/// The place of the flags in the data of an authenticator, and the flag of a passkey that can be synchronised.
const FLAGS_OFFSET: usize = 32;
const BACKUP_ELIGIBLE: u8 = 0x08;

fn relying_party(host: &str) -> ApiResult<webauthn::Webauthn> {
    let build = || {
        let origin = webauthn::Url::parse(&format!("https://{host}")).ok()?;
        let builder = webauthn::WebauthnBuilder::new(host, &origin).ok()?;
        // A node and the proxy have different ports.
        builder.rp_name("SCRAP").allow_any_port(true).build().ok().filter(|_| host.len() <= 253)
    };
    build().ok_or_else(|| {
        ApiError::invalid("/host", "passkeys need a host name, and do not work with an IP address")
            .hint("give the dashboard a name: docs/dashboard.md#one-name-for-the-dashboard")
    })
}

/// Returns the token of a client that may add a passkey. An identity provider decides about its own users.
pub(super) fn registering_token<'c>(
    cluster: &'c Cluster,
    principal: &Principal,
) -> Option<(&'c Name, &'c TokenState)> {
    let PrincipalSource::Token(name, _) = &principal.source else { return None };
    let token = cluster.tokens.get_key_value(name);
    token.filter(|(name, token)| !is_login(name) && token.grant.role >= Role::Viewer)
}

fn own_token(api: &Api, principal: &Principal) -> ApiResult<(Name, TokenState)> {
    principal.authorize_for_some_grains(Role::Viewer)?;
    let own =
        api.read(|it| registering_token(it, principal).map(|it| (it.0.clone(), it.1.clone())));
    own.ok_or_else(|| {
        ApiError::new(Code::Forbidden, "only a session from a link or a token can add a passkey")
            .hint("open a link of `scrapctl ui --link --role admin`, or `scrapctl ui --link --owner NAME`")
    })
}

/// Returns the device of a token that descends from another one.
fn descendant(api: &Api, (name, parent): (&Name, &TokenState), device: String) -> Device {
    // The first ancestor identifies the user even after its end.
    let (first, later) = parent.ancestors().split_at(parent.ancestors().len().min(1));
    let ancestors = api.read(|cluster| {
        let later = later.iter().filter(|it| cluster.tokens.contains_key(*it));
        first.iter().chain(later).chain([name]).cloned().collect()
    });
    let passkeys_until = parent.device.as_ref().map_or(parent.grant.until, |it| it.passkeys_until);
    Device { name: device, ancestors, passkeys_until, passkey: None }
}

fn credential<T: DeserializeOwned>(value: Value) -> ApiResult<T> {
    serde_json::from_value(value).map_err(|error| {
        ApiError::invalid("/credential", &format!("this is no credential of WebAuthn: {error}"))
            .hint("send the result of `PublicKeyCredential.toJSON()`")
    })
}

fn rejected(code: Code, why: impl std::fmt::Display) -> ApiError {
    ApiError::new(code, format!("the passkey was not accepted: {why}"))
        .hint("try again. If it still fails, sign in with a new link, and add a new passkey")
}

const NO_CHALLENGE: &str = "the request is older than 5 minutes, or the leader has changed";

/// Returns the passkey with the id of a credential.
fn find(api: &Api, id: &[u8]) -> Option<(Name, TokenState, webauthn::Passkey)> {
    let all: Vec<(Name, TokenState)> = api.read(|cluster| {
        let passkeys = cluster.tokens.iter().filter(|it| it.1.passkey().is_some());
        passkeys.map(|(name, token)| (name.clone(), token.clone())).collect()
    });
    all.into_iter().find_map(|(name, token)| {
        let key: webauthn::Passkey = serde_json::from_str(&token.passkey()?.credential).ok()?;
        (key.cred_id().as_ref() as &[u8] == id).then_some((name, token, key))
    })
}

/// Creates a challenge for a sign-in with a passkey, or for a new passkey.
#[utoipa::path(post, path = "/v1/session/challenges", operation_id = "create_challenge", tag = "tokens",
    request_body = ChallengeBody,
    responses((status = 201, description = "The challenge", body = ChallengeView)))]
pub(crate) async fn challenge(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let ChallengeBody { host, register } = request.json()?;
    let party = relying_party(&host)?;
    let failed = |error: webauthn::WebauthnError| ApiError::internal(error.to_string());
    let (options, ceremony) = if register {
        let (name, token) = own_token(&api, &request.principal)?;
        // A device lists its passkeys by this name.
        let user = token.grant.grains.get("owner").map_or(token.grant.role.word(), String::as_str);
        let (start, state) = party
            .start_passkey_registration(uuid::Uuid::now_v7(), user, user, None)
            .map_err(failed)?;
        let mut options = json!(start.public_key);
        // The sign-in asks for no user name, so the device has to store the credential.
        options["authenticatorSelection"] = json!({"residentKey": "required", "requireResidentKey": true, "userVerification": "required"});
        (options, Ceremony::Register(name, state))
    } else {
        let (start, state) = party.start_discoverable_authentication().map_err(failed)?;
        (json!(start.public_key), Ceremony::SignIn(state))
    };
    let id = api.challenges.add(host, ceremony);
    Ok(tokens::no_store((StatusCode::CREATED, Json(ChallengeView { id, options }))))
}

/// Adds a passkey with the permissions of the client.
#[utoipa::path(post, path = "/v1/session/passkeys", operation_id = "add_passkey", tag = "tokens",
    request_body = PasskeyBody,
    responses((status = 201, description = "The passkey", body = TokenView)))]
pub(crate) async fn add(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let body: PasskeyBody = request.json()?;
    let (own, token) = own_token(&api, &request.principal)?;
    let device = descendant(&api, (&own, &token), tokens::device_name(&body.device)?);
    let (host, state) = match api.challenges.take(&body.id) {
        Some((host, Ceremony::Register(name, state))) if name == own => (host, state),
        _ => return Err(rejected(Code::BadRequest, NO_CHALLENGE)),
    };
    let key =
        relying_party(&host)?.finish_passkey_registration(&credential(body.credential)?, &state);
    let key = key.map_err(|error| rejected(Code::BadRequest, error))?;
    let credential = json!(key).to_string();
    if find(&api, key.cred_id().as_ref()).is_some() || credential.len() > CREDENTIAL_MAX {
        return Err(rejected(Code::BadRequest, "it exists already, or is too large"));
    }
    let (name, grant) =
        (tokens::unique_name("passkey-")?, Grant { until: device.passkeys_until, ..token.grant });
    let device = Box::new(Device { passkey: Some(Passkey { host, credential }), ..device });
    let command = Command::AddDevice { name: name.clone(), digest: String::new(), grant, device };
    api.propose(&request, command).await?;
    api.read(|cluster| {
        let added = cluster.tokens.get(&name).ok_or_else(|| ApiError::not_found("token", &name))?;
        let view = json_response(cluster.index, tokens::view(cluster, &name, added));
        Ok(tokens::no_store((StatusCode::CREATED, view)))
    })
}

/// Verifies the response of a passkey, which then is the client of the request. Returns the permissions of the passkey,
/// and the device for a session.
pub(super) async fn authenticate(
    api: &Api,
    request: &mut ApiRequest,
    response: PasskeyResponse,
    device: String,
) -> ApiResult<(Grant, Device)> {
    let Some((host, Ceremony::SignIn(state))) = api.challenges.take(&response.id) else {
        return Err(rejected(Code::Unauthenticated, NO_CHALLENGE));
    };
    let shown: webauthn::PublicKeyCredential = credential(response.credential)?;
    let is_valid = |(name, token, _): &(Name, TokenState, _)| {
        token.passkey().is_some_and(|it| it.host == host)
            && api.read(|cluster| authentication::token_expiry(cluster, name, "")).is_some()
    };
    let (name, token, key) =
        find(api, shown.get_credential_id()).filter(is_valid).ok_or_else(|| {
            ApiError::new(Code::Unauthenticated, "this passkey was removed, or has expired")
                .hint("ask an admin for a new link, and delete the passkey on your device")
        })?;
    // The library rejects a change of this flag, but iCloud and KeePassXC change it. The signature covers it.
    let flags = shown.response.authenticator_data.get(FLAGS_OFFSET);
    let backup_eligible = flags.is_some_and(|it| it & BACKUP_ELIGIBLE != 0);
    let mut key = webauthn::Passkey::from(webauthn::Credential { backup_eligible, ..key.into() });
    let result = relying_party(&host)?.finish_discoverable_authentication_v2(&shown, state, &key);
    key.update_credential(&result.map_err(|error| rejected(Code::Unauthenticated, error))?);
    request.principal = authentication::client_of_token(&name, &token);
    let credential = Some(json!(key).to_string());
    api.daemon
        .consensus
        .propose_own(Command::RecordTokenUse { name: name.clone(), credential })
        .await?;
    Ok((token.grant.clone(), descendant(api, (&name, &token), device)))
}
