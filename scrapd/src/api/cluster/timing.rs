//! `/v1/cluster/timing`: changes the lease timeouts.

use scrap_schema::api::{ClusterView, TimingBody};
use scrap_schema::command::Command;

use crate::api::cluster;
use crate::api::request::error::ApiResult;
use crate::api::request::input::ApiRequest;
use crate::api::request::state::Api;

/// Changes the lease timeouts to those of a preset, while all nodes are online.
///
/// This is completely in effect when `lease.changingTo` of the cluster is absent.
#[utoipa::path(post, path = "/v1/cluster/timing", tag = "cluster", request_body = TimingBody,
    responses((status = 200, description = "The cluster after the change", body = ClusterView)))]
pub(crate) async fn change_timing(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let TimingBody { preset } = request.json()?;
    api.propose(&request, Command::ChangeTiming { timing: preset.timing() }).await?;
    cluster::show(&api).await
}
