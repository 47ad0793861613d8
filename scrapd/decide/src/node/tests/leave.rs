//! Table tests of a clean shutdown: which snapshots are taken, and which copies the node waits for.

use scrap_schema::id::NodeId;
use scrap_schema::operation::Work;
use scrap_schema::time::BootTime;

use super::{CopyFacts, HostFacts, TestCluster, WEB, head, host, line};
use crate::node::{last_states, only_here, unsaved};
use crate::state::cluster::Stage;

#[test]
fn only_the_owner_takes_last_snapshots() {
    let mut world = TestCluster::web(&[2]);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1 1.2", 1));
    let frozen =
        |world: &TestCluster, node| last_states(NodeId(node), &world.cluster, &facts).len();
    assert_eq!((frozen(&world, 1), frozen(&world, 2)), (1, 0));
    world.begin(Work::Restart { grain: WEB });
    assert!(matches!(world.grain_state(WEB).stage, Stage::Restarting { .. }));
    assert_eq!(frozen(&world, 1), 1, "the restart is over when the node stops the grain");
}

#[test]
fn unsaved_names_grains_whose_copy_could_take_the_last_state() {
    let mut world = TestCluster::web(&[2]);
    let copy = |snapshots: &str| {
        let mut copy = CopyFacts::default();
        copy.record_answer(line(snapshots).iter().map(|it| it.guid).collect(), BootTime(1));
        copy
    };
    let waits = |world: &TestCluster, copy: CopyFacts| {
        let mut facts = HostFacts::default();
        facts.data.insert(WEB, head("1.1 1.2", 1));
        facts.copies.insert((WEB, NodeId(2)), copy);
        !unsaved(NodeId(1), &world.cluster, &facts, world.now.wall).is_empty()
    };
    assert!(waits(&world, copy("1.1")), "the node does not wait for a copy that is behind");
    assert!(!waits(&world, copy("1.1 1.2")), "the node waits for a complete copy");
    assert!(!waits(&world, copy("")), "the node waits for a first copy, which may take hours");
    let mut silent = copy("1.1");
    silent.record_failure(world.now.wall);
    assert!(waits(&world, silent.clone()), "the node does not retry a copy after one failure");
    world.wait(5_000);
    assert!(!waits(&world, silent), "the node waits for a node that shuts down, too");
    world.fence(2);
    assert!(!waits(&world, copy("1.1")), "the node waits for a fenced node");
}

#[test]
fn last_state_is_elsewhere_only_if_a_copy_has_the_last_snapshot() {
    for (case, standbys, own, copied, is_only_here) in [
        ("copied", &[2][..], "1.1 1.2", Some("1.1 1.2"), false),
        ("no copies", &[], "1.1 1.2", None, true),
        ("copy never reached", &[2], "1.1 1.2", None, true),
        ("first copy not complete", &[2], "1.1 1.2", Some(""), true),
        ("copy behind", &[2], "1.1 1.2", Some("1.1"), true),
        ("snapshot refused", &[2], "1.1", Some("1.1"), true),
    ] {
        let world = TestCluster::web(standbys);
        let mut facts = HostFacts::default();
        facts.data.insert(WEB, head("1.1", 1));
        let last = last_states(NodeId(1), &world.cluster, &facts);
        facts.data.insert(WEB, head(own, 1));
        if let Some(copied) = copied {
            let copy = facts.copies.entry((WEB, NodeId(2))).or_default();
            copy.record_answer(line(copied).iter().map(|it| it.guid).collect(), BootTime(1));
        }
        let found = only_here(NodeId(1), &world.cluster, &facts, &last);
        assert_eq!(found == [WEB], is_only_here, "{case}");
    }
}
