//! `/v1/nodes/{name}/confirm-off` for the only voter. There is no leader then, so the confirmation is valid for the node
//! that receives it, until its daemon registers or ends.

use axum::Extension;
use axum::extract::Request;
use axum::middleware::Next;
use scrap_decide::node::steps_without_voter;
use scrap_schema::api::DryRun;
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::NodeId;
use tracing::warn;

use super::{find_node_id, show};
use crate::api::request::error::ApiResult;
use crate::api::request::state::Api;
use crate::api::server::leader_routing::require_leader;

/// Middleware that keeps a request on this node if the only voter is absent.
pub(crate) async fn route(
    Extension(api): Extension<Api>,
    request: Request,
    next: Next,
) -> ApiResult {
    match api.absent_voter() {
        Some(_) => Ok(next.run(request).await),
        None => require_leader(Extension(api), request, next).await,
    }
}

pub(super) fn confirm(
    api: &Api,
    voter: NodeId,
    name: &str,
    by: &ConfirmedBy,
    dry_run: bool,
) -> ApiResult {
    if find_node_id(api, name)? != voter {
        return Err(api.no_leader_error());
    }
    if dry_run {
        let steps = api.read(|cluster| steps_without_voter(api.daemon.me, cluster, voter));
        return Ok(api.json(DryRun { steps, ..DryRun::default() }));
    }
    warn!(voter = name, %by, "the only voter is confirmed off: starting the grains of this node");
    api.daemon.agent.with(|state| state.is_voter_off = true);
    api.daemon.agent.wake();
    show(api, name)
}
