//! `/v1/grains/{name}/usage` and `/v1/nodes/{name}/usage`: the history of resource usage. Each node has what it has
//! measured itself, so the history of a grain is joined from all nodes.

use std::time::Duration;

use axum::Json;
use axum::response::IntoResponse as _;
use futures_util::future::join_all;
use scrap_host::os::clock;
use scrap_schema::api::UsageView;
use scrap_schema::id::NodeId;

use crate::api::access::forwarded_identity::HEADER_HOP;
use crate::api::cluster::nodes::find_node_id;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::{Api, find_grain};
use crate::api::server::owner_proxy::RoutedResult;
use crate::api::server::{owner_proxy, proxy};
use crate::local::usage_history::{Range, Series};

/// How long the history of a grain waits for another node.
const NODE_LIMIT: Duration = Duration::from_secs(2);
/// Maximum size of the response of another node, in bytes.
const RESPONSE_MAX: usize = 64 << 10;

/// Returns the history of the resource usage of a grain.
#[utoipa::path(get, path = "/v1/grains/{name}/usage", tag = "grains", operation_id = "get_grain_usage",
    params(("range" = Option<String>, Query, description = "`2h` (the default), `2d` or `90d`")),
    responses((status = 200, description = "Averages in equal steps", body = UsageView)))]
pub(crate) async fn of_grain(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let range = range(&request)?;
    let (grain, mut others) = api.read(|cluster| {
        let nodes: Vec<NodeId> = cluster.present_nodes().map(|node| node.id).collect();
        Ok::<_, ApiError>((find_grain(cluster, &name)?.id, nodes))
    })?;
    let is_forwarded = request.headers.contains_key(HEADER_HOP);
    others.retain(|node| !is_forwarded && *node != api.daemon.me && !api.is_offline(*node));
    let others = join_all(others.into_iter().map(|node| ask(&api, node, &request))).await;
    let mut view = api.daemon.agent.with(|state| {
        state
            .usage_history
            .grains
            .get(&grain)
            .unwrap_or(&Series::default())
            .view(range, clock::wall())
    });
    others.iter().flatten().for_each(|other| view.fill_from(other));
    Ok(Json(view).into_response())
}

/// Returns the part of another node, or `None` if it does not answer.
async fn ask(api: &Api, node: NodeId, request: &ApiRequest) -> Option<UsageView> {
    let asking = async {
        let response = proxy::to_node(api, node, request.to_request()).await.ok()?;
        let body = axum::body::to_bytes(response.into_body(), RESPONSE_MAX).await.ok()?;
        serde_json::from_slice(&body).ok()
    };
    tokio::time::timeout(NODE_LIMIT, asking).await.ok()?
}

/// Returns the history of the resource usage of a node.
#[utoipa::path(get, path = "/v1/nodes/{name}/usage", tag = "nodes", operation_id = "get_node_usage",
    params(("range" = Option<String>, Query, description = "`2h` (the default), `2d` or `90d`")),
    responses((status = 200, description = "Averages in equal steps", body = UsageView)))]
pub(crate) async fn of_node(api: Api, Named(name): Named, request: ApiRequest) -> RoutedResult {
    let range = range(&request)?;
    owner_proxy::route_to_node(&api, find_node_id(&api, &name)?, request.to_request()).await?;
    let view = api.daemon.agent.with(|state| state.usage_history.node.view(range, clock::wall()));
    Ok(Json(view).into_response())
}

fn range(request: &ApiRequest) -> ApiResult<Range> {
    let range = request.query(&["range"])?.one_of("range", &["2h", "2d", "90d"]);
    let range = range
        .map_err(|failure| failure.hint("write one of them, or leave `range` out for `2h`"))?;
    Ok(range.unwrap_or(Range::Hours))
}
