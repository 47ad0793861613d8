//! Tests of the health rules, compared as text.

use expect_test::expect;
use scrap_schema::api::{Condition, GrainState};
use scrap_schema::codes::ConditionType;
use scrap_schema::command::Command;
use scrap_schema::fence::{FenceProtocol, FenceSpec};
use scrap_schema::id::{BootId, NodeId, OperationId};
use scrap_schema::node::{ChildDatasets, GrainReport, PoolFacts, PoolState};
use scrap_schema::spec::{FailoverMode, Policy};
use scrap_schema::timing::Timing;
use scrap_schema::unit::{Bytes, Span};

use super::text::{count, names};
use crate::facts::observed::Observed;
use crate::fixture::{self, WEB};
use crate::leader::plan::{BlockedReason, Subject};

mod budget;
mod copies;
mod disks;
mod encryption;
mod hosts;
mod labels;
mod limits;
mod maintenance;
mod memory;
mod moves;
mod platforms;
mod restarts;
mod routes;
mod sizes;
mod space;
mod tunnels;
mod world;
mod zones;

use world::{Fixture, at, copy, running};

#[test]
fn healthy_grain_is_reported_as_healthy() {
    let world = Fixture::with_web();
    world.check_web(
        GrainState::Running,
        expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready yes Running: it is running on n1
        Healthy yes ProgramRuns: its program runs; it has no health check
        Replicated yes UpToDate: 2 copies, the oldest 500 ms old
        Protected yes FailsOver: at most the last 200 ms of writes would be lost
    "#]],
    );
    world.check_cluster(expect![[r#"
        Healthy, 1/1 running, 3/3 online
    "#]]);
}

#[test]
fn failing_health_check_is_reported() {
    let mut world = Fixture::with_web();
    let mut report = running();
    report.run.as_mut().unwrap().healthy = Some(false);
    world.report_owner(report);
    world.check_web(
        GrainState::Unhealthy,
        expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready no Unhealthy: its health check fails
        Healthy no CheckFailed: its health check fails
        Replicated yes UpToDate: 2 copies, the oldest 500 ms old
        Protected yes FailsOver: at most the last 200 ms of writes would be lost
    "#]],
    );
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web on n1: its health check fails
    "#]]);
}

#[test]
fn report_from_before_the_start_is_ignored() {
    let mut world = Fixture::with_web();
    let mut report = running();
    report.run.as_mut().unwrap().healthy = Some(false);
    world.report_owner(report);
    assert_eq!(world.web().0, GrainState::Unhealthy);
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    web.started = Some(at(1200).wall);
    assert_eq!(world.web().0, GrainState::Running);
}

#[test]
fn dead_grain_is_unhealthy_when_the_clock_of_its_owner_is_set_back() {
    let mut world = Fixture::with_web();
    world.report_owner(GrainReport { run: None, ..running() });
    world.state.cluster.grains.get_mut(&WEB).unwrap().started = Some(at(360_000).wall);
    assert_eq!(world.web().0, GrainState::Unhealthy);
}

#[test]
fn stopped_grain_that_was_killed_is_described() {
    let mut world = Fixture::with_web();
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    (web.program_mut().running, web.started) = (false, None);
    for killed in [false, true] {
        world.report_owner(GrainReport { run: None, killed, ..running() });
        let (state, conditions) = world.web();
        assert_eq!(state, GrainState::Stopped);
        let is_described = conditions.iter().any(|it| it.message.ends_with("and was killed"));
        assert_eq!(is_described, killed, "{conditions:?}");
    }
}

#[test]
fn owner_with_new_disk_is_reported() {
    let mut world = Fixture::with_web();
    world.report_owner(GrainReport { data: None, run: None, ..running() });
    world.check_web(
        GrainState::Unhealthy,
        expect![[r#"
            Placed yes Assigned: assigned to n1 in epoch 1
            Ready no Unhealthy: its data is missing on n1; if it does not return within 30 s, a copy takes over
            Healthy no NoProcess: its data is missing on n1; if it does not return within 30 s, a copy takes over
            Replicated yes UpToDate: 2 copies, the oldest 1.0 s old
            Protected yes FailsOver: at most the last 1.0 s of writes would be lost
        "#]],
    );
}

#[test]
fn repeatedly_exiting_program_is_reported() {
    let mut world = Fixture::with_web();
    let mut report = running();
    let run = report.run.as_mut().unwrap();
    (run.up, run.restarts, run.last_exit) = (false, 3, Some("exit status 1".into()));
    world.report_owner(report);
    world.check_web(GrainState::Unhealthy, expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready no Unhealthy: its program ended (exit status 1, restarted 3 times) and is being restarted
        Healthy no ProgramEnded: its program ended (exit status 1, restarted 3 times) and is being restarted
        Replicated yes UpToDate: 2 copies, the oldest 500 ms old
        Protected yes FailsOver: at most the last 200 ms of writes would be lost
    "#]]);
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web on n1: its program ended (exit status 1, restarted 3 times) and is being restarted
    "#]]);
}

#[test]
fn outdated_copy_is_reported() {
    let mut world = Fixture::with_web();
    world.state.now = at(400_000);
    let mut report = running();
    report.copies.insert(NodeId(3), copy(399_000));
    report.copies.get_mut(&NodeId(2)).unwrap().problem = Some("connection refused".into());
    world.report_owner(report);
    world.check_web(GrainState::Running, expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready yes Running: it is running on n1
        Healthy yes ProgramRuns: its program runs; it has no health check
        Replicated no Behind: a copy is 6 min old, the policy alerts after 2m: copy on n2: connection refused
        Protected yes FailsOver: at most the last 1.0 s of writes would be lost
    "#]]);
    world.check_cluster(expect![[r#"
        Degraded, 1/1 running, 3/3 online
        grain web does not meet its policy: a copy is 6 min old, the policy alerts after 2m: copy on n2: connection refused
    "#]]);
}

#[test]
fn stalled_copy_with_known_cause_is_reported_before_lag_limit() {
    let mut world = Fixture::with_web();
    let mut report = running();
    report.copies.get_mut(&NodeId(2)).unwrap().problem = Some("connection refused".into());
    world.report_owner(report);
    let replicated = |world: &Fixture| {
        let mut all = world.web().1.into_iter();
        let condition =
            all.find(|condition| condition.r#type == ConditionType::Replicated).unwrap();
        (condition.reason.to_string(), condition.message)
    };
    // The copy has missed no interval yet.
    assert_eq!(replicated(&world).0, "UpToDate");
    let policy = world.state.cluster.policy_of(world.state.grain_state(WEB));
    world.state.now = at(policy.replicate.every.ms() * 2 + 1_000);
    let (reason, message) = replicated(&world);
    assert_eq!(reason, "Stuck");
    assert!(message.ends_with("is not being updated: copy on n2: connection refused"), "{message}");
    world.check_cluster(expect![[r#"
        Degraded, 1/1 running, 3/3 online
        grain web does not meet its policy: a copy is 30 s old and is not being updated: copy on n2: connection refused
    "#]]);
}

#[test]
fn age_of_copies_is_unknown_until_a_returned_owner_has_checked_them() {
    let mut world = Fixture::with_web();
    let state = &mut world.state;
    state.observed.began = Some(state.cluster.index);
    // The machine was off for minutes. Its new daemon has not verified yet that nothing was written in this time.
    state.now = at(400_000);
    let owner = state.cluster.nodes[&NodeId(1)].clone();
    let (addresses, facts) = (owner.addresses, owner.facts);
    state.apply_ok(fixture::registration(NodeId(1), BootId(2), addresses, facts));
    state.observed.refresh(&state.cluster, state.now);
    world.report_owner(running());
    let of_copies = |world: &Fixture| -> Vec<(Option<bool>, String)> {
        let conditions = world.web().1.into_iter();
        let about = |it: &Condition| {
            matches!(it.r#type, ConditionType::Replicated | ConditionType::Protected)
        };
        conditions.filter(about).map(|it| (it.status, it.reason.to_string())).collect()
    };
    let unknown = (None, "NotCheckedYet".to_owned());
    assert_eq!(of_copies(&world), [unknown.clone(), unknown]);
    assert_eq!(world.cluster().worst_lag, None);
    // Within the usual age of a copy, the owner has checked all copies. So these are really old.
    world.state.now = at(423_000);
    let old = [(Some(false), "Behind".to_owned()), (Some(false), "CopyTooOld".to_owned())];
    assert_eq!(of_copies(&world), old);
    assert!(world.cluster().worst_lag.is_some());
}

#[test]
fn unplaced_grain_is_reported() {
    let mut world = Fixture::new();
    let mut definition = fixture::text("web");
    definition.spec.policy = Policy::standard_name();
    let operation = OperationId(70);
    world.state.apply_ok(Command::CreateGrain { grain: WEB, operation, definition });
    world.check_cluster(expect![[r#"
        Healthy, 0/1 running, 3/3 online
    "#]]);
    let refusals = "n1 is draining; n2 needs 512.0 MiB more memory".to_owned();
    world.block(Subject::Grain(WEB), BlockedReason::NoPlace { refusals });
    world.check_web(
        GrainState::Pending,
        expect![[r#"
        Placed no Waiting: no node can take it: n1 is draining; n2 needs 512.0 MiB more memory
        Ready no Pending: it has no node yet
        Healthy ? NotRunning: it is not running
        Replicated no NoData: it has no data yet
        Protected no NoData: it has no data yet
    "#]],
    );
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web does not run: no node can take it: n1 is draining; n2 needs 512.0 MiB more memory
    "#]]);
}

#[test]
fn unresponsive_owner_is_reported() {
    let mut world = Fixture::with_web();
    world.suspect(1, 3);
    world.raft.leader = Some(NodeId(2));
    world.block(Subject::Grain(WEB), BlockedReason::OwnerSilent { owner: "n1".into() });
    world.check_web(
        GrainState::Lost,
        expect![[r#"
            Placed yes Assigned: assigned to n1 in epoch 1
            Ready ? OwnerLost: n1 is unresponsive; the fencing countdown runs
            Healthy ? OwnerLost: n1 is unresponsive; the fencing countdown runs
            Replicated yes UpToDate: 2 copies, the oldest 12 s old
            Protected yes FailsOver: at most the last 13 s of writes would be lost
        "#]],
    );
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 2/3 online
        node n1 is unresponsive and will be fenced in 10 s; 1 grain may be down with it: web (its owner, node n1, is not online)
        2 of 3 voters online: if one more is lost, nothing can be changed, and grains with automatic failover stop
    "#]]);
}

#[test]
fn fenced_owner_without_a_copy_is_critical() {
    let mut world = Fixture::with_web();
    world.suspect(1, Timing::default().ticks);
    world.state.apply_ok(Command::FenceNode { node: NodeId(1), boot: BootId(1) });
    world.state.now = at(3 * 60_000);
    world.block(Subject::Grain(WEB), BlockedReason::NoCopy { owner: "n1".into() });
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 2/3 online
        node n1 is offline and fenced, last report 3 min ago; 1 grain is down with it: web (no online node has a usable copy of it; its owner is n1)
        2 of 3 voters online: if one more is lost, nothing can be changed, and grains with automatic failover stop
    "#]]);
}

#[test]
fn follower_reports_unknown_conditions() {
    let mut world = Fixture::with_web();
    world.state.observed = Observed::default();
    world.raft.leads = false;
    world.check_web(GrainState::Running, expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready yes Running: it is running on n1
        Healthy ? NotTheLeader: this node is not the leader; only the leader has the reports of the nodes
        Replicated ? NotTheLeader: this node is not the leader; only the leader has the reports of the nodes
        Protected ? NotTheLeader: this node is not the leader; only the leader has the reports of the nodes
    "#]]);
    world.raft.leader = None;
    world.raft.unreachable = [(NodeId(2), "10.0.0.2:7273".to_owned())].into();
    world.check_cluster(expect![[r#"
        Critical, ?/1 running, ?/3 online
        this node has no contact with a leader: it accepts no changes, and the state of the grains is unknown; if more than half of the voters are lost for good, follow docs/reference/the-majority-is-gone.md
        node n2 does not answer at 10.0.0.2:7273
    "#]]);
}

#[test]
fn new_leader_waits_for_reports() {
    let mut world = Fixture::with_web();
    world.state.observed = Observed::from(at(900));
    world.check_web(
        GrainState::Running,
        expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready yes Running: it is running on n1
        Healthy ? NotHeardYet: n1 has not reported to this leader yet
        Replicated ? NotHeardYet: n1 has not reported to this leader yet
        Protected ? NotHeardYet: n1 has not reported to this leader yet
    "#]],
    );
}

#[test]
fn new_leader_reports_degraded_until_nodes_report() {
    let mut world = Fixture::with_web();
    world.state.observed = Observed::from(at(900));
    world.check_cluster(expect![[r#"
        Degraded, 0/1 running, 0/3 online
        the leader was just elected; waiting for reports from n1, n2, n3
    "#]]);
    // After a while, only the fencing countdown decides about nodes that do not report.
    world.state.observed = Observed::from(at(0));
    world.state.now = at(60_000);
    world.check_cluster(expect![[r#"
        Healthy, 1/1 running, 3/3 online
    "#]]);
}

#[test]
fn quorum_without_reserve_is_reported() {
    let mut world = Fixture::new();
    world.suspect(3, 0);
    world.check_cluster(expect![[r#"
        Degraded, 0/0 running, 2/3 online
        node n3 is unresponsive and will be fenced in 16 s
        2 of 3 voters online: if one more is lost, nothing can be changed
    "#]]);
}

#[test]
fn two_nodes_are_healthy_with_a_notice_about_failover() {
    let mut world = Fixture::with_web();
    assert_eq!(world.notices(), [""; 0]);
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    web.spec.policy = "relaxed".parse().unwrap();
    let (if_index, leave_orphans) = (None, false);
    world.state.apply_ok(Command::RemoveNode { node: NodeId(3), if_index, leave_orphans });
    world.raft.voters = [NodeId(1)].into();
    world.check_cluster(expect![[r#"
        Healthy, 1/1 running, 2/2 online
    "#]]);
    assert_eq!(
        world.notices(),
        [
            "automatic failover is off: it needs a third node that can vote; a small machine without grains is enough (`scrapctl node add NAME --role witness`)"
        ]
    );
    type Change = fn(&mut Fixture);
    let without_notice: [(&str, Change); 4] = [
        ("no leader is known", |world| world.raft.leader = None),
        ("the grain is stopped", |world| {
            world.state.cluster.grains.get_mut(&WEB).unwrap().spec.set_running(false);
        }),
        ("the policy is `manual`", |world| {
            let policies = world.state.cluster.policies.values_mut();
            policies.for_each(|it| it.policy.failover.mode = FailoverMode::Manual);
        }),
        ("the other node can cut the power of the owner", |world| {
            let fence = FenceSpec {
                program: "fence_plug".parse().unwrap(),
                protocol: FenceProtocol::Agent,
                timeout: Span::from_secs(20),
            };
            world.state.cluster.nodes.get_mut(&NodeId(1)).unwrap().spec.fence = Some(fence);
            world.raft.voters = [NodeId(2)].into();
        }),
    ];
    for (case, change) in without_notice {
        let mut world =
            Fixture { state: world.state.clone(), raft: world.raft.clone(), ..Fixture::new() };
        change(&mut world);
        assert_eq!(world.notices(), [""; 0], "{case}");
    }
}

#[test]
fn grain_above_its_quota_is_reported() {
    let mut world = Fixture::with_web();
    let spec = &mut world.state.cluster.grains.get_mut(&WEB).unwrap().spec;
    spec.resources.disk = Bytes(1 << 20);
    world.check_cluster(expect![[r#"
        Degraded, 1/1 running, 3/3 online
        grain web has 3.0 MiB of data, more than its quota of 1.0 MiB
    "#]]);
}

#[test]
fn grain_that_nearly_fills_its_quota_is_reported() {
    let mut world = Fixture::with_web();
    let disk = |world: &mut Fixture, kib: u64| {
        let spec = &mut world.state.cluster.grains.get_mut(&WEB).unwrap().spec;
        spec.resources.disk = Bytes(kib << 10);
    };
    disk(&mut world, 3_300);
    world.check_cluster(expect![[r#"
        Degraded, 1/1 running, 3/3 online
        grain web uses 3.0 MiB of its 3.2 MiB of disk: its writes fail when this is full
    "#]]);
    disk(&mut world, 4_096);
    world.check_cluster(expect![[r#"
        Healthy, 1/1 running, 3/3 online
    "#]]);
}

#[test]
fn data_that_is_not_copied_is_reported() {
    let mut world = Fixture::with_web();
    let names = vec!["tank/db".to_owned()];
    let datasets = Some(ChildDatasets { names, used: Bytes(3 << 20) });
    let (grain, node) = (WEB, NodeId(1));
    world.state.apply_ok(Command::ChildDatasetsFound { grain, node, datasets });
    world.check_web(
        GrainState::Running,
        expect![[r#"
        Placed yes Assigned: assigned to n1 in epoch 1
        Ready yes Running: it is running on n1
        Healthy yes ProgramRuns: its program runs; it has no health check
        Replicated no NotCopied: the copies lack 3.0 MiB in dataset `tank/db` on node n1
        Protected no NotCopied: 3.0 MiB in dataset `tank/db` on node n1 would be lost with the node
    "#]],
    );
    // The operator has created this dataset, so the cluster is healthy.
    world.check_cluster(expect![[r#"
        Healthy, 1/1 running, 3/3 online
    "#]]);
    expect!["grain web: 3.0 MiB in dataset `tank/db` on node n1 is not copied to other nodes (docs/storage.md#datasets-of-your-own)"]
        .assert_eq(&world.notices().join("\n"));
}

#[test]
fn long_name_lists_are_truncated() {
    let all: Vec<String> = ('a'..='h').map(String::from).collect();
    assert_eq!(names(&all), "a, b, c, d, e and 3 more");
    assert_eq!(names(&all[..2]), "a, b");
    assert_eq!(count(1, "copy"), "1 copy");
    assert_eq!(count(2, "copy"), "2 copies");
}
