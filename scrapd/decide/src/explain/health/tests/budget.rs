//! Tests of the warnings about downtime budgets.

use scrap_schema::availability::{Availability, OutageCause, OutageReport};
use scrap_schema::command::{ApplyItem, Command};
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::spec::{FailoverMode, Policy};
use scrap_schema::unit::Span;

use super::world::{Fixture, at};
use crate::explain::health::apply_notes;
use crate::fixture::WEB;

fn policy(budget: u64) -> Policy {
    let (downtime, resolution) = (Span::from_secs(budget), Span::from_secs(2));
    Policy { availability: Some(Availability { downtime, resolution }), ..Policy::standard() }
}

#[test]
fn status_warns_from_80_percent_of_the_budget() {
    for (down_ms, expected) in [
        (79_999, None),
        (80_000, Some("grain web was down for 80 s this month, 80 % of its budget of 100s")),
        (100_001, Some("grain web was down for 101 s this month, more than its budget of 100s")),
    ] {
        let mut world = Fixture::with_web();
        let (name, policy) = (Policy::standard_name(), policy(100));
        world.state.apply_ok(Command::PutPolicy { name, if_index: None, policy });
        world.state.now = at(200_000);
        let (begin, end, cause) = (at(0).wall, Some(at(down_ms).wall), OutageCause::Crash);
        let outages = vec![OutageReport { grain: WEB, epoch: Epoch(1), begin, end, cause }];
        world.state.apply_ok(Command::RecordOutages { node: NodeId(1), outages });
        let reasons = world.reasons();
        assert_eq!(reasons.iter().find(|it| it.contains("budget")).map(String::as_str), expected);
    }
}

#[test]
fn apply_warns_if_one_failover_exceeds_the_budget() {
    let world = Fixture::new();
    for (budget, after, mode, expected) in [
        (181, 180, FailoverMode::Auto, None),
        (180, 180, FailoverMode::Auto, Some("takes 3m")),
        (15, 0, FailoverMode::Auto, Some("takes 19s")),
        (15, 180, FailoverMode::Manual, None),
    ] {
        let mut policy = policy(budget);
        (policy.failover.after, policy.failover.mode) = (Span::from_secs(after), mode);
        let items = [ApplyItem::Policy { name: "mail".parse().unwrap(), policy }];
        let result = serde_json::json!({"kind": "Policy", "name": "mail", "action": "created"});
        let results = [serde_json::from_value(result).unwrap()];
        let notes = world
            .with_view_input(|input| apply_notes(input, input.cluster, &items, &results, true));
        assert_eq!(notes.len(), expected.iter().len(), "{notes:?}");
        assert!(notes.iter().zip(expected).all(|(note, part)| note.contains(part)), "{notes:?}");
    }
}
