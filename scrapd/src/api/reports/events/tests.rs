//! Tests of event lists and streams: where they begin, where `limit` ends them, and which events are no longer kept.

use scrap_schema::access::Role;
use scrap_schema::codes::Values;
use scrap_schema::event::Severity;
use scrap_schema::time::Timestamp;

use super::*;
use crate::api::access::principal::PrincipalSource;

/// Returns a client that may see all events.
fn unrestricted_client() -> Principal {
    let (role, grains) = (Some(Role::Viewer), Default::default());
    Principal {
        role,
        grains,
        who: "root".to_owned(),
        account: "root".to_owned(),
        source: PrincipalSource::User(0),
    }
}

/// Returns a state with the same number of events at each of these log indexes.
fn cluster(indexes: std::ops::RangeInclusive<u64>, events_per_index: u32) -> Cluster {
    let mut cluster = Cluster::default();
    for index in indexes {
        cluster.index = index;
        for place in 0..events_per_index {
            let event = Event {
                index,
                place,
                at: Timestamp(0),
                topic: if place == 0 { Topic::Node } else { Topic::Grain },
                severity: Severity::Info,
                grain: None,
                node: None,
                operation: None,
                message: String::new(),
                code: None,
                subject: None,
                values: Values::default(),
                hint: None,
            };
            cluster.events.insert((index, place), Arc::new(event));
        }
    }
    cluster
}

/// Checks which events a list contains, and after which index the client continues.
#[track_caller]
fn check(since: Option<u64>, limit: usize, expected: &[(u64, u32)], next_since: u64) {
    let state = cluster(1..=4, 2);
    let all = visible_events_after(&state, &unrestricted_client(), since);
    let view = list(&state, all, since, limit, EventFilter::default());
    let found: Vec<_> = view.events.iter().map(|event| (event.index, event.place)).collect();
    assert_eq!((found.as_slice(), view.index), (expected, next_since));
}

#[test]
fn list_begins_after_the_given_index() {
    check(Some(2), 100, &[(3, 0), (3, 1), (4, 0), (4, 1)], 4);
    check(Some(4), 100, &[], 4);
}

#[test]
fn limit_never_separates_events_of_one_index() {
    check(Some(0), 1, &[(1, 0), (1, 1)], 1);
    check(Some(0), 2, &[(1, 0), (1, 1)], 1);
    check(Some(0), 3, &[(1, 0), (1, 1), (2, 0), (2, 1)], 2);
}

#[test]
fn limit_zero_skips_no_event() {
    check(Some(2), 0, &[], 2);
    check(Some(4), 0, &[], 4);
}

#[test]
fn list_without_since_contains_the_newest_events() {
    check(None, 2, &[(4, 0), (4, 1)], 4);
}

#[test]
fn every_index_is_accepted_before_the_first_removal() {
    let state = cluster(5..=9, 1);
    assert_eq!(oldest_index(&state), 0);
    assert!(check_retention(&state, 0).is_ok());
}

#[test]
fn expired_index_returns_gone_with_the_oldest_index() {
    let mut old = cluster(1_000..=1_000 + EVENTS_MAX as u64, 1);
    old.events.pop_first();
    assert_eq!(oldest_index(&old), 1_001);
    assert!(check_retention(&old, 1_000).is_ok());
    let problem = check_retention(&old, 999).unwrap_err().problem;
    assert_eq!((problem.status, problem.code, problem.oldest), (410, Code::Gone, Some(1_001)));
}

#[test]
fn oldest_skips_an_index_with_removed_events() {
    let mut old = cluster(1_000..=1_000 + EVENTS_MAX as u64 / 2, 2);
    while old.events.len() > EVENTS_MAX {
        old.events.pop_first();
    }
    assert!(old.events.first_key_value().is_some_and(|((_, place), _)| *place == 0));
    old.events.pop_first();
    old.events.insert((9_999_999, 0), old.events.values().next().unwrap().clone());
    let first = *old.events.first_key_value().unwrap().0;
    assert_eq!((first.1, oldest_index(&old)), (1, first.0 + 1));
}

#[test]
fn stream_skips_events_that_it_already_contains() {
    let state = cluster(1..=3, 2);
    let events_at = |index: u64| {
        visible_events_after(&state, &unrestricted_client(), Some(index - 1))
            .into_iter()
            .take(2)
            .collect::<Vec<_>>()
    };
    let mut cursor = EventCursor { last: 1, ..EventCursor::default() };
    cursor.take(&events_at(1));
    assert!(cursor.ready.is_empty(), "the stream already contains index 1");
    cursor.take(&events_at(2));
    cursor.take(&events_at(2));
    cursor.take(&events_at(3));
    assert_eq!((cursor.ready.len(), cursor.last), (4, 3));
}
