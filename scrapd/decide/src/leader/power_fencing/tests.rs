//! Table tests of power cuts: which nodes are cut off, and when none is.

use scrap_schema::command::Command;
use scrap_schema::fence::{ConfirmedBy, FenceProtocol, FenceSpec};
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::spec::{FailoverMode, NodeSpec};
use scrap_schema::unit::Span;

use crate::fixture::{TestCluster, WEB, copy, registration};
use crate::leader::plan_cluster;

const SILENT: NodeId = NodeId(1);

/// The grain is on n1, which has a fence device and is unresponsive. n2 has a copy, and n3 is the leader.
fn silent() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    let how = FenceSpec {
        program: "fence_plug".parse().unwrap(),
        protocol: FenceProtocol::Agent,
        timeout: Span::from_secs(20),
    };
    let labels = world.cluster.nodes[&SILENT].labels.clone();
    let spec = NodeSpec { fence: Some(how), ..NodeSpec::default() };
    world.apply_ok(Command::UpdateNode { node: SILENT, if_index: None, labels, spec });
    world.observed.me = Some(NodeId(3));
    world.observed.since = world.now.boot;
    world.report(2, [(WEB, copy("1.9"))].into());
    world.report(3, Default::default());
    world.apply_ok(Command::SuspectNode {
        node: SILENT,
        boot: BootId(1),
        last_contact: world.now.wall,
    });
    world
}

/// Returns the nodes whose power the leader cuts now, and the reasons about power for which something is blocked.
fn plan(world: &mut TestCluster) -> (Vec<String>, Vec<&'static str>) {
    world.observed.refresh(&world.cluster, world.now);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let message = plan.waiting.iter().map(|waiting| waiting.reason.kind());
    let message = message.filter(|kind| kind.contains("power")).collect();
    (plan.cuts.iter().map(|cut| cut.name.to_string()).collect(), message)
}

fn cut(world: &mut TestCluster) -> bool {
    plan(world).0 == ["n1"]
}

#[test]
fn power_of_unresponsive_node_is_cut_once() {
    let mut world = silent();
    assert_eq!(plan(&mut world), (vec!["n1".to_owned()], vec![]));
    world.observed.record_fencing_started(SILENT, BootId(1));
    assert_eq!(plan(&mut world), (vec![], vec!["cuts-power"]));
    let by =
        ConfirmedBy::Agent { program: "fence_plug".parse().unwrap(), from: "n3".parse().unwrap() };
    let (boot, until) = (BootId(1), world.now.wall);
    world.apply_ok(Command::ConfirmNodeOff { node: SILENT, boot, until, by });
    assert_eq!(plan(&mut world), (vec![], vec![]));
}

#[test]
fn failed_power_cut_is_retried_with_backoff() {
    let mut world = silent();
    for (failed, pause) in [(true, 5_000), (false, 10_000), (false, 20_000)] {
        assert!(cut(&mut world));
        world.observed.record_fencing_started(SILENT, BootId(1));
        let now = world.now.boot;
        assert_eq!(
            world.observed.record_fencing_failed(SILENT, BootId(1), "no".to_owned(), now),
            failed
        );
        world.wait(pause - 1);
        assert_eq!(plan(&mut world), (vec![], vec!["cannot-cut-power"]));
        world.wait(1);
    }
    // The result of an attempt does not apply to another start of the node.
    let now = world.now.boot;
    assert!(!world.observed.record_fencing_failed(SILENT, BootId(2), "no".to_owned(), now));
    assert!(cut(&mut world));
}

#[test]
fn power_is_not_cut_for_online_leading_or_shut_down_nodes() {
    let mut world = silent();
    world.observed.me = Some(SILENT);
    assert!(!cut(&mut world), "the leader cuts its own power");
    let mut world = silent();
    let node = world.cluster.nodes[&SILENT].clone();
    world.apply_ok(registration(SILENT, BootId(2), node.addresses, node.facts));
    assert!(!cut(&mut world), "the node is online again");
    world.apply_ok(Command::LeaveNode { node: SILENT, boot: BootId(2) });
    assert!(!cut(&mut world), "the node has shut down cleanly");
}

#[test]
fn power_is_not_cut_while_most_nodes_are_unresponsive() {
    let mut world = silent();
    world.apply_ok(Command::SuspectNode {
        node: NodeId(2),
        boot: BootId(1),
        last_contact: world.now.wall,
    });
    assert!(!cut(&mut world));
}

#[test]
fn power_is_not_cut_without_benefit() {
    let mut world = silent();
    world.cluster.grains.get_mut(&WEB).unwrap().spec.set_running(false);
    assert!(!cut(&mut world), "the grain should not run");
    let mut world = silent();
    world.report(2, Default::default());
    assert!(!cut(&mut world), "no node has a copy");
    let policy = "prompt".parse().unwrap();
    let mut world = silent();
    world.cluster.policies.get_mut(&policy).unwrap().policy.failover.mode = FailoverMode::Manual;
    assert!(!cut(&mut world), "the policy requires an operator");
    let mut world = silent();
    let after = Span::from_secs(60);
    world.cluster.policies.get_mut(&policy).unwrap().policy.failover.after = after;
    assert!(!cut(&mut world), "the failover delay of the policy is not over");
    world.wait(60_000);
    assert!(cut(&mut world), "the failover delay of the policy is over");
    let mut world = silent();
    world.cluster.nodes.get_mut(&SILENT).unwrap().spec.fence = None;
    assert!(!cut(&mut world), "the node has no fence settings");
}

#[test]
fn fenced_node_needs_power_cut_only_for_grains_without_lease() {
    let mut world = silent();
    let (node, boot) = (SILENT, BootId(1));
    for tick in 1..=world.cluster.timing().ticks {
        world.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick });
    }
    world.apply_ok(Command::FenceNode { node, boot });
    assert!(!cut(&mut world));
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    assert!(cut(&mut world));
}
