//! The API client of the demo. It sends a request to one node after the other until one responds, through their Unix
//! sockets for local users.

use std::time::Duration;

use anyhow::{Context as _, bail};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Method, RequestBuilder};
use scrap_schema::api::{ClusterView, HEADER_IDEMPOTENCY_KEY, TokenMade};
use scrap_schema::id::Name;
use scrap_schema::problem::Problem;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::layout::{DemoNode, Layout};

/// Time limit for one request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two requests while it waits for a condition.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// Clients for the API of each node.
#[derive(Debug, Clone)]
pub(super) struct DemoClient {
    nodes: Vec<(Name, Client)>,
}

impl DemoClient {
    /// Creates the clients for the nodes of a demo.
    pub(super) fn of(layout: &Layout) -> anyhow::Result<Self> {
        let client = |node: &DemoNode| {
            let http = scrap_wire::plain_client().unix_socket(node.socket_path());
            Ok((node.name.clone(), http.connect_timeout(Duration::from_secs(1)).build()?))
        };
        Ok(Self { nodes: layout.nodes.iter().map(client).collect::<anyhow::Result<_>>()? })
    }

    /// Returns a client for one node only.
    pub(super) fn for_node(&self, name: &Name) -> Self {
        Self { nodes: self.nodes.iter().filter(|(node, _)| node == name).cloned().collect() }
    }

    /// Returns the response of the first node that gives one. If the node rejects the request, the error contains its
    /// reason. `complete` adds the headers and the body.
    async fn send_to_any<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        complete: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> anyhow::Result<T> {
        let request_line = || format!("{method} {path}");
        let mut failures = Vec::new();
        for (server, http) in &self.nodes {
            let request = http.request(method.clone(), format!("http://localhost{path}"));
            let response = match complete(request).timeout(REQUEST_TIMEOUT).send().await {
                Ok(response) => response,
                Err(error) => {
                    failures.push(format!("{server}: {error}"));
                    continue;
                }
            };
            let status = response.status();
            let text = response.text().await.with_context(request_line)?;
            if status.is_success() {
                return serde_json::from_str(&text).with_context(|| {
                    format!("{}: cannot parse the response: {text:.200}", request_line())
                });
            }
            match serde_json::from_str::<Problem>(&text) {
                // This node failed, but another one may succeed.
                Ok(problem) if status.is_server_error() => {
                    failures.push(format!("{server}: {}", problem.detail));
                }
                Ok(problem) => bail!("{}: {}", request_line(), problem.detail),
                Err(_) => failures.push(format!("{server}: {status}")),
            }
        }
        bail!("{}: no node responded: {}", request_line(), failures.join("; "))
    }

    /// Waits for a leader, and returns an invitation for another node.
    pub(super) async fn invitation(&self, name: &Name, limit: Duration) -> anyhow::Result<String> {
        self.wait_for("/v1/cluster", limit, |_: ClusterView| Ok(())).await?;
        let body = json!({ "name": name, "role": "join", "node": { "name": name } });
        let token: TokenMade =
            self.post("/v1/tokens", "application/json", body.to_string()).await?;
        Ok(token.pass)
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.send_to_any(Method::GET, path, |request| request).await
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        media: &str,
        body: String,
    ) -> anyhow::Result<T> {
        // With the idempotency key, the request has only one effect, even if several nodes receive it.
        let key = Uuid::now_v7().to_string();
        let complete = |request: RequestBuilder| {
            let request = request.header(CONTENT_TYPE, media).body(body.clone());
            request.header(HEADER_IDEMPOTENCY_KEY, &key)
        };
        self.send_to_any(Method::POST, path, complete).await
    }

    /// Repeats a request until `enough` accepts the response. After the time limit, the error contains what was
    /// missing.
    pub(super) async fn wait_for<T: DeserializeOwned, R>(
        &self,
        path: &str,
        limit: Duration,
        enough: impl Fn(T) -> Result<R, String>,
    ) -> anyhow::Result<R> {
        let end = Instant::now() + limit;
        loop {
            let missing = match self.get::<T>(path).await.map(&enough) {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(missing)) => missing,
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() >= end {
                bail!("timed out after {} s: {missing}", limit.as_secs());
            }
            sleep(PAUSE).await;
        }
    }

    /// Waits until all nodes of this client are voters and online.
    pub(super) async fn wait_for_all(&self, limit: Duration) -> anyhow::Result<()> {
        let all = self.nodes.len();
        self.wait_for("/v1/cluster", limit, |view: ClusterView| {
            let voters = view.voters.len();
            let online = usize::try_from(view.nodes_online.unwrap_or(0)).unwrap_or(usize::MAX);
            if voters == all && online == all {
                return Ok(());
            }
            Err(format!("online nodes: {online} of {all}, voters: {voters} of {all}"))
        })
        .await
        .context("the cluster of the demo is not ready")
    }
}
