//! The agent's loop: collects the facts of this host, calls `plan_node`, and executes the actions that it returns.
//! Makes no decisions itself.
//!
//! The facts are in one [`AgentState`](crate::local::agent_state::AgentState) behind a mutex that is never held across an
//! await. Each action runs in its own task and returns updates of the facts. Until then its [`ActionLock`] is taken.
//!
//! The agent also renews the lease, checks the health of grains, scans the storage each 30 s for manual changes,
//! prepares copies for their promotion, measures how long grains take to stop and start, and reports problems of its
//! host as events.
//!
//! **Invariant:** the agent plans nothing before this start of the daemon is registered and the registration is applied
//! here, so an outdated state starts nothing, unless an operator confirms that the only voter is off
//! (`docs/decisions/0004-no-actions-before-registration.md`). A clean shutdown is committed only if all grains are
//! verified to be stopped, and the lease is renewed until then.
//!
//! **Never:** take over the lease of an earlier daemon (`docs/decisions/0034-no-lease-is-inherited.md`).
mod actions;
mod battery;
mod child_datasets;
mod clean_shutdown;
mod copy_preparation;
pub(crate) mod disks;
mod encryption;
pub mod execute;
mod first_answer;
mod gates;
mod guard;
mod health;
mod measure;
mod memory_pressure;
pub(crate) mod outages;
mod pools;
mod probes;
mod renew;
mod report;
mod scrub;
mod service_restarts;
mod start_report;
mod storage_scan;
pub(crate) mod usage;

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::pace::listing_interval;
use scrap_decide::node::{ActionLock, HostAction};
use scrap_host::os::clock;
use scrap_host::runtime::Runtime;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::backup;
use crate::grains::{names, proxy, shared, tunnels};
use crate::local::agent_state::handle::Handle;
use crate::local::agent_state::update::Update;
use crate::local::datasets::scan_datasets;
use crate::local::{Host, LocalNode, freeze, grain_network};
use crate::logging::{BoxError, chain};
use actions::{
    plan, run_action, sleep_past_next_renewal, sleep_until_next_round, split_by_pool,
    take_snapshots,
};
use measure::{list_runs, measure};

pub(crate) use child_datasets::refresh_child_datasets;
pub use clean_shutdown::{send_last_states, shutdown_time, stop_everything};
pub use guard::bind_socket as bind_guard_socket;
pub use guard::close_guard;
pub use guard::receive_confirmations as receive_guard_confirmations;
pub use outages::{record_outages, resume_outages};
pub use renew::{Renewer, renewals};
pub use start_report::report_start;
pub use usage::record_usage;

/// Shortest pause after a round, so that several changes at once cause one round only.
const SETTLE: Duration = Duration::from_millis(2);
/// Interval in which the agent measures the resources that are used.
const MEASURE_EVERY: Span = Span::from_secs(15);

/// How long the agent waits for actions in progress when the daemon ends.
const LAST_ACTIONS: Duration = Duration::from_secs(5);

/// Reads everything that is on this host, once when the daemon starts.
///
/// # Errors
/// Returns an error if a backend fails.
pub async fn scan_host(host: &Host, agent: &Handle) -> Result<(), BoxError> {
    let mut updates = pools::open(host).await;
    updates.extend(scan_datasets(host).await?);
    let listing = host.runtime.list().await?;
    for error in &listing.unclear {
        warn!(error = chain(error), "cannot determine whether a grain is running");
    }
    for instance in &listing.instances {
        freeze::recover(host, instance.grain).await;
    }
    // The lease of the previous daemon is not inherited. Grains that run under it keep their deadlines
    // (`docs/decisions/0034`).
    updates.push(Update::Instances(listing, 0));
    agent.update(updates);
    Ok(())
}

/// Runs the agent until `shutdown` is cancelled. Then waits until all actions that change something on this host have
/// ended, for five seconds at most. Does not wait for streams and queries, because they change nothing here and can
/// take hours.
///
/// Starts a scrub of the storage if there was none for `scrub_every`, unless this is zero.
///
/// Returns whether all starts of grains have ended. If not, a grain can still start later.
pub async fn run(local: Arc<LocalNode>, scrub_every: Span, shutdown: CancellationToken) -> bool {
    let mut changes = local.consensus.changes();
    let (tasks, starts, works) = (TaskTracker::new(), TaskTracker::new(), TaskTracker::new());
    let mut listed_at = BootTime::default();
    let mut measured_at = BootTime::default();
    let mut listing = None::<tokio::task::JoinHandle<()>>;
    let mut measurement = None::<tokio::task::JoinHandle<()>>;
    let mut sent_deadline = None;
    start_loops(&local, scrub_every, &tasks, &shutdown);
    while !shutdown.is_cancelled() {
        let now = clock::now();
        // In its own task, because a keeper that answers slowly must not delay the new deadlines of the other grains.
        let is_listing = listing.as_ref().is_some_and(|listing| !listing.is_finished());
        let interval = local
            .with_states(|cluster, it| listing_interval(local.me, cluster, &it.facts, now.boot));
        if now.boot.since(listed_at) >= interval && !is_listing {
            listed_at = now.boot;
            listing = Some(tasks.spawn(list_runs(local.clone())));
        }
        // One at a time, so that calls of tools that hang do not accumulate.
        let is_measuring = measurement.as_ref().is_some_and(|task| !task.is_finished());
        if now.boot.since(measured_at) >= MEASURE_EVERY && !is_measuring {
            measured_at = now.boot;
            measurement = Some(tasks.spawn(measure(local.clone())));
        }
        changes.mark_unchanged();
        let (requests, others) = execute::split_snapshots(plan(&local, now, |_| true));
        // Before the actions start: the guard must not consider the lease expired while a grain starts under it.
        guard::send_deadline(&local, &mut sent_deadline);
        for requests in split_by_pool(&local, requests).into_iter().filter(|it| !it.is_empty()) {
            works.spawn(take_snapshots(local.clone(), requests));
        }
        for action in others {
            let tracker = match action.lock() {
                // A stop can take minutes. A daemon that ends with its grains waits for it when it stops them all.
                ActionLock::Run(_)
                    if matches!(action, HostAction::Stop { .. } | HostAction::Pause { .. }) =>
                {
                    &works
                }
                ActionLock::Run(_) => &starts,
                ActionLock::Copy(..)
                | ActionLock::Service(_)
                | ActionLock::Images(_)
                | ActionLock::Template(_) => &tasks,
                ActionLock::Limits(_)
                | ActionLock::Dataset(_)
                | ActionLock::Snapshots(_)
                | ActionLock::Pruning(_)
                | ActionLock::Metadata(_)
                | ActionLock::Report(_)
                | ActionLock::Lease => &works,
            };
            tracker.spawn(run_action(local.clone(), action));
        }
        health::start_watchers(&local, &tasks, &shutdown);
        report::refresh(&local);
        wait_for_next_round(&local, &mut changes, &shutdown).await;
    }
    starts.close();
    works.close();
    let all = async { tokio::join!(starts.wait(), works.wait()) };
    if tokio::time::timeout(LAST_ACTIONS, all).await.is_err() {
        warn!("some actions did not end in time; the next start of the daemon repeats them");
    }
    starts.is_empty()
}

fn start_loops(
    local: &Arc<LocalNode>,
    scrub_every: Span,
    tasks: &TaskTracker,
    shutdown: &CancellationToken,
) {
    tasks.spawn(guard::supervise_guard(local.clone(), shutdown.clone()));
    tasks.spawn(grain_network::maintain_network(local.clone(), shutdown.clone()));
    tasks.spawn(gates::maintain(local.clone(), shutdown.clone()));
    tasks.spawn(storage_scan::scan_regularly(local.clone(), shutdown.clone()));
    tasks.spawn(measure::watch_space(local.clone(), shutdown.clone()));
    tasks.spawn(pools::watch(local.clone(), shutdown.clone()));
    tasks.spawn(disks::watch(local.clone(), shutdown.clone()));
    tasks.spawn(encryption::watch(local.clone(), shutdown.clone()));
    tasks.spawn(memory_pressure::watch(local.clone(), shutdown.clone()));
    tasks.spawn(scrub::scrub_regularly(local.clone(), scrub_every, shutdown.clone()));
    tasks.spawn(battery::report_battery(local.clone(), shutdown.clone()));
    copy_preparation::start(local, tasks, shutdown);
    crate::grains::apps::start(local, tasks, shutdown);
    tasks.spawn(names::update_regularly(local.clone(), shutdown.clone()));
    tasks.spawn(proxy::maintain(local.clone(), shutdown.clone()));
    tasks.spawn(tunnels::maintain(local.clone(), shutdown.clone()));
    tasks.spawn(shared::maintain(local.clone(), shutdown.clone()));
    tasks.spawn(backup::run(local.clone(), shutdown.clone()));
}

/// Returns when the state or the facts have changed, or when the next round is due.
async fn wait_for_next_round(
    local: &LocalNode,
    changes: &mut watch::Receiver<()>,
    shutdown: &CancellationToken,
) {
    let settled = Instant::now() + SETTLE;
    tokio::select! {
        () = sleep_past_next_renewal(local) => (),
        _ = changes.changed() => (),
        () = local.agent.news.notified() => (),
        () = shutdown.cancelled() => (),
    }
    if Instant::now() < settled {
        tokio::time::sleep_until(settled).await;
    }
}

/// Passes each renewal of the lease on to the running grains, and executes no other actions, until `shutdown` is
/// cancelled. For a daemon that ends.
pub async fn renew_deadlines_only(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut sent_deadline = None;
    while !shutdown.is_cancelled() {
        let extends = |action: &HostAction| matches!(action, HostAction::ExtendDeadlines { .. });
        let actions = plan(&local, clock::now(), extends);
        guard::send_deadline(&local, &mut sent_deadline);
        for action in actions {
            run_action(local.clone(), action).await;
        }
        tokio::select! {
            () = sleep_until_next_round(&local) => (),
            () = local.agent.news.notified() => (),
            () = shutdown.cancelled() => (),
        }
    }
}
