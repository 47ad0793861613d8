//! `/v1/cluster/disarm` and `…/arm`: switches automatic failover off during work on the network or on machines, and on
//! again.

use scrap_host::os::clock;
use scrap_schema::api::{ArmBody, ClusterView, DisarmBody};
use scrap_schema::command::Command;
use scrap_schema::id::{Name, NodeId};

use crate::api::cluster;
use crate::api::cluster::nodes::find_node_id;
use crate::api::cluster::nodes::power::person_name;
use crate::api::request::error::ApiResult;
use crate::api::request::input::ApiRequest;
use crate::api::request::state::Api;

/// Disarms the cluster or a node: its grains neither fail over automatically nor stop when a lease expires.
///
/// This is completely in effect when `disarming` of the cluster is empty.
#[utoipa::path(post, path = "/v1/cluster/disarm", tag = "cluster",
    request_body(content = DisarmBody, description = "May be left out"),
    responses((status = 200, description = "The cluster after the change", body = ClusterView)))]
pub(crate) async fn disarm(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let DisarmBody { node, r#for, by } = request.json_or_default()?;
    let (node, by) = (scope(&api, node.as_ref())?, person_name(by.as_deref())?);
    let until = r#for.map(|span| clock::wall() + span);
    api.propose(&request, Command::Disarm { node, until, by }).await?;
    cluster::show(&api).await
}

/// Arms the cluster or a node again. Its grains fail over automatically when `arming` of the cluster is empty.
#[utoipa::path(post, path = "/v1/cluster/arm", tag = "cluster",
    request_body(content = ArmBody, description = "May be left out"),
    responses((status = 200, description = "The cluster after the change", body = ClusterView)))]
pub(crate) async fn arm(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let ArmBody { node, by } = request.json_or_default()?;
    let (node, by) = (scope(&api, node.as_ref())?, person_name(by.as_deref())?);
    api.propose(&request, Command::Arm { node, by: Some(by) }).await?;
    cluster::show(&api).await
}

fn scope(api: &Api, node: Option<&Name>) -> ApiResult<Option<NodeId>> {
    node.map(|name| find_node_id(api, name.as_str())).transpose()
}
