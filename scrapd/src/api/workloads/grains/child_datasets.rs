//! Rejects requests that would leave data behind that SCRAP does not copy: the datasets that administrators have
//! created below those of grains.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::rules::{
    adopting_node, data_left_behind, uncopied_data, uncopied_data_hint,
};
use scrap_schema::api::DryRun;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::problem::Code;

use crate::agent::refresh_child_datasets;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::state::Api;
use crate::logging::chain;

/// How long a request waits for the list of child datasets of one node.
const REFRESH_LIMIT: Duration = Duration::from_secs(3);

impl Api {
    /// Makes sure that the replicated state contains the child datasets that these nodes have now. If a node does not
    /// answer, its last report counts.
    pub(crate) async fn refresh_child_datasets(&self, nodes: impl IntoIterator<Item = NodeId>) {
        let nodes: BTreeSet<NodeId> = nodes.into_iter().collect();
        join_all(nodes.into_iter().map(|node| self.refresh_or_log(node))).await;
    }

    async fn refresh_or_log(&self, node: NodeId) {
        let refreshed = tokio::time::timeout(REFRESH_LIMIT, self.refresh_node(node)).await;
        let refreshed = refreshed.unwrap_or_else(|_| Err("it does not answer".to_owned()));
        if let Err(error) = refreshed {
            tracing::debug!(%node, error, "cannot refresh the child datasets of a node");
        }
    }

    async fn refresh_node(&self, node: NodeId) -> Result<(), String> {
        let daemon = &self.daemon;
        if node == daemon.me {
            let refreshed = refresh_child_datasets(&daemon.local_node()).await;
            return refreshed.map_err(|error| chain(&error));
        }
        if !self.read(|cluster| cluster.is_online(node)) {
            return Ok(());
        }
        daemon.peers.refresh_child_datasets(node).await.map_err(|error| chain(&error))
    }
}

fn left_data_error(grain: &Grain, data: &str, hint: String) -> ApiError {
    let detail = format!("{} `{}` has data that is not copied: {data}", grain.noun(), grain.name);
    ApiError::new(Code::WrongState, detail).hint(hint)
}

/// Returns the data that a move of a grain and its group would leave behind.
fn left_by_group<'a>(
    cluster: &'a Cluster,
    grain: &'a Grain,
) -> impl Iterator<Item = (&'a Grain, String)> {
    cluster
        .moved_with(grain)
        .into_iter()
        .filter_map(|it| Some((it, data_left_behind(cluster, it)?)))
}

/// Returns why a grain should not move: its owner has data that would stay there.
pub(crate) fn check_move(cluster: &Cluster, grain: GrainId, to: Option<NodeId>) -> ApiResult<()> {
    let Some(grain) = cluster.grains.get(&grain) else { return Ok(()) };
    let Some((member, data)) = left_by_group(cluster, grain).next() else { return Ok(()) };
    let to = to.map(|to| format!(" --to {}", cluster.node_name(to))).unwrap_or_default();
    let command = format!("scrapctl migrate {}{to} --leave-child-datasets", grain.name);
    Err(left_data_error(member, &data, uncopied_data_hint(&command)))
}

/// Adds to the preview of a move what would stay on the owner. `accepted` states that the client accepts this.
pub(crate) fn add_to_move(
    cluster: &Cluster,
    grain: GrainId,
    to: Option<NodeId>,
    accepted: bool,
    mut preview: DryRun,
) -> DryRun {
    if accepted {
        let data =
            cluster.grains.get(&grain).into_iter().flat_map(|grain| left_by_group(cluster, grain));
        preview.steps.extend(data.map(|(_, data)| format!("leave {data}: it is not copied")));
    } else if preview.refused.is_none()
        && let Err(failure) = check_move(cluster, grain, to)
    {
        return failure.refuse(preview);
    }
    preview
}

/// Returns the data of a grain that each node would keep if the grain was removed.
fn data_after_removal(cluster: &Cluster, grain: &Grain) -> Vec<String> {
    // The children of an adopted dataset return with it.
    let nodes =
        grain.child_datasets.keys().filter(|node| Some(**node) != adopting_node(cluster, grain));
    nodes.filter_map(|node| uncopied_data(cluster, grain, *node)).collect()
}

/// Returns why a grain should not be removed: nodes have data that SCRAP does not delete.
pub(crate) fn check_removal(cluster: &Cluster, grain: &Grain, purge: bool) -> ApiResult<()> {
    let data = data_after_removal(cluster, grain);
    if data.is_empty() {
        return Ok(());
    }
    let purge = if purge { " --purge" } else { "" };
    let hint = format!(
        "SCRAP does not delete it. Copy it to another place if you need it, then: scrapctl rm {}{purge} --leave-child-datasets",
        grain.name
    );
    Err(left_data_error(grain, &data.join(", "), hint))
}

/// Adds to the plan of a removal what would stay on the nodes. `accepted` states that the client accepts this.
pub(crate) fn add_to_removal(
    cluster: &Cluster,
    grain: &Grain,
    (accepted, purge): (bool, bool),
    mut plan: DryRun,
) -> DryRun {
    for data in data_after_removal(cluster, grain) {
        plan.steps.push(format!("leave {data}: SCRAP does not delete it"));
    }
    if !accepted
        && plan.refused.is_none()
        && let Err(failure) = check_removal(cluster, grain, purge)
    {
        return failure.refuse(plan);
    }
    plan
}
