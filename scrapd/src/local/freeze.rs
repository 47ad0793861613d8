//! Freezes containers while the `dir` backend reads their files, so that a snapshot shows one moment.
//!
//! **Invariant:** the keeper and the guard thaw a container before they stop it, so a freeze extends no lease.
//!
//! **Never:** thaw a grain that an update has paused.

use std::time::Duration;

use futures_util::future::join_all;
use scrap_host::app::has_next_plan;
use scrap_host::runtime::Runtime as _;
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::datasets::{self, Datasets as _, Frozen};
use scrap_schema::id::GrainId;
use scrap_schema::snapshot::SnapshotName;
use scrap_schema::time::Timestamp;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::agent_state::handle::Handle;
use super::{Host, LocalNode};
use crate::logging::chain;

/// The longest freeze. A large file that changes all the time would otherwise stop its grain most of the time. A daemon
/// that ends waits longer than this.
const FREEZE_MAX: Duration = Duration::from_secs(3);

/// Takes snapshots like `Datasets::snapshot_all`, and freezes their grains meanwhile if the backend needs this.
pub(crate) async fn snapshot_all(
    local: &LocalNode,
    requests: &[(GrainId, SnapshotName)],
    now: Timestamp,
) -> Vec<(GrainId, datasets::Result<Frozen>)> {
    let mut taking = std::pin::pin!(local.host.datasets.snapshot_all(requests, now));
    if !needs_freeze(&local.host) {
        return taking.await;
    }
    let frozen = join_all(requests.iter().map(|(grain, _)| freeze(local, *grain))).await;
    let frozen: Vec<_> = frozen.into_iter().flatten().collect();
    if frozen.is_empty() {
        return taking.await;
    }
    let begin = Instant::now();
    let in_time = timeout(FREEZE_MAX, &mut taking).await;
    join_all(frozen.iter().map(|(grain, _)| thaw(&local.host, *grain))).await;
    drop(frozen);
    // The grains run for as long as they were frozen, also if the next snapshot is due at once.
    let rest = sleep(begin.elapsed());
    let taken = match in_time {
        Ok(taken) => taken,
        Err(_) => taking.await,
    };
    rest.await;
    taken
}

/// Waits until no snapshot has frozen a grain, and prevents this until the result is dropped.
pub(crate) async fn exclude(agent: &Handle, grain: GrainId) -> OwnedMutexGuard<()> {
    agent.turn(&format!("freeze {grain}")).lock_owned().await
}

/// Thaws a grain that an earlier daemon may have frozen for a snapshot.
pub(crate) async fn recover(host: &Host, grain: GrainId) {
    if needs_freeze(host) && !has_next_plan(&host.apps.folder(grain)) {
        thaw(host, grain).await;
    }
}

fn needs_freeze(host: &Host) -> bool {
    host.runtime.has_containers() && matches!(host.datasets, AnyDatasets::Dir(_))
}

async fn freeze(local: &LocalNode, grain: GrainId) -> Option<(GrainId, OwnedMutexGuard<()>)> {
    let lock = exclude(&local.agent, grain).await;
    let runs = local.agent.with(|state| {
        let run = state.facts.runs.get(&grain);
        run.is_some_and(|it| it.up && it.stopping.is_none() && it.pause.is_none())
    });
    // The trial of a new version would count the time in which it cannot fail.
    let on_trial = local
        .consensus
        .read(|cluster| cluster.grains.get(&grain).is_some_and(|it| it.app.present.on_trial));
    if !runs || on_trial || has_next_plan(&local.host.apps.folder(grain)) {
        return None;
    }
    if let Err(error) = local.host.runtime.freeze(grain).await {
        tracing::debug!(error = chain(&error), "cannot freeze a grain for its snapshot");
    }
    Some((grain, lock))
}

async fn thaw(host: &Host, grain: GrainId) {
    // This fails only for a grain that no longer runs.
    if let Err(error) = host.runtime.thaw(grain).await {
        tracing::debug!(error = chain(&error), "cannot thaw a grain");
    }
}
