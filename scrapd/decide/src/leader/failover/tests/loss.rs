//! Table tests of the expected data loss: from which time to which time writes can be lost.

use scrap_schema::command::{AssignCause, Command, Proposal};
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{BootId, Epoch, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::FailoverMode;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::{choice, fenced};
use crate::fixture::{TestCluster, WEB, copy, copy_seen, data};
use crate::leader::failover::lag;
use crate::leader::plan::PlannerInput;
use crate::leader::plan_cluster;
use crate::state::refusal::Refusal;

#[test]
fn lag_does_not_grow_after_the_owner_has_stopped() {
    let mut world = fenced("1.5", "1.9");
    let lag = |world: &TestCluster| {
        let (cluster, observed, now) = (&world.cluster, &world.observed, world.now);
        lag(PlannerInput { cluster, observed, now }, world.grain_state(WEB), NodeId(3))
    };
    assert_eq!(lag(&world), Some(Span::from_secs(24)));
    world.wait(600_000);
    assert_eq!(lag(&world), Some(Span::from_secs(24)));
}

#[test]
fn loss_excludes_time_without_writes() {
    let mut world = fenced("1.5", "1.5");
    let mut report = data("1.5", true, Epoch(1));
    let seen = copy_seen("1.5", Timestamp(1_000_015_000), 0);
    report.copies.insert(NodeId(2), seen);
    world.report(1, [(WEB, report)].into());
    assert_eq!(choice(&mut world), "n2 from 105, loses 18 s");
}

#[test]
fn confirmation_survives_the_loss_of_the_leader() {
    let mut world = fenced("1.5", "1.5");
    let mut report = copy("1.5");
    report.data.as_mut().unwrap().current_to = Some(Timestamp(1_000_018_000));
    world.report(3, [(WEB, report)].into());
    assert_eq!(choice(&mut world), "n3 from 105, loses 15 s");
}

#[test]
fn loss_of_synced_copy_excludes_time_without_power() {
    let mut world = TestCluster::web(&[2, 3]);
    // All nodes were off for ten minutes. The owner does not return, and no leader has a record of its last renewal.
    world.now.wall = Timestamp(1_000_600_000);
    world.fence(1);
    world.observed.since = world.now.boot;
    world.report(2, [(WEB, copy("1.5"))].into());
    world.report(3, [(WEB, copy("1.9"))].into());
    // 22.5 s until the copy counts as behind, 3 s until this is committed, 13 s until the owner has stopped.
    assert_eq!(choice(&mut world), "n3 from 109, loses 38 s");
    let (grain, epoch, node, snapshot) = (WEB, Epoch(1), NodeId(3), Some(Guid(109)));
    world.apply_ok(Command::PinCopyBase { grain, epoch, node, snapshot, silent: false });
    assert!(choice(&mut world).contains("would lose 11 min"), "{}", choice(&mut world));
    // A grain without a lease may have continued to run.
    let mut world = fenced("1.5", "1.9");
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    world.wait(600_000);
    let by = ConfirmedBy::Person { by: "kim".to_owned() };
    let (node, boot, until) = (NodeId(1), BootId(1), world.now.wall);
    world.apply_ok(Command::ConfirmNodeOff { node, boot, until, by });
    world.report(3, [(WEB, copy("1.9"))].into());
    assert!(choice(&mut world).contains("would lose 11 min"), "{}", choice(&mut world));
}

/// The disk with the data of the grain was replaced.
#[test]
fn grain_fails_over_within_loss_limit_when_owner_lost_its_data() {
    let mut world = TestCluster::web(&[2, 3]);
    world.now.wall = Timestamp(1_000_200_000);
    let (grain, epoch, at) = (WEB, Epoch(1), world.now.wall);
    world.apply_ok(Command::GrainStopped { grain, epoch, at, seen: None });
    world.report(1, Default::default());
    world.report(2, [(WEB, copy("1.5"))].into());
    world.report(3, [(WEB, copy("1.9"))].into());
    let ask = Work::Failover { grain, to: None, accept_loss: None, owner_is_off: false };
    let start = |work: &Work| {
        let (operation, work) = (OperationId(77), work.clone());
        Command::StartOperation { operation, work, definition: None }
    };
    assert!(matches!(world.apply_refused(start(&ask)), Refusal::OwnerAlive { .. }));
    for verified in [false, true] {
        world.apply_ok(Command::EpochRejected { grain, epoch, verified });
    }
    assert_eq!(choice(&mut world), "n3 from 109, loses 38 s");
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.max_data_loss = Span::from_secs(30);
    assert!(choice(&mut world).contains("would lose 39 s"), "{}", choice(&mut world));
    let accept_loss = Some(Span::from_secs(60));
    world.apply_ok(start(&Work::Failover { grain, to: None, accept_loss, owner_is_off: false }));
    assert_eq!(choice(&mut world), "n3 from 109, loses 38 s");
}

#[test]
fn clean_shutdown_limits_the_loss() {
    let mut world = TestCluster::web(&[2]);
    world.now.wall = Timestamp(1_000_020_000);
    world.apply_ok(Command::LeaveNode { node: NodeId(1), boot: BootId(1) });
    world.report(2, [(WEB, copy("1.9"))].into());
    assert_eq!(choice(&mut world), "n2 from 109, loses 11 s");
}

#[test]
fn failover_waits_for_replicated_final_snapshot_and_loses_nothing() {
    let mut world = TestCluster::web(&[2, 3]);
    world.now.wall = Timestamp(1_000_020_000);
    let mut last = data("1.9", true, Epoch(1));
    last.copies.insert(NodeId(2), copy_seen("1.9", world.now.wall, 0));
    world.report(1, [(WEB, last)].into());
    // The snapshot 1.9 was taken at second 9, after the grains had stopped.
    let leave = Command::LeaveNode { node: NodeId(1), boot: BootId(1) };
    world.propose(Proposal::own(Timestamp(1_000_008_500), leave)).outcome.unwrap();
    world.report(2, [(WEB, copy("1.5"))].into());
    world.report(3, [(WEB, copy("1.7"))].into());
    assert_eq!(choice(&mut world), "the leader waits for reports about all copies");
    let mut lost = world.clone();
    lost.wait(6_000);
    assert_eq!(
        choice(&mut lost),
        "n3 from 107, loses 1.5 s",
        "the leader still waits for reports after the limit"
    );
    world.report(2, [(WEB, copy("1.9"))].into());
    assert_eq!(choice(&mut world), "n2 from 109, loses 0 ms");
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let cause = plan.commands.iter().find_map(|command| {
        let Command::AssignGrain { cause, .. } = command else { return None };
        Some(cause)
    });
    assert_eq!(cause, Some(&AssignCause::Failover { loss: None }));
}

#[test]
fn confirmation_of_the_node_limits_the_loss() {
    let mut world = fenced("1.5", "1.9");
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    let by = ConfirmedBy::Person { by: "kim".to_owned() };
    let (node, boot, until) = (NodeId(1), BootId(1), Timestamp(1_000_030_000));
    world.apply_ok(Command::ConfirmNodeOff { node, boot, until, by });
    // Without the confirmation the owner could have written until now, second 50.
    assert_eq!(choice(&mut world), "n3 from 109, loses 21 s");
    // Under the lease the grain had stopped 13 s after the last renewal at second 20. The earlier of both times counts.
    world.cluster.grains.get_mut(&WEB).unwrap().armed = true;
    assert_eq!(choice(&mut world), "n3 from 109, loses 21 s");
    let off = world.cluster.nodes.get_mut(&NodeId(1)).unwrap().off.as_mut().unwrap();
    off.until = Timestamp(1_000_040_000);
    assert_eq!(choice(&mut world), "n3 from 109, loses 24 s");
    // An operator has confirmed that the node is off, so the delay of the policy does not apply.
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.after = Span::from_secs(3600);
    assert_eq!(choice(&mut world), "n3 from 109, loses 24 s");
    // A manual policy still leaves the failover to the operator.
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.mode = FailoverMode::Manual;
    assert!(choice(&mut world).contains("requires a manual failover"));
}
