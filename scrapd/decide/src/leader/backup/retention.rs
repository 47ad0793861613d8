//! Determines which backups are kept.

use std::collections::BTreeSet;

use scrap_schema::api::{KeptBackup, SimulationView};
use scrap_schema::backup::Backup;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{BackupPolicy, KeepRule};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use thiserror::Error;

use super::schedule::next_slot;
use crate::state::cluster::Series;

const DAY_MS: i64 = 86_400_000;
/// Maximum number of backups in a simulation, and of the decisions about them.
const SIMULATED_MAX: (u64, usize) = (20_000, 20_000_000);

/// Returns for each backup the rule that keeps it, or `None` if it expires. `times` begins with the first backup.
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
    let local = policy.local_time(time);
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
        next = next_slot(policy, next);
    }
    Ok(view)
}

/// Returns the backups of a series that are deleted or have expired. `all` is in the order in which they were made.
///
/// Without a policy none expires. Neither does the newest good backup, one that an operator keeps, or one of another
/// cluster, which may still need it.
pub(super) fn expired(
    series: Option<&Series>,
    policy: Option<&BackupPolicy>,
    all: &[Backup],
    now: Timestamp,
) -> Vec<Guid> {
    let is_discarded =
        |it: &&Backup| series.is_some_and(|series| series.discarded.contains(&it.id));
    let (mut expired, mut own): (Vec<&Backup>, Vec<&Backup>) = all.iter().partition(is_discarded);
    own.retain(|backup| !backup.inherited);
    if let Some(policy) = policy {
        let good = own.iter().rfind(|backup| backup.warning.is_none()).map(|backup| backup.id);
        let times: Vec<Timestamp> = own.iter().map(|backup| backup.time).collect();
        let unkept = own.iter().zip(kept(policy, &times)).filter(|(_, rule)| rule.is_none());
        let unkept = unkept.map(|(backup, _)| *backup);
        expired.extend(unkept.filter(|it| Some(it.id) != good && !it.is_kept(now)));
    }
    expired.into_iter().map(|backup| backup.id).collect()
}
