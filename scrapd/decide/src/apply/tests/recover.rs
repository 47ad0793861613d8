//! Table tests of a recovery from n1: which nodes become stale, what waits, and what comes back.

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId, OperationId};
use scrap_schema::node::{NodeRole, RenewalStatus};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::time::BootTime;
use scrap_schema::unit::{Bytes, Span};

use crate::facts::observed::Observed;
use crate::fixture::{TestCluster, WEB, copy, new_node, snapshot, text};
use crate::leader::{lease, plan_cluster, voters};
use crate::state::cluster::{Liveness, generation_after};
use crate::state::refusal::Refusal;

const MAIL: GrainId = GrainId(2);
const EPOCHS: u64 = 1 << 32;

fn target(command: &Command) -> Option<NodeId> {
    if let Command::AssignGrain { grain: MAIL, to, .. } = command { Some(*to) } else { None }
}

fn recover(world: &mut TestCluster, generation: u64) {
    world.apply_ok(Command::RecoverCluster { generation, node: NodeId(1) });
}

/// `web` is on n1 with a copy on n2, `mail` on n2 with a copy on n1. Then the cluster is recovered from n1.
fn recovered() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    world.grain(MAIL, "mail", 2, &[1]);
    recover(&mut world, 1);
    world
}

#[test]
fn recovery_makes_others_stale_and_waits_for_confirmation() {
    let mut world = recovered();
    for node in [2, 3] {
        let node = &world.cluster.nodes[&NodeId(node)];
        assert!(world.cluster.is_stale_generation(node) && !node.liveness.is_online(), "{node:?}");
    }
    assert_eq!(voters::wanted(&world.cluster), 1);
    assert_eq!(
        crate::state::rules::too_many_nodes_silent(&world.cluster),
        None,
        "nodes that the recovery has excluded count as unresponsive"
    );
    for (grain, owner) in [(WEB, 1), (MAIL, 2)] {
        let grain = world.grain_state(grain);
        assert_eq!((grain.owner, grain.epoch), (Some(NodeId(owner)), Epoch(EPOCHS + 1)));
        assert!(!grain.armed && grain.started.is_none(), "{grain:?}");
    }
    world.observed.since = BootTime(0);
    world.report(1, [(MAIL, copy("1.5"))].into());
    world.wait(3_600_000);
    world.report(1, [(MAIL, copy("1.5"))].into());
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let moves = plan.commands.iter().any(|it| matches!(it, Command::AssignGrain { .. }));
    assert!(!moves, "{plan:?}");
    let waits = plan.waiting.iter().any(|it| it.reason.kind() == "needs-word");
    assert!(waits, "{plan:?}");

    // At most the hour since the last copy is lost, and the operator accepts that.
    let (to, accept_loss) = (None, Some(Span::from_secs(7200)));
    let work = Work::Failover { grain: MAIL, to, accept_loss, owner_is_off: true };
    world.begin(work);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let to = plan.commands.iter().find_map(target);
    assert_eq!(to, Some(NodeId(1)), "{plan:?}");
}

#[test]
fn recovery_leaves_an_unplaced_grain_consistent() {
    let mut world = TestCluster::web(&[2]);
    let (operation, definition) = (OperationId(7), text("mail"));
    world.apply_ok(Command::CreateGrain { grain: MAIL, operation, definition });
    recover(&mut world, 1);
    assert_eq!(crate::state::check::check_invariants(&world.cluster), []);
}

#[test]
fn recovery_is_applied_once_per_generation() {
    let mut world = recovered();
    let before = world.cluster.clone();
    recover(&mut world, 1);
    assert_eq!(world.grain_state(WEB).epoch, before.grains[&WEB].epoch);
    world.apply_refused(Command::RecoverCluster { generation: 0, node: NodeId(1) });
    // The other survivor cannot be recovered afterwards either.
    world.apply_refused(Command::RecoverCluster { generation: 1, node: NodeId(2) });
    recover(&mut world, 2);
    assert_eq!(world.grain_state(WEB).epoch, Epoch(2 * EPOCHS + 1));
}

/// Each survivor is recovered because the other one seems to be lost. One generation is higher, and no epoch belongs to
/// both.
#[test]
fn independent_recoveries_share_no_generation_or_epoch() {
    let after = |held, node| generation_after(held, NodeId(node));
    assert_eq!(
        [after(0, 1), after(0, 2), after(1, 2), after(1_002, 1)],
        [1_001, 1_002, 1_002, 2_001]
    );
    let mut worlds = [TestCluster::web(&[2]), TestCluster::web(&[2])];
    let mut last = Vec::new();
    for (world, node) in worlds.iter_mut().zip([1, 2]) {
        let (generation, node) = (after(0, node), NodeId(node));
        world.apply_ok(Command::RecoverCluster { generation, node });
        last.push((generation, world.grain_state(WEB).epoch));
    }
    assert_eq!(last, [(1_001, Epoch(1_001 * EPOCHS + 1)), (1_002, Epoch(1_002 * EPOCHS + 1))]);
}

#[test]
fn recovery_fails_running_operations() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    recover(&mut world, 1);
    assert_eq!(world.cluster.operations[&operation].state, OperationState::Failed);
    assert_eq!(world.grain_state(WEB).operation, None);
}

#[test]
fn stale_node_gets_no_lease_and_joins_as_another_node() {
    let mut world = recovered();
    let (node, boot) = (NodeId(2), BootId(1));
    let index = Some(world.cluster.index);
    assert_eq!(
        lease::renewal_verdict(&world.cluster, &Observed::default(), node, boot, index),
        Some(RenewalStatus::Removed)
    );
    let new = new_node(2, NodeRole::Data);
    let (addresses, facts) = (new.addresses.clone(), new.facts.clone());
    let register = |node, boot| {
        let (addresses, facts) = (addresses.clone(), facts.clone());
        Command::RegisterNode { node, boot, addresses, facts, seal: None, again: false, seen: None }
    };
    world.apply_refused(register(node, BootId(2)));
    world.apply_ok(Command::AddNode { node: new, token: None });
    let names: Vec<String> = world.cluster.nodes.values().map(|it| it.name.to_string()).collect();
    assert_eq!(names, ["n1", "n2-left-2", "n3", "n2"]);
    world.apply_ok(register(NodeId(4), BootId(1)));
    assert_eq!(world.cluster.nodes[&NodeId(4)].liveness, Liveness::Online);
    assert_eq!(world.cluster.members().count(), 2);
}

#[test]
fn data_of_a_rejoined_machine_is_reported_by_its_new_node() {
    let mut world = TestCluster::web(&[2]);
    world.grain(MAIL, "mail", 2, &[]);
    recover(&mut world, 1);
    world.join(4, NodeRole::Data);
    world.observed.since = BootTime(0);
    world.report(1, [].into());
    world.report(4, [(MAIL, copy("1.7"))].into());
    world.begin(Work::Failover { grain: MAIL, to: None, accept_loss: None, owner_is_off: true });
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let to = plan.commands.iter().find_map(target);
    assert_eq!(to, Some(NodeId(4)), "{plan:?}");
}

fn orphan(node: u64) -> Command {
    Command::OrphanCreated {
        shared_until: None,
        grain: WEB,
        orphan_epoch: Epoch(1),
        node: NodeId(node),
        base: None,
        head: snapshot("1.9"),
        newer: Bytes(5),
        used: Bytes(7),
        seen: None,
    }
}

#[test]
fn orphan_of_a_machine_that_joins_again_is_listed_once_and_its_old_node_can_be_removed() {
    let mut world = TestCluster::web(&[3]);
    world.apply_ok(orphan(2));
    recover(&mut world, 1);
    world.join(4, NodeRole::Data);
    world.apply_ok(orphan(4));
    let nodes: Vec<_> = world.cluster.orphans.keys().map(|key| key.node).collect();
    assert_eq!(nodes, [NodeId(4)]);
    world.apply_ok(Command::RemoveNode { node: NodeId(2), if_index: None, leave_orphans: false });
}

#[test]
fn orphan_of_a_node_that_was_left_behind_is_taken_off_the_list_at_once() {
    let mut world = TestCluster::web(&[3]);
    world.apply_ok(orphan(2));
    recover(&mut world, 1);
    let node = NodeId(2);
    let remove = Command::RemoveNode { node, if_index: None, leave_orphans: false };
    assert!(matches!(world.apply_refused(remove.clone()), Refusal::InUse { .. }));
    let operation = world.begin(Work::Discard { of: WEB, epoch: Epoch(1), node, by: None });
    assert_eq!(world.cluster.operations[&operation].state, OperationState::Succeeded);
    assert!(world.cluster.orphans.is_empty());
    world.apply_ok(remove);
}
