//! Table tests of a machine that was stale after a recovery and joined again as another node, with its old data.

use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::node::NodeRole;
use scrap_schema::unit::Bytes;

use super::{Dirty, head, host, orders, standby};
use crate::fixture::{TestCluster, WEB};
use crate::node::DataFacts;

/// `web` was on n2 with a copy on n1. The cluster was recovered from n1, and n4 is the machine that was n2.
fn recovered() -> TestCluster {
    let mut world = TestCluster::nodes(3);
    world.grain(WEB, "web", 2, &[1]);
    world.apply_ok(Command::RecoverCluster { generation: 1, node: NodeId(1) });
    world.join(4, NodeRole::Data);
    world
}

fn at(world: &TestCluster, data: DataFacts) -> Vec<String> {
    let mut host = host(world, 1_000);
    host.data.insert(WEB, data);
    orders(world, 4, &host)
}

#[test]
fn head_of_a_stale_owner_becomes_a_complete_copy() {
    let world = recovered();
    let looked = |snapshots, bytes| {
        let dirty = Some(Dirty { bytes: Bytes(bytes), at: world.now.wall, probed: world.now.boot });
        at(&world, DataFacts { dirty, ..head(snapshots, 1) })
    };
    assert_eq!(at(&world, head("1.1 1.2", 1)), ["measure the writes of web"]);
    assert_eq!(looked("1.1 1.2", 0), ["demote web to a copy"]);
    for (snapshots, bytes) in [("1.1 1.2", 9), ("", 9), ("", 0)] {
        let orders = looked(snapshots, bytes);
        assert!(orders.len() == 1 && orders[0].starts_with("snapshot web"), "{orders:?}");
    }
}

#[test]
fn copies_stay_while_the_owner_is_stale() {
    let epoch = recovered().grain_state(WEB).epoch.0;
    assert_eq!(at(&recovered(), standby("1.1 1.2", epoch)), [""; 0]);
}
