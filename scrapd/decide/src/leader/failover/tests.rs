//! Table tests of failover: which copy is promoted, and every reason to wait.

use scrap_schema::command::{AssignCause, Command, Proposal};
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;
use scrap_schema::spec::FailoverMode;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::{choose, fail_refused_operation};
use crate::explain::preview;
use crate::fixture::{TestCluster, WEB, copy, data, snapshot};
use crate::leader::plan::{Blocked, BlockedReason, PlannerInput, Subject};
use crate::leader::plan_cluster;
use crate::placement::Loads;
use crate::state::refusal::Refusal;

mod lineage;
mod loss;

/// Returns the choice for the grain as text.
fn choice(world: &mut TestCluster) -> String {
    world.observed.refresh(&world.cluster, world.now);
    let view = PlannerInput { cluster: &world.cluster, observed: &world.observed, now: world.now };
    let loads = Loads::of(&world.cluster, &world.observed, None);
    let grain = world.grain_state(WEB);
    match choose(view, grain, grain.owner.unwrap(), &loads) {
        Ok(copy) => {
            let lost = Span::from_ms(copy.loss.window_ms).rounded();
            format!("n{} from {}, loses {lost}", copy.node.0, copy.head.guid.0)
        }
        Err(reason) => reason.to_string(),
    }
}

/// n1 owns the grain and is fenced. The copies on n2 and n3 end at these snapshots, which were taken at second
/// 1,000,000 + number.
fn fenced(second: &str, third: &str) -> TestCluster {
    let mut world = TestCluster::web(&[2, 3]);
    world.now.wall = Timestamp(1_000_020_000);
    world.fence(1);
    world.wait(30_000);
    world.observed.since = world.now.boot;
    world.report(2, [(WEB, copy(second))].into());
    world.report(3, [(WEB, copy(third))].into());
    world
}

#[test]
fn failover_chooses_newest_copy() {
    // The last renewal was at second 20 and the grain has stopped 13 s later. The copy is from second 9.
    assert_eq!(choice(&mut fenced("1.5", "1.9")), "n3 from 109, loses 24 s");
    assert_eq!(choice(&mut fenced("1.9", "1.5")), "n2 from 109, loses 24 s");
}

#[test]
fn rejected_epoch_fails_over_unless_too_many_nodes_are_unresponsive() {
    let mut world = fenced("1.5", "1.9");
    let (base, cause) = (Some(snapshot("1.9")), AssignCause::Failover { loss: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(3));
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    let epoch = Epoch(2);
    for verified in [false, true] {
        assert!(
            choice(&mut world).contains("node n3, is not online"),
            "the rejection is not confirmed yet"
        );
        world.apply_ok(Command::EpochRejected { grain, epoch, verified });
    }
    world.report(3, [(WEB, copy("1.7"))].into());
    assert!(
        choice(&mut world).starts_with("n3 from 107"),
        "the present data of node n3 is not a candidate"
    );
    let (node, boot) = (NodeId(2), BootId(1));
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: world.now.wall });
    assert!(choice(&mut world).contains("2 of 3 data nodes are unresponsive"));
}

#[test]
fn failover_waits_for_the_confirmed_rejection() {
    let mut world = fenced("1.5", "1.9");
    let (base, cause) = (Some(snapshot("1.9")), AssignCause::Failover { loss: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(3));
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    world.report(3, [(WEB, copy("1.7"))].into());
    world.apply_ok(Command::EpochRejected { grain, epoch: Epoch(2), verified: false });
    world.observed.refresh(&world.cluster, world.now);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let of_web = plan.waiting.iter().filter(|waiting| waiting.subject == Subject::Grain(WEB));
    let reasons: Vec<String> = of_web.map(|waiting| waiting.reason.to_string()).collect();
    assert_eq!(
        reasons,
        [
            "n3 does not have the data to continue from; the leader chooses another copy when n3 has confirmed that the grain is stopped"
        ]
    );
}

#[test]
fn placement_score_decides_between_equal_copies() {
    assert_eq!(choice(&mut fenced("1.9", "1.9")), "n2 from 109, loses 24 s");
    let mut world = fenced("1.9", "1.9");
    world.grain(GrainId(2), "mail", 2, &[]);
    assert_eq!(choice(&mut world), "n3 from 109, loses 24 s");
}

#[test]
fn failover_is_blocked_while_owner_may_still_run() {
    let mut world = fenced("1.5", "1.9");
    let node = world.cluster.nodes.get_mut(&NodeId(1)).unwrap();
    let last_contact = world.now.wall;
    node.liveness = crate::state::cluster::Liveness::Suspect { ticks: 8, last_contact };
    assert_eq!(choice(&mut world), "its owner, node n1, is not online");
}

#[test]
fn failover_without_lease_needs_a_confirmation() {
    let mut world = fenced("1.5", "1.9");
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    let needs =
        "it runs without a lease, so an operator must confirm that it does not run on n1 any more";
    assert_eq!(choice(&mut world), needs);
    let ask =
        |owner_is_off| Work::Failover { grain: WEB, to: None, accept_loss: None, owner_is_off };
    let mut unsure = world.clone();
    unsure.begin(ask(false));
    assert_eq!(choice(&mut unsure), needs);
    let plan = plan_cluster(&unsure.cluster, &unsure.observed, unsure.now);
    let ends = |command: &Command| matches!(command, Command::FinishOperation { failed: true, summary, .. } if summary.message.starts_with(needs));
    assert!(plan.commands.iter().any(ends), "{:?}", plan.commands);
    world.begin(ask(true));
    assert_eq!(choice(&mut world), "n3 from 109, loses 41 s");
}

#[test]
fn clean_shutdown_needs_no_confirmation() {
    let mut world = TestCluster::web(&[2, 3]);
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    world.now.wall = Timestamp(1_000_020_000);
    let (node, boot) = (NodeId(1), BootId(1));
    let proposal = Proposal::own(world.now.wall, Command::LeaveNode { node, boot });
    world.propose(proposal).outcome.unwrap();
    world.report(2, [(WEB, copy("1.9"))].into());
    world.report(3, [(WEB, copy("1.5"))].into());
    assert_eq!(choice(&mut world), "n2 from 109, loses 11 s");
    let (grain, epoch, to, base) = (WEB, Epoch(1), NodeId(2), Some(snapshot("1.9")));
    let cause = AssignCause::Failover { loss: None };
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
}

#[test]
fn copy_is_found_on_the_new_node_of_a_rejoined_machine() {
    let mut world = fenced("1.5", "1.7");
    world.join(4, NodeRole::Data);
    world.report(4, [(WEB, copy("1.9"))].into());
    assert_eq!(choice(&mut world), "n4 from 109, loses 24 s");
}

#[test]
fn failover_waits_for_the_owner_after_a_power_failure() {
    let mut world = fenced("1.5", "1.9");
    world.cluster.nodes.get_mut(&NodeId(1)).unwrap().cold_start_since = Some(world.now.wall);
    let waits =
        "all nodes were off, and node n1, which has the newest data, has 180 s more to come back";
    assert_eq!(choice(&mut world), waits);
    let mut message = world.clone();
    let by = ConfirmedBy::Person { by: "kim".to_owned() };
    let (node, boot, until) = (NodeId(1), BootId(1), message.now.wall);
    message.apply_ok(Command::ConfirmNodeOff { node, boot, until, by });
    assert!(choice(&mut message).starts_with("n3 from 109"), "{}", choice(&mut message));
    let mut requested_failover = world.clone();
    requested_failover.begin(Work::Failover {
        grain: WEB,
        to: None,
        accept_loss: None,
        owner_is_off: false,
    });
    assert!(
        choice(&mut requested_failover).starts_with("n3 from 109"),
        "{}",
        choice(&mut requested_failover)
    );
    world.wait(179_999);
    assert!(choice(&mut world).contains("has 1 ms more"), "{}", choice(&mut world));
    world.wait(1);
    assert!(choice(&mut world).starts_with("n3 from 109"), "{}", choice(&mut world));
}

#[test]
fn preview_of_confirm_off_lists_each_grain() {
    let mut world = TestCluster::web(&[2, 3]);
    world.now.wall = Timestamp(1_000_020_000);
    world.grain(GrainId(2), "mail", 1, &[]);
    world.report(2, [(WEB, copy("1.9"))].into());
    world.report(3, [(WEB, copy("1.5"))].into());
    let by = ConfirmedBy::Person { by: "kim".to_owned() };
    let (node, boot, until) = (NodeId(1), BootId(1), world.now.wall);
    let command = Command::ConfirmNodeOff { node, boot, until, by };
    let tried =
        |world: &TestCluster| preview::confirmed_off(world.planner_input(), node, command.clone());
    assert!(matches!(tried(&world), Err(Refusal::NodeAlive { .. })));
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: world.now.wall });
    let before = world.cluster.clone();
    let plan = tried(&world).unwrap();
    assert_eq!(world.cluster, before, "the dry run has changed the state");
    let has_step = |words: &str| plan.steps.iter().any(|step| step.starts_with(words));
    assert!(has_step("start grain web on node n2, epoch 2, from snapshot"), "{:?}", plan.steps);
    assert!(
        has_step("grain mail waits: no online node has a usable copy of it"),
        "{:?}",
        plan.steps
    );
    assert_eq!(plan.loss.as_ref().map(|loss| loss.window_ms), Some(11_000));
    // The real failover makes the same decision as the preview.
    world.apply_ok(command);
    assert_eq!(choice(&mut world), "n2 from 109, loses 11 s");
}

/// After the recovery of a cluster, the other nodes join again with data that they wrote as owners.
#[test]
fn requested_failover_waits_until_a_new_node_has_converted_its_data() {
    let mut world = TestCluster::web(&[]);
    world.fence(1);
    let (to, accept_loss) = (Some(NodeId(3)), Some(Span::from_secs(3600)));
    world.begin(Work::Failover { grain: WEB, to, accept_loss, owner_is_off: false });
    let pending = BlockedReason::CopyReportsPending.to_string();
    for node in [2, 3] {
        world.report(node, [].into());
    }
    assert!(choice(&mut world).starts_with("no online node has a usable copy"));
    world.report(3, [(WEB, data("1.9", true, Epoch(1)))].into());
    assert_eq!(choice(&mut world), pending);
    world.wait(30_000);
    world.report(3, [(WEB, data("1.9", true, Epoch(1)))].into());
    assert!(choice(&mut world).starts_with("no online node has a usable copy"));
    world.report(3, [(WEB, copy("1.9"))].into());
    assert!(choice(&mut world).starts_with("n3 from 109"), "{}", choice(&mut world));
}

#[test]
fn loss_of_a_node_is_a_limit_for_each_of_its_grains() {
    const BLOG: GrainId = GrainId(2);
    let mut world = TestCluster::web(&[2]);
    world.now.wall = Timestamp(1_000_020_000);
    world.grain(BLOG, "blog", 1, &[3]);
    world.report(2, [(WEB, copy("1.9"))].into());
    world.report(3, [(BLOG, copy("1.5"))].into());
    let (node, boot, until) = (NodeId(1), BootId(1), world.now.wall);
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: until });
    let by = ConfirmedBy::Person { by: "kim".to_owned() };
    let command = Command::ConfirmNodeOff { node, boot, until, by };
    let plan = preview::confirmed_off(world.planner_input(), node, command).unwrap();
    for lost in ["at most 11 s of writes", "at most 15 s of writes"] {
        assert!(plan.steps.iter().any(|step| step.contains(lost)), "{lost}: {:?}", plan.steps);
    }
    let loss = plan.loss.unwrap();
    let first_copy = snapshot("1.5").created;
    assert_eq!((loss.from, loss.until, loss.window_ms), (first_copy, until, 15_000));
}

#[test]
fn policy_can_require_an_operator_or_a_delay() {
    let mut world = fenced("1.5", "1.9");
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.after = Span::from_secs(60);
    assert_eq!(choice(&mut world), "its policy gives its node 30 s more to come back");
    world.wait(30_000);
    assert_eq!(choice(&mut world), "n3 from 109, loses 24 s");
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.mode = FailoverMode::Manual;
    let manual = "node n1 cannot run it, and its policy requires a manual failover";
    assert_eq!(choice(&mut world), manual);
}

#[test]
fn renewing_owner_extends_the_delay_for_a_limited_time() {
    let mut world = fenced("1.5", "1.9");
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.after = Span::from_secs(60);
    // The leader or the owner was cut off for a long time, and this is the first renewal since then.
    world.wait(90_000);
    world.observed.timers.clear();
    world.report(1, Default::default());
    assert_eq!(choice(&mut world), "its policy gives its node 60 s more to come back");
    world.wait(50_000);
    world.report(1, Default::default());
    assert_eq!(choice(&mut world), "its policy gives its node 60 s more to come back");
    // The owner renews its lease but does not register.
    world.wait(70_000);
    world.report(1, Default::default());
    let given = choice(&mut world);
    assert!(given.starts_with("n3 from 109"), "{given}");
}

#[test]
fn operator_can_accept_more_loss_and_choose_the_node() {
    let mut world = fenced("1.5", "1.9");
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.max_data_loss = Span::from_secs(10);
    let large = "the freshest copy, on n3, would lose 24 s of writes, the limit is 10s";
    assert_eq!(choice(&mut world), large);
    let to = Some(NodeId(2));
    let accept_loss = Some(Span::from_secs(30));
    world.begin(Work::Failover { grain: WEB, to, accept_loss, owner_is_off: false });
    assert_eq!(choice(&mut world), "n2 from 105, loses 28 s");
}

#[test]
fn requested_failover_waits_for_the_reports_of_the_chosen_node() {
    let mut world = fenced("1.5", "1.9");
    let to = Some(NodeId(2));
    world.begin(Work::Failover { grain: WEB, to, accept_loss: None, owner_is_off: false });
    let reason = BlockedReason::NoCopy { owner: "n1".to_owned() };
    let waiting = Blocked { subject: Subject::Grain(WEB), reason };
    let fails = |world: &TestCluster| {
        let TestCluster { cluster, observed, now, .. } = world;
        let view = PlannerInput { cluster, observed, now: *now };
        fail_refused_operation(view, world.grain_state(WEB), &waiting).is_some()
    };
    assert!(fails(&world));
    let mut late = world.clone();
    late.fence(2);
    assert!(fails(&late));
    let mut late = world.clone();
    late.apply_ok(Command::SuspectNode {
        node: NodeId(2),
        boot: scrap_schema::id::BootId(1),
        last_contact: late.now.wall,
    });
    assert!(!fails(&late));
    world.report(2, [(WEB, data("1.5", true, Epoch(1)))].into());
    assert!(!fails(&world));
    world.observed.nodes.remove(&NodeId(2));
    assert!(!fails(&world));
}

#[test]
fn automatic_failover_stops_if_too_many_nodes_are_unresponsive() {
    let mut world = fenced("1.5", "1.9");
    world.fence(2);
    let too_many_silent = "2 of 3 data nodes are unresponsive: automatic failover is suspended while more than half are";
    assert_eq!(choice(&mut world), too_many_silent);
    world.begin(Work::Failover { grain: WEB, to: None, accept_loss: None, owner_is_off: false });
    assert_eq!(choice(&mut world), "n3 from 109, loses 24 s");
}

#[test]
fn new_leader_waits_for_copy_reports_for_limited_time() {
    let mut world = fenced("1.5", "1.9");
    world.observed.nodes.remove(&NodeId(2));
    assert_eq!(choice(&mut world), "the leader waits for reports about all copies");
    world.wait(5_000);
    assert_eq!(choice(&mut world), "n3 from 109, loses 24 s");
}

#[test]
fn failover_rejects_copy_without_capacity_and_names_missing_resource() {
    let mut world = fenced("1.5", "1.9");
    for number in [2, 3] {
        let node = world.cluster.nodes.get_mut(&NodeId(number)).unwrap();
        node.facts.memory = scrap_schema::unit::Bytes(0);
    }
    let expected =
        "no node can take it: n2 needs 64.0 MiB more memory; n3 needs 64.0 MiB more memory";
    assert_eq!(choice(&mut world), expected);
}
