//! Table tests of the reports and durations that a leader records.

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, NodeId};
use scrap_schema::node::{GrainReport, NodeRole};
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;

use super::Observed;
use crate::fixture::{TestCluster, WEB, copy, copy_seen, data};

#[test]
fn cold_start_is_detected_by_new_registrations() {
    let mut world = TestCluster::nodes(3);
    let cold = |world: &TestCluster| world.observed.is_cold_start(&world.cluster, NodeId(3));
    assert!(!cold(&world), "the log index at the start of the leader is not set");
    let last = world.cluster.index;
    world.observed.began = Some(0);
    assert!(!cold(&world), "no node has reported");
    world.report(1, Default::default());
    world.report(2, Default::default());
    assert!(cold(&world));
    let mut before = world.clone();
    before.observed.began = Some(last);
    assert!(!cold(&before), "the reporting nodes had registered before this leader began");
    // A node whose lease was not renewed for a while registers again, although it was there all the time.
    for number in [1, 2] {
        let node = before.cluster.nodes[&NodeId(number)].clone();
        let (node, addresses, facts) = (node.id, node.addresses, node.facts);
        let (boot, seal, again) = (BootId(7), None, true);
        before.apply_ok(Command::RegisterNode {
            node,
            boot,
            addresses,
            facts,
            seal,
            again,
            seen: None,
        });
        before.report(number, Default::default());
    }
    assert!(!cold(&before), "the nodes had registered before this leader began, and then again");
    let mut more = world.clone();
    more.join(4, NodeRole::Data);
    assert!(!cold(&more), "an online node has not reported yet and may have registered earlier");
    more.report(4, Default::default());
    assert!(cold(&more));
    world.report(3, Default::default());
    assert!(!cold(&world), "no node is missing");
}

#[test]
fn last_renewal_before_a_cold_start_needs_the_end_of_a_majority() {
    let mut world = TestCluster::nodes(3);
    (1..=2).for_each(|number| world.report(number, Default::default()));
    world.observed.began = Some(0);
    world.observed.voters = (1..=3).map(NodeId).collect();
    let limit =
        |world: &TestCluster| world.observed.renewed_before_cold_start(&world.cluster, NodeId(3));
    let mut end = |number, at| {
        let renewal = world.observed.nodes.get_mut(&NodeId(number)).unwrap();
        renewal.previous_run_end = Some(Timestamp(at));
        limit(&world)
    };
    assert_eq!(end(1, 20), None, "node 3 can have renewed its lease while nodes 2 and 3 ran");
    assert_eq!(end(2, 10), Some(Timestamp(20)));
    world.observed.began = Some(world.cluster.index);
    assert_eq!(limit(&world), None, "the nodes had registered before this leader began");
}

#[test]
fn offline_time_uses_the_leaders_clock_if_longer() {
    let mut world = TestCluster::nodes(3);
    let now = world.now;
    world.now.wall = now.wall + Span::from_secs(86_400);
    world.fence(3);
    world.now.wall = now.wall;
    world.observed.refresh(&world.cluster, world.now);
    let gone = |world: &TestCluster| {
        world.observed.offline_for(&world.cluster.nodes[&NodeId(3)], world.now).ms()
    };
    world.wait(600_000);
    assert_eq!(gone(&world), 600_000);
    assert_eq!(world.observed.offline_for(&world.cluster.nodes[&NodeId(2)], world.now), Span::ZERO);
}

#[test]
fn overtaken_renewal_is_ignored() {
    let mut world = TestCluster::web(&[2]);
    let late = world.now;
    world.wait(5_000);
    world.report(2, [(WEB, copy("1.7"))].into());
    let then = world.now;
    world.now.boot = late.boot;
    world.report(2, [(WEB, copy("1.3"))].into());
    let head = world.observed.report(NodeId(2), WEB).unwrap().data.clone().unwrap().head;
    assert_eq!(head.unwrap().name.seq, 7);
    assert_eq!(world.observed.nodes[&NodeId(2)].last, then.boot);
}

#[test]
fn renewal_of_an_earlier_registration_is_ignored() {
    let mut world = TestCluster::web(&[2]);
    let (node, present) = (NodeId(2), BootId(1));
    world.report(2, [(WEB, copy("1.7"))].into());
    let renewal = world.observed.nodes[&node].clone();
    let mut late = scrap_schema::node::Renewal {
        node,
        boot: BootId(9),
        term: None,
        sent: world.now.boot,
        wall: world.now.wall,
        usage: Default::default(),
        pool: None,
        disks: None,
        encryption: None,
        pools: [].into(),
        network: Vec::new(),
        runtime: None,
        limits: None,
        apps: None,
        sync: None,
        previous_run_end: None,
        orphans: None,
        full: true,
        grains: Default::default(),
    };
    assert!(!world.observed.record_renewal(&late, Some(present), world.now));
    assert!(!world.observed.record_renewal(&late, None, world.now));
    assert_eq!(world.observed.nodes[&node], renewal);
    late.boot = present;
    assert!(world.observed.record_renewal(&late, Some(present), world.now));
    assert!(world.observed.nodes[&node].grains.is_empty());
}

#[test]
fn reports_to_an_earlier_leader_are_ignored() {
    let mut world = TestCluster::web(&[2]);
    let (node, boot) = (NodeId(2), BootId(1));
    world.observed = Observed { term: Some(7), ..Observed::from(world.now) };
    let mut renewal = scrap_schema::node::Renewal {
        node,
        boot,
        term: Some(5),
        sent: world.now.boot,
        wall: world.now.wall,
        usage: Default::default(),
        pool: None,
        disks: None,
        encryption: None,
        pools: [].into(),
        network: Vec::new(),
        runtime: None,
        limits: None,
        apps: None,
        sync: None,
        previous_run_end: None,
        orphans: None,
        full: true,
        grains: [(WEB, Some(copy("1.7")))].into(),
    };
    assert!(!world.observed.record_renewal(&renewal, Some(boot), world.now));
    assert_eq!(world.observed.report(node, WEB), None);
    assert_eq!(world.observed.nodes[&node].last, world.now.boot, "the node is alive");
    for term in [Some(7), None] {
        renewal.term = term;
        assert!(world.observed.record_renewal(&renewal, Some(boot), world.now));
        assert!(world.observed.report(node, WEB).is_some());
    }
}

#[test]
fn node_must_report_again_after_new_registration() {
    let mut world = TestCluster::web(&[2]);
    world.report(2, [(WEB, copy("1.7"))].into());
    world.cluster.nodes.get_mut(&NodeId(2)).unwrap().boot = Some(BootId(5));
    world.observed.refresh(&world.cluster, world.now);
    assert_eq!(world.observed.report(NodeId(2), WEB), None);
    world.report(2, [(WEB, copy("1.9"))].into());
    world.observed.refresh(&world.cluster, world.now);
    assert_eq!(world.observed.report(NodeId(2), WEB), Some(&copy("1.9")));
}

#[test]
fn unresponsive_time_counts_from_renewal_term_or_registration() {
    let mut world = TestCluster::nodes(2);
    let silence = |world: &TestCluster, node: u64| {
        let boot = world.cluster.nodes[&NodeId(node)].boot;
        world.observed.silence(NodeId(node), boot, world.now.boot).ms()
    };
    world.observed.since = BootTime(world.now.boot.0 - 500);
    assert_eq!(silence(&world, 1), 500);
    world.observed.refresh(&world.cluster, world.now);
    assert_eq!(silence(&world, 1), 0);
    world.wait(400);
    world.report(1, Default::default());
    world.wait(300);
    assert_eq!((silence(&world, 1), silence(&world, 2)), (300, 700));
}

#[test]
fn lag_is_reported_copy_age_plus_time_since_report() {
    let mut world = TestCluster::web(&[2]);
    let mut report = data("1.5", true, scrap_schema::id::Epoch(1));
    let current_to = Timestamp(world.now.wall.0 - 4_000);
    report.copies.insert(NodeId(2), copy_seen("1.5", current_to, 0));
    world.report(1, [(WEB, report)].into());
    world.wait(2_500);
    let grain = world.grain_state(WEB);
    assert_eq!(
        world.observed.lag(grain, NodeId(2), world.now),
        None,
        "node n2 has not reported its copy yet"
    );
    world.report(2, [(WEB, copy("1.5"))].into());
    let grain = world.grain_state(WEB);
    assert_eq!(world.observed.lag(grain, NodeId(2), world.now), Some(Span::from_ms(6_500)));
    assert_eq!(world.observed.lag(grain, NodeId(3), world.now), None);
    // After its disk was replaced the node has no copy, whatever the owner has recorded about the earlier one.
    world.report(2, Default::default());
    assert_eq!(world.observed.lag(world.grain_state(WEB), NodeId(2), world.now), None);
}

#[test]
fn lag_uses_the_copys_report_without_an_owner() {
    let mut world = TestCluster::web(&[2]);
    world.now.wall = Timestamp(1_000_030_000);
    let mut report = copy("1.5");
    world.report(2, [(WEB, report.clone())].into());
    let lag =
        |world: &TestCluster| world.observed.lag(world.grain_state(WEB), NodeId(2), world.now);
    assert_eq!(
        lag(&world),
        Some(Span::from_secs(25)),
        "the last snapshot of the copy is from second 5"
    );
    report.data.as_mut().unwrap().current_to = Some(Timestamp(1_000_028_000));
    world.report(2, [(WEB, report)].into());
    assert_eq!(lag(&world), Some(Span::from_secs(2)), "the owner had confirmed the copy");
    let lost = GrainReport { data: None, ..data("1.5", true, Epoch(1)) };
    world.report(1, [(WEB, lost)].into());
    assert_eq!(
        lag(&world),
        Some(Span::from_secs(2)),
        "the owner has lost its data, and the confirmation still counts"
    );
}
