//! Forwards requests that only one node can handle, for example the owner of a grain.

use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::problem::Code;

use super::proxy;
use crate::api::access::forwarded_identity::HEADER_HOP;
use crate::api::request::error::ApiError;
use crate::api::request::state::{Api, find_grain};
use crate::local::freeze;

/// How long a request waits for a node that is offline. Its daemon can be running without a connection to the leader,
/// and then its log shows the reason.
const OFFLINE_LIMIT: Duration = Duration::from_secs(2);

/// Result of a handler whose request can be forwarded. `?` also ends the handler if another node has responded.
pub(crate) type RoutedResult<T = Response> = Result<T, NotHandled>;

/// Why this node does not continue with a request.
pub(crate) enum NotHandled {
    Failed(ApiError),
    /// Another node has sent this response, which can report a success.
    Forwarded(Box<Response>),
}

impl<E: Into<ApiError>> From<E> for NotHandled {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl IntoResponse for NotHandled {
    fn into_response(self) -> Response {
        match self {
            Self::Failed(failure) => failure.into_response(),
            Self::Forwarded(response) => *response,
        }
    }
}

/// The id and the name of a grain of this node, and the request for it. The request can contain either of them.
type AtOwner = RoutedResult<(GrainId, String, Request)>;

/// Like [`route_to_owner`], for a request that a volume cannot answer.
pub(crate) async fn route_to_program(api: &Api, name: &str, request: Request) -> AtOwner {
    api.read(|cluster| {
        find_grain(cluster, name).map_or(Ok(()), scrap_decide::apply::require_program)
    })?;
    route_to_owner(api, name, request).await
}

/// Finds the owner of a grain in the local state, and forwards the request if that is another node.
pub(crate) async fn route_to_owner(api: &Api, name: &str, request: Request) -> AtOwner {
    api.catch_up().await;
    let (grain, name, owner) = api.read(|cluster| {
        let grain = find_grain(cluster, name)?;
        Ok::<_, ApiError>((grain.id, grain.name.to_string(), grain.owner))
    })?;
    let Some(owner) = owner else {
        return Err(ApiError::new(Code::NotRunning, format!("grain `{name}` has no node yet"))
            .hint(format!("`scrapctl info {name}` shows what it waits for"))
            .into());
    };
    if owner == api.daemon.me {
        // No program starts in the grain while a snapshot freezes it.
        drop(freeze::exclude(&api.daemon.agent, grain).await);
        return Ok((grain, name, request));
    }
    if api.is_offline(owner) {
        return Err(offline_owner_error(api, &name, owner).into());
    }
    // Do not forward a request twice. Nodes whose states differ could forward it to each other forever.
    if request.headers().contains_key(HEADER_HOP) {
        let owner = node_name(api, owner);
        let detail = format!("grain `{name}` has moved to node {owner} in the meantime");
        return Err(ApiError::unavailable(detail).into());
    }
    Err(NotHandled::Forwarded(proxy::to_node(api, owner, request).await?.into()))
}

/// Returns the error for a request that needs the owner of a grain while that node is offline. Clients do not repeat
/// the request.
pub(crate) fn offline_owner_error(api: &Api, grain: &str, owner: NodeId) -> ApiError {
    let detail = format!("node {}, which has grain `{grain}`, is offline", node_name(api, owner));
    ApiError::new(Code::NotRunning, detail)
        .hint(format!("`scrapctl info {grain}` shows what it waits for"))
}

/// Forwards a request that only `node` can handle. Returns the request if that is this node.
pub(crate) async fn route_to_node(
    api: &Api,
    node: NodeId,
    request: Request,
) -> RoutedResult<Request> {
    if node == api.daemon.me {
        return Ok(request);
    }
    if request.headers().contains_key(HEADER_HOP) {
        let node = node_name(api, node);
        let detail = format!("only node {node} can handle this request, not this node");
        return Err(ApiError::unavailable(detail).into());
    }
    if !api.is_offline(node) {
        return Err(NotHandled::Forwarded(proxy::to_node(api, node, request).await?.into()));
    }
    match tokio::time::timeout(OFFLINE_LIMIT, proxy::to_node(api, node, request)).await {
        Ok(Ok(response)) => Err(NotHandled::Forwarded(response.into())),
        Ok(Err(_)) | Err(_) => {
            let node = node_name(api, node);
            let detail = format!("node {node} is offline and does not answer");
            let hint = format!("`scrapctl node info {node}` shows its state");
            Err(ApiError::new(Code::WrongState, detail).hint(hint).into())
        }
    }
}

fn node_name(api: &Api, node: NodeId) -> String {
    api.read(|cluster| cluster.node_name(node))
}
