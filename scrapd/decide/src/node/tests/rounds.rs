//! Table tests of the rounds of synchronous replication.

use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::snapshot::Purpose;
use scrap_schema::spec::{Policy, SnapshotRetention};
use scrap_schema::time::{BootTime, Timestamp};

use super::{head, held, host, orders, running, standby};
use crate::fixture::{TestCluster, WEB, snapshot};
use crate::node::{
    ActionFailure, ActionLock, CopyFacts, DataFacts, GateFacts, HostAction, RunFacts, plan_node,
};
use crate::state::cluster::{OwnerEpoch, Stage, SyncInterruption};

#[test]
fn rejected_round_is_sent_again_while_the_grain_has_no_synchronous_copy() {
    // The synchronous copy, whether replication is interrupted, whether node 2 has failed, and whether it gets the round.
    for (copy, is_interrupted, has_failed, is_sent) in [
        (None, true, true, true),
        (None, true, false, false),
        (Some(NodeId(3)), true, true, true),
        (Some(NodeId(3)), false, true, false),
    ] {
        let mut world = TestCluster::web(&[2, 3]);
        let sync = &mut world.cluster.grains.get_mut(&WEB).unwrap().sync;
        let interruption = SyncInterruption { since: Timestamp(0), why: "full".to_owned() };
        (sync.copy, sync.interruption) = (copy, is_interrupted.then_some(interruption));
        let mut host = host(&world, 1_000);
        host.runs.insert(WEB, running(1, true));
        let mut data = DataFacts { held: held(2, "1.4"), ..head("1.4 1.5", 1) };
        data.snapshots[1].name.purpose = Purpose::Round;
        host.data.insert(WEB, data);
        let snapshots = Some(vec![snapshot("1.4").guid]);
        host.copies.insert((WEB, NodeId(2)), CopyFacts { snapshots, ..CopyFacts::default() });
        if has_failed {
            let failure = ActionFailure { attempts: 3, retry_at: BootTime(0), why: "full".into() };
            host.failed.insert(ActionLock::Copy(WEB, NodeId(2)), failure);
        }
        let orders = orders(&world, 1, &host);
        let sends = orders.iter().any(|order| order == "send increment of web to node 2");
        assert_eq!(sends, is_sent, "{copy:?} {is_interrupted} {has_failed}: {orders:?}");
    }
}

#[test]
fn owner_that_cannot_take_a_snapshot_does_not_blame_its_copies() {
    let mut world = TestCluster::web(&[2]);
    let grain = world.cluster.grains.get_mut(&WEB).unwrap();
    grain.sync.copy = Some(NodeId(2));
    world.cluster.policies.get_mut(&grain.spec.policy).unwrap().policy = Policy::lossless().1;
    let stalled_since = Some(world.now.boot);
    world.wait(5_000);
    let mut host = host(&world, 1_000);
    host.runs.insert(WEB, running(1, true));
    host.data.insert(WEB, head("1.4", 1));
    host.gates.insert(WEB, GateFacts { awaited: 1, stalled_since, ..GateFacts::default() });
    let failure = ActionFailure { attempts: 3, retry_at: BootTime(0), why: "no space".into() };
    host.failed.insert(ActionLock::Snapshots(WEB), failure);
    let plan = format!("{:?}", plan_node(NodeId(1), &world.cluster, &host, world.now));
    assert!(plan.contains("its own node n1 has an error: no space"), "{plan}");
}

#[test]
fn diverged_copy_gets_its_stream_soon_if_answers_wait_for_it() {
    for (policy, is_sent) in [(Policy::lossless().1, true), (Policy::standard(), false)] {
        let mut world = TestCluster::web(&[2]);
        world.cluster.policies.get_mut(&world.cluster.grains[&WEB].spec.policy).unwrap().policy =
            policy;
        let mut host = host(&world, 1_000);
        host.runs.insert(WEB, running(1, true));
        host.data.insert(WEB, DataFacts { held: held(2, "1.4"), ..head("1.4 1.6", 1) });
        let snapshots = Some(vec![snapshot("1.4").guid, snapshot("1.5").guid]);
        let copy = CopyFacts { snapshots, identical_answers: 1, ..CopyFacts::default() };
        host.copies.insert((WEB, NodeId(2)), copy);
        let orders = orders(&world, 1, &host);
        assert_eq!(
            orders.iter().any(|it| it == "send increment of web to node 2"),
            is_sent,
            "{orders:?}"
        );
    }
}

#[test]
fn metadata_waits_for_the_first_rounds_after_a_start() {
    let (lossless, standard) = (Policy::lossless().1, Policy::standard());
    for (policy, ago, waits) in
        [(&lossless, 500, true), (&lossless, 3_000, false), (&standard, 500, false)]
    {
        let mut world = TestCluster::web(&[2]);
        world.cluster.policies.get_mut(&world.cluster.grains[&WEB].spec.policy).unwrap().policy =
            policy.clone();
        let since = world.now.boot;
        world.wait(ago);
        let mut host = host(&world, 1_000);
        host.runs.insert(WEB, RunFacts { since, ..running(1, true) });
        host.data.insert(WEB, DataFacts { described: 0, ..head("1.4", 1) });
        let orders = orders(&world, 1, &host);
        let is_planned = orders.iter().any(|order| order.starts_with("write the metadata"));
        assert_eq!(is_planned, !waits, "after {ago} ms: {orders:?}");
    }
}

#[test]
fn new_owner_keeps_only_the_rounds_at_which_an_unreachable_copy_can_end() {
    // The recorded snapshot of the copy, and how many of 60 rounds are pruned. Nine are too few to delay an answer.
    for (pinned, expected) in [(Some("1.50"), Some(49)), (Some("1.10"), None), (None, None)] {
        let mut world = TestCluster::web(&[2, 3]);
        let grain = world.cluster.grains.get_mut(&WEB).unwrap();
        grain.sync.copy = Some(NodeId(3));
        grain.pinned_copy_bases.insert(NodeId(2), pinned.map(|it| snapshot(it).guid));
        let mut host = host(&world, 1_000);
        let mut data = head(&names(60), 1);
        data.snapshots.iter_mut().for_each(|it| it.name.purpose = Purpose::Round);
        host.data.insert(WEB, data);
        let snapshots = Some(vec![snapshot("1.60").guid]);
        host.copies.insert((WEB, NodeId(3)), CopyFacts { snapshots, ..CopyFacts::default() });
        let missed = Some(Timestamp(2_000_000_000));
        host.copies.insert((WEB, NodeId(2)), CopyFacts { missed, ..CopyFacts::default() });
        let failure = ActionFailure { attempts: 99, ..failure(false) };
        host.failed.insert(ActionLock::Copy(WEB, NodeId(2)), failure);
        let actions = plan_node(NodeId(1), &world.cluster, &host, world.now);
        let pruned = actions.into_iter().find_map(|action| {
            let HostAction::Prune { snapshots, .. } = action else { return None };
            Some(snapshots.len())
        });
        assert_eq!(pruned, expected, "{pinned:?}");
    }
}

/// Returns a failure after which the next attempt is due now, or never.
fn failure(is_due: bool) -> ActionFailure {
    let retry_at = BootTime(if is_due { 0 } else { u64::MAX });
    ActionFailure { attempts: 3, retry_at, why: "no space".into() }
}

/// Returns the names `1.1` to `1.COUNT`.
fn names(count: u64) -> String {
    (1..=count).map(|seq| format!("1.{seq}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn pruning_and_rounds_continue_while_the_other_fails() {
    for (failing, expected) in [
        (ActionLock::Pruning(WEB), "snapshot web"),
        (ActionLock::Snapshots(WEB), "prune 19 snapshots"),
    ] {
        let mut world = TestCluster::web(&[2]);
        world.cluster.grains.get_mut(&WEB).unwrap().sync.copy = Some(NodeId(2));
        let mut host = host(&world, 1_000);
        let mut data = head(&names(20), 1);
        data.snapshots.iter_mut().for_each(|it| it.name.purpose = Purpose::Round);
        host.data.insert(WEB, data);
        let snapshots = Some(vec![snapshot("1.20").guid]);
        host.copies.insert((WEB, NodeId(2)), CopyFacts { snapshots, ..CopyFacts::default() });
        host.gates.insert(WEB, GateFacts { awaited: 1, ..GateFacts::default() });
        host.failed.insert(failing, failure(false));
        let orders = orders(&world, 1, &host);
        assert!(orders.iter().any(|it| it.starts_with(expected)), "{failing:?}: {orders:?}");
    }
}

#[test]
fn owner_that_cannot_take_a_snapshot_keeps_its_synchronous_copy() {
    for has_failed in [false, true] {
        let mut world = TestCluster::web(&[2, 3]);
        let grain = world.cluster.grains.get_mut(&WEB).unwrap();
        grain.sync.copy = Some(NodeId(2));
        world.cluster.policies.get_mut(&grain.spec.policy).unwrap().policy = Policy::lossless().1;
        let stalled_since = Some(world.now.boot);
        world.wait(3_000);
        let mut host = host(&world, 1_000);
        host.runs.insert(WEB, running(1, true));
        host.data.insert(WEB, head("1.4", 1));
        for node in [2, 3] {
            let snapshots = Some(vec![snapshot("1.4").guid]);
            host.copies
                .insert((WEB, NodeId(node)), CopyFacts { snapshots, ..CopyFacts::default() });
            host.data.get_mut(&WEB).unwrap().held.extend(held(node, "1.4"));
        }
        host.gates.insert(WEB, GateFacts { awaited: 1, stalled_since, ..GateFacts::default() });
        host.failed.extend(has_failed.then(|| (ActionLock::Snapshots(WEB), failure(true))));
        let plan = format!("{:?}", plan_node(NodeId(1), &world.cluster, &host, world.now));
        assert_eq!(plan.contains("Choose"), !has_failed, "{plan}");
    }
}

#[test]
fn synchronous_copy_keeps_its_rounds_until_the_failover() {
    for is_fenced in [false, true] {
        let mut world = TestCluster::web(&[2]);
        let grain = world.cluster.grains.get_mut(&WEB).unwrap();
        (grain.sync.copy, grain.armed) = (Some(NodeId(2)), true);
        if is_fenced {
            world.fence(1);
        }
        let mut host = host(&world, 1_000);
        let mut data = standby("1.4 1.5", 1);
        data.snapshots[0].name.purpose = Purpose::Round;
        host.data.insert(WEB, data);
        let orders = orders(&world, 2, &host);
        assert_eq!(orders.iter().any(|it| it.starts_with("prune")), !is_fenced, "{orders:?}");
    }
}

#[test]
fn former_owner_prunes_if_it_cannot_convert_its_data() {
    for has_failed in [false, true] {
        let mut world = TestCluster::web(&[2]);
        let grain = world.cluster.grains.get_mut(&WEB).unwrap();
        let policy = &mut world.cluster.policies.get_mut(&grain.spec.policy).unwrap().policy;
        policy.snapshots = SnapshotRetention { keep_last: 1, keep_hourly: 0, keep_daily: 0 };
        let (epoch, node, base) = (Epoch(2), NodeId(2), Some(snapshot("1.4")));
        (grain.epoch, grain.owner, grain.standbys) = (epoch, Some(node), [NodeId(1)].into());
        let first = grain.epoch_history[0].clone();
        grain.epoch_history.push(OwnerEpoch { epoch, node, base, ..first });
        let mut host = host(&world, 1_000);
        host.data.insert(WEB, head(&names(6), 1));
        host.failed.extend(has_failed.then(|| (ActionLock::Dataset(WEB), failure(false))));
        let actions = plan_node(NodeId(1), &world.cluster, &host, world.now);
        let snapshots = ["1.3", "1.2", "1.1"].map(|it| snapshot(it).guid).into();
        let prunes = actions.contains(&HostAction::Prune { grain: WEB, snapshots });
        assert_eq!(prunes, has_failed, "{actions:?}");
    }
}

#[test]
fn synchronous_copy_without_data_loses_its_role_during_a_move() {
    for has_data in [true, false] {
        let mut world = TestCluster::web(&[2]);
        let grain = world.cluster.grains.get_mut(&WEB).unwrap();
        let (to, last, stopping) = (NodeId(2), snapshot("1.4#"), Timestamp(0));
        grain.stage = Stage::Released { to, operation: OperationId(1), last, stopping };
        (grain.sync.copy, grain.started) = (Some(to), None);
        world.cluster.policies.get_mut(&grain.spec.policy).unwrap().policy = Policy::lossless().1;
        let mut host = host(&world, 1_000);
        host.data.insert(WEB, head("1.4#", 1));
        host.gates.insert(WEB, GateFacts::default());
        let snapshots = Some(Vec::from_iter(has_data.then(|| snapshot("1.4#").guid)));
        host.copies.insert((WEB, to), CopyFacts { snapshots, ..CopyFacts::default() });
        let plan = format!("{:?}", plan_node(NodeId(1), &world.cluster, &host, world.now));
        assert_eq!(plan.contains("keeps_copy: false"), !has_data, "{plan}");
    }
}
