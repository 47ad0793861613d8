//! Determines which job is due on a target.

use scrap_schema::backup::{Backup, BackupFailure};
use scrap_schema::command::NewJob;
use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;
use scrap_schema::spec::BackupPolicy;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::cluster::{Cluster, Grain, Series, TargetState};
use crate::rules::{awaited_backup, node_of_target, policy_for, series_id};

/// How long a migration or a failover delays new jobs. One that is stuck must not stop all backups.
const YIELD_FOR: Span = Span::from_secs(15 * 60);
/// A time further in the future than this comes from a wrong clock, and is ignored.
const CLOCK_TOLERANCE: Span = Span::from_secs(3600);
/// 1970-01-04, a Sunday. Intervals are counted from this day, so that weekly backups are made on Sundays.
const FIRST_SUNDAY_MS: i64 = 3 * 86_400_000;

/// Returns the last time until `now` at which the schedule of a policy requires a backup.
pub(super) fn last_slot(policy: &BackupPolicy, now: Timestamp) -> Timestamp {
    let first = FIRST_SUNDAY_MS + i64::from(policy.at.minutes - policy.at.offset) * 60_000;
    let every = i64::try_from(policy.every.ms()).unwrap_or(i64::MAX).max(1);
    Timestamp(now.0.saturating_sub(now.0.saturating_sub(first).rem_euclid(every)))
}

/// Returns the first time after `now` at which the schedule of a policy requires a backup.
pub(crate) fn next_slot(policy: &BackupPolicy, now: Timestamp) -> Timestamp {
    last_slot(policy, now) + policy.every
}

/// Returns the job that should begin on a target without one.
pub(crate) fn next_job(cluster: &Cluster, name: &Name, now: Timestamp) -> Option<NewJob> {
    let target = cluster.targets.get(name).filter(|target| !target.lacks_disk())?;
    let of_grain = |grain| {
        let policy = policy_for(cluster, grain, name)?;
        let series = cluster.series.get(&(name.clone(), series_id(grain))).map(AsRef::as_ref);
        Some(Scheduled { target, grain, policy, series, now })
    };
    let scheduled = cluster.grains.values().filter_map(of_grain);
    // A grain that has failed comes after the others, so that its attempts cannot delay them.
    let due = scheduled.clone().filter(Scheduled::needs_backup);
    let first = due.min_by_key(|it| it.series.and_then(|it| Some(it.failure.as_ref()?.retry_at)));
    let backup = first.map(|it| NewJob::Backup { grain: it.grain.id });
    let test = || scheduled.clone().find_map(|it| it.backup_to_test());
    backup
        .or_else(|| test().map(|backup| NewJob::Test { backup: backup.id }))
        .or_else(|| maintenance(cluster, name, target, now))
}

/// Returns whether a migration or a failover needs the disks and the network.
pub(super) fn must_yield(cluster: &Cluster, now: Timestamp) -> bool {
    let moves = |work: &Work| {
        matches!(work, Work::Migrate { .. } | Work::Failover { .. } | Work::Drain { .. })
    };
    cluster.operations.values().any(|operation| {
        !operation.state.is_final()
            && moves(&operation.work)
            && now.since(operation.created) < YIELD_FOR
    })
}

fn may_retry(failure: Option<&BackupFailure>, now: Timestamp) -> bool {
    const PAUSE_MAX: Span = Span::from_secs(25 * 3600);
    failure.is_none_or(|failure| failure.retry_at <= now || failure.retry_at > now + PAUSE_MAX)
}

/// A grain whose policy names a target.
struct Scheduled<'a> {
    target: &'a TargetState,
    grain: &'a Grain,
    policy: &'a BackupPolicy,
    series: Option<&'a Series>,
    now: Timestamp,
}

impl<'a> Scheduled<'a> {
    /// Returns the newest backup that the target has now. Only the removable disk that is plugged in counts.
    fn newest(&self) -> Option<&'a Backup> {
        let disk = self.target.disk_name();
        let counts =
            |it: &&Backup| it.disk.as_ref() == disk && it.time <= self.now + CLOCK_TOLERANCE;
        self.series?.backups().rfind(counts)
    }

    /// Returns whether the operator may be unplugging the disk.
    fn is_disk_released(&self) -> bool {
        let released = self.target.disk.as_ref().and_then(|disk| disk.released);
        released.is_some_and(|released| released >= last_slot(self.policy, self.now))
    }

    fn needs_backup(&self) -> bool {
        let plugged_in = self.target.disk.as_ref().map(|disk| disk.since);
        let required = plugged_in.max(Some(last_slot(self.policy, self.now)));
        // Only a backup that succeeds ends a failure, even if the schedule needs none.
        let failure = self.series.and_then(|series| series.failure.as_ref());
        let is_due = (self.newest().map(|newest| newest.time) < required || failure.is_some())
            && !self.is_disk_released()
            && may_retry(failure, self.now);
        let is_requested = self.series.is_some_and(|series| series.requested.is_some());
        (is_due || is_requested) && self.grain.has_dataset && self.grain.is_free()
    }

    fn backup_to_test(&self) -> Option<&'a Backup> {
        let (series, every) = (self.series?, self.policy.test_every);
        let is_due = every > Span::ZERO
            && series.last_test.as_ref().is_none_or(|test| self.now.since(test.at) >= every)
            && !self.is_disk_released()
            && may_retry(series.test_failure.as_ref(), self.now)
            // A cluster that is being recovered restores its grains first.
            && self.grain.has_dataset;
        self.newest().filter(|_| is_due || series.test_requested.is_some())
    }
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
    let is_due = target.needs_maintenance && may_retry(target.failure.as_ref(), now);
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
