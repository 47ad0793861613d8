//! Tests of the reason why the limits of a program do not apply.

use scrap_schema::id::NodeId;
use scrap_schema::unit::Bytes;

use super::world::{Fixture, running};
use crate::explain::health::limits_error;
use crate::fixture::WEB;

fn error(world: &Fixture) -> Option<String> {
    world.with_view_input(|input| limits_error(input, world.state.grain_state(WEB)))
}

#[test]
fn limits_that_do_not_apply_are_explained() {
    let mut world = Fixture::with_web();
    let no_rights = Some("no rights".to_owned());
    world.state.observed.nodes.get_mut(&NodeId(1)).unwrap().limits = no_rights.clone();
    assert_eq!(error(&world), None, "the grain has no limits");
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    web.spec.resources.memory = Bytes(1 << 30);
    assert_eq!(error(&world), no_rights);
}

#[test]
fn failed_change_of_limits_is_reported() {
    let mut world = Fixture::with_web();
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    web.spec.resources.memory = Bytes(1 << 30);
    assert_eq!(error(&world), None);
    let in_use = Some("it uses more".to_owned());
    let mut report = running();
    report.run.as_mut().unwrap().limits_error = in_use.clone();
    world.report_owner(report);
    assert_eq!(error(&world), in_use);
}
