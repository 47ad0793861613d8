//! Tests of clusters with fewer copies than usual: the health depends only on what can be repaired.

use scrap_schema::api::ClusterHealth;
use scrap_schema::command::{ApplyItem, Command};
use scrap_schema::id::NodeId;
use scrap_schema::unit::Span;

use super::world::Fixture;
use crate::explain::health::{apply_notes, conditions, grain_state, lacks_only_nodes};
use crate::fixture::WEB;
use crate::leader::plan::{Blocked, BlockedReason, Subject};

/// Returns a cluster that has only the first nodes, and whose policy requires two copies.
fn with_nodes(count: u64) -> Fixture {
    let mut world = Fixture::with_web();
    for node in (count + 1..=3).rev().map(NodeId) {
        let (if_index, leave_orphans) = (None, false);
        world.state.apply_ok(Command::RemoveNode { node, if_index, leave_orphans });
    }
    world.raft.voters = [NodeId(1)].into();
    world
}

/// Returns the status and the reason of a condition.
fn condition(world: &Fixture, kind: &str) -> (Option<bool>, String) {
    let found = world.web().1.into_iter().find(|it| it.r#type.to_string() == kind).unwrap();
    (found.status, found.reason.to_string())
}

#[test]
fn cluster_with_too_few_nodes_is_healthy_with_a_notice() {
    let too_few = (Some(false), "TooFewNodes".to_owned());
    for (nodes, notice, is_protected) in [
        (
            2,
            "grain web: fewer copies than the policy requires, because too few nodes store data",
            true,
        ),
        (
            1,
            "grain web: no copies, because no other node stores data: if the node is lost, the data is lost (`scrapctl node add NAME`)",
            false,
        ),
    ] {
        let world = with_nodes(nodes);
        let status = world.cluster();
        assert_eq!((status.health, status.reasons), (ClusterHealth::Healthy, Vec::new()));
        assert_eq!(world.notices().last().map(String::as_str), Some(notice));
        assert_eq!(condition(&world, "Replicated"), too_few);
        assert_eq!(condition(&world, "Protected").0, Some(is_protected));
    }
}

#[test]
fn policy_without_copies_is_healthy_with_a_notice() {
    let mut world = Fixture::with_web();
    world.state.cluster.policies.values_mut().for_each(|it| it.policy.replicate.copies = 0);
    world.state.cluster.grains.get_mut(&WEB).unwrap().standbys.clear();
    assert_eq!(world.cluster().health, ClusterHealth::Healthy);
    assert_eq!(
        world.notices(),
        ["grain web: no copies, as the policy requires: if the node is lost, the data is lost"]
    );
}

#[test]
fn failed_node_with_the_only_possible_copy_degrades_the_cluster() {
    let mut world = with_nodes(2);
    world.suspect(2, 0);
    let status = world.cluster();
    assert_eq!(status.health, ClusterHealth::Degraded);
    let expected = "grain web does not meet its policy: 0 of 2 copies available";
    assert!(status.reasons.iter().any(|reason| reason.message == expected), "{:?}", status.reasons);
}

#[test]
fn missing_copies_do_not_keep_a_grain_from_starting() {
    for (nodes, have, is_expected) in [(2, 1, true), (2, 0, false), (1, 0, true), (3, 1, false)] {
        let mut world = with_nodes(nodes);
        let refusals = String::new();
        let reason = BlockedReason::TooFewCopies { have, want: 2, refusals };
        let blocked = Blocked { subject: Subject::Grain(WEB), reason };
        let lacks_nodes = world.with_view_input(|input| lacks_only_nodes(input, &blocked));
        assert_eq!(lacks_nodes, is_expected, "{have} copies on {nodes} nodes");
        world.waiting.push(blocked);
        world.state.cluster.grains.get_mut(&WEB).unwrap().started = None;
        assert_eq!(world.cluster().health, ClusterHealth::Degraded, "the grain is starting");
    }
}

#[test]
fn policy_that_can_block_a_failover_is_reported() {
    // 22.5 s until a copy counts as behind, 3 s until this is committed, 13 s until the owner has stopped.
    for (limit, is_reported) in [(30, true), (38, true), (39, false)] {
        let mut world = Fixture::with_web();
        let name = world.state.grain_state(WEB).spec.policy.clone();
        let stored = &mut world.state.cluster.policies.get_mut(&name).unwrap().policy;
        stored.failover.max_data_loss = Span::from_secs(limit);
        let items = [ApplyItem::Policy { name: name.clone(), policy: stored.clone() }];
        let result = serde_json::json!({"kind": "Policy", "name": name, "action": "updated"});
        let results = [serde_json::from_value(result).unwrap()];
        world.with_view_input(|input| {
            let notes = apply_notes(input, input.cluster, &items, &results, true);
            let has_note = notes.iter().any(|note| note.ends_with("to at least 39s"));
            assert_eq!(has_note, is_reported, "{notes:?}");
            let web = &input.cluster.grains[&WEB];
            let all = conditions(input, web, grain_state(input, web));
            assert_eq!(
                all.iter().any(|it| it.reason.to_string() == "FailsOver"),
                !is_reported,
                "{all:?}"
            );
        });
    }
}
