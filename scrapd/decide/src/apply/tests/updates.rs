//! Table tests of changed definitions: concurrent changes, and the restarts that a change needs.

use scrap_schema::command::{ApplyItem, Command};
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::spec::GrainSpec;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use super::AT;
use crate::explain::preview::restart_causes;
use crate::fixture::{TestCluster, WEB, process, set_workload, snapshot, text};
use crate::state::cluster::{Outcome, Stage};
use crate::state::refusal::Refusal;

#[test]
fn manifest_set_is_rejected_after_concurrent_change() {
    let mut world = TestCluster::web(&[]);
    let prompt = world.cluster.policies[&"prompt".parse().unwrap()].clone();
    let index = prompt.modified;
    let items = vec![ApplyItem::Policy { name: "prompt".parse().unwrap(), policy: prompt.policy }];
    let set = |unchanged_after| Command::Apply {
        items: items.clone(),
        prune: None,
        keep_until: AT,
        unchanged_after: Some(unchanged_after),
    };
    assert!(
        matches!(world.apply_refused(set(index - 1)), Refusal::Changed { have, .. } if have < index)
    );
    world.apply_ok(set(index));
}

#[test]
fn update_is_refused_after_a_concurrent_change() {
    let mut world = TestCluster::web(&[]);
    let is = world.grain_state(WEB).modified;
    let update = |if_index| {
        let mut new = text("web");
        new.labels.insert("a".to_owned(), "b".to_owned());
        let (labels, annotations, spec) = (new.labels, new.annotations, new.spec);
        Command::UpdateGrain { grain: WEB, if_index, labels, annotations, spec }
    };
    assert!(matches!(world.apply_refused(update(Some(is + 1))), Refusal::Changed { .. }));
    world.apply_ok(update(Some(is)));
    assert!(matches!(
        world.apply_refused(Command::TrashGrain { grain: WEB, if_index: Some(is), keep_until: AT }),
        Refusal::Changed { .. }
    ));
}

#[test]
fn changed_settings_restart_the_grain_as_previewed() {
    type Change = fn(&mut GrainSpec);
    let changes: [(&'static str, Change, bool); 7] = [
        ("/spec/command", |spec| set_workload(spec, process("other")), true),
        (
            "/spec/env",
            |spec| drop(spec.program_mut().unwrap().env.insert("A".into(), "b".into())),
            true,
        ),
        ("/spec/resources/memory", |spec| spec.resources.memory = Bytes(9 << 20), false),
        ("/spec/resources/cpu", |spec| spec.resources.cpu = MilliCpu(3000), false),
        ("/spec/resources/pids", |spec| spec.resources.pids = Some(99), false),
        ("/spec/resources/disk", |spec| spec.resources.disk = Bytes(1 << 39), false),
        (
            "/spec/stop/timeout",
            |spec| spec.program_mut().unwrap().stop.timeout = Span::from_secs(77),
            false,
        ),
    ];
    for (field, change, restarts) in changes {
        let mut world = TestCluster::web(&[]);
        let mut spec = world.grain_state(WEB).spec.clone();
        change(&mut spec);
        let causes = restart_causes(world.grain_state(WEB), &spec);
        assert_eq!(causes, if restarts { vec![field] } else { Vec::new() });
        let (labels, annotations, if_index) = (Default::default(), Default::default(), None);
        let update = Command::UpdateGrain { grain: WEB, if_index, labels, annotations, spec };
        world.apply_ok(update);
        let restarting = world.grain_state(WEB).stage == Stage::Restarting { operation: None };
        assert_eq!(restarting, restarts, "{field}");
    }
}

#[test]
fn change_that_also_starts_or_stops_the_grain_is_previewed_without_a_restart() {
    let mut world = TestCluster::web(&[]);
    for (is_running, will_run, restarts) in
        [(true, true, true), (true, false, false), (false, true, false)]
    {
        world.cluster.grains.get_mut(&WEB).unwrap().spec.set_running(is_running);
        let mut spec = world.grain_state(WEB).spec.clone();
        spec.set_running(will_run);
        spec.program_mut().unwrap().env.insert("A".to_owned(), "b".to_owned());
        let causes = restart_causes(world.grain_state(WEB), &spec);
        assert_eq!(!causes.is_empty(), restarts, "{is_running} {will_run}");
    }
}

/// A running program keeps the settings with which it was started, whatever it was doing when they changed.
#[test]
fn restart_waits_until_no_operation_works_on_the_grain() {
    let epoch = Epoch(1);
    let change = |world: &mut TestCluster| {
        let mut spec = world.grain_state(WEB).spec.clone();
        spec.program_mut().unwrap().env.insert("PASSWORD".to_owned(), "new".to_owned());
        let (labels, annotations, if_index) = (Default::default(), Default::default(), None);
        world.apply_ok(Command::UpdateGrain { grain: WEB, if_index, labels, annotations, spec });
        world.grain_state(WEB).stage == Stage::Restarting { operation: None }
    };
    let stopped = Command::GrainStopped { grain: WEB, epoch, at: AT, seen: None };

    // During a migration, which is then aborted.
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    world.apply_ok(Command::BeginMigration { grain: WEB, epoch, operation, to: NodeId(2) });
    assert!(!change(&mut world));
    let why = "of a test".to_owned();
    world.apply_ok(Command::AbortMigration { grain: WEB, epoch, operation, why });
    assert_eq!(world.grain_state(WEB).stage, Stage::Restarting { operation: None });
    world.apply_ok(stopped.clone());
    assert_eq!(
        (&world.grain_state(WEB).stage, world.grain_state(WEB).needs_restart),
        (&Stage::Stable, false)
    );

    // While a snapshot is taken.
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Snapshot { grain: WEB, name: "kept".parse().unwrap() });
    assert!(!change(&mut world));
    let snapshot = snapshot("1.4!");
    world.apply_ok(Command::SnapshotTaken { grain: WEB, epoch, operation, snapshot });
    assert_eq!(world.grain_state(WEB).stage, Stage::Restarting { operation: None });

    // While the grain is being started: it may have been started with the old settings.
    let mut world = TestCluster::web(&[2]);
    world.apply_ok(stopped);
    assert!(change(&mut world));
    world.apply_refused(Command::GrainStarted { grain: WEB, epoch, at: AT, seen: None });
}

/// Applies the manifest of the grain with another program. Returns the operation that the client follows.
fn apply(world: &mut TestCluster, program: &str) -> Option<(OperationId, Work)> {
    let mut definition = text("web");
    set_workload(&mut definition.spec, process(program));
    let operation = OperationId(9_000 + u128::from(world.cluster.index));
    let items = vec![ApplyItem::Grain { new_id: GrainId(9), operation, definition }];
    let (prune, keep_until, unchanged_after) = (None, AT, None);
    let outcome = world.apply_ok(Command::Apply { items, prune, keep_until, unchanged_after });
    let Outcome::Items { items } = outcome else { panic!("{outcome:?}") };
    let operation = items[0].operation?;
    Some((operation, world.cluster.operations[&operation].work.clone()))
}

/// Clients follow this operation to find out whether the grain runs with its manifest.
#[test]
fn applied_manifest_has_an_operation_until_the_grain_runs() {
    let mut world = TestCluster::web(&[]);
    assert_eq!(apply(&mut world, "serve"), None, "the grain runs already");
    let restart = apply(&mut world, "other");
    let operation = restart.as_ref().unwrap().0;
    assert_eq!(restart, Some((operation, Work::Restart { grain: WEB })));
    assert_eq!(apply(&mut world, "other"), restart, "it is still in progress");

    let (grain, epoch, node) = (WEB, Epoch(1), NodeId(1));
    world.apply_ok(Command::GrainStopped { grain, epoch, at: AT, seen: None });
    let why = "no such program".to_owned();
    world.apply_ok(Command::OperationStuck { grain, operation, node, why });
    let start = apply(&mut world, "other").map(|(_, work)| work);
    assert_eq!(start, Some(Work::Start { grain: WEB }), "the grain should run and does not");
}

/// Otherwise the client would get the result of the previous manifest.
#[test]
fn corrected_manifest_replaces_the_start_with_the_previous_one() {
    let mut world = TestCluster::web(&[]);
    let (wrong, _) = apply(&mut world, "wrong").unwrap();
    let (grain, epoch) = (WEB, Epoch(1));
    world.apply_ok(Command::GrainStopped { grain, epoch, at: AT, seen: None });
    let (corrected, work) = apply(&mut world, "corrected").unwrap();
    assert_eq!(work, Work::Restart { grain });
    assert_eq!(world.cluster.operations[&wrong].state, OperationState::Cancelled);
    assert_eq!(world.grain_state(WEB).stage, Stage::Restarting { operation: Some(corrected) });
}
