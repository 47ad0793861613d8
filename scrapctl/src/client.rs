//! Sends requests to the cluster. Any node can answer, and the node that does may fail halfway. Never prints, and does
//! not interpret commands. `retry` decides which failures are retried.

pub(crate) mod call;
pub(crate) mod events;
pub(crate) mod frames;
pub(crate) mod relay;
pub(crate) mod retry;
pub(crate) mod sse;
pub(crate) mod upload;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use scrap_schema::api::{HEADER_AGE, NodeView};
use scrap_schema::problem::Problem;
use scrap_schema::unit::Span;
use scrap_wire::ConnectionString;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::client::call::{ApiCall, Repeat};
use crate::client::retry::{AttemptResult, Pause};
use crate::failure::{CommandFailure, NodeAttempt, Result};

/// Time limit for one request including all retries, unless `--timeout` is shorter.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(30);
/// Time that a cluster without a majority gets to find one. Voters that have failed come back after minutes, not
/// seconds. It applies only to the first request of a command, so that a slow election does not abort its work.
const MAJORITY_WITHIN: Duration = Duration::from_secs(5);
/// Maximum size of a response that is read into memory.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Time after which a failure that is still being retried is reported.
const REMARK_AFTER: Duration = Duration::from_secs(2);

/// Prefix of the address of a local Unix socket.
pub(crate) const SOCKET: &str = "unix:";

/// Callback that receives messages about failures that are still being retried.
type RetryNotice = Box<dyn Fn(&str) + Send + Sync>;

/// A client for the API of one cluster.
pub(crate) struct ApiClient {
    /// The connection string: the certificate to trust and, if there is one, the token. Local sockets need none.
    pass: Option<ConnectionString>,
    /// The HTTP client and the base URL of each server that was used.
    ways: Mutex<BTreeMap<String, (reqwest::Client, String)>>,
    /// Servers in the order in which they are tried.
    servers: Mutex<Vec<String>>,
    /// API addresses from the last list of nodes.
    learnt: Mutex<Option<Vec<String>>>,
    /// Whether any node has responded to this process. Then a missing response is a temporary failure, and waiting is
    /// worth it.
    answered: AtomicBool,
    /// The time at which `--timeout` expires.
    deadline: Option<Instant>,
    remark: RetryNotice,
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct ApiResponse {
    /// The server that sent it.
    pub(crate) server: String,
    /// HTTP status.
    pub(crate) status: u16,
    /// `ETag`.
    pub(crate) etag: Option<String>,
    /// Age of a stale response in milliseconds.
    pub(crate) age_ms: Option<u64>,
    /// The body.
    pub(crate) body: Vec<u8>,
}

impl ApiResponse {
    /// Parses the body as JSON.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.body)
            .map_err(|error| invalid_response(&self.server, error.to_string()))
    }
}

/// Returns an address without its scheme, for messages.
pub(crate) fn without_scheme(server: &str) -> String {
    server.strip_prefix("https://").unwrap_or(server).to_owned()
}

impl ApiClient {
    /// Creates a client that tries these servers in this order until the deadline.
    pub(crate) fn new(
        servers: Vec<String>,
        pass: Option<ConnectionString>,
        deadline: Option<Instant>,
        remark: RetryNotice,
    ) -> Self {
        Self {
            pass,
            ways: Mutex::default(),
            servers: Mutex::new(servers),
            learnt: Mutex::new(None),
            answered: AtomicBool::new(false),
            deadline,
            remark,
        }
    }

    /// Returns the HTTP client and the base URL for a server, or `None` if the address or the connection string is
    /// unusable.
    fn client_for(&self, server: &str) -> Option<(reqwest::Client, String)> {
        let mut ways = self.ways.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(way) = ways.get(server) {
            return Some(way.clone());
        }
        let (builder, url) = match server.strip_prefix(SOCKET) {
            Some(path) => (
                scrap_wire::plain_client().unix_socket(path.to_owned()),
                "http://localhost".to_owned(),
            ),
            None => {
                let url = reqwest::Url::parse(server).ok()?;
                let port = url.port_or_known_default()?;
                let client = self.pass.as_ref()?.client().ok()?.tcp_nodelay(true);
                scrap_wire::client_for_server(client, url.host_str()?, port)
            }
        };
        let left = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let builder = builder
            .connect_timeout(retry::connect_limit(left, self.servers().len()))
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("scrapctl/", env!("CARGO_PKG_VERSION")));
        let way = (builder.build().ok()?, url);
        ways.insert(server.to_owned(), way.clone());
        Some(way)
    }

    /// Returns the time at which `--timeout` expires, if it is set.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns the servers in the order in which they would be tried.
    pub(crate) fn servers(&self) -> Vec<String> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns whether the client connects to the socket of a node on this machine.
    pub(crate) fn is_local(&self) -> bool {
        self.servers().iter().all(|server| server.starts_with(SOCKET))
    }

    /// Returns the server that responded last, if any has.
    pub(crate) fn last_good(&self) -> Option<String> {
        self.answered.load(Ordering::Relaxed).then(|| self.servers().into_iter().next()).flatten()
    }

    /// Reports a failure that is still being retried.
    pub(crate) fn report_retry(&self, text: &str) {
        (self.remark)(text);
    }

    /// Stores the API addresses of the nodes, to use them when the given servers fail.
    pub(crate) fn store_node_addresses(&self, nodes: &[NodeView]) {
        if self.pass.is_none() {
            // Without a connection string, only sockets of this machine can be used.
            return;
        }
        // Do not send a token to a worker: other people may have access to that machine.
        let nodes = nodes.iter().filter(|node| node.status.raft != "worker");
        let addresses = nodes.map(|node| node.status.addresses.api.as_str());
        let addresses: Vec<String> =
            addresses.filter_map(|address| crate::settings::address(address).ok()).collect();
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        for address in &addresses {
            if !servers.contains(address) {
                servers.push(address.clone());
            }
        }
        *self.learnt.lock().unwrap_or_else(PoisonError::into_inner) = Some(addresses);
    }

    /// Returns the API addresses of the nodes, if they were listed.
    pub(crate) fn node_addresses(&self) -> Option<Vec<String>> {
        self.learnt.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn prefer(&self, server: &str) {
        self.answered.store(true, Ordering::Relaxed);
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = servers.iter().position(|other| other == server) {
            let server = servers.remove(at);
            servers.insert(0, server);
        }
    }

    fn demote(&self, server: &str) {
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = servers.iter().position(|other| other == server) {
            let server = servers.remove(at);
            servers.push(server);
        }
    }

    /// Sends a request and reads the complete response. Returns an error if the cluster rejects it.
    pub(crate) async fn send(&self, call: &ApiCall) -> Result<ApiResponse> {
        self.try_servers(call, async |server, response| self.read(server, response, call).await)
            .await
    }

    /// Sends a request and parses the response as JSON.
    pub(crate) async fn send_for_json<T: DeserializeOwned>(&self, call: &ApiCall) -> Result<T> {
        self.send(call).await?.json()
    }

    /// Reads the JSON at these path segments.
    pub(crate) async fn get<T: DeserializeOwned>(&self, segments: &[&str]) -> Result<T> {
        self.send_for_json(&ApiCall::get(segments)).await
    }

    /// Posts a JSON body and parses the response as JSON.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        segments: &[&str],
        body: &impl Serialize,
    ) -> Result<T> {
        self.send_for_json(&ApiCall::post(segments).json(body)).await
    }

    /// Sends a request whose response is a stream, which the caller reads.
    pub(crate) async fn open(&self, call: &ApiCall) -> Result<reqwest::Response> {
        self.try_servers(call, async |server, response| {
            if response.status().is_success() {
                return Ok(AttemptResult::Done(response));
            }
            Ok(match self.read(server, response, call).await? {
                AttemptResult::Refused(problem) => AttemptResult::Refused(problem),
                AttemptResult::Again { attempt, sent } => AttemptResult::Again { attempt, sent },
                AttemptResult::Done(reply) => {
                    let outcome = format!("answered with HTTP status {}", reply.status);
                    failed_attempt(&reply.server, outcome, true)
                }
            })
        })
        .await
    }

    /// Returns an error if no server is configured or if there is no connection string for it.
    fn missing_server_error(&self) -> Option<CommandFailure> {
        let servers = self.servers();
        let strange = servers.iter().find(|server| !server.starts_with(SOCKET));
        let message = match (servers.first(), strange, &self.pass) {
            (None, _, _) => {
                "no cluster is configured, and there is no socket of scrapd on this machine"
                    .to_owned()
            }
            (_, Some(server), None) => {
                format!(
                    "cannot verify the cluster at {}: there is no connection string for it",
                    without_scheme(server)
                )
            }
            (Some(_), _, _) => return None,
        };
        let hint = "on a node of the cluster, `scrapctl token create NAME` prints the command to run here. \
                    To set up a node here, see `scrapd init --help` or `scrapd join --help`. \
                    To use a demo on this machine, first run the `export` command that `scrap-demo up` has printed";
        Some(CommandFailure::Usage { message, hint: Some(hint.to_owned()) })
    }

    /// Tries one server after the other until one responds, one rejects the request, or the time is over.
    async fn try_servers<T>(
        &self,
        call: &ApiCall,
        judge: impl AsyncFn(String, reqwest::Response) -> Result<AttemptResult<T>>,
    ) -> Result<T> {
        if let Some(failure) = self.missing_server_error() {
            return Err(failure);
        }
        let began = Instant::now();
        let end = self.call_deadline(call, began);
        let mut pause = Pause::default();
        let mut sent = false;
        let mut remarked = false;
        // The last outcome for each server.
        let mut tried: Vec<NodeAttempt> = Vec::new();
        loop {
            for server in self.servers() {
                let verdict = match self.send_once(&server, call, end).await {
                    Ok(response) => judge(server.clone(), response).await?,
                    Err(verdict) => verdict,
                };
                match verdict {
                    AttemptResult::Done(answer) => {
                        self.prefer(&server);
                        return Ok(answer);
                    }
                    AttemptResult::Refused(problem) => {
                        self.prefer(&server);
                        let server = without_scheme(&server);
                        return Err(CommandFailure::Problem { problem, server, repeated: sent });
                    }
                    AttemptResult::Again { attempt, sent: maybe_done } => {
                        self.demote(&server);
                        sent |= maybe_done && call.is_write();
                        retry::record_attempt(&mut tried, attempt, Instant::now() >= end);
                    }
                }
                if (sent && call.repeat == Repeat::Never) || Instant::now() >= end {
                    return Err(CommandFailure::Unreachable { tried, sent });
                }
            }
            let answered = self.answered.load(Ordering::Relaxed);
            let lasting =
                !answered && retry::has_no_majority(&tried) && began.elapsed() > MAJORITY_WITHIN;
            if lasting || !retry::should_retry(&tried, answered || sent) {
                return Err(CommandFailure::Unreachable { tried, sent });
            }
            if !remarked && began.elapsed() > REMARK_AFTER {
                remarked = true;
                self.report_retry(&retry::retry_message(&tried));
            }
            tokio::time::sleep_until((Instant::now() + pause.next()).min(end)).await;
            if Instant::now() >= end {
                return Err(CommandFailure::Unreachable { tried, sent });
            }
        }
    }

    fn call_deadline(&self, call: &ApiCall, began: Instant) -> Instant {
        let call_end = began + call.retry_for;
        self.deadline.map_or(call_end, |deadline| deadline.min(call_end))
    }

    /// Sends the request to one server and waits for the headers of the response.
    async fn send_once<T>(
        &self,
        server: &str,
        call: &ApiCall,
        end: Instant,
    ) -> Result<reqwest::Response, AttemptResult<T>> {
        let again = |outcome: String, sent: bool| failed_attempt(server, outcome, sent);
        let request = self.client_for(server).and_then(|(http, url)| call.build(&http, &url));
        let Some(request) = request else {
            let outcome = "cannot build a request: invalid address or connection string";
            return Err(again(outcome.to_owned(), false));
        };
        let within = call.answer_within.min(end.saturating_duration_since(Instant::now()));
        match tokio::time::timeout(within, request.send()).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(again(retry::describe(&error), !error.is_connect())),
            Err(_) => {
                let within = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
                let within = Span::from_ms(within).rounded();
                Err(again(format!("did not answer within {within}"), true))
            }
        }
    }

    /// Reads the body of a response and classifies it.
    async fn read(
        &self,
        server: String,
        response: reqwest::Response,
        call: &ApiCall,
    ) -> Result<AttemptResult<ApiResponse>> {
        let status = response.status();
        let header = |name: &str| {
            response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
        };
        let (etag, age_ms) = (header("etag"), header(HEADER_AGE).and_then(|age| age.parse().ok()));
        let body = tokio::time::timeout(call.answer_within, read_body(response)).await;
        let body = match body {
            Ok(Ok(Some(body))) => body,
            Ok(Ok(None)) => {
                let reason = format!("it is larger than {ANSWER_BYTES_MAX} bytes");
                return Err(invalid_response(&server, reason));
            }
            Ok(Err(error)) => return Ok(failed_attempt(&server, retry::describe(&error), true)),
            Err(_) => {
                let outcome = "sent only a part of its response in time".to_owned();
                return Ok(failed_attempt(&server, outcome, true));
            }
        };
        let reply = ApiResponse { server, status: status.as_u16(), etag, age_ms, body };
        if status.is_success() {
            return Ok(AttemptResult::Done(reply));
        }
        match serde_json::from_slice::<Problem>(&reply.body) {
            Ok(problem) => {
                Ok(retry::classify_problem(problem, call.repeat, &without_scheme(&reply.server)))
            }
            Err(_) => {
                let reason = format!("HTTP status {status}, and the body is not a SCRAP error");
                Err(invalid_response(&reply.server, reason))
            }
        }
    }
}

/// Returns the result of an attempt without a usable response. `sent`: the server may have received the request.
fn failed_attempt<T>(server: &str, outcome: String, sent: bool) -> AttemptResult<T> {
    let attempt =
        NodeAttempt { server: without_scheme(server), outcome, connected: sent, problem: None };
    AttemptResult::Again { attempt, sent }
}

fn invalid_response(server: &str, reason: String) -> CommandFailure {
    CommandFailure::Strange { server: without_scheme(server), reason }
}

/// Reads the body of a response. Returns `None` if it is too large.
async fn read_body(mut response: reqwest::Response) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > ANSWER_BYTES_MAX {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}
