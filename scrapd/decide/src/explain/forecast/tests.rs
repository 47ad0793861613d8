//! Tests of forecasts and of their notice. `tests/simulation/forecast.rs` compares forecasts with simulated failures.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use expect_test::expect;
use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::fence::FenceSpec;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::node::{GrainReport, NodeRole, PoolFacts};
use scrap_schema::spec::Policy;
use scrap_schema::unit::Bytes;

use super::*;
use crate::fixture::{TestCluster, copy, copy_seen, data};
use crate::state::cluster::PolicyState;

/// Creates nodes in these zones, and grains of n1 with these sizes in GiB and these copies. Each node has 4 GiB.
fn world(zones: &str, grains: &[(&str, u64, &[u64])]) -> TestCluster {
    let mut world = TestCluster::nodes(zones.len().try_into().unwrap());
    for (node, zone) in world.cluster.nodes.values_mut().zip(zones.chars()) {
        node.labels.insert(ZONE_LABEL.to_owned(), zone.to_string());
    }
    for (id, (name, memory, copies)) in (1..).map(GrainId).zip(grains) {
        world.grain(id, name, 1, copies);
        world.cluster.grains.get_mut(&id).unwrap().spec.resources.memory = Bytes(memory << 30);
    }
    report(&mut world);
    world
}

/// Lets all nodes report that the copies are complete, and that each start took 5 s.
fn report(world: &mut TestCluster) {
    world.wait(10_000);
    for node in world.cluster.nodes.keys().copied().collect::<Vec<_>>() {
        let mut reports = BTreeMap::new();
        for grain in world.cluster.grains.values() {
            if grain.owner == Some(node) {
                let seen =
                    grain.standbys.iter().map(|it| (*it, copy_seen("1.5", world.now.wall, 0)));
                let mut report =
                    GrainReport { copies: seen.collect(), ..data("1.5", true, Epoch(1)) };
                report.migration.start = Some(Span::from_secs(5));
                reports.insert(grain.id, report);
            } else if grain.standbys.contains(&node) {
                reports.insert(grain.id, copy("1.5"));
            }
        }
        world.report(node.0, reports);
    }
}

fn set_policy(world: &mut TestCluster, grain: u128, policy: &str) {
    world.cluster.grains.get_mut(&GrainId(grain)).unwrap().spec.policy = policy.parse().unwrap();
}

fn with_input<R>(world: &TestCluster, read: impl FnOnce(ForecastInput<'_>) -> R) -> R {
    let TestCluster { cluster, observed, now, .. } = world;
    let count = if cluster.nodes.len() < 3 { 1 } else { 5 };
    let voters = cluster.nodes.keys().rev().take(count).copied().collect();
    read(ForecastInput { cluster, observed, voters: &voters, now: *now })
}

fn describe(world: &TestCluster, failure: Failure) -> String {
    let mut text = String::new();
    for grain in with_input(world, |input| forecast(input, failure)).grains {
        let result = grain.start.as_ref().map(|start| {
            let (now, most, after) =
                (start.loss_now_ms, start.loss_ms, start.answers_after_ms / 1000);
            format!("on {} after {after} s, loss {now} to {most} ms", start.node)
        });
        let details = result.into_iter().chain(grain.reason()).chain(grain.notes);
        writeln!(
            text,
            "{} {}: {}",
            grain.name,
            grain.outcome,
            details.collect::<Vec<_>>().join("; ")
        )
        .unwrap();
    }
    text
}

fn n1() -> Failure {
    Failure::Node("n1".parse().unwrap())
}

fn notice(world: &TestCluster, others: &[Finding]) -> String {
    finding(&with_input(world, forecast_all), others.iter())
        .map(|it| it.message)
        .unwrap_or_default()
}

#[test]
fn grain_with_the_shorter_delay_takes_the_room() {
    let mut world = world("abc", &[("mail", 3, &[2]), ("chat", 3, &[2])]);
    set_policy(&mut world, 1, "standard");
    expect![[r#"
        chat starts: on n2 after 25 s, loss 13000 to 38500 ms
        mail down: no node can take it: n2 needs 2.0 GiB more memory
    "#]]
    .assert_eq(&describe(&world, n1()));
}

#[test]
fn fifth_grain_of_a_node_answers_after_the_first_four() {
    let grains = ["a", "b", "c", "d", "e"].map(|name| (name, 0, &[2][..]));
    let mut world = world("abc", &[&grains[..], &[("late", 0, &[2])]].concat());
    set_policy(&mut world, 6, "standard");
    expect![[r#"
        a starts: on n2 after 25 s, loss 13000 to 38500 ms
        b starts: on n2 after 25 s, loss 13000 to 38500 ms
        c starts: on n2 after 25 s, loss 13000 to 38500 ms
        d starts: on n2 after 25 s, loss 13000 to 38500 ms
        e starts: on n2 after 31 s, loss 13000 to 38500 ms
        late starts: on n2 after 186 s, loss 13000 to 38500 ms
    "#]]
    .assert_eq(&describe(&world, n1()));
}

#[test]
fn loss_of_the_leader_adds_an_election() {
    let mut world = world("abc", &[("web", 1, &[2])]);
    world.observed.me = Some(NodeId(1));
    expect![[r#"
        web starts: on n2 after 27 s, loss 23000 to 38500 ms
    "#]]
    .assert_eq(&describe(&world, n1()));
}

#[test]
fn loss_of_a_zone_takes_its_copies_and_its_votes() {
    let mut world = world("aabbc", &[("near", 1, &[2]), ("far", 1, &[2, 3])]);
    expect![[r#"
        far starts: on n3 after 25 s, loss 13000 to 38500 ms
        near down: no online node has a usable copy of it; its owner is n1
    "#]]
    .assert_eq(&describe(&world, Failure::Zone("a".to_owned())));
    world.fence(5);
    expect![[r#"
        far stops: no majority of the voters is left, so its lease is not renewed
        near stops: no majority of the voters is left, so its lease is not renewed
    "#]]
    .assert_eq(&describe(&world, Failure::Zone("b".to_owned())));
}

#[test]
fn grain_without_a_lease_needs_an_operator_or_a_power_cut() {
    let mut world = world("ab", &[("web", 1, &[2])]);
    set_policy(&mut world, 1, "standard");
    world
        .cluster
        .policies
        .values_mut()
        .for_each(|it| it.policy.failover.max_data_loss = Span::from_secs(600));
    expect![[r#"
        web waits: it runs without a lease, so an operator must confirm that it does not run on n1 any more
    "#]].assert_eq(&describe(&world, n1()));
    let fence: FenceSpec = serde_json::from_str(r#"{"program": "plug"}"#).unwrap();
    world.cluster.nodes.get_mut(&NodeId(1)).unwrap().spec.fence = Some(fence);
    expect![[r#"
        web starts: on n2 after 186 s, loss 180000 to 202500 ms; it starts only if the power of node n1 can be cut
    "#]].assert_eq(&describe(&world, n1()));
}

#[test]
fn synchronous_grain_loses_nothing_and_needs_a_further_copy() {
    let mut world = world("abc", &[("mail", 1, &[2, 3]), ("notes", 1, &[2])]);
    let (name, policy) = Policy::lossless();
    world.cluster.policies.insert(name, PolicyState { policy, modified: 0 });
    for grain in [1, 2] {
        set_policy(&mut world, grain, "lossless");
        world.cluster.grains.get_mut(&GrainId(grain)).unwrap().sync.copy = Some(NodeId(2));
    }
    expect![[r#"
        mail starts: on n2 after 25 s, loss 0 to 0 ms
        notes silent: its answers wait until it has a synchronous copy again; it starts on n2; a new copy begins a minute after the failure, if a node has room for it
    "#]]
    .assert_eq(&describe(&world, n1()));
    expect![[r#"
        notes silent: its answers wait until it has a synchronous copy again; a new copy begins a minute after the failure, if a node has room for it
    "#]].assert_eq(&describe(&world, Failure::Node("n2".parse().unwrap())));
    let full = PoolFacts { used: Bytes(99), free: Bytes(1), ..PoolFacts::default() };
    world.observed.nodes.get_mut(&NodeId(3)).unwrap().pool = Some(full);
    let forecast = describe(&world, n1());
    assert!(forecast.starts_with("mail silent:"), "{forecast}");
}

#[test]
fn worst_failure_comes_first() {
    let world = world("aabcc", &[("near", 1, &[2]), ("far", 1, &[3])]);
    let all = with_input(&world, forecast_all);
    let order: Vec<_> = all.iter().map(|it| it.failure.to_string()).collect();
    assert_eq!(order.join(", "), "zone a, node n1, node n2, node n3, node n4, node n5, zone c");
}

#[test]
fn notice_names_grains_without_room() {
    let world = world("abc", &[("mail", 3, &[2]), ("chat", 3, &[2])]);
    expect!["if node n1 is lost, grain chat may not fail over: no node with a copy could take over (`scrapctl forecast --node n1`)"].assert_eq(&notice(&world, &[]));
    let old_copy =
        Finding::new(FindingCode::PolicyNotMet, vec!["grains/chat".to_owned()], String::new());
    assert_eq!(notice(&world, &[old_copy]), "");
}

#[test]
fn notice_names_a_limit_that_holds_only_at_some_moments() {
    let mut world = world("abc", &[("web", 1, &[2])]);
    world
        .cluster
        .policies
        .values_mut()
        .for_each(|it| it.policy.failover.max_data_loss = Span::from_secs(20));
    expect![[r#"
        web starts: on n2 after 25 s, loss 13000 to 38500 ms; it can wait for an operator instead, because `maxDataLoss` is 20s and up to 39 s can be lost
    "#]].assert_eq(&describe(&world, n1()));
    expect!["if node n1 is lost, grain web may not fail over: the loss can exceed `maxDataLoss` (`scrapctl forecast --node n1`)"].assert_eq(&notice(&world, &[]));
}

#[test]
fn notice_names_a_zone_with_most_data_nodes() {
    let mut world = world("aab", &[("web", 1, &[3])]);
    world.join(4, NodeRole::Witness);
    world.join(5, NodeRole::Witness);
    report(&mut world);
    expect!["if zone a is lost, grain web may not fail over: more than half of the data nodes would be unresponsive (`scrapctl forecast --zone a`)"].assert_eq(&notice(&world, &[]));
    world.cluster.policies.values_mut().for_each(|it| it.policy.replicate.spread = None);
    assert_eq!(notice(&world, &[]), "", "the policy does not concern zones");
}

#[test]
fn notice_leaves_out_what_other_findings_describe() {
    for (case, zones, copies) in [
        ("nothing is wrong", "abc", &[2][..]),
        ("too few voters", "ab", &[2]),
        ("no copies", "abc", &[]),
        ("a zone has the majority", "aab", &[3]),
        ("all data is in one zone", "aabcd", &[2]),
    ] {
        assert_eq!(notice(&world(zones, &[("web", 1, copies)]), &[]), "", "{case}");
    }
}
