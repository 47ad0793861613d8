//! Watches the pools for volumes. When one fails, only the data in it counts as lost.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scrap_host::os::clock;
use scrap_host::storage::zfs::ZfsPools;
use scrap_schema::id::Name;
use scrap_schema::node::{PoolFacts, PoolState, VolumePool};
use tokio_util::sync::CancellationToken;

use super::measure::{STORAGE_TIMEOUT, silent};
use super::storage_scan::scan_changes;
use crate::local::agent_state::STORAGE_LOST_AFTER;
use crate::local::agent_state::update::Update;
use crate::local::{Host, LocalNode, host_alerts};
use crate::logging::chain;

const PAUSE: Duration = Duration::from_secs(10);
/// How long a pool can delay the start of the daemon. The lease of the running grains expires meanwhile.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens the pools when the daemon starts, and returns their states.
pub(super) async fn open(host: &Host) -> Vec<Update> {
    let Some(pools) = host.datasets.pools() else { return Vec::new() };
    let open = async |(name, root): (&Name, &str)| {
        // In its own task, so that a slow pool still opens.
        let opening = tokio::spawn(check(pools.clone(), name.clone()));
        let storage = tokio::time::timeout(START_TIMEOUT, opening).await.ok().and_then(Result::ok);
        let storage = storage.unwrap_or_else(|| silent(PoolFacts::default(), START_TIMEOUT));
        update(pools, (name, root), storage)
    };
    join_all(pools.roots().map(open)).await
}

/// Reports the pools until `shutdown` is cancelled.
pub(super) async fn watch(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let Some(pools) = local.host.datasets.pools() else { return };
    let all = join_all(pools.roots().map(|pool| watch_one(&local, pools, pool)));
    shutdown.run_until_cancelled(all).await;
}

async fn watch_one(local: &LocalNode, pools: &ZfsPools, pool @ (name, _): (&Name, &str)) {
    let is_available = || pools.named(Some(name)).is_ok();
    let mut failed_since = (!is_available()).then(clock::boot_time);
    loop {
        clock::sleep_aligned(PAUSE).await;
        let mut checking = Box::pin(check(pools.clone(), name.clone()));
        let storage = match tokio::time::timeout(STORAGE_TIMEOUT, &mut checking).await {
            Ok(storage) => storage,
            Err(_) => {
                let silent = silent(PoolFacts::default(), STORAGE_TIMEOUT);
                local.agent.update(vec![update(pools, pool, silent)]);
                checking.await
            }
        };
        local.agent.update(vec![update(pools, pool, storage.clone())]);
        if !is_available() {
            let now = clock::boot_time();
            let since = *failed_since.get_or_insert(now);
            if now.since(since) >= STORAGE_LOST_AFTER {
                local.agent.update(vec![Update::Lost(pools.volumes(name), since)]);
            }
        } else if failed_since.take().is_some() {
            // Without its data, an owner would give up its volumes before the next regular scan.
            scan_changes(local).await;
        }
        host_alerts::report_pool(local, Some(name), &storage).await;
    }
}

async fn check(pools: ZfsPools, name: Name) -> PoolFacts {
    pools.check(&name).await.unwrap_or_else(|cause| PoolFacts {
        state: PoolState::Faulted,
        what: Some(chain(&cause)),
        ..PoolFacts::default()
    })
}

fn update(pools: &ZfsPools, (name, root): (&Name, &str), storage: PoolFacts) -> Update {
    let pool = VolumePool { dataset: root.to_owned(), storage, volumes: pools.volumes(name) };
    Update::VolumePool(name.clone(), pool)
}
