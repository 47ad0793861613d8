//! Table tests of data that SCRAP does not copy, because an administrator has created a dataset for it.

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::ChildDatasets;
use scrap_schema::operation::Work;
use scrap_schema::unit::Bytes;

use super::failover;
use crate::fixture::{TestCluster, WEB, data};
use crate::leader::{BlockedReason, plan_cluster};
use crate::state::cluster::Outcome;
use crate::state::refusal::{Refusal, UNCOPIED_DATA};

/// Returns the report of a node that has one child dataset of this size, or none.
fn found(node: u64, mib: u64) -> Command {
    let names = vec!["tank/db".to_owned()];
    let datasets = (mib > 0).then_some(ChildDatasets { names, used: Bytes(mib << 20) });
    Command::ChildDatasetsFound { grain: WEB, node: NodeId(node), datasets }
}

/// Returns the messages of all events of the last entry.
fn messages(world: &TestCluster) -> Vec<String> {
    let events = world.cluster.events.range((world.cluster.index, 0)..);
    events.map(|(_, event)| event.message.clone()).collect()
}

#[test]
fn new_child_datasets_cause_events_and_larger_ones_do_not() {
    let mut world = TestCluster::web(&[2]);
    for (mib, outcome, expected) in [
        (0, Outcome::Unchanged, None),
        (
            3,
            Outcome::Done,
            Some(
                "grain web: 3.0 MiB in dataset `tank/db` on node n1 is not copied to other nodes, because SCRAP did not create it",
            ),
        ),
        (3, Outcome::Unchanged, None),
        (9, Outcome::Done, None),
        (0, Outcome::Done, Some("grain web: node n1 has no data any more that is not copied")),
    ] {
        assert_eq!(world.apply_ok(found(1, mib)), outcome, "{mib}");
        assert_eq!(messages(&world), expected.into_iter().collect::<Vec<_>>(), "{mib}");
    }
    world.apply_refused(found(9, 1));
}

#[test]
fn failover_names_the_data_that_it_leaves_behind() {
    let mut world = TestCluster::web(&[2]);
    world.apply_ok(found(1, 3));
    world.fence(1);
    world.apply_ok(failover(2, "1.1"));
    let [message] = messages(&world).try_into().unwrap();
    assert!(
        message.ends_with("; not copied: 3.0 MiB in dataset `tank/db` on node n1"),
        "{message}"
    );
    // A failover deletes nothing on the old node.
    assert!(world.grain_state(WEB).child_datasets.contains_key(&NodeId(1)));
}

#[test]
fn drain_moves_no_grain_whose_data_would_stay() {
    let mut world = TestCluster::web(&[2]);
    world.apply_ok(found(1, 3));
    world.begin(Work::Drain { node: NodeId(1) });
    let mut plan = |mib| {
        world.apply_ok(found(1, mib));
        world.report(1, [(WEB, data("1.9", true, Epoch(1)))].into());
        world.observed.refresh(&world.cluster, world.now);
        plan_cluster(&world.cluster, &world.observed, world.now)
    };
    let waits = plan(3);
    let stays = |reason: &BlockedReason| matches!(reason, BlockedReason::LeavesData { .. });
    assert!(waits.waiting.iter().any(|it| stays(&it.reason)), "{waits:?}");
    let moves = |command: &Command| matches!(command, Command::BeginMigration { .. });
    assert!(!waits.commands.iter().any(moves), "{waits:?}");
    let goes_on = plan(0);
    assert!(goes_on.commands.iter().any(moves), "{goes_on:?}");
}

#[test]
fn node_with_the_only_copy_of_data_is_not_removed() {
    let mut world = TestCluster::web(&[2]);
    world.apply_ok(found(3, 3));
    let remove =
        |leave_orphans| Command::RemoveNode { node: NodeId(3), if_index: None, leave_orphans };
    let refusal = world.apply_refused(remove(false));
    assert!(matches!(&refusal, Refusal::InUse { by, .. } if by.starts_with(UNCOPIED_DATA)));
    world.apply_ok(remove(true));
    assert!(world.grain_state(WEB).child_datasets.is_empty());
}
