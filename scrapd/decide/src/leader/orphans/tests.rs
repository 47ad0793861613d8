//! Table tests of requests for orphans: each step, what waits, and what is refused.

use std::collections::BTreeSet;

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::{Loss, OperationState, Work};
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::{Bytes, Span};

use crate::explain::preview;
use crate::fixture::{TestCluster, WEB, data, snapshot, text};
use crate::leader::plan_cluster;
use crate::state::cluster::{Orphan, OrphanKey, Stage};
use crate::state::refusal::Refusal;

const KEY: OrphanKey = OrphanKey { grain: WEB, epoch: Epoch(1), node: NodeId(1) };

/// Returns the last snapshot of the orphan: number 9 of epoch 1, three after the last common one.
fn orphaned() -> Snapshot {
    let mut head = snapshot("1.9");
    head.name.purpose = Purpose::Orphan;
    head
}

/// n1 failed and n2 continued from 1.6 in epoch 2. Then n1 came back and preserved its data up to 1.9 as an orphan.
fn diverged() -> TestCluster {
    let mut world = TestCluster::web(&[2, 3]);
    world.fence(1);
    let (base, cause) = (Some(snapshot("1.6")), AssignCause::Failover { loss: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    let node = world.cluster.nodes[&NodeId(1)].clone();
    let (addresses, facts) = (node.addresses, node.facts);
    world.apply_ok(Command::RegisterNode {
        node: NodeId(1),
        boot: BootId(2),
        addresses,
        facts,
        seal: None,
        again: false,
        seen: None,
    });
    world.apply_ok(Command::GrainStarted {
        grain,
        epoch: Epoch(2),
        at: world.now.wall,
        seen: None,
    });
    world.apply_ok(Command::OrphanCreated {
        shared_until: None,
        grain,
        orphan_epoch: Epoch(1),
        node: NodeId(1),
        base: Some(snapshot("1.6").guid),
        head: orphaned(),
        newer: Bytes(2048),
        used: Bytes(9000),
        seen: None,
    });
    world
}

/// The node may be back only after days. An operator who compares two versions must not mistake the older one for the
/// newer one.
#[test]
fn orphan_write_window_ends_when_grain_has_certainly_stopped() {
    let until = Timestamp(1_000_040_000);
    for (ended, frozen, expected) in [
        (Some(until), until.0 + 60_000, until.0),
        (Some(until), until.0 - 5_000, until.0 - 5_000),
        (None, until.0 + 60_000, until.0 + 60_000),
    ] {
        let mut world = TestCluster::web(&[2, 3]);
        world.fence(1);
        let from = Timestamp(until.0 - 20_000);
        let window_ms = 20_000;
        let loss = ended.map(|until| Loss {
            from,
            until,
            window_ms,
            last_contact: None,
            last_known_bytes: None,
            keeps_acknowledged: false,
        });
        let (base, cause) = (Some(snapshot("1.6")), AssignCause::Failover { loss });
        let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
        world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
        let (orphan_epoch, node, base) = (Epoch(1), NodeId(1), None);
        let (newer, used, seen) = (Bytes(1), Bytes(2), None);
        let head = Snapshot { created: Timestamp(frozen), ..orphaned() };
        let report = Command::OrphanCreated {
            shared_until: None,
            grain,
            orphan_epoch,
            node,
            base,
            head,
            newer,
            used,
            seen,
        };
        world.apply_ok(report);
        assert_eq!(world.cluster.orphans[&KEY].written_until(), Timestamp(expected));
    }
}

fn promote() -> Work {
    Work::Promote { grain: WEB, epoch: Epoch(1), node: NodeId(1) }
}

fn discard() -> Work {
    Work::Discard { of: WEB, epoch: Epoch(1), node: NodeId(1), by: Some("ada".to_owned()) }
}

/// Returns the next commands of the leader as text, and the reasons for which the operation waits.
fn next_round(world: &mut TestCluster) -> (Vec<String>, Vec<String>) {
    world.observed.refresh(&world.cluster, world.now);
    for report in world.observed.nodes.values_mut() {
        report.last = world.now.boot;
    }
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let of_operation = plan
        .waiting
        .iter()
        .filter(|waiting| matches!(waiting.subject, crate::leader::Subject::Operation(_)));
    let waits = of_operation.map(|waiting| waiting.reason.to_string()).collect();
    let commands = plan.commands.iter().map(ToString::to_string);
    let commands =
        commands.filter(|command| !command.contains("copies") && !command.contains("the copy"));
    (commands.collect(), waits)
}

/// Applies the commands that the leader proposes.
fn follow(world: &mut TestCluster) {
    world.observed.refresh(&world.cluster, world.now);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    for command in plan.commands {
        world.apply_ok(command);
    }
}

fn report_all_nodes(world: &mut TestCluster) {
    for number in [1, 2, 3] {
        world.report(number, [].into());
        let boot = world.cluster.nodes[&NodeId(number)].boot.unwrap();
        world.observed.nodes.get_mut(&NodeId(number)).unwrap().boot = boot;
    }
}

fn state(world: &TestCluster) -> OperationState {
    world.cluster.operations.values().last().unwrap().state
}

#[test]
fn promotion_is_a_planned_change_of_owner() {
    let mut world = diverged();
    report_all_nodes(&mut world);
    let operation = world.begin(promote());
    assert_eq!(next_round(&mut world).0, [format!("stop grain {WEB} for its move")]);
    follow(&mut world);
    assert!(matches!(world.grain_state(WEB).stage, Stage::Quiescing { to: NodeId(1), .. }));
    // The assignment is safe only after the owner has taken the last snapshot and released the grain.
    let give = |epoch| Command::AssignGrain {
        grain: WEB,
        epoch,
        to: NodeId(1),
        base: Some(orphaned()),
        cause: AssignCause::Promote { operation },
    };
    world.apply_refused(give(Epoch(2)));
    let quiesced = world.cluster.index;
    let Stage::Quiescing { ordered, .. } = world.grain_state(WEB).stage else {
        panic!("{quiesced}")
    };
    world.apply_ok(Command::GrainReleased {
        grain: WEB,
        epoch: Epoch(2),
        operation,
        last: snapshot("2.12"),
        stopping: world.now.wall,
        quiesced: ordered,
    });
    world.wait(1_000);
    follow(&mut world);
    let web = world.grain_state(WEB);
    assert_eq!((web.epoch, web.owner), (Epoch(3), Some(NodeId(1))));
    assert!(matches!(web.stage, Stage::Starting { from: NodeId(2), .. }));
    // The data of the orphan belongs to the grain now, and the data that n2 had does not.
    for (head, is_on) in [("1.6", true), ("1.8", true), ("1.10", false), ("2.7", false)] {
        assert_eq!(web.lineage_contains(&snapshot(head)), is_on, "{head}");
    }
    assert!(
        web.lineage_contains(&orphaned()),
        "the last snapshot of the orphan does not belong to the grain"
    );
    world.apply_ok(Command::GrainStarted {
        grain: WEB,
        epoch: Epoch(3),
        at: world.now.wall,
        seen: None,
    });
    world.apply_ok(Command::OrphanRemoved {
        grain: WEB,
        orphan_epoch: Epoch(1),
        node: NodeId(1),
        head_again: true,
        seen: None,
    });
    follow(&mut world);
    let operation = &world.cluster.operations[&operation];
    assert_eq!(operation.state, OperationState::Succeeded);
    assert_eq!(
        operation.summary.message,
        "grain web continues with the orphan on n1; its previous data is an orphan on n2"
    );
    assert!(world.cluster.orphans.is_empty());
}

#[test]
fn promotion_waits_for_a_suspected_owner_but_not_for_a_fenced_one() {
    let mut world = diverged();
    report_all_nodes(&mut world);
    let (node, boot, last_contact) = (NodeId(2), BootId(1), world.now.wall);
    world.apply_ok(Command::SuspectNode { node, boot, last_contact });
    assert!(matches!(
        world.apply_refused(Command::StartOperation {
            operation: OperationId(77),
            work: promote(),
            definition: None
        }),
        Refusal::OwnerGone { .. }
    ));
    for tick in 1..=world.cluster.timing().ticks {
        world.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick });
    }
    world.apply_ok(Command::FenceNode { node, boot });
    let operation = world.begin(promote());
    follow(&mut world);
    let web = world.grain_state(WEB);
    assert_eq!((web.epoch, web.owner), (Epoch(3), Some(NodeId(1))));
    assert_eq!(web.stage.operation(), Some(operation));
}

#[test]
fn orphan_operations_wait_for_an_offline_node() {
    let away = "node n1, which has the orphan, is not online";
    for work in [promote(), discard()] {
        let mut world = diverged();
        report_all_nodes(&mut world);
        world.apply_ok(Command::LeaveNode { node: NodeId(1), boot: BootId(2) });
        let operation = world.begin(work.clone());
        assert_eq!(next_round(&mut world), (vec![], vec![away.to_owned()]), "{work:?}");
        // After a cancellation everything is as it was.
        world.apply_ok(Command::CancelOperation { operation });
        follow(&mut world);
        assert_eq!(state(&world), OperationState::Cancelled, "{work:?}");
        assert_eq!(world.cluster.orphans[&KEY].discard, None);
        assert_eq!(world.grain_state(WEB).operation, None);
    }
    let mut world = diverged();
    report_all_nodes(&mut world);
    world.apply_ok(Command::LeaveNode { node: NodeId(1), boot: BootId(2) });
    fork(&mut world).unwrap();
    assert_eq!(next_round(&mut world).1, [away]);
}

fn fork(world: &mut TestCluster) -> Result<(), Refusal> {
    let work = Work::Fork { grain: GrainId(9), of: WEB, epoch: Epoch(1), node: NodeId(1) };
    let (operation, definition) = (OperationId(99), Some(text("web-2")));
    world.try_apply(Command::StartOperation { operation, work, definition }).map(|_| ())
}

#[test]
fn fork_creates_a_grain_on_the_node_of_the_orphan() {
    let mut world = diverged();
    report_all_nodes(&mut world);
    fork(&mut world).unwrap();
    let new = world.grain_state(GrainId(9));
    assert_eq!((new.owner, new.epoch), (Some(NodeId(1)), Epoch(1)));
    let stage = Stage::Cloning {
        operation: OperationId(99),
        from: WEB,
        snapshot: Some(orphaned().guid),
        orphan: Some(Epoch(1)),
    };
    assert_eq!(new.stage, stage);
    // The orphan cannot be used for anything else until the fork has its data.
    let busy =
        Command::StartOperation { operation: OperationId(5), work: discard(), definition: None };
    assert!(matches!(world.apply_refused(busy.clone()), Refusal::InUse { .. }));
    world.apply_ok(Command::DatasetCreated { grain: GrainId(9), epoch: Epoch(1) });
    world.apply_ok(Command::GrainStarted {
        grain: GrainId(9),
        epoch: Epoch(1),
        at: world.now.wall,
        seen: None,
    });
    follow(&mut world);
    assert_eq!(world.cluster.operations[&OperationId(99)].state, OperationState::Succeeded);
    assert!(world.cluster.orphans.contains_key(&KEY));
    world.apply_ok(busy);
}

#[test]
fn discard_ends_with_the_report_and_names_the_user() {
    let mut world = diverged();
    report_all_nodes(&mut world);
    let operation = world.begin(discard());
    assert_eq!(next_round(&mut world), (vec![], vec!["n1 is deleting the orphan".to_owned()]));
    let cancel = world.apply_refused(Command::CancelOperation { operation });
    assert!(
        cancel.to_string().ends_with("the node may already have removed the orphan"),
        "{cancel}"
    );
    world.apply_ok(Command::OrphanRemoved {
        grain: WEB,
        orphan_epoch: Epoch(1),
        node: NodeId(1),
        head_again: false,
        seen: None,
    });
    assert_eq!(state(&world), OperationState::Succeeded);
    assert!(world.cluster.orphans.is_empty());
    let reported: Vec<&str> =
        world.cluster.events.values().map(|event| event.message.as_str()).collect();
    for expected in [
        "node n1 deletes its orphan of grain web, epoch 1, as an operator requested (ada)",
        "orphan of grain web on node n1, epoch 1, was deleted permanently: 2.0 KiB existed only there",
    ] {
        assert!(reported.contains(&expected), "{reported:#?}");
    }
}

#[test]
fn second_operation_on_an_orphan_is_refused() {
    let start =
        |work| Command::StartOperation { operation: OperationId(5), work, definition: None };
    let mut world = diverged();
    report_all_nodes(&mut world);
    for work in [
        Work::Promote { grain: WEB, epoch: Epoch(2), node: NodeId(1) },
        Work::Discard { of: WEB, epoch: Epoch(1), node: NodeId(2), by: None },
    ] {
        assert!(matches!(world.apply_refused(start(work)), Refusal::NotFound { .. }));
    }
    world.begin(discard());
    for work in [promote(), discard()] {
        assert!(matches!(world.apply_refused(start(work)), Refusal::InUse { .. }));
    }
    assert!(matches!(fork(&mut world), Err(Refusal::InUse { .. })));
    // The orphan of a removed node cannot be reached.
    let mut world = diverged();
    world.cluster.orphans.get_mut(&KEY).unwrap().left_on = Some("n1".parse().unwrap());
    assert!(matches!(world.apply_refused(start(promote())), Refusal::NodeUnfit { .. }));
}

#[test]
fn discard_removes_only_the_entry_if_the_data_are_gone() {
    let mut world = diverged();
    let orphan = world.cluster.orphans[&KEY].clone();
    let present = BTreeSet::from([(KEY.grain, KEY.epoch)]);
    let message = "remove it from the list: its data is not on the disks of node n1 any more";
    for (reported_after_ms, orphans, is_lost) in [
        (1_000, Some(BTreeSet::new()), true),
        (1_000, Some(present), false),
        // The orphans of the node are unknown.
        (1_000, None, false),
        // The report was sent before the node had the orphan.
        (0, Some(BTreeSet::new()), false),
    ] {
        report_all_nodes(&mut world);
        let report = world.observed.nodes.get_mut(&KEY.node).unwrap();
        (report.wall, report.orphans) = (orphan.kept + Span::from_ms(reported_after_ms), orphans);
        assert_eq!(world.observed.has_lost_orphan(&orphan), is_lost);
        let plan = preview::discard(world.planner_input(), &orphan);
        assert_eq!(plan.steps == [message], is_lost, "{:?}", plan.steps);
    }
}

#[test]
fn dry_run_lists_changes_and_ages() {
    let mut world = diverged();
    report_all_nodes(&mut world);
    world.report(2, [(WEB, data("2.12", true, Epoch(2)))].into());
    world.now.wall = Timestamp(1_000_060_000);
    for last_contact in world.observed.nodes.values_mut() {
        (last_contact.wall, last_contact.received) = (world.now.wall, world.now.wall);
    }
    let orphan = world.cluster.orphans[&KEY].clone();
    let view = world.planner_input();
    let plan = preview::promote(view, world.grain_state(WEB), &orphan);
    assert_eq!(
        plan.steps,
        [
            "stop grain web on node n2 and take a final snapshot",
            "keep its present data on node n2 as an orphan: everything written since 1970-01-12T13:46:46.000Z; it is 51 s newer than the orphan",
            "keep diverged data of the copies on n1, n3 as orphans",
            "promote the orphan on node n1, epoch 3: the state of 1970-01-12T13:46:49.000Z, with 2.0 KiB written since the last state in common with the grain",
            "start it on node n1",
            "create new copies; until then only node n1 has this data",
        ]
    );
    assert_eq!(plan.refused, None);
    let mut offline = world.clone();
    offline.fence(2);
    let plan = preview::promote(offline.planner_input(), offline.grain_state(WEB), &orphan);
    assert!(plan.steps[0].starts_with("keep its present data on node n2"), "{:?}", plan.steps);
    let plan = preview::discard(view, &orphan);
    assert_eq!(
        plan.steps,
        [
            "permanently delete from node n1 the orphan of grain web, epoch 1: its state of 1970-01-12T13:46:49.000Z",
            "lose 2.0 KiB written since the last state in common with the grain",
            "free about 8.8 KiB on node n1",
        ]
    );
    let plan = preview::fork(view, &orphan, &text("web"));
    assert_eq!(plan.refused.as_deref(), Some("there is a grain `web` already"));
    // The copy on n3 has received the same writes and keeps them, too.
    let key = OrphanKey { node: NodeId(3), ..KEY };
    world.cluster.orphans.insert(key, Orphan { key, base: None, ..orphan.clone() });
    let lost = |orphan: &Orphan| preview::discard(world.planner_input(), orphan).steps[1].clone();
    assert_eq!(
        lost(&orphan),
        "lose 2.0 KiB written since the last state in common with the grain, unless another orphan of the grain contains it"
    );
    assert_eq!(
        lost(&world.cluster.orphans[&key]),
        "lose 2.0 KiB that have nothing in common with the grain, unless another orphan of the grain contains it"
    );
}
