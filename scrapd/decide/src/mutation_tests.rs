//! Regression tests for mutants that survived the other tests: missing clean-ups, the wrong one of two values, a
//! neighbouring state.

use std::collections::BTreeMap;

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{BootId, Epoch, NodeId, OperationId};
use scrap_schema::node::{CopyReport, GrainReport, NodeRole};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::spec::SnapshotRetention;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Bytes;

use crate::fixture::{TestCluster, WEB, copy, copy_seen, data, line, registration, snapshot};
use crate::leader::failover::choose;
use crate::leader::lease::Lease;
use crate::leader::plan::{ClusterPlan, PlannerInput};
use crate::leader::plan_cluster;
use crate::node::{
    ActionLock, CopyFacts, DataFacts, DatasetRole, Dirty, HostAction, HostFacts, plan_node,
};
use crate::placement::Loads;
use crate::replication::prunable;
use crate::state::cluster::{OrphanKey, Outcome, Stage};
use crate::state::rules::too_many_nodes_silent;

const AT: Timestamp = Timestamp(5);

fn ended(world: &TestCluster, operation: OperationId) -> OperationState {
    world.cluster.operations[&operation].state
}

fn facts(role: DatasetRole, snapshots: &str, epoch: u64) -> DataFacts {
    DataFacts {
        role,
        epoch: Epoch(epoch),
        snapshots: line(snapshots),
        bookmarks: Vec::new(),
        held: BTreeMap::new(),
        used: Bytes(0),
        live: Bytes(0),
        dirty: None,
        restored: None,
        described: 99,
    }
}

/// Returns a host that holds its lease and has this data of the grain.
fn host(world: &TestCluster, data: DataFacts) -> HostFacts {
    let lease = Lease { granted: Some(BootTime(world.now.boot.0 - 1_000)) };
    let extended = lease.deadline(world.cluster.timing());
    HostFacts { lease, extended, data: [(WEB, data)].into(), ..HostFacts::default() }
}

fn orders(world: &TestCluster, node: u64, host: &HostFacts) -> Vec<HostAction> {
    plan_node(NodeId(node), &world.cluster, host, world.now)
}

/// Returns the present plan of the leader.
fn round(world: &mut TestCluster) -> ClusterPlan {
    world.observed.refresh(&world.cluster, world.now);
    plan_cluster(&world.cluster, &world.observed, world.now)
}

/// Returns the report of an owner, with its newest snapshot and the state of these copies.
fn owner(head: &str, copies: &[(u64, &CopyReport)]) -> GrainReport {
    let copies = copies.iter().map(|(node, copy)| (NodeId(*node), (*copy).clone())).collect();
    GrainReport { copies, ..data(head, true, Epoch(1)) }
}

fn orphan_report(node: u64, head: &Snapshot) -> Command {
    Command::OrphanCreated {
        shared_until: None,
        grain: WEB,
        orphan_epoch: Epoch(1),
        node: NodeId(node),
        base: None,
        head: head.clone(),
        newer: Bytes(1),
        used: Bytes(2),
        seen: None,
    }
}

#[test]
fn other_data_in_the_place_of_an_orphan_are_listed() {
    let mut world = TestCluster::web(&[2]);
    for head in ["1.3", "1.7"].map(snapshot) {
        assert_eq!(world.apply_ok(orphan_report(3, &head)), Outcome::Done);
        let key = OrphanKey { grain: WEB, epoch: Epoch(1), node: NodeId(3) };
        assert_eq!(world.cluster.orphans[&key].head, head);
    }
}

#[test]
fn cancelled_restart_releases_the_grain() {
    let mut world = TestCluster::web(&[2]);
    let restart = world.begin(Work::Restart { grain: WEB });
    let stop = world.begin(Work::Stop { grain: WEB });
    assert_eq!(ended(&world, restart), OperationState::Cancelled);
    world.apply_ok(Command::GrainStopped { grain: WEB, epoch: Epoch(1), at: AT, seen: None });
    let web = world.grain_state(WEB);
    assert_eq!((&web.stage, web.operation), (&Stage::Stable, Some(stop)));
}

#[test]
fn snapshot_before_restore_is_restorable_by_users() {
    let mut world = TestCluster::web(&[2]);
    let (grain, epoch, before) = (WEB, Epoch(1), snapshot("1.9#"));
    let operation =
        world.begin(Work::Restore { grain, snapshot: snapshot("1.1").guid, is_undo: false });
    world.apply_ok(Command::GrainRestored {
        grain,
        epoch,
        operation,
        before: before.clone(),
        restored: None,
    });
    assert_eq!(world.grain_state(WEB).snapshots, [before]);
}

#[test]
fn node_returns_to_service_when_drain_is_abandoned() {
    for (failed, cancelled) in [(true, false), (false, true), (false, false)] {
        let mut world = TestCluster::web(&[2]);
        let operation = world.begin(Work::Drain { node: NodeId(1) });
        let summary = Default::default();
        world.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
        let drained = world.cluster.nodes[&NodeId(1)].drain;
        assert_eq!(drained.is_some(), !failed && !cancelled, "{failed} {cancelled}");
    }
}

#[test]
fn operator_confirmation_replaces_one_by_a_fence_agent() {
    let mut world = TestCluster::nodes(3);
    let confirm = |world: &mut TestCluster, by: ConfirmedBy| {
        for node in [2, 3].map(NodeId) {
            let (boot, until, by) = (BootId(1), AT, by.clone());
            let command = Command::ConfirmNodeOff { node, boot, until, by };
            assert_eq!(world.apply_ok(command), Outcome::Done);
        }
        too_many_nodes_silent(&world.cluster)
    };
    [2, 3].into_iter().for_each(|number| world.fence(number));
    let (program, from) = ("plug".parse().unwrap(), "n1".parse().unwrap());
    assert_eq!(confirm(&mut world, ConfirmedBy::Agent { program, from }), Some((2, 3)));
    assert_eq!(confirm(&mut world, ConfirmedBy::Person { by: "kim".to_owned() }), None);
}

#[test]
fn recovery_clears_confirmations() {
    let mut world = TestCluster::web(&[2]);
    world.fence(3);
    let (node, boot, until) = (NodeId(3), BootId(1), AT);
    let by = ConfirmedBy::Person { by: "kim".to_owned() };
    world.apply_ok(Command::ConfirmNodeOff { node, boot, until, by });
    world.apply_ok(Command::RecoverCluster { generation: 1, node: NodeId(1) });
    assert!(world.cluster.nodes[&node].off.is_none());
}

/// Without a lease the end of the countdown proves nothing, whatever data should replace that of the grain.
#[test]
fn orphan_does_not_replace_a_grain_that_may_run_without_lease() {
    let mut world = TestCluster::web(&[2]);
    let head = snapshot("1.3");
    world.apply_ok(orphan_report(3, &head));
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(3));
    let operation = world.begin(Work::Promote { grain, epoch, node: to });
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    world.fence(1);
    let (base, cause) = (Some(head), AssignCause::Promote { operation });
    let give = Command::AssignGrain { grain, epoch, to, base, cause };
    world.apply_refused(give.clone());
    world.cluster.grains.get_mut(&WEB).unwrap().armed = true;
    world.apply_ok(give);
}

#[test]
fn witnesses_do_not_count_as_unresponsive_data_nodes() {
    let mut world = TestCluster::nodes(2);
    (3..=5).for_each(|number| world.join(number, NodeRole::Witness));
    (1..=2).for_each(|number| world.fence(number));
    assert_eq!(too_many_nodes_silent(&world.cluster), Some((2, 2)));
}

#[test]
fn renewal_of_an_earlier_start_does_not_count() {
    let mut world = TestCluster::nodes(3);
    world.report(3, BTreeMap::new());
    world.wait(1_000);
    let node = world.cluster.nodes[&NodeId(3)].clone();
    world.apply_ok(registration(node.id, BootId(2), node.addresses, node.facts));
    world.wait(20_000);
    let plan = plan_cluster(&world.cluster, &world.observed, world.now);
    let (node, boot, last_contact) = (NodeId(3), BootId(2), world.now.wall);
    let suspects = Command::SuspectNode { node, boot, last_contact };
    assert!(plan.commands.contains(&suspects), "{:?}", plan.commands);
}

#[test]
fn incomplete_reports_do_not_count() {
    let mut world = TestCluster::web(&[2, 3]);
    world.fence(1);
    world.wait(30_000);
    world.observed.since = world.now.boot;
    world.report(2, [(WEB, copy("1.5"))].into());
    world.report(3, [(WEB, copy("1.9"))].into());
    world.observed.nodes.get_mut(&NodeId(2)).unwrap().full = false;
    for chosen in [false, true] {
        let view =
            PlannerInput { cluster: &world.cluster, observed: &world.observed, now: world.now };
        let loads = Loads::of(&world.cluster, &world.observed, None);
        let copy = choose(view, world.grain_state(WEB), NodeId(1), &loads);
        assert_eq!(copy.is_ok(), chosen, "{copy:?}");
        world.wait(5_000);
    }
}

#[test]
fn migration_of_stopped_grain_ends_when_new_owner_has_head() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    let (quiesced, last) = (world.cluster.index, snapshot("1.9#"));
    let (base, cause) = (Some(last.clone()), AssignCause::Migrate { operation });
    world.apply_ok(Command::GrainReleased {
        grain,
        epoch,
        operation,
        last,
        stopping: AT,
        quiesced,
    });
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    world.cluster.grains.get_mut(&WEB).unwrap().spec.set_running(false);
    let end = Command::EndMigration { grain: WEB, epoch: Epoch(2), operation };
    for (owner, epoch) in [(false, Epoch(1)), (true, Epoch(1)), (true, Epoch(2))] {
        world.report(2, [(WEB, data("1.9#", owner, epoch))].into());
        let ends = round(&mut world).commands.contains(&end);
        assert_eq!(ends, owner && epoch == Epoch(2), "{owner} {epoch}");
    }
}

#[test]
fn migrating_grain_runs_until_target_has_copy() {
    let mut world = TestCluster::web(&[]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    let stop = Command::QuiesceGrain { grain, epoch, operation };
    let seen = copy_seen("1.5", world.now.wall, 0);
    let none = CopyReport { common: None, current_to: None, ..seen.clone() };
    for (copy, stops) in [(none, false), (seen, true)] {
        world.report(1, [(WEB, owner("1.5", &[(2, &copy)]))].into());
        assert_eq!(round(&mut world).commands.contains(&stop), stops);
    }
}

#[test]
fn snapshot_before_restore_is_not_pruned() {
    let mut world = TestCluster::web(&[2]);
    let data = facts(DatasetRole::Owner, "1.1 1.2# 1.3 1.4", 1);
    let keep = SnapshotRetention { keep_last: 1, keep_hourly: 0, keep_daily: 0 };
    world.cluster.grains.get_mut(&WEB).unwrap().snapshots.push(snapshot("1.2#"));
    assert_eq!(
        prunable(&world.cluster, world.grain_state(WEB), &data, &keep),
        [Guid(103), Guid(101)]
    );
}

#[test]
fn base_of_an_offline_copy_is_pinned() {
    let mut world = TestCluster::web(&[2]);
    world.cluster.grains.get_mut(&WEB).unwrap().pinned_copy_bases =
        [(NodeId(2), Some(Guid(103)))].into();
    world.fence(2);
    world.observed.since = world.now.boot;
    let seen = copy_seen("1.5", world.now.wall, 0);
    world.report(1, [(WEB, owner("1.6", &[(2, &seen)]))].into());
    let (grain, epoch, node, snapshot) = (WEB, Epoch(1), NodeId(2), Some(Guid(105)));
    let remembers = Command::PinCopyBase { grain, epoch, node, snapshot, silent: false };
    let plan = round(&mut world);
    assert!(plan.commands.contains(&remembers), "{:?}", plan.commands);
}

/// Without the entry in the log, the next owner would prune the snapshots that the copy needs. Only copies that are
/// behind get one.
#[test]
fn log_records_copy_while_it_is_behind() {
    let mut world = TestCluster::web(&[2, 3]);
    // The owner has renewed its lease for a while.
    round(&mut world);
    world.wait(10_000);
    world.observed.since = world.now.boot;
    let now = world.now.wall;
    let seen = |common, seconds: i64, problem: Option<&str>| CopyReport {
        problem: problem.map(str::to_owned),
        ..copy_seen(common, Timestamp(now.0 - 1000 * seconds), 0)
    };
    let cut = Some("connection refused");
    // The policy copies every 15 s, so a copy is behind from 22.5 s on.
    let steps = [
        (seen("1.5", 22, None), None),
        (seen("1.5", 3, cut), Some(Guid(105))),
        (seen("1.5", 16, None), Some(Guid(105))),
        (seen("1.5", 15, None), None),
        (seen("1.6", 23, None), Some(Guid(106))),
        (seen("1.7", 23, None), Some(Guid(106))),
        (seen("1.7", 2, None), None),
    ];
    for (copy, stands) in steps {
        world.report(2, [(WEB, crate::fixture::copy("1.5"))].into());
        world.report(1, [(WEB, owner("1.7", &[(2, &copy)]))].into());
        for command in round(&mut world).commands {
            if matches!(command, Command::PinCopyBase { .. }) {
                world.apply_ok(command);
            }
        }
        let known = world.grain_state(WEB).pinned_copy_bases.get(&NodeId(2)).copied();
        assert_eq!(known, stands.map(Some), "{copy:?}");
    }
}

#[test]
fn draining_node_keeps_copy_until_another_is_in_sync() {
    let mut world = TestCluster::web(&[2]);
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.replicate.copies = 1;
    world.observed.since = world.now.boot;
    world.begin(Work::Drain { node: NodeId(2) });
    let seen = copy_seen("1.5", world.now.wall, 0);
    for (copies, expected) in
        [(vec![(2, &seen)], vec![2, 3]), (vec![(2, &seen), (3, &seen)], vec![3])]
    {
        world.report(1, [(WEB, owner("1.6", &copies))].into());
        for (node, _) in &copies {
            world.report(*node, [(WEB, copy("1.5"))].into());
        }
        for command in round(&mut world).commands {
            if matches!(command, Command::SetStandbys { .. }) {
                world.apply_ok(command);
            }
        }
        let standbys: Vec<u64> =
            world.grain_state(WEB).standbys.iter().map(|node| node.0).collect();
        assert_eq!(standbys, expected);
    }
}

/// Only the copies of a grain are left if the disk of its owner was replaced or its owner is off.
#[test]
fn copies_stay_until_the_owner_has_confirmed_its_data() {
    let has_data = owner("1.6", &[(2, &copy_seen("1.5", Timestamp(0), 0))]);
    let is_empty = GrainReport { data: None, copies: BTreeMap::new(), ..has_data.clone() };
    for (report, is_fenced, removes) in
        [(has_data.clone(), false, true), (is_empty, false, false), (has_data, true, false)]
    {
        let mut world = TestCluster::web(&[2]);
        let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
        prompt.policy.replicate.copies = 0;
        world.observed.since = world.now.boot;
        world.report(1, [(WEB, report)].into());
        world.report(2, [(WEB, copy("1.5"))].into());
        if is_fenced {
            world.fence(1);
        }
        let commands = round(&mut world).commands;
        let is_removed = commands.iter().any(|it| matches!(it, Command::SetStandbys { .. }));
        assert_eq!(is_removed, removes, "{commands:?}");
    }
}

#[test]
fn restore_takes_a_snapshot_first() {
    let mut world = TestCluster::web(&[2]);
    let operation =
        world.begin(Work::Restore { grain: WEB, snapshot: snapshot("1.4").guid, is_undo: false });
    let mut host = host(&world, facts(DatasetRole::Owner, "1.4 1.5", 1));
    let restores = |world: &TestCluster, host: &HostFacts| {
        orders(world, 1, host).iter().any(|it| matches!(it, HostAction::Restore { .. }))
    };
    assert!(!restores(&world, &host));
    let mut frozen = snapshot("1.6#");
    frozen.name.purpose = Purpose::Final(operation);
    host.data.get_mut(&WEB).unwrap().snapshots.push(frozen.clone());
    assert!(!restores(&world, &host), "the log does not name the snapshot, so it could be pruned");
    let (grain, epoch) = (WEB, Epoch(1));
    world.apply_ok(Command::SnapshotTaken { grain, epoch, operation, snapshot: frozen });
    assert!(restores(&world, &host));
}

#[test]
fn agent_does_not_change_data_of_unknown_newer_epoch() {
    let world = TestCluster::web(&[2]);
    for role in [DatasetRole::Owner, DatasetRole::Standby] {
        let host = host(&world, facts(role, "1.5 2.6", 2));
        let actions = orders(&world, 3, &host);
        assert!(actions.iter().all(|it| it.lock() != ActionLock::Dataset(WEB)), "{actions:?}");
    }
}

#[test]
fn nothing_is_pruned_during_a_stream() {
    let world = TestCluster::web(&[2]);
    let states: Vec<String> = (1..=40).map(|seq| format!("1.{seq}")).collect();
    let looked = Dirty { bytes: Bytes(0), at: AT, probed: world.now.boot };
    let data = facts(DatasetRole::Owner, &states.join(" "), 1);
    let mut host = host(&world, DataFacts { dirty: Some(looked), ..data });
    let known = CopyFacts { snapshots: Some(vec![Guid(140)]), ..CopyFacts::default() };
    host.copies.insert((WEB, NodeId(2)), known);
    for streams in [false, true] {
        if streams {
            host.busy.insert(ActionLock::Copy(WEB, NodeId(2)));
        }
        let mut actions = orders(&world, 1, &host).into_iter();
        let prunes = actions.any(|it| matches!(it, HostAction::Prune { .. }));
        assert_eq!(prunes, !streams);
    }
}
