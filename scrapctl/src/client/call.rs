//! Describes one request and whether it may be sent twice. No I/O.

use std::time::Duration;

use scrap_schema::api::{HEADER_IDEMPOTENCY_KEY, file_type};
use serde::Serialize;

use super::REQUEST_LIMIT;
use super::upload::BodySource;

/// Time limit for a node to answer a request that does not wait for anything.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Time limit for a copy of files, an image or a template, unless `--timeout` is shorter.
const COPY_LIMIT: Duration = Duration::from_secs(6 * 3600);

/// Whether a request may be sent again although it may have been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The request changes nothing, is idempotent, or has an idempotency key.
    Safe,
    /// The request has an effect each time.
    Never,
}

/// A request.
#[derive(Debug, Clone)]
pub(crate) struct ApiCall {
    method: reqwest::Method,
    path: Vec<String>,
    query: Vec<(String, String)>,
    headers: Vec<(&'static str, String)>,
    /// The content type and the content.
    body: Option<(String, BodySource)>,
    /// Whether the request may be sent twice.
    pub(crate) repeat: Repeat,
    /// Time limit for one node to answer.
    pub(crate) answer_within: Duration,
    /// Time limit for all attempts together.
    pub(crate) retry_for: Duration,
}

impl ApiCall {
    /// Creates a request with this method for `/v1/` and these path segments.
    pub(crate) fn new(method: reqwest::Method, segments: &[&str]) -> Self {
        let path = ["v1"].iter().chain(segments).map(|segment| (*segment).to_owned()).collect();
        Self {
            method,
            path,
            query: Vec::new(),
            headers: vec![("accept", "application/json".to_owned())],
            body: None,
            repeat: Repeat::Safe,
            answer_within: ANSWER_WITHIN,
            retry_for: REQUEST_LIMIT,
        }
    }

    /// Creates a request for a path outside `/v1`.
    pub(crate) fn at_root(method: reqwest::Method, segments: &[&str]) -> Self {
        let path = segments.iter().map(|segment| (*segment).to_owned()).collect();
        Self { path, ..Self::new(method, &[]) }
    }

    /// Creates a read request.
    pub(crate) fn get(segments: &[&str]) -> Self {
        Self::new(reqwest::Method::GET, segments)
    }

    /// Creates a POST request with an idempotency key, so that it has one effect however often it is sent.
    pub(crate) fn post(segments: &[&str]) -> Self {
        let key = uuid::Uuid::now_v7().to_string();
        Self::new(reqwest::Method::POST, segments).header(HEADER_IDEMPOTENCY_KEY, key)
    }

    /// Creates a request that creates or replaces an object.
    pub(crate) fn put(segments: &[&str]) -> Self {
        Self::new(reqwest::Method::PUT, segments)
    }

    /// Creates a request that deletes an object, optionally only if it still has this `ETag`.
    pub(crate) fn delete(segments: &[&str], etag: Option<&str>) -> Self {
        Self::new(reqwest::Method::DELETE, segments).header_if("if-match", etag)
    }

    /// Returns whether the request changes anything.
    pub(crate) fn is_write(&self) -> bool {
        self.method != reqwest::Method::GET
    }

    /// Adds a query parameter.
    pub(crate) fn query(mut self, key: &str, value: impl ToString) -> Self {
        self.query.push((key.to_owned(), value.to_string()));
        self
    }

    /// Adds a query parameter if there is a value.
    pub(crate) fn query_if(self, key: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.query(key, value),
            None => self,
        }
    }

    /// Adds the query parameter `key=true` if the flag is set.
    pub(crate) fn flag(self, key: &str, is_set: bool) -> Self {
        self.query_if(key, is_set.then_some(true))
    }

    /// Sets a header and replaces an existing one with the same name.
    pub(crate) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.retain(|(other, _)| *other != name);
        self.headers.push((name, value.into()));
        self
    }

    /// Sets a header if there is a value.
    pub(crate) fn header_if(self, name: &'static str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.header(name, value.to_string()),
            None => self,
        }
    }

    /// Sets a JSON body.
    pub(crate) fn json(self, value: &impl Serialize) -> Self {
        // Cannot fail: the bodies are our own types, and their keys are text.
        let bytes = serde_json::to_vec(value).unwrap_or_default();
        self.bytes("application/json", bytes)
    }

    /// Sets a body with this content type.
    pub(crate) fn bytes(self, content_type: &'static str, bytes: Vec<u8>) -> Self {
        let source = BodySource::new(move || reqwest::Body::from(bytes.clone()));
        self.streamed_as(content_type.to_owned(), source)
    }

    /// Sets a body that is created for each attempt and read while it is sent.
    pub(crate) fn streamed(self, source: BodySource) -> Self {
        self.streamed_as(file_type(None), source)
    }

    /// Does the same with this content type.
    pub(crate) fn streamed_as(mut self, content_type: String, source: BodySource) -> Self {
        self.body = Some((content_type, source));
        self
    }

    /// Allows the node to wait this long before it answers.
    pub(crate) fn with_node_wait(mut self, wait: Duration) -> Self {
        self.answer_within = ANSWER_WITHIN + wait;
        self
    }

    /// Sets the time limit for each node. After it, the next node is asked. Raises a shorter total limit.
    pub(crate) fn with_node_limit(mut self, limit: Duration) -> Self {
        self.answer_within = limit;
        self.retry_for = self.retry_for.max(limit);
        self
    }

    /// Sets the time limit for all attempts together.
    pub(crate) fn with_total_limit(mut self, retry_for: Duration) -> Self {
        self.retry_for = retry_for;
        self
    }

    /// Sets both time limits, so that one node can use all of the time.
    pub(crate) fn with_limit(self, limit: Duration) -> Self {
        self.with_node_limit(limit).with_total_limit(limit)
    }

    /// Marks the request as a copy that is sent once at most, and can take hours.
    pub(crate) fn long_copy(self) -> Self {
        self.with_limit(COPY_LIMIT).send_at_most_once()
    }

    /// Marks the request to be sent once at most. A slow response is awaited until the overall limit: no other node can
    /// be asked instead, and giving up early would leave the outcome unknown.
    pub(crate) fn send_at_most_once(mut self) -> Self {
        self.repeat = Repeat::Never;
        self.answer_within = self.retry_for;
        self
    }

    /// Builds the request for one server. Returns `None` if the address is invalid.
    pub(super) fn build(
        &self,
        http: &reqwest::Client,
        server: &str,
    ) -> Option<reqwest::RequestBuilder> {
        let mut url = reqwest::Url::parse(server).ok()?;
        url.path_segments_mut().ok()?.clear().extend(&self.path);
        if !self.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&self.query);
        }
        let mut request = http.request(self.method.clone(), url);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        if let Some((content_type, source)) = &self.body {
            request = request.header("content-type", content_type).body(source.body());
        }
        Some(request)
    }
}
