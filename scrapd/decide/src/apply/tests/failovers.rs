//! Table tests of failovers: what they need, and which operations they end or refuse.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{BootId, Epoch, NodeId, OperationId};
use scrap_schema::operation::{OperationState, Work};

use super::{AT, ended, failover, hand_over, migration, released};
use crate::fixture::{TestCluster, WEB, snapshot};
use crate::state::cluster::{EpochRejection, Outcome, Stage};
use crate::state::refusal::Refusal;

#[test]
fn failover_is_refused_until_the_owner_is_verified_stopped() {
    let mut world = TestCluster::web(&[2]);
    world.apply_refused(failover(2, "1.1"));
    let (node, boot) = (NodeId(1), BootId(1));
    world.apply_ok(Command::SuspectNode { node, boot, last_contact: AT });
    world.apply_refused(failover(2, "1.1"));
    let mut world = TestCluster::web(&[2]);
    world.fence(1);
    world.apply_refused(failover(9, "1.1"));
    let cause = AssignCause::Failover { loss: None };
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_refused(Command::AssignGrain { grain, epoch, to, base: None, cause });
    let mut unarmed = world.clone();
    unarmed.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    unarmed.apply_refused(failover(2, "1.1"));
    world.apply_ok(failover(2, "1.1"));
    let web = world.grain_state(WEB);
    assert_eq!((web.epoch, web.owner, &web.stage), (Epoch(2), Some(NodeId(2)), &Stage::Stable));
    assert_eq!((web.standbys.len(), web.started), (1, None));
    world.apply_refused(failover(2, "1.1"));
}

#[test]
fn rejected_epoch_is_followed_by_another_failover() {
    let mut world = TestCluster::web(&[2, 3]);
    world.fence(1);
    world.apply_ok(failover(2, "1.5"));
    let (grain, epoch) = (WEB, Epoch(2));
    let again = |base: &str| Command::AssignGrain {
        grain,
        epoch,
        to: NodeId(3),
        base: Some(snapshot(base)),
        cause: AssignCause::Failover { loss: None },
    };
    let reject = |epoch, verified| Command::EpochRejected { grain, epoch, verified };
    world.apply_refused(again("1.4"));
    world.apply_refused(reject(Epoch(1), false));
    world.apply_refused(reject(epoch, true));
    let mut begun = world.clone();
    begun.apply_ok(Command::GrainStarted { grain, epoch, at: AT, seen: None });
    begun.apply_refused(reject(epoch, false));
    world.apply_ok(reject(epoch, false));
    assert_eq!(world.apply_ok(reject(epoch, false)), Outcome::Unchanged);
    // The owner may have begun before it applied its rejection, so the grain is not assigned before the confirmation.
    world.apply_refused(again("1.4"));
    world.apply_refused(Command::GrainStarted { grain, epoch, at: AT, seen: None });
    assert!(!world.grain_state(WEB).lineage_contains(&snapshot("1.6")));
    world.apply_ok(reject(epoch, true));
    assert_eq!(world.apply_ok(reject(epoch, true)), Outcome::Unchanged);
    // An epoch that never began does not make other data diverge.
    assert!(world.grain_state(WEB).lineage_contains(&snapshot("1.6")));
    world.apply_ok(again("1.6"));
    let web = world.grain_state(WEB);
    let expected = (Epoch(3), Some(NodeId(3)), EpochRejection::No);
    assert_eq!((web.epoch, web.owner, web.epoch_rejection), expected);
    assert!(!world.grain_state(WEB).lineage_contains(&snapshot("1.7")));
}

#[test]
fn decisions_are_refused_after_nodes_became_unresponsive() {
    let silent =
        |number| Command::SuspectNode { node: NodeId(number), boot: BootId(1), last_contact: AT };
    let mut world = TestCluster::web(&[2, 3]);
    world.fence(1);
    let mut target = world.clone();
    target.apply_ok(silent(2));
    target.apply_refused(failover(2, "1.1"));
    // Two of three nodes are unresponsive. It is more likely that the third one is cut off itself.
    target.apply_refused(failover(3, "1.1"));
    let work = Work::Failover { grain: WEB, to: None, accept_loss: None, owner_is_off: false };
    target.begin(work);
    target.apply_ok(failover(3, "1.1"));
    world.apply_ok(failover(2, "1.1"));
    // A migration is not assigned to a node that has just become unresponsive.
    let mut world = TestCluster::web(&[2, 3]);
    let operation = released(&mut world);
    world.apply_ok(silent(2));
    world.apply_refused(hand_over(operation, 2, "1.9#"));
}

#[test]
fn owner_is_off_counts_only_after_the_fence() {
    let mut world = TestCluster::web(&[2]);
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    let ask = Work::Failover { grain: WEB, to: None, accept_loss: None, owner_is_off: true };
    let (operation, work) = (OperationId(7), ask);
    let command = Command::StartOperation { operation, work: work.clone(), definition: None };
    assert!(matches!(world.apply_refused(command.clone()), Refusal::OwnerAlive { .. }));
    world.apply_ok(Command::SuspectNode { node: NodeId(1), boot: BootId(1), last_contact: AT });
    world.apply_ok(command);
    world.apply_refused(failover(2, "1.1"));
    for tick in 1..=8 {
        world.apply_ok(Command::AdvanceFenceCountdown { node: NodeId(1), boot: BootId(1), tick });
    }
    world.apply_ok(Command::FenceNode { node: NodeId(1), boot: BootId(1) });
    world.apply_ok(failover(2, "1.1"));
}

#[test]
fn requested_failover_ends_the_operation_of_the_lost_owner() {
    let guid = snapshot("1.1").guid;
    let works = [
        Work::Restart { grain: WEB },
        Work::Stop { grain: WEB },
        Work::Snapshot { grain: WEB, name: "before".parse().unwrap() },
        Work::Restore { grain: WEB, snapshot: guid, is_undo: false },
        Work::Migrate { grain: WEB, to: None },
    ];
    let failover = Work::Failover { grain: WEB, to: None, accept_loss: None, owner_is_off: true };
    for work in works {
        let mut world = TestCluster::web(&[2]);
        let operation = world.begin(work);
        world.fence(1);
        let failover = world.begin(failover.clone());
        let message = "node n1 did not finish it, and a failover was requested";
        assert_eq!(ended(&world, operation), (OperationState::Failed, message.to_owned()));
        let web = world.grain_state(WEB);
        assert_eq!((web.operation, &web.stage), (Some(failover), &Stage::Stable));
    }
    let mut world = TestCluster::web(&[2]);
    migration(&mut world);
    world.fence(1);
    let command =
        |work| Command::StartOperation { operation: OperationId(7), work, definition: None };
    assert!(matches!(world.apply_refused(command(failover)), Refusal::Busy { .. }));
}

#[test]
fn operations_of_the_owner_are_refused_while_it_is_offline() {
    let mut world = TestCluster::web(&[2]);
    world.fence(1);
    let guid = snapshot("1.1").guid;
    let works = [
        Work::Restart { grain: WEB },
        Work::Snapshot { grain: WEB, name: "before".parse().unwrap() },
        Work::Restore { grain: WEB, snapshot: guid, is_undo: false },
        Work::Migrate { grain: WEB, to: None },
    ];
    for work in works {
        let command = Command::StartOperation { operation: OperationId(7), work, definition: None };
        assert!(matches!(world.apply_refused(command), Refusal::OwnerGone { .. }));
    }
}
