//! Table tests of holds and pruning.

use std::collections::BTreeMap;

use scrap_schema::backup::BackupError;
use scrap_schema::command::{AssignCause, BackupCommand, Command, NewJob};
use scrap_schema::id::{Epoch, Name, NodeId, OperationId};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{BackupPolicy, Policy};
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Bytes;

use super::{head, held, host, orders, running, standby};
use crate::fixture::{TestCluster, WEB, line, snapshot};
use crate::node::{
    ActionFailure, ActionLock, CopyFacts, DataFacts, Dirty, HostAction, HostFacts, hold_tag,
    plan_node,
};
use crate::state::cluster::{EpochRejection, Liveness, Stage};

/// Returns the actions that hold and release snapshots.
fn hold_actions(world: &TestCluster, node: u64, host: &HostFacts) -> Vec<String> {
    let orders = orders(world, node, host).into_iter();
    orders.filter(|order| order.starts_with("hold") || order.starts_with("release")).collect()
}

#[test]
fn both_nodes_hold_their_common_snapshot() {
    let world = TestCluster::web(&[2]);
    let states: Vec<Guid> = line("1.4 1.5").iter().map(|snapshot| snapshot.guid).collect();
    let mut owner = host(&world, 1_000);
    owner.runs.insert(WEB, running(1, true));
    owner
        .copies
        .insert((WEB, NodeId(2)), CopyFacts { snapshots: Some(states), ..CopyFacts::default() });
    let mut copy = host(&world, 1_000);
    // The hold is missing after a stream for a stopped grain, outdated after a failure, correct, or for a node that is
    // not concerned any more.
    let cases = [
        (BTreeMap::new(), "hold the newest common snapshot of web for node"),
        (held(2, "1.4"), "hold the newest common snapshot of web for node"),
        (held(2, "1.5"), ""),
        (held(2, "1.5").into_iter().chain(held(3, "1.4")).collect(), "release last:3 of web"),
    ];
    for (held, expected) in cases {
        let looked = Dirty { bytes: Bytes(0), at: Timestamp(0), probed: world.now.boot };
        let data = DataFacts { held: held.clone(), dirty: Some(looked), ..head("1.4 1.5", 1) };
        owner.data.insert(WEB, data);
        let by_owner = hold_actions(&world, 1, &owner);
        assert_eq!(by_owner.len(), usize::from(!expected.is_empty()), "{by_owner:?}");
        assert!(by_owner.iter().all(|order| order.starts_with(expected)), "{by_owner:?}");
        let last = held.get(&hold_tag(NodeId(2))).copied();
        let mut copy_holds: BTreeMap<String, Guid> =
            last.into_iter().map(|guid| (hold_tag(NodeId(1)), guid)).collect();
        copy_holds.extend(held.into_iter().filter(|(tag, _)| *tag == hold_tag(NodeId(3))));
        copy.data.insert(WEB, DataFacts { held: copy_holds, ..standby("1.4 1.5", 1) });
        let by_copy = hold_actions(&world, 2, &copy);
        assert_eq!(by_copy.len(), usize::from(!expected.is_empty()), "{by_copy:?}");
        assert!(by_copy.iter().all(|order| order.starts_with(expected)), "{by_copy:?}");
    }
    // The base of the next stream is not pruned before it is held.
    let states: Vec<String> = (1..=40).map(|seq| format!("1.{seq}")).collect();
    let looked = Dirty { bytes: Bytes(0), at: Timestamp(0), probed: world.now.boot };
    owner.data.insert(WEB, DataFacts { dirty: Some(looked), ..head(&states.join(" "), 1) });
    let pruned = |owner: &HostFacts| {
        let actions = plan_node(NodeId(1), &world.cluster, owner, world.now);
        actions.iter().any(|action| {
            matches!(action, HostAction::Prune { snapshots, .. } if snapshots.contains(&snapshot("1.3").guid))
        })
    };
    assert!(pruned(&owner));
    owner.copies.insert(
        (WEB, NodeId(2)),
        CopyFacts { snapshots: Some(vec![snapshot("1.3").guid]), ..CopyFacts::default() },
    );
    assert!(!pruned(&owner));
    // Nor is the end of a stream that is planned at the same time.
    let end = snapshot("1.4").guid;
    owner.data.get_mut(&WEB).unwrap().held = held(2, "1.3");
    let actions = plan_node(NodeId(1), &world.cluster, &owner, world.now);
    let sent = |action: &HostAction| matches!(action, HostAction::Send { to, .. } if *to == end);
    let pruned = |action: &HostAction| matches!(action, HostAction::Prune { snapshots, .. } if snapshots.contains(&end));
    assert!(actions.iter().any(sent) && !actions.iter().any(pruned), "{actions:?}");
}

#[test]
fn owner_prunes_nothing_until_all_copies_have_reported() {
    let mut world = TestCluster::web(&[2]);
    let mut owner = host(&world, 1_000);
    owner.runs.insert(WEB, running(1, true));
    let states: Vec<String> = (1..=40).map(|seq| format!("1.{seq}")).collect();
    let looked = Dirty { bytes: Bytes(0), at: Timestamp(0), probed: world.now.boot };
    owner.data.insert(WEB, DataFacts { dirty: Some(looked), ..head(&states.join(" "), 1) });
    let pruned = |world: &TestCluster, owner: &HostFacts| {
        let actions = plan_node(NodeId(1), &world.cluster, owner, world.now);
        actions.iter().any(|action| {
            matches!(action, HostAction::Prune { snapshots, .. } if snapshots.contains(&snapshot("1.3").guid))
        })
    };
    assert!(!pruned(&world, &owner));
    // The owner does not wait for a node that has not answered for a long time, except while it queries that node once
    // more.
    let later = BootTime(u64::MAX);
    for (attempts, retry_at, expected) in
        [(1, later, false), (9, later, false), (10, later, true), (10, BootTime(0), false)]
    {
        let failure = ActionFailure { attempts, retry_at, why: "of a test".to_owned() };
        owner.failed.insert(ActionLock::Copy(WEB, NodeId(2)), failure);
        assert_eq!(pruned(&world, &owner), expected, "{attempts}");
    }
    owner.failed.clear();
    // The copy ends at a snapshot that is not here. The stream to it will start at the newest one that is.
    let mut diverged = owner.clone();
    let known = line("1.2 1.3 1.99").iter().map(|snapshot| snapshot.guid).collect();
    diverged.copies.entry((WEB, NodeId(2))).or_default().record_answer(known, world.now.boot);
    assert!(!pruned(&world, &diverged));
    let held = orders(&world, 1, &diverged);
    assert!(
        held.contains(&"hold the newest common snapshot of web for node 2".to_owned()),
        "{held:?}"
    );
    // For an offline copy the log contains the newest snapshot, or that it is unknown.
    let node = world.cluster.nodes.get_mut(&NodeId(2)).unwrap();
    node.liveness = Liveness::Fenced { last_contact: Timestamp(0) };
    assert!(
        !pruned(&world, &owner),
        "the owner prunes snapshots before the state of the copy is known"
    );
    let remember = |world: &mut TestCluster, snapshot: Option<Guid>| {
        let (grain, epoch, node) = (WEB, Epoch(1), NodeId(2));
        let silent = snapshot.is_none();
        world.apply_ok(Command::PinCopyBase { grain, epoch, node, snapshot, silent })
    };
    remember(&mut world, Some(snapshot("1.3").guid));
    assert!(!pruned(&world, &owner));
    remember(&mut world, None);
    assert!(pruned(&world, &owner), "the owner keeps snapshots for a copy whose state is unknown");
    remember(&mut world, Some(snapshot("1.3").guid));
    let mut copy = owner.clone();
    copy.data.insert(WEB, copy_by_minute(&states.join(" ")));
    let by_copy = plan_node(NodeId(3), &world.cluster, &copy, world.now);
    let base = snapshot("1.3").guid;
    assert!(!by_copy.iter().any(
        |action| matches!(action, HostAction::Prune { snapshots, .. } if snapshots.contains(&base))
    ));
    // A node that is back reports it itself, even if it was unknown until then.
    remember(&mut world, None);
    world.cluster.nodes.get_mut(&NodeId(2)).unwrap().liveness = Liveness::Online;
    assert!(!pruned(&world, &owner), "the owner prunes snapshots before it has queried the copy");
}

#[test]
fn failed_hold_does_not_block_replication() {
    let world = TestCluster::web(&[2]);
    let mut owner = host(&world, 1_000);
    owner.runs.insert(WEB, running(1, true));
    owner.data.insert(WEB, head("1.4 1.5", 1));
    let known = CopyFacts { snapshots: Some(vec![snapshot("1.4").guid]), ..CopyFacts::default() };
    owner.copies.insert((WEB, NodeId(2)), known);
    let first = |owner: &HostFacts| {
        let orders = orders(&world, 1, owner).into_iter();
        orders.filter(|order| order.contains("node 2")).collect::<Vec<_>>()
    };
    assert_eq!(first(&owner), ["hold the newest common snapshot of web for node 2"]);
    let failure = ActionFailure { attempts: 1, retry_at: BootTime(0), why: "of a test".to_owned() };
    owner.failed.insert(ActionLock::Copy(WEB, NodeId(2)), failure);
    assert_eq!(first(&owner), ["send increment of web to node 2"]);
}

/// Returns a copy whose snapshots were taken once per minute.
fn copy_by_minute(snapshots: &str) -> DataFacts {
    let mut data = standby(snapshots, 1);
    for (at, snapshot) in (0..).zip(&mut data.snapshots) {
        snapshot.created = Timestamp(at * 60_000);
    }
    data
}

#[test]
fn migration_postpones_pruning() {
    let mut world = TestCluster::web(&[3]);
    let mut copy = host(&world, 1_000);
    // No policy keeps so many snapshots of the same minute.
    let states: Vec<String> = (1..=40).map(|seq| format!("1.{seq}")).collect();
    copy.data.insert(WEB, copy_by_minute(&states.join(" ")));
    let prunes = |world: &TestCluster, host: &HostFacts| {
        orders(world, 3, host).iter().any(|order| order.starts_with("prune"))
    };
    assert!(prunes(&world, &copy));
    let operation = OperationId(1);
    let (from, to) = (NodeId(1), NodeId(3));
    let last = line("1.40").remove(0);
    let stopping = world.now.wall;
    let pre_copying = Stage::PreCopy { to, operation };
    for (stage, expected) in [
        (pre_copying, true),
        (Stage::Quiescing { to, operation, ordered: 0 }, false),
        (Stage::Released { to, operation, last, stopping }, false),
        (Stage::Starting { from, operation, stopping }, false),
    ] {
        world.cluster.grains.get_mut(&WEB).unwrap().stage = stage.clone();
        assert_eq!(prunes(&world, &copy), expected, "{stage:?}");
    }
}

#[test]
fn base_of_an_offline_copy_is_held() {
    let mut world = TestCluster::web(&[2]);
    world.fence(2);
    let mut owner = host(&world, 1_000);
    owner.runs.insert(WEB, running(1, true));
    owner.data.insert(WEB, head("1.4 1.5", 1));
    let known = Some(vec![snapshot("1.4").guid]);
    owner.copies.insert((WEB, NodeId(2)), CopyFacts { snapshots: known, ..CopyFacts::default() });
    assert_eq!(orders(&world, 1, &owner), ["hold the newest common snapshot of web for node 2"]);
    owner.data.insert(WEB, DataFacts { held: held(2, "1.4"), ..head("1.4 1.5", 1) });
    assert_eq!(orders(&world, 1, &owner), [""; 0]);
}

/// Returns what n1 keeps of forty snapshots, one per minute and all of the last hour. n2 has a copy and has been
/// offline since `silent_since` minutes after the first snapshot.
fn kept_snapshots(copy: Option<CopyFacts>, silent_since: i64) -> Vec<u64> {
    let mut world = TestCluster::web(&[2]);
    let now = world.now.wall;
    world.now.wall = Timestamp(now.0 + silent_since * 60_000);
    world.fence(2);
    kept_in(world, now, copy)
}

/// Returns the same if n2 is online and does not answer n1.
fn kept_for(copy: CopyFacts) -> Vec<u64> {
    let world = TestCluster::web(&[2]);
    let now = world.now.wall;
    kept_in(world, now, Some(copy))
}

fn kept_in(mut world: TestCluster, start: Timestamp, copy: Option<CopyFacts>) -> Vec<u64> {
    let policy = world.grain_state(WEB).spec.policy.clone();
    let keep = &mut world.cluster.policies.get_mut(&policy).unwrap().policy.snapshots;
    (keep.keep_last, keep.keep_hourly, keep.keep_daily) = (1, 0, 0);
    world.cluster.grains.get_mut(&WEB).unwrap().pinned_copy_bases.insert(NodeId(2), None);
    let mut facts = host(&world, 1_000);
    let states: Vec<String> = (1..=40).map(|seq| format!("1.{seq}")).collect();
    let mut data = head(&states.join(" "), 1);
    for (minute, snapshot) in (0..).zip(&mut data.snapshots) {
        snapshot.created = Timestamp(start.0 + minute * 60_000);
    }
    data.dirty = Some(Dirty { bytes: Bytes(0), at: world.now.wall, probed: world.now.boot });
    let (retry_at, why) = (BootTime(u64::MAX), "connection refused".to_owned());
    facts
        .failed
        .insert(ActionLock::Copy(WEB, NodeId(2)), ActionFailure { attempts: 99, retry_at, why });
    facts.data.insert(WEB, data.clone());
    facts.copies.extend(copy.map(|copy| ((WEB, NodeId(2)), copy)));
    let actions = plan_node(NodeId(1), &world.cluster, &facts, world.now);
    let pruned = actions.into_iter().find_map(|action| {
        let HostAction::Prune { snapshots, .. } = action else { return None };
        Some(snapshots)
    });
    let stay = |guid: &Guid| !pruned.as_ref().is_some_and(|pruned| pruned.contains(guid));
    let stays = data.snapshots.iter().filter(|snapshot| stay(&snapshot.guid));
    stays.map(|snapshot| snapshot.name.seq).collect()
}

#[test]
fn possible_bases_of_an_offline_copy_are_kept() {
    let known = |text: &str| {
        let mut known = CopyFacts::default();
        known.record_answer(vec![snapshot("1.1").guid, snapshot(text).guid], BootTime(0));
        known
    };
    // The copy has reported its newest snapshot. A failed stream does not make this less likely.
    assert_eq!(kept_snapshots(Some(known("1.7")), 20), [7, 40]);
    let mut doubtful = known("1.7");
    doubtful.invalidate();
    doubtful.invalidate();
    assert_eq!(doubtful.snapshots, None);
    assert_eq!(kept_snapshots(Some(doubtful), 20), [7, 40]);
    // This daemon has never known the copy. It keeps everything from before the node went offline, and one more minute
    // for differences between the clocks.
    let until = |minutes: u64| (1..=minutes + 2).chain([40]).collect::<Vec<_>>();
    assert_eq!(kept_snapshots(None, 20), until(20));
    assert_eq!(kept_snapshots(Some(CopyFacts::default()), 3), until(3));
    let mut empty = CopyFacts::default();
    empty.record_answer(Vec::new(), BootTime(0));
    assert_eq!(kept_snapshots(Some(empty), 20), [40]);
}

#[test]
fn copy_prunes_nothing_before_promotion() {
    let mut world = TestCluster::web(&[2, 3]);
    let policy = world.grain_state(WEB).spec.policy.clone();
    let keep = &mut world.cluster.policies.get_mut(&policy).unwrap().policy.snapshots;
    (keep.keep_last, keep.keep_hourly, keep.keep_daily) = (1, 0, 0);
    let prunes = |world: &TestCluster| {
        let mut facts = host(world, 1_000);
        facts.data.insert(WEB, copy_by_minute("1.1 1.2 1.3 1.4"));
        let actions = plan_node(NodeId(2), &world.cluster, &facts, world.now);
        actions.iter().any(|action| matches!(action, HostAction::Prune { .. }))
    };
    assert!(prunes(&world));
    // The owner has lost the data, and the leader has not chosen the next owner yet.
    let mut epoch_rejection = world.clone();
    epoch_rejection.cluster.grains.get_mut(&WEB).unwrap().epoch_rejection =
        EpochRejection::Confirmed;
    assert!(!prunes(&epoch_rejection));
    world.fence(1);
    let (grain, epoch, to, base) = (WEB, Epoch(1), NodeId(2), Some(snapshot("1.4")));
    let cause = AssignCause::Failover { loss: None };
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    assert!(!prunes(&world));
}

#[test]
fn possible_bases_of_an_unreachable_copy_are_kept() {
    let start = TestCluster::web(&[2]).now.wall;
    let mut missed = CopyFacts::default();
    // All attempts have failed since ten minutes after the first snapshot, including a later one.
    missed.record_failure(Timestamp(start.0 + 600_000));
    missed.record_failure(Timestamp(start.0 + 1_800_000));
    assert_eq!(kept_for(missed.clone()), (1..=11).chain([40]).collect::<Vec<_>>());
    missed.record_answer(vec![snapshot("1.7").guid], BootTime(0));
    missed.record_failure(Timestamp(start.0 + 2_400_000));
    assert_eq!(kept_for(missed), [7, 40], "the owner does not use the last answer of the copy");
}

#[test]
fn snapshots_that_users_have_chosen_are_kept() {
    let mut world = TestCluster::web(&[2]);
    let policy = world.grain_state(WEB).spec.policy.clone();
    let keep = &mut world.cluster.policies.get_mut(&policy).unwrap().policy.snapshots;
    (keep.keep_last, keep.keep_hourly, keep.keep_daily) = (1, 0, 0);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, copy_by_minute("1.1 1.2 1.3 1.4 1.5 1.6 1.7 1.8"));
    let prunes = |facts: &HostFacts, guid| {
        let actions = plan_node(NodeId(2), &world.cluster, facts, world.now);
        actions.iter().any(
            |it| matches!(it, HostAction::Prune { snapshots, .. } if snapshots.contains(&guid)),
        )
    };
    let (chosen, other) = (snapshot("1.1").guid, snapshot("1.2").guid);
    assert!(prunes(&facts, chosen));
    facts.used_snapshots.insert((WEB, chosen), 1);
    assert!(!prunes(&facts, chosen) && prunes(&facts, other));
}

#[test]
fn snapshot_of_an_interrupted_backup_is_held_while_the_backup_is_repeated() {
    let mut world = TestCluster::web(&[]);
    let mut owner = host(&world, 1_000);
    owner.runs.insert(WEB, running(1, true));
    let held = [("resume.7".to_owned(), snapshot("1.4").guid)].into();
    let looked = Dirty { bytes: Bytes(0), at: Timestamp(0), probed: world.now.boot };
    owner.data.insert(WEB, DataFacts { held, dirty: Some(looked), ..head("1.4 1.5", 1) });
    let [target, name]: [Name; 2] = ["nas", "prompt"].map(|name| name.parse().unwrap());
    let spec = serde_json::from_str(r#"{"zfs": {"host": "nas", "dataset": "tank/b"}}"#).unwrap();
    world.apply_ok(BackupCommand::PutTarget { name: target.clone(), if_index: None, spec }.into());
    assert_eq!(hold_actions(&world, 1, &owner), ["release resume.7 of web"]);

    let job = NewJob::Backup { grain: WEB };
    world.apply_ok(BackupCommand::BeginJob { target: target.clone(), job }.into());
    assert!(hold_actions(&world, 1, &owner).is_empty());
    let job = world.cluster.targets[&target].job.as_ref().unwrap().id;
    let error = Some(BackupError::new("the connection was reset"));
    world.apply_ok(BackupCommand::EndJob { target, job, error }.into());
    assert!(hold_actions(&world, 1, &owner).is_empty());

    let backup = Some(BackupPolicy { targets: Some(Vec::new()), ..BackupPolicy::DEFAULT });
    let policy = Policy { backup, ..world.cluster.policies[&name].policy.clone() };
    world.apply_ok(Command::PutPolicy { name, if_index: None, policy });
    assert_eq!(hold_actions(&world, 1, &owner), ["release resume.7 of web"]);
}
