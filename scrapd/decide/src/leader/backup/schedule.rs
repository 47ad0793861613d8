//! Determines which job is due on a target.

use scrap_schema::backup::{Backup, BackupFailure};
use scrap_schema::command::NewJob;
use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;
use scrap_schema::spec::BackupPolicy;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::state::cluster::{Cluster, Grain, Series, TargetState};
use crate::state::rules::{awaited_backup, node_of_target, policy_for, series_id};

/// How long a migration or a failover delays new jobs. One that is stuck must not stop all backups.
const YIELD_FOR: Span = Span::from_secs(15 * 60);
/// A time further in the future than this comes from a wrong clock, and is ignored.
const CLOCK_TOLERANCE: Span = Span::from_secs(3600);
/// The usual difference between standard time and daylight saving time.
const CLOCK_CHANGE: Span = Span::from_secs(3600);
/// 1970-01-04, a Sunday. Intervals are counted from this day, so that weekly backups are made on Sundays.
const FIRST_SUNDAY_MS: i64 = 3 * 86_400_000;

/// Returns the times around `now` at which the schedule of a policy requires a backup.
fn slots(policy: &BackupPolicy, now: Timestamp) -> impl Iterator<Item = Timestamp> {
    let first = FIRST_SUNDAY_MS + i64::from(policy.at.minutes) * 60_000;
    let every = i64::try_from(policy.every.ms()).unwrap_or(i64::MAX).max(1);
    let local = policy.local_time(now).0;
    let since_last = local.saturating_sub(first).rem_euclid(every);
    let from_now =
        (-1..=2).map(move |count| every.saturating_mul(count).saturating_sub(since_last));
    from_now.map(move |distance| match policy.every > CLOCK_CHANGE {
        true => policy.moment_of(Timestamp(local.saturating_add(distance))),
        // The hour that the local clock repeats needs its backups, too.
        false => Timestamp(now.0.saturating_add(distance)),
    })
}

/// Returns the last time until `now` at which the schedule of a policy requires a backup.
pub(super) fn last_slot(policy: &BackupPolicy, now: Timestamp) -> Timestamp {
    slots(policy, now).filter(|slot| *slot <= now).max().unwrap_or(now)
}

/// Returns the first time after `now` at which the schedule of a policy requires a backup.
pub(crate) fn next_slot(policy: &BackupPolicy, now: Timestamp) -> Timestamp {
    slots(policy, now).filter(|slot| *slot > now).min().unwrap_or(now + policy.every)
}

/// Returns a recorded time, unless it comes from a clock that was ahead.
fn plausible(time: Timestamp, now: Timestamp) -> Option<Timestamp> {
    Some(time).filter(|time| *time <= now + CLOCK_TOLERANCE)
}

/// Returns whether regular work is due that was last done at this time. An interval of zero disables it.
fn is_due(last: Option<Timestamp>, every: Span, now: Timestamp) -> bool {
    let last = last.and_then(|last| plausible(last, now));
    every > Span::ZERO && last.is_none_or(|last| now.since(last) >= every)
}

/// Returns the targets from which grains are being restored, until these grains run or their operations stall.
fn restore_sources(cluster: &Cluster) -> Vec<&Name> {
    let is_advancing = |grain: &&Grain| {
        let operation = cluster.operation_of(grain);
        !grain.backups.is_test && operation.is_some_and(|operation| operation.needs.is_none())
    };
    let restored = cluster.grains.values().filter(|grain| grain.backups.source.is_some());
    restored
        .filter(is_advancing)
        .filter_map(|it| Some(&it.backups.source.as_ref()?.target))
        .collect()
}

/// Returns the grains whose policies use a target.
fn scheduled<'a>(
    cluster: &'a Cluster,
    name: &'a Name,
    now: Timestamp,
) -> impl Iterator<Item = Scheduled<'a>> + Clone {
    cluster.grains.values().filter_map(move |grain| {
        let (target, policy) = (cluster.targets.get(name)?, policy_for(cluster, grain, name)?);
        let series = cluster.series.get(&(name.clone(), series_id(grain))).map(AsRef::as_ref);
        Some(Scheduled { target, grain, policy, series, now })
    })
}

/// Returns the job that should begin on a target without one. Restores come before all work that no operator waits for.
pub(crate) fn next_job(cluster: &Cluster, name: &Name, now: Timestamp) -> Option<NewJob> {
    let target = cluster.targets.get(name).filter(|target| !target.lacks_disk())?;
    if target.awaits_creation()
        && let Some(job) = maintenance(cluster, name, target, now)
    {
        return Some(job);
    }
    let (scheduled, sources) = (scheduled(cluster, name, now), restore_sources(cluster));
    let is_free = !sources.contains(&name);
    // A grain that has failed comes after the others, so that its attempts cannot delay them.
    let due = scheduled.clone().filter(|it| it.needs_backup(is_free));
    let first = due.min_by_key(|it| it.series.and_then(|it| Some(it.failure.as_ref()?.retry_at)));
    let backup = first.map(|it| NewJob::Backup { grain: it.grain.id });
    // A node restores one grain at a time, whatever its target is.
    let test = || scheduled.clone().find_map(|it| it.backup_to_test(sources.is_empty()));
    let job = backup.or_else(|| test().map(|backup| NewJob::Test { backup: backup.id }));
    job.or_else(|| {
        let maintain = maintenance(cluster, name, target, now);
        let verify = verification(cluster, name, target, now).filter(|_| is_free);
        // The maintenance of a removable disk ends with the message that it can be unplugged.
        if target.disk.is_some() { verify.or(maintain) } else { maintain.or(verify) }
    })
}

/// Returns whether a backup or a restore test that an operator has requested could begin.
pub(super) fn is_job_requested(cluster: &Cluster, name: &Name, now: Timestamp) -> bool {
    scheduled(cluster, name, now)
        .any(|it| it.needs_backup(false) || it.backup_to_test(false).is_some())
}

/// Returns whether a migration or a failover needs the disks and the network.
pub(super) fn must_yield(cluster: &Cluster, now: Timestamp) -> bool {
    let moves = |work: &Work| {
        matches!(work, Work::Migrate { .. } | Work::Failover { .. } | Work::Drain { .. })
    };
    cluster.running_operations().any(|it| moves(&it.work) && now.since(it.created) < YIELD_FOR)
}

fn may_retry(failure: Option<&BackupFailure>, now: Timestamp) -> bool {
    const PAUSE_MAX: Span = Span::from_secs(25 * 3600);
    failure.is_none_or(|failure| failure.retry_at <= now || failure.retry_at > now + PAUSE_MAX)
}

/// A grain whose policy uses a target.
struct Scheduled<'a> {
    target: &'a TargetState,
    grain: &'a Grain,
    policy: &'a BackupPolicy,
    series: Option<&'a Series>,
    now: Timestamp,
}

impl<'a> Scheduled<'a> {
    /// Returns the last backup that the target has now. Only the removable disk that is plugged in counts.
    fn newest(&self) -> Option<&'a Backup> {
        self.series?.backups().rfind(|it| it.disk.as_ref() == self.target.disk_name())
    }

    /// Returns whether the operator may be unplugging the disk.
    fn is_disk_released(&self) -> bool {
        let released = self.target.disk.as_ref().and_then(|it| plausible(it.released?, self.now));
        released.is_some_and(|released| released >= last_slot(self.policy, self.now))
    }

    /// Without `on_schedule`, only a request counts.
    fn needs_backup(&self, on_schedule: bool) -> bool {
        let plugged_in = self.target.disk.as_ref().map(|disk| disk.since);
        let plugged_in = plugged_in.filter(|since| *since <= self.now);
        let required = plugged_in.max(Some(last_slot(self.policy, self.now)));
        let mut made = self.series.into_iter().flat_map(Series::backups).rev();
        let last = made.find(|it| it.disk.as_ref() == self.target.disk_name());
        let last = last.and_then(|it| plausible(it.time, self.now));
        // Only a backup that succeeds ends a failure, even if the schedule needs none.
        let failure = self.series.and_then(|series| series.failure.as_ref());
        let is_due = on_schedule
            && (last < required
                || failure.is_some()
                || self.series.is_some_and(|it| it.prepared.is_some()))
            && !self.is_disk_released()
            && may_retry(failure, self.now);
        let is_requested = self.series.is_some_and(|series| series.requested.is_some());
        let is_possible = self.grain.has_dataset
            && self.grain.is_free()
            && self.grain.spec.incoming().is_none()
            && !self.target.spec.read_only;
        (is_due || is_requested) && is_possible
    }

    /// Without `on_schedule`, only a request counts.
    fn backup_to_test(&self, on_schedule: bool) -> Option<&'a Backup> {
        let series = self.series?;
        let last = series.last_test.as_ref().map(|test| test.at);
        let is_due = on_schedule
            && is_due(last, self.policy.test_every, self.now)
            && !self.is_disk_released()
            && may_retry(series.test_failure.as_ref(), self.now)
            && self.grain.has_dataset
            && !self.target.spec.read_only;
        self.newest().filter(|_| is_due || series.test_requested.is_some())
    }
}

fn verification(
    cluster: &Cluster,
    name: &Name,
    target: &TargetState,
    now: Timestamp,
) -> Option<NewJob> {
    let last = target.verification();
    let series = cluster.series.iter().filter(|((of, _), _)| of == name);
    let mut backups = series.flat_map(|(_, series)| series.backups());
    let is_due = is_due(last.and_then(|it| it.at), target.spec.verification_interval(), now)
        && may_retry(last.and_then(|it| it.failure.as_ref()), now)
        && target.disk.as_ref().map_or(target.failure.is_none(), |it| it.released.is_none())
        && backups.any(|it| it.disk.as_ref() == target.disk_name());
    if !is_due && target.verify_requested.is_none() {
        return None;
    }
    let node = node_of_target(cluster, target).or_else(|| node_with_templates(cluster))?;
    Some(NewJob::Verify { node })
}

fn maintenance(
    cluster: &Cluster,
    name: &Name,
    target: &TargetState,
    now: Timestamp,
) -> Option<NewJob> {
    // A prune moves data that a restore is reading.
    let is_restoring = |grain: &Grain| {
        grain.owner.is_some()
            && grain.operation.is_some()
            && awaited_backup(grain).is_some_and(|source| source.target == *name)
    };
    let is_due = (target.needs_maintenance || target.awaits_creation())
        && may_retry(target.failure.as_ref(), now);
    if !is_due || cluster.grains.values().any(is_restoring) {
        return None;
    }
    // If the node of the target is no member, the job fails with this reason.
    let node = node_of_target(cluster, target).or_else(|| node_with_templates(cluster))?;
    Some(NewJob::Maintain { node })
}

/// Returns the online node with the most templates, because the maintenance backs them up.
fn node_with_templates(cluster: &Cluster) -> Option<NodeId> {
    let lacking = |node: NodeId| {
        cluster.templates.values().filter(|template| !template.holders.contains(&node)).count()
    };
    let nodes = cluster.members().filter(|node| node.role != NodeRole::Witness);
    let online = nodes.filter(|node| node.liveness.is_online());
    online.map(|node| node.id).min_by_key(|node| lacking(*node))
}
