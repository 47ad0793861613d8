//! `/v1/nodes/{name}/power` and `…/wake`: records what the UPS of a node reports, and wakes a node.

use std::net::SocketAddr;

use scrap_host::os::wake;
use scrap_schema::api::{NodeView, PowerBody, WakeBody, WakeView};
use scrap_schema::command::Command;
use scrap_schema::node::PowerSupply;
use scrap_schema::problem::Code;

use super::{find_node_id, show};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::{Api, find_node, fresh_operation, json_response};

/// Reports that a node has lost mains power, that its battery is low, or that power is back.
///
/// A node on battery is drained. If no node has mains power, the grains stop before the first battery is empty.
#[utoipa::path(post, path = "/v1/nodes/{name}/power", operation_id = "report_power", tag = "nodes",
    request_body = PowerBody,
    responses((status = 200, description = "The node after the change", body = NodeView)))]
pub(crate) async fn power(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let PowerBody { supply, runtime } = request.json()?;
    let node = find_node_id(&api, &name)?;
    // Scripts pass the runtime with every report.
    let runtime = runtime.filter(|_| supply != PowerSupply::Mains);
    let command = Command::ReportPower { node, supply, runtime, drain: fresh_operation() };
    api.propose(&request, command).await?;
    show(&api, &name)
}

/// Sends a Wake-on-LAN packet for a node.
///
/// The node that handles the request broadcasts it in its own network. This needs no quorum.
#[utoipa::path(post, path = "/v1/nodes/{name}/wake", operation_id = "wake_node", tag = "nodes",
    request_body(content = WakeBody, description = "May be left out"),
    responses((status = 200, description = "The packet was sent", body = WakeView)))]
pub(crate) async fn wake(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let body: WakeBody = request.json_or_default()?;
    let (index, node, reported, own) = api.read(|cluster| {
        let node = find_node(cluster, &name)?;
        let own = cluster.nodes.get(&api.daemon.me);
        let own = own.and_then(|own| own.addresses.peer.parse::<SocketAddr>().ok());
        Ok::<_, ApiError>((cluster.index, node.name.clone(), node.facts.mac, own))
    })?;
    let mac = body.mac.or(reported).ok_or_else(|| {
        let detail = format!("the cluster has no MAC address of node `{node}`");
        ApiError::new(Code::WrongState, detail).hint(format!(
            "find it in your router, then: `scrapctl node wake {node} --mac 52:54:00:12:34:56`"
        ))
    })?;
    let own = own.ok_or_else(|| ApiError::unavailable("this node has not registered yet"))?;
    let from = api.node_name();
    wake::send(own.ip(), mac).map_err(|error| {
        let detail = format!("node `{from}` cannot send the packet: {error}");
        ApiError::new(Code::OperationFailed, detail)
            .hint(format!("run this command on a node in the network of `{node}`"))
    })?;
    Ok(json_response(index, WakeView { node, mac, from }))
}
