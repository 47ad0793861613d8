//! Table tests of the order of the snapshots and streams of a grain and its volume.

use scrap_schema::id::NodeId;
use scrap_schema::unit::Span;

use super::{head, held, host, running};
use crate::fixture::{PHOTOS, TestCluster, WEB, line};
use crate::node::{CopyFacts, DataFacts, HostAction, plan_node};

#[test]
fn copy_of_a_grain_does_not_overtake_that_of_its_volume() {
    // The snapshots of the volume, those of its copy, and the plan. The copy of the grain lacks 1.5.
    for (own, copied, expected) in [
        ("1.4", "1.4", "snapshot photos"),
        ("1.4 1.5", "1.4", "send photos"),
        ("1.4 1.5", "1.4 1.5", "send web"),
        ("1.4 1.5", "", "send web, send photos"),
    ] {
        let mut world = TestCluster::web(&[2]);
        world.mount_photos();
        let mut host = host(&world, 1_000);
        host.runs.insert(WEB, running(1, true));
        for (id, own, copied) in [(WEB, "1.4 1.5", "1.4"), (PHOTOS, own, copied)] {
            host.data.insert(id, DataFacts { held: held(2, "1.4"), ..head(own, 1) });
            let snapshots = Some(line(copied).iter().map(|it| it.guid).collect());
            host.copies.insert((id, NodeId(2)), CopyFacts { snapshots, ..CopyFacts::default() });
        }
        world.now.wall = host.data[&WEB].snapshots[1].created;
        let mut found = Vec::new();
        for action in plan_node(NodeId(1), &world.cluster, &host, world.now) {
            if let HostAction::Snapshot { grain, .. } | HostAction::Send { grain, .. } = &action {
                let verb = action.to_string().split(' ').next().unwrap().to_owned();
                found.push(format!("{verb} {}", world.cluster.grain_name(*grain)));
            }
        }
        assert_eq!(found.join(", "), expected, "{own} / {copied}");
    }
}

#[test]
fn measurements_do_not_starve_the_snapshot_of_a_volume() {
    let mut world = TestCluster::web(&[2]);
    world.mount_photos();
    let mut host = host(&world, 1_000);
    host.runs.insert(WEB, running(1, true));
    // Both are due for a measurement. Only in the second case, the volume lacks the counterpart of 1.5.
    for (of_grain, is_overdue) in [("1.4", false), ("1.4 1.5", true)] {
        for (id, own) in [(WEB, of_grain), (PHOTOS, "1.4")] {
            host.data.insert(id, DataFacts { held: held(2, "1.4"), dirty: None, ..head(own, 1) });
            let snapshots = Some(line("1.4").iter().map(|it| it.guid).collect());
            host.copies.insert((id, NodeId(2)), CopyFacts { snapshots, ..CopyFacts::default() });
        }
        world.now.wall = host.data[&WEB].snapshots[0].created + Span::from_secs(600);
        let plan = plan_node(NodeId(1), &world.cluster, &host, world.now);
        let measures = plan.contains(&HostAction::MeasureWrites { grain: PHOTOS });
        let takes = plan.iter().any(|it| matches!(it, HostAction::Snapshot { grain: PHOTOS, .. }));
        assert_eq!((measures, takes), (!is_overdue, is_overdue), "{plan:?}");
    }
}
