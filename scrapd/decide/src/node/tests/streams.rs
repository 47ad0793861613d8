//! Table tests of copies: checks for writes, snapshots, queries and streams.

use scrap_schema::id::{BootId, NodeId, OperationId};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Bytes;

use super::{head, held, host, orders, running};
use crate::fixture::{TestCluster, WEB, line, registration, snapshot, system_of};
use crate::node::{
    ActionFailure, ActionLock, CopyFacts, DataFacts, Dirty, HostAction, HostFacts, RunFacts,
    plan_node,
};
use crate::state::cluster::Stage;

#[test]
fn owner_replicates_at_its_interval() {
    let mut world = TestCluster::web(&[2]);
    world.now.wall = Timestamp(1_000_010_000);
    let mut host = host(&world, 1_000);
    host.runs.insert(WEB, running(1, true));
    let copies = |snapshots: &str| CopyFacts {
        snapshots: Some(line(snapshots).iter().map(|snapshot| snapshot.guid).collect()),
        ..CopyFacts::default()
    };
    let now = world.now.boot.0;
    let dirty =
        |bytes, ago| Dirty { bytes: Bytes(bytes), at: Timestamp(0), probed: BootTime(now - ago) };
    // The newest snapshot is 5 s old at first and 15 s old later. The interval is 15 s.
    let cases = [
        (0, None, "1.5", ""),
        (0, Some(dirty(9, 1_000)), "1.5", ""),
        (0, None, "1.4", "send increment of web to node 2"),
        (0, None, "1.9", "query the copy of web on node 2"),
        (10_000, None, "1.5", "measure the writes of web"),
        (10_000, Some(dirty(0, 1_000)), "1.5", ""),
        (10_000, Some(dirty(0, 15_000)), "1.5", "measure the writes of web"),
    ];
    for (later, dirty, theirs, expected) in cases {
        let mut world = world.clone();
        world.now.wall = Timestamp(world.now.wall.0 + later);
        // The newest common snapshot is held.
        let held = held(2, if theirs == "1.9" { "1.4" } else { theirs });
        host.data.insert(WEB, DataFacts { dirty, held, ..head("1.4 1.5", 1) });
        let known = if theirs == "1.9" { copies("1.4 1.9") } else { copies(theirs) };
        host.copies.insert((WEB, NodeId(2)), known);
        let expected: Vec<&str> = Some(expected).filter(|it| !it.is_empty()).into_iter().collect();
        assert_eq!(orders(&world, 1, &host), expected, "{later} ms, {dirty:?}, {theirs}");
    }
    world.now.wall = Timestamp(world.now.wall.0 + 10_000);
    let dirty = Some(dirty(9, 1_000));
    host.data.insert(WEB, DataFacts { dirty, held: held(2, "1.5"), ..head("1.4 1.5", 1) });
    host.copies.insert((WEB, NodeId(2)), copies("1.5"));
    let name = "snapshot web scrap.0000000000000001.0000000000000006";
    assert_eq!(orders(&world, 1, &host), [name]);
}

#[test]
fn first_snapshot_of_a_new_container_follows_its_start() {
    let mut world = TestCluster::web(&[2]);
    let grain = world.cluster.grains.get_mut(&WEB).unwrap();
    (grain.started, grain.spec.workload) = (None, system_of("debian"));
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("", 1));
    assert_eq!(orders(&world, 1, &host), ["start web, epoch 1"]);
    host.runs.insert(WEB, running(1, true));
    assert!(orders(&world, 1, &host).iter().any(|order| order.starts_with("snapshot web")));
}

/// Returns whether an owner with three snapshots, the newest 15 s old, takes another one after `later` milliseconds, if
/// its copies have these snapshots.
fn takes_snapshot(
    world: &TestCluster,
    later: i64,
    copies: &[(u64, &str)],
    failed: Option<u64>,
) -> bool {
    let mut world = world.clone();
    world.now.wall = Timestamp(1_000_020_000 + later);
    let mut host = host(&world, 1_000);
    host.runs.insert(WEB, running(1, true));
    let dirty = Dirty { bytes: Bytes(9), at: Timestamp(0), probed: world.now.boot };
    host.data.insert(WEB, DataFacts { dirty: Some(dirty), ..head("1.3 1.4 1.5", 1) });
    for (node, states) in copies {
        let snapshots = Some(line(states).iter().map(|snapshot| snapshot.guid).collect());
        host.copies.insert((WEB, NodeId(*node)), CopyFacts { snapshots, ..CopyFacts::default() });
    }
    if let Some(node) = failed {
        let failure =
            ActionFailure { attempts: 1, retry_at: BootTime(u64::MAX), why: String::new() };
        host.failed.insert(ActionLock::Copy(WEB, NodeId(node)), failure);
    }
    orders(&world, 1, &host).iter().any(|order| order.starts_with("snapshot"))
}

#[test]
fn owner_takes_no_snapshot_while_the_best_copy_lacks_two() {
    // The interval is 15 s.
    let settled = TestCluster::web(&[2, 3]);
    let mut moving = settled.clone();
    if let Some(web) = moving.cluster.grains.get_mut(&WEB) {
        web.stage = Stage::PreCopy { operation: OperationId(7), to: NodeId(3) };
    }
    let cases = [
        ("best copy lacks one snapshot", &settled, 0, [(2, "1.3 1.4"), (3, "1.3")], None, true),
        ("best copy lacks two snapshots", &settled, 0, [(2, "1.3"), (3, "1.3")], None, false),
        ("one copy lacks all snapshots", &settled, 0, [(2, ""), (3, "1.3")], None, false),
        ("one copy is complete", &settled, 0, [(2, "1.3"), (3, "1.3 1.4 1.5")], None, true),
        ("best copy fails", &settled, 0, [(2, "1.3"), (3, "")], Some(2), false),
        ("complete copy fails", &settled, 0, [(2, "1.5"), (3, "1.3")], Some(2), false),
        ("just before the 15 min limit", &settled, 884_999, [(2, "1.3"), (3, "1.3")], None, false),
        ("at the 15 min limit", &settled, 885_000, [(2, "1.3"), (3, "1.3")], None, true),
        (
            "target of a migration lacks two snapshots",
            &moving,
            0,
            [(2, "1.5"), (3, "1.3")],
            None,
            false,
        ),
        ("target of a migration is complete", &moving, 0, [(2, "1.3"), (3, "1.5")], None, true),
        (
            "target of a migration gets its first stream",
            &moving,
            0,
            [(2, "1.4"), (3, "")],
            None,
            true,
        ),
        ("target of a migration fails", &moving, 0, [(2, "1.4"), (3, "1.3")], Some(3), true),
    ];
    for (case, world, later, copies, failed, expected) in cases {
        assert_eq!(takes_snapshot(world, later, &copies, failed), expected, "{case}");
    }
    // No copy receives streams, so the snapshots continue at the normal interval.
    let alone = TestCluster::web(&[2]);
    assert!(takes_snapshot(&alone, 0, &[(2, "1.3")], Some(2)));
    assert!(!takes_snapshot(&alone, 0, &[(2, "1.3")], None));
}

#[test]
fn owner_takes_hourly_snapshots_while_no_copy_is_reachable() {
    let dirty = |world: &TestCluster, bytes, ago| {
        let probed = BootTime(world.now.boot.0 - ago);
        Some(Dirty { bytes: Bytes(bytes), at: Timestamp(0), probed })
    };
    let name = "snapshot web scrap.0000000000000001.0000000000000006";
    let measure = "measure the writes of web";
    let mut offline = TestCluster::web(&[2]);
    offline.fence(2);
    for mut world in [TestCluster::web(&[]), offline] {
        // The newest snapshot was taken 5 s after this time.
        let start = world.now.wall.0;
        world.now.boot = BootTime(world.now.boot.0 + 10_000_000);
        for (later, dirty, expected) in [
            (3_604_999, None, None),
            (3_605_000, None, Some(measure)),
            (3_605_000, dirty(&world, 0, 1_000), None),
            (3_605_000, dirty(&world, 0, 3_600_000), Some(measure)),
            (3_605_000, dirty(&world, 9, 1_000), Some(name)),
            (3_604_999, dirty(&world, 9, 1_000), None),
            // The clock was set back.
            (-3_595_000, dirty(&world, 9, 1_000), Some(name)),
        ] {
            world.now.wall = Timestamp(start + later);
            let mut host = host(&world, 1_000);
            host.runs.insert(WEB, running(1, true));
            host.data.insert(WEB, DataFacts { dirty, ..head("1.4 1.5", 1) });
            let orders = orders(&world, 1, &host);
            let found = orders.iter().map(String::as_str).find(|it| [measure, name].contains(it));
            assert_eq!(found, expected, "{later} ms, {dirty:?}");
        }
    }
}

#[test]
fn streams_do_not_skip_snapshots_of_other_copies() {
    let mut world = TestCluster::web(&[2, 3]);
    let mut owner = host(&world, 1_000);
    owner.data.insert(WEB, DataFacts { held: held(2, "1.4"), ..head("1.4 1.5 1.6", 1) });
    let answered = |states: &str| {
        let mut known = CopyFacts::default();
        known.record_answer(
            line(states).iter().map(|snapshot| snapshot.guid).collect(),
            BootTime(0),
        );
        known
    };
    owner.copies.insert((WEB, NodeId(2)), answered("1.4"));
    owner.copies.insert((WEB, NodeId(3)), answered("1.4"));
    let next = |world: &TestCluster, owner: &HostFacts| {
        let mut next = None;
        for action in plan_node(NodeId(1), &world.cluster, owner, world.now) {
            if let HostAction::Send { node: NodeId(2), to, .. } = action {
                next = Some(to);
            }
        }
        next
    };
    let (middle, newest) = (Some(snapshot("1.5").guid), Some(snapshot("1.6").guid));
    assert_eq!(next(&world, &owner), middle);
    // A stopped grain waits for its last snapshot, not for one that no copy has.
    let (to, operation, ordered) = (NodeId(2), OperationId(1), 1);
    world.cluster.grains.get_mut(&WEB).unwrap().stage = Stage::Quiescing { to, operation, ordered };
    assert_eq!(next(&world, &owner), newest);
    owner.copies.insert((WEB, NodeId(3)), answered("1.4 1.5"));
    assert_eq!(next(&world, &owner), middle);
    // The snapshots of another copy are unknown, or it is receiving this one.
    owner.copies.remove(&(WEB, NodeId(3)));
    assert_eq!(next(&world, &owner), middle);
    owner.copies.insert((WEB, NodeId(3)), answered("1.4"));
    owner.busy.insert(ActionLock::Copy(WEB, NodeId(3)));
    assert_eq!(next(&world, &owner), middle);
}

#[test]
fn only_the_target_gets_streams_while_the_grain_is_stopped() {
    let mut world = TestCluster::web(&[2, 3]);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1 1.2", 1));
    let first = Some(vec![snapshot("1.1").guid]);
    for node in [2, 3] {
        facts.copies.insert(
            (WEB, NodeId(node)),
            CopyFacts { snapshots: first.clone(), ..CopyFacts::default() },
        );
    }
    let (operation, to, from) = (OperationId(1), NodeId(2), NodeId(3));
    let (last, stopping) = (snapshot("1.2"), world.now.wall);
    let sent = |world: &TestCluster, facts: &HostFacts| -> Vec<String> {
        orders(world, 1, facts).into_iter().filter(|order| order.starts_with("send")).collect()
    };
    let to_one = |node: NodeId| format!("send increment of web to node {node}");
    let starting_on_target = Stage::Starting { from, operation, stopping };
    for (stage, expected) in [
        (Stage::Quiescing { to, operation, ordered: 0 }, vec![to_one(to)]),
        (Stage::Released { to, operation, last, stopping }, vec![to_one(to)]),
        (starting_on_target.clone(), vec![]),
    ] {
        world.cluster.grains.get_mut(&WEB).unwrap().stage = stage.clone();
        assert_eq!(sent(&world, &facts), expected, "{stage:?}");
    }
    // The transfer to the target fails.
    let failure = ActionFailure { attempts: 1, retry_at: BootTime(0), why: "of a test".to_owned() };
    let mut cut = facts.clone();
    cut.failed.insert(ActionLock::Copy(WEB, to), failure.clone());
    let quiescing = Stage::Quiescing { to, operation, ordered: 0 };
    world.cluster.grains.get_mut(&WEB).unwrap().stage = quiescing;
    assert_eq!(sent(&world, &cut), [to_one(to), to_one(from)]);
    world.cluster.grains.get_mut(&WEB).unwrap().stage = starting_on_target;
    let mut warming_up = facts.clone();
    let since = world.now.boot;
    warming_up.runs.insert(WEB, RunFacts { ready: None, since, ..running(1, true) });
    assert_eq!(sent(&world, &warming_up), [""; 0], "the grain has not answered yet");
    // The grain does not start, or it runs.
    let mut failing = facts.clone();
    failing.failed.insert(ActionLock::Run(WEB), failure);
    let mut up = facts;
    up.runs.insert(WEB, running(1, true));
    for facts in [&mut failing, &mut up] {
        // The base is held first, but not while the grain is unavailable.
        assert_eq!(sent(&world, facts), [to_one(to), to_one(from)]);
    }
}

#[test]
fn copy_without_streams_is_queried() {
    let world = TestCluster::web(&[2]);
    let mut owner = host(&world, 1_000);
    owner.runs.insert(WEB, running(1, true));
    let now = world.now.boot.0;
    let looked = Dirty { bytes: Bytes(0), at: Timestamp(0), probed: BootTime(now) };
    let held = held(2, "1.5");
    owner.data.insert(WEB, DataFacts { held, dirty: Some(looked), ..head("1.4 1.5", 1) });
    let states = |text| line(text).iter().map(|snapshot| snapshot.guid).collect::<Vec<Guid>>();
    // Ten intervals of fifteen seconds, plus the individual part of this grain.
    let due = 150_000 + u64::try_from(WEB.0 % 75_000).unwrap();
    for (ago, expected) in [(due - 1, [].as_slice()), (due, &["query the copy of web on node 2"])] {
        let mut known = CopyFacts::default();
        known.record_answer(states("1.4"), BootTime(0));
        known.record_stream(snapshot("1.5").guid, None, BootTime(now - ago));
        owner.copies.insert((WEB, NodeId(2)), known);
        assert_eq!(orders(&world, 1, &owner), expected, "{ago} ms ago");
    }
    // The answer counts: the copy is created again.
    let known = owner.copies.get_mut(&(WEB, NodeId(2))).unwrap();
    known.record_answer(Vec::new(), BootTime(now));
    assert_eq!(orders(&world, 1, &owner), ["send all of web to node 2"]);
}

#[test]
fn old_answers_do_not_count_as_consecutive() {
    let mut known = CopyFacts::default();
    for (at, identical_answers) in [(0, 1), (1_000, 2), (10_999, 3), (20_999, 1), (21_000, 2)] {
        known.record_answer(vec![Guid(1)], BootTime(at));
        assert_eq!(known.identical_answers, identical_answers, "at {at}");
    }
}

#[test]
fn copy_that_creates_an_orphan_is_queried_rarely() {
    let world = TestCluster::web(&[2]);
    let mut owner = host(&world, 1_000);
    owner.runs.insert(WEB, running(1, true));
    owner.data.insert(WEB, DataFacts { held: held(2, "1.4"), ..head("1.4 1.5", 1) });
    let states = |text| line(text).iter().map(|snapshot| snapshot.guid).collect::<Vec<Guid>>();
    let now = world.now.boot.0;
    let streams = |owner: &HostFacts| {
        let mut orders = orders(&world, 1, owner);
        orders.retain(|order| order.starts_with("query") || order.starts_with("send"));
        orders
    };
    let ask = ["query the copy of web on node 2"].as_slice();
    let send = ["send increment of web to node 2"].as_slice();
    // (number of identical answers, milliseconds since the last one, expected action)
    let cases = [
        (1, 0, [].as_slice()),
        (1, 999, &[]),
        (1, 1_000, ask),
        (9, 1_000, ask),
        // The node does not create the orphan by itself. Only the stream from the earlier base causes that.
        (10, 0, send),
    ];
    for (identical_answers, ago, expected) in cases {
        let mut known = CopyFacts::default();
        (0..identical_answers)
            .for_each(|_| known.record_answer(states("1.4 1.9"), BootTime(now - ago)));
        owner.copies.insert((WEB, NodeId(2)), known);
        assert_eq!(streams(&owner), expected, "{identical_answers} times, {ago} ms ago");
    }
    // Without a later snapshot the owner can only query the copy.
    owner.data.insert(WEB, DataFacts { held: held(2, "1.4"), ..head("1.3 1.4", 1) });
    let mut known = CopyFacts::default();
    (0..20).for_each(|_| known.record_answer(states("1.4 1.9"), BootTime(now - 1_000)));
    owner.copies.insert((WEB, NodeId(2)), known.clone());
    assert_eq!(streams(&owner), ask);
    // After the node has created the orphan its answer is different.
    known.record_answer(states("1.4"), BootTime(now));
    assert_eq!(known.identical_answers, 1);
}

#[test]
fn copy_facts_are_invalidated_when_its_node_is_offline() {
    let mut world = TestCluster::web(&[2]);
    let key = (WEB, NodeId(2));
    let mut known = CopyFacts::default();
    known.record_answer(vec![Guid(1)], BootTime(0));
    assert!(known.refresh(NodeId(1), &world.cluster, key));
    assert_eq!(known.snapshots, Some(vec![Guid(1)]));
    assert!(!known.refresh(NodeId(2), &world.cluster, key));
    assert!(!known.refresh(NodeId(1), &world.cluster, (WEB, NodeId(3))));
    let mut known = CopyFacts::default();
    known.record_answer(vec![Guid(1)], BootTime(0));
    assert!(known.refresh(NodeId(1), &world.cluster, key));
    assert_eq!(known.snapshots, Some(vec![Guid(1)]));
    // The daemon has started again, perhaps with another disk.
    let node = world.cluster.nodes[&NodeId(2)].clone();
    world.apply_ok(registration(NodeId(2), BootId(9), node.addresses, node.facts));
    assert!(known.refresh(NodeId(1), &world.cluster, key));
    assert_eq!(known.snapshots, None);
    known.record_answer(vec![Guid(1)], BootTime(0));
    assert!(known.refresh(NodeId(1), &world.cluster, key));
    assert_eq!(known.snapshots, Some(vec![Guid(1)]));
    world.cluster.nodes.get_mut(&NodeId(2)).unwrap().boot = Some(BootId(1));
    world.fence(2);
    assert!(known.refresh(NodeId(1), &world.cluster, key));
    assert_eq!((known.snapshots.clone(), known.last_contact), (None, None));
    assert_eq!(known.last_known(), Some([Guid(1)].as_slice()));
}
