//! Table tests of disarming and arming: the order of the steps, and that nothing fails over meanwhile.

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, NodeId};
use scrap_schema::spec::FailoverMode;
use scrap_schema::time::Timestamp;

use crate::fixture::{TestCluster, WEB, copy};
use crate::leader::plan_cluster;
use crate::state::cluster::Outcome;

fn disarm(node: Option<u64>, until: Option<Timestamp>) -> Command {
    Command::Disarm { node: node.map(NodeId), until, by: "kim".to_owned() }
}

fn arm(node: Option<u64>) -> Command {
    Command::Arm { node: node.map(NodeId), by: Some("kim".to_owned()) }
}

/// Returns the commands about arming that the leader proposes now, and the reasons why something is blocked.
fn plan(world: &mut TestCluster) -> (Vec<String>, Vec<&'static str>) {
    world.observed.refresh(&world.cluster, world.now);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let commands = plan.commands.iter().map(ToString::to_string);
    let commands =
        commands.filter(|it| it.contains("arm") || it.contains("lease") || it.contains("assign"));
    (commands.collect(), plan.waiting.iter().map(|waiting| waiting.reason.kind()).collect())
}

fn listening() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    world.observed.since = world.now.boot;
    world.report(1, Default::default());
    world.report(2, [(WEB, copy("1.9"))].into());
    world.report(3, Default::default());
    world
}

const UNARM: &str = "disable the lease of grain";

#[test]
fn leader_disables_lease_after_disarm() {
    for node in [None, Some(1)] {
        let mut world = listening();
        assert!(world.grain_state(WEB).armed && plan(&mut world).0.is_empty());
        assert_eq!(world.apply_ok(disarm(node, None)), Outcome::Done);
        assert_eq!(world.apply_ok(disarm(node, None)), Outcome::Unchanged);
        assert!(
            world.grain_state(WEB).armed,
            "the lease is disabled before the leader has planned"
        );
        let (commands, _) = plan(&mut world);
        assert!(commands.len() == 1 && commands[0].contains(UNARM), "{commands:?}");
        world.apply_ok(Command::DisableGrainLease { grain: WEB, epoch: Epoch(1) });
        assert!(!world.grain_state(WEB).armed && plan(&mut world).0.is_empty());
        // The owner cannot report meanwhile that the grain is armed.
        world.apply_refused(Command::GrainLeaseEnabled { grain: WEB, epoch: Epoch(1), seen: None });
        assert_eq!(world.apply_ok(arm(node)), Outcome::Done);
        assert_eq!(world.apply_ok(arm(node)), Outcome::Unchanged);
        assert!(
            !world.grain_state(WEB).armed,
            "the grain is armed before its owner has set a deadline"
        );
        world.apply_refused(Command::DisableGrainLease { grain: WEB, epoch: Epoch(9) });
        world.apply_ok(Command::GrainLeaseEnabled { grain: WEB, epoch: Epoch(1), seen: None });
        world.apply_refused(Command::DisableGrainLease { grain: WEB, epoch: Epoch(1) });
    }
    let mut other = listening();
    other.apply_ok(disarm(Some(2), None));
    assert!(plan(&mut other).0.is_empty(), "the disarmed node does not own the grain");
}

#[test]
fn temporary_disarm_ends_automatically() {
    let mut world = listening();
    let until = Timestamp(world.now.wall.0 + 1_000);
    world.apply_ok(disarm(None, Some(until)));
    world.apply_ok(disarm(Some(3), Some(until)));
    world.apply_ok(Command::DisableGrainLease { grain: WEB, epoch: Epoch(1) });
    world.wait(999);
    assert!(plan(&mut world).0.is_empty());
    world.wait(1);
    assert_eq!(plan(&mut world).0, ["arm the cluster", "arm node 3"]);
}

#[test]
fn disarmed_grain_fails_over_only_on_request() {
    let mut world = listening();
    world.apply_ok(disarm(Some(1), None));
    world.fence(1);
    let (commands, waits) = plan(&mut world);
    assert!(commands.is_empty() && waits.contains(&"disarmed"), "{commands:?} {waits:?}");
    // The owner became unresponsive before the lease of the grain was disabled. So the grain stopped with the lease,
    // and no confirmation is needed.
    assert!(world.grain_state(WEB).armed);
    let mut asked = world.clone();
    let work = scrap_schema::operation::Work::Failover {
        grain: WEB,
        to: None,
        accept_loss: None,
        owner_is_off: false,
    };
    asked.begin(work);
    world.wait(6_000);
    asked.wait(6_000);
    assert!(plan(&mut world).0.is_empty());
    assert!(plan(&mut asked).0[0].starts_with("assign grain"));
    world.apply_ok(arm(Some(1)));
    assert!(plan(&mut world).0[0].starts_with("assign grain"));
}

#[test]
fn grain_of_unresponsive_owner_stays_armed() {
    let mut world = listening();
    world.apply_ok(Command::SuspectNode {
        node: NodeId(1),
        boot: BootId(1),
        last_contact: world.now.wall,
    });
    world.apply_ok(disarm(None, None));
    assert!(plan(&mut world).0.is_empty());
}

#[test]
fn manual_policy_disables_the_lease() {
    let mut world = listening();
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.mode = FailoverMode::Manual;
    let (commands, _) = plan(&mut world);
    assert!(commands.len() == 1 && commands[0].contains(UNARM), "{commands:?}");
}
