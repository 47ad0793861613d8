//! `/v1/grains/{name}/rename` and `/v1/nodes/{name}/rename`: gives grains and nodes other names.

use scrap_decide::state::cluster::Cluster;
use scrap_schema::api::{GrainView, NodeView, RenameBody};
use scrap_schema::command::Command;
use scrap_schema::id::Name;

use super::grains;
use super::grains::actions::is_repeated;
use super::manifests::history;
use crate::api::cluster::nodes;
use crate::api::request::error::ApiResult;
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::{Api, find_grain_anywhere, find_node};

/// Gives a grain another name.
///
/// Its id, its data and its copies stay the same, and it continues to run.
#[utoipa::path(post, path = "/v1/grains/{name}/rename", tag = "grains",
    request_body = RenameBody,
    responses((status = 200, description = "The grain with its new name", body = GrainView)))]
pub(crate) async fn rename_grain(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let to = new_name(&request)?;
    let (grain, from) = find_to_rename(&api, &request, &name, &to, |cluster, name| {
        find_grain_anywhere(cluster, name).map(|grain| (grain.id, grain.name.clone()))
    })?;
    let command = Command::RenameGrain { grain, from: from.clone(), to: to.clone() };
    api.propose(&request, command).await?;
    if let Err(error) = history::follow_rename(&api, &request, grain, &from, &to).await {
        tracing::warn!(?error, %from, "the compose project stays under the former name");
    }
    grains::show_id(&api, grain)
}

/// Gives a node another name.
///
/// Its id stays the same, and its grains continue to run.
#[utoipa::path(post, path = "/v1/nodes/{name}/rename", tag = "nodes",
    request_body = RenameBody,
    responses((status = 200, description = "The node with its new name", body = NodeView)))]
pub(crate) async fn rename_node(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let to = new_name(&request)?;
    let (node, from) = find_to_rename(&api, &request, &name, &to, |cluster, name| {
        find_node(cluster, name).map(|node| (node.id, node.name.clone()))
    })?;
    api.propose(&request, Command::RenameNode { node, from, to: to.clone() }).await?;
    nodes::show(&api, to.as_str())
}

fn new_name(request: &ApiRequest) -> ApiResult<Name> {
    request.query(&[])?;
    let RenameBody { name } = request.json()?;
    Ok(name)
}

/// Returns the id and the present name of the object that the request renames.
fn find_to_rename<I>(
    api: &Api,
    request: &ApiRequest,
    name: &str,
    to: &Name,
    find: impl Fn(&Cluster, &str) -> ApiResult<(I, Name)>,
) -> ApiResult<(I, Name)> {
    match api.read(|cluster| find(cluster, name)) {
        // If the request has taken effect, only the new name is valid.
        Err(missing) if is_repeated(api, request)? => {
            api.read(|cluster| find(cluster, to.as_str())).map_err(|_| missing)
        }
        found => found,
    }
}
