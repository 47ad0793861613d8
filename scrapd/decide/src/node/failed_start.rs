//! Decides when an operation that waits until a grain runs has failed, because the grain cannot run as it is.

use scrap_schema::command::RestartTarget;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::operation::{Operation, Phase, Work};
use scrap_schema::time::Now;

use super::context::GrainContext;
use super::health;
use crate::facts::host::{ActionFailure, ActionLock, HostFacts};
use crate::state::cluster::{Cluster, EpochRejection, Stage};
use crate::state::rules::{has_changed_owner, is_undoing};

/// Number of times that the program may end. The cause of a single end can pass, such as a port that is still in use.
const EXITS_MAX: u32 = 3;

/// Returns why the grain does not run, or `None` while it may still start. This node continues to start it.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other operations only start the grain")]
pub(super) fn reason(context: GrainContext<'_>, operation: &Operation) -> Option<String> {
    if !ends_with_start(operation)
        || context.grain.is_volume()
        || context.grain.stage != Stage::Stable
    {
        return None;
    }
    let why = failure(context)?;
    let done = match operation.work {
        Work::Restore { .. } => "the data is restored, but the grain does not run: ",
        Work::Update { .. } if is_undoing(operation) => {
            "the update is undone, but the previous version does not run either: "
        }
        Work::Failover { .. } => "the grain continues from a copy, but does not run: ",
        _ => "",
    };
    Some(format!("{done}{why}"))
}

/// Returns why a grain cannot run as it is.
pub(super) fn failure(context: GrainContext<'_>) -> Option<String> {
    repeated_failure(context).or_else(|| health_failure(context))
}

/// Returns whether a grain that has moved to this node cannot run here. The leader does not wait any longer then. Failed
/// health checks do not count, because a grain can need more time on a slower node.
#[must_use]
pub fn has_failed_after_move(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
    grain: GrainId,
) -> bool {
    let grain = cluster.grains.get(&grain).filter(|grain| grain.owner == Some(me));
    grain.filter(|grain| matches!(grain.stage, Stage::Starting { .. })).is_some_and(|grain| {
        repeated_failure(GrainContext::new(me, cluster, host, now, grain)).is_some()
    })
}

/// Returns whether an operation waits until the grain runs on its present owner.
fn ends_with_start(operation: &Operation) -> bool {
    match operation.work {
        Work::Create { .. }
        | Work::Start { .. }
        | Work::Restart { .. }
        | Work::Restore { .. }
        | Work::Clone { .. }
        | Work::Fork { .. } => true,
        Work::Update { .. } => operation.phases.last().is_some_and(|it| it.phase == Phase::Start),
        // Before that, the leader can still choose a copy.
        Work::Failover { .. } => has_changed_owner(operation),
        // These have moved the grain, or they do not start it.
        Work::Migrate { .. }
        | Work::Promote { .. }
        | Work::Stop { .. }
        | Work::Drain { .. }
        | Work::Snapshot { .. }
        | Work::Discard { .. } => false,
    }
}

/// Returns whether a user has requested a start since the grain was last started here, and it has not answered yet. The
/// user may have removed the cause of earlier failures. So they do not count for the request, and the pauses after them
/// do not delay the next attempt.
pub(super) fn needs_new_attempt(context: GrainContext<'_>) -> bool {
    let started = context.run.and_then(|run| run.start_index);
    let operation = context.operation().filter(|operation| ends_with_start(operation));
    let is_requested_since =
        started.zip(operation).is_some_and(|(started, it)| started < it.created_index);
    is_requested_since && context.grain.started.is_none()
}

/// Returns why a grain that should run has not started, if several attempts have failed.
fn repeated_failure(context: GrainContext<'_>) -> Option<String> {
    if !context.grain.should_run() || context.grain.epoch_rejection != EpochRejection::No {
        return None;
    }
    repeated_error(context).or_else(|| repeated_exit(context))
}

/// Returns the error of an action that the start needs, if this action has failed too often.
fn repeated_error(context: GrainContext<'_>) -> Option<String> {
    if context.is_alive() {
        return None;
    }
    let locks = [ActionLock::Run(context.grain.id), ActionLock::Dataset(context.grain.id)];
    lasting_error(context, locks)
}

/// Returns the error of the first of these locks whose action has failed too often.
pub(super) fn lasting_error(context: GrainContext<'_>, locks: [ActionLock; 2]) -> Option<String> {
    let mut failures = locks.iter().filter_map(|lock| context.host.failed.get(lock));
    let failure = failures.find(|failure| failure.attempts >= ActionFailure::GIVE_UP_AFTER)?;
    Some(failure.why.clone())
}

/// Returns how the program ends if it has ended repeatedly soon after its start, and has not answered since.
fn repeated_exit(context: GrainContext<'_>) -> Option<String> {
    let run = context.run.filter(|run| run.alive && run.epoch == context.grain.epoch)?;
    let is_stable = run.exits < EXITS_MAX || !run.unstable || run.ready.is_some();
    if is_stable || needs_new_attempt(context) {
        return None;
    }
    let how = run.last_exit.as_deref().unwrap_or("unknown exit status");
    Some(format!("the program ended {} times ({how})", run.exits))
}

/// Returns why the health checks fail, unless the owner restarts the grain for the first time since the request.
fn health_failure(context: GrainContext<'_>) -> Option<String> {
    let why = health::lasting_failure(context).filter(|_| context.grain.should_run())?;
    let restarts = health::restart_target(context) == Some(RestartTarget::Grain);
    (!restarts || !needs_new_attempt(context)).then_some(why)
}
