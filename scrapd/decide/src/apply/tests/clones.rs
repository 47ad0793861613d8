//! Table tests of grains that are created from others.

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::{OperationState, Work};

use super::{AT, ended};
use crate::fixture::{TestCluster, WEB, text};

#[test]
fn clone_starts_in_epoch_of_its_source() {
    for epoch in [1, 5] {
        let mut world = TestCluster::web(&[2]);
        let source = world.cluster.grains.get_mut(&WEB).unwrap();
        source.epoch = Epoch(epoch);
        source.epoch_history.last_mut().unwrap().epoch = Epoch(epoch);
        let (operation, grain) = (OperationId(7), GrainId(2));
        let work = Work::Clone { from: WEB, snapshot: None, grain, is_test: false };
        world.apply_ok(Command::StartOperation { operation, work, definition: Some(text("twin")) });
        let twin = world.grain_state(grain);
        let owner_epochs: Vec<Epoch> =
            twin.epoch_history.iter().map(|owner_epoch| owner_epoch.epoch).collect();
        assert_eq!((twin.epoch, owner_epochs), (Epoch(epoch), vec![Epoch(epoch)]));
    }
}

#[test]
fn clone_without_data_leaves_nothing_behind() {
    let clone = |world: &mut TestCluster| {
        let (operation, grain) = (OperationId(7), GrainId(2));
        let work = Work::Clone { from: WEB, snapshot: None, grain, is_test: false };
        world.apply_ok(Command::StartOperation { operation, work, definition: Some(text("twin")) });
    };
    let mut world = TestCluster::web(&[2]);
    clone(&mut world);
    let (grain, if_index, keep_until) = (GrainId(2), None, AT);
    world.apply_ok(Command::TrashGrain { grain, if_index, keep_until });
    assert_eq!(world.cluster.grains.len(), 1);
    let mut world = TestCluster::web(&[2]);
    clone(&mut world);
    let (operation, node, why) = (OperationId(7), NodeId(1), "gone".to_owned());
    world.apply_ok(Command::OperationStuck { grain: GrainId(2), operation, node, why });
    assert_eq!(world.cluster.grains.len(), 1);
    assert_eq!(ended(&world, operation), (OperationState::Failed, "node n1: gone".to_owned()));
}
