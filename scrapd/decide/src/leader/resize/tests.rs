//! Tests of automatic sizes on nodes with 4 cores, 4 GiB of memory and 100 GiB of storage.

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId};
use scrap_schema::node::{GrainReport, PoolFacts, RunReport};
use scrap_schema::spec::Resources;
use scrap_schema::spec::app::App;
use scrap_schema::unit::{Bytes, MilliCpu};

use crate::apply::apply;
use crate::facts::observed::SizePart;
use crate::fixture::{TestCluster, WEB, application, data, set_workload};
use crate::leader::plan::{ClusterPlan, PlannerInput};
use crate::placement::loads;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const OTHER: GrainId = GrainId(2);

/// Returns a cluster in which n1 runs the automatic grain [`WEB`] with a copy on n2, and [`OTHER`] with 1 GiB of memory
/// and of disk.
fn world() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    world.grain(OTHER, "other", 1, &[]);
    world.cluster.grains.get_mut(&OTHER).unwrap().spec.resources.memory = Bytes(GIB);
    make_auto(&mut world, WEB);
    set_pool(&mut world, 1, 0);
    set_pool(&mut world, 2, 0);
    world
}

fn make_auto(world: &mut TestCluster, grain: GrainId) {
    let spec = &mut world.cluster.grains.get_mut(&grain).unwrap().spec;
    set_workload(spec, application(App::default()));
    let (cpu, memory, disk) = Default::default();
    spec.resources = Resources { cpu, memory, disk, ..Resources::default() };
}

fn set_pool(world: &mut TestCluster, node: u64, used_gib: u64) {
    let (used, free) = (Bytes(used_gib * GIB), Bytes((100 - used_gib) * GIB));
    world.pools.insert(node, PoolFacts { used, free, ..PoolFacts::default() });
}

fn using(cpu: u64, memory_mib: u64, disk_gib: u64) -> GrainReport {
    let mut report = data("1.5", true, Epoch(1));
    report.data.as_mut().unwrap().live = Some(Bytes(disk_gib * GIB));
    report.run = Some(RunReport {
        epoch: Epoch(1),
        up: true,
        unstable: false,
        armed: true,
        healthy: None,
        health_error: None,
        restarts: 0,
        cpu: MilliCpu(cpu),
        memory: Bytes(memory_mib * MIB),
        last_exit: None,
        limits_error: None,
        node_restart: None,
        stopped_services: [].into(),
    });
    report
}

/// Lets the leader decide every 10 s while all automatic grains report this use. Returns the number of commands.
fn run(world: &mut TestCluster, seconds: u64, report: &GrainReport) -> usize {
    let mut count = 0;
    for _ in 0..seconds / 10 {
        let auto = world.cluster.grains.values().filter(|it| it.spec.has_auto_size());
        world.report(1, auto.map(|it| (it.id, report.clone())).collect());
        if world.pools.contains_key(&2) {
            world.report(2, [(WEB, GrainReport { run: None, ..report.clone() })].into());
        }
        world.observed.refresh(&world.cluster, world.now);
        let mut plan = ClusterPlan::default();
        let (cluster, observed) = (&world.cluster, &world.observed);
        super::decide(PlannerInput { cluster, observed, now: world.now }, &mut plan);
        count += plan.commands.len();
        plan.commands.into_iter().for_each(|command| commit(world, command));
        world.wait(10_000);
    }
    count
}

fn commit(world: &mut TestCluster, command: Command) {
    let proposal = scrap_schema::command::Proposal::own(world.now.wall, command);
    let index = world.cluster.index + 1;
    let applied = apply(&mut world.cluster, index, &proposal);
    assert!(applied.outcome.is_ok() && applied.events.is_empty(), "{applied:?}");
}

#[test]
fn reservation_follows_the_use_with_hysteresis() {
    let mut world = world();
    assert_eq!(run(&mut world, 10, &using(10, 50, 0)), 1, "the first disk limit");
    for (seconds, cpu, memory, commands, expected) in [
        (3600, 10, 120, 0, (100, 128)),
        (10, 10, 1000, 1, (100, 1280)),
        (3600, 10, 1270, 0, (100, 1280)),
        (3600, 10, 700, 0, (100, 1280)),
        (590, 10, 100, 0, (100, 1280)),
        (10, 10, 1000, 0, (100, 1280)),
        (590, 10, 100, 0, (100, 1280)),
        (600, 10, 100, 1, (100, 128)),
        (50, 2000, 100, 0, (100, 128)),
        (50, 2000, 100, 1, (2500, 128)),
        (700, 10, 100, 1, (100, 128)),
    ] {
        let row = format!("{seconds} s with {cpu} and {memory}");
        assert_eq!(run(&mut world, seconds, &using(cpu, memory, 0)), commands, "{row}");
        let load = &loads(&world.cluster, &world.observed, Some(OTHER))[&NodeId(1)];
        assert_eq!((load.cpu.0, load.memory.0 / MIB), expected, "{row}");
    }
}

#[test]
fn resize_changes_nothing_but_the_size() {
    let mut world = world();
    let before = world.grain_state(WEB).clone();
    assert_eq!(run(&mut world, 10, &using(10, 1000, 3)), 1);
    let mut after = world.grain_state(WEB).clone();
    assert!(after.dataset_generation() > before.dataset_generation());
    after.size = before.size;
    assert_eq!(after, before);
}

#[test]
fn memory_limit_leaves_out_the_system_and_other_reservations() {
    let mut world = world();
    let for_grains = 4 * GIB - 4 * GIB / 10;
    let limits = |world: &TestCluster, id| world.cluster.limits_of(world.grain_state(id)).unwrap();
    let web = limits(&world, WEB);
    assert_eq!((web.cpu.0, web.memory.0, web.oom_score), (4000, for_grains - GIB, 969));
    assert_eq!((limits(&world, OTHER).memory.0, limits(&world, OTHER).oom_score), (GIB, 0));
    // Both take the same spare memory at once.
    make_auto(&mut world, OTHER);
    run(&mut world, 60, &using(10, 2000, 0));
    let reserved = [WEB, OTHER].map(|id| world.grain_state(id).reserved().memory.0);
    assert_eq!(reserved, [2560 * MIB, for_grains - 2560 * MIB]);
    assert_eq!([WEB, OTHER].map(|id| limits(&world, id).memory.0), reserved);
}

#[test]
fn reservation_takes_no_memory_that_other_programs_use() {
    for (node_mib, expected) in [(1500, Some(1280)), (3700, Some(1088)), (4090, Some(704))] {
        let mut world = world();
        world.report(1, [(WEB, using(10, 1000, 0))].into());
        world.observed.nodes.get_mut(&NodeId(1)).unwrap().usage.memory = Bytes(node_mib * MIB);
        let all = world.observed.adjustments(&world.cluster);
        let memory = all.iter().find(|it| it.part == SizePart::Memory);
        assert_eq!(memory.map(|it| it.to / MIB), expected, "{node_mib} MiB are in use");
    }
}

#[test]
fn grain_furthest_above_its_reservation_shrinks() {
    let mut world = world();
    let shrinks = |world: &TestCluster, web: u64, other: u64| {
        let used = [(WEB, Bytes(web * MIB)), (OTHER, Bytes(other * MIB))];
        world.cluster.grain_to_shrink(used).map(|(grain, size)| (grain, size.0 / MIB))
    };
    assert_eq!(shrinks(&world, 128, 2000), None, "a fixed size is a limit already");
    make_auto(&mut world, OTHER);
    world.cluster.grains.get_mut(&OTHER).unwrap().size.reserved.memory = Bytes(GIB);
    for (web, other, expected) in [
        (128, 1024, None),
        (150, 1000, Some((WEB, 128))),
        (600, 1400, Some((WEB, 472))),
        (400, 1400, Some((OTHER, 1272))),
    ] {
        assert_eq!(shrinks(&world, web, other), expected, "{web} and {other} MiB");
    }
}

#[test]
fn fixed_keys_keep_their_values() {
    let mut world = world();
    world.cluster.grains.get_mut(&WEB).unwrap().spec.resources.memory = Bytes(512 * MIB);
    run(&mut world, 100, &using(1000, 100, 4));
    let web = world.grain_state(WEB);
    let (reserved, limits) = (web.reserved(), world.cluster.limits_of(web).unwrap());
    assert_eq!((reserved.cpu.0, reserved.memory.0, reserved.disk.0), (1300, 512 * MIB, 5 * GIB));
    assert_eq!((limits.memory.0, limits.oom_score, limits.pids), (512 * MIB, 0, 4096));
}

#[test]
fn disk_limit_is_nine_tenths_of_the_room_in_the_fullest_pool() {
    let mut world = world();
    for (what, pools, files, seconds, expected) in [
        ("the other grain has reserved 1 GiB", [0, 0], 0, 10, 80),
        ("its own files take no room from it", [40, 40], 40, 600, 80),
        ("a small change does not count", [40, 45], 40, 600, 80),
        ("a short one does not either", [40, 70], 40, 50, 80),
        ("the pool of the copy fills", [40, 70], 40, 60, 54),
        ("its reservation stays", [40, 95], 40, 100, 50),
        ("there is room again", [40, 40], 40, 10, 80),
    ] {
        set_pool(&mut world, 1, pools[0]);
        set_pool(&mut world, 2, pools[1]);
        run(&mut world, seconds, &using(10, 50, files));
        assert_eq!(world.grain_state(WEB).disk_limit().0 / GIB, expected, "{what}");
    }
}

#[test]
fn disk_limit_does_not_rise_while_the_pool_of_a_copy_is_unknown() {
    let mut world = world();
    set_pool(&mut world, 2, 80);
    run(&mut world, 10, &using(10, 50, 0));
    world.pools.remove(&2);
    world.observed.nodes.remove(&NodeId(2));
    assert_eq!(run(&mut world, 600, &using(10, 50, 0)), 0);
    assert_eq!(world.grain_state(WEB).disk_limit().0, 9 * GIB);
}
