//! Client of the API that tries one node after another. Every `POST` has an idempotency key, so that a repeated request
//! has only one effect.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use reqwest::{Client, Method};
use scrap_schema::api::{
    ApplyView, ClusterView, GrainView, HEADER_IDEMPOTENCY_KEY, NodeView, OperationView, OrphanView,
    StateHash, TokenMade, file_type,
};
use scrap_schema::id::OperationId;
use scrap_wire::ConnectionString;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{SOON, wait_for};

/// Time limit for the answer of one node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the answer of any node.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);

/// A request.
#[derive(Debug, Clone)]
pub struct ApiRequest {
    method: Method,
    path: String,
    body: Option<String>,
    headers: Vec<(&'static str, String)>,
}

impl ApiRequest {
    /// Creates a request without a body.
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self { method, path: path.into(), body: None, headers: Vec::new() }
    }

    /// Creates a `GET` request.
    #[must_use]
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    /// Creates a `POST` request with a JSON body and a new idempotency key.
    #[must_use]
    pub fn post(path: impl Into<String>, body: &serde_json::Value) -> Self {
        let request = Self::new(Method::POST, path).header(HEADER_IDEMPOTENCY_KEY, &new_key());
        Self { body: Some(body.to_string()), ..request }.header("content-type", "application/json")
    }

    /// Creates a `POST /v1/apply` request with manifests and a new idempotency key.
    #[must_use]
    pub fn apply(manifests: &str) -> Self {
        let request =
            Self::new(Method::POST, "/v1/apply").header(HEADER_IDEMPOTENCY_KEY, &new_key());
        Self { body: Some(manifests.to_owned()), ..request }
            .header("content-type", "application/yaml")
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn json(mut self, body: &serde_json::Value) -> Self {
        self.body = Some(body.to_string());
        self.header("content-type", "application/json")
    }

    /// Sets a body of bytes.
    #[must_use]
    pub fn bytes(mut self, body: &str) -> Self {
        self.body = Some(body.to_owned());
        self.header("content-type", "application/octet-stream")
    }

    /// Sets a body with the content of a file that has these permission bits.
    #[must_use]
    pub fn file(mut self, content: &str, mode: u32) -> Self {
        self.body = Some(content.to_owned());
        self.header("content-type", &file_type(Some(mode)))
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// Returns whether a request has only one effect even if it is sent several times.
    fn is_repeatable(&self) -> bool {
        let keyed = self.headers.iter().any(|(name, _)| *name == HEADER_IDEMPOTENCY_KEY);
        self.method == Method::GET || keyed
    }
}

/// Returns a key that no other request has.
#[must_use]
pub fn new_key() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    format!("test-{}-{now}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// An answer, whatever its status.
#[derive(Debug, Clone)]
pub struct ApiResponse {
    /// HTTP status.
    pub status: u16,
    /// The header `ETag`.
    pub etag: Option<String>,
    /// The body.
    pub body: String,
    request: String,
}

impl ApiResponse {
    /// Returns the body of a successful answer.
    ///
    /// # Errors
    /// The request was not successful, or the body has another type.
    pub fn json<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        if !(200..300).contains(&self.status) {
            bail!("{}: {} {}", self.request, self.status, self.body);
        }
        let context = || format!("{}: cannot parse the response: {}", self.request, self.body);
        serde_json::from_str(&self.body).with_context(context)
    }
}

/// Client of the API of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterApi {
    connection_string: Option<Arc<ConnectionString>>,
    servers: Arc<Vec<String>>,
    response_timeout: Duration,
    /// HTTP client and base URL for each server that was used.
    connections: Arc<Mutex<BTreeMap<String, (Client, String)>>>,
}

impl ClusterApi {
    /// Creates a client for these Unix sockets of nodes on this machine.
    #[must_use]
    pub fn new(sockets: Vec<String>) -> Self {
        let (servers, connections) = (Arc::new(sockets), Arc::default());
        Self { connection_string: None, servers, response_timeout: RESPONSE_TIMEOUT, connections }
    }

    /// Creates a client for servers in the network (`address:port`) with a connection string.
    ///
    /// # Errors
    /// The connection string is not valid.
    pub fn with_connection_string(servers: Vec<String>, text: &str) -> anyhow::Result<Self> {
        Ok(Self { connection_string: Some(Arc::new(text.parse()?)), ..Self::new(servers) })
    }

    /// Returns a client with another time limit for the answer of one node.
    #[must_use]
    pub fn with_timeout(&self, response_timeout: Duration) -> Self {
        Self { response_timeout, connections: Arc::default(), ..self.clone() }
    }

    /// Returns the HTTP client and the base URL for a server, and creates them for the first request.
    fn connection(&self, server: &str) -> anyhow::Result<(Client, String)> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(connection) = connections.get(server) {
            return Ok(connection.clone());
        }
        let (client, url) = match &self.connection_string {
            None => (
                scrap_wire::plain_client().unix_socket(server.to_owned()),
                "http://node".to_owned(),
            ),
            Some(connection_string) => {
                let address =
                    scrap_wire::node_url(None, server).context("invalid server address")?;
                (connection_string.client()?, address)
            }
        };
        let connection = (client.timeout(self.response_timeout).build()?, url);
        connections.insert(server.to_owned(), connection.clone());
        Ok(connection)
    }

    /// Returns a new connection string for a client with this role.
    ///
    /// # Errors
    /// No node creates it.
    pub async fn create_connection_string(&self, role: &str) -> anyhow::Result<ConnectionString> {
        let token: TokenMade =
            self.post("/v1/tokens", &json!({"name": new_key(), "role": role})).await?;
        Ok(token.pass.parse()?)
    }

    /// Returns an invitation for a node of this role. `worker` stands for a data node that never votes.
    ///
    /// # Errors
    /// No node creates it.
    pub async fn invitation(&self, name: &str, role: &str) -> anyhow::Result<String> {
        let worker = role == "worker";
        let node =
            json!({"role": if worker { "data" } else { role }, "name": name, "worker": worker});
        let body = json!({"name": new_key(), "role": "join", "node": node});
        let token: TokenMade = self.post("/v1/tokens", &body).await?;
        Ok(token.pass)
    }

    /// Sends a request to one server, once.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn send_to(&self, server: &str, request: &ApiRequest) -> anyhow::Result<ApiResponse> {
        let (http, url) = self.connection(server)?;
        let mut builder = http.request(request.method.clone(), format!("{url}{}", request.path));
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        if let Some(body) = &request.body {
            builder = builder.body(body.clone());
        }
        let request_line = || format!("{} {server}{}", request.method, request.path);
        let response = builder.send().await.with_context(request_line)?;
        let status = response.status().as_u16();
        let etag = response.headers().get("etag").and_then(|value| value.to_str().ok());
        let etag = etag.map(str::to_owned);
        let body = response.text().await.with_context(request_line)?;
        Ok(ApiResponse { status, etag, body, request: request_line() })
    }

    /// Waits until a node can answer for the cluster by itself, for example after a restart.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_until_ready(&self, server: &str) -> anyhow::Result<()> {
        let ready = ApiRequest::get("/readyz");
        wait_for(SOON, &format!("{server} is ready"), async || {
            Ok((self.send_to(server, &ready).await?.status == 200).then_some(()))
        })
        .await
    }

    /// Sends a request to one server after another until one returns an answer other than "temporarily unavailable".
    ///
    /// # Errors
    /// No server answers in time, or a request that must not be repeated may have been executed.
    pub async fn send(&self, request: &ApiRequest) -> anyhow::Result<ApiResponse> {
        let end = Instant::now() + CLUSTER_TIMEOUT;
        loop {
            let mut last = None;
            for server in self.servers.iter() {
                match self.send_to(server, request).await {
                    Ok(response) if response.status < 502 => return Ok(response),
                    Ok(response) => last = Some(anyhow::anyhow!("{response:?}")),
                    Err(error) if request.is_repeatable() || is_connection_refused(&error) => {
                        last = Some(error)
                    }
                    Err(error) => return Err(error.context("the request may have been executed")),
                }
            }
            if Instant::now() > end {
                let last = last.unwrap_or_else(|| anyhow::anyhow!("no servers are configured"));
                return Err(last.context(format!("no node responded within {CLUSTER_TIMEOUT:?}")));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Reads a resource.
    ///
    /// # Errors
    /// No node returns the resource.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.send(&ApiRequest::get(path)).await?.json()
    }

    /// Sends a `POST` request, which is executed only once even if it is repeated.
    ///
    /// # Errors
    /// The request is rejected.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &serde_json::Value,
    ) -> anyhow::Result<T> {
        self.send(&ApiRequest::post(path, body)).await?.json()
    }

    /// Applies manifests.
    ///
    /// # Errors
    /// The manifests are rejected.
    pub async fn apply(&self, manifests: &str) -> anyhow::Result<ApplyView> {
        self.send(&ApiRequest::apply(manifests)).await?.json()
    }

    /// Returns the view of the cluster.
    ///
    /// # Errors
    /// No node answers.
    pub async fn cluster(&self) -> anyhow::Result<ClusterView> {
        self.get("/v1/cluster").await
    }

    /// Returns a grain.
    ///
    /// # Errors
    /// The grain does not exist.
    pub async fn grain(&self, name: &str) -> anyhow::Result<GrainView> {
        self.get(&format!("/v1/grains/{name}")).await
    }

    /// Waits until a file contains a text in the copies on enough nodes. The lag of a copy cannot prove this, because it
    /// does not include the time that the owner's report and the response take.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_until_copied(
        &self,
        grain: &str,
        (path, text): (&str, &str),
        is_enough: impl Fn(&[&str]) -> bool,
    ) -> anyhow::Result<()> {
        wait_for(SOON, &format!("copies of {grain} have {text:?} in {path}"), async || {
            let (copies, mut nodes) = (self.grain(grain).await?.status.copies, Vec::new());
            for copy in copies.iter().filter(|it| it.lag_ms.is_some()) {
                let Some(guid) = copy.snapshot else { continue };
                let file = format!("/v1/grains/{grain}/download?snapshot={guid}&path={path}");
                let response = self.send(&ApiRequest::get(file)).await?;
                if response.status == 200 && response.body.contains(text) {
                    nodes.push(copy.node.as_str());
                }
            }
            Ok(is_enough(&nodes).then_some(()))
        })
        .await
    }

    /// Returns a node.
    ///
    /// # Errors
    /// The node does not exist.
    pub async fn node(&self, name: &str) -> anyhow::Result<NodeView> {
        self.get(&format!("/v1/nodes/{name}")).await
    }

    /// Returns all orphans.
    ///
    /// # Errors
    /// No node answers.
    pub async fn orphans(&self) -> anyhow::Result<Vec<OrphanView>> {
        self.get("/v1/orphans").await
    }

    /// Returns the hash of a server's own state.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn hash(&self, server: &str) -> anyhow::Result<StateHash> {
        self.send_to(server, &ApiRequest::get("/v1/cluster/hash")).await?.json()
    }

    /// Waits until an operation has ended and returns it.
    ///
    /// # Errors
    /// The operation does not end within the limit.
    pub async fn wait_for_operation(
        &self,
        id: OperationId,
        limit: Duration,
    ) -> anyhow::Result<OperationView> {
        let end = Instant::now() + limit;
        loop {
            let path = format!("/v1/operations/{id}?wait=2s");
            let operation: OperationView = self.get(&path).await?;
            if operation.state.is_final() {
                return Ok(operation);
            }
            if Instant::now() > end {
                bail!("the operation has not ended within {limit:?}: {operation:#?}");
            }
        }
    }
}

/// Returns whether a request cannot have reached a server.
fn is_connection_refused(error: &anyhow::Error) -> bool {
    error.downcast_ref::<reqwest::Error>().is_some_and(reqwest::Error::is_connect)
}
