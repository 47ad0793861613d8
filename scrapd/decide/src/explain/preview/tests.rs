//! Tests of the previews.

use scrap_schema::id::NodeId;

use super::*;
use crate::fixture::{TestCluster, WEB};

#[test]
fn migration_names_what_is_not_copied() {
    let world = TestCluster::web(&[2]);
    let (web, to) = (world.grain_state(WEB), Some(NodeId(2)));
    let device = ["the special file `dev/null`".to_owned()];
    for (left_out, expected) in [
        (Some(&[][..]), ": nothing is lost"),
        (Some(&device[..]), ", without the special file `dev/null`"),
        (None, ""),
    ] {
        let preview = migrate(world.planner_input(), web, to, left_out);
        assert_eq!(preview.steps[2], format!("copy the final snapshot to node n2{expected}"));
    }
}

#[test]
fn expected_downtime_is_at_least_that_of_the_last_migration() {
    let mut world = TestCluster::web(&[2]);
    let to = Some(NodeId(2));
    let expected = |world: &TestCluster| {
        let grain = world.grain_state(WEB);
        migrate(world.planner_input(), grain, to, None).expected_downtime_ms
    };
    assert_eq!(expected(&world), Some(SWITCH_MS));
    let operation = world.begin(Work::Migrate { grain: WEB, to });
    let record = world.cluster.operations.get_mut(&operation).unwrap();
    record.summary.downtime_ms = Some(6_700);
    assert_eq!(expected(&world), Some(6_700));
}
