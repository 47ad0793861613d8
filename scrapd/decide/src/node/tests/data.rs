//! Table tests of datasets: creation, promotion, demotion, orphans and removal.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Bytes;

use super::{head, host, orders, running, standby};
use crate::fixture::{TestCluster, WEB, snapshot};
use crate::node::{
    ActionLock, DataFacts, Dirty, HostFacts, OrphanFacts, RunFacts, accepts_files_at_rest,
};
use crate::state::cluster::{EpochRejection, Grain, Stage};

/// Creates the second epoch of the grain, on n2, from this snapshot.
fn second_epoch(base: &str) -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    world.fence(1);
    let (base, cause) = (Some(snapshot(base)), AssignCause::Failover { loss: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    world
}

#[test]
fn existing_grain_never_gets_an_empty_dataset() {
    let mut world = TestCluster::web(&[]);
    let host = host(&world, 1_000);
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    world.cluster.grains.get_mut(&WEB).unwrap().has_dataset = false;
    assert_eq!(orders(&world, 1, &host), ["create dataset of web, epoch 1"]);
}

#[test]
fn old_owner_waits_one_second_for_the_start_on_the_new_one() {
    let mut world = second_epoch("1.5");
    let starting =
        Stage::Starting { from: NodeId(1), operation: OperationId(1), stopping: Timestamp(1) };
    let mut host = host(&world, 1_000);
    let dirty = Some(Dirty { bytes: Bytes(0), at: world.now.wall, probed: world.now.boot });
    host.data.insert(WEB, DataFacts { dirty, ..head("1.5", 1) });
    for (stage, stopped_ms_ago, is_demoted) in
        [(starting.clone(), 999, false), (starting, 1_000, true), (Stage::Stable, 0, true)]
    {
        world.cluster.grains.get_mut(&WEB).unwrap().stage = stage.clone();
        let stopped = Some(BootTime(world.now.boot.0 - stopped_ms_ago));
        host.runs.insert(WEB, RunFacts { epoch: Epoch(1), stopped, ..RunFacts::default() });
        let found = orders(&world, 1, &host).contains(&"demote web to a copy".to_owned());
        assert_eq!(found, is_demoted, "{stage:?} {stopped_ms_ago}");
    }
}

#[test]
fn copy_that_is_newer_than_the_decision_keeps_the_rest_as_an_orphan() {
    let world = second_epoch("1.5");
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, standby("1.4 1.5 1.6", 1));
    assert_eq!(orders(&world, 2, &host), ["create an orphan from the diverged data of web"]);
}

#[test]
fn copy_is_promoted_only_from_decided_snapshot() {
    let world = second_epoch("1.5");
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, standby("1.4 1.5", 1));
    assert_eq!(orders(&world, 2, &host), ["promote web, epoch 2"]);
    // The choice was based on an outdated report. The node does not start from other data, and reports that to the
    // leader.
    let epoch_rejection = ["report: the owner of grain web cannot begin epoch 2"];
    host.data.insert(WEB, standby("1.4", 1));
    assert_eq!(orders(&world, 2, &host), epoch_rejection);
    host.data.clear();
    assert_eq!(orders(&world, 2, &host), epoch_rejection);
    host.data.insert(WEB, standby("1.4", 1));
    let mut world = world;
    let (grain, epoch) = (WEB, Epoch(2));
    world.apply_ok(Command::EpochRejected { grain, epoch, verified: false });
    // The node has applied its rejection. Whatever data it finds after that, it begins nothing, and confirms the
    // rejection when nothing runs.
    let verified = ["report: the owner of grain web will never begin epoch 2"];
    for data in [standby("1.4", 1), standby("1.4 1.5", 1), head("1.4 1.5", 2), head("1.4 1.6", 1)] {
        host.data.insert(WEB, data);
        assert_eq!(orders(&world, 2, &host), verified);
    }
    host.runs.insert(WEB, running(2, true));
    let while_it_runs = orders(&world, 2, &host);
    assert!(while_it_runs.iter().any(|order| order.starts_with("stop web")), "{while_it_runs:?}");
    assert!(!while_it_runs.contains(&verified[0].to_owned()), "{while_it_runs:?}");
    host.runs.clear();
    world.apply_ok(Command::EpochRejected { grain, epoch, verified: true });
    assert_eq!(orders(&world, 2, &host), [""; 0]);
}

#[test]
fn old_head_becomes_a_copy_or_an_orphan() {
    let world = second_epoch("1.5");
    let mut host = host(&world, 1_000);
    let dirty = |bytes| Dirty { bytes: Bytes(bytes), at: Timestamp(0), probed: BootTime(0) };
    let orphaned = "create an orphan from the diverged data of web";
    for (snapshots, dirty, expected) in [
        ("1.4 1.5", None, "measure the writes of web"),
        ("1.4 1.5", Some(dirty(0)), "demote web to a copy"),
        ("1.4 1.5", Some(dirty(1)), orphaned),
        ("1.4 1.5 1.6", Some(dirty(0)), orphaned),
        ("1.6", Some(dirty(0)), "create an orphan from all data of web: no common snapshot"),
    ] {
        host.data.insert(WEB, DataFacts { dirty, ..head(snapshots, 1) });
        assert_eq!(orders(&world, 1, &host), [expected], "{snapshots} {dirty:?}");
    }
    host.runs.insert(WEB, running(1, true));
    assert_eq!(orders(&world, 1, &host), ["stop web: it has another owner"]);
}

#[test]
fn dataset_is_unchanged_until_its_grain_is_stopped() {
    // n2 owns the grain again, from a copy, while its last run of the previous epoch is being stopped.
    let mut world = second_epoch("1.5");
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.4 1.5", 1));
    host.busy.insert(ActionLock::Run(WEB));
    assert_eq!(orders(&world, 2, &host), [""; 0]);
    host.busy.clear();
    assert_eq!(orders(&world, 2, &host), ["measure the writes of web"]);
    // The copy is missing and could be created from an orphan here. This waits while something may still start.
    world.cluster.grains.get_mut(&WEB).unwrap().standbys.insert(NodeId(1));
    host.data.clear();
    let (base, head) = (Some(snapshot("1.5").guid), snapshot("1.6"));
    let (line, newer) = (vec![snapshot("1.5").guid, head.guid], None);
    let orphan = OrphanFacts { shared_until: None, head, base, line, newer, used: Bytes(9) };
    host.orphans.insert((WEB, Epoch(1)), orphan);
    assert_eq!(orders(&world, 1, &host), ["create an orphan from the diverged data of web"]);
    host.busy.insert(ActionLock::Run(WEB));
    assert_eq!(orders(&world, 1, &host), [""; 0]);
}

#[test]
fn diverged_copy_becomes_an_orphan() {
    let world = second_epoch("1.5");
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, standby("1.5 1.6", 1));
    assert_eq!(orders(&world, 1, &host), ["create an orphan from the diverged data of web"]);
    host.orphans.insert(
        (WEB, Epoch(1)),
        OrphanFacts {
            shared_until: None,
            head: snapshot("1.9"),
            base: None,
            line: Vec::new(),
            newer: Some(Bytes(0)),
            used: Bytes(0),
        },
    );
    assert_eq!(orders(&world, 1, &host)[0], "demote web to a copy");
}

#[test]
fn surplus_copy_is_removed_only_when_the_grain_is_stable() {
    let world = TestCluster::web(&[3]);
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, standby("1.1", 1));
    assert_eq!(orders(&world, 2, &host), ["remove dataset of web"]);
    // This node was cut off until a moment ago, so the owner may be offline, too.
    let back = HostFacts { leased_since: Some(world.now.boot), ..host.clone() };
    assert_eq!(orders(&world, 2, &back), [""; 0]);
    // The owner has started a moment ago, and may have a new disk.
    let mut started = host.clone();
    started.node_starts.get_mut(&NodeId(1)).unwrap().1 = world.now.boot;
    assert_eq!(orders(&world, 2, &started), [""; 0]);
    // The owner has lost the data, no other node keeps a copy yet, the grain is in the trash, or the grain restarts.
    let changes: [&dyn Fn(&mut Grain); 4] = [
        &|grain| grain.epoch_rejection = EpochRejection::Reported,
        &|grain| grain.standbys.clear(),
        &|grain| grain.trashed_until = Some(Timestamp(1)),
        &|grain| grain.stage = Stage::Restarting { operation: None },
    ];
    for change in changes {
        let mut world = TestCluster::web(&[3]);
        change(world.cluster.grains.get_mut(&WEB).unwrap());
        assert_eq!(orders(&world, 2, &host), [""; 0]);
    }
}

#[test]
fn data_of_a_rejoined_machine_becomes_a_copy() {
    // Node 2 was the owner. Its machine has lost everything except its pool, and is now node 3.
    let mut world = TestCluster::nodes(3);
    world.grain(WEB, "web", 2, &[1]);
    let (mut rejoined, mut copied) = (host(&world, 1_000), host(&world, 1_000));
    rejoined.data.insert(WEB, head("1.5", 1));
    copied.data.insert(WEB, standby("1.5", 1));
    assert_eq!(
        orders(&world, 3, &rejoined),
        [""; 0],
        "the node removes its data although it may be the newest"
    );
    assert_eq!(
        orders(&world, 3, &copied),
        ["remove dataset of web"],
        "the node keeps a copy that other nodes keep instead"
    );
    world.fence(2);
    assert_eq!(orders(&world, 3, &copied), [""; 0]);
    assert_eq!(orders(&world, 3, &rejoined), ["measure the writes of web"]);
    let dirty =
        |bytes| Some(Dirty { bytes: Bytes(bytes), at: Timestamp(0), probed: world.now.boot });
    rejoined.data.insert(WEB, DataFacts { dirty: dirty(1), ..head("1.5", 1) });
    assert!(
        orders(&world, 3, &rejoined)[0].starts_with("snapshot web"),
        "the node takes no snapshot of the data before it demotes the dataset"
    );
    rejoined.data.insert(WEB, DataFacts { dirty: dirty(0), ..head("1.5 1.6", 1) });
    assert_eq!(orders(&world, 3, &rejoined), ["demote web to a copy"]);
}

#[test]
fn data_of_unknown_grains_becomes_an_orphan_after_recovery() {
    let mut world = TestCluster::web(&[]);
    let mut host = host(&world, 1_000);
    let unrelated = GrainId(9);
    host.data.insert(unrelated, head("1.5", 1));
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    world.apply_ok(Command::RecoverCluster { generation: 1, node: NodeId(1) });
    let orphaned = |host: &HostFacts| {
        let wanted = format!("create an orphan from all data of {unrelated}: no common snapshot");
        orders(&world, 1, host).contains(&wanted)
    };
    assert!(orphaned(&host), "{:?}", orders(&world, 1, &host));
    host.runs.insert(unrelated, running(1, true));
    assert!(!orphaned(&host), "the node creates an orphan from the data of a running grain");
}

#[test]
fn recovered_epoch_starts_from_the_earlier_base() {
    let mut world = TestCluster::web(&[2]);
    let (grain, epoch, to, base) = (WEB, Epoch(1), NodeId(2), Some(snapshot("1.5")));
    world.fence(1);
    let cause = AssignCause::Failover { loss: None };
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    world.apply_ok(Command::RecoverCluster { generation: 1, node: NodeId(2) });
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, standby("1.4 1.5", 1));
    assert_eq!(orders(&world, 2, &host), ["promote web, epoch 4294967298"]);
    host.data.insert(WEB, standby("1.3 1.4", 1));
    assert!(
        orders(&world, 2, &host)[0].starts_with("report: "),
        "the node does not reject the epoch"
    );
}

#[test]
fn only_the_owner_of_a_stopped_program_accepts_files() {
    let world = TestCluster::web(&[2]);
    let accepts = |world: &TestCluster, node: u64, facts: &HostFacts| {
        accepts_files_at_rest(NodeId(node), &world.cluster, facts, world.now, WEB)
    };
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    assert!(accepts(&world, 1, &facts));
    assert!(!accepts(&world, 2, &facts), "the node does not own the grain");
    let without_lease = HostFacts { lease: Default::default(), ..facts.clone() };
    assert!(!accepts(&world, 1, &without_lease));
    let mut moving = world.clone();
    moving.begin(Work::Restart { grain: WEB });
    assert!(!accepts(&moving, 1, &facts), "the grain is being restarted");
    facts.runs.insert(WEB, running(1, true));
    assert!(!accepts(&world, 1, &facts), "the program runs");
}
