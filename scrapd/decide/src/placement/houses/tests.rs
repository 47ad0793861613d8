//! Tests of where grains run in a cluster with two houses, or with two subnets.

use std::collections::BTreeMap;

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::Epoch;
use scrap_schema::node::{GrainReport, Lan, NodeOffer, ZONE_LABEL};
use scrap_schema::operation::Work;
use scrap_schema::spec::{GrainNetwork, ProxySpec};
use serde_json::{Value, json};

use super::*;
use crate::explain::forecast::{Failure, ForecastInput, forecast};
use crate::fixture::{TestCluster, copy, copy_seen, data};
use crate::leader::plan_cluster;
use crate::placement::{PlacementPurpose, PlacementRequest, place, stores_only};

const PROXY: GrainId = GrainId(9);
const SITE: GrainId = GrainId(1);

fn lan(subnet: &str, router: &str) -> Lan {
    Lan { subnets: [subnet.parse().unwrap()].into(), router: Some(router.to_owned()) }
}

fn node(world: &mut TestCluster, number: u64) -> &mut Node {
    world.cluster.nodes.get_mut(&NodeId(number)).unwrap()
}

/// Adds a grain with the address `10.0.0.ID`, and with the `ingress` and `egress` of `rules`.
fn add(world: &mut TestCluster, id: u8, name: &str, (owner, copies): (u64, &[u64]), rules: Value) {
    let grain = GrainId(id.into());
    world.grain(grain, name, owner, copies);
    let grain = world.cluster.grains.get_mut(&grain).unwrap();
    let rules: scrap_schema::spec::GrainSpec = serde_json::from_value(rules).unwrap();
    *grain.program_mut() = rules.program().clone();
    grain.program_mut().network = Some(GrainNetwork::named("lan".parse().unwrap()));
    grain.program_mut().proxy = (name == "proxy").then(ProxySpec::default);
    grain.address = Some([10, 0, 0, id].into());
}

/// Returns the houses `a` with n1 and n2, and `b` with n3 and n4. The proxy is on n1, and `site` on n2.
fn houses() -> TestCluster {
    let mut world = TestCluster::nodes(5);
    let network = serde_json::from_value(json!({"v4": "10.0.0.0/28"})).unwrap();
    world.apply_ok(Command::PutNetwork { name: "lan".parse().unwrap(), if_index: None, network });
    add(
        &mut world,
        9,
        "proxy",
        (1, &[3]),
        json!({"tunnel": {"endpoint": "vps.org", "ports": [443]}}),
    );
    add(&mut world, 1, "site", (2, &[4]), json!({"ingress": [{"port": 80, "host": "a.home.org"}]}));
    for (number, house) in (1..).zip(["a", "a", "b", "b"]) {
        let node = node(&mut world, number);
        node.labels.insert(ZONE_LABEL.to_owned(), house.to_owned());
        node.facts.network = Some("eth0".to_owned());
        node.offer = NodeOffer { lan: lan("10.0.0.0/24", house), ..NodeOffer::default() };
    }
    report(&mut world);
    world
}

/// Lets all nodes report that their copies are complete.
fn report(world: &mut TestCluster) {
    world.wait(10_000);
    for node in world
        .cluster
        .nodes
        .keys()
        .copied()
        .filter(|it| world.cluster.is_online(*it))
        .collect::<Vec<_>>()
    {
        let mut reports = BTreeMap::new();
        for grain in world.cluster.grains.values() {
            let copies = grain
                .standbys
                .iter()
                .map(|it| (*it, copy_seen("1.5", world.now.wall, 0)))
                .collect();
            if grain.owner == Some(node) {
                reports.insert(grain.id, GrainReport { copies, ..data("1.5", true, Epoch(1)) });
            } else if grain.standbys.contains(&node) {
                reports.insert(grain.id, copy("1.5"));
            }
        }
        world.report(node.0, reports);
    }
}

fn refusals(world: &TestCluster, grain: GrainId) -> String {
    let wanted = PlacementRequest::of(world.grain_state(grain), PlacementPurpose::Run);
    let mut ranking = place(&world.cluster, &world.observed, wanted);
    ranking.unfit.remove(&NodeId(5));
    ranking.refusals(&world.cluster)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "only two commands move a grain")]
fn planned_moves(world: &TestCluster) -> Vec<(GrainId, NodeId)> {
    let moves = plan_cluster(&world.cluster, &world.observed, world.now).commands.into_iter();
    let moves = moves.filter_map(|command| match command {
        Command::StartOperation { work: Work::Migrate { grain, to }, .. } => Some((grain, to?)),
        Command::AssignGrain { grain, to, cause: AssignCause::Failover { .. }, .. } => {
            Some((grain, to))
        }
        _ => None,
    });
    moves.collect()
}

#[test]
fn nodes_are_apart_only_with_one_subnet_and_other_zones_routers_and_addresses() {
    type Change = fn(&mut Node, &mut Node);
    let rows: [(Change, bool); 7] = [
        (|_, _| (), true),
        (|one, other| other.offer.lan = one.offer.lan.clone(), false),
        (|_, other| other.offer.lan.router = None, false),
        (|_, other| other.offer.lan = lan("10.0.1.0/24", "b"), false),
        (|one, other| other.labels.clone_from(&one.labels), false),
        (|_, other| other.labels.clear(), false),
        (
            |one, other| {
                (one.addresses.peer, other.addresses.peer) =
                    ("10.0.0.20:1".into(), "10.0.0.21:1".into())
            },
            false,
        ),
    ];
    for (row, (change, expected)) in rows.into_iter().enumerate() {
        let [mut one, mut other] = [1, 3].map(|number| node(&mut houses(), number).clone());
        change(&mut one, &mut other);
        assert_eq!([are_apart(&one, &other), are_apart(&other, &one)], [expected; 2], "row {row}");
    }
}

#[test]
fn grains_that_name_each_other_follow_the_proxy_or_the_oldest() {
    let mut world = houses();
    let from = |address: &str| json!({"ingress": [{"port": 5432, "from": address}]});
    add(&mut world, 2, "db", (2, &[]), from("10.0.0.1"));
    add(&mut world, 3, "dns", (3, &[]), json!({"ingress": [{"port": 53}]}));
    add(&mut world, 4, "scanner", (3, &[]), json!({"egress": [{"to": "10.0.0.0/24"}]}));
    add(&mut world, 5, "resolver", (1, &[]), json!({"egress": [{"to": "10.0.0.3"}]}));
    world.cluster.grains.get_mut(&SITE).unwrap().program_mut().egress =
        serde_json::from_value(json!([{"to": "any"}])).unwrap();
    let anchors: Vec<_> =
        Anchors::of(&world.cluster).of.iter().map(|(grain, anchor)| (grain.0, anchor.0)).collect();
    assert_eq!(anchors, [(1, 9), (2, 9), (5, 3)]);
}

#[test]
fn named_grain_runs_only_in_the_house_of_the_proxy_and_follows_it() {
    let mut world = houses();
    let other = "is in another house than grain proxy (zone a)";
    assert_eq!(refusals(&world, SITE), format!("n3 {other}; n4 {other}"));
    assert_eq!((refusals(&world, PROXY), planned_moves(&world)), (String::new(), vec![]));
    world.cluster.grains.get_mut(&PROXY).unwrap().owner = Some(NodeId(3));
    report(&mut world);
    assert_eq!(planned_moves(&world), [(SITE, NodeId(4))]);
}

#[test]
fn failover_uses_a_copy_in_the_other_house() {
    let mut world = houses();
    world.fence(2);
    world.observed.refresh(&world.cluster, world.now);
    report(&mut world);
    assert_eq!(planned_moves(&world), [(SITE, NodeId(4))]);
}

fn forecast_notes(world: &TestCluster, failure: Failure) -> Vec<String> {
    let (TestCluster { cluster, observed, now, .. }, voters) =
        (world, world.cluster.nodes.keys().copied().collect());
    let grains =
        forecast(ForecastInput { cluster, observed, voters: &voters, now: *now }, failure).grains;
    let line = |it: crate::explain::forecast::GrainForecast| {
        let node = it.start.map_or("nowhere".to_owned(), |start| start.node.to_string());
        format!("{} on {node}: {}", it.name, it.notes.join("; "))
    };
    grains.into_iter().map(line).collect()
}

#[test]
fn forecast_states_whether_the_names_answer_from_the_other_house() {
    let mut world = houses();
    let public = "proxy on n3: it stays public in the other house, through its tunnel to vps.org";
    let (house, n1) = (Failure::Zone("a".to_owned()), Failure::Node("n1".parse().unwrap()));
    assert_eq!(forecast_notes(&world, house.clone()), [public, "site on n4: "]);
    let follows = "site is unreachable until it has moved to n4, into the house of proxy";
    assert_eq!(forecast_notes(&world, n1), [format!("{public}; {follows}")]);
    for number in [3, 4] {
        node(&mut world, number).offer.lacks_tunnel = Some("lacks WireGuard".to_owned());
    }
    let down = "site on n4: its names stay down, because the proxy does not start";
    assert_eq!(forecast_notes(&world, house), ["proxy on nowhere: ", down]);
}

#[test]
fn node_in_another_subnet_only_stores_copies_unless_no_node_has_the_network() {
    let mut world = houses();
    let why = |world: &TestCluster| {
        stores_only(&world.cluster, world.grain_state(SITE), NodeId(2)).map(|it| it.to_string())
    };
    node(&mut world, 2).offer.lan = Lan::default();
    assert_eq!(why(&world), None);
    node(&mut world, 2).offer.lan = lan("10.7.0.0/24", "c");
    assert_eq!(
        why(&world).unwrap(),
        "is in the subnet 10.7.0.0/24, which does not contain network lan"
    );
    assert_eq!(planned_moves(&world), [(SITE, NodeId(1))]);
    for number in [1, 3, 4] {
        node(&mut world, number).offer.lan = lan("10.8.0.0/24", "d");
    }
    assert_eq!(why(&world), None);
}
