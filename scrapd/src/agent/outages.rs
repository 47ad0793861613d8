//! Stores the outages that this node observes, and reports them to the cluster. `scrap_decide::facts::availability`
//! finds them.
//!
//! The file also contains the time, from which the next daemon derives since when the node was off.
//!
//! **Invariant:** an idle node writes the file only if a grain of the cluster has a downtime budget.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::facts::availability::{OutageTracker, resolution};
use scrap_decide::facts::observed::LeaderContact;
use scrap_host::os::clock;
use scrap_host::os::files::read_json;
use scrap_schema::availability::OutageCause;
use scrap_schema::command::Command;
use scrap_schema::id::GrainId;
use scrap_schema::spec::Health;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::probes::Prober;
use crate::data_dir::write_whole;
use crate::local::LocalNode;
use crate::local::restarts::StartCause;

/// Name of the file in the data folder.
pub(crate) const FILE: &str = "outages.json";
/// Interval in which the tracker follows the replicated state, and in which outages are stored and reported.
const ROUND: Duration = Duration::from_secs(1);
/// Interval in which a node stores the time while it writes log entries or snapshots anyway.
const BUSY_INTERVAL: Span = Span::from_secs(60);

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct Stored {
    tracker: OutageTracker,
    contact: Option<LeaderContact>,
}

/// Continues the records of the previous daemon. The host must be scanned, and the agent must not run yet.
pub fn resume_outages(local: &LocalNode, data_dir: &Path) {
    let path = data_dir.join(FILE);
    let stored = read_json(&path).inspect_err(|error| {
        warn!(path = %path.display(), %error, "cannot read the outages of the previous run");
    });
    let stored: Option<Stored> = stored.ok().flatten();
    local.consensus.read(|cluster| {
        let Stored { mut tracker, contact } = stored.unwrap_or_else(|| {
            let last_event = cluster.events.values().next_back().map(|event| event.at);
            let contact = last_event.map(|at| LeaderContact { at, silence: None, answered: None });
            Stored { tracker: OutageTracker::new(last_event.unwrap_or_else(clock::wall)), contact }
        });
        local.agent.with(|state| {
            let cause = match state.node_restarts.cause {
                Some(StartCause::MachineCrash) => OutageCause::NodeCrash,
                Some(StartCause::Reboot) => OutageCause::NodeShutdown,
                Some(StartCause::DaemonCrash | StartCause::DaemonRestart) | None => {
                    OutageCause::Unknown
                }
            };
            tracker.resume(local.me, cluster, &state.facts, cause);
            (state.outages, state.contact.last) = (tracker, contact);
        });
    });
}

/// Stores and reports outages until `ends` is cancelled.
pub async fn record_outages(local: Arc<LocalNode>, data_dir: PathBuf, ends: CancellationToken) {
    // Separately, because a report can wait for a leader.
    let stores = async {
        let (mut stored_at, mut writes) = (BootTime::default(), None);
        while ends.run_until_cancelled(clock::sleep_aligned(ROUND)).await.is_some() {
            let (has_changed, interval, now_writes) = advance(&local);
            let is_busy = writes.replace(now_writes) != Some(now_writes);
            let interval = interval.into_iter().chain(is_busy.then_some(BUSY_INTERVAL)).min();
            // Rounds are not exactly one second apart.
            let age = clock::boot_time().since(stored_at) + Span::from_ms(500);
            if has_changed || interval.is_some_and(|interval| age >= interval) {
                stored_at = clock::boot_time();
                store(&local, &data_dir).await;
            }
        }
    };
    let reports = async {
        loop {
            tokio::select! {
                () = clock::sleep_aligned(ROUND) => (),
                () = local.agent.shuts_down.notified() => (),
            }
            report(&local).await;
        }
    };
    tokio::join!(stores, ends.run_until_cancelled(reports));
    advance(&local);
    store(&local, &data_dir).await;
}

/// Lets the trackers follow the replicated state. Returns whether the outages have changed, the interval in which the
/// budgets require the time to be stored, and a value that changes when this node writes log entries or snapshots.
fn advance(local: &LocalNode) -> (bool, Option<Span>, (u64, Option<Timestamp>)) {
    let leadership = *local.consensus.leadership().borrow();
    let leader = leadership.leader.map(|leader| (leader, leadership.term));
    local.consensus.read(|cluster| {
        let interval = cluster.grains.values().filter_map(|grain| resolution(cluster, grain)).min();
        local.agent.with(|state| {
            let (now, is_current) = (clock::now(), state.is_current(cluster));
            state.contact.advance(leader, state.facts.lease, cluster.timing(), now);
            state.outages.advance(local.me, cluster, is_current, now.wall);
            let snapshots = state.facts.data.values().filter_map(|data| data.snapshots.last());
            let writes = (cluster.index, snapshots.map(|snapshot| snapshot.created).max());
            (state.outages.take_changed(), interval, writes)
        })
    })
}

async fn report(local: &LocalNode) {
    let outages = local.with_states(|cluster, state| {
        match state.facts.lease.is_held(cluster.timing(), clock::boot_time()) {
            true => state.outages.due(cluster, clock::wall()),
            false => Vec::new(),
        }
    });
    if outages.is_empty() {
        return;
    }
    let command = Command::RecordOutages { node: local.me, outages: outages.clone() };
    match local.commit(command).await {
        Ok(()) => local.agent.with(|state| state.outages.record_committed(&outages)),
        Err(error) => debug!(%error, "cannot report outages yet"),
    }
}

/// Writes the file. Only logs an error, because the next daemon then counts more downtime.
async fn store(local: &LocalNode, data_dir: &Path) {
    let stored = local
        .agent
        .with(|state| Stored { tracker: state.outages.clone(), contact: state.contact.last });
    let data_dir = data_dir.to_owned();
    let write = move || anyhow::Ok(write_whole(&data_dir, FILE, &serde_json::to_string(&stored)?)?);
    let result = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
    if let Err(error) = result {
        debug!(%error, "cannot store the outages of this node");
    }
}

/// Records a health check that began at `began`. `answered` is `None` if it has failed.
pub(super) fn record_check(
    local: &LocalNode,
    grain: GrainId,
    began: Timestamp,
    answered: Option<Timestamp>,
) {
    local.agent.with(|state| {
        // A shutdown stops grains without their locks.
        if !state.node_restarts.stops_grains {
            state.outages.record_check(grain, &state.facts, began, answered);
        }
    });
}

/// Waits for `pause`. Meanwhile repeats the health checks of a grain with a budget, at the resolution of its policy.
/// These checks only measure outages, and restart nothing.
pub(super) async fn measure_during(
    local: &LocalNode,
    grain: GrainId,
    pause: Duration,
    prober: &mut Prober,
    addresses: &[IpAddr],
    health: &Health,
) {
    let end = Instant::now() + pause;
    let interval = local.consensus.read(|cluster| resolution(cluster, cluster.grains.get(&grain)?));
    let interval = interval.map_or(pause, |interval| Duration::from_millis(interval.ms()));
    let all = !addresses.iter().all(IpAddr::is_loopback);
    let mut next = Instant::now() + interval;
    while next < end {
        tokio::time::sleep_until(next).await;
        next = Instant::now() + interval;
        let began = clock::wall();
        // A check may outlast the pause. If it were cancelled, the next one could hide a hang of twice its timeout.
        let result = prober.check(&local.host.runtime, addresses, health, all).await;
        record_check(local, grain, began, result.is_ok().then(clock::wall));
        next = next.max(Instant::now());
    }
    tokio::time::sleep_until(end).await;
}
