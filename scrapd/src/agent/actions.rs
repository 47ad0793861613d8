//! Plans the actions of a round, executes them, and applies their results to the facts.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::pace::agent_pause;
use scrap_decide::node::{ActionFailure, ActionLock, HostAction, plan_node, plan_without_voter};
use scrap_decide::state::rules::LONG_PAUSE;
use scrap_host::os::clock;
use scrap_host::runtime::{RuntimeCause, RuntimeError, StopOutcome};
use scrap_host::storage::datasets::{Cause, DatasetError};
use scrap_schema::id::GrainId;
use scrap_schema::time::Now;
use scrap_schema::unit::Span;
use tracing::{debug, warn};

use super::execute;
use crate::local::LocalNode;
use crate::local::agent_state::update::{ActionResult, Update};
use crate::local::datasets::rescan::{ChangedBy, rescan_dataset};
use crate::local::host_alerts::report_problem;
use crate::logging::chain;

/// Time within which the leader usually answers a renewal.
const RENEWAL_ANSWERED: Duration = Duration::from_millis(50);

fn pause(local: &LocalNode) -> Span {
    let now = clock::boot_time();
    local.with_states(|cluster, state| agent_pause(local.me, cluster, &state.facts, now))
}

/// Waits until the next round is due.
pub(super) fn sleep_until_next_round(local: &LocalNode) -> tokio::time::Sleep {
    clock::sleep_aligned(Duration::from_millis(pause(local).ms()))
}

/// Like [`sleep_until_next_round`], for a loop that the answer to each renewal wakes. On a quiet node it waits slightly
/// longer, so that this answer begins the round instead of causing a second one.
pub(super) fn sleep_past_next_renewal(local: &LocalNode) -> tokio::time::Sleep {
    let pause = pause(local);
    let delay = if pause == LONG_PAUSE { RENEWAL_ANSWERED } else { Duration::ZERO };
    tokio::time::sleep(clock::until_multiple(Duration::from_millis(pause.ms())) + delay)
}

/// Plans the actions of this round and returns those that `is_selected` accepts. Takes their locks.
pub(super) fn plan(
    local: &LocalNode,
    now: Now,
    is_selected: impl Fn(&HostAction) -> bool,
) -> Vec<HostAction> {
    local.with_states(|cluster, state| {
        state.applied(cluster.index);
        // Until the registration of this start is applied here, the replicated state can be older than what an
        // earlier start already did.
        let mut actions = if state.is_current(cluster) {
            state.is_voter_off = false;
            state.forget_old_failures(cluster);
            state.forget_gone(local.me, cluster);
            state.facts.note_times(local.me, cluster, now.boot);
            super::gates::update(local, cluster, state, now);
            plan_node(local.me, cluster, &state.facts, now)
        } else if state.is_voter_off {
            plan_without_voter(local.me, cluster, &state.facts, now)
        } else {
            Vec::new()
        };
        actions.retain(&is_selected);
        for action in &actions {
            state.facts.busy.insert(action.lock());
            state.record_attempt(action.failure_lock(), cluster);
        }
        actions
    })
}

pub(super) async fn run_action(local: Arc<LocalNode>, action: HostAction) {
    let locks @ (action_lock, _) = (action.lock(), action.failure_lock());
    let asks = matches!(action, HostAction::QueryCopy { .. });
    let quiet = asks
        || matches!(action, HostAction::MeasureWrites { .. } | HostAction::ExtendDeadlines { .. });
    let words = local.with_names(&action.to_string());
    // Only these actions remove data, and may have failed after a part of it.
    let takes =
        matches!(action_lock, ActionLock::Dataset(_)) || matches!(action, HostAction::Prune { .. });
    let changed_by = if takes { ChangedBy::FailedAction } else { ChangedBy::Operator };
    let result = with_names(&local, execute::execute(&local, action).await);
    let is_silent = match (&result, action_lock) {
        (Ok(_), _) => quiet,
        // Limits that cannot be set often stay so until the grain is started again.
        (Err(_), ActionLock::Limits(_)) => {
            local.agent.with(|state| state.facts.failed.contains_key(&action_lock))
        }
        (Err(_), _) => false,
    };
    if !is_silent {
        log_result(&words, &result);
    }
    if let (
        Err(_),
        ActionLock::Run(grain) | ActionLock::Dataset(grain) | ActionLock::Snapshots(grain),
    ) = (&result, &action_lock)
    {
        rescan_dataset(&local, *grain, changed_by).await;
    }
    let problem = result.iter().flatten().find_map(|update| describe_problem(&local, update));
    record_result(&local, locks, !asks, result);
    if let Some((subject, message)) = problem {
        // In its own task, because the daemon waits for this one when it ends.
        tokio::spawn(async move { report_problem(&local, &subject, message).await });
    }
}

/// Returns the subject and the message of a report, if an operator should know about the result of an action.
fn describe_problem(local: &LocalNode, update: &Update) -> Option<(String, String)> {
    let name = |grain: &GrainId| local.grain_name(*grain);
    match update {
        // The grain can have lost data that it had not written yet.
        Update::Stopped(grain, _, StopOutcome::Killed) => Some((
            format!("stop of {grain}"),
            format!("grain {} did not stop in time and was killed", name(grain)),
        )),
        Update::ServiceRestarted(grain, service, Err(why)) => Some((
            format!("service {service} in {grain}"),
            format!("cannot restart service {service} in grain {}: {why}", name(grain)),
        )),
        _ => None,
    }
}

/// Separates the groups that use a pool for volumes. If its disk sleeps or hangs, the other grains must not wait.
pub(super) fn split_by_pool(
    local: &LocalNode,
    requests: Vec<execute::SnapshotRequest>,
) -> [Vec<execute::SnapshotRequest>; 2] {
    local.with_states(|cluster, state| {
        let parts = requests.into_iter().partition(|(grain, _)| {
            let grain = cluster.grains.get(grain).filter(|_| !state.facts.pools.is_empty());
            let mut group = grain.into_iter().flat_map(|it| cluster.group_of(it));
            group.any(|it| state.facts.is_in_volume_pool(it.id))
        });
        <[_; 2]>::from(parts)
    })
}

/// Takes snapshots of several grains together. Backends that support it take them at the same moment, in one operation.
pub(super) async fn take_snapshots(local: Arc<LocalNode>, requests: Vec<execute::SnapshotRequest>) {
    for ((grain, name), result) in execute::snapshots(&local, requests).await {
        let action = HostAction::Snapshot { grain, name };
        let result = with_names(&local, result);
        log_result(&local.with_names(&action.to_string()), &result);
        record_result(&local, (action.lock(), action.failure_lock()), true, result);
    }
}

/// Why an action failed.
struct ActionError {
    /// Message for operators, which contains names instead of ids.
    why: String,
    /// Whether every further attempt fails until the spec of the grain changes.
    is_permanent: bool,
}

type NamedResult = Result<Vec<Update>, ActionError>;

/// Describes the failure of an action. The reason for a failed start does not repeat that it is a start.
fn with_names(local: &LocalNode, result: ActionResult) -> NamedResult {
    result.map_err(|error| {
        let known = (error.downcast_ref::<RuntimeError>(), error.downcast_ref::<DatasetError>());
        let (why, is_permanent) = match known {
            (Some(RuntimeError { work: "start", cause, .. }), _) => {
                (chain(cause), is_program_missing(cause))
            }
            (_, Some(DatasetError { cause: Cause::Adoption(why), .. })) => (why.clone(), true),
            _ => (chain(error.as_ref()), false),
        };
        ActionError { why: local.with_names(&why), is_permanent }
    })
}

fn log_result(words: &str, result: &NamedResult) {
    match result {
        Ok(_) => debug!(action = words, "done"),
        Err(ActionError { why, .. }) => warn!(action = words, error = why, "failed"),
    }
}

/// Applies the result of an action to the facts, and releases its lock.
fn record_result(
    local: &LocalNode,
    (taken, lock): (ActionLock, ActionLock),
    delivers: bool,
    result: NamedResult,
) {
    local.agent.with(|state| {
        state.facts.busy.remove(&taken);
        match result {
            Ok(updates) => {
                state.record_success(lock, delivers);
                for update in updates {
                    state.apply_update(update);
                }
            }
            Err(ActionError { why, is_permanent }) => {
                state.record_failure(lock, why, clock::boot_time());
                if let Some(failure) = state.facts.failed.get_mut(&lock).filter(|_| is_permanent) {
                    failure.attempts = failure.attempts.max(ActionFailure::GIVE_UP_AFTER);
                }
            }
        }
    });
    // The deadlines are extended every second, and nothing else waits for that.
    if lock != ActionLock::Lease || !has_newest_deadline(local) {
        local.agent.wake();
    }
}

/// Returns whether a program does not exist or is not executable. Other errors can pass: on a slow machine, a container
/// may not start in time.
fn is_program_missing(cause: &RuntimeCause) -> bool {
    let RuntimeCause::Program { source, .. } = cause else { return false };
    matches!(source.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
}

/// Returns whether the running grains have the deadline of the present lease.
fn has_newest_deadline(local: &LocalNode) -> bool {
    local.with_states(|cluster, it| it.facts.extended == it.facts.lease.deadline(cluster.timing()))
}
