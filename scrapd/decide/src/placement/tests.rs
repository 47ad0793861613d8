//! Table tests of placement: every refusal, every part of a score, the order, and ties.

use scrap_schema::id::{GrainId, Name, NodeId, TemplateId};
use scrap_schema::node::{NodeRole, PoolFacts, PoolState, RuntimeKind, VolumePool};
use scrap_schema::spec::{GrainNetwork, Labels, Workload};
use scrap_schema::unit::{Bytes, MilliCpu};

use super::{Loads, PlacementPurpose, PlacementRequest, Ranking, place};
use crate::fixture::{TestCluster, WEB, add_template, copy, set_workload, system_of};
use crate::state::cluster::{Grain, Node};

fn labels(text: &str) -> Labels {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn node(world: &mut TestCluster, number: u64) -> &mut Node {
    world.cluster.nodes.get_mut(&NodeId(number)).unwrap()
}

fn grain(world: &mut TestCluster, id: GrainId) -> &mut Grain {
    world.cluster.grains.get_mut(&id).unwrap()
}

fn ranking(world: &TestCluster, purpose: PlacementPurpose) -> Ranking {
    place(&world.cluster, &world.observed, PlacementRequest::of(world.grain_state(WEB), purpose))
}

/// Checks what n2 lacks for the grain [`WEB`] after a change of the cluster.
fn check(change: impl FnOnce(&mut TestCluster), purpose: PlacementPurpose, expected: &str) {
    let mut world = TestCluster::web(&[]);
    change(&mut world);
    let ranking = ranking(&world, purpose);
    let unfit = ranking.unfit.get(&NodeId(2)).cloned().unwrap_or_default();
    let words: Vec<String> = unfit.iter().map(ToString::to_string).collect();
    assert_eq!(words.join(" and "), expected);
    assert_eq!(expected.is_empty(), ranking.fit.iter().any(|it| it.node == NodeId(2)));
}

#[test]
fn every_refusal_names_what_is_missing() {
    use PlacementPurpose::{Copy, Run};
    check(|_| (), Run, "");
    check(|world| world.fence(2), Run, "is not online");
    check(|world| world.fence(2), Copy, "is not online");
    let drain = |world: &mut TestCluster| {
        node(world, 2).drain = Some(scrap_schema::id::OperationId(1));
    };
    check(drain, Run, "is draining");
    check(drain, Copy, "is draining");
    check(|world| node(world, 2).spec.cordoned = true, Run, "is cordoned");
    let role = "has a role that does not allow it";
    check(|world| node(world, 2).role = NodeRole::Storage, Run, role);
    check(|world| node(world, 2).role = NodeRole::Storage, Copy, "");
    check(|world| node(world, 2).role = NodeRole::Witness, Copy, role);
    check(|world| node(world, 2).facts.runtimes.clear(), Run, "cannot run this template");
    check(|world| node(world, 2).facts.runtimes.clear(), Copy, "");
    let network = |world: &mut TestCluster| {
        let name = "grains".parse().unwrap();
        grain(world, WEB).program_mut().network = Some(GrainNetwork::named(name));
    };
    check(network, Run, "has no network for grains");
    check(network, Copy, "");
    let require =
        |world: &mut TestCluster| grain(world, WEB).spec.placement.require = labels("ssd=yes");
    check(require, Run, "lacks label ssd=yes");
    check(require, Copy, "");
    let memory = |world: &mut TestCluster| node(world, 2).facts.memory = Bytes(60 << 20);
    check(memory, Run, "needs 4.0 MiB more memory");
    check(memory, Copy, "");
    let cpu = |world: &mut TestCluster| grain(world, WEB).spec.resources.cpu = MilliCpu(8_100);
    check(cpu, Run, "needs 0.1 more cpu");
    let restore_test = |world: &mut TestCluster| {
        cpu(world);
        grain(world, WEB).backups.is_test = true;
    };
    check(restore_test, Run, "");
    let disk = |world: &mut TestCluster| node(world, 2).facts.disk = Bytes(1 << 29);
    check(disk, Run, "needs 512.0 MiB more disk");
    check(disk, Copy, "needs 512.0 MiB more disk");
}

#[test]
fn grain_runs_only_where_both_networks_are() {
    use PlacementPurpose::{Copy, Run};
    // The networks of the grain, and the second network that n2 offers.
    let with = |first: &'static str, second: &'static str, offered: &'static str| {
        move |world: &mut TestCluster| {
            let facts = &mut node(world, 2).facts;
            facts.network = Some("eth0".to_owned());
            facts.second_networks = [offered.parse().unwrap()].into();
            let [first, second] =
                [first, second].map(|name| Some(GrainNetwork::named(name.parse().unwrap())));
            let spec = &mut grain(world, WEB).spec;
            (spec.program_mut().unwrap().network, spec.program_mut().unwrap().second_network) =
                (first, second);
        }
    };
    check(with("grains", "devices", "devices"), Run, "");
    let missing = "has no interface for network devices";
    check(with("grains", "devices", "cameras"), Run, missing);
    check(with("grains", "devices", "cameras"), Copy, "");
    let swapped = "can use network devices only as `secondNetwork`";
    check(with("devices", "grains", "devices"), Run, swapped);
}

/// Makes the grain [`WEB`] use a template that was imported on n1.
fn from_template(world: &mut TestCluster) {
    let template = TemplateId(7);
    world.apply_ok(add_template(template, "debian-13"));
    let grain = grain(world, WEB);
    grain.template = Some(template);
    set_workload(&mut grain.spec, system_of("debian-13"));
}

#[test]
fn container_is_placed_on_nodes_that_support_it() {
    use PlacementPurpose::{Copy, Run};
    let with = |runtimes: &'static [RuntimeKind], arch: &'static str| {
        move |world: &mut TestCluster| {
            from_template(world);
            node(world, 2).facts.runtimes = runtimes.iter().copied().collect();
            arch.clone_into(&mut node(world, 2).facts.arch);
        }
    };
    use RuntimeKind::{Jail, Lxc, Process};
    check(with(&[Process, Lxc], "x86_64"), Run, "");
    check(with(&[Process], "x86_64"), Run, "cannot run this template");
    check(with(&[Jail], "x86_64"), Run, "is freebsd, but the template is for linux");
    check(with(&[Jail], "x86_64"), Copy, "");
    check(with(&[Lxc], "aarch64"), Run, "is aarch64, but the template is for x86_64");
    let without_memory_controller = |world: &mut TestCluster| {
        with(&[Lxc], "x86_64")(world);
        world.report(2, [].into());
        let report = world.observed.nodes.get_mut(&NodeId(2)).unwrap();
        report.runtime = Some("cannot start containers: no memory controller".to_owned());
    };
    let why = "cannot start containers: no memory controller";
    check(without_memory_controller, Run, why);
    check(without_memory_controller, Copy, "");
    // A copy is safe there, but a node that can run the grain is preferred.
    check(with(&[Process], "x86_64"), Copy, "");
    let mut world = TestCluster::web(&[]);
    with(&[Lxc], "x86_64")(&mut world);
    assert_eq!(ranking(&world, Copy).fit.first().map(|best| best.node), Some(NodeId(2)));
}

#[test]
fn full_and_broken_storage_takes_nothing_new() {
    use PlacementPurpose::{Copy, Run};
    let with = |state: PoolState, used: u64, has_copy: bool| {
        move |world: &mut TestCluster| {
            let (used, free) = (Bytes(used), Bytes(100 - used));
            let what = (state == PoolState::Suspended).then(|| "a disk is gone".to_owned());
            let pool = PoolFacts { state, used, free, what, ..PoolFacts::default() };
            world.pools.insert(2, pool);
            let reports = has_copy.then(|| (WEB, copy("1.1"))).into_iter().collect();
            world.report(2, reports);
        }
    };
    for purpose in [Run, Copy] {
        check(with(PoolState::Online, 90, false), purpose, "");
        check(with(PoolState::Degraded, 1, false), purpose, "");
        let full = "has storage that is 91 % full and takes new data up to 90 %";
        check(with(PoolState::Online, 91, false), purpose, full);
        // Existing data may still be used.
        check(with(PoolState::Online, 91, true), purpose, "");
        check(with(PoolState::ReadOnly, 1, true), purpose, "has storage that is read-only");
        let gone = "has storage that is suspended (a disk is gone)";
        check(with(PoolState::Suspended, 1, true), purpose, gone);
    }
}

#[test]
fn volume_is_measured_against_the_pool_that_would_store_it() {
    const TIB: u64 = 1 << 40;
    let with = |preferred: &'static str, state, free: u64, is_there: bool| {
        move |world: &mut TestCluster| {
            let spec = &mut grain(world, WEB).spec;
            spec.workload = Workload::Volume { pool: preferred.parse().ok(), adopt: None };
            spec.resources.disk = Bytes(2 * TIB);
            node(world, 2).facts.disk = Bytes(TIB);
            world.report(2, [].into());
            let storage = PoolFacts { state, free: Bytes(free * TIB), ..PoolFacts::default() };
            let volumes = is_there.then_some(WEB).into_iter().collect();
            let pool = VolumePool { storage, volumes, ..VolumePool::default() };
            let report = world.observed.nodes.get_mut(&NodeId(2)).unwrap();
            report.pools.insert("bulk".parse().unwrap(), pool);
        }
    };
    for (change, expected) in [
        (with("bulk", PoolState::Online, 4, false), ""),
        (with("bulk", PoolState::Online, 1, false), "needs 1.0 TiB more disk"),
        (with("other", PoolState::Online, 4, false), "needs 1.0 TiB more disk"),
        (with("other", PoolState::Faulted, 4, true), "has storage that is faulted"),
    ] {
        check(change, PlacementPurpose::Copy, expected);
    }
}

#[test]
fn all_missing_resources_are_listed_in_order() {
    let change = |world: &mut TestCluster| {
        world.fence(2);
        node(world, 2).spec.cordoned = true;
        node(world, 2).facts.memory = Bytes(0);
    };
    let words = "is not online and is cordoned and needs 64.0 MiB more memory";
    check(change, PlacementPurpose::Run, words);
}

#[test]
fn anti_affinity_is_mutual_and_ignores_copies() {
    let hostile = |one: &'static str, other: &'static str| {
        move |world: &mut TestCluster| {
            world.grain(GrainId(2), "mail", 2, &[]);
            grain(world, GrainId(2)).labels = labels("app=mail tier=db");
            grain(world, WEB).labels = labels("app=web");
            let set = |text: &str| match text {
                "" => Vec::new(),
                text => vec![labels(text)],
            };
            grain(world, WEB).spec.placement.apart_from = set(one);
            grain(world, GrainId(2)).spec.placement.apart_from = set(other);
        }
    };
    let words = "has a grain with app=mail, from which this one must stay apart";
    check(hostile("app=mail", ""), PlacementPurpose::Run, words);
    let words = "has a grain that must stay apart from grains with app=web";
    check(hostile("", "app=web"), PlacementPurpose::Run, words);
    let words = "has a grain with app=mail,tier=db, from which this one must stay apart";
    check(hostile("app=mail tier=db", ""), PlacementPurpose::Run, words);
    check(hostile("app=mail tier=web", ""), PlacementPurpose::Run, "");
    check(hostile("", ""), PlacementPurpose::Run, "");
    check(hostile("app=mail", ""), PlacementPurpose::Copy, "");
}

#[test]
fn existing_copy_needs_no_disk_and_ignores_a_cordon() {
    let change = |world: &mut TestCluster| {
        world.report(2, [(WEB, copy("1.1"))].into());
        node(world, 2).spec.cordoned = true;
        node(world, 2).facts.disk = Bytes(0);
    };
    check(change, PlacementPurpose::Run, "");
}

#[test]
fn placement_counts_reservations_of_other_grains() {
    let mut world = TestCluster::web(&[]);
    world.grain(GrainId(2), "mail", 2, &[3]);
    grain(&mut world, GrainId(2)).spec.resources.memory = Bytes(4 << 30);
    grain(&mut world, GrainId(2)).spec.resources.disk = Bytes(100 << 30);
    let refusals = ranking(&world, PlacementPurpose::Run).refusals(&world.cluster);
    let expected =
        "n2 needs 64.0 MiB more memory and needs 1.0 GiB more disk; n3 needs 1.0 GiB more disk";
    assert_eq!(refusals, expected);
}

/// Returns the parts of the score of n2.
fn parts(change: impl FnOnce(&mut TestCluster), purpose: PlacementPurpose) -> Vec<String> {
    let mut world = TestCluster::web(&[]);
    change(&mut world);
    let ranking = ranking(&world, purpose);
    let candidate = ranking.fit.iter().find(|it| it.node == NodeId(2)).unwrap();
    assert_eq!(candidate.score, candidate.parts.iter().map(|part| part.points).sum::<i64>());
    candidate.parts.iter().map(|part| format!("{} {}", part.points, part.what)).collect()
}

#[test]
fn score_is_sum_of_its_parts() {
    let empty = ["100 4.0 GiB memory free", "100 4 cpu free", "50 100.0 GiB disk free"];
    assert_eq!(parts(|_| (), PlacementPurpose::Run), empty);
    let busy = |world: &mut TestCluster| {
        world.report(2, [].into());
        world.observed.nodes.get_mut(&NodeId(2)).unwrap().usage.cpu = MilliCpu(4000);
    };
    assert_eq!(parts(busy, PlacementPurpose::Run)[1], "0 0 cpu free");
    let prefer = |world: &mut TestCluster| {
        grain(world, WEB).spec.placement.prefer = Some("n2".parse::<Name>().unwrap());
    };
    assert_eq!(parts(prefer, PlacementPurpose::Run)[3], "150 is preferred");
    let connection_limits = |world: &mut TestCluster| {
        world.grain(GrainId(2), "a", 2, &[]);
        world.grain(GrainId(3), "b", 2, &[]);
    };
    assert_eq!(parts(connection_limits, PlacementPurpose::Run)[3], "-8 2 grains there");
    let with_copy = |world: &mut TestCluster| world.report(2, [(WEB, copy("1.1"))].into());
    assert_eq!(parts(with_copy, PlacementPurpose::Run)[3], "120 has a copy");
    let used = |world: &mut TestCluster| node(world, 2).facts.memory = Bytes(128 << 20);
    assert_eq!(parts(used, PlacementPurpose::Run)[0], "100 128.0 MiB memory free");
    let zones = |world: &mut TestCluster| {
        for (number, zone) in [(1, "zone=a"), (2, "zone=b"), (3, "zone=a")] {
            node(world, number).labels = labels(zone);
        }
    };
    let for_copy = ["400 could run it", "200 is in another failure domain"];
    assert_eq!(parts(zones, PlacementPurpose::Copy)[3..], for_copy);
    assert_eq!(parts(zones, PlacementPurpose::Run).len(), 3);
}

#[test]
fn placement_prefers_current_owner() {
    let world = TestCluster::web(&[]);
    let ranking = ranking(&world, PlacementPurpose::Run);
    let owner = &ranking.fit[0];
    assert_eq!(owner.node, NodeId(1));
    assert_eq!(owner.parts.last().unwrap().what, "is the present owner");
}

#[test]
fn ranking_orders_by_score_then_by_node_id() {
    let order = |world: &TestCluster| -> Vec<u64> {
        ranking(world, PlacementPurpose::Run).fit.iter().map(|it| it.node.0).collect()
    };
    let mut world = TestCluster::web(&[]);
    assert_eq!(order(&world), [1, 2, 3]);
    world.report(3, [(WEB, copy("1.1"))].into());
    assert_eq!(order(&world), [3, 1, 2]);
    grain(&mut world, WEB).spec.placement.prefer = Some("n2".parse().unwrap());
    assert_eq!(order(&world), [2, 3, 1]);
}

#[test]
fn anti_affinity_applies_within_one_placement_round() {
    let mut world = TestCluster::web(&[]);
    world.grain(GrainId(2), "mail", 1, &[]);
    grain(&mut world, GrainId(2)).labels = labels("app=mail");
    grain(&mut world, WEB).spec.placement.apart_from = vec![labels("app=mail")];
    grain(&mut world, GrainId(2)).owner = None;
    let mut loads = Loads::of(&world.cluster, &world.observed, None);
    loads.will_run(NodeId(2), world.grain_state(GrainId(2)));
    let wanted = PlacementRequest::of(world.grain_state(WEB), PlacementPurpose::Run);
    let ranking = loads.rank(&world.cluster, wanted);
    assert_eq!(
        ranking.refusals(&world.cluster),
        "n2 has a grain with app=mail, from which this one must stay apart"
    );
}
