//! Forwards a request to the node that can handle it, and streams the response back. If that node must not read the
//! client's token, a node that can sign certificates forwards the request, so there are at most two hops.
//!
//! It never reads bodies. If the client disconnects, the forwarded request is cancelled, too.

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use axum::response::Response;
use scrap_schema::id::NodeId;

use crate::api::access::forwarded_identity::{
    HEADER_CLIENT_IDENTITY, HEADER_HOP, OnBehalfOf, forwarded_identity,
};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::state::Api;
use crate::logging::chain;
use crate::trust::Caller;

/// Response header with the name of the node that handled a forwarded request.
pub(crate) const HEADER_SERVED_BY: &str = "x-scrap-served-by";

/// Request headers that are forwarded.
const REQUEST_HEADERS: [HeaderName; 10] = [
    header::ACCEPT,
    header::AUTHORIZATION,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::IF_MATCH,
    HeaderName::from_static("idempotency-key"),
    HeaderName::from_static("last-event-id"),
    HeaderName::from_static("prefer"),
    HeaderName::from_static("x-request-id"),
    header::USER_AGENT,
];

/// Response headers that are returned.
const RESPONSE_HEADERS: [HeaderName; 13] = [
    header::ALLOW,
    header::CACHE_CONTROL,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::ETAG,
    header::LOCATION,
    header::RETRY_AFTER,
    header::SET_COOKIE,
    HeaderName::from_static(scrap_schema::api::HEADER_INDEX),
    HeaderName::from_static(scrap_schema::api::HEADER_AGE),
    HeaderName::from_static(scrap_schema::api::HEADER_EPOCH),
    HeaderName::from_static(scrap_schema::api::HEADER_MISSING),
    HeaderName::from_static(HEADER_SERVED_BY),
];

/// Forwards a request to the leader. Fails as soon as that node is not the leader any more.
pub(crate) async fn to_leader(api: &Api, leader: NodeId, request: Request) -> ApiResult {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let unreachable = |name: &str| {
        ApiError::no_leader(&format!(
            "the leader, node {name}, cannot be reached from this node; nothing was changed"
        ))
    };
    tokio::select! {
        answer = send(api, leader, request, Hop::Last, unreachable) => answer,
        () = api.daemon.consensus.wait_until_lost(leader) => Err(if reads {
            ApiError::no_leader("the leader changed or stopped responding during the request")
        } else {
            ApiError::unknown_outcome("the leader changed or stopped responding before it confirmed the change")
        }),
    }
}

/// Whether the next node may forward the request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hop {
    First,
    Last,
}

/// Forwards a request to the node that has the data. If this node cannot identify the client to it, another node
/// forwards the request.
pub(crate) async fn to_node(api: &Api, node: NodeId, request: Request) -> ApiResult {
    let from_node = request.extensions().get::<Caller>().is_some_and(|it| it.node().is_some());
    let is_through = on_behalf_of(api, node, &request) == OnBehalfOf::NotFromHere && !from_node;
    let (next, hop) = match is_through {
        true => (trusted_forwarder(api).await.ok_or_else(|| api.no_leader_error())?, Hop::First),
        false => (node, Hop::Last),
    };
    let unreachable =
        |name: &str| ApiError::unavailable(format!("node {name} cannot be reached from this node"));
    send(api, next, request, hop, unreachable).await
}

/// Returns a node that can identify clients without their token: the leader, or another node that can sign certificates
/// and responds.
async fn trusted_forwarder(api: &Api) -> Option<NodeId> {
    let leader = api.daemon.consensus.live_leader();
    if leader.is_some() {
        return leader;
    }
    for node in api.daemon.certificates.signers() {
        if api.daemon.peers.membership_status(node).await.is_ok() {
            return Some(node);
        }
    }
    None
}

fn on_behalf_of(api: &Api, node: NodeId, request: &Request) -> OnBehalfOf {
    let certificates = &api.daemon.certificates;
    forwarded_identity(
        request.extensions().get(),
        certificates.must_sign(node),
        certificates.must_sign(certificates.me),
    )
}

/// Sends a request to a node. `unreachable` returns the error for the node's name if no connection was possible, so
/// that the node cannot have received the request.
async fn send(
    api: &Api,
    node: NodeId,
    request: Request,
    hop: Hop,
    unreachable: fn(&str) -> ApiError,
) -> ApiResult {
    let identity = on_behalf_of(api, node, &request);
    let (name, address) = api.read(|cluster| {
        let found = cluster.nodes.get(&node);
        let gone =
            || ApiError::unavailable("the node that must handle the request is no longer a member");
        found.map(|node| (node.name.to_string(), node.addresses.api.clone())).ok_or_else(gone)
    })?;
    let (parts, body) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let reads = matches!(parts.method, Method::GET | Method::HEAD);
    let mut headers = select_headers(&parts.headers, &REQUEST_HEADERS);
    if hop == Hop::Last {
        headers.insert(HEADER_HOP, HeaderValue::from_static("1"));
    }
    match identity {
        OnBehalfOf::AsIs => (),
        OnBehalfOf::Header(identity) => {
            headers.remove(header::AUTHORIZATION);
            headers.insert(HEADER_CLIENT_IDENTITY, identity);
        }
        OnBehalfOf::NotFromHere => {
            let why = "this node must not send tokens to the node that handles the request; send the request to a voter";
            return Err(ApiError::unavailable(why));
        }
    }
    let forwarded = api.daemon.peers.api(node, &address, parts.method, path);
    let mut forwarded = forwarded.map_err(|_| unreachable(&name))?.headers(headers);
    if !body.is_end_stream() {
        forwarded = forwarded.body(reqwest::Body::wrap_stream(body.into_data_stream()));
    }
    let error = match forwarded.send().await {
        Ok(answer) => return Ok(to_response(&name, answer)),
        Err(error) => error,
    };
    // The log contains the causes, because they are internal details. The error itself only adds the URL.
    let cause = std::error::Error::source(&error).map(chain).unwrap_or_default();
    tracing::warn!(node = name, error = cause, "cannot forward a request");
    if error.is_connect() {
        return Err(unreachable(&name));
    }
    // The node may have received the request, so the result of a change is unknown.
    let detail = format!("node {name} closed the connection before it responded");
    Err(if reads { ApiError::unavailable(detail) } else { ApiError::unknown_outcome(detail) })
}

fn select_headers(headers: &HeaderMap, wanted: &[HeaderName]) -> HeaderMap {
    let mut picked = HeaderMap::new();
    for name in wanted {
        for value in headers.get_all(name) {
            picked.append(name, value.clone());
        }
    }
    picked
}

fn to_response(name: &str, answer: reqwest::Response) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = answer.status();
    *response.headers_mut() = select_headers(answer.headers(), &RESPONSE_HEADERS);
    if let Ok(name) = HeaderValue::from_str(name) {
        response.headers_mut().entry(HEADER_SERVED_BY).or_insert(name);
    }
    *response.body_mut() = Body::from_stream(answer.bytes_stream());
    response
}
