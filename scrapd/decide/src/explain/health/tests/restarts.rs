//! Tests of grains that are restarted again and again, and run for a moment each time.

use expect_test::expect;
use scrap_schema::api::GrainState;
use scrap_schema::node::GrainReport;
use scrap_schema::operation::Work;

use super::world::{Fixture, at, running};
use crate::explain::health::{grain_state, has_program_failed};
use crate::fixture::WEB;
use crate::state::cluster::HealthFailure;

#[test]
fn program_that_ends_again_and_again_is_critical_while_it_runs() {
    let mut world = Fixture::with_web();
    let mut report = running();
    let run = report.run.as_mut().unwrap();
    (run.unstable, run.restarts, run.last_exit) = (true, 3, Some("exit status 1".into()));
    world.report_owner(report);
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web on n1: its program ends again and again (exit status 1, restarted 3 times)
    "#]]);
    // The grain has never responded.
    world.state.cluster.grains.get_mut(&WEB).unwrap().started = None;
    let state = world.with_view_input(|input| grain_state(input, &input.cluster.grains[&WEB]));
    assert_eq!(state, GrainState::Unhealthy);
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web on n1: its program ends again and again (exit status 1, restarted 3 times)
    "#]]);
}

#[test]
fn restarted_grain_is_critical_until_a_health_check_passes() {
    let mut world = Fixture::with_web();
    let (since, why) = (at(0).wall, "port 80 is closed".to_owned());
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    web.health_error = Some(HealthFailure { since, why, restarted: None });
    let mut report = running();
    report.run.as_mut().unwrap().healthy = None;
    world.report_owner(report);
    world.check_cluster(expect![[r#"
        Critical, 0/1 running, 3/3 online
        grain web on n1: it has not passed a health check since it was unhealthy (port 80 is closed)
    "#]]);
    world.report_owner(running());
    world.check_cluster(expect![[r#"
        Healthy, 1/1 running, 3/3 online
    "#]]);
}

/// A requested start must not stop a program that runs.
#[test]
fn only_a_program_that_does_not_run_has_failed() {
    let has_failed = |world: &Fixture| {
        world.with_view_input(|input| has_program_failed(input, world.state.grain_state(WEB)))
    };
    for (up, unstable, healthy, failed) in [
        (true, false, Some(true), false),
        (true, false, Some(false), false),
        (true, true, Some(true), true),
        (false, false, None, true),
    ] {
        let mut world = Fixture::with_web();
        let mut report = running();
        let run = report.run.as_mut().unwrap();
        (run.up, run.unstable, run.healthy) = (up, unstable, healthy);
        world.report_owner(report);
        assert_eq!(has_failed(&world), failed, "{up} {unstable} {healthy:?}");
        world.state.begin(Work::Restart { grain: WEB });
        assert!(!has_failed(&world), "an operation restarts it already");
    }
    let mut world = Fixture::with_web();
    world.report_owner(GrainReport { run: None, ..running() });
    assert!(has_failed(&world));
    world.report_owner(GrainReport { run: None, data: None, ..running() });
    assert!(!has_failed(&world), "its data is missing");
}
