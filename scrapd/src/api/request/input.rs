//! Extracts body, query and headers from requests. Unknown or invalid input is rejected, never ignored.

pub(crate) mod selector;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Uri, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use scrap_schema::api::HEADER_IDEMPOTENCY_KEY;
use scrap_schema::command::IdempotencyKey;
use scrap_schema::manifest::{Manifest, parse, parse_array, parse_returned};
use scrap_schema::problem::{Code, FieldError};
use scrap_schema::strict::strict_json;
use scrap_schema::unit::{Bytes as Size, Span};
use serde::de::DeserializeOwned;

use super::error::{ApiError, ApiResult, WHOLE_BODY};
use super::state::Api;
use crate::api::access::principal::{GrainScope, Principal, PrincipalSource};
use crate::config::ApiLimits;

/// Maximum length of an idempotency key.
const KEY_MAX: usize = 255;
/// Maximum time that a client can wait for an operation.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(600);

/// A request with its complete body.
#[derive(Debug)]
pub(crate) struct ApiRequest {
    /// The client.
    pub(crate) principal: Principal,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl FromRequest<Api> for ApiRequest {
    type Rejection = ApiError;
    async fn from_request(request: Request, api: &Api) -> ApiResult<Self> {
        let ApiLimits { body: max_size, body_within, .. } = api.daemon.limits.allowance;
        let (parts, body) = request.into_parts();
        let principal = Principal::of(&parts.extensions)?.clone();
        let length = parts.headers.get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
        if length.is_some_and(|length| length > max_size.0) {
            return Err(too_large(max_size));
        }
        let body = read_body(body, max_size, body_within).await?;
        // The labels of the grain can have changed while the body was received.
        if let Some(scope) = parts.extensions.get::<GrainScope>() {
            api.read(|cluster| scope.check_valid(cluster))?;
        }
        let Parts { method, uri, headers, .. } = parts;
        Ok(Self { principal, method, uri, headers, body })
    }
}

async fn read_body(body: Body, max_size: Size, time_limit: Span) -> ApiResult<Bytes> {
    let body = Limited::new(body, usize::try_from(max_size.0).unwrap_or(usize::MAX)).collect();
    match tokio::time::timeout(Duration::from_millis(time_limit.ms()), body).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.downcast_ref::<LengthLimitError>().is_some() => {
            Err(too_large(max_size))
        }
        Ok(Err(_)) => Err(ApiError::new(Code::BadRequest, "the request body is incomplete")),
        Err(_) => Err(ApiError::slow_request(format!(
            "the request body did not arrive within {}",
            time_limit.rounded()
        ))),
    }
}

fn too_large(max_size: Size) -> ApiError {
    ApiError::new(Code::PayloadTooLarge, format!("the body is larger than {max_size}"))
        .hint("split the manifests into several files")
}

/// The parameter in the path, usually the name of an object.
#[derive(Debug)]
pub(crate) struct Named(pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for Named {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<Self> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        let to_error = |_| ApiError::new(Code::BadRequest, "the path is not UTF-8");
        path.map(|Path(name)| Self(name)).map_err(to_error)
    }
}

/// URI and headers of a request whose body is not read, or is read as a stream.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
}

impl<S: Sync> FromRequestParts<S> for Head {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        Ok(Self { uri: parts.uri.clone(), headers: parts.headers.clone() })
    }
}

impl Head {
    /// Returns the query parameters. Only the allowed keys are accepted. Also checks the value of `stale`, which only
    /// the routing uses.
    pub(crate) fn query(&self, allowed: &[&str]) -> ApiResult<QueryParams> {
        let query = QueryParams::of(&self.uri, allowed)?;
        query.flag("stale")?;
        Ok(query)
    }
}

/// The parameters of a query.
#[derive(Debug, Default)]
pub(crate) struct QueryParams(Vec<(String, String)>);

impl QueryParams {
    /// Parses the query of a URI. Only the allowed keys are accepted, each at most once.
    pub(crate) fn of(uri: &Uri, allowed: &[&str]) -> ApiResult<Self> {
        let to_error =
            |_| ApiError::new(Code::BadRequest, "the query is not of the form key=value");
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).map_err(to_error)?;
        for (place, (key, _)) in pairs.iter().enumerate() {
            if !allowed.contains(&key.as_str()) {
                return Err(ApiError::unknown_key(at(key), key, allowed));
            }
            if pairs.iter().take(place).any(|(before, _)| before == key) {
                let detail = format!("the query parameter `{key}` occurs twice");
                return Err(ApiError::invalid(at(key), &detail));
            }
        }
        Ok(Self(pairs))
    }

    /// Returns a parameter as text.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Returns the parameter `path`. The default is the root of the grain.
    pub(crate) fn path(&self) -> &str {
        self.text("path").filter(|path| !path.is_empty()).unwrap_or("/")
    }

    /// Returns a boolean parameter. A key without a value means `true`.
    pub(crate) fn flag(&self, key: &str) -> ApiResult<bool> {
        match self.text(key) {
            None | Some("false") => Ok(false),
            Some("true" | "") => Ok(true),
            Some(other) => {
                let detail = format!("`{other}` is neither `true` nor `false`");
                Err(ApiError::invalid(at(key), &detail)
                    .hint(format!("write `{key}=true`, or leave it out")))
            }
        }
    }

    /// Returns a numeric parameter.
    pub(crate) fn number(&self, key: &str) -> ApiResult<Option<u64>> {
        let number = |text: &str| {
            let detail = format!("`{text}` is not a whole number");
            text.parse().map_err(|_| {
                let hint = format!("write digits only, such as `{key}=100`");
                ApiError::invalid(at(key), &detail).hint(hint)
            })
        };
        self.text(key).map(number).transpose()
    }

    /// Returns the maximum number of items in a list: the parameter `limit`, or 100.
    pub(crate) fn limit(&self) -> ApiResult<usize> {
        Ok(usize::try_from(self.number("limit")?.unwrap_or(100)).unwrap_or(usize::MAX))
    }

    /// Returns a parameter of any type that can be parsed from text.
    pub(crate) fn parsed<T>(&self, key: &str, code: Code) -> ApiResult<Option<T>>
    where
        T: std::str::FromStr,
        T::Err: std::fmt::Display,
    {
        let to_error = |error: T::Err| ApiError::bad_value(code, at(key), &error.to_string());
        self.text(key).map(|text| text.parse().map_err(to_error)).transpose()
    }

    /// Returns a parameter that has one of the allowed values, spelled as in JSON.
    pub(crate) fn one_of<T: DeserializeOwned>(
        &self,
        key: &str,
        allowed: &[&str],
    ) -> ApiResult<Option<T>> {
        let Some(text) = self.text(key) else { return Ok(None) };
        let value = serde_json::Value::String(text.to_owned());
        serde_json::from_value(value).map(Some).map_err(|_| {
            let allowed = scrap_schema::strict::list(allowed.iter().copied());
            let detail = format!("`{text}` is not one of {allowed}");
            let hint = format!("write one of them, or leave `{key}` out for all");
            ApiError::invalid(at(key), &detail).hint(hint)
        })
    }
}

/// Returns the JSON pointer that identifies a query parameter in errors.
fn at(key: &str) -> String {
    format!("/query/{}", key.replace('~', "~0").replace('/', "~1"))
}

impl ApiRequest {
    /// Returns the query parameters. Only the allowed keys are accepted.
    pub(crate) fn query(&self, allowed: &[&str]) -> ApiResult<QueryParams> {
        QueryParams::of(&self.uri, allowed)
    }

    fn content_type(&self) -> ApiResult<Option<&str>> {
        let Some(value) = self.headers.get(header::CONTENT_TYPE) else { return Ok(None) };
        let to_error = |_| ApiError::new(Code::BadRequest, "the header Content-Type is not text");
        let text = value.to_str().map_err(to_error)?;
        Ok(text.split(';').next().map(str::trim).filter(|text| !text.is_empty()))
    }

    /// Checks that the content type is one of these.
    fn check_content_type(&self, accepted: &[&str]) -> ApiResult<()> {
        let content_type = self.content_type()?;
        if content_type
            .is_some_and(|it| accepted.iter().any(|known| known.eq_ignore_ascii_case(it)))
        {
            return Ok(());
        }
        let detail = match content_type {
            Some(other) => format!("this endpoint does not accept the content type `{other}`"),
            None => "the header Content-Type is missing".to_owned(),
        };
        let accepted = scrap_schema::strict::list(accepted.iter().copied());
        Err(ApiError::new(Code::UnsupportedMediaType, detail).hint(format!("send {accepted}")))
    }

    /// Parses a JSON body.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> ApiResult<T> {
        if !self.body.is_empty() {
            self.check_content_type(&["application/json"])?;
        }
        Ok(strict_json(&self.body)?)
    }

    /// Returns the same request, to forward it.
    pub(crate) fn to_request(&self) -> Request {
        let mut request = Request::new(Body::from(self.body.clone()));
        (*request.method_mut(), *request.uri_mut()) = (self.method.clone(), self.uri.clone());
        *request.headers_mut() = self.headers.clone();
        request.extensions_mut().insert(self.principal.clone());
        request
    }

    /// Parses a JSON body. An empty body means the default value.
    pub(crate) fn json_or_default<T: DeserializeOwned + Default>(&self) -> ApiResult<T> {
        if self.body.is_empty() { Ok(T::default()) } else { self.json() }
    }

    /// Checks that the request has no body. An empty JSON object is accepted, too.
    pub(crate) fn expect_no_body(&self) -> ApiResult<()> {
        let empty = self.body.is_empty() || self.body.trim_ascii() == b"{}";
        if empty {
            return Ok(());
        }
        Err(ApiError::new(Code::BadRequest, "this endpoint accepts no body"))
    }

    /// Checks that the request has neither a query nor a body.
    pub(crate) fn expect_no_input(&self) -> ApiResult<()> {
        self.query(&[])?;
        self.expect_no_body()
    }

    /// Parses the body as a JSON merge patch.
    pub(crate) fn patch(&self) -> ApiResult<serde_json::Value> {
        self.check_content_type(&["application/merge-patch+json", "application/json"])?;
        let patch: serde_json::Value = strict_json(&self.body)?;
        if patch.is_object() {
            return Ok(patch);
        }
        Err(ApiError::new(Code::BadRequest, "a merge patch must be a JSON object"))
    }

    /// Returns the text of manifests, and whether it is JSON instead of YAML.
    fn manifest_text(&self) -> ApiResult<(&str, bool)> {
        let yaml = ["application/yaml", "application/x-yaml", "text/yaml"];
        let content_type = self.content_type()?;
        if content_type.is_some_and(|it| yaml.iter().any(|known| known.eq_ignore_ascii_case(it))) {
            return Ok((self.text()?, false));
        }
        self.check_content_type(&["application/json", "application/yaml"])?;
        let text = self.text()?;
        // The parser also accepts YAML, so check that the body really is JSON.
        let _: serde::de::IgnoredAny =
            serde_json::from_slice(&self.body).map_err(|error| bad_json(&error))?;
        Ok((text, true))
    }

    /// Parses manifests in YAML or JSON. The JSON can be an array.
    pub(crate) fn manifests(&self) -> ApiResult<Vec<Manifest>> {
        let (text, is_json) = self.manifest_text()?;
        let is_array = is_json && text.trim_start().starts_with('[');
        Ok(if is_array { parse_array("-", text)? } else { parse("-", text)? })
    }

    /// Parses exactly one manifest.
    pub(crate) fn manifest(&self) -> ApiResult<Manifest> {
        only_one(parse("-", self.manifest_text()?.0)?)
    }

    /// Parses the body of a `PUT` request: one manifest, or an object that the API has returned. Also returns the
    /// modify index of such an object, for [`Self::version_match`].
    pub(crate) fn returned_manifest(&self) -> ApiResult<(Manifest, Option<u64>)> {
        let (manifests, modify_index) = parse_returned("-", self.manifest_text()?.0)?;
        Ok((only_one(manifests)?, modify_index))
    }

    fn text(&self) -> ApiResult<&str> {
        let to_error = |_| ApiError::new(Code::BadManifest, "the body is not UTF-8");
        std::str::from_utf8(&self.body).map_err(to_error)
    }

    /// Returns which version of an existing object a `PUT` request may change: by default the one in its body.
    pub(crate) fn version_match(
        &self,
        query: &QueryParams,
        in_body: Option<u64>,
    ) -> ApiResult<Option<u64>> {
        let is_default = !self.headers.contains_key(header::IF_MATCH) && !query.flag("force")?;
        match in_body.filter(|_| is_default) {
            Some(modify_index) => Ok(Some(modify_index)),
            None => self.if_match(query),
        }
    }

    /// Returns which version of an existing object the request may change. The header `If-Match` or the parameter
    /// `force` is required. The result is a modify index, or `None` for any version.
    pub(crate) fn if_match(&self, query: &QueryParams) -> ApiResult<Option<u64>> {
        let forced = query.flag("force")?;
        let Some(value) = self.headers.get(header::IF_MATCH) else {
            if forced {
                return Ok(None);
            }
            let detail = "a change of an existing object needs the header If-Match";
            return Err(ApiError::new(Code::PreconditionRequired, detail)
                .hint("send the ETag of your last read as If-Match, or use ?force=true"));
        };
        let text = value.to_str().unwrap_or_default().trim();
        if text == "*" {
            return Ok(None);
        }
        let index = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        match index.and_then(|index| index.parse().ok()) {
            Some(_) if forced => Ok(None),
            Some(index) => Ok(Some(index)),
            None => {
                let detail = "the header If-Match is not an ETag of this API";
                Err(ApiError::invalid("/headers/if-match", detail)
                    .hint("send an ETag with its quotes, such as \"42\", or * for any version"))
            }
        }
    }

    /// Returns the idempotency key, with a fingerprint of the request. `None` for methods other than POST, and without
    /// the header.
    pub(crate) fn key(&self) -> ApiResult<Option<IdempotencyKey>> {
        // The other methods are idempotent without a key. A removal can also propose two commands, and a key identifies
        // only one.
        if self.method != Method::POST {
            return Ok(None);
        }
        let Some(value) = self.headers.get(HEADER_IDEMPOTENCY_KEY) else { return Ok(None) };
        let key = value.to_str().ok().filter(|key| {
            (1..=KEY_MAX).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic())
        });
        let Some(key) = key else {
            let detail = format!(
                "an idempotency key has 1 to {KEY_MAX} visible ASCII characters, no spaces"
            );
            let pointer = "/headers/idempotency-key";
            return Err(ApiError::invalid(pointer, &detail)
                .hint("a new UUID for every request is a good key"));
        };
        let mut hasher = blake3::Hasher::new();
        let query = self.uri.query().unwrap_or_default();
        for part in [self.method.as_str(), self.uri.path(), query] {
            hasher.update(&(part.len() as u64).to_be_bytes());
            hasher.update(part.as_bytes());
        }
        hasher.update(&self.body);
        // The stored response to a client with a token is sent only to the same token. Local users can repeat a request
        // on another node, where they have another name.
        if let PrincipalSource::Token(..) = self.principal.source {
            hasher.update(self.principal.who.as_bytes());
        }
        let fingerprint = hasher.finalize().to_hex().to_string();
        Ok(Some(IdempotencyKey { key: key.to_owned(), fingerprint }))
    }
}

fn only_one(mut manifests: Vec<Manifest>) -> ApiResult<Manifest> {
    match (manifests.pop(), manifests.len()) {
        (Some(only), 0) => Ok(only),
        (_, more) => {
            let detail = format!(
                "the body contains {} manifests, but this endpoint accepts only one",
                more + 1
            );
            Err(ApiError::new(Code::BadManifest, detail).hint("send them to /v1/apply"))
        }
    }
}

/// Returns how long the client waits for an operation: `?wait=30s` or `Prefer: wait=30`.
pub(crate) fn wait(headers: &HeaderMap, query: &QueryParams) -> ApiResult<Option<Duration>> {
    if let Some(span) = query.parsed::<Span>("wait", Code::BadQuantity)? {
        let wait = Duration::from_millis(span.ms());
        if wait > WAIT_MAX {
            let detail = format!("the longest wait is {}s", WAIT_MAX.as_secs());
            return Err(ApiError::bad_value(Code::BadQuantity, at("wait"), &detail));
        }
        return Ok(Some(wait));
    }
    // A preference that cannot be met is not an error (RFC 7240).
    let prefer = headers.get_all("prefer").iter().filter_map(|value| value.to_str().ok());
    let mut preferences = prefer.flat_map(|value| value.split(','));
    let seconds =
        preferences.find_map(|text| text.trim().strip_prefix("wait=")?.parse::<u64>().ok());
    Ok(seconds.map(|seconds| Duration::from_secs(seconds).min(WAIT_MAX)))
}

/// Returns the response to a JSON syntax error.
fn bad_json(error: &serde_json::Error) -> ApiError {
    let place = |number: usize| u32::try_from(number).ok();
    let mut fault = FieldError::new("", error.to_string());
    (fault.line, fault.column) = (place(error.line()), place(error.column()));
    ApiError::new(Code::BadJson, error.to_string()).hint(WHOLE_BODY).errors(vec![fault])
}
