//! Part of `agent`: prepares the copies on this node for their promotion, one after the other. Without this, the
//! storage backend `dir` would create all files of a grain while it is stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::cluster::Grain;
use scrap_host::clock;
use scrap_host::datasets::Datasets as _;
use scrap_schema::id::GrainId;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use crate::agent_state::prepared_copies::{Preparation, PreparedCopies};
use crate::local_node::LocalNode;
use crate::logging::chain;

/// Interval in which the node checks whether a copy has received data.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Starts to prepare copies, if the storage backend needs that.
pub(super) fn start(local: &Arc<LocalNode>, tasks: &TaskTracker, shutdown: &CancellationToken) {
    if local.host.datasets.prepares_copies() {
        local.agent.with(|state| state.prepared_copies = Some(PreparedCopies::default()));
        tasks.spawn(prepare_regularly(local.clone(), shutdown.clone()));
    }
}

async fn prepare_regularly(local: Arc<LocalNode>, shutdown: CancellationToken) {
    loop {
        while let Some(next) = next_preparation(&local) {
            let (grain, prepared) = (next.grain, next.prepared);
            let work = local.host.datasets.set_prepared(grain, prepared);
            let result = tokio::select! {
                result = work => result,
                // The next start of the daemon removes incomplete files.
                () = shutdown.cancelled() => return,
            };
            match &result {
                Ok(()) if prepared => debug!(%grain, "prepared the copy"),
                Ok(()) => info!(
                    %grain,
                    "too little free space to prepare the copy: its promotion will take longer"
                ),
                Err(error) => {
                    let error = chain(error);
                    warn!(%grain, error, "cannot prepare the copy: its promotion will take longer");
                }
            }
            let now = clock::boot_time();
            local.agent.with(|state| {
                if let Some(copies) = &mut state.prepared_copies {
                    copies.record(next, result.is_ok(), now);
                }
            });
            // A migration to this node can wait for this.
            local.agent.wake();
        }
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => (),
            () = shutdown.cancelled() => return,
        }
    }
}

fn next_preparation(local: &LocalNode) -> Option<Preparation> {
    let now = clock::boot_time();
    local.consensus.read(|cluster| {
        let comes_here = |grain: &&Grain| grain.stage.next_owner() == Some(local.me);
        let migrating = cluster.grains.values().filter(comes_here).map(|grain| grain.id);
        let migrating: BTreeSet<GrainId> = migrating.collect();
        local
            .agent
            .with(|state| state.prepared_copies.as_mut()?.next(&state.facts, &migrating, now))
    })
}
