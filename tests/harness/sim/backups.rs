//! Simulates the backup target `nas`: the commands of scripts about it, and the tasks that nodes perform on it.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use scrap_decide::leader::backup::{self, reconcile, snapshot_name};
use scrap_decide::node::DatasetRole;
use scrap_decide::state::cluster::{Job, Task};
use scrap_decide::state::rules::{awaited_backup, describe_grain};
use scrap_schema::backup::{Backup, BackupError};
use scrap_schema::command::{BackupCommand, Command, GrainDefinition, JobResult};
use scrap_schema::id::{Epoch, GrainId, Name, OperationId};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{BackupPolicy, ResticTarget, TargetSpec};
use scrap_schema::unit::Span;

use super::Sim;
use super::disk::{Content, SimDataset};
use super::execute::Effect;

/// Time that a node needs to write a backup or to prune.
const TASK: Span = Span::from_secs(5);

/// The backups on the target, each with its grain and its writes.
pub(super) type StoredBackups = BTreeMap<Guid, (GrainId, Backup, Content)>;

impl Sim {
    /// Runs a command if it is about backups. Returns `false` for all other commands.
    pub(super) fn run_backup_command(&mut self, parts: &[&str]) -> Result<bool> {
        let command = match parts {
            ["backup-policy", policy] => {
                let (name, target): (Name, Name) = (policy.parse()?, "nas".parse()?);
                let restic =
                    ResticTarget { repository: "s3:nas/b".to_owned(), ..Default::default() };
                let spec = TargetSpec { restic: Some(restic), ..TargetSpec::default() };
                let put = BackupCommand::PutTarget { name: target.clone(), if_index: None, spec };
                self.request(put.into());
                let mut policy =
                    self.committed.policies.get(&name).context("no such policy")?.policy.clone();
                policy.backup =
                    Some(BackupPolicy { targets: Some(vec![target]), ..BackupPolicy::DEFAULT });
                Command::PutPolicy { name, if_index: None, policy }
            }
            ["restore-backup", grain, new @ ..] => {
                let of = self.grain(grain)?;
                let newest = self.backups.values().rfind(|(grain, ..)| *grain == of);
                let backup = newest.context("the grain has no backup")?.1.id;
                let (mut grain, mut definition) = (of, None);
                if let Some(new) = new.first() {
                    let old = describe_grain(&self.committed.grains[&of]).definition;
                    definition = Some(GrainDefinition { name: new.parse()?, ..old });
                    grain = GrainId(self.next_id());
                    self.names.insert(grain, (*new).to_owned());
                }
                let operation = OperationId(self.next_id());
                BackupCommand::Restore { operation, backup, grain, definition }.into()
            }
            _ => return Ok(false),
        };
        self.request(command);
        Ok(true)
    }

    /// Performs and reports the tasks of a node that are due.
    pub(super) fn work_on_targets(&mut self, at: usize) {
        let machine = &self.machines[at];
        let (node, now) = (machine.id, machine.now(self.now).wall);
        let is_due = |job: &&Job| {
            machine.is_running()
                && job.worker.is_some_and(|(worker, _)| worker == node)
                && (matches!(job.task, Task::Snapshot { .. }) || now.since(job.task_began) >= TASK)
        };
        let mut targets = machine.cluster.targets.iter();
        let due = targets
            .find_map(|(name, it)| Some((name.clone(), it.job.as_ref().filter(is_due)?.clone())));
        let Some((target, job)) = due else { return };
        let Some(result) = self.perform_task(at, &target, &job) else { return };
        let report = BackupCommand::ReportJob { target, job: job.id, node, result };
        if let Ok(applied) = self.propose(Some(at), report.into()) {
            self.log_events(&format!("{}/backup", self.machines[at].name), &applied.events);
        }
    }

    /// Returns `None` if the task has to wait.
    fn perform_task(&mut self, at: usize, target: &Name, job: &Job) -> Option<JobResult> {
        let machine = &self.machines[at];
        let now = machine.now(self.now);
        Some(match &job.task {
            Task::Snapshot { grain, .. } => {
                let host = machine.host_facts(&self.sizes);
                let name = snapshot_name(machine.id, &machine.cluster, &host, now, *grain)?;
                self.take_snapshot(at, *grain, name, now.wall).ok()?;
                self.machines[at].changed = true;
                let snapshot = self.dataset(at, *grain).ok()?.snapshots.last()?.metadata.clone();
                JobResult::Snapshot { snapshot, warning: None, group: Vec::new() }
            }
            Task::Save { grain, snapshot, .. } => {
                let (id, time, location) = (snapshot.guid, job.began, String::new());
                let Some(read) = machine.datasets.get(grain).and_then(|it| it.snapshot(id)) else {
                    return Some(JobResult::Failed {
                        error: BackupError::new("the snapshot is gone"),
                    });
                };
                let backup = Backup::new(id, time, location);
                self.backups.insert(id, (*grain, backup.clone(), read.content.clone()));
                JobResult::Saved { backup }
            }
            Task::Maintain => {
                let stored = self.backups.values().map(|(grain, it, _)| (*grain, it.clone()));
                let content =
                    backup::Content { stored: &stored.collect::<Vec<_>>(), described: &[] };
                let changes = reconcile(&machine.cluster, target, content, now.wall);
                self.backups.retain(|id, _| !changes.pruned.contains(id));
                JobResult::Maintained { changes, error: None, on_own_disk: false }
            }
            Task::Verify { .. } => JobResult::Verified { damage: None, erasable: false },
            Task::Test { .. } => return None,
        })
    }

    /// Applies `HostAction::LoadBackup`.
    pub(super) fn load_backup(
        &mut self,
        at: usize,
        grain: GrainId,
        epoch: Epoch,
        is_new: bool,
    ) -> Effect {
        let machine = &mut self.machines[at];
        let source = machine.cluster.grains.get(&grain).and_then(awaited_backup);
        let Some(source) = source else { return Ok(()) };
        let (.., content) = self.backups.get(&source.backup.id).ok_or("the backup is gone")?;
        if is_new {
            machine.datasets.insert(grain, SimDataset::new(DatasetRole::Owner, epoch));
        }
        let dataset = machine.datasets.get_mut(&grain).ok_or("the dataset does not exist")?;
        // Each grain numbers its own writes, so a new grain begins without any.
        dataset.head = if is_new { Content::default() } else { content.clone() };
        (dataset.head_restored, dataset.restored) = (true, Some(source.operation));
        machine.dirty.remove(&grain);
        Ok(())
    }
}
