//! Table tests of the choice of voters. Each word is a node: `1` online, `1-` offline for long, `1?` offline for a
//! moment, `1~` online and behind, `1w` a witness, `1n` a worker, `1.` a member whose daemon has never started, `1x`
//! removed.

use std::collections::BTreeSet;

use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;

use super::{choose, leadership_transfer_target, may_have_changed, needs_ca_key};
use crate::fixture::{TestCluster, new_node};

struct Votes {
    world: TestCluster,
    caught_up: BTreeSet<NodeId>,
}

fn world(nodes: &str) -> Votes {
    let mut world = TestCluster::nodes(0);
    let mut caught_up = BTreeSet::new();
    let words: Vec<(u64, &str)> =
        nodes.split_whitespace().map(|word| (word[..1].parse().unwrap(), &word[1..])).collect();
    for (number, mark) in &words {
        let role = if *mark == "w" { NodeRole::Witness } else { NodeRole::Data };
        match *mark {
            "." => drop(
                world.apply_ok(Command::AddNode { node: new_node(*number, role), token: None }),
            ),
            _ => world.join(*number, role),
        }
        if *mark == "n" {
            world.cluster.nodes.get_mut(&NodeId(*number)).unwrap().worker = true;
        }
        if *mark != "~" {
            caught_up.insert(NodeId(*number));
        }
    }
    for (number, _) in words.iter().filter(|(_, mark)| *mark == "x") {
        let (node, if_index) = (NodeId(*number), None);
        world.apply_ok(Command::RemoveNode { node, if_index, leave_orphans: false });
    }
    words.iter().filter(|(_, mark)| *mark == "-").for_each(|(number, _)| world.fence(*number));
    // The nodes with `-` have been offline for ten minutes, those with `?` for nearly as long.
    world.wait(1);
    words.iter().filter(|(_, mark)| *mark == "?").for_each(|(number, _)| world.fence(*number));
    world.wait(599_999);
    Votes { world, caught_up }
}

fn ids(text: &str) -> BTreeSet<NodeId> {
    text.split_whitespace().map(|id| NodeId(id.parse().unwrap())).collect()
}

/// Checks the chosen voters. Node 1 is the leader.
#[track_caller]
fn check(nodes: &str, present: &str, wanted: &str) {
    check_in_zones("", nodes, present, wanted);
}

/// Does the same with one letter for the zone of each of the first nodes.
#[track_caller]
fn check_in_zones(zones: &str, nodes: &str, present: &str, wanted: &str) {
    let Votes { mut world, caught_up } = world(nodes);
    for (node, zone) in world.cluster.nodes.values_mut().zip(zones.chars()) {
        node.labels.insert("zone".to_owned(), zone.to_string());
    }
    let chosen = |present: &BTreeSet<NodeId>| {
        choose(&world.cluster, present, NodeId(1), &caught_up, &world.observed, world.now)
    };
    let first = chosen(&ids(present));
    assert_eq!(first, ids(wanted), "{nodes}, voters {present}");
    let (chosen, again) = (first.clone(), chosen(&first));
    assert_eq!(again, chosen, "{nodes}: chosen again from {wanted}");
}

#[test]
fn one_and_two_nodes_have_one_voter() {
    check("1", "1", "1");
    check("1 2", "1", "1");
    check("1 2w", "1", "1");
}

#[test]
fn three_and_four_nodes_have_three_voters_and_more_have_five() {
    check("1 2 3", "1", "1 2 3");
    check("1 2 3w", "1", "1 2 3");
    check("1 2 3 4", "1 2 3", "1 2 3");
    check("1 2 3 4 5", "1 2 3", "1 2 3 4 5");
    check("1 2 3 4 5 6 7", "1 2 3 4 5", "1 2 3 4 5");
}

#[test]
fn only_online_caught_up_nodes_become_voters() {
    check("1 2 3~", "1", "1");
    check("1 2 3.", "1", "1");
    check("1 2 3?", "1", "1");
    check("1 2 3 4~ 5", "1 2 3", "1 2 3");
}

#[test]
fn witnesses_are_preferred_without_replacing_voters() {
    check("1 2 3 4w", "1", "1 2 4");
    check("1 2 3 4w", "1 2 3", "1 2 3");
    check("1 2 3- 4 5 6 7w", "1 2 3 4 5", "1 2 4 5 7");
}

#[test]
fn voter_that_is_offline_for_long_is_replaced() {
    check("1 2 3- 4", "1 2 3", "1 2 4");
    check("1 2 3? 4", "1 2 3", "1 2 3");
    check("1 2 3- 4~", "1 2 3", "1 2 3");
    check("1 2 3-", "1 2 3", "1 2 3");
    // Five voters would be right but are not possible. The offline one is replaced anyway.
    check("1 2 3- 4 5-", "1 2 3", "1 2 4");
    check("1 2 3- 4- 5 6", "1 2 3 4 5", "1 2 3 5 6");
    check("1 2 3- 4- 5 6 7", "1 2 3 4 5", "1 2 5 6 7");
}

#[test]
fn voters_are_spread_over_zones() {
    check_in_zones("aabc", "1 2 3 4", "1 2 3", "1 3 4");
    check_in_zones("aab", "1 2 3 4w", "1 2 3", "1 3 4");
    check_in_zones("aaab", "1 2 3 4", "1", "1 2 4");
    check_in_zones("aaaabbc", "1 2 3 4 5 6 7", "1 2 3 4 5", "1 2 5 6 7");
    // A voter that is offline loses its vote first.
    check_in_zones("aaab", "1 2? 3 4", "1 2 3", "1 3 4");
    // A vote does not move if the zones are as even afterwards.
    check_in_zones("aabb", "1 2 3 4", "1 2 3", "1 2 3");
    check_in_zones("aabb", "1 2 3 4", "1 3 4", "1 3 4");
    for unable in ["1 2 3 4?", "1 2 3 4~", "1 2 3 4n"] {
        check_in_zones("aabc", unable, "1 2 3", "1 2 3");
    }
}

#[test]
fn worker_is_never_promoted_to_voter() {
    check("1 2 3- 4n", "1 2 3", "1 2 3");
    check("1 2 3 4n 5n", "1", "1 2 3");
    check("1 2 3n", "1", "1");
    // This applies even if a node that may vote is behind.
    check("1 2 3~ 4n", "1", "1");
    // The cluster was recovered from a worker, which votes until another node can.
    check("1n", "1", "1");
    check("1n 2n 3n", "1", "1");
    check("1n 2~", "1", "1");
    check("1n 2", "1", "2");
}

#[test]
fn eligible_nodes_get_ca_key_when_voters_are_few() {
    let world = world("1 2 3n 4").world;
    let signs = |voters| [2, 3, 9].map(|node| needs_ca_key(&world.cluster, voters, NodeId(node)));
    assert_eq!([1, 2].map(signs), [[true, false, false]; 2]);
    assert_eq!([0, 3, 5].map(signs), [[false; 3]; 3]);
}

#[test]
fn voters_stay_without_a_majority_of_the_new_ones() {
    check("1 2? 3? 4 5 6x", "1 2 3 4 5", "1 2 3 4 5");
    // Three voters are sufficient for four members: those that answer.
    check("1 2? 3 4 5x", "1 2 3 4 5", "1 3 4");
    check("1 2? 3? 4x", "1 2 3 4", "1 2 3 4");
}

#[test]
fn voter_count_never_decreases_automatically() {
    check("1 2- 3-", "1 2 3", "1 2 3");
    check("1 2 3 4- 5-", "1 2 3 4 5", "1 2 3 4 5");
    // It only decreases when an operator removes members.
    check("1 2 3x 4 5", "1 2 3 4 5", "1 2 4");
    check("1 2 3x", "1 2 3", "1");
}

#[test]
fn interrupted_voter_change_keeps_leader_and_ends_with_odd_count() {
    check("1 2 3 4", "1 2 3 4", "1 2 3");
    check("1 2- 3 4", "1 2 3 4", "1 3 4");
}

#[test]
fn drained_leader_transfers_leadership() {
    let Votes { mut world, caught_up } = world("1 2 3~ 4");
    let next = |world: &TestCluster, voters| {
        leadership_transfer_target(&world.cluster, &ids(voters), NodeId(1), &caught_up)
            .map(|node| node.0)
    };
    assert_eq!(next(&world, "1 2 3"), None, "the leader is not being drained");
    world.begin(Work::Drain { node: NodeId(1) });
    assert_eq!(next(&world, "1 2 3"), Some(2));
    assert_eq!(next(&world, "1 3 4"), Some(4), "the target must have a complete log");
    assert_eq!(next(&world, "1"), None, "there is no other voter");
    world.fence(2);
    assert_eq!(next(&world, "1 2 3"), None, "the target must be online");
}

#[test]
fn voters_can_change_without_half_of_the_known_ones() {
    for (known, unaware, may) in [
        (1, 0, true),
        (1, 1, false),
        (2, 1, true),
        (3, 1, true),
        (3, 2, false),
        (4, 2, true),
        (5, 2, true),
        (5, 3, false),
    ] {
        assert_eq!(may_have_changed(known, unaware), may, "{unaware} of {known}");
    }
}
