//! Tests of the spread of copies with the real planner, and of the limits for streams. A layout has one letter for each
//! node, which is its zone: a capital letter for a node that only stores copies, and `-` for a node without the label.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::{NodeRole, StreamRates};
use scrap_schema::unit::Bytes;

use super::{RateScope, stream_rates};
use crate::fixture::{self, TestCluster, WEB};
use crate::leader::copies::choose_standbys;
use crate::leader::plan::{ClusterPlan, PlannerInput};
use crate::placement::Loads;

fn cluster_of(layout: &str) -> TestCluster {
    let mut world = TestCluster::nodes(0);
    for (number, zone) in (1..).zip(layout.chars()) {
        world.join(number, if zone.is_uppercase() { NodeRole::Storage } else { NodeRole::Data });
        let label = (zone != '-').then(|| ("zone".to_owned(), zone.to_lowercase().to_string()));
        world.cluster.nodes.get_mut(&NodeId(number)).unwrap().labels = label.into_iter().collect();
    }
    world
}

/// Returns a cluster in which n1 runs a grain whose policy requires `wanted` copies.
fn with_grain(layout: &str, wanted: u32, copies: &[u64]) -> TestCluster {
    let mut world = cluster_of(layout);
    world.grain(WEB, "web", 1, copies);
    for stored in world.cluster.policies.values_mut() {
        stored.policy.replicate.copies = wanted;
        stored.policy.replicate.spread = Some("zone".to_owned());
    }
    world
}

fn standbys(world: &TestCluster) -> Vec<u64> {
    world.grain_state(WEB).standbys.iter().map(|node| node.0).collect()
}

/// Reports these copies as complete, and applies plans until one is empty. Returns the copies.
fn plan(world: &mut TestCluster, complete: &[u64]) -> Vec<u64> {
    let mut owner = fixture::data("1.1", true, Epoch(1));
    for node in complete {
        owner.copies.insert(NodeId(*node), fixture::copy_seen("1.1", world.now.wall, 0));
        world.report(*node, BTreeMap::from([(WEB, fixture::copy("1.1"))]));
    }
    world.report(1, BTreeMap::from([(WEB, owner)]));
    for _ in 0..10 {
        let TestCluster { cluster, observed, now, .. } = &*world;
        let (view, mut plan) =
            (PlannerInput { cluster, observed, now: *now }, ClusterPlan::default());
        let mut loads = Loads::of(cluster, observed, None);
        choose_standbys(view, world.grain_state(WEB), &mut loads, &mut plan);
        match plan.commands.pop() {
            Some(Command::SetStandbys { standbys, .. }) => {
                world.cluster.grains.get_mut(&WEB).unwrap().standbys = standbys;
            }
            other => return other.map_or_else(|| standbys(world), |other| panic!("{other:?}")),
        }
    }
    panic!("the copies change without end: {:?}", standbys(world));
}

/// Completes all copies until they do not change any more.
fn settle(world: &mut TestCluster) -> Vec<u64> {
    for _ in 0..10 {
        let before = standbys(world);
        if plan(world, &before) == before {
            return before;
        }
    }
    panic!("the copies change without end: {:?}", standbys(world));
}

#[test]
fn copies_settle_in_other_zones() {
    for (layout, wanted, before, after) in [
        ("aab", 1, &[2, 3][..], &[3][..]),
        ("aab", 1, &[2], &[3]),
        ("aabc", 2, &[2, 3], &[3, 4]),
        ("abbc", 2, &[], &[2, 4]),
        ("aa-", 1, &[2, 3], &[3]),
        // No copy moves without a reason.
        ("abc", 1, &[3], &[3]),
        ("aabb", 2, &[2, 4], &[2, 4]),
        ("aa-", 1, &[2], &[2]),
        ("a-b", 1, &[2], &[2]),
        ("---", 1, &[3], &[3]),
        // One copy can run the grain.
        ("aaB", 1, &[2], &[2]),
        ("aaB", 1, &[3], &[2]),
        ("aAB", 1, &[2], &[3]),
        ("aaaB", 2, &[2, 3], &[2, 4]),
    ] {
        let mut world = with_grain(layout, wanted, before);
        assert_eq!(settle(&mut world), after, "{layout} with {before:?}");
    }
}

#[test]
fn copy_is_replaced_only_after_its_successor_is_complete() {
    let mut world = with_grain("aabb", 1, &[2]);
    assert_eq!(plan(&mut world, &[2]), [2, 3]);
    assert_eq!(plan(&mut world, &[2, 3]), [3]);
}

#[test]
fn copy_on_a_drained_node_stays_until_its_zone_has_another_one() {
    let mut world = with_grain("aabb", 1, &[2, 3]);
    world.begin(scrap_schema::operation::Work::Drain { node: NodeId(3) });
    assert_eq!(plan(&mut world, &[2, 3]), [2, 3, 4]);
    assert_eq!(plan(&mut world, &[2, 3, 4]), [4]);
}

#[test]
fn copies_reach_the_most_zones_from_every_start() {
    for number in 0..81 {
        let zone = |place: usize| ['a', 'b', 'c'][number / place % 3];
        let zones = ['a', zone(1), zone(3), zone(9), zone(27)];
        let layout: String = zones.iter().collect();
        let count = |copies: &[u64]| {
            let of_copies = copies.iter().map(|node| zones[usize::try_from(*node).unwrap() - 1]);
            of_copies.chain(['a']).collect::<BTreeSet<_>>().len()
        };
        for wanted in 1..=3 {
            let empty = with_grain(&layout, u32::try_from(wanted).unwrap(), &[]);
            for bits in 0..16 {
                let before: Vec<u64> = (2..=5).filter(|node| bits >> (node - 2) & 1 == 1).collect();
                let mut world = empty.clone();
                let grain = world.cluster.grains.get_mut(&WEB).unwrap();
                grain.standbys = before.iter().copied().map(NodeId).collect();
                let case = format!("{layout}, {wanted} copies, from {before:?}");
                let mut complete = plan(&mut world, &before);
                complete.retain(|node| before.contains(node));
                assert!(complete.len() >= before.len().min(wanted), "{case}: lost a copy");
                assert!(count(&complete) >= count(&before).min(wanted + 1), "{case}: lost a zone");
                let after = settle(&mut world);
                let most = count(&[2, 3, 4, 5]).min(wanted + 1);
                assert_eq!((after.len(), count(&after)), (wanted, most), "{case}: {after:?}");
            }
        }
    }
}

#[test]
fn limit_of_a_zone_is_divided_among_the_smaller_side() {
    let zone = |rate| vec![(RateScope::Zone("a".to_owned()), Bytes(rate))];
    for (layout, me, peer, expected) in [
        ("aab", 2, 3, zone(600)),
        ("aab", 3, 2, zone(600)),
        ("aabb", 4, 2, zone(300)),
        ("aa-", 3, 2, zone(600)),
        ("aab", 2, 1, vec![(RateScope::Node(NodeId(1)), Bytes(900))]),
        ("abc", 2, 3, Vec::new()),
        ("aab", 1, 2, vec![(RateScope::Node(NodeId(1)), Bytes(900))]),
    ] {
        let mut cluster = cluster_of(layout).cluster;
        let rates = StreamRates { max_rate: Some(Bytes(900)), max_zone_rate: Some(Bytes(600)) };
        cluster.nodes.get_mut(&NodeId(1)).unwrap().spec.streams = Some(rates);
        let rates = stream_rates(&cluster, NodeId(me), NodeId(peer));
        assert_eq!(rates, expected, "{layout}: n{me} and n{peer}");
    }
}
