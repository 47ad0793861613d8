//! Commands about backups: targets, requests of operators, jobs and restores.

mod failures;
mod jobs;
mod maintenance;
mod restores;
mod targets;

use std::sync::Arc;

use scrap_schema::command::BackupCommand;
use scrap_schema::event::{Severity, Topic};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::snapshot::Guid;

use self::failures::{no_backup, no_target};
use super::change::{EventSubject, StateChange};
use crate::cluster::{Cluster, Key, Outcome, Series, TargetState};
use crate::refusal::Refusal;
use crate::rules::{backup_policy, describe_grain, find_backup, series_id};

pub(super) use targets::put as put_target;

pub(super) fn apply(
    change: &mut StateChange<'_>,
    command: &BackupCommand,
) -> Result<Outcome, Refusal> {
    match command {
        BackupCommand::PutTarget { name, if_index, spec } => {
            targets::put(change, name, *if_index, spec)
        }
        BackupCommand::DeleteTarget { name, if_index } => targets::delete(change, name, *if_index),
        BackupCommand::ImportTarget { name, spec, series } => {
            targets::import(change, name, spec, series)
        }
        BackupCommand::ReportDisk { target, node, disk } => {
            targets::report_disk(change, target, *node, disk.as_ref())
        }
        BackupCommand::SetRecoveryKey { sealed } => set_recovery_key(change, sealed),
        BackupCommand::Request { grains, target, test } => {
            request(change, grains, target.as_ref(), *test)
        }
        BackupCommand::Unlock { target } => {
            change.target_mut(target)?.unlock = true;
            change.retry_target(target)?;
            Ok(Outcome::Done)
        }
        BackupCommand::Discard { backups } => discard(change, backups),
        BackupCommand::Restore { operation, backup, grain, text } => {
            restores::begin(change, *operation, *backup, *grain, text.as_ref())
        }
        BackupCommand::Adopt { operation, grain, record, node, epoch, base } => {
            restores::adopt(change, *operation, *grain, record, (*node, *epoch), base.as_ref())
        }
        BackupCommand::BeginJob { target, job } => jobs::begin(change, target, job),
        BackupCommand::AssignJob { target, job, node } => jobs::assign(change, target, *job, *node),
        BackupCommand::EndJob { target, job, error } => {
            jobs::end(change, target, *job, error.as_ref())
        }
        BackupCommand::ReportJob { target, job, node, result } => {
            jobs::report(change, target, *job, *node, result)
        }
    }
}

impl StateChange<'_> {
    fn target(&self, name: &Name) -> Result<&TargetState, Refusal> {
        self.cluster.targets.get(name).ok_or_else(|| no_target(name))
    }

    /// Returns a target for a change, and marks its row as changed.
    fn target_mut(&mut self, name: &Name) -> Result<&mut TargetState, Refusal> {
        let target = self.cluster.targets.get_mut(name).ok_or_else(|| no_target(name))?;
        self.changed_rows.insert(Key::Target(name.clone()));
        Ok(target)
    }

    /// Returns a series for a change, and marks its row as changed.
    fn series_mut(&mut self, target: &Name, id: GrainId) -> Option<&mut Series> {
        let key = (target.clone(), id);
        let series = self.cluster.series.get_mut(&key)?;
        self.changed_rows.insert(Key::Series(key));
        Some(Arc::make_mut(series))
    }

    /// Returns the series of a grain for a change. Creates it if the grain has none on this target.
    fn series_of_grain(&mut self, target: &Name, grain: GrainId) -> Option<&mut Series> {
        let grain = self.cluster.grains.get(&grain)?;
        let id = series_id(grain);
        let series = self.cluster.series.entry((target.clone(), id));
        series.or_insert_with(|| Arc::new(Series::new(describe_grain(grain))));
        self.series_mut(target, id)
    }

    /// Returns the ids of the series on a target.
    fn series_ids(&self, target: &Name) -> Vec<GrainId> {
        self.cluster.series.keys().filter(|(of, _)| of == target).map(|(_, id)| *id).collect()
    }

    /// Requests the maintenance of a target, and ends the pauses after failed jobs, because their cause may be gone.
    fn retry_target(&mut self, name: &Name) -> Result<(), Refusal> {
        let at = self.at;
        let target = self.target_mut(name)?;
        target.needs_maintenance = true;
        target.failure.iter_mut().for_each(|failure| failure.retry_at = at);
        for id in self.series_ids(name) {
            let failure = self.series_mut(name, id).and_then(|series| series.failure.as_mut());
            failure.into_iter().for_each(|failure| failure.retry_at = at);
        }
        Ok(())
    }

    /// Lets the targets that use a secret try its new value at once.
    pub(super) fn retry_targets_with(&mut self, secret: &Name) -> Result<(), Refusal> {
        let users = self.cluster.targets.iter();
        let users = users.filter(|(_, target)| target.spec.secrets().any(|name| name == secret));
        let names: Vec<Name> = users.map(|(name, _)| name.clone()).collect();
        names.iter().try_for_each(|name| self.retry_target(name))
    }

    fn emit_backup_event(&mut self, severity: Severity, grain: Option<GrainId>, message: String) {
        let about = EventSubject { grain, ..EventSubject::default() };
        self.emit_event(Topic::Backup, severity, about, message);
    }
}

fn set_recovery_key(change: &mut StateChange<'_>, sealed: &str) -> Result<Outcome, Refusal> {
    let identity = change.cluster.identity.as_mut();
    let identity = identity.ok_or_else(|| Refusal::out_of_date("there is no cluster yet"))?;
    identity.recovery_key = Some(sealed.to_owned());
    change.touch(Key::Identity);
    for name in change.cluster.targets.keys().cloned().collect::<Vec<_>>() {
        change.retry_target(&name)?;
    }
    change.emit_backup_event(Severity::Warning, None, "the recovery key was replaced".to_owned());
    Ok(Outcome::Done)
}

/// Requests backups or restore tests. Refuses all of them if one grain has no target that can perform its part.
fn request(
    change: &mut StateChange<'_>,
    grains: &[GrainId],
    only: Option<&Name>,
    test: bool,
) -> Result<Outcome, Refusal> {
    only.map(|name| change.target(name)).transpose()?;
    let mut requests = Vec::new();
    for grain in grains {
        let targets = requested_targets(change.cluster, *grain, only, test)?;
        requests.extend(targets.into_iter().map(|target| (target, *grain)));
    }
    let (index, at) = (change.index, change.at);
    for (target, grain) in requests {
        let failure = &mut change.target_mut(&target)?.failure;
        failure.iter_mut().for_each(|failure| failure.retry_at = at);
        let Some(series) = change.series_of_grain(&target, grain) else { continue };
        *(if test { &mut series.test_requested } else { &mut series.requested }) = Some(index);
    }
    Ok(Outcome::Done)
}

fn requested_targets(
    cluster: &Cluster,
    grain: GrainId,
    only: Option<&Name>,
    test: bool,
) -> Result<Vec<Name>, Refusal> {
    let grain = cluster.grains.get(&grain).ok_or_else(|| Refusal::no_grain(grain))?;
    let (name, policy) = (&grain.name, &grain.spec.policy);
    let all = backup_policy(cluster, grain).into_iter().flat_map(|policy| &policy.targets);
    let mut targets: Vec<&Name> = all.filter(|it| only.is_none_or(|only| only == *it)).collect();
    if targets.is_empty() {
        let to = only.map(|only| format!(" to target {only}")).unwrap_or_default();
        let why = format!("policy {policy} of grain {name} makes no backups{to}");
        let hint = format!("add the target to `backup.targets`: scrapctl edit policy {policy}");
        return Err(Refusal::Impossible { why, hint });
    }
    targets.retain(|it| cluster.targets.get(*it).is_some_and(|target| !target.lacks_disk()));
    if targets.is_empty() {
        let why = format!("no removable disk for grain {name} is plugged in");
        let hint = "plug one in: its backups begin by themselves".to_owned();
        return Err(Refusal::Impossible { why, hint });
    }
    let has_backup = |target: &&Name| {
        let disk = cluster.targets.get(*target).and_then(TargetState::disk_name);
        let series = cluster.series.get(&((*target).clone(), series_id(grain)));
        series.is_some_and(|series| series.backups().any(|backup| backup.disk.as_ref() == disk))
    };
    targets.retain(|target| !test || has_backup(target));
    if targets.is_empty() {
        let why = format!("grain {name} has no backup to test");
        return Err(Refusal::Impossible { why, hint: format!("scrapctl backup now {name}") });
    }
    Ok(targets.into_iter().cloned().collect())
}

fn discard(change: &mut StateChange<'_>, backups: &[Guid]) -> Result<Outcome, Refusal> {
    let place = |id: &Guid| {
        let entry = find_backup(change.cluster, *id).ok_or_else(|| no_backup(*id))?;
        Ok((entry.target.clone(), entry.series.record.id, *id))
    };
    let places = backups.iter().map(place).collect::<Result<Vec<_>, Refusal>>()?;
    for (target, series, id) in places {
        change.series_mut(&target, series).map(|series| series.discarded.insert(id));
        change.target_mut(&target)?.needs_maintenance = true;
    }
    let message = format!("an operator has deleted backups: {}", backups.len());
    change.emit_backup_event(Severity::Warning, None, message);
    Ok(Outcome::Done)
}
