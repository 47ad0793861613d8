//! The state of backups and their targets, with a sentence for every problem.

use scrap_schema::api::{BackupSeriesView, BackupStatus, BackupSummary, GrainTime, TargetStatus};
use scrap_schema::backup::{BackupError, BackupFailure, Relation, Verification};
use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::spec::BackupPolicy;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::{about_cluster, names, subjects};
use crate::leader::backup::{next_job, next_slot};
use crate::state::cluster::{Cluster, Grain, Job, Series, TargetState, Task};
use crate::state::rules::{
    backup_settings, backup_targets, data_without_backup, grain_of_series, origin, policy_for,
    series_id, targets_of, volumes_with_data,
};

/// Lower limits for the default age from which on a backup is too old: for all targets, and for removable disks.
const ALERT_AFTER_MIN: (Span, Span) = (Span::from_secs(3600), Span::from_secs(14 * 24 * 3600));

/// Returns the age from which on a backup on this target is too old.
fn backup_alert_after(policy: &BackupPolicy, target: &TargetState) -> Span {
    let least = if target.spec.removable.is_some() { ALERT_AFTER_MIN.1 } else { ALERT_AFTER_MIN.0 };
    policy.alert_after.unwrap_or(Span::from_ms(policy.every.ms().saturating_mul(2)).max(least))
}

/// Returns the state of one series, with the other data of its grain.
fn status(input: &ViewInput<'_>, name: &Name, id: GrainId) -> Option<BackupStatus> {
    let (cluster, mut status) = (input.cluster, own_status(input, name, id)?);
    let Some(grain) = grain_of_series(cluster, id) else { return Some(status) };
    let sound_backups = |volume: &Grain| {
        let id = series_id(volume);
        let all = cluster.targets.keys().filter_map(move |target| own_status(input, target, id));
        all.filter(|it| {
            let is_current = it.last_good.is_some() && it.next.is_some() && !it.overdue;
            let has_problem = it.failure.is_some() || it.warning.is_some() || it.damage.is_some();
            is_current && !has_problem && (it.on_disk_of.is_none() || it.target == *name)
        })
    };
    let is_tested = |it: BackupStatus| it.last_test.is_some() && it.test_failure.is_none();
    let untested = volumes_with_data(cluster, grain).filter(|it| !sound_backups(it).any(is_tested));
    status.untested = untested.map(|it| it.name.clone()).collect();
    status.lacks = data_without_backup(cluster, grain, |it| sound_backups(it).next().is_some());
    Some(status)
}

/// Returns the state of one series. At least one of the grain and the series exists.
fn own_status(input: &ViewInput<'_>, name: &Name, id: GrainId) -> Option<BackupStatus> {
    let (cluster, now) = (input.cluster, input.now.wall);
    let (target, grain) = (cluster.targets.get(name)?, grain_of_series(cluster, id));
    let series = cluster.series.get(&(name.clone(), id)).map(AsRef::as_ref);
    let policy = grain.and_then(|grain| policy_for(cluster, grain, name));
    let last_good = series.and_then(Series::last_good).map(|backup| backup.time);
    // No job corrects the problems of a series that no policy uses.
    let active = series.filter(|_| policy.is_some());
    let is_rehearsal = origin(cluster).is_some_and(|it| it.relation == Relation::Rehearsal);
    let expects_backups = !is_rehearsal && target.spec.password.is_none();
    let limit = policy.filter(|_| expects_backups).map(|policy| backup_alert_after(policy, target));
    // The age of a backup from the future is unknown.
    let is_overdue = |(last, limit)| now.since(last).max(Timestamp::since(last, now)) > limit;
    let recorded_name = || series.map(|series| &series.record.definition.name);
    Some(BackupStatus {
        grain: grain.map(|grain| &grain.name).or_else(recorded_name)?.clone(),
        removed: grain.is_none_or(|grain| grain.trashed_until.is_some()),
        target: name.clone(),
        last_good,
        next: policy.filter(|_| !target.spec.read_only).map(|policy| next_slot(policy, now)),
        pending: active.is_some_and(|it| it.requested.or(it.test_requested).is_some()),
        overdue: last_good.zip(limit).is_some_and(is_overdue),
        warning: active.and_then(|series| series.backups().next_back()?.warning.clone()),
        failure: active.filter(|_| !target.spec.read_only).and_then(|it| it.failure.clone()),
        last_test: series.and_then(|series| series.last_test.clone()),
        test_failure: active.and_then(|series| series.test_failure.clone()),
        target_failure: target.failure.as_ref().map(|failure| failure.error.clone()),
        damage: target.verifications.iter().find_map(|it| it.damage.clone()),
        read_only: target.spec.read_only,
        on_disk_of: node_with_target(cluster, target).cloned(),
        lacks: Vec::new(),
        untested: Vec::new(),
    })
}

/// Returns the node whose own disk contains a target.
fn node_with_target<'a>(cluster: &'a Cluster, target: &TargetState) -> Option<&'a Name> {
    cluster.members().find(|node| Some(node.id) == target.on_disk_of).map(|node| &node.name)
}

pub(super) fn is_in_a_policy(cluster: &Cluster, target: &Name) -> bool {
    let mut policies =
        cluster.policies.values().filter_map(|it| backup_settings(cluster, &it.policy));
    policies.any(|it| targets_of(cluster, it).contains(&target))
}

/// Describes why a target protects less than it seems to.
fn target_notices(cluster: &Cluster, name: &Name, target: &TargetState) -> Vec<Finding> {
    let is_used = target.spec.read_only || is_in_a_policy(cluster, name);
    let unused = (!is_used).then(|| {
        let text = format!("no policy uses target {name}, so it gets no backups");
        about_target(FindingCode::TargetUnused, name, &[], text)
    });
    let own_disk = node_with_target(cluster, target).map(|node| {
        let text = format!(
            "target {name} is on the same disk as the system or the data of node {node}, so its backups would be lost with that disk"
        );
        let about = [subjects("targets", [name]), subjects("nodes", [node])].concat();
        Finding::new(FindingCode::TargetOnOwnDisk, about, text)
    });
    unused.into_iter().chain(own_disk).collect()
}

/// Returns the notices of all targets.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let targets = input.cluster.targets.iter();
    targets.flat_map(|(name, target)| target_notices(input.cluster, name, target)).collect()
}

/// Returns the state of the backups of a grain on each target that has some or should have some.
#[must_use]
pub fn grain_backups(input: &ViewInput<'_>, grain: &Grain) -> Vec<BackupStatus> {
    let (cluster, id) = (input.cluster, series_id(grain));
    let has_backups = |name: &Name| {
        let series = cluster.series.get(&(name.clone(), id));
        series.is_some_and(|series| series.backups().next().is_some())
    };
    let targets = cluster.targets.keys();
    let targets =
        targets.filter(|name| policy_for(cluster, grain, name).is_some() || has_backups(name));
    targets.filter_map(|name| status(input, name, id)).collect()
}

/// Returns all series by the names of their grains and targets, also those of removed grains.
#[must_use]
pub fn backup_series(input: &ViewInput<'_>) -> Vec<BackupSeriesView> {
    let cluster = input.cluster;
    let mut keys: std::collections::BTreeSet<_> = cluster.series.keys().cloned().collect();
    for grain in cluster.grains.values() {
        let targets = backup_targets(cluster, grain).into_iter();
        keys.extend(targets.map(|target| (target.clone(), series_id(grain))));
    }
    let view = |key: &(Name, GrainId)| {
        let series = cluster.series.get(key).into_iter();
        let backups: Vec<_> = series.flat_map(|series| series.backups().cloned()).collect();
        let status = status(input, &key.0, key.1)?;
        let trashed = grain_of_series(cluster, key.1).is_some_and(|it| it.trashed_until.is_some());
        let is_listed = status.next.is_some() || !backups.is_empty();
        is_listed.then_some(BackupSeriesView { id: Some(key.1), trashed, status, backups })
    };
    let mut all: Vec<BackupSeriesView> = keys.iter().filter_map(view).collect();
    all.sort_by(|a, b| {
        (&a.status.grain, &a.status.target).cmp(&(&b.status.grain, &b.status.target))
    });
    all
}

pub(super) fn grains_of_users(cluster: &Cluster) -> impl Iterator<Item = &Grain> {
    cluster.live_grains().filter(|grain| !grain.backups.is_test)
}

/// Returns the oldest backup, the oldest restore test, and the grains that lack one of them.
#[must_use]
pub fn backup_summary(input: &ViewInput<'_>) -> BackupSummary {
    let mut summary = BackupSummary::default();
    for grain in grains_of_users(input.cluster) {
        let all = grain_backups(input, grain);
        let record = |oldest: &mut Option<GrainTime>, at| {
            if oldest.as_ref().is_none_or(|oldest| at < oldest.at) {
                *oldest = Some(GrainTime { grain: grain.name.clone(), at });
            }
        };
        let Some(backup) = all.iter().filter_map(|status| status.last_good).max() else {
            summary.without_backup.push(grain.name.clone());
            continue;
        };
        record(&mut summary.oldest_backup, backup);
        match all.iter().filter_map(|status| Some(status.last_test.as_ref()?.at)).max() {
            Some(test) => record(&mut summary.oldest_test, test),
            None => summary.without_test.push(grain.name.clone()),
        }
    }
    summary.without_backup.sort();
    summary.without_test.sort();
    summary
}

/// Returns the state of a target.
#[must_use]
pub fn target_status(input: &ViewInput<'_>, name: &Name, target: &TargetState) -> TargetStatus {
    let cluster = input.cluster;
    let series = cluster.series.iter().filter(|((of, _), _)| of == name);
    let backups: Vec<_> = series.clone().flat_map(|(_, it)| it.backups()).collect();
    let last =
        series.clone().filter_map(|(_, it)| it.backups().next_back()).map(|it| it.time).max();
    let states = series.filter_map(|((_, id), _)| status(input, name, *id));
    TargetStatus {
        busy: target.job.is_some() || next_job(cluster, name, input.now.wall).is_some(),
        job: target.job.as_ref().map(|job| describe_job(cluster, target, job)),
        disk: target.disk_name().cloned(),
        maintained: target.maintained,
        failure: target.failure.clone(),
        failing: states.filter(|it| it.failure.is_some()).map(|it| it.grain).collect(),
        backups: u32::try_from(backups.len()).unwrap_or(u32::MAX),
        last_backup: last,
        verifications: target.verifications.clone(),
        notices: target_notices(cluster, name, target),
    }
}

fn describe_job(cluster: &Cluster, target: &TargetState, job: &Job) -> String {
    let node = job.worker.map(|(node, _)| cluster.node_name(node));
    match (&job.task, node) {
        (Task::Snapshot { grain, .. }, _) => {
            format!("taking a snapshot of {}", cluster.grain_name(*grain))
        }
        (Task::Save { grain, .. }, Some(node)) => {
            format!("backing up {} from node {node}", cluster.grain_name(*grain))
        }
        (Task::Save { grain, .. }, None) => {
            format!("waiting for the copies of {}", cluster.grain_name(*grain))
        }
        (Task::Test { series, .. }, _) => {
            let grain = grain_of_series(cluster, *series).map_or(*series, |grain| grain.id);
            format!("testing the restore of {}", cluster.grain_name(grain))
        }
        (Task::Maintain, _) if !target.may_prune() => "comparing it with the catalog".to_owned(),
        (Task::Maintain, _) => "pruning, and saving the configuration".to_owned(),
        (Task::Verify { part: Some(_) }, _) => "verifying a part of its data".to_owned(),
        (Task::Verify { part: None }, _) => "verifying its data".to_owned(),
    }
}

/// Describes a recovery that has not ended, and the grains that are down until they have their backups.
fn recovery_reasons(cluster: &Cluster) -> Vec<Finding> {
    let again = "repeat `scrapd recover --from`";
    let mut reasons = Vec::new();
    if origin(cluster).is_some_and(|origin| !origin.is_complete) {
        let text =
            format!("a recovery has not created all grains yet; if it was interrupted, {again}");
        reasons.push(about_cluster(FindingCode::RecoveryIncomplete, text));
    } else if origin(cluster).is_some_and(|origin| origin.relation == Relation::Duplicate) {
        let text = format!(
            "this cluster was recovered while its original still ran, so a later recovery ignores its backups; to replace the original, switch off its nodes and {again}"
        );
        reasons.push(about_cluster(FindingCode::RecoveryDuplicate, text));
    }
    let is_restored = |it: &&Grain| it.backups.source.is_some() && it.operation.is_some();
    let waiting = grains_of_users(cluster).filter(|it| it.should_run()).filter(is_restored);
    let mut waiting: Vec<String> = waiting.map(|grain| grain.name.to_string()).collect();
    waiting.sort();
    if !waiting.is_empty() {
        let grains = names(&waiting);
        let text = format!("the restore of {grains} has not ended: scrapctl op ls --state running");
        reasons.push(Finding::new(FindingCode::RestoreRunning, subjects("grains", waiting), text));
    }
    reasons
}

/// Returns a finding about a target, and about some of the grains on it.
fn about_target(code: FindingCode, target: &Name, grains: &[String], text: String) -> Finding {
    Finding::new(code, [subjects("targets", [target]), subjects("grains", grains)].concat(), text)
}

/// Describes the damage on a target, and verifications that cannot run.
fn verification_reasons(name: &Name, target: &TargetState) -> Vec<Finding> {
    let mut reasons = Vec::new();
    for Verification { disk, damage, failure, .. } in &target.verifications {
        let disk = disk.as_ref().map(|disk| format!("disk {disk} of ")).unwrap_or_default();
        if let Some(damage) = damage {
            let text = format!("{disk}target {name} is damaged: {damage}");
            reasons.push(about_target(FindingCode::TargetDamaged, name, &[], text));
        }
        if let Some(failure) = failure.as_ref().filter(|_| target.failure.is_none()) {
            let text = format!("{disk}target {name} cannot be verified: {}", failure.error);
            reasons.push(
                about_target(FindingCode::TargetFailing, name, &[], text).since(failure.since),
            );
        }
    }
    reasons
}

/// Returns a finding for each problem. The grains whose backups fail on one target share a finding.
pub(super) fn reasons(input: &ViewInput<'_>) -> Vec<Finding> {
    let mut reasons = recovery_reasons(input.cluster);
    let all: Vec<BackupStatus> =
        grains_of_users(input.cluster).flat_map(|grain| grain_backups(input, grain)).collect();
    for (name, target) in &input.cluster.targets {
        reasons.extend(verification_reasons(name, target));
        let mut add = |code, grains: &[String], since: Option<Timestamp>, text| {
            reasons.push(about_target(code, name, grains, text).since(since));
        };
        let here = all.iter().filter(|status| status.target == *name);
        let grains = |has: fn(&BackupStatus) -> bool| {
            let mut found: Vec<_> =
                here.clone().filter(|it| has(it)).map(|it| it.grain.to_string()).collect();
            found.sort();
            (!found.is_empty()).then_some(found)
        };
        let failures = here.clone().filter_map(|status| status.failure.as_ref());
        let error = failures.clone().next().map(|failure| &failure.error);
        if let Some((grains, error)) = grains(|it| it.failure.is_some()).zip(error) {
            let text = format!("backups of {} to target {name} fail: {error}", names(&grains));
            add(FindingCode::BackupsFailing, &grains, failures.map(|it| it.since).min(), text);
        }
        // If the target cannot be reached, the sentence above contains the same error, or that of another node.
        let is_stated = |it: &BackupError| {
            error.is_some_and(|error| error == it || it.hint.is_some() && error.hint == it.hint)
        };
        if let Some(failure) = target.failure.as_ref().filter(|it| !is_stated(&it.error)) {
            let text = format!("target {name}: {}", failure.error);
            add(FindingCode::TargetFailing, &[], Some(failure.since), text);
        }
        if let Some(grains) = grains(|it| it.overdue) {
            let advice =
                if target.lacks_disk() { "plug in one of its disks" } else { "scrapctl backup ls" };
            let list = names(&grains);
            let text = format!("the backups of {list} on target {name} are too old: {advice}");
            add(FindingCode::BackupsOverdue, &grains, None, text);
        }
        for BackupStatus { grain, warning, last_good, test_failure, .. } in here {
            if let Some(warning) = warning {
                let text = format!(
                    "the last backup of {grain} to target {name} may be incomplete: {warning}"
                );
                add(FindingCode::BackupIncomplete, &[grain.to_string()], *last_good, text);
            }
            if let Some(BackupFailure { error, since, .. }) = test_failure {
                let text =
                    format!("the restore test of {grain} from target {name} has failed: {error}");
                add(FindingCode::RestoreTestFailed, &[grain.to_string()], Some(*since), text);
            }
        }
    }
    reasons
}
