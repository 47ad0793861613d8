//! When targets are verified, and what damage changes.

use scrap_schema::backup::BackupError;
use scrap_schema::command::{BackupCommand, JobResult};
use scrap_schema::id::NodeId;
use scrap_schema::spec::TargetSpec;
use serde_json::json;

use super::{World, disks, name, policy, repository};
use crate::state::cluster::Task;

fn verified(spec: TargetSpec) -> World {
    World::new(TargetSpec { verify_every: None, ..spec }, policy(json!({"keep-last": 1})))
}

fn is_damaged(world: &World) -> bool {
    world.test.cluster.targets[&name("nas")].damage().is_some()
}

#[test]
fn repository_is_verified_in_parts_each_week() {
    let mut world = verified(repository());
    let mut days = Vec::new();
    for day in 0..15 {
        days.extend(world.settle().contains(&"verify a part n1".to_owned()).then_some(day));
        world.wait("1d");
    }
    assert_eq!(days, [0, 7, 14]);
    assert_eq!(world.test.cluster.targets[&name("nas")].verification().unwrap().parts, 3);
}

#[test]
fn each_disk_is_scrubbed_before_it_can_be_unplugged() {
    let mut world = verified(disks(&["red", "blue"]));
    for (disk, is_scrubbed) in [("red", true), ("blue", true), ("red", false)] {
        world.wait("7d");
        world.plug(Some(disk));
        let end = if is_scrubbed { &["verify n2", "maintain n2"][..] } else { &["maintain n2"] };
        assert_eq!(world.settle()[2..], *end);
    }
}

#[test]
fn damage_stops_pruning_until_all_data_are_verified() {
    let mut world = verified(repository());
    world.settle();
    let error = BackupError::new("a pack differs");
    world.damage = Some(error.clone());
    let (target, node) = (name("nas"), NodeId(1));
    world.apply(BackupCommand::ReportDamage { target, node, disk: None, error });
    assert_eq!(world.settle(), ["verify n1"]);
    world.wait("1d");
    assert_eq!(world.settle(), ["snapshot n1", "save n2", "maintain n1"]);
    assert!(is_damaged(&world) && world.stored.len() == 2);
    assert_eq!(world.messages().iter().filter(|it| it.contains("is damaged")).count(), 1);

    world.damage = None;
    world.stored.values_mut().next().unwrap().1.location = "repaired".to_owned();
    world.apply(BackupCommand::Verify { target: name("nas") });
    world.lead();
    world.work();
    assert!(world.series().record.backups[0].warning.as_ref().unwrap().contains("repair"));
    assert_eq!(world.settle(), ["verify n1", "maintain n1"]);
    assert!(!is_damaged(&world) && world.stored.len() == 1);
}

#[test]
fn verification_yields_to_a_requested_backup_and_pauses_after_a_failure() {
    let mut world = World::new(repository(), policy(json!({})));
    world.settle();
    world.put_target(TargetSpec { verify_every: None, ..repository() });
    world.lead();
    world.work();
    world.lead();
    world.request(None);
    world.lead();
    assert_eq!(world.job(), None);
    while world.lead().is_some() && !matches!(world.job().unwrap().task, Task::Verify { .. }) {
        world.work();
    }
    assert_eq!(world.stored.len(), 2);
    let (job, error) = (world.job().unwrap().id, BackupError::new("the server is off"));
    let result = JobResult::Failed { error };
    world.apply(BackupCommand::ReportJob { target: name("nas"), job, node: NodeId(1), result });
    assert!(world.settle().is_empty() && !is_damaged(&world));
    world.wait("1h");
    assert_eq!(world.settle(), ["verify a part n1"]);
}
