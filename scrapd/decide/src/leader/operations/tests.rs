//! Tests of the rules that end operations.

use scrap_schema::id::{Epoch, OperationId};
use scrap_schema::node::{GrainReport, RunReport};
use scrap_schema::operation::OperationState;
use scrap_schema::unit::{Bytes, MilliCpu};

use super::*;
use crate::fixture::{TestCluster, WEB, data, text};
use crate::leader::plan::{Blocked, Subject};

#[test]
fn creation_fails_when_no_node_can_take_the_grain() {
    let mut world = TestCluster::nodes(1);
    let (grain, operation, definition) = (WEB, OperationId(7), text("web"));
    world.apply_ok(Command::CreateGrain { grain, operation, definition });
    world.observed.refresh(&world.cluster, world.now);
    let reason = BlockedReason::NoPlace { refusals: "n1 is cordoned".to_owned() };
    let failure = |world: &TestCluster| {
        let TestCluster { cluster, observed, now, .. } = world;
        let view = PlannerInput { cluster, observed, now: *now };
        fail_without_place(view, world.grain_state(WEB), &reason)
    };
    world.wait(4_999);
    assert_eq!(failure(&world), None);
    world.wait(1);
    world.apply_ok(failure(&world).unwrap());
    let ended = &world.cluster.operations[&operation];
    assert_eq!(
        (ended.state, ended.summary.code),
        (OperationState::Failed, Some(Code::NoPlacement))
    );
    assert_eq!(ended.summary.message, "no node can take it: n1 is cordoned");
    assert!(ended.summary.hint.as_ref().unwrap().ends_with("scrapctl edit grain web"));
    assert_eq!(failure(&world), None);
}

#[test]
fn hint_names_a_label_that_no_node_has() {
    let mut world = TestCluster::nodes(1);
    let (grain, operation, mut definition) = (WEB, OperationId(7), text("web"));
    definition.spec.placement.require.insert("disk".to_owned(), "ssd".to_owned());
    world.apply_ok(Command::CreateGrain { grain, operation, definition });
    let reason = BlockedReason::NoPlace { refusals: "n1 lacks it".to_owned() };
    let blocked = Blocked { subject: Subject::Grain(WEB), reason };
    let has_hint = |world: &TestCluster| {
        let hint = blocked.hint(&world.cluster).unwrap_or_default();
        hint.starts_with("no node has the label disk=ssd")
    };
    assert!(has_hint(&world));
    let node = world.cluster.nodes.values_mut().next().unwrap();
    node.labels.insert("disk".to_owned(), "ssd".to_owned());
    assert!(!has_hint(&world));
}

#[test]
fn start_of_responding_grain_succeeds_only_while_it_is_healthy() {
    for (up, healthy, is_maintained, succeeds) in [
        (true, None, false, true),
        (true, Some(true), false, true),
        (true, Some(false), false, false),
        (true, Some(false), true, true),
        (false, None, true, false),
    ] {
        let mut world = TestCluster::web(&[]);
        world.begin(Work::Start { grain: WEB });
        if is_maintained {
            let until = Some(world.now.wall + Span::from_secs(60));
            world.apply_ok(Command::SetMaintenance { grain: WEB, until, by: None });
        }
        let run = RunReport {
            epoch: Epoch(1),
            up,
            armed: true,
            healthy,
            health_error: None,
            restarts: 1,
            cpu: MilliCpu(0),
            memory: Bytes(0),
            last_exit: None,
            limits_error: None,
            node_restart: None,
            stopped_services: [].into(),
            unstable: false,
        };
        let report = GrainReport { run: Some(run), ..data("1.1", true, Epoch(1)) };
        world.report(1, [(WEB, report)].into());
        let TestCluster { cluster, observed, now, .. } = &world;
        let mut plan = ClusterPlan::default();
        finish(PlannerInput { cluster, observed, now: *now }, &mut plan);
        assert_eq!(
            (plan.commands.len(), plan.waiting.len()),
            (usize::from(succeeds), usize::from(!succeeds))
        );
    }
}

#[test]
fn stop_reports_a_kill() {
    for (killed, expected) in
        [(false, "grain web is stopped"), (true, "grain web did not stop in time and was killed")]
    {
        let mut world = TestCluster::web(&[]);
        let stop = world.begin(Work::Stop { grain: WEB });
        let (grain, epoch, at, seen) = (WEB, Epoch(1), world.now.wall, None);
        world.apply_ok(Command::GrainStopped { grain, epoch, at, seen });
        let report = GrainReport { killed, ..data("1.1", true, epoch) };
        world.report(1, [(WEB, report)].into());
        let TestCluster { cluster, observed, now, .. } = &world;
        let mut plan = ClusterPlan::default();
        finish(PlannerInput { cluster, observed, now: *now }, &mut plan);
        let [Command::FinishOperation { operation, failed, summary, .. }] = &plan.commands[..]
        else {
            panic!("{plan:?}");
        };
        assert_eq!((*operation, *failed, &*summary.message), (stop, false, expected));
        assert_eq!(summary.hint.is_some(), killed);
    }
}
