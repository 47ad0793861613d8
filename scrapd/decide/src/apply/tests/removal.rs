//! Table tests of the removal of nodes, and of the orphans and copies on them.

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::unit::Bytes;

use super::AT;
use crate::apply::removal_refusals;
use crate::fixture::{TestCluster, WEB, snapshot};
use crate::state::refusal::Refusal;

#[test]
fn removal_is_refused_if_the_node_is_needed() {
    let remove =
        |number| Command::RemoveNode { node: NodeId(number), if_index: None, leave_orphans: false };
    let mut world = TestCluster::web(&[2]);
    assert!(
        matches!(world.apply_refused(remove(1)), Refusal::InUse { by, .. } if by == "grain web")
    );
    let mut silent = world.clone();
    silent.fence(1);
    let (node, grain) = ("n1".to_owned(), "web".parse().unwrap());
    assert_eq!(silent.apply_refused(remove(1)), Refusal::StillOwns { node, grain });
    let mut trashed = world.clone();
    trashed.apply_ok(Command::TrashGrain { grain: WEB, if_index: None, keep_until: AT });
    let Refusal::InUse { by, .. } = trashed.apply_refused(remove(1)) else {
        panic!("wrong reason to refuse the removal")
    };
    assert_eq!(by, "grain web, which is in the trash");
    let stale = Command::RemoveNode { node: NodeId(3), if_index: Some(0), leave_orphans: false };
    assert!(matches!(world.apply_refused(stale), Refusal::Changed { .. }));
    let mut dead = world.clone();
    dead.fence(3);
    let no_majority = Refusal::NodeNeeded {
        node: "n2".to_owned(),
        why: "the other nodes would have no majority, with 1 of 2 possible voters online"
            .to_owned(),
    };
    assert_eq!(dead.apply_refused(remove(2)), no_majority);
    dead.apply_ok(remove(3));
    let mut four = TestCluster::nodes(4);
    four.grain(WEB, "web", 1, &[2]);
    four.fence(1);
    let last_copy = Refusal::NodeNeeded {
        node: "n2".to_owned(),
        why: "it has the only reachable copy of grain web".to_owned(),
    };
    assert_eq!(four.apply_refused(remove(2)), last_copy);
    world.apply_ok(remove(2));
    assert!(world.grain_state(WEB).standbys.is_empty());
    world.apply_ok(remove(3));
    let mut alone = TestCluster::nodes(1);
    assert!(matches!(alone.apply_refused(remove(1)), Refusal::LastNode { .. }));
}

#[test]
fn workers_do_not_count_for_the_majority() {
    let remove =
        |number| Command::RemoveNode { node: NodeId(number), if_index: None, leave_orphans: false };
    let with_workers = |workers: &[u64]| {
        let mut world = TestCluster::nodes(3);
        let nodes = world.cluster.nodes.values_mut();
        nodes.for_each(|node| node.worker = workers.contains(&node.id.0));
        world
    };
    assert!(matches!(with_workers(&[2, 3]).apply_refused(remove(1)), Refusal::LastNode { .. }));
    // The cluster was recovered from the first worker.
    assert!(matches!(
        with_workers(&[1, 2, 3]).apply_refused(remove(1)),
        Refusal::NodeNeeded { .. }
    ));
    // A compromised worker can be removed, whichever other nodes are offline.
    let mut half = with_workers(&[3]);
    half.fence(2);
    half.apply_ok(remove(3));
}

fn orphan(node: u64) -> Command {
    Command::OrphanCreated {
        shared_until: None,
        grain: WEB,
        orphan_epoch: Epoch(1),
        node: NodeId(node),
        base: None,
        head: snapshot("1.1"),
        newer: Bytes(5),
        used: Bytes(7),
        seen: None,
    }
}

#[test]
fn removal_with_orphans_needs_a_confirmation() {
    let mut world = TestCluster::web(&[2]);
    let node = NodeId(3);
    world.apply_ok(orphan(3));
    let remove = |leave_orphans| Command::RemoveNode { node, if_index: None, leave_orphans };
    let Refusal::InUse { by, .. } = world.apply_refused(remove(false)) else {
        panic!("wrong reason to refuse the removal")
    };
    assert_eq!(by, "orphans that exist only there: web of epoch 1");
    world.apply_ok(remove(true));
    let kept: Vec<_> =
        world.cluster.orphans.values().map(|orphan| orphan.left_on.clone()).collect();
    assert_eq!(kept, [Some("n3".parse().unwrap())]);
    // The same machine reports the same data as another node. It can be used again there.
    world.join(4, NodeRole::Data);
    world.apply_ok(orphan(4));
    let nodes: Vec<_> = world.cluster.orphans.keys().map(|key| key.node).collect();
    assert_eq!(nodes, [NodeId(4)]);
}

#[test]
fn all_reasons_against_a_removal_are_returned_at_once() {
    let mut world = TestCluster::web(&[2]);
    world.grain(GrainId(2), "mail", 2, &[3]);
    world.apply_ok(orphan(2));
    world.fence(1);
    let node = NodeId(2);
    let reasons = |world: &TestCluster, leave_orphans| -> Vec<String> {
        let refusals = removal_refusals(&world.cluster, node, leave_orphans);
        refusals.iter().map(ToString::to_string).collect()
    };
    let mail = "node `n2` is still used by grain mail";
    let needed = [
        "node `n2` cannot be removed: the other nodes would have no majority, with 1 of 2 possible voters online",
        "node `n2` cannot be removed: it has the only reachable copy of grain web",
    ];
    let orphans = "node `n2` is still used by orphans that exist only there: web of epoch 1";
    assert_eq!(reasons(&world, false), [mail, orphans, needed[0], needed[1]]);
    assert_eq!(reasons(&world, true), [mail, needed[0], needed[1]]);
    // The command is refused with the first reason.
    let remove = Command::RemoveNode { node, if_index: None, leave_orphans: false };
    assert_eq!(world.apply_refused(remove).to_string(), mail);
}

/// The state is from an earlier version, or the machine joined under another name.
#[test]
fn node_is_removed_with_its_orphan_when_another_member_reports_the_same_data() {
    let mut world = TestCluster::web(&[2]);
    for node in [3, 2] {
        world.apply_ok(orphan(node));
    }
    let node = NodeId(3);
    world.apply_ok(Command::RemoveNode { node, if_index: None, leave_orphans: false });
    let kept: Vec<_> =
        world.cluster.orphans.values().map(|it| (it.key.node, &it.left_on)).collect();
    assert_eq!(kept, [(NodeId(2), &None)]);
}

#[test]
fn orphan_of_a_removed_node_is_taken_off_the_list_at_once() {
    let mut world = TestCluster::web(&[2]);
    world.apply_ok(orphan(3));
    let node = NodeId(3);
    world.apply_ok(Command::RemoveNode { node, if_index: None, leave_orphans: true });
    let promoted = Work::Promote { grain: WEB, epoch: Epoch(1), node };
    let promote =
        Command::StartOperation { operation: OperationId(7), work: promoted, definition: None };
    assert!(matches!(world.apply_refused(promote), Refusal::NodeUnfit { .. }));
    let operation = world.begin(Work::Discard { of: WEB, epoch: Epoch(1), node, by: None });
    assert!(world.cluster.orphans.is_empty());
    let ended = &world.cluster.operations[&operation];
    assert_eq!(ended.state, OperationState::Succeeded);
    let message = &ended.summary.message;
    assert!(
        message.contains("node n3 was removed from the cluster; its data may still"),
        "{message}"
    );
}
