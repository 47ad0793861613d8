//! Determines which snapshots may be pruned.

use std::collections::BTreeSet;

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::spec::SnapshotRetention;

use crate::facts::freshness::lacks_at_most;
use crate::facts::host::{DataFacts, DatasetRole};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Grain, Stage, Task};
use crate::state::rules::{policy_for, series_id, sync_copy_after_stop};

/// The snapshots of a grain may use this many times its disk limit, or the unused part of an automatic limit.
const HISTORY_MAX: u64 = 4;

/// Returns the snapshots that may be pruned. These never include the newest snapshot, held snapshots, snapshots from
/// which an epoch started, snapshots of users that no user has removed, and those that the policy keeps. Hours and days
/// are counted from 1970.
///
/// If there are none, but all snapshots together use more than `HISTORY_MAX` permits, the oldest one that only the
/// policy keeps is returned. A grain that rewrites its files must not fill the pool.
#[must_use]
pub fn prunable(
    cluster: &Cluster,
    grain: &Grain,
    data: &DataFacts,
    keep: &SnapshotRetention,
) -> Vec<Guid> {
    let last = usize::try_from(keep.keep_last.max(1)).unwrap_or(usize::MAX);
    let crowded = takes_too_much(grain, data);
    let is_removed = |snapshot: &&Snapshot| grain.removed_snapshots.contains(&snapshot.guid);
    let has_removed = data.snapshots.iter().any(|snapshot| is_removed(&snapshot));
    let regular = data.snapshots.iter().filter(|snapshot| !snapshot.is_round());
    if regular.count() <= last && !crowded && !has_removed {
        return Vec::new();
    }
    let is_needed = needed_snapshots(cluster, grain, data, true);
    let others = data.snapshots.iter().rev().filter(|snapshot| !is_removed(snapshot));
    let newest_first = others.filter(|snapshot| match snapshot.name.purpose {
        Purpose::Replication => true,
        // After its migration nothing refers to this snapshot, so it counts like the others.
        Purpose::Final(_) => !grain.snapshots.iter().any(|known| known.guid == snapshot.guid),
        // The grain started from the snapshot of the template, and shares its blocks with other grains.
        Purpose::User(_) | Purpose::Orphan | Purpose::Template | Purpose::Round => false,
    });
    let unneeded = newest_first.clone().skip(last).filter(|snapshot| !is_needed(snapshot));
    let mut pruned: Vec<Guid> = unneeded.map(|snapshot| snapshot.guid).collect();
    if !pruned.is_empty() {
        let auto: Vec<&Snapshot> = newest_first.clone().collect();
        let hourly = newest_of_each(&auto, 3_600_000, keep.keep_hourly);
        let daily = newest_of_each(&auto, 86_400_000, keep.keep_daily);
        pruned.retain(|guid| !hourly.contains(guid) && !daily.contains(guid));
    }
    let removed = data.snapshots.iter().filter(is_removed);
    pruned.extend(removed.filter(|snapshot| !is_needed(snapshot)).map(|snapshot| snapshot.guid));
    if pruned.is_empty() && crowded {
        let oldest = newest_first.clone().rfind(|snapshot| !is_needed(snapshot));
        pruned.extend(oldest.map(|snapshot| snapshot.guid));
    }
    if !pruned.is_empty() {
        let needed = needed_by_operations(cluster, grain, data);
        pruned.retain(|guid| !needed.contains(guid));
    }
    pruned
}

/// Returns the snapshots of rounds that nothing needs. No other copy follows the rounds of the synchronous one.
pub(crate) fn unneeded_rounds(
    me: NodeId,
    cluster: &Cluster,
    grain: &Grain,
    data: &DataFacts,
) -> Vec<Guid> {
    // The next epoch starts at a reported round, even if the former owner has sent another snapshot since.
    if sync_copy_after_stop(cluster, grain, me).is_some() {
        return Vec::new();
    }
    let is_needed = needed_snapshots(cluster, grain, data, grain.sync.copy != Some(me));
    let of_operations = needed_by_operations(cluster, grain, data);
    let rounds = data.snapshots.iter().filter(|it| it.is_round() && !is_needed(it));
    rounds.map(|round| round.guid).filter(|guid| !of_operations.contains(guid)).collect()
}

/// Returns a test for the snapshots that stay under every policy: the newest one, held ones, those from which an epoch
/// started, and those at which a copy can end.
fn needed_snapshots(
    cluster: &Cluster,
    grain: &Grain,
    data: &DataFacts,
    keeps_ends: bool,
) -> impl Fn(&Snapshot) -> bool {
    let newest = data.snapshots.last().map(|newest| newest.guid);
    let fork = fork_of_offline_copy(grain, data);
    let ends: &[Snapshot] = match data.role {
        _ if !keeps_ends => &[],
        DatasetRole::Owner => &[],
        DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => {
            ends_of_other_copies(cluster, grain, data)
        }
    };
    move |snapshot: &Snapshot| {
        let is_this = |guid: &Guid| *guid == snapshot.guid;
        let is_pinned = || {
            let number = (snapshot.name.epoch, snapshot.name.seq);
            grain.pinned_copy_bases.values().flatten().any(is_this)
                || !snapshot.is_round() && fork.is_some_and(|fork| number <= fork)
        };
        newest == Some(snapshot.guid)
            || data.held.values().any(is_this)
            || grain.is_base(snapshot.guid)
            || ends.iter().any(|end| end.guid == snapshot.guid)
            || !mutant::is(Mutant::ForgetsSilent) && is_pinned()
    }
}

/// Returns the snapshots at which another copy can end although the log does not name it as behind. The owner knows its
/// copies, but a copy can become the owner at any time, and would have to send all data to the others.
fn ends_of_other_copies<'a>(
    cluster: &Cluster,
    grain: &Grain,
    data: &'a DataFacts,
) -> &'a [Snapshot] {
    let Some(newest) = data.snapshots.last() else { return &[] };
    let since = newest.created - lacks_at_most(cluster, &cluster.policy_of(grain));
    let first = data.snapshots.iter().rposition(|snapshot| snapshot.created <= since);
    data.snapshots.get(first.unwrap_or(0)..).unwrap_or_default()
}

/// Returns whether the snapshots of a grain use more space than they may.
fn takes_too_much(grain: &Grain, data: &DataFacts) -> bool {
    let limit = grain.disk_limit().0;
    let history = data.used.0.saturating_sub(data.live.0);
    let allowed = match grain.spec.has_auto_disk() {
        // This limit is most of the pool, and falls as the snapshots grow.
        true => limit.saturating_sub(data.live.0).saturating_mul(HISTORY_MAX).max(limit / 10),
        false => limit.saturating_mul(HISTORY_MAX),
    };
    limit > 0 && history > allowed
}

/// Returns the epoch and the number of the newest snapshot that an offline copy may still have in common with this
/// dataset, if the last known snapshot of the copy is not here. Such a copy will preserve its newer data as an orphan
/// and go back to a snapshot before the fork. It is not known which one, so all of them stay, except for rounds. Their
/// number does not grow.
fn fork_of_offline_copy(grain: &Grain, data: &DataFacts) -> Option<(Epoch, u64)> {
    let on_line = |guid: &Guid| data.snapshots.iter().any(|snapshot| snapshot.guid == *guid);
    if grain.pinned_copy_bases.values().flatten().all(on_line) {
        return None;
    }
    let fork =
        grain.epoch_history.iter().rev().find_map(|owner_epoch| owner_epoch.base.as_ref())?;
    Some((fork.name.epoch, fork.name.seq))
}

/// Returns the newest snapshot of each of the newest `count` periods that have one.
fn newest_of_each(newest_first: &[&Snapshot], period_ms: i64, count: u32) -> Vec<Guid> {
    let mut periods: Vec<(i64, Guid)> = Vec::new();
    for snapshot in newest_first {
        let period = snapshot.created.0.div_euclid(period_ms);
        // A corrected clock can put a newer snapshot into an earlier period.
        if periods.iter().all(|(known, _)| *known != period) {
            periods.push((period, snapshot.guid));
        }
    }
    periods.sort_unstable_by_key(|(period, _)| std::cmp::Reverse(*period));
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    periods.into_iter().take(count).map(|(_, guid)| guid).collect()
}

fn needed_by_operations(cluster: &Cluster, grain: &Grain, data: &DataFacts) -> BTreeSet<Guid> {
    let mut needed = BTreeSet::new();
    if let Stage::Released { last: Snapshot { guid, .. }, .. }
    | Stage::Restoring { snapshot: guid, .. } = &grain.stage
    {
        needed.insert(*guid);
    }
    for other in cluster.grains.values() {
        if let Stage::Cloning { from, snapshot: Some(snapshot), .. } = &other.stage
            && *from == grain.id
        {
            needed.insert(*snapshot);
        }
    }
    let targets = cluster.targets.keys().filter(|it| policy_for(cluster, grain, it).is_some());
    let prepared = targets
        .filter_map(|it| cluster.series.get(&(it.clone(), series_id(grain)))?.prepared.as_ref());
    for job in cluster.targets.values().filter_map(|target| target.job.as_ref()).chain(prepared) {
        if let Task::Save { snapshot, .. } = &job.task {
            needed.insert(snapshot.guid);
        }
    }
    // The last state of an operation that still runs.
    for snapshot in &data.snapshots {
        if let Purpose::Final(operation) = &snapshot.name.purpose
            && cluster.running_operation(*operation).is_some()
        {
            needed.insert(snapshot.guid);
        }
    }
    needed
}
