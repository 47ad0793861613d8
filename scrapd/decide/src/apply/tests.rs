//! Table tests of `apply`: the conditions of each decision, repeated requests, and the effects of interruptions.
//! [`TestCluster`] checks every entry: `apply` reports all changed rows, a refusal has no effect, and the state has no
//! contradictions.

use std::collections::BTreeSet;

use scrap_schema::command::{ApplyItem, AssignCause, Command};
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::{OperationState, Work};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use crate::fixture::{TestCluster, WEB, snapshot, text};
use crate::state::cluster::Outcome;
use crate::state::refusal::Refusal;

mod allocations;
mod child_datasets;
mod clones;
mod failovers;
mod late;
mod moves;
mod random;
mod recover;
mod removal;
mod repeats;
mod updates;

const AT: Timestamp = Timestamp(5);

fn failover(to: u64, base: &str) -> Command {
    let cause = AssignCause::Failover { loss: None };
    let base = Some(snapshot(base));
    Command::AssignGrain { grain: WEB, epoch: Epoch(1), to: NodeId(to), base, cause }
}

fn migration(world: &mut TestCluster) -> OperationId {
    let operation = world.begin(Work::Migrate { grain: WEB, to: Some(NodeId(2)) });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    operation
}

fn released(world: &mut TestCluster) -> OperationId {
    let operation = migration(world);
    let (grain, epoch) = (WEB, Epoch(1));
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    let last = snapshot("1.9#");
    let quiesced = world.cluster.index;
    world.apply_ok(Command::GrainReleased {
        grain,
        epoch,
        operation,
        last,
        stopping: AT,
        quiesced,
    });
    operation
}

fn landed(world: &mut TestCluster) -> OperationId {
    let operation = released(world);
    world.apply_ok(hand_over(operation, 2, "1.9#"));
    operation
}

fn hand_over(operation: OperationId, to: u64, base: &str) -> Command {
    let (base, cause) = (Some(snapshot(base)), AssignCause::Migrate { operation });
    Command::AssignGrain { grain: WEB, epoch: Epoch(1), to: NodeId(to), base, cause }
}

fn ended(world: &TestCluster, operation: OperationId) -> (OperationState, String) {
    let operation = &world.cluster.operations[&operation];
    (operation.state, operation.summary.message.clone())
}

#[test]
fn every_order_of_another_epoch_is_stale() {
    let mut world = TestCluster::web(&[2]);
    let (grain, operation, to) = (WEB, OperationId(1), NodeId(2));
    let base = Some(snapshot("1.1"));
    for epoch in [Epoch(0), Epoch(2)] {
        let last = snapshot("1.9");
        let cause = AssignCause::Failover { loss: None };
        for command in [
            Command::AssignGrain { grain, epoch, to, base: base.clone(), cause },
            Command::SetStandbys { grain, epoch, standbys: BTreeSet::from([NodeId(3)]) },
            Command::BeginMigration { grain, epoch, operation, to },
            Command::QuiesceGrain { grain, epoch, operation },
            Command::AbortMigration { grain, epoch, operation, why: String::new() },
            Command::RollBackMigration { grain, epoch, operation, why: None },
            Command::EndMigration { grain, epoch, operation },
            Command::DatasetCreated { grain, epoch },
            Command::GrainLeaseEnabled { grain, epoch, seen: None },
            Command::GrainStarted { grain, epoch, at: AT, seen: None },
            Command::GrainStopped { grain, epoch, at: AT, seen: None },
            Command::GrainReleased {
                grain,
                epoch,
                operation,
                last: last.clone(),
                stopping: AT,
                quiesced: 1,
            },
            Command::SnapshotTaken { grain, epoch, operation, snapshot: last.clone() },
            Command::GrainRestored { grain, epoch, operation, before: last, restored: None },
        ] {
            let refusal = world.apply_refused(command);
            assert_eq!(refusal, Refusal::Stale { offered: epoch, held: Epoch(1) });
        }
    }
}

#[test]
fn drain_continues_after_a_failover() {
    let mut world = TestCluster::web(&[2]);
    let operation = OperationId(7);
    let work = Work::Drain { node: NodeId(1) };
    world.apply_ok(Command::StartOperation { operation, work, definition: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    let last = snapshot("1.9#");
    let quiesced = world.cluster.index;
    world.apply_ok(Command::GrainReleased {
        grain,
        epoch,
        operation,
        last,
        stopping: AT,
        quiesced,
    });
    world.apply_ok(hand_over(operation, 2, "1.9#"));
    world.fence(2);
    let (epoch, to) = (Epoch(2), NodeId(1));
    let (base, cause) = (Some(snapshot("1.9#")), AssignCause::Failover { loss: None });
    world.apply_ok(Command::AssignGrain { grain, epoch, to, base, cause });
    assert_eq!(world.grain_state(WEB).operation, None);
    assert_eq!(ended(&world, operation).0, OperationState::Running);
}

#[test]
fn snapshot_report_ends_only_its_own_operation() {
    let mut world = TestCluster::web(&[2]);
    let (grain, epoch, snapshot) = (WEB, Epoch(1), snapshot("1.1"));
    let operation = world.begin(Work::Restart { grain });
    world.apply_refused(Command::SnapshotTaken { grain, epoch, operation, snapshot });
}

/// A drain aborts a migration and begins it again in the same epoch. The answer to the first order must not count for
/// the second one, because the grain has run in between.
#[test]
fn release_is_refused_for_another_order() {
    let mut world = TestCluster::web(&[2]);
    let operation = OperationId(7);
    let work = Work::Drain { node: NodeId(1) };
    world.apply_ok(Command::StartOperation { operation, work, definition: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    let order = |world: &mut TestCluster| {
        world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
        world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
        world.cluster.index
    };
    let first = order(&mut world);
    world.apply_ok(Command::AbortMigration {
        grain,
        epoch,
        operation,
        why: "of a test".to_owned(),
    });
    let second = order(&mut world);
    let last = snapshot("1.9#");
    let release = |quiesced| {
        let last = last.clone();
        Command::GrainReleased { grain, epoch, operation, last, stopping: AT, quiesced }
    };
    world.apply_refused(release(first));
    world.apply_ok(release(second));
}

#[test]
fn late_report_does_not_arm_a_grain_without_lease() {
    let mut world = TestCluster::web(&[2]);
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    let prompt = world.cluster.policies.get_mut(&"prompt".parse().unwrap()).unwrap();
    prompt.policy.failover.mode = scrap_schema::spec::FailoverMode::Manual;
    world.apply_refused(Command::GrainLeaseEnabled { grain: WEB, epoch: Epoch(1), seen: None });
}

#[test]
fn create_is_refused_with_a_used_operation_id() {
    let mut world = TestCluster::web(&[2]);
    let operation = migration(&mut world);
    let (grain, new_id) = (GrainId(77), GrainId(77));
    world.apply_refused(Command::CreateGrain { grain, operation, definition: text("new") });
    let items = vec![ApplyItem::Grain { new_id, operation, definition: text("new") }];
    let (prune, keep_until) = (None, AT);
    world.apply_refused(Command::Apply { items, prune, keep_until, unchanged_after: None });
    assert_eq!(world.cluster.operations[&operation].work.grain(), Some(WEB));
}

#[test]
fn grain_can_be_removed_during_creation() {
    let mut world = TestCluster::nodes(3);
    let (grain, operation, keep_until) = (WEB, OperationId(7), AT);
    world.apply_ok(Command::CreateGrain { grain, operation, definition: text("web") });
    world.apply_ok(Command::TrashGrain { grain, if_index: None, keep_until });
    let message = "the grain was removed".to_owned();
    assert_eq!(ended(&world, operation), (OperationState::Cancelled, message));
    world.apply_ok(Command::PurgeGrain { grain, if_index: None });
    assert!(world.cluster.purged.contains(&grain));
}

#[test]
fn unchanged_facts_do_not_change_state() {
    let mut world = TestCluster::web(&[2]);
    let (grain, epoch) = (WEB, Epoch(1));
    world.apply_ok(Command::GrainLeaseEnabled { grain, epoch, seen: None });
    for command in [
        Command::DatasetCreated { grain, epoch },
        Command::GrainLeaseEnabled { grain, epoch, seen: None },
        Command::GrainStarted { grain, epoch, at: AT, seen: None },
        Command::SetStandbys { grain, epoch, standbys: BTreeSet::from([NodeId(2)]) },
        Command::SetCordon { node: NodeId(2), cordoned: false },
        Command::UndrainNode { node: NodeId(2) },
        Command::UndeleteGrain { grain },
    ] {
        assert_eq!(world.apply_ok(command), Outcome::Unchanged);
    }
    let kept = |node| Command::OrphanCreated {
        shared_until: None,
        grain,
        orphan_epoch: epoch,
        node: NodeId(node),
        base: None,
        head: snapshot("1.3"),
        newer: Bytes(1),
        used: Bytes(2),
        seen: None,
    };
    assert_eq!(world.apply_ok(kept(1)), Outcome::Done);
    assert_eq!(world.apply_ok(kept(1)), Outcome::Unchanged);
    assert_eq!(world.apply_ok(kept(2)), Outcome::Done);
}

#[test]
fn snapshot_reported_twice_is_recorded_once() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Snapshot { grain: WEB, name: "kept".parse().unwrap() });
    let taken = Command::SnapshotTaken {
        grain: WEB,
        epoch: Epoch(1),
        operation,
        snapshot: snapshot("1.4!"),
    };
    world.apply_ok(taken.clone());
    world.apply_refused(taken);
    assert_eq!(world.grain_state(WEB).snapshots.len(), 1);
}

#[test]
fn trash_frees_the_name_and_undelete_needs_it() {
    let mut world = TestCluster::web(&[]);
    let (grain, if_index, keep_until) = (WEB, None, AT);
    world.apply_ok(Command::TrashGrain { grain, if_index, keep_until });
    world.grain(GrainId(2), "web", 2, &[]);
    assert!(matches!(
        world.apply_refused(Command::UndeleteGrain { grain }),
        Refusal::NameTaken { .. }
    ));
    world.apply_refused(Command::PurgeGrain { grain, if_index: None });
    world.apply_ok(Command::GrainStopped { grain, epoch: Epoch(1), at: AT, seen: None });
    world.apply_ok(Command::PurgeGrain { grain, if_index: None });
    assert!(world.cluster.grain_named(&"web".parse().unwrap()).is_some());
}

/// A node that keeps a copy again may have old data. The leader counts the age of the copy until it has seen the copy
/// in step.
#[test]
fn new_copy_counts_as_behind_until_leader_observes_it() {
    let mut world = TestCluster::web(&[2]);
    let (grain, epoch, standbys) = (WEB, Epoch(1), [NodeId(2), NodeId(3)].into());
    world.apply_ok(Command::SetStandbys { grain, epoch, standbys });
    assert_eq!(world.grain_state(WEB).pinned_copy_bases, [(NodeId(3), None)].into());
}
