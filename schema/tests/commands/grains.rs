//! Samples of operations, of decisions of the leader about grains, and of the reports of their nodes.

use scrap_schema::command::{AssignCause, Command, NewNode, RestartTarget, UpdateStep};
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::{ChildDatasets, PowerSupply};
use scrap_schema::operation::{OperationBlocker, Phase, Summary, Work};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::unit::{Bytes, Span};

use crate::values::{
    AT, BOOT, EPOCH, GRAIN, NODE, OPERATION, OTHER, loss, name, new_node, snapshot, text,
};

pub(crate) fn of_operations() -> Vec<Command> {
    let start = |work| Command::StartOperation { operation: OPERATION, work, definition: None };
    let summary = Summary {
        message: "moved".to_owned(),
        code: None,
        downtime_ms: Some(812),
        loss: Some(loss()),
        hint: Some("nothing to do".to_owned()),
    };
    let clone = Work::Clone { from: GRAIN, snapshot: Some(Guid(1)), grain: OTHER, is_test: false };
    let failover = Work::Failover {
        grain: GRAIN,
        to: Some(NODE),
        accept_loss: Some(Span::from_secs(60)),
        owner_is_off: true,
    };
    vec![
        start(Work::Create { grain: GRAIN }),
        start(Work::Start { grain: GRAIN }),
        start(Work::Stop { grain: GRAIN }),
        start(Work::Restart { grain: GRAIN }),
        start(Work::Migrate { grain: GRAIN, to: None }),
        start(failover),
        start(Work::Drain { node: NODE }),
        start(Work::Snapshot { grain: GRAIN, name: name("before") }),
        start(Work::Restore { grain: GRAIN, snapshot: Guid(5), is_undo: false }),
        start(Work::Restore { grain: GRAIN, snapshot: Guid(5), is_undo: true }),
        Command::StartOperation { operation: OPERATION, work: clone, definition: Some(text()) },
        Command::CancelOperation { operation: OPERATION },
        Command::EnterPhase { operation: OPERATION, phase: Phase::Warm },
        Command::FinishOperation { operation: OPERATION, failed: true, cancelled: false, summary },
        Command::OperationStuck {
            grain: GRAIN,
            operation: OPERATION,
            node: NODE,
            why: "disk full".to_owned(),
        },
    ]
}

pub(crate) fn of_owners() -> Vec<Command> {
    let assign =
        |base, cause| Command::AssignGrain { grain: GRAIN, epoch: EPOCH, to: NODE, base, cause };
    let last = snapshot(Purpose::Final(OPERATION));
    let remember = |snapshot| Command::PinCopyBase {
        grain: GRAIN,
        epoch: EPOCH,
        node: NODE,
        snapshot,
        silent: false,
    };
    vec![
        assign(None, AssignCause::Place),
        assign(Some(last), AssignCause::Migrate { operation: OPERATION }),
        assign(Some(snapshot(Purpose::Replication)), AssignCause::Failover { loss: Some(loss()) }),
        Command::SetStandbys { grain: GRAIN, epoch: EPOCH, standbys: [NODE, NodeId(3)].into() },
        remember(Some(Guid(7))),
        remember(None),
        Command::BeginMigration { grain: GRAIN, epoch: EPOCH, operation: OPERATION, to: NODE },
        Command::QuiesceGrain { grain: GRAIN, epoch: EPOCH, operation: OPERATION },
        Command::AbortMigration {
            grain: GRAIN,
            epoch: EPOCH,
            operation: OPERATION,
            why: "the target has no room".to_owned(),
        },
        Command::EndMigration { grain: GRAIN, epoch: EPOCH, operation: OPERATION },
        Command::RollBackMigration { grain: GRAIN, epoch: EPOCH, operation: OPERATION, why: None },
    ]
}

pub(crate) fn of_facts() -> Vec<Command> {
    vec![
        Command::DatasetCreated { grain: GRAIN, epoch: EPOCH },
        Command::GrainLeaseEnabled { grain: GRAIN, epoch: EPOCH, seen: None },
        Command::GrainStarted { grain: GRAIN, epoch: EPOCH, at: AT, seen: None },
        Command::GrainStopped { grain: GRAIN, epoch: EPOCH, at: AT, seen: None },
        Command::GrainReleased {
            grain: GRAIN,
            epoch: EPOCH,
            operation: OPERATION,
            last: snapshot(Purpose::Final(OPERATION)),
            stopping: AT,
            quiesced: 17,
        },
        Command::SnapshotTaken {
            grain: GRAIN,
            epoch: EPOCH,
            operation: OPERATION,
            snapshot: snapshot(Purpose::User(name("before"))),
        },
        Command::GrainRestored {
            grain: GRAIN,
            epoch: EPOCH,
            operation: OPERATION,
            before: snapshot(Purpose::Replication),
            restored: None,
        },
        Command::OrphanCreated {
            shared_until: None,
            grain: GRAIN,
            orphan_epoch: Epoch(2),
            node: NODE,
            base: Some(Guid(1)),
            head: snapshot(Purpose::Orphan),
            newer: Bytes(10),
            used: Bytes(20),
            seen: None,
        },
        // Added later than the other commands, because the golden file only grows at its end.
        Command::RemoveNode { node: NODE, if_index: None, leave_orphans: true },
    ]
}

pub(crate) fn of_orphans() -> Vec<Command> {
    let (of, epoch, node) = (GRAIN, EPOCH, NODE);
    let begin = |work| Command::StartOperation { operation: OPERATION, work, definition: None };
    let head = Snapshot {
        name: SnapshotName { epoch: EPOCH, seq: 9, purpose: Purpose::Orphan },
        guid: Guid(9),
        created: AT,
    };
    vec![
        begin(Work::Fork { grain: OTHER, of, epoch, node }),
        begin(Work::Promote { grain: of, epoch, node }),
        begin(Work::Discard { of, epoch, node, by: Some("ada@home".to_owned()) }),
        begin(Work::Discard { of, epoch, node, by: None }),
        Command::AssignGrain {
            grain: GRAIN,
            epoch: EPOCH,
            to: NODE,
            base: Some(head),
            cause: AssignCause::Promote { operation: OPERATION },
        },
        Command::OrphanRemoved {
            grain: of,
            orphan_epoch: epoch,
            node,
            head_again: true,
            seen: None,
        },
        Command::OrphanRemoved {
            grain: of,
            orphan_epoch: epoch,
            node,
            head_again: false,
            seen: None,
        },
        Command::OperationStalled {
            operation: OPERATION,
            phase: Phase::Warm,
            need: OperationBlocker {
                kind: "no-place".to_owned(),
                what: "no node can take it".to_owned(),
                look: "scrapctl place web".to_owned(),
                cancel: None,
            },
        },
    ]
}

/// Reports with the log index that their node had applied.
pub(crate) fn of_reports() -> Vec<Command> {
    let (grain, epoch, at, seen) = (GRAIN, EPOCH, AT, Some(41));
    let NewNode { addresses, facts, .. } = new_node();
    let seal = Some("5ea1".to_owned());
    vec![
        Command::GrainLeaseEnabled { grain, epoch, seen },
        Command::GrainStarted { grain, epoch, at, seen },
        Command::GrainStopped { grain, epoch, at, seen },
        Command::GrainHealth { grain, epoch, health_error: None, restart: None, seen },
        Command::OrphanRemoved { grain, orphan_epoch: epoch, node: NODE, head_again: false, seen },
        Command::OrphanCreated {
            shared_until: None,
            grain,
            orphan_epoch: epoch,
            node: NODE,
            base: None,
            head: snapshot(Purpose::Orphan),
            newer: Bytes(10),
            used: Bytes(20),
            seen,
        },
        Command::RegisterNode { node: NODE, boot: BOOT, addresses, facts, seal, again: true, seen },
        Command::ChildDatasetsFound {
            grain,
            node: NODE,
            datasets: Some(ChildDatasets {
                names: vec!["tank/scrap/grains/web/db".to_owned()],
                used: Bytes(20),
            }),
        },
    ]
}

/// The maintenance of a grain, and restarts because of failed health checks.
pub(crate) fn of_maintenance() -> Vec<Command> {
    let unhealthy = |restart| Command::GrainHealth {
        grain: GRAIN,
        epoch: EPOCH,
        health_error: Some("port 25 is closed".to_owned()),
        restart: Some(restart),
        seen: Some(41),
    };
    vec![
        unhealthy(RestartTarget::Service("postfix.service".to_owned())),
        unhealthy(RestartTarget::Grain),
        Command::SetMaintenance { grain: GRAIN, until: Some(AT), by: Some("kim".to_owned()) },
        Command::SetMaintenance { grain: GRAIN, until: None, by: None },
        Command::ReportPower {
            node: NodeId(2),
            supply: PowerSupply::LowBattery,
            runtime: Some(Span::from_secs(120)),
            drain: OPERATION,
        },
        Command::SuspendGrain { grain: GRAIN },
        Command::ResumeGrain { grain: GRAIN },
    ]
}

/// Other names of grains and nodes, and the removal of a snapshot.
pub(crate) fn of_names() -> Vec<Command> {
    vec![
        Command::RenameGrain { grain: GRAIN, from: name("web"), to: name("blog") },
        Command::RenameNode { node: NODE, from: name("n2"), to: name("attic") },
        Command::RemoveSnapshot { grain: GRAIN, snapshot: Guid(0xabc) },
    ]
}

pub(crate) fn of_applications() -> Vec<Command> {
    let (operation, why) = (OPERATION, || "it fails".to_owned());
    let steps = [
        UpdateStep::Prepared { operation, node: NODE },
        UpdateStep::Abort { operation, why: why() },
        UpdateStep::Stop { operation },
        UpdateStep::Stopped { operation, before: snapshot(Purpose::User(name("before-update-7"))) },
        UpdateStep::Try { operation },
        UpdateStep::Undo { before: Guid(1), why: why(), seen: Some(17) },
        UpdateStep::Checked { errors: [("db".to_owned(), why())].into() },
    ];
    let steps = steps.map(|step| Command::AdvanceUpdate { grain: GRAIN, epoch: EPOCH, step });
    let checked =
        Command::VolumesChecked { grain: GRAIN, epoch: EPOCH, has_postgres: true, seen: 17 };
    let (begin, cause) = (AT, scrap_schema::availability::OutageCause::Crash);
    let report = |end| scrap_schema::availability::OutageReport {
        grain: GRAIN,
        epoch: EPOCH,
        begin,
        end,
        cause,
    };
    let outages = vec![report(Some(AT + Span::from_secs(2))), report(None)];
    let reserved = scrap_schema::spec::Amounts::AUTO_MIN;
    let resize =
        Command::ResizeGrain { grain: GRAIN, epoch: EPOCH, reserved, disk_limit: reserved.disk };
    steps
        .into_iter()
        .chain([checked, Command::RecordOutages { node: NODE, outages }])
        .chain(sync_steps())
        .chain([resize])
        .collect()
}

fn sync_steps() -> [Command; 5] {
    use scrap_schema::command::SyncStep;
    let node = scrap_schema::id::NodeId(2);
    [
        SyncStep::Choose { node: Some(node) },
        SyncStep::Confirm { node },
        SyncStep::Interrupt { why: "node ben is not online".to_owned(), keeps_copy: true },
        SyncStep::Replace,
        SyncStep::End,
    ]
    .map(|step| Command::AdvanceSync { grain: GRAIN, epoch: EPOCH, after: 17, step })
}
