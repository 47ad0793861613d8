//! Tests which ways back to an earlier version return a secret and a port that an update has removed.

use scrap_schema::command::GrainDefinition;
use serde_json::json;

use super::*;
use crate::state::rules::{describe_grain, with_present_access};

/// Returns a cluster whose application has a secret and a port.
fn with_access() -> TestCluster {
    let mut world = cluster();
    let spec = &mut world.cluster.grains.get_mut(&WEB).unwrap().spec;
    let web = spec.app_mut().unwrap().services.get_mut("web").unwrap();
    web.secrets = vec!["mail".parse().unwrap()];
    web.ports = serde_json::from_value(json!([{"port": 80, "target": 80}])).unwrap();
    world
}

/// Returns the image of the application, and whether it has the secret and the port.
fn access(spec: &GrainSpec) -> (&str, bool, bool) {
    let web = &spec.app().unwrap().services["web"];
    (image(spec), !web.secrets.is_empty(), !web.ports.is_empty())
}

fn finish(world: &mut TestCluster) {
    answer(world);
    if let Some(operation) = world.grain_state(WEB).operation {
        let (failed, cancelled, summary) = Default::default();
        world.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
    }
}

/// Reports a restore of the snapshot `restored`. The replaced data becomes the snapshot `before`.
fn restored(world: &mut TestCluster, restored: &str, before: &str) {
    let operation = world.grain_state(WEB).operation.unwrap();
    let (restored, before) = (Some(snapshot(restored).name), snapshot(before));
    world.apply_ok(Command::GrainRestored {
        grain: WEB,
        epoch: Epoch(1),
        operation,
        before,
        restored,
    });
}

fn restore(world: &mut TestCluster, name: &str, before: &str, is_undo: bool) {
    world.begin(Work::Restore { grain: WEB, snapshot: snapshot(name).guid, is_undo });
    restored(world, name, before);
}

fn roll_back(world: &mut TestCluster, before: &str) {
    let (guid, why) = (snapshot("1.20").guid, String::new());
    world.apply_ok(step(UpdateStep::Undo { before: guid, why, seen: None }));
    restored(world, "1.20", before);
}

#[test]
fn only_the_undo_of_an_update_returns_what_it_has_removed() {
    type Way = fn(&mut TestCluster);
    let ways: [(&str, bool, Way, bool); 6] = [
        ("restore", true, |it| restore(it, "1.5", "1.25", false), false),
        ("restore of the snapshot before it", true, |it| restore(it, "1.20", "1.25", false), false),
        ("failover", true, |it| fail_over(it, snapshot("1.5")), false),
        ("undo", true, |it| restore(it, "1.20", "1.25", true), true),
        ("rollback", false, |it| roll_back(it, "1.25"), true),
        ("failover during the trial", false, |it| fail_over(it, snapshot("1.5")), true),
    ];
    for (name, has_passed, way, returns) in ways {
        let mut world = with_access();
        let (operation, _) = begin_trial(&mut world, 2);
        if has_passed {
            finish(&mut world);
        } else {
            let (failed, cancelled, summary) = Default::default();
            world.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
        }
        way(&mut world);
        assert_eq!(access(&world.grain_state(WEB).spec), ("web:1", returns, returns), "{name}");
    }
}

#[test]
fn restored_trial_that_fails_returns_no_access() {
    let mut world = with_access();
    begin_trial(&mut world, 2);
    finish(&mut world);
    // This period began as a trial, which a restore of its data continues.
    world.cluster.grains.get_mut(&WEB).unwrap().app.present.on_trial = true;
    restore(&mut world, "1.5", "1.25", false);
    finish(&mut world);
    restore(&mut world, "1.25", "1.30", false);
    roll_back(&mut world, "1.35");
    assert_eq!(access(&world.grain_state(WEB).spec), ("web:1", false, false));
}

#[test]
fn access_that_only_a_restore_has_removed_returns_with_the_newer_data() {
    let (mut world, granted) = (cluster(), with_access().grain_state(WEB).spec.clone());
    begin_trial(&mut world, 2);
    finish(&mut world);
    world.cluster.grains.get_mut(&WEB).unwrap().spec = granted;
    restore(&mut world, "1.5", "1.25", false);
    finish(&mut world);
    assert_eq!(access(&world.grain_state(WEB).spec), ("web:1", false, false));
    restore(&mut world, "1.25", "1.30", false);
    assert_eq!(access(&world.grain_state(WEB).spec), ("web:1", true, true));
}

#[test]
fn new_grain_from_older_data_has_the_present_access() {
    let mut world = with_access();
    let mut saved = describe_grain(world.grain_state(WEB)).definition;
    saved.labels.insert("owner".to_owned(), "ana".to_owned());
    begin_trial(&mut world, 2);
    finish(&mut world);
    let grain = world.cluster.grains.get_mut(&WEB).unwrap();
    grain.spec.program_mut().unwrap().egress.clear();
    let GrainDefinition { labels, spec, .. } = with_present_access(&saved, grain);
    assert!(labels.is_empty() && spec.program().egress.is_empty());
    assert_eq!(access(&spec), ("web:1", false, false));
    assert_eq!(access(&grain.spec_for(&snapshot("1.20").name)), ("web:1", false, false));
}

#[test]
fn restore_computes_the_state_of_older_nodes_until_all_are_upgraded() {
    let mut world = with_access();
    world.cluster.nodes.get_mut(&NodeId(3)).unwrap().facts.version = "0.1.7".to_owned();
    begin_trial(&mut world, 2);
    finish(&mut world);
    restore(&mut world, "1.5", "1.25", false);
    let grain = world.grain_state(WEB);
    assert_eq!((access(&grain.spec), &grain.app.granted), (("web:1", true, true), &None));
}
