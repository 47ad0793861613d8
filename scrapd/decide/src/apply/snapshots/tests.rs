//! Table tests of the removal of snapshots.

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::Guid;

use super::REMOVED_MAX;
use crate::fixture::{TestCluster, WEB, snapshot};
use crate::state::cluster::Outcome;

fn remove(guid: u64) -> Command {
    Command::RemoveSnapshot { grain: WEB, snapshot: Guid(guid) }
}

/// Takes the snapshot `kept`, whose guid is 104.
fn take_snapshot(world: &mut TestCluster) {
    let operation = world.begin(Work::Snapshot { grain: WEB, name: "kept".parse().unwrap() });
    let (grain, epoch, snapshot) = (WEB, Epoch(1), snapshot("1.4!"));
    world.apply_ok(Command::SnapshotTaken { grain, epoch, operation, snapshot });
}

#[test]
fn removed_snapshot_frees_its_name() {
    let mut world = TestCluster::web(&[2]);
    take_snapshot(&mut world);
    assert_eq!(world.apply_ok(remove(104)), Outcome::Done);
    assert_eq!(world.apply_ok(remove(104)), Outcome::Unchanged);
    assert_eq!(world.grain_state(WEB).snapshots, []);
    let message = world.cluster.events.values().next_back().unwrap().message.clone();
    assert_eq!(message, "snapshot kept of grain web was removed");
    world.begin(Work::Snapshot { grain: WEB, name: "kept".parse().unwrap() });
}

#[test]
fn removed_snapshot_cannot_be_used() {
    let mut world = TestCluster::web(&[2]);
    take_snapshot(&mut world);
    world.apply_ok(remove(104));
    let work = Work::Restore { grain: WEB, snapshot: Guid(104), is_undo: false };
    let operation = OperationId(77);
    let refusal =
        world.apply_refused(Command::StartOperation { operation, work, definition: None });
    assert_eq!(refusal.to_string(), format!("there is no snapshot `{}`", Guid(104)));
}

#[test]
fn no_snapshot_is_removed_while_its_grain_is_restored_or_in_the_trash() {
    let mut world = TestCluster::web(&[2]);
    take_snapshot(&mut world);
    let mut restored = world.clone();
    restored.begin(Work::Restore { grain: WEB, snapshot: Guid(104), is_undo: false });
    restored.apply_refused(remove(104));
    let keep_until = world.now.wall;
    world.apply_ok(Command::TrashGrain { grain: WEB, if_index: None, keep_until });
    world.apply_refused(remove(104));
}

#[test]
fn number_of_recorded_removals_is_limited() {
    let mut world = TestCluster::web(&[2]);
    let count = u64::try_from(REMOVED_MAX).unwrap() + 3;
    for guid in 0..count {
        world.apply_ok(remove(guid));
    }
    let removed = &world.grain_state(WEB).removed_snapshots;
    assert_eq!((removed.len(), removed.first()), (REMOVED_MAX, Some(&Guid(3))));
}
