//! Tests of the messages about the next failure.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use expect_test::{Expect, expect};
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, GrainId, NodeId};
use scrap_schema::node::NodeRole;

use super::{Quorum, advice};
use crate::explain::forecast::{Failure, ForecastInput, forecast};
use crate::fixture::{TestCluster, WEB, copy};
use crate::state::rules::count;

const MAIL: GrainId = GrainId(2);
const BLOG: GrainId = GrainId(3);

/// Creates a cluster of data nodes, with or without a witness.
fn nodes(data: u64, witness: bool) -> TestCluster {
    let mut world = TestCluster::nodes(data);
    if witness {
        world.join(data + 1, NodeRole::Witness);
    }
    world
}

/// Adds `web` on n1 with a copy on n2, `mail` on n2 with a copy on n1, and `blog` on n2 without copies.
fn with_grains(mut world: TestCluster) -> TestCluster {
    world.grain(WEB, "web", 1, &[2]);
    world.grain(MAIL, "mail", 2, &[1]);
    world.grain(BLOG, "blog", 2, &[]);
    world
}

fn reported(world: &mut TestCluster) {
    world.observed.since = world.now.boot;
    for node in world.cluster.nodes.keys().map(|node| node.0).collect::<Vec<_>>() {
        let report = match node {
            1 => [(MAIL, copy("1.5"))].into(),
            2 => [(WEB, copy("1.5"))].into(),
            _ => [].into(),
        };
        world.report(node, report);
    }
}

fn describe(quorum: Quorum) -> String {
    let (answering, needed) = (quorum.answering, quorum.needed());
    let voters = count(quorum.voters, "voter");
    let verb = if answering == 1 { "is online" } else { "are online" };
    let are = if needed == 1 { "is" } else { "are" };
    format!("{answering} of {voters} {verb}, {needed} {are} needed")
}

#[expect(clippy::needless_pass_by_value, reason = "a golden is written where it is used")]
#[track_caller]
fn check(mut world: TestCluster, voters: u64, expected: Expect) {
    reported(&mut world);
    let voters: BTreeSet<NodeId> = (1..=voters).map(NodeId).collect();
    let quorum = Quorum::of(&world.cluster, &voters);
    let leased = world.cluster.grains.values().filter(|it| it.armed).count();
    let mut text = format!("{}\n{}\n", describe(quorum), quorum.next_loss(leased));
    let TestCluster { cluster, observed, now, .. } = &world;
    let input = ForecastInput { cluster, observed, voters: &voters, now: *now };
    for node in cluster.nodes.values().filter(|node| node.liveness.is_online()) {
        let summary = forecast(input, Failure::Node(node.name.clone())).summary();
        writeln!(text, "{}: {summary}", node.name).unwrap();
    }
    text.extend(advice(&world.cluster, &voters).map(|advice| format!("hint: {advice}\n")));
    expected.assert_eq(&text);
}

#[test]
fn quorum_report_describes_one_node() {
    let mut world = nodes(1, false);
    world.grain(WEB, "web", 1, &[]);
    check(
        world,
        1,
        expect![[r#"
        1 of 1 voter is online, 1 is needed
        there is only one voter: if it fails, the cluster rejects changes until it returns; running grains continue
        n1: the quorum is lost until it returns; web is down until it returns
    "#]],
    );
}

#[test]
fn quorum_report_describes_two_nodes() {
    check(
        with_grains(nodes(2, false)),
        1,
        expect![[r#"
        1 of 1 voter is online, 1 is needed
        there is only one voter: if it fails, the cluster rejects changes until it returns; running grains continue
        n1: the quorum is lost until it returns; web is down until it returns
        n2: the quorum is kept; mail waits for an operator; blog is down until it returns
        hint: a third voter enables automatic failover; a small machine without grains is enough (`scrapctl node add NAME --role witness`)
    "#]],
    );
}

#[test]
fn quorum_report_describes_two_nodes_with_witness() {
    check(
        with_grains(nodes(2, true)),
        3,
        expect![[r#"
        3 of 3 voters are online, 2 are needed
        one more voter may fail
        n1: the quorum is kept; web fails over automatically
        n2: the quorum is kept; mail fails over automatically; blog is down until it returns
        n3: the quorum is kept
    "#]],
    );
}

#[test]
fn quorum_report_describes_two_nodes_with_failed_witness() {
    let mut world = with_grains(nodes(2, true));
    world.fence(3);
    check(
        world,
        3,
        expect![[r#"
        2 of 3 voters are online, 2 are needed
        if one more voter fails, the cluster rejects changes until it returns; 3 grains with a lease stop, the others continue
        n1: the quorum is lost until it returns; web is down until it returns; blog, mail stop when their leases expire
        n2: the quorum is lost until it returns; blog, mail are down until it returns; web stops when its lease expires
        hint: bring n3 back; if it is lost permanently, remove it with `scrapctl node rm n3` and let another machine join
    "#]],
    );
}

#[test]
fn quorum_report_shows_missing_majority() {
    let mut world = with_grains(nodes(3, false));
    world.fence(2);
    world.fence(3);
    check(
        world,
        3,
        expect![[r#"
        1 of 3 voters is online, 2 are needed
        the cluster rejects changes until one more voter returns; 3 grains with a lease are stopped, the others continue
        n1: the quorum is lost until it returns; web is down until it returns
        hint: bring back n2, n3; if they are lost permanently, recover the cluster with `scrapd recover` on a remaining node
    "#]],
    );
}

#[test]
fn quorum_report_describes_five_nodes_with_one_offline() {
    let mut world = with_grains(nodes(5, false));
    let (node, boot) = (NodeId(5), BootId(1));
    world.apply_ok(Command::LeaveNode { node, boot });
    check(
        world,
        5,
        expect![[r#"
        4 of 5 voters are online, 3 are needed
        one more voter may fail
        n1: the quorum is kept; web fails over automatically
        n2: the quorum is kept; mail fails over automatically; blog is down until it returns
        n3: the quorum is kept
        n4: the quorum is kept
        hint: bring n5 back; if it is lost permanently, remove it with `scrapctl node rm n5` and let another machine join
    "#]],
    );
}
