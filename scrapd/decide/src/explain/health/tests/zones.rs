//! Tests of the findings about zones.

use std::collections::BTreeMap;

use scrap_schema::api::ClusterHealth;
use scrap_schema::id::NodeId;
use scrap_schema::node::NodeRole;

use super::world::Fixture;
use crate::fixture::WEB;
use crate::state::cluster::Node;

/// Returns a cluster with one letter for the zone of each node, or `-` for none. n1 runs `web`, whose policy requires
/// one copy, and n2 has it.
fn with_zones(layout: &str) -> Fixture {
    let mut world = Fixture::with_web();
    for (number, zone) in (1..).zip(layout.chars()) {
        if number > 3 {
            world.state.join(number, NodeRole::Witness);
            world.state.report(number, BTreeMap::new());
        }
        let label = (zone != '-').then(|| ("zone".to_owned(), zone.to_string()));
        node(&mut world, number).labels = label.into_iter().collect();
    }
    world.state.cluster.policies.values_mut().for_each(|it| it.policy.replicate.copies = 1);
    world.state.cluster.grains.get_mut(&WEB).unwrap().standbys = [NodeId(2)].into();
    world.state.report(3, BTreeMap::new());
    world
}

fn node(world: &mut Fixture, number: u64) -> &mut Node {
    world.state.cluster.nodes.get_mut(&NodeId(number)).unwrap()
}

#[test]
fn grain_with_all_data_in_one_zone_degrades_the_cluster() {
    type Change = fn(&mut Fixture);
    let cases: [(Change, &str); 4] = [
        (|_| (), "a copy in another zone has not begun yet"),
        (
            |world| world.state.cluster.grains.get_mut(&WEB).unwrap().standbys.extend([NodeId(3)]),
            "the copy on n3 is not complete yet",
        ),
        (
            |world| node(world, 3).spec.cordoned = true,
            "no other zone can take a copy: n3 is cordoned",
        ),
        (
            |world| node(world, 3).role = NodeRole::Storage,
            "its copies there are needed for a failover or for backups; raise `replicate.copies` with `scrapctl edit policy standard`",
        ),
    ];
    for (change, cause) in cases {
        let mut world = with_zones("aab");
        change(&mut world);
        assert_eq!(world.reasons(), [format!("grain web has all its data in zone a: {cause}")]);
        assert_eq!(world.cluster().health, ClusterHealth::Degraded);
    }
}

#[test]
fn grain_is_not_reported_without_another_zone_for_its_data() {
    for layout in ["---", "aaa", "aa-", "a-b", "aba", "aaab"] {
        assert_eq!(with_zones(layout).reasons(), [""; 0], "{layout}");
    }
}

#[test]
fn zone_with_the_majority_of_the_voters_is_a_notice() {
    for (layout, expected) in [
        ("---", None),
        ("aaa", None),
        ("aa-", None),
        ("abc", None),
        ("aab", Some("add 1 node in a new zone;")),
        ("aabb", Some("add 1 node in a new zone;")),
        ("aaab", Some("add 2 nodes in different new zones;")),
        ("aabc", Some("a vote moves when a further node outside it is online")),
    ] {
        let notices = with_zones(layout).notices();
        assert_eq!(notices.len(), expected.iter().count(), "{layout}: {notices:?}");
        for (notice, remedy) in notices.iter().zip(expected) {
            assert!(notice.starts_with("zone a has ") && notice.contains(remedy), "{notice}");
        }
    }
}
