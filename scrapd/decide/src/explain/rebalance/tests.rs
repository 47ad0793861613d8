//! Tests of the suggested moves.

use expect_test::expect;
use scrap_schema::id::{Epoch, OperationId};
use scrap_schema::node::{GrainReport, RunReport};
use scrap_schema::operation::Work;
use scrap_schema::unit::{Bytes, MilliCpu};

use super::*;
use crate::fixture::{TestCluster, data};

/// A grain: its node, and the percent of the memory and of the processor time of a node that it uses.
type Spec = (u64, u64, u64);

/// Creates three nodes with the grains g1, g2, …, which have run for a while.
fn world(grains: &[Spec]) -> TestCluster {
    let mut world = TestCluster::nodes(3);
    for (id, (node, ..)) in (1..).map(GrainId).zip(grains) {
        world.grain(id, &format!("g{}", id.0), *node, &[]);
    }
    world.wait(SETTLES_WITHIN.ms());
    report(&mut world, grains);
    world
}

/// Lets the present owners report the usage of their grains.
fn report(world: &mut TestCluster, grains: &[Spec]) {
    for node in 1..=3 {
        let all = (1..).map(GrainId).zip(grains);
        let own = all.filter(|(id, _)| world.grain_state(*id).owner == Some(NodeId(node)));
        let reports = own.map(|(id, (_, memory, cpu))| {
            let (memory, cpu) = (Bytes((4 << 30) * memory / 100 + 1), MilliCpu(40 * cpu));
            let run = serde_json::json!({"epoch": 1, "up": true, "restarts": 0, "cpu": cpu, "memory": memory});
            let run: RunReport = serde_json::from_value(run).unwrap();
            (id, GrainReport { run: Some(run), ..data("1.5", true, Epoch(1)) })
        });
        let reports = reports.collect();
        world.report(node, reports);
    }
}

fn plan(world: &TestCluster) -> RebalanceView {
    rebalance(&world.cluster, &world.observed, world.now)
}

fn moves(world: &TestCluster) -> String {
    let moves = plan(world).moves.into_iter().map(|it| format!("{} {}", it.grain, it.to));
    moves.collect::<Vec<_>>().join(", ")
}

fn grain(world: &mut TestCluster, id: u128) -> &mut Grain {
    world.cluster.grains.get_mut(&GrainId(id)).unwrap()
}

fn node(world: &mut TestCluster, id: u64) -> &mut Node {
    world.cluster.nodes.get_mut(&NodeId(id)).unwrap()
}

fn prefer(world: &mut TestCluster, id: u128, node: &str) {
    grain(world, id).spec.placement.prefer = Some(node.parse().unwrap());
}

#[test]
fn grains_move_only_for_a_clear_gain() {
    for (case, grains, expected) in [
        ("an even cluster", &[(1, 30, 0), (2, 30, 0), (3, 30, 0)][..], ""),
        ("a small difference", &[(1, 12, 0), (1, 12, 0)], ""),
        ("one large grain", &[(1, 60, 0), (1, 1, 0)], ""),
        ("the nodes would swap their roles", &[(1, 50, 0), (2, 3, 0), (3, 3, 0)], ""),
        ("memory", &[(1, 20, 0), (1, 20, 0), (1, 20, 0)], "g1 n2, g2 n3"),
        ("processor time", &[(1, 0, 40), (1, 0, 40), (2, 0, 40)], "g1 n3"),
        ("the largest gain first", &[(1, 5, 0), (1, 30, 0), (1, 25, 0), (2, 30, 0)], "g2 n3"),
        ("many small grains", &[(1, 4, 0); 8], "g1 n2, g2 n3, g3 n2, g4 n3"),
    ] {
        assert_eq!(moves(&world(grains)), expected, "{case}");
    }
}

#[test]
fn each_move_has_its_reason() {
    let mut world = world(&[(1, 30, 5), (1, 30, 5), (2, 1, 0), (3, 0, 45), (3, 0, 15)]);
    prefer(&mut world, 3, "n1");
    let reasons: Vec<_> =
        plan(&world).moves.iter().map(|it| format!("{}: {}\n", it.grain, it.reason)).collect();
    expect![[r#"
        g3: it prefers node n1
        g1: the memory usage of grains falls from 61 % to 31 % on n1, and rises from 0 % to 30 % on n2
        g5: the CPU usage of grains falls from 60 % to 45 % on n3, and rises from 5 % to 20 % on n2
    "#]].assert_eq(&reasons.concat());
}

#[test]
fn node_with_a_copy_is_chosen_among_equals() {
    let mut world = world(&[(1, 20, 0), (1, 20, 0)]);
    grain(&mut world, 2).standbys.insert(NodeId(3));
    assert_eq!(moves(&world), "g2 n3");
}

#[test]
fn grain_stays_on_its_preferred_node() {
    let mut world = world(&[(1, 30, 0), (1, 30, 0)]);
    prefer(&mut world, 1, "n1");
    assert_eq!(moves(&world), "g2 n2");
    prefer(&mut world, 2, "n1");
    assert_eq!(moves(&world), "");
}

#[test]
fn return_waits_for_the_room_that_another_move_frees() {
    let mut world = world(&[(1, 1, 0), (2, 1, 0)]);
    for (id, node) in [(1, "n2"), (2, "n3")] {
        prefer(&mut world, id, node);
        grain(&mut world, id).spec.resources.memory = Bytes(3 << 30);
    }
    assert_eq!(moves(&world), "g2 n3, g1 n2");
}

#[test]
fn note_explains_why_a_grain_does_not_return() {
    let obstacles: [fn(&mut TestCluster); 8] = [
        |world| world.fence(2),
        |world| world.fence(1),
        |world| node(world, 2).drain = Some(OperationId(1)),
        |world| {
            node(world, 2).spec.cordoned = true;
            world.report(2, [(GrainId(1), data("1.5", false, Epoch(1)))].into());
        },
        |world| grain(world, 1).spec.resources.memory = Bytes(5 << 30),
        |world| world.observed.nodes.get_mut(&NodeId(2)).unwrap().usage.memory = Bytes(7 << 29),
        |world| _ = world.begin(Work::Restart { grain: GrainId(1) }),
        |world| grain(world, 1).rolled_back_by = Some(OperationId(1001)),
    ];
    let notes = obstacles.map(|obstacle| {
        let mut world = world(&[(1, 10, 0)]);
        prefer(&mut world, 1, "n2");
        assert_eq!(moves(&world), "g1 n2");
        obstacle(&mut world);
        assert_eq!(moves(&world), "");
        plan(&world).notes.join("; ") + "\n"
    });
    expect![[r#"
        grain g1 does not return to node n2: n2 is not online
        grain g1 does not return to node n2: its node is not online
        grain g1 does not return to node n2: n2 is draining
        grain g1 does not return to node n2: n2 is cordoned
        grain g1 does not return to node n2: n2 needs 1.0 GiB more memory
        grain g1 does not return to node n2: n2 would use 98 % of its memory
        grain g1 does not return to node n2: an operation works on it
        grain g1 does not return to node n2: a move of it was undone in the last 24 hours
    "#]]
    .assert_eq(&notes.concat());
}

#[test]
fn node_with_a_grain_that_has_just_started_receives_no_load() {
    let mut world = world(&[(1, 30, 0), (1, 30, 0), (2, 0, 0)]);
    node(&mut world, 3).spec.cordoned = true;
    assert_eq!(moves(&world), "g1 n2");
    grain(&mut world, 3).started = Some(world.now.wall);
    assert_eq!(moves(&world), "");
    expect![[r#"
        node n1 keeps a high load; for example, grain g1 does not move to node n3: n3 is cordoned
        the load of n2 is not known yet, because grains there move or have started in the last 60 s"#]].assert_eq(&plan(&world).notes.join("\n"));
}

#[test]
fn second_run_suggests_nothing() {
    let mut state = 1_u64;
    let mut below = |limit: u64| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let (mut all_moves, mut repeated) = (0, 0);
    let worlds: Vec<_> = (1..=11).map(|count| world(&vec![(1, 0, 0); count])).collect();
    for _ in 0..400 {
        let grains: Vec<Spec> =
            (0..=below(10)).map(|_| (1 + below(5) / 2, below(25), below(25))).collect();
        let mut world = worlds[grains.len() - 1].clone();
        for (grain, (owner, ..)) in world.cluster.grains.values_mut().zip(&grains) {
            grain.owner = Some(NodeId(*owner));
            grain.spec.resources.memory = Bytes(below(6) << 28);
            let node = format!("n{}", 1 + below(3)).parse().unwrap();
            grain.spec.placement.prefer = (below(4) == 0).then_some(node);
        }
        report(&mut world, &grains);
        let mut moved_before = BTreeSet::new();
        for step in plan(&world).moves {
            repeated += usize::from(!moved_before.insert(step.grain.clone()));
            let cluster = &world.cluster;
            let (moved, to) = (
                cluster.grain_named(&step.grain).unwrap(),
                cluster.node_named(&step.to).unwrap().id,
            );
            assert_eq!(
                crate::explain::preview::migrate(world.planner_input(), moved, Some(to), None)
                    .refused,
                None
            );
            let id = moved.id.0;
            grain(&mut world, id).owner = Some(to);
            report(&mut world, &grains);
            all_moves += 1;
        }
        assert_eq!(moves(&world), "", "{grains:?}");
    }
    assert!(
        all_moves > 200 && repeated * 100 < all_moves,
        "{repeated} of {all_moves} are second moves"
    );
}
