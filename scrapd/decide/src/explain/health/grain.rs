//! The state of a grain in one word.

use scrap_schema::api::GrainState;
use scrap_schema::id::NodeId;
use scrap_schema::node::RunReport;

use super::input::ViewInput;
use crate::leader::plan::BlockedReason;
use crate::state::cluster::{EpochRejection, Grain, Stage};
use crate::state::rules::start_obstacle;

/// Returns the state of a grain.
#[must_use]
pub fn grain_state(input: &ViewInput<'_>, grain: &Grain) -> GrainState {
    if grain.trashed_until.is_some() {
        return GrainState::Trashed;
    }
    let Some(owner) = grain.owner else { return GrainState::Pending };
    let wanted = grain.should_run();
    if !input.is_online(owner) && (input.cluster.is_needed(grain) || grain.started.is_some()) {
        return GrainState::Lost;
    }
    match grain.stage {
        Stage::Unplaced => return GrainState::Pending,
        // The grain runs during the first copy, and can fail.
        Stage::PreCopy { .. }
            if wanted
                && grain.started.is_some()
                && answering_state(input, grain, owner) == GrainState::Unhealthy =>
        {
            return GrainState::Unhealthy;
        }
        Stage::PreCopy { .. }
        | Stage::Quiescing { .. }
        | Stage::Released { .. }
        | Stage::Starting { .. } => return GrainState::Moving,
        Stage::Restarting { .. } | Stage::Restoring { .. } | Stage::Updating { .. }
            if grain.started.is_some() =>
        {
            return GrainState::Stopping;
        }
        Stage::Stable
        | Stage::Restarting { .. }
        | Stage::Restoring { .. }
        | Stage::Updating { .. }
        | Stage::Cloning { .. } => (),
    }
    match (wanted, grain.started.is_some()) {
        (true, true) => answering_state(input, grain, owner),
        (true, false) if fails_to_start(input, grain) => GrainState::Unhealthy,
        (true, false) => GrainState::Starting,
        (false, true) => GrainState::Stopping,
        (false, false) => GrainState::Stopped,
    }
}

/// Returns whether a grain that has not responded yet cannot be started, ends again and again, or was restarted because
/// of its health check.
pub(super) fn fails_to_start(input: &ViewInput<'_>, grain: &Grain) -> bool {
    grain.health_error.is_some()
        || input.run_report(grain).is_some_and(|run| run.unstable)
        || start_error(input, grain).is_some()
}

/// Returns why the owner cannot start a grain, if its attempts keep failing.
pub(super) fn start_error<'a>(input: &'a ViewInput<'_>, grain: &Grain) -> Option<&'a str> {
    input.owner_report(grain).filter(|report| report.start_fails)?.problem.as_deref()
}

/// Returns whether the program of a grain that has responded does not run, or ends again and again. Only a restart shows
/// then whether it can run. Returns `false` while an operation works on the grain, and if its data is missing.
#[must_use]
pub fn has_program_failed(input: &ViewInput<'_>, grain: &Grain) -> bool {
    let is_up = input.run_report(grain).is_some_and(|run| run.up && !run.unstable);
    let is_restartable = grain.is_free() && !input.observed.has_lost_data(grain);
    grain.started.is_some()
        && is_restartable
        && !is_up
        && grain_state(input, grain) == GrainState::Unhealthy
}

/// Returns in a fixed word why the failover of a grain needs an operator. `None`: there is no failover, or it only
/// takes time.
#[must_use]
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other reasons pass, or concern no failover"
)]
pub fn blocked_failover(input: &ViewInput<'_>, grain: &Grain) -> Option<&'static str> {
    let is_down = grain.owner.is_some_and(|owner| !input.is_online(owner))
        || grain.epoch_rejection == EpochRejection::Confirmed;
    Some(match input.blocked_run(grain).filter(|_| is_down)?.reason.cause() {
        BlockedReason::LossTooLarge { .. } => "loss-too-large",
        BlockedReason::NoCopy { .. } => "no-copy",
        BlockedReason::NoPlace { .. } => "no-node",
        BlockedReason::ManualPolicy { .. } => "manual-policy",
        BlockedReason::NeedsOperatorConfirmation { .. } => "not-confirmed-off",
        BlockedReason::Disarmed { .. } => "disarmed",
        BlockedReason::TooManyNodesSilent { .. } => "too-many-nodes-down",
        _ => return None,
    })
}

/// Returns whether a running grain is unhealthy. After a restart because of failed health checks, it is unhealthy until
/// one passes.
fn is_unhealthy(grain: &Grain, run: &RunReport) -> bool {
    let has_recovered = run.healthy.unwrap_or(grain.health_error.is_none());
    !run.up || run.unstable || !has_recovered
}

/// Returns the state of a grain that has responded in this epoch.
fn answering_state(input: &ViewInput<'_>, grain: &Grain, owner: NodeId) -> GrainState {
    match input.run_report(grain) {
        Some(run) if is_unhealthy(grain, run) => GrainState::Unhealthy,
        Some(_) => GrainState::Running,
        None if start_obstacle(input.cluster, grain).is_some() => GrainState::Starting,
        // The owner's report is complete, and does not contain processes of this grain.
        None if input.observed.has_full_report(owner) && !input.is_older_than_start(grain) => {
            GrainState::Unhealthy
        }
        None => GrainState::Running,
    }
}
