//! Sends requests to one registry or mirror: follows its redirects, answers its challenges, and explains its errors.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use reqwest::header::{ACCEPT, LOCATION, RETRY_AFTER, USER_AGENT, WWW_AUTHENTICATE};
use reqwest::{Client, Response, Url};
use scrap_schema::image::ImageReference;
use serde_json::Value;
use tokio::time::timeout;

use super::challenge::parameters;
use crate::error::{ImageError, Result, shown};
use crate::manifest::JSON_MAX;
use crate::store::STALL;

const REDIRECTS_MAX: usize = 10;
/// The specification lets a token last at least this many seconds.
const TOKEN_SECONDS_MIN: u64 = 60;
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json";

const NETWORK: &str =
    "check that the registry runs, and that this node can reach it and trusts its certificate";
/// Hints for errors of `rustls`, by a part of their text.
const TLS: [(&str, &str); 2] = [
    (
        "InvalidContentType",
        "the registry uses no TLS: name its `http://` address in `[registries]` of scrapd.toml on each node",
    ),
    (
        "UnknownIssuer",
        "copy the certificate of its CA to /usr/local/share/ca-certificates/NAME.crt on each node, and run `update-ca-certificates`",
    ),
];
const OPERATOR: &str = "try again later, or use a mirror";

pub(super) struct Endpoint {
    client: Client,
    base: String,
    repository: String,
    login: Option<String>,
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
        login: Option<String>,
    ) -> Self {
        let (repository, credentials) = (reference.repository.clone(), Mutex::default());
        Self { client, base, repository, login, credentials, is_down: false.into() }
    }

    pub(super) fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    fn credentials(&self) -> MutexGuard<'_, Credentials> {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the successful response for one of the `manifests` or `blobs` of the repository.
    pub(super) async fn get(&self, kind: &str, name: &str) -> Result<Response> {
        let url =
            format!("{}/v2/{}/{kind}/{name}", self.base.trim_end_matches('/'), self.repository);
        let url = Url::parse(&url).map_err(|error| {
            ImageError::caused("the address is invalid", &error)
                .with_hint("write it as `https://HOST` or `https://HOST:PORT`")
        })?;
        let accept = if kind == "manifests" { MANIFEST_TYPES } else { "*/*" };
        let mut answered = Vec::new();
        loop {
            let credentials = self.credentials().clone();
            let response = self.follow(url.clone(), accept, &credentials).await?;
            let server = origin(response.url());
            if response.status().is_success() {
                return Ok(response);
            } else if response.status() != 401 || answered.contains(&server) || answered.len() > 1 {
                return Err(self.refusal(response).await);
            }
            let login = self.login.clone().filter(|_| server == origin(&url));
            let Some(credential) = self.answer(&response, login).await? else {
                return Err(self.refusal(response).await);
            };
            self.credentials().insert(server.clone(), credential);
            answered.push(server);
        }
    }

    /// Returns the first response that is not a redirect.
    async fn follow(&self, mut url: Url, accept: &str, known: &Credentials) -> Result<Response> {
        for _ in 0..=REDIRECTS_MAX {
            let request = self.client.get(url.clone()).header(ACCEPT, accept);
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
        let response = self.follow(url, "application/json", &known).await?;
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
        let wait = wait.map_or_else(|| "later".to_owned(), |seconds| format!("in {seconds} s"));
        let (why, hint) = match status.as_u16() {
            401 | 403 if self.login.is_some() => (
                "access is denied",
                "check the name of the image, and the user and the password for the registry"
                    .into(),
            ),
            401 | 403 => (
                "access is denied",
                "check the name of the image; a private image needs a login: `--pull-secret`, or `app.pullSecret`"
                    .into(),
            ),
            404 => ("the image or a part of it is missing", "check its name and its tag".into()),
            429 => (
                "the registry limits the number of pulls",
                format!("try again {wait}, or use a login or a mirror"),
            ),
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
        Err(_) => ImageError::new(format!("{what} within {STALL:?}")),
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
