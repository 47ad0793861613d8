//! Tests of the health of grains that move.

use expect_test::expect;
use scrap_schema::api::GrainState;
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::operation::{Phase, PhaseRecord, Work};

use super::world::{Fixture, at, running};
use crate::fixture::WEB;
use crate::state::cluster::Stage;

fn begin_move() -> (Fixture, OperationId) {
    let mut world = Fixture::with_web();
    let operation = world.state.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    let (epoch, to) = (Epoch(1), NodeId(2));
    world.state.apply_ok(Command::BeginMigration { grain: WEB, epoch, operation, to });
    (world, operation)
}

#[test]
fn migrating_grain_is_reported() {
    let (world, _) = begin_move();
    world.check_web(
        GrainState::Moving,
        expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready yes Moving: it keeps running while its data is copied to n2
        Healthy yes ProgramRuns: its program runs; it has no health check
        Replicated yes UpToDate: 2 copies, the oldest 500 ms old
        Protected yes FailsOver: at most the last 200 ms of writes would be lost
    "#]],
    );
    world.check_cluster(expect![[r#"
        Healthy, 1/1 running, 3/3 online
    "#]]);
}

#[test]
fn program_that_fails_during_a_migration_is_reported() {
    let (mut world, _) = begin_move();
    let mut report = running();
    report.run.as_mut().unwrap().up = false;
    world.report_owner(report);
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web on n1: its program is not running
    "#]]);
}

#[test]
fn grain_that_cannot_go_back_is_down() {
    let (mut world, operation) = begin_move();
    let cluster = &mut world.state.cluster;
    let stop = PhaseRecord { phase: Phase::Stop, began: at(1000).wall };
    cluster.operations.get_mut(&operation).unwrap().phases.push(stop);
    let web = cluster.grains.get_mut(&WEB).unwrap();
    web.stage = Stage::Quiescing { to: NodeId(2), operation, ordered: 0 };
    (web.started, web.rolled_back_by) = (None, Some(operation));
    world.state.now = at(20_000);
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web is down: it is being stopped to move to n2
    "#]]);
}
