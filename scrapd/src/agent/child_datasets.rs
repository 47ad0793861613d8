//! Part of `agent`: reports the datasets that administrators have created below those of grains to the cluster.

use std::collections::BTreeMap;

use scrap_decide::facts::host_alerts::child_dataset_reports;
use scrap_host::storage::datasets::{DatasetError, DatasetOptions, Datasets as _};
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::node::ChildDatasets;
use tracing::warn;

use crate::local::LocalNode;
use crate::logging::BoxError;

/// Adopts a dataset. Its children get their volumes first, so that no grain starts without them.
pub(super) async fn adopt(
    local: &LocalNode,
    grain: GrainId,
    epoch: Epoch,
    dataset: &str,
    options: DatasetOptions,
) -> Result<(), BoxError> {
    let above = local.consensus.read(|cluster| {
        cluster.grains.get(&grain).and_then(|it| cluster.adopted_above(it)).map(|it| it.id)
    });
    let children = match above {
        None => local.host.datasets.adoptable_children(grain, dataset).await?,
        Some(_) => Vec::new(),
    };
    if !children.is_empty() {
        let committed =
            local.consensus.propose_own(Command::AdoptChildren { grain, children }).await?;
        committed.outcome?;
        local.wait_applied(committed.index).await;
    }
    local.host.datasets.adopt(grain, epoch, dataset, above, options).await?;
    // A migration must not begin before the cluster knows what it would leave behind.
    if let Err(error) = refresh_child_datasets(local).await {
        warn!(%error, "cannot list the children of an adopted dataset");
    }
    Ok(())
}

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
        if let Err(error) = local.commit(command).await {
            warn!(%error, "cannot report the child datasets of a grain");
            return;
        }
    }
}
