//! Part of `agent`: prepares the copies on this node for their promotion, to shorten the downtime of grains.
//!
//! The storage backend `dir` creates the files of all copies, one after the other. The backend `zfs` changes the
//! properties of a copy while its grain stops for a migration to this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use scrap_decide::state::cluster::Grain;
use scrap_host::os::clock;
use scrap_host::storage::datasets::Datasets as _;
use scrap_schema::id::GrainId;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use super::actions::sleep_until_next_round;
use crate::local::LocalNode;
use crate::local::agent_state::prepared_copies::{Preparation, PreparedCopies};
use crate::local::datasets::dataset_options;
use crate::logging::chain;

/// Starts to prepare copies.
pub(super) fn start(local: &Arc<LocalNode>, tasks: &TaskTracker, shutdown: &CancellationToken) {
    tasks.spawn(expect_promotions(local.clone(), shutdown.clone()));
    if local.host.datasets.prepares_copies() {
        local.agent.with(|state| state.prepared_copies = Some(PreparedCopies::default()));
        tasks.spawn(prepare_regularly(local.clone(), shutdown.clone()));
    }
}

/// Informs the backend when the promotion of a copy on this node is expected, and when it no longer is.
async fn expect_promotions(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut changes = local.consensus.changes();
    let mut expected = BTreeSet::new();
    loop {
        changes.mark_unchanged();
        let present: BTreeSet<GrainId> = local.consensus.read(|cluster| {
            let grains = cluster.grains.values().filter(|it| it.expects_promotion_on(local.me));
            grains.map(|grain| grain.id).collect()
        });
        for &grain in present.symmetric_difference(&expected) {
            let changed = local.host.datasets.expect_promotion(grain, present.contains(&grain));
            if let Err(error) = changed.await {
                let (grain, error) = (local.grain_name(grain), local.with_names(&chain(&error)));
                warn!(grain, error, "cannot change the properties of the copy for a migration");
            }
        }
        expected = present;
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = shutdown.cancelled() => return,
        }
    }
}

async fn prepare_regularly(local: Arc<LocalNode>, shutdown: CancellationToken) {
    loop {
        while let Some(next) = next_preparation(&local) {
            let (grain, prepared) = (next.grain, next.prepared);
            let options = local.consensus.read(|it| it.grains.get(&grain).map(dataset_options));
            let work = async {
                // The files of a volume never appear without its options.
                if let Some(options) = options.filter(|it| prepared && it.is_shared) {
                    local.host.datasets.set_options(grain, options).await?;
                }
                local.host.datasets.set_prepared(grain, prepared).await
            };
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
            () = sleep_until_next_round(&local) => (),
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
