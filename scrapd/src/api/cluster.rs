//! `/v1`, `/v1/cluster` and `/v1/orphans`: describes this node, the health of the cluster, its voters and its orphans.

pub(super) mod arming;
pub(super) mod git;
pub(super) mod health;
pub(super) mod nodes;
pub(super) mod timing;

use scrap_schema::api::{ApiInfo, ClusterView, OrphanView, QuorumView, StateHash};
use scrap_schema::problem::Code;

use super::reports::forecast;
use super::request::error::{ApiError, ApiResult};
use super::request::input::{Head, Named};
use super::request::state::{Api, json_response};
use super::view;

/// Describes the node that handles the request: its version, its name and its cluster.
#[utoipa::path(get, path = "/v1", tag = "cluster",
    responses((status = 200, description = "The node that handles the request", body = ApiInfo)))]
pub(super) async fn info(api: Api, head: Head) -> ApiResult {
    head.query(&[])?;
    let node = api.node_name();
    api.read(|cluster| {
        let identity = cluster.identity.as_ref().ok_or_else(not_formed)?;
        let info = ApiInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            api: "v1".to_owned(),
            extensions: Vec::new(),
            cluster: identity.name.clone(),
            cluster_id: identity.id.to_string(),
            node,
        };
        Ok(json_response(cluster.index, info))
    })
}

fn not_formed() -> ApiError {
    ApiError::new(Code::NotAMember, "this node is not in a cluster yet")
        .hint("create a cluster with `scrapd init`, or join one with `scrapd join`")
}

/// Returns the health of the cluster, with the reasons if it is not healthy.
#[utoipa::path(get, path = "/v1/cluster", tag = "cluster",
    responses((status = 200, description = "Health with its reasons", body = ClusterView)))]
pub(super) async fn cluster(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    show(&api).await
}

pub(super) async fn show(api: &Api) -> ApiResult {
    let forecasts = forecast::recent(api).await;
    api.respond(|input| view::cluster(input, &forecasts).ok_or_else(not_formed))
}

/// Returns the members of the consensus, and the effect of losing one more.
#[utoipa::path(get, path = "/v1/cluster/quorum", tag = "cluster",
    responses((status = 200, description = "Votes and members", body = QuorumView)))]
pub(super) async fn quorum(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    let consensus = &api.daemon.consensus;
    let part = view::MembershipProgress {
        changing: consensus.members().joint,
        behind: consensus.missing_entries(),
    };
    let forecasts = forecast::recent(&api).await;
    api.respond(|input| view::quorum(input, &part, &forecasts).ok_or_else(not_formed))
}

/// Returns a hash of the replicated state of the node that handles the request.
#[utoipa::path(get, path = "/v1/cluster/hash", tag = "cluster",
    params(("index" = Option<u64>, Query, description = "After this log index; the newest by default")),
    responses((status = 200, description = "The hash", body = StateHash)))]
pub(super) async fn hash(api: Api, head: Head) -> ApiResult {
    let wanted = head.query(&["index"])?.number("index")?;
    let consensus = &api.daemon.consensus;
    let Some((index, hash)) = consensus.hash_at(wanted) else {
        let applied = api.read(|cluster| cluster.index);
        let wanted = wanted.unwrap_or_default();
        if wanted > applied {
            let detail = format!(
                "this node has applied the log up to index {applied}, not yet up to {wanted}"
            );
            return Err(ApiError::new(Code::NotFound, detail).hint("retry in a moment"));
        }
        let detail = format!(
            "the hash of index {wanted} is no longer stored; the newest index is {applied}"
        );
        return Err(ApiError::new(Code::Gone, detail).hint("request a newer index"));
    };
    Ok(json_response(index, StateHash { node: api.node_name(), index, hash }))
}

/// Lists all orphans: diverged data that the cluster has preserved.
#[utoipa::path(get, path = "/v1/orphans", tag = "orphans",
    responses((status = 200, description = "By grain, epoch and node", body = [OrphanView])))]
pub(super) async fn orphans(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    api.respond(|input| {
        let orphans = input.cluster.orphans.values();
        Ok(orphans.filter_map(|orphan| view::orphan(input, orphan)).collect::<Vec<_>>())
    })
}

/// Returns an orphan.
#[utoipa::path(get, path = "/v1/orphans/{id}", tag = "orphans",
    responses((status = 200, description = "The orphan", body = OrphanView)))]
pub(super) async fn orphan(api: Api, Named(id): Named, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    api.respond(|input| {
        let mut orphans = input.cluster.orphans.values();
        let found = orphans.find(|orphan| view::orphan_id(input, orphan) == id);
        let view = found.and_then(|orphan| view::orphan(input, orphan));
        view.ok_or_else(|| ApiError::not_found("orphan", format!("{id:.120}")))
    })
}
