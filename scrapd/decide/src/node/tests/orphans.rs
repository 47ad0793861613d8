//! Table tests of orphans on a node: what starts from them, which are removed, and what is reported.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::unit::Bytes;

use super::super::{DataFacts, OrphanAction, OrphanFacts};
use super::{head, host, orders, standby};
use crate::fixture::{TestCluster, WEB, line, snapshot};
use crate::node::{HostAction, HostFacts, plan_node};
use crate::state::cluster::Stage;

fn end() -> Snapshot {
    let mut head = snapshot("1.9");
    head.name.purpose = Purpose::Orphan;
    head
}

fn facts() -> OrphanFacts {
    let line = line("1.5 1.6 1.8").iter().chain([&end()]).map(|it| it.guid).collect();
    let (head, base) = (end(), Some(snapshot("1.6").guid));
    OrphanFacts { shared_until: None, head, base, line, newer: Some(Bytes(7)), used: Bytes(9) }
}

/// n2 continued from 1.6 in epoch 2. n1 has preserved its data up to 1.9 as an orphan.
fn diverged() -> TestCluster {
    let mut world = TestCluster::web(&[2, 3]);
    world.fence(1);
    let (base, cause) = (Some(snapshot("1.6")), AssignCause::Failover { loss: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    let node = world.cluster.nodes[&NodeId(1)].clone();
    let (addresses, facts_) = (node.addresses, node.facts);
    let boot = scrap_schema::id::BootId(2);
    world.apply_ok(Command::RegisterNode {
        node: NodeId(1),
        boot,
        addresses,
        facts: facts_,
        seal: None,
        again: false,
        seen: None,
    });
    world.apply_ok(Command::GrainStarted {
        grain,
        epoch: Epoch(2),
        at: world.now.wall,
        seen: None,
    });
    let facts = facts();
    world.apply_ok(Command::OrphanCreated {
        shared_until: None,
        grain,
        orphan_epoch: Epoch(1),
        node: NodeId(1),
        base: facts.base,
        head: facts.head,
        newer: Bytes(7),
        used: Bytes(9),
        seen: None,
    });
    world
}

/// An operator has requested the promotion of this orphan, and n2 has released the grain.
fn promoted() -> TestCluster {
    let mut world = diverged();
    let operation = world.begin(Work::Promote { grain: WEB, epoch: Epoch(1), node: NodeId(1) });
    let (grain, epoch) = (WEB, Epoch(2));
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    let Stage::Quiescing { ordered, .. } = world.grain_state(WEB).stage else {
        panic!("the owner does not stop the grain")
    };
    world.apply_ok(Command::GrainReleased {
        grain,
        epoch,
        operation,
        last: snapshot("2.12"),
        stopping: world.now.wall,
        quiesced: ordered,
    });
    let (base, cause) = (Some(end()), AssignCause::Promote { operation });
    world.apply_ok(Command::AssignGrain { grain, epoch, to: NodeId(1), base, cause });
    world
}

fn orphaned(world: &TestCluster) -> HostFacts {
    let mut host = host(world, 1_000);
    host.orphans.insert((WEB, Epoch(1)), facts());
    host
}

#[test]
fn promoted_orphan_replaces_a_copy_without_other_data() {
    let world = promoted();
    let take_back = "restore the orphan of web from epoch 1";
    let needs_orphan = "create an orphan from the diverged data of web";
    for (context, expected) in [
        (None, take_back),
        (Some(standby("1.5 1.6", 1)), take_back),
        // The present data of the grain is preserved.
        (Some(standby("1.5 1.6 2.7", 2)), needs_orphan),
        (Some(standby("2.7", 2)), "create an orphan from all data of web: no common snapshot"),
        (Some(head("1.5 1.6 2.7", 2)), needs_orphan),
    ] {
        let mut host = orphaned(&world);
        host.data.extend(context.clone().map(|data| (WEB, data)));
        assert_eq!(orders(&world, 1, &host), [expected], "{context:?}");
    }
    // The node was killed after that. It has a copy that ends at the snapshot from which the epoch starts.
    let mut host = host(&world, 1_000);
    let mut back = standby("1.5 1.6 1.8", 1);
    back.snapshots.push(end());
    host.data.insert(WEB, back.clone());
    let reported = "report: the orphan of grain web, epoch 1, on node 1 is the present state again";
    assert_eq!(orders(&world, 1, &host), ["promote web, epoch 3", reported]);
    // The node was killed after the promotion.
    back.role = super::DatasetRole::Owner;
    back.epoch = Epoch(3);
    host.data.insert(WEB, back);
    let orders = orders(&world, 1, &host);
    assert!(orders.contains(&"start web, epoch 3".to_owned()), "{orders:?}");
}

#[test]
fn copy_in_place_of_a_promoted_orphan_becomes_one_orphan() {
    let world = promoted();
    // The orphan has 1.5, 1.6, 1.8 and its last snapshot. The copy kept a snapshot that the orphan had pruned.
    for (copy, stays) in [
        ("1.2 1.5 1.6", None),
        ("1.5 1.6 1.7 1.8", Some("1.6")),
        ("1.5 1.6 1.7 1.8 2.7", Some("1.6")),
    ] {
        let mut host = orphaned(&world);
        host.data.insert(WEB, standby(copy, 2));
        let actions = plan_node(NodeId(1), &world.cluster, &host, world.now);
        let [HostAction::Orphan { base, .. }] = actions.as_slice() else {
            panic!("{copy}: {actions:?}")
        };
        assert_eq!(*base, stays.map(|stays| snapshot(stays).guid), "{copy}");
        let mut left = standby(copy, 2);
        left.snapshots.truncate(
            left.snapshots.iter().position(|it| Some(it.guid) == *base).map_or(0, |at| at + 1),
        );
        host.data.remove(&WEB);
        host.data.extend(base.map(|_| (WEB, left)));
        let next = orders(&world, 1, &host);
        assert_eq!(next, ["restore the orphan of web from epoch 1"], "{copy}");
    }
}

#[test]
fn fork_takes_own_snapshot_before_replication() {
    let world = TestCluster::web(&[2]);
    let mut host = host(&world, 1_000);
    let mut fork = head("1.5 1.6", 1);
    fork.snapshots.push(end());
    host.data.insert(WEB, fork);
    let reported = orders(&world, 1, &host);
    let any = |word: &str| reported.iter().any(|order| order.contains(word));
    assert!(any("snapshot web") && !any("send"), "{reported:?}");
}

#[test]
fn promotion_orphans_the_previous_data_on_all_nodes() {
    let world = promoted();
    for (node, context) in [
        (2, head("1.5 1.6 2.7 2.12", 2)),
        (3, standby("1.5 1.6 2.7", 2)),
        // This copy has continued after the promotion. Its last snapshot is not from an interrupted creation of an
        // orphan.
        (2, standby("1.5 1.6 2.7", 2)),
    ] {
        let mut host = host(&world, 1_000);
        host.data.insert(WEB, context.clone());
        assert_eq!(
            orders(&world, node, &host),
            ["create an orphan from the diverged data of web"],
            "{context:?}"
        );
    }
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, standby("1.5 1.6", 2));
    assert!(!orders(&world, 3, &host).iter().any(|order| order.contains("orphan")));
    // This is a copy of the present data.
    let mut copy = standby("1.5 1.6 1.8", 3);
    copy.snapshots.push(end());
    host.data.insert(WEB, copy);
    assert!(!orders(&world, 3, &host).iter().any(|order| order.contains("orphan")));
}

#[test]
fn second_orphan_of_promoted_data_has_its_own_name() {
    let mut world = promoted();
    world.cluster.grains.get_mut(&WEB).unwrap().stage = Stage::Stable;
    world.cluster.grains.get_mut(&WEB).unwrap().operation = None;
    let mut data = head("1.5 1.6 1.8", 3);
    data.snapshots.push(end());
    let host = host(&world, 1_000);
    let plan = OrphanAction::plan(NodeId(1), &host, world.grain_state(WEB), &data, None).unwrap();
    assert_eq!((plan.name.epoch, plan.name.seq), (Epoch(3), 10));
    // An interrupted action keeps its name.
    data.snapshots.last_mut().unwrap().guid = snapshot("7.7").guid;
    let plan = OrphanAction::plan(NodeId(1), &host, world.grain_state(WEB), &data, None).unwrap();
    assert_eq!(plan.name, end().name);
}

#[test]
fn discard_is_repeated_after_a_crash() {
    let mut world = diverged();
    let work = Work::Discard { of: WEB, epoch: Epoch(1), node: NodeId(1), by: None };
    let operation = OperationId(7);
    world.apply_ok(Command::StartOperation { operation, work, definition: None });
    let remove = "remove the orphan of web from epoch 1";
    let gone = "report: the orphan of grain web, epoch 1, on node 1 is removed";
    let mut host = orphaned(&world);
    host.data.insert(WEB, standby("1.5 1.6", 1));
    assert!(orders(&world, 1, &host).contains(&remove.to_owned()));
    host.data.clear();
    host.orphans.clear();
    // The node was killed before it recorded the removal, so it is not known whether the orphan still exists.
    assert_eq!(orders(&world, 1, &host), [remove]);
    host.discarded.insert((WEB, Epoch(1)));
    assert_eq!(orders(&world, 1, &host), [gone]);
    // Other nodes are not concerned.
    assert_eq!(
        orders(&world, 3, &orphaned(&world)).len(),
        2,
        "node n3 must report its orphan and create a copy"
    );
}

#[test]
fn interrupted_orphan_creation_still_creates_the_copy() {
    let world = diverged();
    let mut host = orphaned(&world);
    assert_eq!(orders(&world, 1, &host), ["create an orphan from the diverged data of web"]);
    host.data.insert(WEB, standby("1.5 1.6", 1));
    assert!(!orders(&world, 1, &host).iter().any(|order| order.contains("orphan")));
    // An orphan that has nothing in common with the grain cannot become a copy.
    let mut host = orphaned(&world);
    host.orphans.get_mut(&(WEB, Epoch(1))).unwrap().base = Some(snapshot("1.5").guid);
    assert_eq!(orders(&world, 1, &host), [""; 0]);
}

#[test]
fn changed_orphan_is_reported_again() {
    let world = diverged();
    let mut host = orphaned(&world);
    host.data.insert(WEB, standby("1.5 1.6", 1));
    let reported = |host: &HostFacts| {
        orders(&world, 1, host).iter().any(|order| order.starts_with("report: diverged data"))
    };
    assert!(!reported(&host));
    host.orphans.get_mut(&(WEB, Epoch(1))).unwrap().head = snapshot("1.11");
    assert!(reported(&host));
}

#[test]
fn second_orphan_of_an_epoch_gets_a_free_epoch() {
    // n2 owns the grain in epoch 2.
    let world = diverged();
    let host = |taken: &[u64]| {
        let mut host = host(&world, 1_000);
        host.orphans.extend(taken.iter().map(|epoch| ((WEB, Epoch(*epoch)), facts())));
        host
    };
    let (copy, own) = (standby("1.5 1.6", 1), head("1.5 1.6", 1));
    let plan = |node, data: &DataFacts, taken: &[u64]| {
        OrphanAction::plan(NodeId(node), &host(taken), world.grain_state(WEB), data, None)
    };
    for (node, taken, expected) in [
        (1, [].as_slice(), Some(None)),
        (1, &[2], Some(None)),
        (1, &[1], Some(Some(2))),
        (1, &[1, 2], Some(Some(0))),
        (1, &[0, 1, 2], None),
        // The data that n2 owns is of epoch 2, and may have to become an orphan later.
        (2, &[1], Some(Some(0))),
        (2, &[0, 1], None),
    ] {
        let epoch = plan(node, &copy, taken).map(|plan| plan.epoch);
        assert_eq!(epoch, expected.map(|it| it.map(Epoch)), "on n{node}, {taken:?}");
    }
    assert_eq!(plan(1, &own, &[]).map(|plan| plan.epoch), Some(None));
    assert_eq!(plan(1, &own, &[1]), None);
    // Each orphan has its own name, which is newer than the data before it. By this name a host recognizes its
    // unfinished work.
    let name =
        |data: &DataFacts, taken| plan(1, data, taken).map(|it| (it.name.epoch.0, it.name.seq));
    assert_eq!(name(&copy, &[]), Some((1, 7)));
    assert_eq!(name(&copy, &[1]), Some((1, 10)));
    assert_eq!(name(&standby("1.5 2.12", 0), &[1]), Some((2, 13)));
    // This copy has received only old snapshots from the owner in epoch 2.
    assert_eq!(name(&standby("1.5 1.6", 2), &[]), Some((1, 7)));
    // Without a free epoch the host rejects the action and reports that.
    let mut full = host(&[1]);
    full.data.insert(WEB, head("1.5 1.6 1.8", 1));
    assert_eq!(orders(&world, 1, &full), ["create an orphan from the diverged data of web"]);
}

#[test]
fn copy_without_common_data_is_not_recreated() {
    let world = diverged();
    let mut host = orphaned(&world);
    assert_eq!(orders(&world, 1, &host), ["create an orphan from the diverged data of web"]);
    let unrelated = OrphanFacts { base: None, head: snapshot("1.10"), ..facts() };
    host.orphans.insert((WEB, Epoch(2)), OrphanFacts { newer: None, ..unrelated.clone() });
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    // That orphan does not contain the snapshot.
    let other = OrphanFacts { line: Vec::new(), newer: None, ..unrelated };
    host.orphans.insert((WEB, Epoch(2)), other);
    assert_eq!(orders(&world, 1, &host), ["create an orphan from the diverged data of web"]);
}
