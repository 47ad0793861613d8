//! Starts and stops grains. A grain runs here if and only if this node owns its present epoch, has the writable dataset
//! and, for a grain that needs it, a lease.

use scrap_schema::command::RestartTarget;
use scrap_schema::spec::Limits;
use scrap_schema::unit::Span;

use super::context::GrainContext;
use super::failed_start::needs_new_attempt;
use super::health::restart_target;
use super::prepare_update::may_pause;
use crate::facts::host::{ActionLock, HostAction, Pause, StopReason};
use crate::mutant::{self, Mutant};
use crate::placement::other_system;
use crate::state::cluster::{EpochRejection, Stage};
use crate::state::rules::lacks_offer;

pub(super) fn decide(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    match (should_run(context), context.is_alive()) {
        (Err(why), true) => stop(context, why, actions),
        (Ok(()), true) if is_of_old_epoch(context) => stop(context, StopReason::OldEpoch, actions),
        (Ok(()), true) if is_updating(context) || context.pause().is_some() => {
            pause_or_resume(context, actions);
        }
        // The program has ended and is in the pause before its restart.
        (Ok(()), true) if !context.is_up() && needs_new_attempt(context) => {
            stop(context, StopReason::Restarts, actions);
        }
        (Ok(()), true) => {
            let restarts = restart_target(context);
            if restarts == Some(RestartTarget::Grain) {
                // The owner restarts the grain, as an operator would do first. Another node takes it over only if this
                // one is lost: a program that is unhealthy here would usually be unhealthy there, too, and a failover
                // loses what was written since the last copy.
                return stop(context, StopReason::Unhealthy, actions);
            }
            if let Some(RestartTarget::Service(service)) = restarts {
                actions.push(HostAction::RestartService { grain: context.grain.id, service });
            }
            arm(context, actions);
            set_limits(context, actions);
        }
        (Ok(()), false) => start(context, actions),
        (Err(_), false) => (),
    }
}

fn is_updating(context: GrainContext<'_>) -> bool {
    matches!(context.grain.stage, Stage::Updating { .. })
}

/// Pauses an application while its update needs the snapshot, and resumes it with the spec that it has afterwards.
fn pause_or_resume(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    let (grain, grace) = (context.grain.id, context.grain.spec.stop_timeout());
    match context.pause() {
        None => actions.push(HostAction::Pause { grain, grace }),
        Some(Pause::Interrupted) => stop(context, StopReason::Restarts, actions),
        Some(Pause::Complete) if is_updating(context) => (),
        Some(Pause::Complete) => actions.push(HostAction::Resume { grain, grace }),
    }
}

/// Lets a migrating grain run until the target has received the snapshots that exist already. The last state would
/// otherwise wait for them while the grain is stopped. The owner takes no further snapshots in this stage, and does not
/// wait for a target to which a stream has failed.
pub(super) fn postpone_stop_for_migration(
    context: GrainContext<'_>,
    actions: &mut Vec<HostAction>,
) {
    let Stage::Quiescing { to, .. } = context.grain.stage else { return };
    let (host, id) = (context.host, context.grain.id);
    let stream = ActionLock::Copy(id, to);
    let is_sent =
        |action: &HostAction| matches!(action, HostAction::Send { .. }) && action.lock() == stream;
    let catches_up = host.busy.contains(&stream)
        || host.busy.contains(&ActionLock::Snapshots(id))
        || actions.iter().any(is_sent);
    let may_run = context.holds_head()
        && context.cluster.volumes_of(&context.grain.spec).all(|it| context.of(it).holds_head())
        && !is_of_old_epoch(context)
        && (!context.grain.armed || host.lease.is_held(context.cluster.timing(), context.now.boot));
    if catches_up && may_run && !host.failed.contains_key(&stream) {
        actions.retain(|action| {
            !matches!(action, HostAction::Stop { grain, why: StopReason::Moves, .. } if *grain == id)
        });
    }
}

fn should_run(context: GrainContext<'_>) -> Result<(), StopReason> {
    if !context.owns() {
        return Err(StopReason::NotOwner);
    }
    if context.grain.epoch_rejection != EpochRejection::No {
        return Err(StopReason::NoHead);
    }
    if !context.grain.should_run() {
        return Err(StopReason::Unwanted);
    }
    match context.grain.stage {
        Stage::Stable | Stage::PreCopy { .. } | Stage::Starting { .. } => (),
        Stage::Updating { .. } if context.is_alive() && may_pause(context) => (),
        Stage::Quiescing { .. } | Stage::Released { .. } => return Err(StopReason::Moves),
        Stage::Restarting { .. } | Stage::Restoring { .. } | Stage::Updating { .. } => {
            return Err(StopReason::Restarts);
        }
        Stage::Unplaced | Stage::Cloning { .. } => return Err(StopReason::Unwanted),
    }
    if context.grain.app.interrupted_restore.is_some() {
        return Err(StopReason::Restarts);
    }
    if !context.holds_head() && !mutant::is(Mutant::RunsWithoutHead) {
        return Err(if context.data.is_none() { StopReason::NoHead } else { StopReason::OldEpoch });
    }
    if !context.has_volumes() {
        return Err(StopReason::NoVolume);
    }
    let timing = context.cluster.timing();
    if mutant::is(Mutant::StartsUnleased) {
        return Ok(());
    }
    if context.grain.armed
        && !context.host.lease.is_held(timing, context.now.boot)
        && !runs_until_found_deadline(context)
    {
        return Err(StopReason::LeaseEnds);
    }
    Ok(())
}

/// Returns whether a running grain may continue although this daemon has not received a lease yet. The daemon found the
/// grain with a deadline, and the grain is killed at that time.
fn runs_until_found_deadline(context: GrainContext<'_>) -> bool {
    context.host.lease.granted.is_none() && context.run.is_some_and(|run| run.alive && run.armed)
}

fn is_of_old_epoch(context: GrainContext<'_>) -> bool {
    context.run.is_some_and(|run| run.epoch != context.grain.epoch)
}

fn stop(context: GrainContext<'_>, why: StopReason, actions: &mut Vec<HostAction>) {
    let timeout = context.grain.spec.stop_timeout();
    let grace = match why {
        // Not longer than the rest of the lease, because then the keeper kills the grain.
        StopReason::LeaseEnds => {
            let deadline = context.host.lease.deadline(context.cluster.timing());
            deadline.map_or(Span::ZERO, |deadline| deadline.since(context.now.boot).min(timeout))
        }
        // The timeout of the spec also applies to a grain that is in the trash or has no place.
        StopReason::Unwanted
        | StopReason::Moves
        | StopReason::Restarts
        | StopReason::NotOwner
        | StopReason::OldEpoch
        | StopReason::NoHead
        | StopReason::NoVolume
        | StopReason::Removed
        | StopReason::Unhealthy => timeout,
    };
    actions.push(HostAction::Stop { grain: context.grain.id, grace, why });
}

fn start(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    // The dataset must not change while a program starts. A late result of `SetLimits` would hide the limits that the
    // program starts with.
    let conflicting = [ActionLock::Dataset(grain), ActionLock::Limits(grain)];
    if conflicting.iter().any(|lock| context.host.busy.contains(lock)) || context.has_busy_volume()
    {
        return;
    }
    // The runtime of this node must not execute the files of another operating system.
    let is_foreign = other_system(context.cluster, context.grain, context.me).is_some();
    let lacks_offer = lacks_offer(context.cluster, context.grain, context.me).is_some();
    if is_foreign || lacks_offer || in_restart_backoff(context) {
        return;
    }
    let timing = context.cluster.timing();
    let deadline = match context.cluster.is_under_lease(context.grain) {
        // A grain that needs a lease starts only after this node has received one.
        true if mutant::is(Mutant::StartsUnleased) => Some(context.now.boot + timing.lease),
        true if !context.host.lease.is_held(timing, context.now.boot) => return,
        true => context.host.lease.deadline(timing),
        false => None,
    };
    actions.push(HostAction::Start { grain, epoch, deadline });
}

/// First pause before an unhealthy grain is started again. There is none after the first stop. The pause doubles every
/// time.
const REST_FIRST: Span = Span::from_secs(10);
/// The longest pause.
const REST_MAX: Span = Span::from_secs(300);

/// Returns whether a grain that was stopped because it was unhealthy has to wait before its next start. Maintenance
/// ends the pause, because the operator needs the running grain. A requested start does not wait either.
fn in_restart_backoff(context: GrainContext<'_>) -> bool {
    if context.grain.maintenance.is_some() || needs_new_attempt(context) {
        return false;
    }
    let Some(run) = context.run.filter(|run| run.epoch == context.grain.epoch) else {
        return false;
    };
    let (Some(stopped), Some(doublings)) = (run.stopped, run.unhealthy_restarts.checked_sub(2))
    else {
        return false;
    };
    let rest = REST_FIRST.ms().checked_shl(doublings.min(16)).unwrap_or(u64::MAX);
    context.now.boot < stopped + Span::from_ms(rest.min(REST_MAX.ms()))
}

/// Changes the limits of a running grain that has other ones than it should. A container keeps the limits of its start
/// until it answers, for a limited time.
fn set_limits(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    let (grain, Some(run)) = (context.grain.id, context.run) else { return };
    let limits = match context.cluster.limits_of(context.grain) {
        Some(limits) => limits,
        // The limits were removed from the spec.
        None if run.limits.is_some() => Limits::default(),
        None => return,
    };
    let is_starting_or_stopping = context.host.busy.contains(&ActionLock::Run(grain));
    let keeps_start_limits = run.limits == Some(limits.during_start()) && context.is_warming_up();
    if run.limits != Some(limits) && !is_starting_or_stopping && !keeps_start_limits {
        actions.push(HostAction::SetLimits { grain, limits });
    }
}

/// Sets a deadline for a running grain that needs the lease now, or removes it if the grain needs none any more
/// (`docs/decisions/0005`).
fn arm(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    let timing = context.cluster.timing();
    let armed = context.run.is_some_and(|run| run.armed);
    let held = context.host.lease.is_held(timing, context.now.boot);
    // This node has applied that the grain does not fail over automatically any more, so the grain may outlive the
    // lease.
    let early = mutant::is(Mutant::DisarmsFirst) && !context.cluster.needs_lease(context.grain);
    if armed && (early || !context.cluster.is_under_lease(context.grain)) {
        actions.push(HostAction::Disarm { grain: context.grain.id });
    }
    if context.cluster.is_under_lease(context.grain)
        && !armed
        && held
        && let Some(deadline) = context.host.lease.deadline(timing)
    {
        actions.push(HostAction::Arm { grain: context.grain.id, deadline });
    }
}
