//! Part of `agent`: reports the datasets that administrators have created below those of grains to the cluster.

use std::collections::BTreeMap;

use scrap_decide::host_alerts::child_dataset_reports;
use scrap_host::os::clock;
use scrap_host::storage::datasets::{DatasetError, Datasets as _};
use scrap_schema::command::Proposal;
use scrap_schema::id::GrainId;
use scrap_schema::node::ChildDatasets;
use tracing::warn;

use crate::local::LocalNode;

/// Reports the child datasets on this node now. A request that would leave them behind does this first, because the
/// last scan can be half a minute old.
///
/// # Errors
/// Returns the error of the storage.
pub(crate) async fn refresh_child_datasets(local: &LocalNode) -> Result<(), DatasetError> {
    let others = local.host.datasets.other_datasets().await?;
    report_child_datasets(local, &others.children).await;
    Ok(())
}

/// Reports the child datasets that the replicated state does not contain yet, and waits until it contains them.
pub(super) async fn report_child_datasets(
    local: &LocalNode,
    found: &BTreeMap<GrainId, ChildDatasets>,
) {
    let commands = local.consensus.read(|cluster| child_dataset_reports(local.me, cluster, found));
    for command in commands {
        match local.consensus.propose(Proposal::own(clock::wall(), command)).await {
            Ok(committed) => local.wait_applied(committed.index).await,
            Err(error) => {
                warn!(%error, "cannot report the child datasets of a grain");
                return;
            }
        }
    }
}
