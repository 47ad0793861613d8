//! Table tests of confirmations that nodes are off.

use scrap_schema::command::Command;
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::fixture::{TestCluster, registration};
use crate::state::cluster::{Liveness, Outcome};
use crate::state::refusal::Refusal;
use crate::state::rules::too_many_nodes_silent;

fn off(world: &TestCluster, number: u64, boot: u64) -> Command {
    let by = ConfirmedBy::Person { by: "kim".to_owned() };
    Command::ConfirmNodeOff { node: NodeId(number), boot: BootId(boot), until: world.now.wall, by }
}

fn suspect(world: &mut TestCluster, number: u64) {
    let (node, boot) = (NodeId(number), BootId(1));
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: world.now.wall });
}

#[test]
fn confirmation_ends_the_countdown() {
    let mut world = TestCluster::nodes(3);
    suspect(&mut world, 3);
    assert_eq!(world.apply_ok(off(&world.clone(), 3, 1)), Outcome::Done);
    let node = &world.cluster.nodes[&NodeId(3)];
    assert!(node.liveness.is_surely_stopped() && node.off.is_some());
    // A second confirmation changes nothing, and the countdown cannot continue.
    assert_eq!(world.apply_ok(off(&world.clone(), 3, 1)), Outcome::Unchanged);
    let (node, boot) = (NodeId(3), BootId(1));
    world.apply_refused(Command::AdvanceFenceCountdown { node, boot, tick: 1 });
    world.apply_refused(Command::FenceNode { node, boot });
}

#[test]
fn confirmation_is_stored_for_fenced_and_shut_down_nodes() {
    let mut world = TestCluster::nodes(3);
    world.fence(3);
    world.apply_ok(off(&world.clone(), 3, 1));
    world.apply_ok(Command::LeaveNode { node: NodeId(2), boot: BootId(1) });
    world.apply_ok(off(&world.clone(), 2, 1));
    assert!(matches!(world.cluster.nodes[&NodeId(2)].liveness, Liveness::ShutDown { .. }));
    assert!(world.cluster.nodes.values().skip(1).all(|node| node.off.is_some()));
}

#[test]
fn confirmation_is_refused_for_online_node_or_other_start() {
    let mut world = TestCluster::nodes(3);
    let alive = world.apply_refused(off(&world.clone(), 3, 1));
    assert_eq!(alive.to_string(), "node `n3` is online: its lease is renewed");
    suspect(&mut world, 3);
    assert!(matches!(world.apply_refused(off(&world.clone(), 3, 2)), Refusal::OutOfDate { .. }));
    assert!(matches!(world.apply_refused(off(&world.clone(), 9, 1)), Refusal::NotFound { .. }));
}

#[test]
fn registration_clears_the_confirmation() {
    let mut world = TestCluster::nodes(3);
    suspect(&mut world, 3);
    world.apply_ok(off(&world.clone(), 3, 1));
    let node = world.cluster.nodes[&NodeId(3)].clone();
    world.apply_ok(registration(node.id, BootId(2), node.addresses, node.facts));
    let node = &world.cluster.nodes[&NodeId(3)];
    assert!(node.liveness.is_online() && node.off.is_none());
    // A confirmation for the earlier start does not apply to this one.
    world.apply_ok(Command::SuspectNode {
        node: NodeId(3),
        boot: BootId(2),
        last_contact: world.now.wall,
    });
    world.apply_refused(off(&world.clone(), 3, 1));
}

fn grace(boot: u64, renewed_until: Option<Timestamp>) -> Command {
    Command::GrantColdStartGrace { node: NodeId(3), boot: BootId(boot), renewed_until }
}

#[test]
fn cold_start_grace_lowers_the_time_of_the_last_renewal() {
    let mut world = TestCluster::nodes(3);
    suspect(&mut world, 3);
    let last_contact =
        |world: &TestCluster| world.cluster.nodes[&NodeId(3)].liveness.last_contact();
    let (before, minute) = (last_contact(&world).unwrap(), Span::from_secs(60));
    world.apply_ok(grace(1, None));
    assert_eq!(last_contact(&world), Some(before));
    assert_eq!(world.apply_ok(grace(1, Some(before - minute))), Outcome::Done);
    assert_eq!(last_contact(&world), Some(before - minute));
    assert_eq!(world.apply_ok(grace(1, Some(before))), Outcome::Unchanged);
    assert_eq!(last_contact(&world), Some(before - minute));
}

#[test]
fn cold_start_grace_is_granted_once_until_registration() {
    let mut world = TestCluster::nodes(3);
    let wait_for = |boot| grace(boot, None);
    world.apply_refused(wait_for(1));
    suspect(&mut world, 3);
    world.apply_refused(wait_for(2));
    assert_eq!(world.apply_ok(wait_for(1)), Outcome::Done);
    assert_eq!(world.apply_ok(wait_for(1)), Outcome::Unchanged);
    let node = world.cluster.nodes[&NodeId(3)].clone();
    assert_eq!(node.cold_start_since, Some(world.now.wall));
    world.apply_ok(registration(node.id, BootId(2), node.addresses, node.facts));
    assert_eq!(world.cluster.nodes[&NodeId(3)].cold_start_since, None);
}

#[test]
fn node_confirmed_off_by_operator_does_not_count_as_unresponsive() {
    let mut world = TestCluster::nodes(3);
    (2..=3).for_each(|number| suspect(&mut world, number));
    assert_eq!(too_many_nodes_silent(&world.cluster), Some((2, 3)));
    world.apply_ok(off(&world.clone(), 3, 1));
    assert_eq!(too_many_nodes_silent(&world.cluster), None);
}
