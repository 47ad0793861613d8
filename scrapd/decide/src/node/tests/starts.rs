//! Table tests of the reasons for which an operation fails that waits until a grain runs.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;

use super::{DataFacts, HostFacts, RunFacts, TestCluster, head, host, orders, running};
use crate::fixture::{WEB, snapshot};
use crate::node::{ActionFailure, ActionLock, HostAction, has_failed_after_move, plan_node};

/// Creates a cluster in which a restarted grain has not answered yet, and the facts of its owner.
fn restarted() -> (TestCluster, HostFacts) {
    let mut world = TestCluster::web(&[]);
    world.begin(Work::Restart { grain: WEB });
    let (epoch, at) = (Epoch(1), Timestamp(5));
    world.apply_ok(Command::GrainStopped { grain: WEB, epoch, at, seen: None });
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    (world, facts)
}

/// Returns why the owner ends the operation, if it does.
fn reason(world: &TestCluster, facts: &HostFacts) -> Option<String> {
    let owner = world.grain_state(WEB).owner.unwrap();
    let actions = plan_node(owner, &world.cluster, facts, world.now);
    actions.into_iter().find_map(|action| {
        let HostAction::Report { command } = action else { return None };
        let Command::OperationStuck { why, .. } = *command else { return None };
        Some(why)
    })
}

#[test]
fn start_fails_when_the_program_has_ended_three_times() {
    let (world, mut facts) = restarted();
    let run = RunFacts { last_exit: Some("exit status 1".to_owned()), ..running(1, true) };
    let message = "the program ended 3 times (exit status 1)";
    for (exits, unstable, ready, expected) in [
        (2, true, None, None),
        (3, true, None, Some(message)),
        // It has run for long before, and can need minutes to answer again.
        (3, false, None, None),
        (3, true, Some(world.now.wall), None),
    ] {
        facts.runs.insert(WEB, RunFacts { up: false, exits, unstable, ready, ..run.clone() });
        assert_eq!(reason(&world, &facts).as_deref(), expected, "{exits} {unstable} {ready:?}");
    }
}

/// Creates a cluster in which a user starts a grain that has not answered, and the facts of its owner. Also returns the
/// log index before this request and the one of the request.
fn start_requested() -> (TestCluster, HostFacts, [u64; 2]) {
    let mut world = TestCluster::web(&[]);
    let (epoch, at) = (Epoch(1), Timestamp(5));
    world.apply_ok(Command::GrainStopped { grain: WEB, epoch, at, seen: None });
    let before = world.cluster.index;
    world.begin(Work::Start { grain: WEB });
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    let indexes = [before, world.cluster.index];
    (world, facts, indexes)
}

/// The user may have removed the cause of the earlier exits.
#[test]
fn requested_start_is_a_new_attempt() {
    let (world, mut facts, [before, requested]) = start_requested();
    let last_exit = Some("signal 9".to_owned());
    let run = RunFacts { exits: 9, unstable: true, ready: None, last_exit, ..running(1, true) };
    let message = "the program ended 9 times (signal 9)";
    for (start_index, up, restarts, expected) in [
        (Some(before), false, true, None),
        // The last attempt from before the request can still succeed.
        (Some(before), true, false, None),
        (Some(0), false, true, None),
        (Some(requested), false, false, Some(message)),
        (None, false, false, Some(message)),
    ] {
        facts.runs.insert(WEB, RunFacts { start_index, up, ..run.clone() });
        let restart = "stop web: it restarts".to_owned();
        assert_eq!(orders(&world, 1, &facts).contains(&restart), restarts, "{start_index:?} {up}");
        assert_eq!(reason(&world, &facts).as_deref(), expected, "{start_index:?} {up}");
    }
}

#[test]
fn requested_start_does_not_wait_for_the_pause_of_an_unhealthy_grain() {
    let (world, mut facts, [before, requested]) = start_requested();
    let stopped = Some(world.now.boot);
    for (start_index, starts) in [(before, true), (requested, false)] {
        let (start_index, unhealthy_restarts) = (Some(start_index), 5);
        let run = RunFacts { start_index, unhealthy_restarts, stopped, ..running(1, true) };
        facts.runs.insert(WEB, RunFacts { alive: false, up: false, ..run });
        let start = "start web, epoch 1".to_owned();
        assert_eq!(orders(&world, 1, &facts).contains(&start), starts, "{start_index:?}");
    }
}

#[test]
fn failed_health_checks_from_before_the_request_do_not_end_the_start() {
    let (mut world, mut facts, [before, requested]) = start_requested();
    let health = serde_json::json!({"tcp": {"port": 80}, "grace": "1s"});
    world.cluster.grains.get_mut(&WEB).unwrap().program_mut().health =
        serde_json::from_value(health).unwrap();
    for (start_index, fails) in [(before, false), (requested, true)] {
        let (start_index, healthy, failing) = (Some(start_index), Some(false), 3);
        let run = RunFacts { start_index, healthy, failing, ready: None, ..running(1, true) };
        facts.runs.insert(WEB, run);
        let restart = "stop web: it is unhealthy".to_owned();
        assert!(orders(&world, 1, &facts).contains(&restart), "{start_index:?}");
        assert_eq!(reason(&world, &facts).is_some(), fails, "{start_index:?}");
    }
}

#[test]
fn start_fails_when_the_program_cannot_be_started() {
    let (world, mut facts) = restarted();
    let retry_at = BootTime(world.now.boot.0 + 1);
    let last = ActionFailure::GIVE_UP_AFTER;
    for (lock, attempts, fails) in [
        (ActionLock::Run(WEB), last - 1, false),
        (ActionLock::Run(WEB), last, true),
        (ActionLock::Dataset(WEB), last, true),
        (ActionLock::Metadata(WEB), last, false),
    ] {
        let failure = ActionFailure { attempts, retry_at, why: "no such program".to_owned() };
        facts.failed = [(lock, failure)].into();
        let expected = fails.then_some("no such program");
        assert_eq!(reason(&world, &facts).as_deref(), expected, "{lock:?} {attempts}");
    }
}

/// Otherwise the operation would block a drain of the new owner.
#[test]
fn requested_failover_fails_when_the_grain_does_not_run() {
    let mut world = TestCluster::web(&[2]);
    world.fence(1);
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    let accept_loss = Some(Span::from_secs(3600));
    world.begin(Work::Failover { grain, to: None, accept_loss, owner_is_off: false });
    let (base, cause) = (Some(snapshot("1.9")), AssignCause::Failover { loss: None });
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.9", 2));
    let run = RunFacts { up: false, exits: 3, unstable: true, ready: None, ..running(2, true) };
    facts.runs.insert(WEB, run);
    let expected = "the grain continues from a copy, but does not run: the program ended 3 times (unknown exit status)";
    assert_eq!(reason(&world, &facts).as_deref(), Some(expected));
}

#[test]
fn moved_grain_has_failed_after_three_exits() {
    let mut world = TestCluster::web(&[2]);
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    let operation = world.begin(Work::Migrate { grain, to: Some(to) });
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    let (last, stopping, quiesced) = (snapshot("1.9#"), Timestamp(1), world.cluster.index);
    let (base, cause) = (Some(last.clone()), AssignCause::Migrate { operation });
    world.apply_ok(Command::GrainReleased { grain, epoch, operation, last, stopping, quiesced });
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    let mut facts = host(&world, 1_000);
    for (node, exits, has_failed) in [(to, 2, false), (to, 3, true), (NodeId(1), 3, false)] {
        let run = RunFacts { up: false, exits, unstable: true, ready: None, ..running(2, true) };
        facts.runs.insert(WEB, run);
        let failed = has_failed_after_move(node, &world.cluster, &facts, world.now, WEB);
        assert_eq!(failed, has_failed, "{node} {exits}");
    }
}

#[test]
fn start_fails_when_the_grain_is_unhealthy() {
    let (mut world, mut facts) = restarted();
    let health = serde_json::json!({"tcp": {"port": 80}, "grace": "10s"});
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    web.program_mut().health = serde_json::from_value(health).unwrap();
    let generation = web.generation;
    for (waited, checked, fails) in
        [(9_999, generation, false), (10_000, generation, true), (10_000, generation - 1, false)]
    {
        let run = RunFacts {
            ready: None,
            since: BootTime(world.now.boot.0 - waited),
            healthy: Some(false),
            failing: 3,
            health_error: Some("port 80 is closed".to_owned()),
            checked_generation: Some(checked),
            ..running(1, true)
        };
        facts.runs.insert(WEB, run);
        let message = "the health check fails after the `grace` of 10s: port 80 is closed";
        let expected = fails.then_some(message);
        assert_eq!(reason(&world, &facts).as_deref(), expected, "{waited} {checked}");
    }
}

/// The owner continues to start the grain, and a user needs to know how to end that.
#[test]
fn failed_start_has_a_hint_and_the_grain_stays() {
    let (mut world, _) = restarted();
    let operation = world.grain_state(WEB).operation.unwrap();
    let (node, why) = (NodeId(1), "no such program".to_owned());
    world.apply_ok(Command::OperationStuck { grain: WEB, operation, node, why });
    let ended = &world.cluster.operations[&operation];
    assert_eq!(ended.state, OperationState::Failed);
    assert_eq!(ended.summary.message, "node n1: no such program");
    let hint = ended.summary.hint.as_deref().unwrap_or_default();
    assert!(hint.ends_with("scrapctl stop web"), "{hint}");
    assert!(world.grain_state(WEB).should_run());
}

/// Otherwise the error would be shown again after the next start, before the first health check.
#[test]
fn stopped_grain_has_no_health_error() {
    let (mut world, facts) = restarted();
    let (grain, epoch, seen) = (WEB, Epoch(1), None);
    let health_error = Some("connection refused".to_owned());
    world.apply_ok(Command::GrainHealth { grain, epoch, health_error, restart: None, seen });
    world.begin(Work::Stop { grain });
    let report = |world: &TestCluster| {
        let actions = plan_node(NodeId(1), &world.cluster, &facts, world.now);
        actions.into_iter().find_map(|action| {
            let HostAction::Report { command } = action else { return None };
            Some(*command)
        })
    };
    let stopped = report(&world).expect("the node reports nothing");
    assert!(matches!(stopped, Command::GrainStopped { .. }), "{stopped:?}");
    world.apply_ok(stopped);
    assert!(world.grain_state(WEB).health_error.is_none());
    assert_eq!(report(&world), None);
}

#[test]
fn metadata_waits_for_the_first_attempt_to_start() {
    let world = TestCluster::web(&[]);
    let run = ActionLock::Run(WEB);
    let failure =
        ActionFailure { attempts: 1, retry_at: BootTime(u64::MAX), why: "no program".to_owned() };
    for (situation, waits) in
        [("planned", true), ("in progress", true), ("failed", false), ("running", false)]
    {
        let mut facts = host(&world, 1_000);
        facts.data.insert(WEB, DataFacts { described: 0, ..head("1.1", 1) });
        match situation {
            "in progress" => facts.busy.extend([run]),
            "failed" => facts.failed.extend([(run, failure.clone())]),
            "running" => facts.runs.extend([(WEB, running(1, true))]),
            _ => (),
        }
        let orders = orders(&world, 1, &facts);
        let is_planned = orders.iter().any(|order| order.starts_with("write the metadata"));
        assert_eq!(is_planned, !waits, "{situation}: {orders:?}");
    }
}
