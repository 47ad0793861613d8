//! Table tests of migrations: each step needs the one before, and an aborted migration leaves nothing behind.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::time::Timestamp;

use super::{AT, ended, failover, hand_over, landed, migration, released};
use crate::fixture::{TestCluster, WEB, snapshot};
use crate::state::cluster::Stage;

#[test]
fn assignment_needs_the_released_target_and_snapshot() {
    let mut world = TestCluster::web(&[2]);
    let operation = migration(&mut world);
    world.apply_refused(hand_over(operation, 2, "1.9#"));
    let mut world = TestCluster::web(&[2]);
    let operation = released(&mut world);
    world.apply_refused(hand_over(operation, 3, "1.9#"));
    world.apply_refused(hand_over(operation, 2, "1.8#"));
    world.apply_refused(hand_over(OperationId(1), 2, "1.9#"));
    let (base, cause) = (None, AssignCause::Migrate { operation });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_refused(Command::AssignGrain { grain, epoch, to, base, cause });
    world.apply_ok(hand_over(operation, 2, "1.9#"));
    let from = NodeId(1);
    assert_eq!(world.grain_state(WEB).stage, Stage::Starting { from, operation, stopping: AT });
}

#[test]
fn target_copy_stays_when_the_owner_is_lost() {
    for (gone, copies) in [(false, vec![]), (true, vec![NodeId(2)])] {
        let mut world = TestCluster::web(&[]);
        let operation = migration(&mut world);
        if gone {
            world.fence(1);
        }
        let (grain, epoch, why) = (WEB, Epoch(1), String::new());
        world.apply_ok(Command::AbortMigration { grain, epoch, operation, why });
        let standbys: Vec<_> = world.grain_state(WEB).standbys.iter().copied().collect();
        assert_eq!(standbys, copies, "owner offline: {gone}");
    }
}

#[test]
fn each_step_of_a_move_needs_the_one_before() {
    let (grain, epoch) = (WEB, Epoch(1));
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    world.apply_refused(Command::QuiesceGrain { grain, epoch, operation });
    world.apply_refused(Command::AbortMigration { grain, epoch, operation, why: String::new() });
    let begin = |to, operation| Command::BeginMigration { grain, epoch, operation, to: NodeId(to) };
    world.apply_refused(begin(1, operation));
    world.apply_refused(begin(9, operation));
    world.apply_refused(begin(2, OperationId(1)));
    // Another operation works on the grain. Everything else would match.
    let drain = world.begin(Work::Drain { node: NodeId(3) });
    world.cluster.grains.get_mut(&WEB).unwrap().operation = Some(drain);
    world.apply_refused(begin(2, operation));
    world.cluster.grains.get_mut(&WEB).unwrap().operation = Some(operation);
    world.apply_ok(begin(2, operation));
    world.apply_refused(begin(2, operation));
    world.apply_refused(Command::QuiesceGrain { grain, epoch, operation: OperationId(1) });
    let last = snapshot("1.9#");
    let release = |quiesced| {
        let last = last.clone();
        Command::GrainReleased { grain, epoch, operation, last, stopping: AT, quiesced }
    };
    world.apply_refused(release(world.cluster.index));
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    let ordered = world.cluster.index;
    world.apply_refused(release(ordered - 1));
    world.apply_ok(release(ordered));
    world.apply_refused(release(ordered));
    world.apply_refused(Command::RollBackMigration { grain, epoch, operation, why: None });
    world.apply_refused(Command::EndMigration { grain, epoch, operation });
    world.apply_ok(hand_over(operation, 2, "1.9#"));
    let epoch = Epoch(2);
    world.apply_refused(Command::AbortMigration { grain, epoch, operation, why: String::new() });
    world.apply_ok(Command::GrainStarted { grain, epoch, at: Timestamp(905), seen: None });
    world.apply_ok(Command::EndMigration { grain, epoch, operation });
    let summary = &world.cluster.operations[&operation].summary;
    assert_eq!(
        (summary.message.as_str(), summary.downtime_ms),
        ("grain web moved from n1 to n2", Some(900))
    );
}

#[test]
fn operation_cannot_be_ended_externally_while_grain_is_in_transition() {
    for reach in [migration, released, landed] {
        let mut world = TestCluster::web(&[2]);
        let operation = reach(&mut world);
        let (failed, cancelled, summary) = (true, false, Default::default());
        world.apply_refused(Command::FinishOperation { operation, failed, cancelled, summary });
    }
}

#[test]
fn abort_restores_the_state_before_the_migration() {
    for reach in [migration, released] {
        let mut world = TestCluster::web(&[2]);
        let operation = reach(&mut world);
        let (grain, epoch, why) = (WEB, Epoch(1), "of a test".to_owned());
        world.apply_ok(Command::AbortMigration { grain, epoch, operation, why });
        let web = world.grain_state(WEB);
        assert_eq!((web.epoch, web.owner, web.operation), (epoch, Some(NodeId(1)), None));
        assert_eq!(web.stage, Stage::Stable);
        let message = "grain web stays where it is: of a test".to_owned();
        assert_eq!(ended(&world, operation), (OperationState::Failed, message));
    }
}

#[test]
fn failover_ends_running_migration_or_restore() {
    let message = "node n2 did not finish it; grain web continues from a copy";
    let mut world = TestCluster::web(&[2]);
    let operation = landed(&mut world);
    world.fence(2);
    let base = Some(snapshot("1.9#"));
    let (grain, epoch, to) = (WEB, Epoch(2), NodeId(1));
    let cause = AssignCause::Failover { loss: None };
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    assert_eq!(ended(&world, operation), (OperationState::Failed, message.to_owned()));
    let guid = snapshot("1.1").guid;
    let message = message.replace("n2", "n1");
    let works = [
        Work::Restore { grain: WEB, snapshot: guid, is_undo: false },
        Work::Snapshot { grain: WEB, name: "before".parse().unwrap() },
    ];
    for work in works {
        let mut world = TestCluster::web(&[2]);
        let operation = world.begin(work);
        world.fence(1);
        world.apply_ok(failover(2, "1.1"));
        assert_eq!(ended(&world, operation), (OperationState::Failed, message.clone()));
    }
}
