//! Reports a lack of backups, what an intruder could erase, and what a thief still knows after the keys of the cluster
//! were replaced.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::Name;
use scrap_schema::spec::BackupPolicy;

use super::backups::{grains_of_users, is_in_a_policy};
use super::text::{about_cluster, subjects};
use crate::state::cluster::{Cluster, Grain, TargetState};
use crate::state::rules::{backup_policy, exposed_secrets, is_trial};

/// Returns the targets that get new backups.
fn active_targets(cluster: &Cluster) -> impl Iterator<Item = (&Name, &TargetState)> {
    cluster.targets.iter().filter(|(name, it)| !it.spec.read_only && is_in_a_policy(cluster, name))
}

fn has_failed_the_test(target: &TargetState) -> bool {
    target.spec.relies_on_append_only() && target.verifications.iter().any(|it| it.erasable)
}

fn survives_a_break_in(target: &TargetState) -> bool {
    let spec = &target.spec;
    spec.removable.is_some() || spec.protected || spec.append_only && !has_failed_the_test(target)
}

fn has_only_retired_targets(cluster: &Cluster) -> bool {
    cluster.targets.values().any(|it| it.spec.password.is_some())
        && active_targets(cluster).next().is_none()
}

/// Describes a cluster whose grains get no backups, unless a user has disabled them.
fn no_backups(cluster: &Cluster) -> Option<Finding> {
    let is_wanted = |it: &Grain| !backup_policy(cluster, it).is_some_and(BackupPolicy::is_disabled);
    let has_backups = |name: &Name| {
        cluster.series.iter().any(|((of, _), it)| of == name && it.backups().next().is_some())
    };
    if !grains_of_users(cluster).any(is_wanted)
        || active_targets(cluster).any(|(name, it)| !it.lacks_disk() || has_backups(name))
        || has_only_retired_targets(cluster)
        || is_trial(cluster)
    {
        return None;
    }
    let text = "no backups are made: copies and snapshots do not survive the loss of all nodes";
    let finding = about_cluster(FindingCode::NoBackups, text.to_owned());
    let disk =
        active_targets(cluster).next().map(|(name, _)| format!("plug in a disk of target {name}"));
    Some(Finding { hint: disk.or(finding.hint), ..finding })
}

pub(super) fn reasons(cluster: &Cluster) -> Vec<Finding> {
    let erasable = cluster.targets.iter().filter(|(_, target)| has_failed_the_test(target));
    let mut reasons = Vec::from_iter(erasable.map(|(name, _)| {
        let text = format!(
            "target {name} has `appendOnly`, but its server has let a node delete a test snapshot"
        );
        Finding::new(FindingCode::TargetNotAppendOnly, subjects("targets", [name]), text)
    }));
    if has_only_retired_targets(cluster) {
        let text = "no backups are made: all targets are read-only, because they have an earlier recovery key";
        reasons.push(about_cluster(FindingCode::BackupsStopped, text.to_owned()));
    }
    reasons
}

pub(super) fn notices(cluster: &Cluster) -> Vec<Finding> {
    let active = Vec::from_iter(active_targets(cluster));
    let is_erasable = !active.is_empty() && !active.iter().any(|(_, it)| survives_a_break_in(it));
    let erasable = is_erasable.then(|| {
        let text = "a compromised node could erase all backups: no target is removable, append-only or protected";
        about_cluster(FindingCode::BackupsErasable, text.to_owned())
    });
    let exposed = Some(exposed_secrets(cluster)).filter(|it| !it.is_empty()).map(|all| {
        let all = Vec::from_iter(all).join(", ");
        let text =
            format!("a thief may know what has not changed since the keys were replaced: {all}");
        about_cluster(FindingCode::SecretsExposed, text)
    });
    no_backups(cluster).into_iter().chain(erasable).chain(exposed).collect()
}
