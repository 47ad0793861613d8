//! Handles requests on this node or forwards them to the leader. Reads are linearizable unless the client sends
//! `?stale=true`. It never reads bodies and does not interpret requests.

use axum::Extension;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::Response;
use scrap_schema::api::HEADER_AGE;

use super::proxy;
use crate::api::access::forwarded_identity::HEADER_HOP;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::state::Api;

/// Middleware of endpoints that need the newest state or the data of the leader.
pub(crate) async fn require_leader(
    Extension(api): Extension<Api>,
    request: Request,
    next: Next,
) -> ApiResult {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    if reads && (wants_stale(&request) || wants_stream(&request)) {
        return Ok(mark_as_stale(&api, next.run(request).await));
    }
    if api.daemon.consensus.leadership().borrow().is_leader {
        if reads {
            api.ensure_linearizable().await?;
        } else if api.daemon.consensus.live_leader().is_none() {
            let why = "nothing was changed: the leader can reach no majority of the voters";
            return Err(api.no_quorum_error(why));
        }
        return Ok(next.run(request).await);
    }
    forward(&api, request).await
}

/// Forwards a request to the leader, which is another node.
pub(crate) async fn forward(api: &Api, request: Request) -> ApiResult {
    if request.headers().contains_key(HEADER_HOP) {
        let why = "the request was forwarded to a node that is not the leader";
        return Err(ApiError::no_leader(why));
    }
    match api.daemon.consensus.live_leader() {
        Some(leader) => proxy::to_leader(api, leader, request).await,
        None => Err(api.no_leader_error()),
    }
}

/// Returns whether the query contains `stale=true`. The handler rejects invalid queries.
fn wants_stale(request: &Request) -> bool {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').any(|pair| matches!(pair, "stale" | "stale=true"))
}

/// Returns whether the client requests an event stream. Every node serves these, so they survive a change of the
/// leader.
fn wants_stream(request: &Request) -> bool {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    accept.is_some_and(|accept| accept.contains("text/event-stream"))
}

/// Adds the maximum age of the data to the response. If the header is missing, this node has not been up to date since
/// its start.
fn mark_as_stale(api: &Api, mut response: Response) -> Response {
    if let Some(age) = api.daemon.consensus.staleness() {
        response.headers_mut().insert(HEADER_AGE, HeaderValue::from(age.ms()));
    }
    response
}
