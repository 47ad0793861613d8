//! Prepares the clean shutdown of this node: stops its grains, and sends their last states to other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::{HostAction, last_states, only_here, unsaved};
use scrap_decide::state::rules::{SHORT_PAUSE, stop_duration};
use scrap_host::os::clock;
use scrap_host::runtime::{InstanceState, Runtime};
use scrap_schema::id::GrainId;
use scrap_schema::unit::Span;
use tracing::{info, warn};

use super::actions::{plan, run_action, take_snapshots};
use super::{execute, report};
use crate::local::LocalNode;
use crate::logging::chain;

/// Limit for sending the last states of stopped grains to other nodes.
const LAST_STATES: Duration = Duration::from_secs(120);

/// Returns the time that stopping all grains and sending their last states may take.
#[must_use]
pub fn shutdown_time(local: &LocalNode) -> Duration {
    let stops = local.consensus.read(|cluster| {
        stop_duration(cluster.grains.values().filter(|grain| grain.owner == Some(local.me)))
    });
    // Doubled, because the storage needs time before and after.
    Duration::from_millis(stops.ms()) + LAST_STATES * 2
}

/// Takes snapshots of the last states of this node's grains, which must be stopped, and sends them. Returns when each
/// snapshot is on another node or cannot get there, or after two minutes.
pub async fn send_last_states(local: &Arc<LocalNode>) {
    let facts = local.agent.facts();
    let last = local.consensus.read(|cluster| last_states(local.me, cluster, &facts));
    if !last.is_empty() {
        info!(grains = last.len(), "taking snapshots of the last states of the grains");
        if tokio::time::timeout(LAST_STATES, save_all(local, &last)).await.is_err() {
            for action in missing_snapshots(local, &last) {
                warn!(action = local.with_names(&action.to_string()), "snapshot not taken");
            }
        }
        report_last_states(local).await;
    }
    log_last_states(local, &last);
}

/// Logs where the last states are. Only a grain that has copies gets a warning.
fn log_last_states(local: &LocalNode, last: &[HostAction]) {
    let facts = local.agent.facts();
    let (with_copies, without): (Vec<_>, Vec<_>) = local.consensus.read(|cluster| {
        let has_copies =
            |id: &GrainId| cluster.grains.get(id).is_some_and(|it| !it.standbys.is_empty());
        only_here(local.me, cluster, &facts, last).into_iter().partition(has_copies)
    });
    for grain in &with_copies {
        let grain = local.grain_name(*grain);
        warn!(grain, "the last state of the grain has not reached another node");
    }
    if !without.is_empty() {
        info!(grains = without.len(), "the data of grains without copies are only on this node");
    } else if with_copies.is_empty() && !last.is_empty() {
        info!("the last states of all grains are on other nodes");
    }
}

/// Takes the snapshots in `last` and sends them, until each is on another node. The storage can refuse a snapshot while
/// other work on the dataset ends. Other grains do not wait for it.
async fn save_all(local: &Arc<LocalNode>, last: &[HostAction]) {
    let sends = |action: &HostAction| {
        matches!(
            action,
            HostAction::Send { .. } | HostAction::QueryCopy { .. } | HostAction::Hold { .. }
        )
    };
    loop {
        let (requests, _) = execute::split_snapshots(missing_snapshots(local, last));
        if !requests.is_empty() {
            take_snapshots(local.clone(), requests).await;
        }
        let is_frozen = missing_snapshots(local, last).is_empty();
        if is_frozen && unsaved_grains(local).is_empty() {
            return;
        }
        for action in plan(local, clock::now(), sends) {
            tokio::spawn(run_action(local.clone(), action));
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(SHORT_PAUSE.ms())) => (),
            // A refused snapshot is retried only after a pause.
            () = local.agent.news.notified(), if is_frozen => (),
        }
    }
}

/// Returns the snapshots in `last` that do not exist yet.
fn missing_snapshots(local: &LocalNode, last: &[HostAction]) -> Vec<HostAction> {
    let facts = local.agent.facts();
    let exists = |action: &HostAction| {
        let HostAction::Snapshot { grain, name } = action else { return true };
        let data = facts.data.get(grain);
        data.is_none_or(|data| data.snapshots.iter().any(|snapshot| snapshot.name == *name))
    };
    last.iter().filter(|action| !exists(action)).cloned().collect()
}

/// Returns the grains of this node whose newest snapshot is on no other node.
fn unsaved_grains(local: &LocalNode) -> Vec<GrainId> {
    let facts = local.agent.facts();
    local.consensus.read(|cluster| unsaved(local.me, cluster, &facts, clock::wall()))
}

/// Reports to the leader which nodes have the last states, because it chooses the next owners by this. Returns when the
/// leader has renewed the lease for such a report, or after the duration of a lease.
async fn report_last_states(local: &LocalNode) {
    report::refresh(local);
    let (since, timing) = (clock::boot_time(), local.consensus.read(|cluster| cluster.timing()));
    local.agent.wake();
    let granted = || {
        let index = local.consensus.read(|cluster| cluster.index);
        local.agent.with(|state| {
            state.applied(index);
            state.facts.lease.granted
        })
    };
    let reported = async {
        while granted().is_none_or(|granted| granted < since) {
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(SHORT_PAUSE.ms())) => (),
                () = local.agent.news.notified() => (),
            }
        }
    };
    if tokio::time::timeout(Duration::from_millis(timing.lease.ms()), reported).await.is_err() {
        warn!("the leader has not confirmed the report about the last states");
    }
}

/// Stops every grain, by its `stop.order`, and verifies that it has stopped. Returns whether all are stopped. For a
/// daemon whose grains must end with it.
pub async fn stop_everything(local: &LocalNode) -> bool {
    local.agent.with(|state| state.node_restarts.stops_grains = true);
    let listing = match local.host.runtime.list().await {
        Ok(listing) => listing,
        // A grain that cannot be listed does not count as stopped.
        Err(error) => {
            warn!(error = chain(&error), "cannot list the running grains: none was stopped");
            return false;
        }
    };
    let listed = listing.instances.iter().map(|instance| instance.grain);
    // Stopping can still determine the state of these grains.
    let unclear = listing.unclear.iter().map(|error| error.grain);
    let mut by_order: BTreeMap<i32, Vec<_>> = BTreeMap::new();
    for grain in listed.chain(unclear) {
        let stop =
            local.consensus.read(|it| Some(it.grains.get(&grain)?.spec.program().stop.clone()));
        let (order, grace) = stop.map_or((0, Span::from_secs(5)), |it| (it.order, it.timeout));
        let runs = listing
            .instances
            .iter()
            .any(|it| it.grain == grain && it.state != InstanceState::Stopped);
        by_order.entry(order).or_default().push(async move {
            local.agent.with(|state| state.outages.record_stop(grain, None, clock::wall()));
            local.agent.shuts_down.notify_one();
            let stopped = execute::stop_and_verify(local, grain, grace).await;
            if runs && stopped.is_ok() {
                let grain = local.grain_name(grain);
                info!(grain, why = "its node shuts down", "grain stopped");
            }
            stopped
        });
    }
    let mut stopped = Vec::new();
    for stops in by_order.into_values() {
        stopped.extend(futures_util::future::join_all(stops).await);
    }
    let all = stopped.iter().all(Result::is_ok);
    for error in stopped.into_iter().filter_map(Result::err) {
        warn!(error = chain(&error), "cannot stop a grain");
    }
    info!(all, "stopped the grains of this node");
    all
}
