//! Samples of the commands about backups.

use scrap_schema::backup::{Backup, BackupError, Keep, Origin, Relation};
use scrap_schema::command::{
    BackupCommand, CatalogChanges, Command, JobResult, NewJob, SeriesRecord,
};
use scrap_schema::id::ClusterId;
use scrap_schema::snapshot::{Guid, Purpose};
use scrap_schema::spec::TargetSpec;
use scrap_schema::unit::Bytes;
use serde_json::json;

use crate::values::{AT, EPOCH, GRAIN, NODE, OPERATION, OTHER, name, snapshot, text};

pub(crate) fn of_backups() -> Vec<Command> {
    let all = requests().into_iter().chain(jobs()).chain(of_0_1_6()).chain(of_0_1_7());
    all.map(|command| Command::Backup(Box::new(command))).collect()
}

fn backup() -> Backup {
    Backup {
        disk: Some(name("red")),
        size: Some(Bytes(4096)),
        added: Some(Bytes(512)),
        warning: Some("the command has failed".to_owned()),
        ..Backup::new(Guid(0xabc), AT, "4f2a".to_owned())
    }
}

fn targets() -> [TargetSpec; 3] {
    let credentials = json!({"user": "scrap", "secret": "s3-key"});
    let ssh = json!({"key": "nas-key", "hostKey": "ssh-ed25519 AAAA", "port": 2222});
    [
        json!({"restic": {"repository": "s3:https://s3.example.org/b", "credentials": credentials}}),
        json!({"removable": {"disks": [{"name": "red", "guid": "12"}]}, "node": "n2"}),
        json!({"zfs": {"host": "u@nas", "dataset": "tank/b"}, "ssh": ssh, "allowPlaintext": true}),
    ]
    .map(|spec| serde_json::from_value(spec).unwrap())
}

fn requests() -> Vec<BackupCommand> {
    let record = SeriesRecord {
        id: GRAIN,
        definition: text(),
        networks: Vec::new(),
        children: Vec::new(),
        backups: vec![backup()],
    };
    let [restic, removable, zfs] = targets();
    let (operation, backup) = (OPERATION, Guid(0xabc));
    vec![
        BackupCommand::PutTarget { name: name("s3"), if_index: Some(7), spec: restic },
        BackupCommand::PutTarget { name: name("usb"), if_index: None, spec: removable },
        BackupCommand::ImportTarget { name: name("nas"), spec: zfs, series: vec![record.clone()] },
        BackupCommand::DeleteTarget { name: name("nas"), if_index: None },
        BackupCommand::SetRecoveryKey { sealed: "AAAA".to_owned() },
        BackupCommand::Request {
            grains: vec![GRAIN],
            target: Some(name("nas")),
            test: true,
            keep: None,
        },
        BackupCommand::Unlock { target: name("s3") },
        BackupCommand::Discard { backups: vec![backup] },
        BackupCommand::Restore { operation, backup, grain: OTHER, definition: Some(text()) },
        BackupCommand::Adopt {
            operation,
            grain: OTHER,
            record,
            node: NODE,
            epoch: EPOCH,
            base: Some(snapshot(Purpose::Replication)),
        },
    ]
}

fn jobs() -> Vec<BackupCommand> {
    let target = || name("nas");
    let error = BackupError::new("the target is full").with_hint("free some space");
    let changes = CatalogChanges {
        found: vec![(GRAIN, backup())],
        series: Vec::new(),
        missing: vec![Guid(1)],
        pruned: vec![Guid(2)],
    };
    let begin = |job| BackupCommand::BeginJob { target: target(), job };
    let report = |result| BackupCommand::ReportJob { target: target(), job: 9, node: NODE, result };
    vec![
        begin(NewJob::Backup { grain: GRAIN }),
        begin(NewJob::Test { backup: Guid(0xabc) }),
        begin(NewJob::Maintain { node: NODE }),
        BackupCommand::AssignJob { target: target(), job: 9, node: NODE },
        BackupCommand::EndJob { target: target(), job: 9, error: Some(error.clone()) },
        report(JobResult::Snapshot {
            snapshot: snapshot(Purpose::Replication),
            warning: None,
            group: Vec::new(),
        }),
        report(JobResult::Saved { backup: backup() }),
        report(JobResult::Maintained { changes, error: None, on_own_disk: false }),
        report(JobResult::Failed { error }),
        BackupCommand::ReportDisk { target: target(), node: NODE, disk: Some(name("red")) },
    ]
}

fn of_0_1_6() -> Vec<BackupCommand> {
    let (target, keep, error) =
        (|| name("nas"), Some(Keep::Forever), BackupError::new("it differs"));
    let backups = vec![Backup { sorts_as: Some(AT), keep, inherited: true, ..backup() }];
    let series = vec![SeriesRecord {
        id: GRAIN,
        definition: text(),
        networks: Vec::new(),
        children: Vec::new(),
        backups,
    }];
    let changes = CatalogChanges { series, ..CatalogChanges::default() };
    let spec = json!({"restic": {"repository": "rest:https://nas"}, "appendOnly": true, "readOnly": true, "verifyEvery": "1d"});
    let origin = |relation| Origin { cluster: ClusterId(3), at: AT, relation, is_complete: true };
    let report = |result| BackupCommand::ReportJob { target: target(), job: 9, node: NODE, result };
    let mut all = vec![
        BackupCommand::PutTarget {
            name: target(),
            if_index: None,
            spec: serde_json::from_value(spec).unwrap(),
        },
        BackupCommand::Request { grains: vec![GRAIN], target: None, test: false, keep },
        BackupCommand::Keep { backups: vec![Guid(0xabc)], keep: "30d".parse().ok() },
        BackupCommand::Verify { target: target() },
        BackupCommand::Initialize { target: target() },
        BackupCommand::BeginJob { target: target(), job: NewJob::Verify { node: NODE } },
        report(JobResult::Verified { damage: Some(error.clone()), erasable: false }),
        report(JobResult::Maintained { changes, error: None, on_own_disk: false }),
        BackupCommand::ReportDamage {
            target: target(),
            node: NODE,
            disk: Some(name("red")),
            error,
        },
    ];
    let relations = [Relation::Replacement, Relation::Duplicate, Relation::Rehearsal];
    all.extend(relations.map(|relation| BackupCommand::SetOrigin { origin: origin(relation) }));
    all
}

fn of_0_1_7() -> [BackupCommand; 3] {
    let report =
        |result| BackupCommand::ReportJob { target: name("disk"), job: 9, node: NODE, result };
    let changes = CatalogChanges::default();
    let spec = json!({"restic": {"repository": "s3:nas/b"}, "readOnly": true, "protected": true, "password": "old"});
    let spec = serde_json::from_value(spec).unwrap();
    [
        report(JobResult::Maintained { changes, error: None, on_own_disk: true }),
        report(JobResult::Verified { damage: None, erasable: true }),
        BackupCommand::PutTarget { name: name("nas"), if_index: None, spec },
    ]
}
