//! Table tests of reports that are late or arrive twice: they do not undo later decisions.

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::unit::Bytes;

use super::AT;
use crate::fixture::{TestCluster, WEB, new_node, snapshot};
use crate::state::cluster::{Outcome, Stage};
use scrap_schema::node::NodeRole;

const GRAIN: GrainId = WEB;
const EPOCH: Epoch = Epoch(1);

fn current_index(world: &TestCluster) -> Option<u64> {
    Some(world.cluster.index)
}

fn disarm() -> Command {
    Command::Disarm { node: None, until: None, by: "kim".to_owned() }
}

#[test]
fn stop_report_from_before_a_restart_is_refused() {
    let mut world = TestCluster::web(&[2]);
    let seen = current_index(&world);
    let operation = world.begin(Work::Restart { grain: GRAIN });
    let stopped = |seen| Command::GrainStopped { grain: GRAIN, epoch: EPOCH, at: AT, seen };
    world.apply_refused(stopped(seen));
    assert_eq!(world.grain_state(GRAIN).stage, Stage::Restarting { operation: Some(operation) });
    let seen = current_index(&world);
    world.apply_ok(stopped(seen));
    assert_eq!(world.grain_state(GRAIN).stage, Stage::Stable);
}

#[test]
fn start_report_from_before_a_stop_is_refused() {
    let mut world = TestCluster::web(&[2]);
    let seen = current_index(&world);
    world.apply_ok(Command::GrainStopped { grain: GRAIN, epoch: EPOCH, at: AT, seen });
    let started = |seen| Command::GrainStarted { grain: GRAIN, epoch: EPOCH, at: AT, seen };
    world.apply_refused(started(seen));
    assert_eq!(world.grain_state(GRAIN).started, None);
    let seen = current_index(&world);
    world.apply_ok(started(seen));
    // A report without `seen` is from an older version, and is accepted.
    world.apply_ok(Command::GrainStopped { grain: GRAIN, epoch: EPOCH, at: AT, seen: None });
}

#[test]
fn start_report_is_refused_during_a_hand_over() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Restart { grain: GRAIN });
    let (to, last, from, orphan) = (NodeId(2), snapshot("1.9#"), GrainId(9), None);
    for stage in [
        Stage::Quiescing { to, operation, ordered: 0 },
        Stage::Released { to, operation, last: last.clone(), stopping: AT },
        Stage::Restarting { operation: Some(operation) },
        Stage::Restoring { operation, snapshot: last.guid },
        Stage::Cloning { operation, from, snapshot: None, orphan },
    ] {
        let grain = world.cluster.grains.get_mut(&GRAIN).unwrap();
        (grain.started, grain.stage) = (None, stage);
        // The report does not count, even if the node has applied the whole log.
        let seen = current_index(&world);
        world.apply_refused(Command::GrainStarted { grain: GRAIN, epoch: EPOCH, at: AT, seen });
    }
}

#[test]
fn purge_is_refused_outside_the_trash() {
    let mut world = TestCluster::web(&[2]);
    let seen = current_index(&world);
    world.apply_ok(Command::GrainStopped { grain: GRAIN, epoch: EPOCH, at: AT, seen });
    world.apply_refused(Command::PurgeGrain { grain: GRAIN, if_index: None });
    assert!(world.cluster.grains.contains_key(&GRAIN));
}

#[test]
fn armed_report_is_refused_after_lease_requirements_changed() {
    let changes: [&dyn Fn(&mut TestCluster); 3] = [
        &|world| {
            world.apply_ok(disarm());
            world.apply_ok(Command::Arm { node: None, by: None });
        },
        &|world| {
            world.apply_ok(Command::Disarm {
                node: Some(NodeId(1)),
                until: None,
                by: "kim".into(),
            });
            world.apply_ok(Command::Arm { node: Some(NodeId(1)), by: None });
        },
        &|world| {
            world.apply_ok(Command::RemoveNode {
                node: NodeId(3),
                if_index: None,
                leave_orphans: false,
            });
            world.join(4, NodeRole::Data);
        },
    ];
    for change in changes {
        let mut world = TestCluster::web(&[2]);
        world.apply_ok(disarm());
        world.apply_ok(Command::DisableGrainLease { grain: GRAIN, epoch: EPOCH });
        world.apply_ok(Command::Arm { node: None, by: None });
        let armed = |seen| Command::GrainLeaseEnabled { grain: GRAIN, epoch: EPOCH, seen };
        let seen = current_index(&world);
        // Meanwhile the owner removes the deadline. It sets one again only when it has applied the last change.
        change(&mut world);
        world.apply_refused(armed(seen));
        assert!(!world.grain_state(GRAIN).armed);
        let seen = current_index(&world);
        world.apply_ok(armed(seen));
        assert!(world.grain_state(GRAIN).armed);
    }
}

#[test]
fn armed_report_is_refused_after_two_policy_changes() {
    let mut world = TestCluster::web(&[2]);
    world.apply_ok(disarm());
    world.apply_ok(Command::DisableGrainLease { grain: GRAIN, epoch: EPOCH });
    world.apply_ok(Command::Arm { node: None, by: None });
    let seen = current_index(&world);
    let name = world.grain_state(GRAIN).spec.policy.clone();
    let policy = world.cluster.policies[&name].policy.clone();
    let mut other = policy.clone();
    other.failover.mode = scrap_schema::spec::FailoverMode::Manual;
    let put = |policy| Command::PutPolicy { name: name.clone(), if_index: None, policy };
    world.apply_ok(put(other));
    world.apply_ok(put(policy));
    world.apply_refused(Command::GrainLeaseEnabled { grain: GRAIN, epoch: EPOCH, seen });
}

#[test]
fn late_registration_is_refused() {
    let mut world = TestCluster::nodes(3);
    let (node, facts) = (NodeId(2), new_node(2, NodeRole::Data));
    let register = |boot, seal: &str, again, seen| Command::RegisterNode {
        node,
        boot: BootId(boot),
        addresses: facts.addresses.clone(),
        facts: facts.facts.clone(),
        seal: Some(seal.to_owned()),
        again,
        seen,
    };
    let before = current_index(&world);
    world.apply_ok(register(7, "a", false, before));
    let after = current_index(&world);
    world.apply_ok(register(8, "b", true, after));
    world.apply_refused(register(7, "a", false, before));
    let known = &world.cluster.nodes[&node];
    assert_eq!((known.boot, known.seal.as_deref()), (Some(BootId(8)), Some("b")));
    // The same registration is known already.
    world.apply_ok(register(8, "b", true, after));
    world.apply_ok(Command::SuspectNode { node, boot: BootId(8), last_contact: AT });
    world.apply_refused(register(8, "b", true, after));
}

#[test]
fn repeated_registration_adds_the_facts_that_the_state_lacks() {
    let mut world = TestCluster::nodes(3);
    let (node, boot, new) = (NodeId(2), BootId(7), new_node(2, NodeRole::Data));
    let mut facts = new.facts;
    facts.second_networks = ["devices".parse().unwrap()].into();
    let register = |seen| Command::RegisterNode {
        node,
        boot,
        addresses: new.addresses.clone(),
        facts: facts.clone(),
        seal: None,
        again: false,
        seen,
    };
    let seen = current_index(&world);
    world.apply_ok(register(seen));
    world.cluster.nodes.get_mut(&node).unwrap().facts.second_networks.clear();
    assert_eq!(world.apply_ok(register(Some(0))), Outcome::Done);
    assert_eq!(world.cluster.nodes[&node].facts, facts);
    assert_eq!(world.apply_ok(register(Some(0))), Outcome::Unchanged);
    // This must not register an earlier start again.
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: AT });
    world.apply_refused(register(Some(0)));
}

#[test]
fn late_report_does_not_restore_a_removed_orphan() {
    let mut world = TestCluster::web(&[2]);
    let node = NodeId(2);
    let kept = |seen| Command::OrphanCreated {
        shared_until: None,
        grain: GRAIN,
        orphan_epoch: EPOCH,
        node,
        base: None,
        head: snapshot("1.3"),
        newer: Bytes(1),
        used: Bytes(2),
        seen,
    };
    let gone = |seen| Command::OrphanRemoved {
        grain: GRAIN,
        orphan_epoch: EPOCH,
        node,
        head_again: true,
        seen,
    };
    let first = current_index(&world);
    world.apply_ok(kept(first));
    let second = current_index(&world);
    world.apply_ok(gone(second));
    world.apply_refused(kept(first));
    assert!(world.cluster.orphans.is_empty());
    let third = current_index(&world);
    world.apply_ok(kept(third));
    world.apply_refused(gone(second));
    assert_eq!(world.cluster.orphans.len(), 1);
}
