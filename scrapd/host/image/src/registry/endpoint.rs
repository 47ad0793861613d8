//! Sends requests to one registry or mirror: follows its redirects, answers its challenges, and explains its errors.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use reqwest::header::{ACCEPT, LOCATION, RANGE, RETRY_AFTER, USER_AGENT, WWW_AUTHENTICATE};
use reqwest::{Client, Method, Response, Url};
use scrap_schema::image::ImageReference;
use serde_json::Value;
use tokio::time::timeout;

use super::Logins;
use super::challenge::parameters;
use crate::error::{ImageError, Result, shown};
use crate::manifest::JSON_MAX;
use crate::store::STALL;

const REDIRECTS_MAX: usize = 10;
/// The pauses before the repetitions of a request or of a download.
const PAUSES_MS: [u64; 4] = if cfg!(test) { [1; 4] } else { [500, 1000, 2000, 4000] };
/// The specification lets a token last at least this many seconds.
const TOKEN_SECONDS_MIN: u64 = 60;
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json";

/// The hint for a connection that has failed. Such a request is repeated.
const NETWORK: &str = "check that the registry runs, and that this node can reach it";
/// The hint for a temporary fault of the server. Such a request is repeated.
const UNAVAILABLE: &str = "the registry has a fault: try again later, or use a mirror";
/// The hint for a rate limit that can end within [`PAUSES_MS`]. Such a request is repeated.
const LIMITED: &str = "try again later, or use a login or a mirror";
const STALLED: &str = "check the network and the firewall between this node and the registry";
const TRUST: &str = "copy the certificate of its CA, or its self-signed one, to /usr/local/share/ca-certificates/NAME.crt on each node, and run `update-ca-certificates`";
/// Hints for errors of `rustls`, by a part of their text. The first match applies.
const TLS: [(&str, &str); 6] = [
    (
        "InvalidContentType",
        "the registry uses no TLS: name its `http://` address in `[registries]` of scrapd.toml on each node",
    ),
    ("UnknownIssuer", TRUST),
    ("CaUsedAsEndEntity", TRUST),
    (
        "invalid peer certificate",
        "the registry needs a current certificate with its name in `subjectAltName`; also check the clock of this node",
    ),
    ("ProtocolVersion", "the registry must support TLS 1.2 or 1.3"),
    (
        "HandshakeFailure",
        "the registry must support TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20",
    ),
];
const OPERATOR: &str = "try again later, or use a mirror";

/// A request for a part of the repository.
#[derive(Clone, Default)]
pub(super) struct Query {
    pub(super) method: Method,
    /// `manifests`, `blobs` or `tags`.
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// The address that the registry has named for it, which replaces `kind` and `name`.
    pub(super) url: Option<Url>,
    /// Number of bytes at the beginning that are not needed.
    pub(super) offset: u64,
}

impl Query {
    pub(super) fn get(kind: &'static str, name: &impl ToString) -> Self {
        Self { kind, name: name.to_string(), ..Self::default() }
    }
}

/// Waits before another attempt. Returns `false` if this number of failures permits none.
pub(super) async fn pause_after(failures: usize) -> bool {
    let Some(pause) = PAUSES_MS.get(failures.saturating_sub(1)) else { return false };
    tokio::time::sleep(Duration::from_millis(*pause)).await;
    true
}

fn is_temporary(error: &ImageError) -> bool {
    matches!(error.hint.as_deref(), Some(NETWORK | UNAVAILABLE | LIMITED))
}

pub(super) struct Endpoint {
    client: Client,
    base: String,
    repository: String,
    /// The login, or a hint that explains why there is none.
    login: std::result::Result<String, String>,
    /// Whether no other endpoint follows. Only then a failed request is repeated.
    is_last: bool,
    /// What each server has asked for, by origin. A registry can redirect to another one.
    credentials: Mutex<Credentials>,
    /// Whether a request has got no response. Otherwise each blob would wait for a mirror that is off.
    is_down: AtomicBool,
}

type Credentials = BTreeMap<String, Credential>;

#[derive(Clone)]
enum Credential {
    Login(String),
    /// A token, and the time at which it expires.
    Token(String, Instant),
}

/// Adds `/v2` to a base URL, unless its path has this part. Harbor expects the name of a project after it.
fn api_root(base: &str) -> String {
    let has_version = base.split('/').skip(3).any(|it| it == "v2");
    format!("{}{}", base.trim_end_matches('/'), if has_version { "" } else { "/v2" })
}

/// Returns the scheme, the host and the port.
fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Url::parse(&self.base).map_or_else(|_| shown(&self.base), |it| origin(&it)))
    }
}

impl Endpoint {
    pub(super) fn new(
        client: Client,
        reference: &ImageReference,
        base: String,
        logins: &Logins,
        is_last: bool,
    ) -> Self {
        let login = logins.select(&base, is_last);
        let (repository, credentials) = (reference.repository.clone(), Mutex::default());
        Self { client, base, repository, login, is_last, credentials, is_down: false.into() }
    }

    pub(super) fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    fn credentials(&self) -> MutexGuard<'_, Credentials> {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns what `read` makes of the successful response.
    pub(super) async fn request<T, F: Future<Output = Result<T>>>(
        &self,
        query: &Query,
        read: impl Fn(Response) -> F,
    ) -> Result<T> {
        let mut failures = 0;
        loop {
            let error = match async { read(self.send(query).await?).await }.await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            failures += 1;
            if !(self.is_last && is_temporary(&error) && pause_after(failures).await) {
                return Err(error);
            }
        }
    }

    async fn send(&self, query: &Query) -> Result<Response> {
        let Query { kind, name, .. } = query;
        let own = format!("{}/{}/{kind}/{name}", api_root(&self.base), self.repository);
        let own = Url::parse(&own).map_err(|error| {
            ImageError::caused("the address is invalid", &error)
                .with_hint("write it as `https://HOST` or `https://HOST:PORT`")
        })?;
        let url = query.url.as_ref().unwrap_or(&own);
        let accept = if *kind == "manifests" { MANIFEST_TYPES } else { "*/*" };
        let mut answered = Vec::new();
        loop {
            let credentials = self.credentials().clone();
            let response = self.follow(url.clone(), query, accept, &credentials).await?;
            let server = origin(response.url());
            if response.status().is_success() {
                return Ok(response);
            } else if response.status() != 401 || answered.contains(&server) || answered.len() > 1 {
                return Err(self.refusal(response).await);
            }
            let login = self.login.clone().ok().filter(|_| server == origin(&own));
            let Some(credential) = self.answer(&response, login).await? else {
                return Err(self.refusal(response).await);
            };
            self.credentials().insert(server.clone(), credential);
            answered.push(server);
        }
    }

    /// Returns the first response that is not a redirect.
    async fn follow(
        &self,
        mut url: Url,
        query: &Query,
        accept: &str,
        known: &Credentials,
    ) -> Result<Response> {
        for _ in 0..=REDIRECTS_MAX {
            let request = self.client.request(query.method.clone(), url.clone());
            let request = match query.offset {
                0 => request,
                offset => request.header(RANGE, format!("bytes={offset}-")),
            };
            let request = request.header(ACCEPT, accept);
            let request = request.header(USER_AGENT, concat!("scrap/", env!("CARGO_PKG_VERSION")));
            let request = match known.get(&origin(&url)) {
                Some(Credential::Login(login)) => {
                    let (user, password) = login.split_once(':').unwrap_or((login, ""));
                    request.basic_auth(user, Some(password))
                }
                Some(Credential::Token(token, end)) if Instant::now() < *end => {
                    request.bearer_auth(token)
                }
                Some(Credential::Token(..)) | None => request,
            };
            let what = format!("no response from {}", origin(&url));
            let response = in_time(&what, request.send()).await;
            let response = response.inspect_err(|_| self.is_down.store(true, Ordering::Relaxed))?;
            let location = response.headers().get(LOCATION).and_then(|it| it.to_str().ok());
            match location.filter(|_| response.status().is_redirection()) {
                Some(location) => url = next_url(response.url(), location)?,
                None => return Ok(response),
            }
        }
        let what = format!("it redirects more than {REDIRECTS_MAX} times");
        Err(ImageError::new(what).with_hint(OPERATOR))
    }

    /// Returns the credential that a response with status 401 asks for, if there is one.
    async fn answer(
        &self,
        response: &Response,
        login: Option<String>,
    ) -> Result<Option<Credential>> {
        let challenge = |scheme| {
            let mut headers = response.headers().get_all(WWW_AUTHENTICATE).iter();
            headers.find_map(|header| parameters(header.to_str().ok()?, scheme))
        };
        let login = login.map(Credential::Login);
        let Some(mut bearer) = challenge("bearer") else {
            return Ok(challenge("basic").and(login));
        };
        let Some(realm) = bearer.remove("realm") else { return Ok(None) };
        let mut url = next_url(response.url(), &realm)?;
        let scopes = bearer.remove("scope");
        let scopes = scopes.unwrap_or_else(|| format!("repository:{}:pull", self.repository));
        url.query_pairs_mut()
            .extend_pairs(bearer.get_key_value("service"))
            .extend_pairs(scopes.split_whitespace().map(|scope| ("scope", scope)));
        let known = login.map(|login| (origin(&url), login)).into_iter().collect();
        let response = self.follow(url, &Query::default(), "application/json", &known).await?;
        if !response.status().is_success() {
            return Err(self.refusal(response).await);
        }
        let body: Value = serde_json::from_slice(&read_body(response).await?).unwrap_or_default();
        let text = |key: &str| body.get(key)?.as_str().filter(|it| !it.is_empty());
        let token = text("token").or_else(|| text("access_token")).ok_or_else(|| {
            ImageError::new("its token service returned no token").with_hint(OPERATOR)
        })?;
        let seconds = body.get("expires_in").and_then(Value::as_u64).unwrap_or_default();
        // A request takes some time to arrive.
        let lifetime = Duration::from_secs(seconds.clamp(TOKEN_SECONDS_MIN, 3600) - 10);
        Ok(Some(Credential::Token(token.to_owned(), Instant::now() + lifetime)))
    }

    async fn refusal(&self, response: Response) -> ImageError {
        let status = response.status();
        let wait = response.headers().get(RETRY_AFTER);
        let wait = wait.and_then(|it| it.to_str().ok()?.parse::<u32>().ok());
        let (why, hint) = match status.as_u16() {
            401 | 403 => {
                let hint = match &self.login {
                    Ok(_) => ", and the user and the password for the registry".to_owned(),
                    Err(why) => format!("; {why}"),
                };
                ("access is denied", format!("check the name of the image{hint}"))
            }
            404 => (
                "the image or a part of it is missing",
                "check its name and its tag or digest".into(),
            ),
            429 => (
                "the registry limits the number of pulls",
                match wait {
                    Some(wait @ 6..) => {
                        format!("try again in {wait} s, or use a login or a mirror")
                    }
                    _ => LIMITED.to_owned(),
                },
            ),
            408 | 500 | 502..=504 => ("the request failed", UNAVAILABLE.to_owned()),
            _ => ("the request failed", OPERATOR.to_owned()),
        };
        let body = read_body(response).await.unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = body.pointer("/errors/0/message").and_then(Value::as_str);
        let message = message.map(|it| format!(": {}", shown(it))).unwrap_or_default();
        ImageError::new(format!("{why} (status {}{message})", status.as_u16())).with_hint(hint)
    }
}

/// Returns the address of a redirect or of a token service.
pub(super) fn next_url(from: &Url, target: &str) -> Result<Url> {
    let url = from.join(target).ok().filter(|it| ["https", from.scheme()].contains(&it.scheme()));
    url.ok_or_else(|| {
        ImageError::new("it refers to an address that is invalid or does not use HTTPS")
            .with_hint("correct the external address in the configuration of the registry")
    })
}

async fn in_time<T>(what: &str, step: impl Future<Output = reqwest::Result<T>>) -> Result<T> {
    let error = match timeout(STALL, step).await {
        Ok(Ok(result)) => return Ok(result),
        Ok(Err(error)) => ImageError::caused(what, &error.without_url()),
        Err(_) => {
            return Err(ImageError::new(format!("{what} within {STALL:?}")).with_hint(STALLED));
        }
    };
    let hint = TLS.iter().find(|(text, _)| error.what.contains(text));
    Err(error.with_hint(hint.map_or(NETWORK, |(_, hint)| hint)))
}

/// Reads a JSON document, with limits for its size and for the total time.
pub(super) async fn read_body(mut response: Response) -> Result<Vec<u8>> {
    let body = in_time("no complete response", async {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            body.extend(chunk);
            if body.len() as u64 > JSON_MAX {
                return Ok(None);
            }
        }
        Ok(Some(body))
    });
    body.await?.ok_or_else(|| {
        ImageError::new(format!("the response has more than {JSON_MAX} bytes")).with_hint(OPERATOR)
    })
}
