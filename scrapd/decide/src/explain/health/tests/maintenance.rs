//! Tests of the status of a grain in maintenance.

use expect_test::expect;
use scrap_schema::command::Command;

use super::world::{Fixture, at, running};
use crate::fixture::WEB;

#[test]
fn unhealthy_grain_in_maintenance_is_not_critical() {
    let mut world = Fixture::with_web();
    let mut report = running();
    report.run.as_mut().unwrap().healthy = Some(false);
    world.report_owner(report);
    let (until, by) = (Some(at(61_000).wall), Some("kim".to_owned()));
    world.state.apply_ok(Command::SetMaintenance { grain: WEB, until, by });
    world.check_cluster(expect![[r#"
        Degraded, 0/1 running, 3/3 online
        grain web on n1: its health check fails
    "#]]);
    let notices = world.notices();
    let notice = "grain web is in maintenance until 1970-01-12T13:47:41.000Z, requested by kim";
    assert!(notices.len() == 1 && notices[0].starts_with(notice), "{notices:?}");
    world.state.apply_ok(Command::SetMaintenance { grain: WEB, until: None, by: None });
    assert_eq!(world.notices(), [""; 0]);
}
