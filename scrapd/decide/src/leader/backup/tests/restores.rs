//! Restores, restore tests, and the choice among the datasets of a lost cluster.

use scrap_schema::command::{BackupCommand, Command};
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId, TemplateId};
use scrap_schema::node::RuntimeKind;
use scrap_schema::operation::Summary;
use scrap_schema::snapshot::Guid;
use serde_json::json;

use super::{World, disks, name, policy, repository};
use crate::apply::proposal_policy::require_platform;
use crate::explain::preview::without_room;
use crate::fixture::{WEB, add_template, set_workload, snapshot, system_of, text};
use crate::leader::backup::{FoundData, newest_data};
use crate::state::cluster::Task;
use crate::state::rules::{awaited_backup, may_open_target};

fn restore(backup: Guid, new: Option<&str>) -> Command {
    let grain = if new.is_some() { GrainId(9) } else { WEB };
    BackupCommand::Restore { operation: OperationId(9), backup, grain, definition: new.map(text) }
        .into()
}

/// Changes the template in the catalog of backups.
fn use_linux_template(world: &mut World) {
    world.test.apply_ok(add_template(TemplateId(7), "debian"));
    for series in world.test.cluster.series.values_mut() {
        let spec = &mut std::sync::Arc::make_mut(series).record.definition.spec;
        set_workload(spec, system_of("debian"));
    }
}

#[test]
fn restore_is_refused_if_the_owner_cannot_read_the_backup() {
    let mut world = World::new(disks(&["red"]), policy(json!({})));
    world.plug(Some("red"));
    world.settle();
    let id = world.series().last_good().unwrap().id;
    let refusal = world.test.apply_refused(restore(id, None)).to_string();
    assert_eq!(refusal, "only node n2 can read target nas, and grain web is not there");
    world.plug(None);
    let refusal = world.test.apply_refused(restore(id, Some("old"))).to_string();
    assert_eq!(refusal, format!("backup {id} is on disk red, which is not plugged in"));
    world.plug(Some("red"));
    world.test.apply_ok(restore(id, Some("old")));
}

#[test]
fn restore_is_refused_if_the_node_of_the_target_has_another_kernel() {
    let mut world = World::new(disks(&["red"]), policy(json!({})));
    world.plug(Some("red"));
    world.settle();
    let command = restore(world.series().last_good().unwrap().id, Some("old"));
    use_linux_template(&mut world);
    let cluster = &mut world.test.cluster;
    let expected =
        "only node n2 can read target nas, and it is freebsd, but the template is for linux";
    for (runtime, expected) in [(RuntimeKind::Lxc, None), (RuntimeKind::Jail, Some(expected))] {
        cluster.nodes.get_mut(&NodeId(2)).unwrap().facts.runtimes = [runtime].into();
        let refusal = require_platform(cluster, &command).err().map(|it| it.to_string());
        assert_eq!(refusal.as_deref(), expected);
    }
}

#[test]
fn restore_test_fails_with_a_hint_if_the_node_of_the_target_has_another_kernel() {
    let mut world = World::new(disks(&["red"]), policy(json!({"testEvery": "30d"})));
    world.plug(Some("red"));
    world.settle();
    assert!(matches!(world.job().map(|job| job.task), Some(Task::Test { .. })));
    use_linux_template(&mut world);
    let node = world.test.cluster.nodes.get_mut(&NodeId(2)).unwrap();
    node.facts.runtimes = [RuntimeKind::Jail].into();
    let Some(BackupCommand::EndJob { error: Some(error), .. }) = world.lead() else {
        panic!("the test did not fail")
    };
    assert!(error.what.contains("it is freebsd"), "{error:?}");
    assert!(error.hint.unwrap().contains("scrapctl edit target nas"));
}

#[test]
fn backup_that_is_being_restored_is_not_pruned() {
    let mut world = World::new(repository(), policy(json!({"keep-last": 1})));
    world.settle();
    let id = world.series().last_good().unwrap().id;
    world.test.apply_ok(restore(id, Some("old")));
    assert!(awaited_backup(world.test.grain_state(GrainId(9))).is_some());
    world.request(None);
    world.settle();
    assert!(world.stored.len() == 2 && world.stored.contains_key(&id));
}

#[test]
fn restore_comes_before_tests_and_scheduled_backups() {
    let mut world = World::new(repository(), policy(json!({"testEvery": "30d"})));
    world.settle();
    let Some(Task::Test { copy, backup, .. }) = world.job().map(|job| job.task) else {
        panic!("no restore test")
    };
    world.test.apply_ok(restore(backup, Some("old")));
    assert!(world.job().is_none() && world.test.grain_state(copy).trashed_until.is_some());
    assert_eq!((&world.series().last_test, &world.series().test_failure), (&None, &None));
    world.wait("1d");
    assert!(
        world.settle().iter().all(|task| task.starts_with("maintain")) && world.job().is_none()
    );

    let (operation, summary) = (OperationId(9), Summary::default());
    let (failed, cancelled) = (true, false);
    world.test.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
    assert_eq!(world.settle(), ["snapshot n1", "save n2"]);
    assert!(matches!(world.job().map(|job| job.task), Some(Task::Test { .. })));
}

#[test]
fn preview_names_the_restored_grain_that_fits_nowhere() {
    let mut world = World::new(repository(), policy(json!({})));
    world.settle();
    world.test.apply_ok(restore(world.ids()[0], Some("old")));
    assert!(without_room(&world.test.cluster).is_empty());
    world.test.cluster.grains.get_mut(&GrainId(9)).unwrap().spec.resources.disk.0 = 1 << 50;
    let [(grain, why)] = &without_room(&world.test.cluster)[..] else { panic!("it fits") };
    assert!(grain.name == name("old") && why.contains("more disk"), "{why}");
}

#[test]
fn only_the_node_of_a_job_gets_the_password() {
    let mut world = World::new(repository(), policy(json!({})));
    let allowed = |world: &World| {
        [1, 2, 3].map(|node| may_open_target(&world.test.cluster, NodeId(node), &name("nas")))
    };
    world.lead();
    world.work();
    world.lead();
    assert_eq!(allowed(&world), [false, true, false]);
    world.work();
    world.settle();
    assert_eq!(allowed(&world), [false; 3]);
}

#[test]
fn restore_test_records_its_result_and_removes_its_copy() {
    for failed in [false, true] {
        let mut world = World::new(repository(), policy(json!({"testEvery": "30d"})));
        world.settle();
        let Some(Task::Test { copy, operation, .. }) = world.job().map(|job| job.task) else {
            panic!("no restore test")
        };
        let spec = &world.test.grain_state(copy).spec;
        assert!(spec.program().network.is_none() && !spec.program().running);
        assert_eq!(spec.resources.disk.0, 276 << 20);
        world.wait("7s");
        let summary = Summary::default();
        let cancelled = false;
        world.test.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
        assert_eq!(world.settle(), ["maintain n1"]);
        let took = world.series().last_test.as_ref().map(|test| test.duration_ms);
        assert_eq!(took, (!failed).then_some(7000));
        assert_eq!(world.series().test_failure.is_some(), failed);
        assert!(world.test.grain_state(copy).trashed_until.is_some());
    }
}

#[test]
fn newest_data_is_chosen_by_epoch_then_role_then_snapshot() {
    let (owner, copy) = (true, false);
    for (datasets, expected) in [
        (vec![(owner, 1, Some("1.5")), (copy, 1, Some("1.5"))], Some(0)),
        (vec![(owner, 1, Some("1.9")), (copy, 2, Some("2.6"))], Some(1)),
        (vec![(owner, 1, Some("1.9")), (owner, 2, Some("1.5"))], Some(1)),
        (vec![(copy, 3, Some("1.4")), (copy, 1, Some("1.5"))], Some(1)),
        (vec![(owner, 1, None), (copy, 2, None)], Some(0)),
        (vec![(copy, 2, None)], None),
    ] {
        let data = |(node, (is_owner, epoch, newest)): (u64, (bool, u64, Option<&str>))| {
            let (node, epoch, newest) = (NodeId(node), Epoch(epoch), newest.map(snapshot));
            FoundData { node, is_owner, epoch, newest }
        };
        let found: Vec<FoundData> = (0..).zip(datasets).map(data).collect();
        assert_eq!(newest_data(&found).map(|data| data.node.0), expected, "{found:?}");
    }
}
