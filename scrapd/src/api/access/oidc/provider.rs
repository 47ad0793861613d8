//! The protocol of the identity provider (OAuth 2 and OpenID Connect). Contains nothing about roles.

use std::time::Duration;

use jsonwebtoken::Algorithm;
use jsonwebtoken::jwk::Jwk;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
    BasicTokenType,
};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    DeviceAuthorizationUrl, EndpointNotSet, EndpointSet, ErrorResponse, ExtraTokenFields,
    HttpResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError, Scope,
    StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse,
    TokenResponse as _, TokenUrl,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::error::LoginError;
use super::http::{Http, HttpError};
use super::id_token::TokenVerifier;
use crate::config::LoginConfig;
use crate::logging::chain;

/// Metadata of a provider (OpenID Connect Discovery 1.0, 3).
#[derive(Debug, Deserialize)]
struct ProviderMetadata {
    issuer: String,
    authorization_endpoint: AuthUrl,
    token_endpoint: TokenUrl,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    device_authorization_endpoint: Option<DeviceAuthorizationUrl>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    id_token_signing_alg_values_supported: Option<Vec<String>>,
}

/// Public keys of a provider. Each key is parsed separately, because SCRAP does not support every type. A provider that
/// signs with the client secret may have none.
#[derive(Debug, Deserialize)]
struct KeySet {
    #[serde(default)]
    keys: Vec<Value>,
}

/// The field that OpenID Connect adds to the answer with the tokens.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

/// The tokens of a login.
pub(super) type Tokens = StandardTokenResponse<IdTokenField, BasicTokenType>;

type OAuthClient = oauth2::Client<
    BasicErrorResponse,
    Tokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

/// A provider, with the metadata that it has just sent.
pub(super) struct Provider {
    http: Http,
    client: OAuthClient,
    verifier: TokenVerifier,
    device_url: Option<DeviceAuthorizationUrl>,
    user_info_url: Option<String>,
    scopes: Vec<Scope>,
}

fn unreachable_error(error: &dyn std::error::Error) -> LoginError {
    LoginError::Silent(chain(error))
}

/// Errors of a provider that does not accept the configured client (RFC 6749, 5.2).
const CLIENT_CONFIGURATION_ERRORS: [&str; 4] =
    ["invalid_client", "unauthorized_client", "invalid_scope", "unsupported_grant_type"];

/// Converts the error of a request for tokens. Distinguishes whether an operator has to correct the configuration, or
/// the login was rejected.
fn token_request_error<T: ErrorResponse + 'static>(
    error: RequestTokenError<HttpError, T>,
) -> LoginError {
    match &error {
        RequestTokenError::ServerResponse(answer) => {
            let answer = answer.to_string();
            let of_the_setup =
                CLIENT_CONFIGURATION_ERRORS.iter().any(|code| answer.starts_with(code));
            let why = chain(&error);
            if of_the_setup { LoginError::Wrong(why) } else { LoginError::Refused(why) }
        }
        RequestTokenError::Request(_)
        | RequestTokenError::Parse(..)
        | RequestTokenError::Other(_) => unreachable_error(&error),
    }
}

/// Reads a JSON document of the provider.
async fn read_json<T: DeserializeOwned>(http: &Http, url: &str) -> Result<T, LoginError> {
    let response = http.get(url, None).await.map_err(|error| unreachable_error(&error))?;
    parse_json(url, &response)
}

fn parse_json<T: DeserializeOwned>(url: &str, response: &HttpResponse) -> Result<T, LoginError> {
    let invalid =
        |error| LoginError::Silent(format!("`{url}` returns an invalid document: {error}"));
    serde_json::from_slice(response.body()).map_err(invalid)
}

fn address(redirect: String) -> Result<RedirectUrl, LoginError> {
    RedirectUrl::new(redirect).map_err(|_| LoginError::Strange("`redirect` is not a valid address"))
}

/// The address for the browser, and the values that the client has to keep until the browser returns.
pub(super) struct BrowserLogin {
    pub(super) url: String,
    pub(super) verifier: PkceCodeVerifier,
    pub(super) nonce: String,
    pub(super) state: CsrfToken,
}

impl Provider {
    /// Reads the metadata and the keys of the provider.
    pub(super) async fn find(config: &LoginConfig) -> Result<Self, LoginError> {
        let http = Http::new(config).await?;
        let secret = match &config.secret {
            Some(path) => {
                let text = tokio::fs::read_to_string(path).await.map_err(|error| {
                    LoginError::Wrong(format!("`{}` cannot be read: {error}", path.display()))
                })?;
                let text = text.trim();
                if text.is_empty() {
                    return Err(LoginError::Wrong(format!("`{}` is empty", path.display())));
                }
                Some(text.to_owned())
            }
            None => None,
        };
        let url =
            format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'));
        let metadata: ProviderMetadata = read_json(&http, &url).await?;
        if metadata.issuer != config.issuer {
            let why = format!(
                "its metadata names the issuer `{}`, not `{}`",
                metadata.issuer, config.issuer
            );
            return Err(LoginError::Wrong(why));
        }
        let set: KeySet = read_json(&http, &metadata.jwks_uri).await?;
        let keys = set.keys.into_iter().filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
        let algorithms = match &metadata.id_token_signing_alg_values_supported {
            Some(names) => names.iter().filter_map(|name| name.parse().ok()).collect(),
            None => vec![Algorithm::RS256],
        };
        let verifier = TokenVerifier {
            issuer: metadata.issuer,
            client: config.client.clone(),
            secret: secret.clone(),
            algorithms,
            keys: keys.collect(),
        };
        // If the provider does not state a method, the default is a header (OpenID Connect Discovery 1.0, 3). Not every
        // provider accepts the secret there.
        let methods = metadata.token_endpoint_auth_methods_supported;
        let in_header =
            methods.is_none_or(|methods| methods.iter().any(|it| it == "client_secret_basic"));
        let auth_type = if in_header { AuthType::BasicAuth } else { AuthType::RequestBody };
        let mut client = oauth2::Client::new(ClientId::new(config.client.clone()))
            .set_auth_type(auth_type)
            .set_auth_uri(metadata.authorization_endpoint)
            .set_token_uri(metadata.token_endpoint);
        if let Some(secret) = secret {
            client = client.set_client_secret(ClientSecret::new(secret));
        }
        let scopes = std::iter::once("openid").chain(config.scopes.split_whitespace());
        let scopes = scopes.map(|scope| Scope::new(scope.to_owned())).collect();
        let (device_url, user_info_url) =
            (metadata.device_authorization_endpoint, metadata.userinfo_endpoint);
        Ok(Self { http, client, verifier, device_url, user_info_url, scopes })
    }

    /// Requests a code that the user approves on another device (RFC 8628).
    pub(super) async fn device(&self) -> Result<StandardDeviceAuthorizationResponse, LoginError> {
        let Some(url) = self.device_url.clone() else {
            return Err(LoginError::Wrong(
                "it does not support logins of programs without a browser (device flow)".to_owned(),
            ));
        };
        let client = self.client.clone().set_device_authorization_url(url);
        let request = client.exchange_device_code().add_scopes(self.scopes.clone());
        request.request_async(&self.http).await.map_err(token_request_error)
    }

    /// Starts a login in a browser.
    pub(super) fn start_browser_login(&self, redirect: String) -> Result<BrowserLogin, LoginError> {
        let client = self.client.clone().set_redirect_uri(address(redirect)?);
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random().into_secret();
        let request = client.authorize_url(CsrfToken::new_random);
        let request = request.add_scopes(self.scopes.clone()).set_pkce_challenge(challenge);
        let (url, state) = request.add_extra_param("nonce", nonce.as_str()).url();
        Ok(BrowserLogin { url: url.into(), verifier, nonce, state })
    }

    /// Waits until the user has approved the login, for `time_limit` at most.
    pub(super) async fn wait_for_approval(
        &self,
        code: &str,
        time_limit: Duration,
        pause: Duration,
    ) -> Result<Option<Tokens>, LoginError> {
        // The client returns only the device code of the provider's answer. Times stated by the client are not trusted,
        // so they are set here.
        let details = serde_json::json!({
            "device_code": code,
            "user_code": "",
            "verification_uri": "https://localhost/",
            "expires_in": 2 * time_limit.as_secs(),
            "interval": pause.as_secs(),
        });
        let details: StandardDeviceAuthorizationResponse =
            serde_json::from_value(details).map_err(|error| unreachable_error(&error))?;
        let (end, over) = (Instant::now() + time_limit, CancellationToken::new());
        // The wait ends between two requests only, so that no answer is lost.
        let sleep = |interval: Duration| {
            let over = over.clone();
            async move {
                tokio::time::sleep(interval.min(time_limit)).await;
                if Instant::now() >= end {
                    over.cancel();
                    std::future::pending::<()>().await;
                }
            }
        };
        let request = self.client.exchange_device_access_token(&details);
        tokio::select! {
            tokens = request.request_async(&self.http, sleep, None) => {
                tokens.map(Some).map_err(token_request_error)
            }
            () = over.cancelled() => Ok(None),
        }
    }

    /// Exchanges the code that the browser brought back for tokens.
    pub(super) async fn redeem(
        &self,
        code: String,
        redirect: String,
        verifier: PkceCodeVerifier,
    ) -> Result<Tokens, LoginError> {
        let client = self.client.clone().set_redirect_uri(address(redirect)?);
        let request = client.exchange_code(AuthorizationCode::new(code));
        let request = request.set_pkce_verifier(verifier);
        request.request_async(&self.http).await.map_err(token_request_error)
    }

    /// Returns all claims about a user. Sends another request to the provider only if the ID token lacks one of
    /// `required`.
    pub(super) async fn claims(
        &self,
        tokens: &Tokens,
        nonce: Option<&str>,
        required: &[&str],
    ) -> Result<Map<String, Value>, LoginError> {
        let Some(id_token) = &tokens.extra_fields().id_token else {
            return Err(LoginError::Wrong("it does not send an ID token".to_owned()));
        };
        let claims = self.verifier.claims(id_token, &["iss", "aud", "exp", "sub"]);
        let mut claims = claims
            .map_err(|error| LoginError::Wrong(format!("the ID token is not accepted: {error}")))?;
        if nonce.is_some_and(|nonce| claims.get("nonce").and_then(Value::as_str) != Some(nonce)) {
            return Err(LoginError::Strange("the ID token belongs to another login"));
        }
        if required.iter().all(|name| claims.contains_key(*name)) {
            return Ok(claims);
        }
        if let Some(url) = &self.user_info_url {
            let user_info = self.user_info(url, tokens.access_token().secret()).await?;
            if user_info.get("sub") != claims.get("sub") {
                let why = "its user information does not have the `sub` of the ID token";
                return Err(LoginError::Wrong(why.to_owned()));
            }
            for (key, value) in user_info {
                claims.entry(key).or_insert(value);
            }
        }
        Ok(claims)
    }

    /// Reads the claims that the provider does not include in ID tokens (OpenID Connect Core 1.0, 5.3).
    async fn user_info(&self, url: &str, token: &str) -> Result<Map<String, Value>, LoginError> {
        let response = self.http.get(url, Some(token)).await;
        let response = response.map_err(|error| unreachable_error(&error))?;
        let kind = response.headers().get(http::header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        if !kind.to_ascii_lowercase().starts_with("application/jwt") {
            return parse_json(url, &response);
        }
        let text = String::from_utf8_lossy(response.body());
        let claims = self.verifier.claims(text.trim(), &["iss", "aud", "sub"]);
        claims.map_err(|error| {
            LoginError::Wrong(format!("the signed user information is not accepted: {error}"))
        })
    }
}
