//! Table tests of backups. The test performs the jobs of the nodes, and the leader's plan decides about everything else.

mod catalog;
mod defaults;
mod jobs;
mod restores;
mod retention;
mod verification;

use std::collections::BTreeMap;

use scrap_schema::backup::{Backup, BackupError, Keep};
use scrap_schema::command::{BackupCommand, CatalogChanges, Command, JobResult, SeriesRecord};
use scrap_schema::id::{Epoch, GrainId, Name, NodeId};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{BackupPolicy, TargetSpec};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::{Bytes, Span};
use serde_json::{Value, json};

use super::{Content, reconcile};
use crate::fixture::{TestCluster, WEB, copy, data, snapshot};
use crate::leader::plan_cluster;
use crate::state::cluster::{Job, Series, Task};

const DAY_MS: u64 = 86_400_000;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn time(text: &str) -> Timestamp {
    format!("{text}:00Z").parse().unwrap()
}

/// Returns a policy for the target `nas` without restore tests, with these further fields.
fn policy(fields: Value) -> BackupPolicy {
    let mut all = json!({"targets": ["nas"], "testEvery": "0s"});
    all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_value(all).unwrap()
}

fn repository() -> TargetSpec {
    serde_json::from_value(
        json!({"restic": {"repository": "sftp:u@nas:/backup"}, "verifyEvery": "0s"}),
    )
    .unwrap()
}

fn disks(names: &[&str]) -> TargetSpec {
    let disk = |name: &&str| json!({"name": name, "guid": name.len().to_string()});
    let disks: Vec<Value> = names.iter().map(disk).collect();
    serde_json::from_value(
        json!({"removable": {"disks": disks}, "node": "n2", "verifyEvery": "0s"}),
    )
    .unwrap()
}

/// The grain [`WEB`] on n1 with a copy on n2, and the target `nas`.
struct World {
    test: TestCluster,
    /// The content of the target, on all its disks.
    stored: BTreeMap<Guid, (GrainId, Backup)>,
    /// The error of all following backups.
    error: Option<BackupError>,
    /// The warning of all following backups.
    warning: Option<String>,
    /// The result of all following verifications.
    damage: Option<BackupError>,
}

impl World {
    fn new(target: TargetSpec, backup: BackupPolicy) -> Self {
        let mut test = TestCluster::web(&[2]);
        test.now.wall = time("2027-01-01T12:00");
        let mut world =
            Self { test, stored: BTreeMap::new(), error: None, warning: None, damage: None };
        world.put_target(target);
        world.test.cluster.targets.values_mut().for_each(|it| it.initialized = true);
        let mut policy = world.test.cluster.policies[&name("prompt")].policy.clone();
        policy.backup = Some(backup);
        world.test.apply_ok(Command::PutPolicy { name: name("prompt"), if_index: None, policy });
        world
    }

    fn apply(&mut self, command: BackupCommand) {
        self.test.apply_ok(command.into());
    }

    fn put_target(&mut self, spec: TargetSpec) {
        self.apply(BackupCommand::PutTarget { name: name("nas"), if_index: None, spec });
    }

    fn plug(&mut self, disk: Option<&str>) {
        let (target, node, disk) = (name("nas"), NodeId(2), disk.map(name));
        self.apply(BackupCommand::ReportDisk { target, node, disk });
    }

    fn wait(&mut self, span: &str) {
        self.test.wait(span.parse::<Span>().unwrap().ms());
    }

    fn job(&self) -> Option<Job> {
        self.test.cluster.targets[&name("nas")].job.clone()
    }

    fn series(&self) -> &Series {
        &self.test.cluster.series[&(name("nas"), WEB)]
    }

    fn request(&mut self, keep: Option<Keep>) {
        self.apply(BackupCommand::Request { grains: vec![WEB], target: None, test: false, keep });
    }

    /// Returns the ids in the catalog, in its order.
    fn ids(&self) -> Vec<Guid> {
        self.series().backups().map(|backup| backup.id).collect()
    }

    fn reconcile(
        &self,
        stored: &[(GrainId, Backup)],
        described: &[SeriesRecord],
    ) -> CatalogChanges {
        reconcile(
            &self.test.cluster,
            &name("nas"),
            Content { stored, described },
            self.test.now.wall,
        )
    }

    fn messages(&self) -> Vec<&str> {
        self.test.cluster.events.values().map(|event| event.message.as_str()).collect()
    }

    /// Applies the next command of the leader about backups, while the copy on n2 ends at this snapshot.
    fn lead_with_copy(&mut self, head: &str) -> Option<BackupCommand> {
        let test = &mut self.test;
        test.report(1, [(WEB, data("1.5", true, Epoch(1)))].into());
        test.report(2, [(WEB, copy(head))].into());
        test.report(3, [].into());
        test.observed.refresh(&test.cluster, test.now);
        let plan = plan_cluster(&test.cluster, &test.observed, test.now);
        let command = plan.commands.into_iter().find_map(|command| {
            let Command::Backup(command) = command else { return None };
            Some(*command)
        })?;
        self.apply(command.clone());
        Some(command)
    }

    fn lead(&mut self) -> Option<BackupCommand> {
        self.lead_with_copy("1.5")
    }

    /// Performs the task of a node, if there is one, and returns its description.
    fn work(&mut self) -> Option<String> {
        let job = self.job()?;
        let (node, _) = job.worker?;
        let disk = self.test.cluster.targets[&name("nas")].disk_name().cloned();
        let (word, result) = match (job.task, self.error.clone()) {
            (Task::Snapshot { .. }, _) => (
                "snapshot",
                JobResult::Snapshot { snapshot: snapshot("1.5"), warning: None, group: Vec::new() },
            ),
            (Task::Save { .. }, Some(error)) => ("fail", JobResult::Failed { error }),
            (Task::Save { grain, .. }, None) => {
                let (id, time, warning) = (Guid(job.id), self.test.now.wall, self.warning.clone());
                let (location, size) = (id.to_string(), Some(Bytes(10 << 20)));
                let backup = Backup { disk, size, warning, ..Backup::new(id, time, location) };
                self.stored.insert(id, (grain, backup.clone()));
                ("save", JobResult::Saved { backup })
            }
            (Task::Maintain, _) => {
                let here = self.stored.values().filter(|(_, backup)| backup.disk == disk);
                let changes = self.reconcile(&here.cloned().collect::<Vec<_>>(), &[]);
                self.stored.retain(|id, _| !changes.pruned.contains(id));
                ("maintain", JobResult::Maintained { changes, error: None, on_own_disk: false })
            }
            (Task::Verify { part }, _) => {
                let word = if part.is_some() { "verify a part" } else { "verify" };
                (word, JobResult::Verified { damage: self.damage.clone(), erasable: false })
            }
            (Task::Test { .. }, _) => return None,
        };
        self.apply(BackupCommand::ReportJob { target: name("nas"), job: job.id, node, result });
        Some(format!("{word} n{node}"))
    }

    /// Lets the leader and the nodes work until nothing is due, and returns the tasks of the nodes.
    fn settle(&mut self) -> Vec<String> {
        let mut tasks = Vec::new();
        while self.lead().is_some() {
            tasks.extend(self.work());
            assert!(tasks.len() < 20, "the jobs do not end: {tasks:?}");
        }
        tasks
    }
}
