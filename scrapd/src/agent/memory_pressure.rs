//! Takes memory back from an application that exceeds its reservation, before the node runs out of it. The kernel would
//! first evict the code of all programs, and can stall the node for longer than its lease (`docs/decisions/0054`).

use std::sync::Arc;
use std::time::Duration;

use scrap_host::os::{clock, machine};
use scrap_host::runtime::Runtime as _;
use scrap_schema::id::GrainId;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::local::LocalNode;
use crate::logging::{BoxError, chain};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Watches the available memory until `shutdown` is cancelled.
pub(super) async fn watch(local: Arc<LocalNode>, shutdown: CancellationToken) {
    while shutdown.run_until_cancelled(clock::sleep_aligned(CHECK_EVERY)).await.is_some() {
        if let Err(error) = relieve(&local).await {
            debug!(error = chain(&*error), "cannot check or free the memory of this node");
        }
    }
}

async fn relieve(local: &LocalNode) -> Result<(), BoxError> {
    let available = machine::available_memory()?;
    let is_short = local.consensus.read(|cluster| {
        cluster.nodes.get(&local.me).is_some_and(|node| available < node.least_available_memory())
    });
    if !is_short {
        return Ok(());
    }
    // A request for a grain that is stopping would wait until it has stopped.
    let running: Vec<GrainId> = local.agent.with(|state| {
        let runs = state.facts.runs.iter().filter(|(_, run)| run.alive && run.stopping.is_none());
        runs.map(|(grain, _)| *grain).collect()
    });
    let usages = local.host.runtime.usage_of_all(&running).await;
    let used = usages.into_iter().map(|(grain, usage)| (grain, usage.memory));
    if let Some((grain, size)) = local.consensus.read(|cluster| cluster.grain_to_shrink(used)) {
        local.host.runtime.shrink_memory(grain, size).await?;
        warn!(
            grain = local.grain_name(grain),
            available = %available.rounded(),
            "the node is short of memory, and has reclaimed some from a grain above its reservation"
        );
    }
    Ok(())
}
