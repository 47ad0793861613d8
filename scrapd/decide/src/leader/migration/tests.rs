//! Table tests of grains that do not answer after their migration, and of the drain that migrated them.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::node::{GrainReport, MigrationFacts, RunReport};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use crate::fixture::{TestCluster, WEB, copy, copy_seen, data, snapshot};
use crate::leader::{Blocked, BlockedReason, ClusterPlan, plan_cluster};

/// Returns the present plan of the leader.
fn round(world: &mut TestCluster) -> ClusterPlan {
    world.observed.refresh(&world.cluster, world.now);
    plan_cluster(&world.cluster, &world.observed, world.now)
}

/// Lets time pass while all nodes renew their leases.
fn wait(world: &mut TestCluster, seconds: u64) {
    for _ in 0..seconds {
        world.wait(1_000);
        for node in 1..=3 {
            world.report(node, [].into());
        }
    }
}

/// n1 releases the grain, and the target has its last state.
fn hand_over(world: &mut TestCluster, operation: OperationId, epoch: u64, to: u64) {
    let (grain, epoch, last) = (WEB, Epoch(epoch), snapshot(&format!("{epoch}.9#")));
    let (quiesced, stopping) = (world.cluster.index, Timestamp(1));
    let base = Some(last.clone());
    world.apply_ok(Command::GrainReleased { grain, epoch, operation, last, stopping, quiesced });
    let (to, cause) = (NodeId(to), AssignCause::Migrate { operation });
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
}

/// The grain is assigned to n2 and does not answer there.
fn starting_on_target(work: Work) -> (TestCluster, OperationId) {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(work);
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    hand_over(&mut world, operation, 1, 2);
    wait(&mut world, 1);
    (world, operation)
}

/// Waits until the leader proposes a command.
fn decided(world: &mut TestCluster) -> Command {
    for _ in 0..120 {
        let mut commands = round(world).commands;
        // Some tests do not report the data of all nodes.
        commands.retain(|command| !matches!(command, Command::PinCopyBase { .. }));
        if let Some(command) = commands.pop() {
            return command;
        }
        wait(world, 1);
    }
    panic!("the leader has proposed no command for two minutes");
}

#[test]
fn requested_failover_works_if_the_new_owner_is_lost() {
    for work in [Work::Migrate { grain: WEB, to: None }, Work::Drain { node: NodeId(1) }] {
        let (mut world, operation) = starting_on_target(work.clone());
        let grain = world.cluster.grains.get_mut(&WEB).unwrap();
        grain.spec.set_running(false);
        world.fence(2);
        world.report(1, [(WEB, copy("1.9#"))].into());
        let plan = round(&mut world);
        let waits = |it: &Blocked| matches!(it.reason, BlockedReason::StoppedThere { .. });
        assert!(plan.commands.is_empty() && plan.waiting.iter().any(waits), "{plan:?}");
        let (to, accept_loss, owner_is_off) = (None, Some(Span::from_secs(3600)), true);
        let requested_migration =
            world.begin(Work::Failover { grain: WEB, to, accept_loss, owner_is_off });
        let state = world.cluster.operations[&operation].state;
        let drains = matches!(work, Work::Drain { .. });
        let expected = if drains { OperationState::Running } else { OperationState::Failed };
        assert_eq!(
            (state, world.grain_state(WEB).operation),
            (expected, Some(requested_migration))
        );
        let plan = round(&mut world);
        let takes = |it: &Command| matches!(it, Command::AssignGrain { to: NodeId(1), .. });
        // A node that is being drained takes the grain back, because it has the only copy.
        assert!(plan.commands.iter().any(takes), "{plan:?}");
    }
}

#[test]
fn migration_rolls_back_once_when_grain_fails_on_both_nodes() {
    let works = [Work::Migrate { grain: WEB, to: None }, Work::Drain { node: NodeId(1) }];
    for work in works {
        let (mut world, operation) = starting_on_target(work.clone());
        let (grain, epoch) = (WEB, Epoch(2));
        let back = Command::RollBackMigration { grain, epoch, operation, why: None };
        assert_eq!(decided(&mut world), back);
        world.apply_ok(back);
        hand_over(&mut world, operation, 2, 1);
        if matches!(work, Work::Drain { .. }) {
            let (epoch, at, seen) = (Epoch(3), world.now.wall, None);
            world.apply_ok(Command::GrainStarted { grain, epoch, at, seen });
        }
        let end = Command::EndMigration { grain, epoch: Epoch(3), operation };
        assert_eq!(decided(&mut world), end);
        world.apply_ok(end);
        assert_eq!(world.grain_state(WEB).operation, None);
        let state = world.cluster.operations[&operation].state;
        let message = world.cluster.operations[&operation].summary.message.clone();
        if let Work::Migrate { .. } = work {
            let expected =
                "grain web started neither on n2 nor on n1, its present owner; nothing is lost";
            assert_eq!((state, message.as_str()), (OperationState::Failed, expected));
            continue;
        }
        // The grain runs only here. The drain reports that until the grain need not run.
        assert_eq!(state, OperationState::Running);
        let plan = round(&mut world);
        let came_back = BlockedReason::MigrationRolledBack { grain: "web".to_owned() };
        assert!(plan.waiting.iter().any(|waiting| waiting.reason == came_back), "{plan:?}");
        assert!(!plan.commands.iter().any(|it| matches!(it, Command::BeginMigration { .. })));
        world.apply_ok(Command::StartOperation {
            operation: OperationId(8),
            work: Work::Stop { grain: WEB },
            definition: None,
        });
        let (failed, cancelled, summary) = (false, false, Default::default());
        let operation = OperationId(8);
        world.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
        world.report(1, [(WEB, data("1.9", true, Epoch(3)))].into());
        let plan = round(&mut world);
        assert!(plan.commands.iter().any(|it| matches!(it, Command::BeginMigration { .. })));
    }
}

/// No client gets an answer from the first stop until the grain runs again where it was.
#[test]
fn rollback_downtime_includes_time_on_target() {
    let (mut world, operation) = starting_on_target(Work::Migrate { grain: WEB, to: None });
    let (grain, first_stop) = (WEB, world.now.wall - Span::from_secs(1));
    wait(&mut world, 60);
    world.apply_ok(Command::RollBackMigration { grain, epoch: Epoch(2), operation, why: None });
    hand_over(&mut world, operation, 2, 1);
    let (epoch, at) = (Epoch(3), world.now.wall);
    world.apply_ok(Command::GrainStarted { grain, epoch, at, seen: None });
    world.apply_ok(Command::EndMigration { grain, epoch, operation });
    let summary = &world.cluster.operations[&operation].summary;
    assert_eq!(summary.downtime_ms, Some(at.since(first_stop).ms()));
    let message = "grain web did not start on n2 and moved back to n1; nothing is lost";
    assert_eq!(summary.message, message);
}

#[test]
fn result_contains_why_the_grain_did_not_run_on_the_target() {
    let text = |text: Option<&str>| text.map(str::to_owned);
    let ended = "its program ends again and again (exit status 3)";
    for (problem, last_exit, health_error, why) in [
        (Some("no such program"), None, None, "no such program"),
        (None, Some("exit status 3"), None, ended),
        (None, None, Some("port 80 is closed"), "port 80 is closed"),
    ] {
        let (mut world, operation) = starting_on_target(Work::Migrate { grain: WEB, to: None });
        round(&mut world);
        wait(&mut world, 61);
        let (grain, epoch) = (WEB, Epoch(2));
        if health_error.is_some() {
            let (health_error, restart, seen) = (text(health_error), None, None);
            world.apply_ok(Command::GrainHealth { grain, epoch, health_error, restart, seen });
        }
        let run = RunReport {
            epoch,
            up: false,
            unstable: last_exit.is_some(),
            armed: true,
            healthy: None,
            health_error: None,
            restarts: 5,
            cpu: MilliCpu(0),
            memory: Bytes(0),
            last_exit: text(last_exit),
            limits_error: None,
            node_restart: None,
            stopped_services: [].into(),
        };
        let problem = text(problem);
        let report = GrainReport { run: Some(run), problem, ..data("2.1", true, epoch) };
        world.report(2, [(WEB, report)].into());
        let mut commands = round(&mut world).commands.into_iter();
        let back = commands.find(|it| matches!(it, Command::RollBackMigration { .. }));
        world.apply_ok(back.unwrap());
        hand_over(&mut world, operation, 2, 1);
        let (epoch, at) = (Epoch(3), world.now.wall);
        world.apply_ok(Command::GrainStarted { grain, epoch, at, seen: None });
        world.apply_ok(Command::EndMigration { grain, epoch, operation });
        let message = &world.cluster.operations[&operation].summary.message;
        assert!(message.ends_with(&format!("nothing is lost; on n2: {why}")), "{message}");
    }
}

#[test]
fn migration_rolls_back_at_once_when_grain_cannot_run_on_target() {
    let (mut world, operation) = starting_on_target(Work::Migrate { grain: WEB, to: None });
    let back = Command::RollBackMigration { grain: WEB, epoch: Epoch(2), operation, why: None };
    for (data_epoch, goes_back) in [(1, false), (2, true)] {
        let migration = MigrationFacts { start_failed: true, ..MigrationFacts::default() };
        let report = GrainReport { migration, ..data("1.9", true, Epoch(data_epoch)) };
        world.report(2, [(WEB, report)].into());
        assert_eq!(round(&mut world).commands.contains(&back), goes_back, "{data_epoch}");
    }
}

#[test]
fn drain_moves_a_grain_that_runs_on_no_node() {
    let (mut world, operation) = starting_on_target(Work::Drain { node: NodeId(1) });
    let grain = WEB;
    world.apply_ok(Command::RollBackMigration { grain, epoch: Epoch(2), operation, why: None });
    hand_over(&mut world, operation, 2, 1);
    let end = decided(&mut world);
    assert!(matches!(end, Command::EndMigration { .. }), "{end:?}");
    world.apply_ok(end);
    world.report(1, [(WEB, data("2.9", true, Epoch(3)))].into());
    let epoch = Epoch(3);
    let again = round(&mut world).commands.into_iter().find_map(|command| {
        let Command::BeginMigration { to, .. } = command else { return None };
        Some(to)
    });
    let to = again.expect("the drain does not move the grain again");
    // It is not moved back a second time.
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    hand_over(&mut world, operation, 3, to.0);
    let end = decided(&mut world);
    assert_eq!(end, Command::EndMigration { grain, epoch: Epoch(4), operation });
}

#[test]
fn grain_stays_on_its_target_if_the_source_is_offline() {
    let (mut world, operation) = starting_on_target(Work::Migrate { grain: WEB, to: None });
    world.fence(1);
    let end = Command::EndMigration { grain: WEB, epoch: Epoch(2), operation };
    let has_ended = (0..120).any(|_| {
        world.wait(1_000);
        world.report(2, [].into());
        world.report(3, [].into());
        round(&mut world).commands.contains(&end)
    });
    assert!(has_ended, "the migration has not ended");
    world.apply_ok(end);
    let expected = "grain web moved to n2 but did not start there; n1 is not online";
    assert_eq!(world.cluster.operations[&operation].summary.message, expected);
}

#[test]
fn grain_runs_until_the_target_has_prepared_its_copy() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    let stop = Command::QuiesceGrain { grain, epoch, operation };
    let reason = BlockedReason::PreparingCopy { to: "n2".to_owned() };
    // After ten minutes, the grain moves all the same.
    for (unprepared, seconds, stops) in [(true, 0, false), (false, 0, true), (true, 600, true)] {
        wait(&mut world, seconds);
        let mut of_owner = data("1.5", true, epoch);
        of_owner.copies.insert(to, copy_seen("1.5", world.now.wall, 0));
        world.report(1, [(WEB, of_owner)].into());
        let migration = MigrationFacts { unprepared, ..MigrationFacts::default() };
        world.report(2, [(WEB, GrainReport { migration, ..copy("1.5") })].into());
        let plan = round(&mut world);
        assert_eq!(plan.commands.contains(&stop), stops, "{unprepared} {seconds}");
        let waits = plan.waiting.iter().any(|waiting| waiting.reason == reason);
        assert_eq!(waits, !stops, "{unprepared} {seconds}");
    }
}

#[test]
fn migration_relies_on_the_owner_only_for_data_that_the_target_reports() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    let (grain, epoch, last) = (WEB, Epoch(1), snapshot("1.9#"));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to: NodeId(2) });
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    let (quiesced, stopping) = (world.cluster.index, Timestamp(1));
    world.apply_ok(Command::GrainReleased { grain, epoch, operation, last, stopping, quiesced });
    let mut of_owner = data("1.9#", true, epoch);
    of_owner.copies.insert(NodeId(2), copy_seen("1.9#", world.now.wall, 0));
    world.report(1, [(WEB, of_owner)].into());
    let assigns = |world: &mut TestCluster| {
        round(world).commands.iter().any(|it| matches!(it, Command::AssignGrain { .. }))
    };
    // The target has a new disk, and the owner has not been informed yet.
    world.report(2, [].into());
    assert!(!assigns(&mut world));
    world.report(2, [(WEB, copy("1.8"))].into());
    assert!(assigns(&mut world));
}

#[test]
fn expired_grain_in_the_trash_is_purged() {
    let mut world = TestCluster::web(&[2]);
    let keep_until = Timestamp(world.now.wall.0 + 5_000);
    world.apply_ok(Command::TrashGrain { grain: WEB, if_index: None, keep_until });
    let purge = Command::PurgeGrain { grain: WEB, if_index: None };
    wait(&mut world, 4);
    assert!(!round(&mut world).commands.contains(&purge));
    wait(&mut world, 1);
    // The grain must have stopped first.
    assert!(!round(&mut world).commands.contains(&purge));
    world.apply_ok(Command::GrainStopped {
        grain: WEB,
        epoch: Epoch(1),
        at: world.now.wall,
        seen: None,
    });
    assert!(round(&mut world).commands.contains(&purge));
    world.apply_ok(purge);
}

#[test]
fn migration_of_missing_data_is_refused() {
    let has_moves = |plan: &ClusterPlan| {
        plan.commands.iter().any(|command| matches!(command, Command::BeginMigration { .. }))
    };
    for (running, work) in [
        (true, Work::Migrate { grain: WEB, to: None }),
        (true, Work::Drain { node: NodeId(1) }),
        (false, Work::Drain { node: NodeId(1) }),
    ] {
        let mut world = TestCluster::web(&[2]);
        let grain = world.cluster.grains.get_mut(&WEB).unwrap();
        (grain.has_dataset, grain.program_mut().running) = (true, running);
        let is_drain = matches!(work, Work::Drain { .. });
        world.begin(work);
        let mut without_data = world.clone();
        without_data.report(1, [(WEB, data("1.9", true, Epoch(1)))].into());
        assert!(has_moves(&round(&mut without_data)));
        // The disk of the owner was replaced.
        world.report(1, [].into());
        let plan = round(&mut world);
        assert!(!has_moves(&plan), "{plan:?}");
        let fails = |it: &Command| matches!(it, Command::FinishOperation { failed: true, .. });
        assert_eq!(plan.commands.iter().any(fails), !is_drain, "{plan:?}");
        let (grain, owner) = ("web".to_owned(), "n1".to_owned());
        let gone = BlockedReason::DataGone { grain, owner };
        assert_eq!(plan.waiting.iter().any(|it| it.reason == gone), !running, "{plan:?}");
    }
}
