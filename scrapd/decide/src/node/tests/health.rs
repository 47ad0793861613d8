//! Table tests of what an owner restarts when health checks fail.

use scrap_schema::command::{Command, RestartTarget};
use scrap_schema::id::NodeId;
use scrap_schema::spec::{Check, Health, TcpCheck};
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;

use super::{HostFacts, RunFacts, TestCluster, head, host, orders, running};
use crate::fixture::{WEB, set_workload, system_of};
use crate::node::{ActionLock, HostAction, plan_node};

const SERVICE: &str = "db";
const RESTART_SERVICE: &str = "restart service db in web";
const STOP: &str = "stop web: it is unhealthy";
const REPORT: &str = "report: grain web is unhealthy: port 80 is closed";

/// Creates a cluster, and the facts of n1, where a health check fails that names a service.
fn failing() -> (TestCluster, HostFacts) {
    let mut world = TestCluster::web(&[]);
    let tcp = TcpCheck { port: 80, restart: Some(SERVICE.to_owned()) };
    let health = Health::of(Check { tcp: Some(tcp), ..Check::default() });
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    web.program_mut().health = Some(Health { grace: Span::ZERO, ..health });
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    let run = RunFacts {
        healthy: Some(false),
        failing: 3,
        health_error: Some("port 80 is closed".to_owned()),
        failed_service: Some(SERVICE.to_owned()),
        ..running(1, true)
    };
    facts.runs.insert(WEB, run);
    (world, facts)
}

/// Applies the reports of n1.
fn apply_reports(world: &mut TestCluster, facts: &HostFacts) {
    for action in plan_node(NodeId(1), &world.cluster, facts, world.now) {
        if let HostAction::Report { command } = action {
            world.apply_ok(*command);
        }
    }
}

fn recorded_restart(world: &TestCluster) -> Option<RestartTarget> {
    world.grain_state(WEB).health_restart.as_ref().map(|restart| restart.target.clone())
}

#[test]
fn service_is_restarted_once_before_the_grain() {
    let (mut world, mut facts) = failing();
    assert_eq!(orders(&world, 1, &facts), [RESTART_SERVICE, REPORT]);
    apply_reports(&mut world, &facts);
    assert_eq!(recorded_restart(&world), Some(RestartTarget::Service(SERVICE.to_owned())));
    assert_eq!(orders(&world, 1, &facts), [RESTART_SERVICE]);
    facts.busy.insert(ActionLock::Service(WEB));
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    facts.busy.clear();
    let run = facts.runs.get_mut(&WEB).unwrap();
    run.restarted_services.insert(SERVICE.to_owned(), BootTime(1));
    assert_eq!(orders(&world, 1, &facts), [STOP, REPORT]);
    apply_reports(&mut world, &facts);
    assert_eq!(recorded_restart(&world), Some(RestartTarget::Grain));
    assert_eq!(orders(&world, 1, &facts), [STOP]);
    let events = world.cluster.events.values().map(|event| event.message.as_str());
    let restarts: Vec<&str> = events.filter(|message| message.contains("restarts")).collect();
    assert_eq!(
        restarts,
        [
            "node n1 restarts service db in grain web, because a health check fails",
            "node n1 restarts grain web, because a health check fails",
        ]
    );
}

#[test]
fn restart_is_recorded_once_although_the_clock_was_set_back() {
    let (mut world, mut facts) = failing();
    apply_reports(&mut world, &facts);
    world.now.wall = world.now.wall - Span::from_secs(3_600);
    let run = facts.runs.get_mut(&WEB).unwrap();
    run.restarted_services.insert(SERVICE.to_owned(), BootTime(1));
    apply_reports(&mut world, &facts);
    assert_eq!(recorded_restart(&world), Some(RestartTarget::Grain));
    let orders = orders(&world, 1, &facts);
    assert!(orders.iter().any(|order| order == STOP), "{orders:?}");
    assert!(orders.iter().all(|order| order != REPORT), "{orders:?}");
}

#[test]
fn grain_is_not_restarted_while_one_of_its_services_restarts() {
    let (world, mut facts) = failing();
    facts.runs.get_mut(&WEB).unwrap().failed_service = None;
    facts.busy.insert(ActionLock::Service(WEB));
    assert_eq!(orders(&world, 1, &facts), [REPORT]);
    facts.busy.clear();
    assert_eq!(orders(&world, 1, &facts), [STOP, REPORT]);
}

#[test]
fn grain_is_not_restarted_because_of_a_service_that_does_not_exist() {
    let (mut world, mut facts) = failing();
    facts.runs.get_mut(&WEB).unwrap().is_service_unknown = true;
    // The init may know only services that it has started.
    assert_eq!(orders(&world, 1, &facts), [RESTART_SERVICE, REPORT]);
    apply_reports(&mut world, &facts);
    let run = facts.runs.get_mut(&WEB).unwrap();
    run.restarted_services.insert(SERVICE.to_owned(), BootTime(1));
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
}

#[test]
fn grace_period_begins_again_when_a_service_has_been_restarted() {
    let mut run = RunFacts { ready: None, since: BootTime(100_000), ..running(1, true) };
    let should_answer = |run: &RunFacts, at| run.should_answer(Span::from_secs(30), BootTime(at));
    assert!(!should_answer(&run, 129_999) && should_answer(&run, 130_000));
    run.ready = Some(Timestamp(1));
    assert!(should_answer(&run, 100_001));
    run.restarted_services.insert(SERVICE.to_owned(), BootTime(200_000));
    assert!(!should_answer(&run, 229_999) && should_answer(&run, 230_000));
    // Only the grain was started since then.
    run.since = BootTime(300_000);
    assert!(should_answer(&run, 300_001));
}

#[test]
fn limits_of_an_unhealthy_container_change() {
    let (mut world, facts) = failing();
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    set_workload(&mut web.spec, system_of("debian-13"));
    assert_eq!(orders(&world, 1, &facts), [RESTART_SERVICE, "change the limits of web", REPORT]);
}

fn set_maintenance(world: &mut TestCluster, until: Option<Timestamp>) {
    world.apply_ok(Command::SetMaintenance { grain: WEB, until, by: None });
}

#[test]
fn maintenance_postpones_restarts_until_the_leader_ends_it() {
    let (mut world, facts) = failing();
    let until = world.now.wall + Span::from_secs(1);
    set_maintenance(&mut world, Some(until));
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    // The clock of the owner may be wrong.
    world.wait(2_000);
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    set_maintenance(&mut world, None);
    assert_eq!(orders(&world, 1, &facts), [RESTART_SERVICE, REPORT]);
}

#[test]
fn maintenance_ends_the_pause_between_restarts() {
    let (mut world, mut facts) = failing();
    let stopped = Some(world.now.boot);
    let run = RunFacts { alive: false, stopped, unhealthy_restarts: 5, ..running(1, true) };
    facts.runs.insert(WEB, run);
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    let until = world.now.wall + Span::from_secs(60);
    set_maintenance(&mut world, Some(until));
    assert_eq!(orders(&world, 1, &facts), ["start web, epoch 1"]);
}

/// Otherwise a migration would fail, and the grain would move back.
#[test]
fn grain_in_maintenance_counts_as_started_after_its_grace_period() {
    let (mut world, mut facts) = failing();
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    web.started = None;
    web.program_mut().health.as_mut().unwrap().grace = Span::from_secs(5);
    let mut is_reported = |world: &TestCluster, waited| {
        let run = facts.runs.get_mut(&WEB).unwrap();
        (run.ready, run.since) = (None, BootTime(world.now.boot.0 - waited));
        orders(world, 1, &facts).iter().any(|order| order.contains("answers"))
    };
    assert!(!is_reported(&world, 5_000));
    let until = world.now.wall + Span::from_secs(60);
    set_maintenance(&mut world, Some(until));
    assert!(!is_reported(&world, 4_999));
    assert!(is_reported(&world, 5_000));
}
