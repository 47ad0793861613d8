//! Table tests of the maintenance of a grain.

use scrap_schema::command::Command;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::fixture::{TestCluster, WEB};
use crate::leader::plan_cluster;
use crate::state::cluster::Outcome;

fn begin(until: Timestamp) -> Command {
    Command::SetMaintenance { grain: WEB, until: Some(until), by: Some("kim".to_owned()) }
}

const END: Command = Command::SetMaintenance { grain: WEB, until: None, by: None };

#[test]
fn maintenance_can_be_extended_and_ended() {
    let mut world = TestCluster::web(&[]);
    let began = world.now.wall;
    assert_eq!(world.apply_ok(END), Outcome::Unchanged);
    assert_eq!(world.apply_ok(begin(began + Span::from_secs(60))), Outcome::Done);
    assert_eq!(world.apply_ok(begin(began + Span::from_secs(60))), Outcome::Unchanged);
    world.wait(10_000);
    assert_eq!(world.apply_ok(begin(began + Span::from_secs(90))), Outcome::Done);
    let maintenance = world.grain_state(WEB).maintenance.clone().unwrap();
    assert_eq!((maintenance.since, maintenance.by.as_str()), (began, "kim"));
    assert_eq!(world.apply_ok(END), Outcome::Done);
    assert_eq!(world.grain_state(WEB).maintenance, None);
}

#[test]
fn leader_ends_maintenance_when_its_time_is_over() {
    let mut world = TestCluster::web(&[]);
    world.apply_ok(begin(world.now.wall + Span::from_secs(60)));
    let ends = |world: &TestCluster| {
        let plan = plan_cluster(&world.cluster, &world.observed, world.now);
        plan.commands.contains(&END)
    };
    world.wait(59_999);
    assert!(!ends(&world));
    world.wait(1);
    assert!(ends(&world));
}

#[test]
fn maintenance_ends_when_the_grain_is_put_into_the_trash() {
    let mut world = TestCluster::web(&[]);
    let until = world.now.wall + Span::from_secs(60);
    world.apply_ok(begin(until));
    world.apply_ok(Command::TrashGrain { grain: WEB, if_index: None, keep_until: until });
    assert_eq!(world.grain_state(WEB).maintenance, None);
    world.apply_refused(begin(until));
}
