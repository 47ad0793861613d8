//! Tests of how the maintenance of a grain and its restarts are shown.

use scrap_schema::node::NodeRestart;
use scrap_schema::unit::Span;

use super::*;

#[test]
fn maintenance_and_restarts_by_health_checks_are_shown() {
    let mut grain = grain("xmpp");
    grain.status.maintenance = Some(MaintenanceView {
        since: ago(1_080),
        until: ago(-2_520),
        left_ms: 2_520_000,
        by: "kim@desk".to_owned(),
    });
    grain.status.last_health_restart = Some(HealthRestartView {
        at: ago(3_600),
        service: Some("prosody".to_owned()),
        why: "port 5222 is closed".to_owned(),
    });
    let info = crate::render::grain_details::info(&grain, &clock(), PLAIN);
    for lines in [
        "  maintenance until 2026-11-21 00:42:00 (42 min left), by kim@desk\n",
        "last restart by a health check\n  2026-11-20 23:00:00  service prosody: port 5222 is closed\n",
    ] {
        assert!(info.contains(lines), "{info}");
    }
    let columns = ListArgs { columns: vec!["state".to_owned()], ..ListArgs::default() };
    let grid = grains::grid(&[grain], PLAIN);
    let states = "STATE\nrunning, maintenance 42m left\n";
    assert_eq!(grid.table(&columns, false, PLAIN).unwrap(), states);
    assert_eq!(grid.csv(&columns).unwrap(), "state\nrunning\n");
}

#[test]
fn grain_runs_since_its_node_has_restarted_it() {
    let mut grain = grain("xmpp");
    let (at, why) = (clock().now - Span::from_secs(20), "its machine rebooted".to_owned());
    grain.status.last_node_restart = Some(NodeRestart { at, why, count: 1 });
    for (restarts, expected) in [(1, "running for 20 s\n"), (2, "before the restarts\n")] {
        grain.status.usage.as_mut().unwrap().restarts = restarts;
        let text = crate::render::grain_details::info(&grain, &clock(), PLAIN);
        assert!(text.contains(expected), "{text}");
        assert!(text.contains("  restarted   20 s ago, because its machine rebooted\n"), "{text}");
    }
}
