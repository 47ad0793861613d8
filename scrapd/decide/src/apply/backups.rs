//! Commands about backups: targets, requests of operators, jobs and restores.

mod failures;
mod jobs;
mod maintenance;
mod restores;
mod targets;
mod verification;

use std::sync::Arc;

use scrap_schema::backup::{Keep, Origin};
use scrap_schema::codes::EventCode;
use scrap_schema::command::BackupCommand;
use scrap_schema::feature::Feature;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Span;

use self::failures::protected;
use super::change::{EventSubject, StateChange};
use crate::state::cluster::{Cluster, Grain, Key, Outcome, Series, TargetState, Task};
use crate::state::refusal::Refusal;
use crate::state::rules::{
    backup_policy, backup_targets, describe_grain, find_backup, series_id, with_present_access,
};

pub(super) use targets::put as put_target;

/// How long a requested backup is kept by default. It often precedes a risky change, whose effects show only later.
const KEEP_REQUESTED: Keep = Keep::For(Span::from_secs(7 * 24 * 3600));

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
        BackupCommand::SetOrigin { origin } => set_origin(change, *origin),
        BackupCommand::Request { grains, target, test, keep } => {
            request(change, grains, target.as_ref(), *test, *keep)
        }
        BackupCommand::Keep { backups, keep } => set_keep(change, backups, *keep),
        BackupCommand::Initialize { target } => targets::initialize(change, target),
        BackupCommand::Verify { target } => verification::request(change, target),
        BackupCommand::ReportDamage { target, disk, error, .. } => {
            verification::report_damage(change, target, disk.as_ref(), error)
        }
        BackupCommand::Unlock { target } => {
            if change.target(target)?.spec.read_only {
                return Err(protected(target, "readOnly"));
            }
            change.target_mut(target)?.unlock = true;
            change.retry_target(target)?;
            Ok(Outcome::Done)
        }
        BackupCommand::Discard { backups } => discard(change, backups),
        BackupCommand::Restore { operation, backup, grain, definition } => {
            restores::begin(change, *operation, *backup, *grain, definition.as_ref())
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
        self.cluster.targets.get(name).ok_or_else(|| Refusal::not_found("target", name))
    }

    /// Returns a target for a change, and marks its row as changed.
    fn target_mut(&mut self, name: &Name) -> Result<&mut TargetState, Refusal> {
        let target =
            self.cluster.targets.get_mut(name).ok_or_else(|| Refusal::not_found("target", name))?;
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

    /// Requests the maintenance of all targets that can be a copy of another one. It saves the catalogs of all targets,
    /// and lists the backups of a removed one.
    fn maintain_possible_copies(&mut self) -> Result<(), Refusal> {
        let targets = self.cluster.targets.iter().filter(|(_, it)| it.spec.removable.is_none());
        let names: Vec<Name> = targets.map(|(name, _)| name.clone()).collect();
        for name in &names {
            self.target_mut(name)?.needs_maintenance = true;
        }
        Ok(())
    }

    /// Lets the targets that meet a condition try again at once.
    pub(super) fn retry_targets(
        &mut self,
        condition: impl Fn(&TargetState) -> bool,
    ) -> Result<(), Refusal> {
        let targets = self.cluster.targets.iter().filter(|(_, target)| condition(target));
        let names: Vec<Name> = targets.map(|(name, _)| name.clone()).collect();
        names.iter().try_for_each(|name| self.retry_target(name))
    }

    /// Gives the series of a grain its new name, under which its backups are listed after it is removed.
    pub(super) fn rename_series(&mut self, grain: GrainId, to: &Name) {
        let id = self.cluster.grains.get(&grain).map(series_id);
        let keys = self.cluster.series.keys().filter(|(_, of)| Some(*of) == id);
        for (target, id) in keys.cloned().collect::<Vec<_>>() {
            let series = self.series_mut(&target, id).into_iter();
            series.for_each(|series| series.record.definition.name = to.clone());
        }
    }

    /// Records the last access of a grain in its series, from which a restore creates it again.
    pub(super) fn close_series(&mut self, grain: &Grain) {
        if !self.cluster.all_run(Feature::NarrowRestores.since()) {
            return;
        }
        for target in self.cluster.targets.keys().cloned().collect::<Vec<_>>() {
            if let Some(series) = self.series_mut(&target, series_id(grain)) {
                series.record.definition = with_present_access(&series.record.definition, grain);
            }
        }
    }
}

fn set_recovery_key(change: &mut StateChange<'_>, sealed: &str) -> Result<Outcome, Refusal> {
    change.identity_mut()?.recovery_key = Some(sealed.to_owned());
    change.retry_targets(|_| true)?;
    let message = "the recovery key was replaced".to_owned();
    change.emit_warning(EventCode::RecoveryKeyReplaced, EventSubject::default(), message);
    Ok(Outcome::Done)
}

fn set_origin(change: &mut StateChange<'_>, origin: Origin) -> Result<Outcome, Refusal> {
    let before = change.identity_mut()?.origin.replace(origin);
    // A later recovery reads the relation from the saved configuration.
    if before.is_some_and(|before| before.relation != origin.relation) {
        change.retry_targets(|_| true)?;
    }
    Ok(Outcome::Done)
}

/// Requests backups or restore tests. Refuses all of them if one grain has no target that can perform its part.
fn request(
    change: &mut StateChange<'_>,
    grains: &[GrainId],
    only: Option<&Name>,
    test: bool,
    keep: Option<Keep>,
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
        // `keep-last` states how many of the newest backups the operator wants.
        let policy = backup_policy(change.cluster, change.grain(grain)?);
        let has_default = policy.is_some_and(|it| it.keep_last.is_none());
        let default = has_default.then_some((index, KEEP_REQUESTED));
        let Some(series) = change.series_of_grain(&target, grain) else { continue };
        if !test {
            let first = series.keep_requested.map_or(index, |(first, _)| first);
            let given = keep.map(|keep| (first, keep));
            series.keep_requested = given.or(series.keep_requested).or(default);
        }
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
    let all = backup_targets(cluster, grain).into_iter();
    let mut targets: Vec<&Name> = all.filter(|it| only.is_none_or(|only| only == *it)).collect();
    if targets.is_empty() {
        let to = only.map(|only| format!(" to target {only}")).unwrap_or_default();
        let why = format!("policy {policy} of grain {name} makes no backups{to}");
        let hint = match cluster.targets.is_empty() {
            true => "create a target: scrapctl target create NAME DIRECTORY --node NODE".to_owned(),
            false => format!("add the target to `backup.targets`: scrapctl edit policy {policy}"),
        };
        return Err(Refusal::Impossible { why, hint });
    }
    let is_read_only = |it: &Name| cluster.targets.get(it).is_some_and(|it| it.spec.read_only);
    if let Some(target) =
        targets.first().filter(|_| !test && targets.iter().all(|it| is_read_only(it)))
    {
        return Err(protected(target, "readOnly"));
    }
    targets.retain(|it| test || !is_read_only(it));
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

/// Returns the target and the series of each backup.
fn places(cluster: &Cluster, backups: &[Guid]) -> Result<Vec<(Name, GrainId, Guid)>, Refusal> {
    let place = |id: &Guid| {
        let entry = find_backup(cluster, *id).ok_or_else(|| Refusal::not_found("backup", *id))?;
        Ok((entry.target.clone(), entry.series.record.id, *id))
    };
    backups.iter().map(place).collect()
}

fn set_keep(
    change: &mut StateChange<'_>,
    backups: &[Guid],
    keep: Option<Keep>,
) -> Result<Outcome, Refusal> {
    for (name, series, id) in places(change.cluster, backups)? {
        let all =
            change.series_mut(&name, series).into_iter().flat_map(|it| &mut it.record.backups);
        all.filter(|backup| backup.id == id).for_each(|backup| backup.keep = keep);
        let target = change.target_mut(&name)?;
        // A prune that runs could delete the backup. The next one also saves the change on the target.
        target.job.take_if(|job| job.task == Task::Maintain);
        target.needs_maintenance = true;
    }
    change.maintain_possible_copies()?;
    Ok(Outcome::Done)
}

fn discard(change: &mut StateChange<'_>, backups: &[Guid]) -> Result<Outcome, Refusal> {
    let places = places(change.cluster, backups)?;
    for (name, ..) in &places {
        let spec = &change.target(name)?.spec;
        if !spec.permits_deletion() {
            return Err(protected(name, if spec.read_only { "readOnly" } else { "appendOnly" }));
        }
    }
    for (target, series, id) in places {
        change.series_mut(&target, series).map(|series| series.discarded.insert(id));
        change.target_mut(&target)?.needs_maintenance = true;
    }
    let message = format!("an operator has deleted backups: {}", backups.len());
    change.emit_warning(EventCode::BackupsDeleted, EventSubject::default(), message);
    Ok(Outcome::Done)
}
