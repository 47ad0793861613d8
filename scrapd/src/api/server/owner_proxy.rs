//! Forwards requests that only one node can handle, for example the owner of a grain.

use std::time::Duration;

use axum::extract::Request;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::problem::Code;

use super::proxy;
use crate::api::access::forwarded_identity::HEADER_HOP;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::state::{Api, find_grain};

/// How long a request waits for a node that is offline. Its daemon can be running without a connection to the leader,
/// and then its log shows the reason.
const OFFLINE_LIMIT: Duration = Duration::from_secs(2);

/// Where a request is handled.
pub(crate) enum Routed {
    /// On this node. `name` is the name of the grain, even if the request contains its id.
    Here { grain: GrainId, name: String, request: Request },
    /// On another node, which sent this response.
    Answered(axum::response::Response),
}

/// Like [`route_to_owner`], for a request that a volume cannot answer.
pub(crate) async fn route_to_program(api: &Api, name: &str, request: Request) -> ApiResult<Routed> {
    api.read(|cluster| {
        find_grain(cluster, name).map_or(Ok(()), scrap_decide::apply::require_program)
    })?;
    route_to_owner(api, name, request).await
}

/// Finds the owner of a grain in the local state, and forwards the request if that is another node.
pub(crate) async fn route_to_owner(api: &Api, name: &str, request: Request) -> ApiResult<Routed> {
    api.catch_up().await;
    let (grain, name, owner) = api.read(|cluster| {
        let grain = find_grain(cluster, name)?;
        Ok::<_, ApiError>((grain.id, grain.name.to_string(), grain.owner))
    })?;
    let Some(owner) = owner else {
        return Err(ApiError::new(Code::NotRunning, format!("grain `{name}` has no node yet"))
            .hint(format!("`scrapctl info {name}` shows what it waits for")));
    };
    if owner == api.daemon.me {
        return Ok(Routed::Here { grain, name, request });
    }
    if api.is_offline(owner) {
        return Err(offline_owner_error(api, &name, owner));
    }
    // Do not forward a request twice. Nodes whose states differ could forward it to each other forever.
    if request.headers().contains_key(HEADER_HOP) {
        let owner = node_name(api, owner);
        let detail = format!("grain `{name}` has moved to node {owner} in the meantime");
        return Err(ApiError::unavailable(detail));
    }
    Ok(Routed::Answered(proxy::to_node(api, owner, request).await?))
}

/// Returns the error for a request that needs the owner of a grain while that node is offline. Clients do not repeat
/// the request.
pub(crate) fn offline_owner_error(api: &Api, grain: &str, owner: NodeId) -> ApiError {
    let detail = format!("node {}, which has grain `{grain}`, is offline", node_name(api, owner));
    ApiError::new(Code::NotRunning, detail)
        .hint(format!("`scrapctl info {grain}` shows what it waits for"))
}

/// Forwards a request that only `node` can handle. Returns the response, or `None` if that is this node.
pub(crate) async fn route_to_node(
    api: &Api,
    node: NodeId,
    request: Request,
) -> ApiResult<Option<axum::response::Response>> {
    if node == api.daemon.me {
        return Ok(None);
    }
    if request.headers().contains_key(HEADER_HOP) {
        let node = node_name(api, node);
        return Err(ApiError::unavailable(format!(
            "only node {node} can handle this request, not this node"
        )));
    }
    if !api.is_offline(node) {
        return proxy::to_node(api, node, request).await.map(Some);
    }
    match tokio::time::timeout(OFFLINE_LIMIT, proxy::to_node(api, node, request)).await {
        Ok(Ok(response)) => Ok(Some(response)),
        Ok(Err(_)) | Err(_) => {
            let node = node_name(api, node);
            let detail = format!("node {node} is offline and does not answer");
            Err(ApiError::new(Code::WrongState, detail)
                .hint(format!("`scrapctl node info {node}` shows its state")))
        }
    }
}

fn node_name(api: &Api, node: NodeId) -> String {
    api.read(|cluster| cluster.node_name(node))
}
