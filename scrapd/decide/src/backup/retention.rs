//! Determines which backups are kept, and compares the catalog with the content of a target.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::{KeptBackup, SimulationView};
use scrap_schema::backup::Backup;
use scrap_schema::command::CatalogChanges;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{BackupPolicy, KeepRule};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use thiserror::Error;

use super::schedule::next_slot;
use crate::cluster::{Cluster, Series};
use crate::rules::{awaited_backup, grain_of_series, policy_for};

const DAY_MS: i64 = 86_400_000;
/// Maximum number of backups in a simulation, and of the decisions about them.
const SIMULATED_MAX: (u64, usize) = (20_000, 20_000_000);

/// Returns for each backup the rule that keeps it, or `None` if it expires. `times` begins with the oldest backup.
///
/// The rules apply one after the other, from the newest backup on. Each keeps the last backup of its number of periods.
/// A period does not count if it has no backup, or if an earlier rule keeps one of its backups.
#[must_use]
pub fn kept(policy: &BackupPolicy, times: &[Timestamp]) -> Vec<Option<KeepRule>> {
    // `Some(None)`: a rule has kept another backup of the same period.
    let mut marks: Vec<Option<Option<KeepRule>>> = vec![None; times.len()];
    for (rule, count) in policy.keep_rules() {
        let period = |(place, time): (usize, &Timestamp)| period(policy, rule, place, *time);
        let periods: Vec<i64> = times.iter().enumerate().map(period).collect();
        let with_marks = periods.iter().zip(&marks);
        let covered = with_marks.filter(|(_, mark)| matches!(mark, Some(Some(_))));
        let covered: BTreeSet<i64> = covered.map(|(period, _)| *period).collect();
        let mut chosen = BTreeSet::new();
        for (period, mark) in periods.iter().zip(&mut marks).rev() {
            if mark.is_some() || covered.contains(period) {
                continue;
            }
            if !chosen.contains(period) && u32::try_from(chosen.len()).is_ok_and(|it| it >= count) {
                break;
            }
            *mark = Some(chosen.insert(*period).then_some(rule));
        }
    }
    marks.into_iter().map(Option::flatten).collect()
}

/// Returns the number of the period of a backup.
fn period(policy: &BackupPolicy, rule: KeepRule, place: usize, time: Timestamp) -> i64 {
    let local = Timestamp(time.0.saturating_add(i64::from(policy.at.offset) * 60_000));
    match rule {
        KeepRule::Last => i64::try_from(place).unwrap_or(i64::MAX),
        KeepRule::Hourly => local.0.div_euclid(3_600_000),
        KeepRule::Daily => local.0.div_euclid(DAY_MS),
        // 1970-01-01 was a Thursday.
        KeepRule::Weekly => (local.0.div_euclid(DAY_MS) + 3).div_euclid(7),
        KeepRule::Monthly => local.months(),
        KeepRule::Yearly => local.months().div_euclid(12),
    }
}

/// A simulation would contain too many backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("this time contains too many backups for a simulation")]
pub struct SimulationTooLong;

/// Makes the backups of a policy from `from` on, prunes after each of them, and returns those that remain.
///
/// # Errors
/// Returns an error if there are too many backups.
pub fn simulate(
    policy: &BackupPolicy,
    from: Timestamp,
    duration: Span,
) -> Result<SimulationView, SimulationTooLong> {
    if duration.ms() / policy.every.ms().max(1) > SIMULATED_MAX.0 {
        return Err(SimulationTooLong);
    }
    let until = from + duration;
    let mut view = SimulationView { made: 0, until, kept: Vec::new() };
    let (mut next, mut decisions) = (next_slot(policy, from), 0);
    while next <= until {
        let times: Vec<Timestamp> = view.kept.iter().map(|it| it.time).chain([next]).collect();
        decisions += times.len();
        if decisions > SIMULATED_MAX.1 {
            return Err(SimulationTooLong);
        }
        let rules = times.iter().zip(kept(policy, &times));
        view.kept = rules
            .filter_map(|(time, rule)| Some(KeptBackup { time: *time, rule: rule? }))
            .collect();
        view.made += 1;
        next = next + policy.every;
    }
    Ok(view)
}

/// Compares the catalog of a target with the backups that it has now, and adds those that have to be pruned. `stored`
/// contains all of them, each with its series and whether this cluster has made it.
#[must_use]
pub fn reconcile(
    cluster: &Cluster,
    name: &Name,
    stored: &[(GrainId, Backup, bool)],
) -> CatalogChanges {
    let disk = cluster.targets.get(name).and_then(|target| target.disk_name());
    let present: BTreeSet<Guid> = stored.iter().map(|(_, backup, _)| backup.id).collect();
    let mut changes = CatalogChanges::default();
    let mut all: BTreeMap<GrainId, Vec<&Backup>> = BTreeMap::new();
    for ((_, id), series) in cluster.series.iter().filter(|((target, _), _)| target == name) {
        let here = series.record.backups.iter().filter(|backup| backup.disk.as_ref() == disk);
        let (backups, missing): (Vec<_>, Vec<_>) = here.partition(|it| present.contains(&it.id));
        changes.missing.extend(missing.iter().map(|backup| backup.id));
        all.insert(*id, backups);
    }
    // Another cluster can use the same target, for example after a rehearsal of a recovery. Its backups stay.
    for (id, backup, _) in stored.iter().filter(|(.., is_own)| *is_own) {
        if all.contains_key(id) || grain_of_series(cluster, *id).is_some() {
            let backups = all.entry(*id).or_default();
            if backups.iter().all(|known| known.id != backup.id) {
                backups.push(backup);
                changes.found.push((*id, backup.clone()));
            }
        }
    }
    for (id, mut backups) in all {
        backups.sort_by_key(|backup| backup.time);
        let series = cluster.series.get(&(name.clone(), id)).map(AsRef::as_ref);
        let policy = grain_of_series(cluster, id).and_then(|it| policy_for(cluster, it, name));
        changes.pruned.extend(expired(series, policy, backups));
    }
    let sources = cluster.grains.values().filter_map(awaited_backup);
    let sources: BTreeSet<Guid> = sources.map(|source| source.backup.id).collect();
    changes.pruned.retain(|id| !sources.contains(id));
    changes
}

/// Returns the backups of a series that are deleted or have expired. Without a policy none expires, and the newest good
/// backup never does.
fn expired(series: Option<&Series>, policy: Option<&BackupPolicy>, all: Vec<&Backup>) -> Vec<Guid> {
    let is_discarded =
        |it: &&Backup| series.is_some_and(|series| series.discarded.contains(&it.id));
    let (mut expired, others): (Vec<&Backup>, Vec<&Backup>) =
        all.into_iter().partition(is_discarded);
    if let Some(policy) = policy {
        let good = others.iter().rfind(|backup| backup.warning.is_none()).map(|backup| backup.id);
        let times: Vec<Timestamp> = others.iter().map(|backup| backup.time).collect();
        let unkept = others.iter().zip(kept(policy, &times)).filter(|(_, rule)| rule.is_none());
        expired.extend(unkept.map(|(backup, _)| *backup).filter(|it| Some(it.id) != good));
    }
    expired.into_iter().map(|backup| backup.id).collect()
}
