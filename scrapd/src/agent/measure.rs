//! Measures what runs on this host, what it uses, and the state of its storage.

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::facts::host_alerts::is_disk_full;
use scrap_decide::node::StopReason;
use scrap_host::os::{allocator, clock, machine};
use scrap_host::runtime::{Listing, Runtime};
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::datasets::{DatasetError, Datasets, Space};
use scrap_schema::command::Crash;
use scrap_schema::id::GrainId;
use scrap_schema::node::{PoolFacts, PoolState};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::local::agent_state::AgentState;
use crate::local::agent_state::update::{NodeUsageSample, Update};
use crate::local::{LocalNode, host_alerts};
use crate::logging::{BoxError, chain};

/// Time after which storage that does not answer is reported as hanging. The limits of its tools are much longer.
pub(super) const STORAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two readings of the free space. Shorter than that of the other measurements, because a program can fill
/// a disk within seconds.
const SPACE_PAUSE: Duration = Duration::from_secs(5);
/// On a slow node, the pause is this multiple of the duration of a reading.
const SPACE_REST_FACTOR: u32 = 20;

/// Lists what runs, because a grain and its keeper can end without an action of the agent.
pub(super) async fn list_runs(local: Arc<LocalNode>) {
    let (as_of, began) = (local.agent.with(|state| state.changes), clock::wall());
    match local.host.runtime.list().await {
        Ok(listing) => {
            let reported = local.agent.with(|state| state.unclear.clone());
            for error in listing.unclear.iter().filter(|error| !reported.contains_key(&error.grain))
            {
                warn!(error = chain(error), "cannot determine whether a grain is running");
            }
            for end in local.agent.with(|state| apply_listing(state, listing, as_of, began)) {
                let End { crash, what, is_unstable, is_expected } = end;
                warn!(grain = local.grain_name(crash.grain), exit = crash.exit, "{what}");
                if !is_expected {
                    // In its own task, because the next listing must not wait for a leader.
                    let local = local.clone();
                    tokio::spawn(async move {
                        host_alerts::report_crash(&local, crash, is_unstable).await
                    });
                }
            }
        }
        Err(error) => warn!(error = chain(&error), "cannot list the running grains"),
    }
}

/// The end of a process that the agent has not requested.
struct End {
    crash: Crash,
    /// The message for the log.
    what: &'static str,
    is_unstable: bool,
    /// Whether the lease has caused it. The cluster has other events for that.
    is_expected: bool,
}

/// Applies a listing. Returns the grains whose processes have ended by themselves since the last one.
fn apply_listing(
    state: &mut AgentState,
    listing: Listing,
    as_of: u64,
    began: Timestamp,
) -> Vec<End> {
    let alive = state.facts.runs.iter().filter(|(_, run)| run.alive);
    let before: Vec<_> = alive.map(|(grain, run)| (*grain, run.exits, run.oom_kills)).collect();
    state.apply_update(Update::Instances(listing, as_of));
    let has_expired = |grain| state.node_restarts.stops.get(&grain) == Some(&StopReason::LeaseEnds);
    state.outages.record_listing(&state.facts, (began, clock::wall()), has_expired);
    let ended = before.into_iter().filter_map(|(grain, exits, oom_kills)| {
        let run = state.facts.runs.get(&grain)?;
        let (has_ended, out_of_memory) =
            (!run.alive || run.exits > exits, run.oom_kills > oom_kills);
        let is_expected = !run.alive && has_expired(grain);
        let what = match (has_ended, run.alive) {
            (false, _) if out_of_memory => "the kernel killed a process for too much memory",
            (false, _) => return None,
            (true, true) => "the program of the grain has ended and is restarted",
            (true, false) if is_expected => "the grain was killed, because the lease had expired",
            (true, false) => "the grain has ended unexpectedly",
        };
        let exit = has_ended
            .then(|| run.last_exit.clone().unwrap_or_else(|| "unknown exit status".to_owned()));
        let crash = Crash { grain, exit, out_of_memory };
        Some(End { crash, what, is_unstable: run.unstable, is_expected })
    });
    ended.collect()
}

/// Measures the resources that grains and the node use. Then releases unused memory to the kernel.
pub(super) async fn measure(local: Arc<LocalNode>) {
    let alive: Vec<GrainId> = local.agent.with(|state| state.alive_grains().collect());
    let usages = local.host.runtime.usage_of_all(&alive).await;
    let now = clock::boot_time();
    let mut updates: Vec<Update> =
        usages.into_iter().map(|(grain, usage)| Update::Usage(grain, usage, now)).collect();
    let pool = pool_state(&local).await;
    updates.push(Update::Pool(pool.clone()));
    match node_usage(&local, &pool).await {
        Ok(reading) => updates.push(Update::Node(reading)),
        Err(error) => debug!(error = chain(error.as_ref()), "cannot measure this node"),
    }
    local.agent.with(|state| updates.into_iter().for_each(|update| state.apply_update(update)));
    host_alerts::report_pool(&local, None, &pool).await;
    allocator::release_free_memory();
}

/// Reads the free space of the storage until `shutdown` is cancelled.
pub(super) async fn watch_space(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut rest = Duration::ZERO;
    loop {
        let reading = async {
            tokio::join!(clock::sleep_aligned(SPACE_PAUSE), tokio::time::sleep(rest));
            let began = tokio::time::Instant::now();
            let space = local.host.datasets.space().await;
            rest = (began.elapsed() * SPACE_REST_FACTOR).min(STORAGE_TIMEOUT);
            space
        };
        let Some(space) = shutdown.run_until_cancelled(reading).await else { return };
        // `read_pool` reports storage that does not answer.
        let Ok(space) = space else { continue };
        let used = used_space(&local, space);
        local.agent.with(|state| {
            if let Some(pool) = &mut state.facts.pool {
                (pool.used, pool.free) = (used, space.free);
            }
        });
    }
}

/// Returns the used space that belongs to the free space of the storage.
fn used_space(local: &LocalNode, space: Space) -> Bytes {
    let taken = Bytes(space.total.0.saturating_sub(space.free.0));
    match &local.host.datasets {
        AnyDatasets::Zfs(_) => taken,
        AnyDatasets::Dir(_) if is_disk_full(space.total, space.free) => taken,
        // These backends can share the disk with other programs, so the used space of the disk does not show what
        // grains use.
        _ => Bytes(local.agent.with(|state| state.dataset_bytes())),
    }
}

/// Describes the disk with the data folder if it is full and not the storage of the grains.
fn full_data_folder(local: &LocalNode) -> Option<String> {
    if matches!(local.host.datasets, AnyDatasets::Dir(_)) {
        return None;
    }
    let folder = local.certificates.files.folder();
    let stat = rustix::fs::statvfs(folder).ok()?;
    let size = |blocks: u64| Bytes(blocks.saturating_mul(stat.f_frsize));
    let folder = folder.display();
    is_disk_full(size(stat.f_blocks), size(stat.f_bavail))
        .then(|| format!("the disk with {folder} is full: scrapd ends when it cannot write there"))
}

/// Returns the state of the storage. If there is no answer for [`STORAGE_TIMEOUT`], reports the storage as faulted and
/// continues to wait.
async fn pool_state(local: &LocalNode) -> PoolFacts {
    let reading = read_pool(local);
    tokio::pin!(reading);
    if let Ok(pool) = tokio::time::timeout(STORAGE_TIMEOUT, &mut reading).await {
        return pool;
    }
    let last = local.agent.with(|state| state.facts.pool.clone()).unwrap_or_default();
    let silent = silent(last, STORAGE_TIMEOUT);
    local.agent.update(vec![Update::Pool(silent.clone())]);
    host_alerts::report_pool(local, None, &silent).await;
    reading.await
}

/// Returns the state of storage that has not answered for this time.
pub(super) fn silent(last: PoolFacts, time: Duration) -> PoolFacts {
    let seconds = time.as_secs();
    let problem = format!("no answer for {seconds} s; check `zpool status` and the kernel log");
    PoolFacts { state: PoolState::Faulted, what: Some(problem), ..last }
}

/// Reads the state of the storage. Storage that does not answer is reported as faulted.
async fn read_pool(local: &LocalNode) -> PoolFacts {
    let datasets = &local.host.datasets;
    // In parallel: if the storage hangs, each query can take minutes to fail.
    let (space, health) = tokio::join!(datasets.space(), datasets.health());
    let has_failed = match &health {
        Ok(health) => health.state.has_failed(),
        Err(error) => error.is_storage_failure(),
    };
    local.agent.update(vec![Update::StorageFailed(has_failed)]);
    let (used, free) =
        space.as_ref().map(|space| (used_space(local, *space), space.free)).unwrap_or_default();
    let unanswered = |error: &DatasetError| PoolFacts {
        state: PoolState::Faulted,
        used,
        free,
        what: Some(chain(error)),
        ..PoolFacts::default()
    };
    match (health, &space) {
        (Err(error), _) => unanswered(&error),
        (Ok(health), Err(error)) if health.state == PoolState::Online => unanswered(error),
        (Ok(health), _) => {
            let what = health.what.or_else(|| full_data_folder(local));
            PoolFacts { used, free, what, ..health }
        }
    }
}

/// Returns what the node uses at present. The processor time is the average since the last call.
///
/// # Errors
/// Returns the error of the operating system.
async fn node_usage(local: &LocalNode, pool: &PoolFacts) -> Result<NodeUsageSample, BoxError> {
    let load = local.agent.with(|state| state.meter.measure())?;
    let memory = machine::facts()?.memory.0.saturating_sub(load.memory_available.0);
    let disk_free = match pool.free {
        // The pool is full, or could not be measured.
        Bytes(0) => local.host.datasets.space().await?.free,
        free => free,
    };
    Ok(NodeUsageSample { cpu: load.cpu, memory: Bytes(memory), disk_free })
}
