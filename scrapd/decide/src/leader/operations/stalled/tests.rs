//! Table tests of stalled operations: what is reported, when, and how often.

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, NodeId};
use scrap_schema::operation::{OperationBlocker, OperationState, Phase, Work};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::{Bytes, Span};

use super::advances_operation;
use crate::explain::preview;
use crate::fixture::{TestCluster, WEB, copy, copy_seen, data};
use crate::leader::plan_cluster;
use crate::state::refusal::Refusal;

/// Returns the needs that the leader would record now.
fn reported_blockers(world: &mut TestCluster) -> Vec<OperationBlocker> {
    world.observed.refresh(&world.cluster, world.now);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let needs = plan.commands.into_iter().filter_map(|command| {
        let Command::OperationStalled { need, .. } = command else { return None };
        Some(need)
    });
    needs.collect()
}

/// Returns the same needs and records them.
fn noted(world: &mut TestCluster) -> Vec<OperationBlocker> {
    let needs = reported_blockers(world);
    for need in &needs {
        let operation = world.cluster.operations.values().find(|it| !it.state.is_final()).unwrap();
        let phase = operation.phases.last().unwrap().phase;
        let operation = operation.id;
        world.apply_ok(Command::OperationStalled { operation, phase, need: need.clone() });
    }
    needs
}

/// Lets time pass while every node repeats its last report.
fn wait(world: &mut TestCluster, minutes: u64) {
    world.wait(minutes * 60_000);
    for report in world.observed.nodes.values_mut() {
        report.last = world.now.boot;
        report.wall = world.now.wall;
    }
}

/// Creates a cluster in which a migration was requested and no node can take the grain.
fn nowhere() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    world.report(1, [(WEB, data("1.1", true, Epoch(1)))].into());
    for number in [2, 3] {
        world.report(number, [].into());
        world.apply_ok(Command::SetCordon { node: NodeId(number), cordoned: true });
    }
    world.begin(Work::Migrate { grain: WEB, to: None });
    world.observed.refresh(&world.cluster, world.now);
    world
}

#[test]
fn stalled_operation_is_reported_once_after_15_minutes() {
    let mut world = nowhere();
    wait(&mut world, 14);
    assert_eq!(noted(&mut world), []);
    wait(&mut world, 1);
    let needs = noted(&mut world);
    let [need] = needs.as_slice() else { panic!("{needs:?}") };
    assert_eq!(need.kind, "no-place");
    assert_eq!(need.what, "no node can take it: n2 is cordoned; n3 is cordoned");
    assert_eq!(need.look, "scrapctl place web --explain");
    let cancel = need.cancel.clone().unwrap();
    assert!(cancel.starts_with("scrapctl op cancel "), "{cancel}");
    // The need is in the state and in the events, and is not reported again.
    let operation = world.cluster.operations.values().last().unwrap();
    assert_eq!(operation.needs.as_ref(), Some(need));
    let last = world.cluster.events.values().last().unwrap();
    let text = &last.message;
    assert!(text.starts_with("migrate web makes no progress: no node can take it"), "{text}");
    wait(&mut world, 60);
    assert_eq!(noted(&mut world), []);
}

#[test]
fn changed_reason_is_reported_again() {
    let mut world = nowhere();
    wait(&mut world, 15);
    assert_eq!(noted(&mut world).len(), 1);
    world.apply_ok(Command::SuspectNode {
        node: NodeId(1),
        boot: BootId(1),
        last_contact: world.now.wall,
    });
    let kinds: Vec<String> = noted(&mut world).into_iter().map(|need| need.kind).collect();
    assert_eq!(kinds, ["owner-silent"]);
    let operation = world.cluster.operations.values().last().unwrap().id;
    world.apply_ok(Command::EnterPhase { operation, phase: Phase::Warm });
    assert_eq!(world.cluster.operations[&operation].needs, None);
    // The time of the new phase starts at zero.
    assert_eq!(noted(&mut world), []);
    // A need of an earlier phase is outdated.
    let need = OperationBlocker {
        kind: String::new(),
        what: String::new(),
        look: String::new(),
        cancel: None,
    };
    world.apply_refused(Command::OperationStalled { operation, phase: Phase::Prepare, need });
}

#[test]
fn new_leader_continues_stall_timer_by_wall_clock() {
    let mut world = nowhere();
    wait(&mut world, 14);
    world.observed.timers.clear();
    wait(&mut world, 1);
    assert_eq!(reported_blockers(&mut world).len(), 1);
}

#[test]
fn running_transfer_is_not_stalled() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(3)) });
    world.apply_ok(Command::BeginMigration {
        grain: WEB,
        epoch: Epoch(1),
        operation,
        to: NodeId(3),
    });
    for (sending, said_of_it) in [(true, 0), (false, 1)] {
        let mut world = world.clone();
        let mut report = data("1.1", true, Epoch(1));
        let mut copy = copy_seen("1.1", world.now.wall, 900 << 30);
        copy.sending = sending.then_some((Bytes(1), Bytes(2)));
        report.copies.insert(NodeId(3), copy);
        world.report(1, [(WEB, report)].into());
        world.report(2, [].into());
        world.report(3, [].into());
        // After ten minutes the grain would be stopped anyway. That command is not applied here.
        wait(&mut world, 9);
        world.observed.refresh(&world.cluster, world.now);
        wait(&mut world, 6);
        assert_eq!(reported_blockers(&mut world).len(), said_of_it, "{sending}");
    }
}

/// `web` ran on n1 without a lease, and n1 is fenced. The copy on n2 is older than the policy permits.
fn behind() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    world.now.wall = Timestamp(1_000_020_000);
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    world.fence(1);
    world.wait(600_000);
    world.observed.since = world.now.boot;
    world.report(2, [(WEB, copy("1.5"))].into());
    world.wait(10_000);
    world
}

fn failover(to: Option<NodeId>, accept_loss: Option<Span>) -> Work {
    Work::Failover { grain: WEB, to, accept_loss, owner_is_off: true }
}

#[test]
fn failover_over_its_limit_is_refused_with_a_command_that_still_works_minutes_later() {
    let mut world = behind();
    let asked = |world: &TestCluster, work: &Work| {
        preview::check_loss_limit(world.planner_input(), WEB, work)
    };
    let (to, work) = (Some(NodeId(2)), failover(Some(NodeId(2)), None));
    let Err(Refusal::LossTooLarge { again, loss, .. }) = asked(&world, &work) else {
        panic!("{:?}", asked(&world, &work))
    };
    let enough = loss.ms().div_ceil(300_000) * 300_000 + 300_000;
    let words = format!(
        "scrapctl failover web --to n2 --owner-is-off --accept-loss {}",
        Span::from_ms(enough)
    );
    assert_eq!(again, words);
    let preview = preview::failover(world.planner_input(), world.grain_state(WEB), &work);
    assert_eq!(preview.hint, Some(words), "the dry run suggests another command");
    world.wait(240_000);
    assert_eq!(asked(&world, &failover(to, Some(Span::from_ms(enough)))), Ok(()));
}

#[test]
fn failover_over_its_limit_ends_and_another_one_can_begin() {
    let mut world = behind();
    let operation = world.begin(failover(None, None));
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let ends = plan.commands.iter().find(|command| advances_operation(command, operation));
    world.apply_ok(ends.unwrap().clone());
    let ended = &world.cluster.operations[&operation];
    assert_eq!(ended.state, OperationState::Failed);
    let hint = "; to accept that: scrapctl failover web --owner-is-off --accept-loss ";
    assert!(ended.summary.message.contains(hint), "{}", ended.summary.message);
    assert_eq!(world.grain_state(WEB).operation, None);
}

#[test]
fn failover_replaces_an_earlier_one() {
    let mut world = behind();
    let (to, accept_loss, owner_is_off) = (None, None, false);
    let first = world.begin(Work::Failover { grain: WEB, to, accept_loss, owner_is_off });
    let second = world.begin(failover(None, Some(Span::from_secs(3600))));
    let message = "replaced by a newer failover request";
    assert_eq!(world.cluster.operations[&first].summary.message, message);
    assert_eq!(world.grain_state(WEB).operation, Some(second));
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let assigns = |it: &Command| matches!(it, Command::AssignGrain { to: NodeId(2), .. });
    assert!(plan.commands.iter().any(assigns), "{plan:?}");
}
