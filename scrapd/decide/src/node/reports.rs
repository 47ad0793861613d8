//! Decides which facts about its grains a node reports to the cluster.

use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::operation::{Operation, Work};
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::time::{Now, Timestamp};
use scrap_schema::unit::Span;

use super::context::{GrainContext, last_state};
use super::data::is_data_lost;
use super::{failed_start, health, prepare_update, sync, undo_update};
use crate::facts::host::{ActionLock, DataFacts, RunFacts};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Grain, Stage};

/// Returns a fact about a grain of this node that the replicated state does not contain yet.
pub(super) fn unreported_fact(context: GrainContext<'_>) -> Option<Command> {
    let (grain, epoch, seen) = (context.grain.id, context.grain.epoch, context.seen());
    if context.holds_head() && !context.grain.has_dataset {
        return Some(Command::DatasetCreated { grain, epoch });
    }
    if !context.grain.armed
        && context.cluster.needs_lease(context.grain)
        && stops_with_lease(context)
    {
        return Some(Command::GrainLeaseEnabled { grain, epoch, seen });
    }
    run_change(context)
        .or_else(|| release_report(context))
        .or_else(|| sync::report(context))
        .or_else(|| completed_work(context))
        .or_else(|| match prepare_update::awaited_snapshot(context) {
            Some(purpose) => prepare_update::report(context, &purpose),
            None => undo_update::report(context),
        })
        .or_else(|| repeated_failure(context))
        .or_else(|| health::report(context))
}

/// Reports work of a user that has failed here too often. Otherwise it would block all other operations on the grain.
fn repeated_failure(context: GrainContext<'_>) -> Option<Command> {
    let operation = context.operation()?;
    let grain = context.grain.id;
    if let Some(why) = failed_start::reason(context, operation) {
        return Some(context.stuck(operation.id, why));
    }
    let on_data = matches!(operation.work, Work::Snapshot { .. } | Work::Restore { .. })
        || matches!(context.grain.stage, Stage::Updating { .. } | Stage::Restoring { .. })
        || context.grain.app.pending.is_some() && is_data_lost(context);
    if on_data && is_data_lost(context) {
        return Some(context.stuck(operation.id, "the data is missing".to_owned()));
    }
    let locks = if on_data {
        [ActionLock::Snapshots(grain), ActionLock::Dataset(grain)]
    } else if context.data.is_none()
        && (matches!(operation.work, Work::Clone { .. } | Work::Fork { .. })
            || context.grain.spec.adoption().is_some() && !context.grain.has_dataset)
    {
        // The new grain has no data yet, so it is removed with its operation.
        [ActionLock::Dataset(grain); 2]
    } else {
        return None;
    };
    // The files may be half restored, so the grain must not start with them.
    let begun = context.data.is_some_and(|data| data.last_for(operation.id).is_some());
    if matches!(operation.work, Work::Restore { .. } | Work::Update { .. }) && begun {
        return None;
    }
    Some(context.stuck(operation.id, failed_start::lasting_error(context, locks)?))
}

/// Returns whether everything of the grain that runs here would be killed when the lease ends.
fn stops_with_lease(context: GrainContext<'_>) -> bool {
    let held = context.host.lease.is_held(context.cluster.timing(), context.now.boot);
    // A start that is in progress may have been ordered without a deadline.
    let starting = context.host.busy.contains(&ActionLock::Run(context.grain.id));
    let armed = context.run.is_none_or(|run| !run.alive || run.armed);
    held && (!starting && armed || mutant::is(Mutant::ArmsUndisciplined))
}

/// Reports that the grain has started or stopped.
fn run_change(context: GrainContext<'_>) -> Option<Command> {
    let (grain, epoch, seen) = (context.grain.id, context.grain.epoch, context.seen());
    let at_rest = context.is_at_rest();
    let stopped = Command::GrainStopped { grain, epoch, at: context.now.wall, seen };
    if matches!(context.grain.stage, Stage::Restarting { .. }) {
        return at_rest.then_some(stopped);
    }
    if !context.grain.stage.allows_running() {
        return None;
    }
    if !context.grain.should_run() {
        // The error of a grain that never became healthy would remain after its next start.
        let has_old_error = context.grain.health_error.is_some();
        return (at_rest && (context.grain.started.is_some() || has_old_error)).then_some(stopped);
    }
    if context.grain.started.is_some() {
        return None;
    }
    let run = context.run.filter(|run| run.epoch == epoch && run.alive && run.pause.is_none())?;
    let at = started_at(context, run)?;
    Some(Command::GrainStarted { grain, epoch, at, seen })
}

/// Returns when a run has started, if it counts as started: after a successful health check, or without such a check
/// after some time. During maintenance, services can be off on purpose. So the grace period of the check is enough, and
/// a migration succeeds.
fn started_at(context: GrainContext<'_>, run: &RunFacts) -> Option<Timestamp> {
    match (&context.grain.program().health, run.ready) {
        (None, ready) => {
            ready.filter(|ready| run.up && context.now.wall.since(*ready) >= RunFacts::STAYS_UP)
        }
        (Some(_), Some(ready)) => Some(ready),
        (Some(health), None) => {
            let has_waited = context.now.boot.since(run.since) >= health.grace;
            let counts = run.up && has_waited && context.grain.maintenance.is_some();
            counts.then_some(context.now.wall)
        }
    }
}

fn release_report(context: GrainContext<'_>) -> Option<Command> {
    let Stage::Quiescing { operation, ordered, .. } = context.grain.stage else { return None };
    let at_rest = context.is_at_rest() || mutant::is(Mutant::ReleasesRunning);
    if !at_rest || !context.holds_head() {
        return None;
    }
    let last = last_state(context, &Purpose::Final(operation))?.clone();
    let stopping = context.run.and_then(|run| run.stopping).unwrap_or(last.created);
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    Some(Command::GrainReleased { grain, epoch, operation, last, stopping, quiesced: ordered })
}

/// Returns the snapshot that was taken for a request. An older one with the same name can be left from a request that a
/// failover has interrupted, come from the grain from which this one was cloned, or have been removed by a user.
pub(super) fn requested_snapshot<'a>(
    operation: &Operation,
    grain: &Grain,
    data: &'a DataFacts,
    name: &Name,
    now: Now,
) -> Option<&'a Snapshot> {
    const CLOCKS_DIFFER_BY: Span = Span::from_secs(5);
    let purpose = Purpose::User(name.clone());
    let newest = data.snapshots.last().map(|newest| newest.guid);
    let mut present = data.snapshots.iter().rev();
    let named = present.find(|snapshot| {
        snapshot.name.purpose == purpose && !grain.removed_snapshots.contains(&snapshot.guid)
    });
    // If the clock of this node is behind, a snapshot of this epoch counts while it is the newest one.
    let is_behind = now.wall + CLOCKS_DIFFER_BY < operation.created;
    named.filter(|snapshot| {
        let is_newest = snapshot.name.epoch == data.epoch && Some(snapshot.guid) == newest;
        snapshot.created + CLOCKS_DIFFER_BY >= operation.created || is_behind && is_newest
    })
}

/// Reports snapshots and restores that users requested and that are complete.
fn completed_work(context: GrainContext<'_>) -> Option<Command> {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    let operation = context.operation()?;
    let data = context.data?;
    if let Work::Snapshot { name, .. } = &operation.work {
        let taken = requested_snapshot(operation, context.grain, data, name, context.now)?;
        let (operation, snapshot) = (operation.id, taken.clone());
        return Some(Command::SnapshotTaken { grain, epoch, operation, snapshot });
    }
    if let Stage::Restoring { operation, snapshot } = context.grain.stage
        && data.restored == Some(operation)
    {
        let before = data.last_for(operation)?.clone();
        let restored = data.snapshots.iter().find(|it| it.guid == snapshot);
        let restored =
            restored.filter(|_| context.grain.spec.app().is_some()).map(|it| it.name.clone());
        return Some(Command::GrainRestored { grain, epoch, operation, before, restored });
    }
    None
}
