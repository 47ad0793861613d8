//! Table tests of the lease.

use std::collections::BTreeMap;

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::node::{RenewalAnswer, RenewalStatus};
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::timing::Timing;

use super::{Lease, LeaseHolder, attested, renewal_verdict};
use crate::facts::observed::Observed;
use crate::fixture::TestCluster;
use crate::leader::plan_cluster;
use crate::state::cluster::Liveness;
use crate::state::rules::too_many_nodes_silent;

fn lease_state(granted: Option<u64>, now: u64) -> (bool, Option<u64>) {
    let (lease, timing) = (Lease { granted: granted.map(BootTime) }, Timing::default());
    let now = BootTime(now);
    (lease.is_held(timing, now), lease.deadline(timing).map(|at| at.0))
}

#[test]
fn lease_counts_from_send_time_and_expires_before_kill_deadline() {
    assert_eq!(lease_state(None, 0), (false, None));
    assert_eq!(lease_state(Some(1_000), 1_000), (true, Some(10_000)));
    assert_eq!(lease_state(Some(1_000), 6_999), (true, Some(10_000)));
    assert_eq!(lease_state(Some(1_000), 7_000), (false, Some(10_000)));
    assert_eq!(lease_state(Some(1_000), 99_000), (false, Some(10_000)));
}

fn answer(verdict: RenewalStatus, sent: u64, index: u64) -> RenewalAnswer {
    let (sent, confirmed) = (BootTime(sent), BTreeMap::new());
    RenewalAnswer { sent, verdict, index, wants_full: false, confirmed, silence: None }
}

#[test]
fn grant_counts_after_the_leaders_index_is_applied() {
    let granted =
        |lease_holder: &LeaseHolder| lease_holder.lease().granted.map(|granted| granted.0);
    let mut lease_holder = LeaseHolder::default();
    for (sent, index) in [(1_000, 5), (2_000, 7), (1_500, 7), (3_000, 9)] {
        lease_holder.answered(&answer(RenewalStatus::Granted, sent, index), BootTime(9_000));
    }
    assert_eq!(granted(&lease_holder), None);
    for (applied, expected, longer) in
        [(4, None, false), (5, Some(1_000), true), (8, Some(2_000), true), (8, Some(2_000), false)]
    {
        assert_eq!(lease_holder.applied(applied), longer, "{applied}");
        assert_eq!(granted(&lease_holder), expected, "{applied}");
    }
    // An older renewal does not shorten the lease, and a refusal has no effect.
    lease_holder.applied(9);
    lease_holder.answered(&answer(RenewalStatus::Granted, 500, 9), BootTime(9_000));
    for verdict in [RenewalStatus::Suspected, RenewalStatus::Unregistered, RenewalStatus::Removed] {
        lease_holder.answered(&answer(verdict, 8_000, 9), BootTime(9_000));
    }
    assert!(!lease_holder.applied(99));
    assert_eq!(granted(&lease_holder), Some(3_000));
    // A node that is far behind keeps the first grants and stores no more.
    for index in 100..200 {
        lease_holder
            .answered(&answer(RenewalStatus::Granted, index * 100, index), BootTime(90_000));
    }
    assert!(lease_holder.applied(199));
    assert_eq!(granted(&lease_holder), Some(13_100));
}

#[test]
fn closed_lease_lasts_until_its_latest_deadline_and_takes_no_pending_grant() {
    let (mut lease_holder, timing) = (LeaseHolder::default(), Timing::default());
    assert!(!lease_holder.close(timing, None, BootTime(0)));
    for (sent, index) in [(1_000, 5), (2_000, 7)] {
        lease_holder.answered(&answer(RenewalStatus::Granted, sent, index), BootTime(3_000));
    }
    lease_holder.applied(5);
    for (written, now, is_valid) in [
        (None, 9_999, true),
        (Some(4_000), 9_999, true),
        (Some(4_000), 10_000, false),
        (Some(20_000), 10_000, true),
    ] {
        let written = written.map(BootTime);
        assert_eq!(lease_holder.close(timing, written, BootTime(now)), is_valid, "{now}");
    }
    assert!(!lease_holder.applied(7));
}

#[test]
fn leader_answers_no_renewal_without_majority() {
    let world = TestCluster::nodes(3);
    let message = |confirmed| {
        renewal_verdict(&world.cluster, &world.observed, NodeId(1), BootId(1), confirmed)
    };
    assert_eq!(message(None), None);
    assert_eq!(
        message(Some(world.cluster.index + 1)),
        None,
        "the leader answers before it has applied all committed entries"
    );
    assert_eq!(message(Some(world.cluster.index)), Some(RenewalStatus::Granted));
}

fn verdict_of(world: &TestCluster, node: u64, boot: u64) -> RenewalStatus {
    let index = Some(world.cluster.index);
    renewal_verdict(&world.cluster, &world.observed, NodeId(node), BootId(boot), index).unwrap()
}

#[test]
fn leader_grants_nothing_after_deciding_to_suspect() {
    let mut world = TestCluster::nodes(3);
    let (node, boot) = (NodeId(3), BootId(1));
    let suspects = Command::SuspectNode { node, boot, last_contact: world.now.wall };
    let verdict_of = |world: &TestCluster, node, boot| {
        let index = Some(world.cluster.index);
        renewal_verdict(&world.cluster, &world.observed, NodeId(node), BootId(boot), index)
    };
    world.observed.record_decided(std::slice::from_ref(&suspects));
    // The node renews at the last moment, but the reported loss would count from before that.
    assert_eq!(verdict_of(&world, 3, 1), None);
    assert_eq!(verdict_of(&world, 3, 2), Some(RenewalStatus::Unregistered));
    assert_eq!(verdict_of(&world, 2, 1), Some(RenewalStatus::Granted));
    // It is unknown whether the command was committed, so it is proposed again although the node has renewed.
    world.report(3, Default::default());
    let again = |world: &TestCluster| {
        let plan = plan_cluster(&world.cluster, &world.observed, world.now);
        let mut commands = plan.commands.into_iter();
        commands.any(|it| matches!(it, Command::SuspectNode { node: of, .. } if of == node))
    };
    world.observed.refresh(&world.cluster, world.now);
    assert!(again(&world));
    // The command was certainly not proposed, so the renewal of the node counts.
    let mut failed = world.observed.clone();
    failed.record_not_proposed(&suspects);
    assert!(!failed.suspects(node, boot));
    // After the commit the node registers again, and no leader suspects this start.
    world.apply_ok(suspects);
    world.observed.refresh(&world.cluster, world.now);
    assert_eq!(verdict_of(&world, 3, 1), Some(RenewalStatus::Suspected));
    assert!(!world.observed.suspects(node, boot));
    assert!(!again(&world));
}

#[test]
fn only_the_registered_start_of_an_online_node_is_granted_a_lease() {
    let mut world = TestCluster::nodes(3);
    assert_eq!(verdict_of(&world, 1, 1), RenewalStatus::Granted);
    assert_eq!(verdict_of(&world, 1, 2), RenewalStatus::Unregistered);
    assert_eq!(verdict_of(&world, 9, 1), RenewalStatus::Removed);
    let (node, boot) = (NodeId(3), BootId(1));
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: world.now.wall });
    assert_eq!(verdict_of(&world, 3, 1), RenewalStatus::Suspected);
    let mut fenced = TestCluster::nodes(3);
    fenced.fence(3);
    assert_eq!(verdict_of(&fenced, 3, 1), RenewalStatus::Suspected);
    let mut away = TestCluster::nodes(3);
    away.apply_ok(Command::LeaveNode { node, boot });
    assert_eq!(verdict_of(&away, 3, 1), RenewalStatus::Unregistered);
    world.cluster.nodes.get_mut(&node).unwrap().boot = None;
    assert_eq!(verdict_of(&world, 3, 1), RenewalStatus::Unregistered);
}

#[test]
fn loss_includes_grants_of_the_previous_leader() {
    let mut world = TestCluster::nodes(3);
    world.report(1, Default::default());
    world.report(2, Default::default());
    let sent = world.now.wall;
    // Another node becomes leader and receives a renewal that was sent long before. It does not know what was granted
    // since.
    world.wait(20_000);
    world.observed.since = world.now.boot;
    world.observed.timers.clear();
    world.observed.refresh(&world.cluster, world.now);
    let began = world.now.wall;
    world.wait(5_000);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let verdict_for = |node| {
        let suspects = plan.commands.iter().find_map(|command| {
            let Command::SuspectNode { node: of, last_contact, .. } = command else { return None };
            (of.0 == node).then_some(*last_contact)
        });
        suspects.unwrap()
    };
    assert_ne!(verdict_for(1), sent);
    assert_eq!((verdict_for(1), verdict_for(2)), (began, began));
    // Node 3 has sent nothing to this leader, and its clock may be ahead.
    assert_eq!(verdict_for(3), began + super::CLOCKS_DIFFER_BY);
    // A renewal that was sent after the leader began counts with its own time.
    world.report(1, Default::default());
    let sent = world.now.wall;
    world.wait(5_000);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let of_one = Command::SuspectNode { node: NodeId(1), boot: BootId(1), last_contact: sent };
    assert!(plan.commands.contains(&of_one), "{:?}", plan.commands);
}

/// A reported loss begins and ends with these times, so an earlier one would make it too small.
#[test]
fn leader_takes_the_later_clock_for_the_begin_of_its_term() {
    let mut world = TestCluster::nodes(3);
    let began = world.now;
    world.observed = Observed::from(began);
    world.wait(100_000);
    for (wall_moved_by, expected) in [(0, 0), (-1_000, 0), (1_000, 1_000), (-200_000, -100_000)] {
        let now = Now { wall: Timestamp(world.now.wall.0 + wall_moved_by), ..world.now };
        let at = world.observed.began_at_latest(now).0 - began.wall.0;
        assert_eq!(at, expected, "wall clock moved by {wall_moved_by} ms");
    }
}

#[test]
fn unresponsive_majority_of_data_nodes_is_reported() {
    for (nodes, silent, expected) in [
        (1, 0, None),
        (2, 1, None),
        (2, 2, Some((2, 2))),
        (3, 1, None),
        (3, 2, Some((2, 3))),
        (4, 2, None),
        (4, 3, Some((3, 4))),
        (5, 3, Some((3, 5))),
    ] {
        let mut world = TestCluster::nodes(nodes);
        (1..=silent).for_each(|number| world.fence(number));
        assert_eq!(too_many_nodes_silent(&world.cluster), expected, "{silent} of {nodes}");
    }
}

#[test]
fn shut_down_node_does_not_count_as_unresponsive() {
    let mut world = TestCluster::nodes(3);
    world.fence(1);
    world.apply_ok(Command::LeaveNode { node: NodeId(2), boot: BootId(1) });
    assert_eq!(too_many_nodes_silent(&world.cluster), None);
}

/// Returns the commands about nodes that the leader proposes after this time without renewals.
fn after(world: &mut TestCluster, ms: u64) -> Vec<String> {
    world.wait(ms);
    world.observed.refresh(&world.cluster, world.now);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    plan.commands.iter().map(ToString::to_string).collect()
}

fn listening() -> TestCluster {
    let mut world = TestCluster::nodes(3);
    world.observed.since = world.now.boot;
    (1..=3).for_each(|number| world.report(number, Default::default()));
    world.observed.refresh(&world.cluster, world.now);
    world
}

#[test]
fn unresponsive_node_is_suspected_then_counted_down_then_fenced() {
    let mut world = listening();
    assert_eq!(after(&mut world, 2_999), Vec::<String>::new());
    world.report(1, Default::default());
    world.report(2, Default::default());
    assert_eq!(after(&mut world, 1), ["suspect node 3"]);
    let (node, boot) = (NodeId(3), BootId(1));
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: world.now.wall });
    for tick in 1..=8 {
        (1..=2).for_each(|number| world.report(number, Default::default()));
        assert_eq!(after(&mut world, 0), Vec::<String>::new(), "tick {tick}");
        (1..=2).for_each(|number| world.report(number, Default::default()));
        assert_eq!(
            after(&mut world, 2_000),
            [format!("advance the fence countdown of node 3 to tick {tick}")]
        );
        world.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick });
    }
    (1..=2).for_each(|number| world.report(number, Default::default()));
    assert_eq!(after(&mut world, 0), ["fence node 3"]);
}

#[test]
fn new_leader_measures_timeouts_from_start_of_its_observation() {
    let mut world = TestCluster::nodes(3);
    world.observed.since = world.now.boot;
    world.observed.refresh(&world.cluster, world.now);
    assert_eq!(after(&mut world, 2_999), Vec::<String>::new());
    assert_eq!(after(&mut world, 1).len(), 3);
}

#[test]
fn newly_registered_node_is_not_suspected() {
    let mut world = listening();
    world.wait(60_000);
    (1..=2).for_each(|number| world.report(number, Default::default()));
    let facts = world.cluster.nodes[&NodeId(3)].facts.clone();
    let addresses = world.cluster.nodes[&NodeId(3)].addresses.clone();
    world.apply_ok(Command::RegisterNode {
        node: NodeId(3),
        boot: BootId(2),
        addresses,
        facts,
        seal: None,
        again: false,
        seen: None,
    });
    assert_eq!(after(&mut world, 0), Vec::<String>::new());
    (1..=2).for_each(|number| world.report(number, Default::default()));
    assert_eq!(after(&mut world, 3_000), ["suspect node 1", "suspect node 2", "suspect node 3"]);
}

#[test]
fn guard_proof_ends_the_countdown_of_its_registration() {
    let mut world = TestCluster::nodes(3);
    let (node, boot) = (NodeId(3), BootId(2));
    let known = world.cluster.nodes[&node].clone();
    let seal = Some("sealed".to_owned());
    world.apply_ok(Command::RegisterNode {
        node,
        boot,
        addresses: known.addresses,
        facts: known.facts,
        seal,
        again: false,
        seen: None,
    });
    let word = |world: &TestCluster, boot, seal| attested(&world.cluster, node, boot, seal);
    // The proof has no effect as long as no countdown runs.
    assert_eq!(word(&world, boot, "sealed"), None);
    world.apply_refused(Command::ConfirmNodeStopped { node, boot });
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: world.now.wall });
    assert_eq!(word(&world, boot, "another"), None);
    assert_eq!(word(&world, BootId(1), "sealed"), None);
    assert_eq!(attested(&world.cluster, NodeId(2), BootId(1), "sealed"), None);
    assert_eq!(attested(&world.cluster, NodeId(9), boot, "sealed"), None);
    world.apply_refused(Command::ConfirmNodeStopped { node, boot: BootId(1) });
    let command = word(&world, boot, "sealed").unwrap();
    assert_eq!(command, Command::ConfirmNodeStopped { node, boot });
    world.apply_ok(command.clone());
    assert!(matches!(world.cluster.nodes[&node].liveness, Liveness::Fenced { .. }));
    assert_eq!(word(&world, boot, "sealed"), None);
    world.apply_refused(command);
}

#[test]
fn ticks_out_of_order_and_a_fence_before_the_last_tick_are_refused() {
    let mut world = TestCluster::nodes(3);
    let (node, boot) = (NodeId(3), BootId(1));
    world.apply_refused(Command::AdvanceFenceCountdown { node, boot, tick: 1 });
    world.apply_refused(Command::FenceNode { node, boot });
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: world.now.wall });
    world.apply_refused(Command::SuspectNode { node, boot, last_contact: world.now.wall });
    world.apply_refused(Command::AdvanceFenceCountdown { node, boot, tick: 2 });
    world.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick: 1 });
    world.apply_refused(Command::AdvanceFenceCountdown { node, boot, tick: 1 });
    world.apply_refused(Command::AdvanceFenceCountdown { node, boot: BootId(2), tick: 2 });
    for tick in 2..=7 {
        world.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick });
        world.apply_refused(Command::FenceNode { node, boot });
    }
    world.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick: 8 });
    world.apply_refused(Command::AdvanceFenceCountdown { node, boot, tick: 9 });
    world.apply_refused(Command::FenceNode { node, boot: BootId(7) });
    world.apply_ok(Command::FenceNode { node, boot });
}
