//! Tests how the results of health checks are counted.

use super::super::update::{CheckFailure, HealthCheckResult};
use super::*;

fn closed_port(service: Option<&str>) -> Result<(), CheckFailure> {
    let why = "port 80 is closed".to_owned();
    Err(CheckFailure { why, service: service.map(str::to_owned), is_service_unknown: false })
}

#[test]
fn failures_are_counted_from_zero_after_one_that_does_not_count() {
    let mut state = AgentState::default();
    state.apply_update(Update::Started(WEB, Epoch(1), false));
    for (counts, failing) in [(true, 1), (true, 2), (false, 0), (true, 1)] {
        let (result, at) = (closed_port(None), Timestamp(5));
        let checked = HealthCheckResult { start: 1, generation: 1, result, counts, at };
        state.apply_update(Update::Health(WEB, checked));
        assert_eq!(state.facts.runs[&WEB].failing, failing);
    }
}

/// Otherwise a corrected check would restart the grain because of the failures of the earlier one.
#[test]
fn failures_are_counted_from_zero_after_a_change_of_the_spec() {
    let mut state = AgentState::default();
    state.apply_update(Update::Started(WEB, Epoch(1), false));
    for (generation, failing) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let (result, at) = (closed_port(None), Timestamp(5));
        let checked = HealthCheckResult { start: 1, generation, result, counts: true, at };
        state.apply_update(Update::Health(WEB, checked));
        assert_eq!(state.facts.runs[&WEB].failing, failing);
    }
}

#[test]
fn program_that_ended_has_to_answer_again() {
    let mut state = AgentState::default();
    state.apply_update(Update::Started(WEB, Epoch(1), false));
    let mut list = |instance_state, restarts| {
        let (generation, at) = (1, Timestamp(5));
        let checked = HealthCheckResult { start: 1, generation, result: Ok(()), counts: true, at };
        state.apply_update(Update::Health(WEB, checked));
        let mut listing = listing_of(instance_state);
        listing.instances[0].restarts = restarts;
        state.apply_update(Update::Instances(listing, state.changes));
        let run = &state.facts.runs[&WEB];
        (run.exits, run.ready.is_some(), run.up_since.is_some())
    };
    assert_eq!(list(InstanceState::Running, 0), (0, true, true));
    assert_eq!(list(InstanceState::BackingOff, 0), (1, false, false));
    assert_eq!(list(InstanceState::Running, 1), (1, true, true));
    // It has ended and was started again between two listings.
    assert_eq!(list(InstanceState::Running, 2), (2, false, true));
}

#[test]
fn restarted_services_are_known_until_the_grain_is_healthy() {
    let mut state = AgentState::default();
    let check = |state: &mut AgentState, start, result| {
        let (generation, at) = (1, Timestamp(5));
        let checked = HealthCheckResult { start, generation, result, counts: true, at };
        state.apply_update(Update::Health(WEB, checked));
    };
    let restarted = |state: &AgentState| state.facts.runs[&WEB].restarted_services.len();
    state.apply_update(Update::Started(WEB, Epoch(1), false));
    check(&mut state, 1, closed_port(Some("db")));
    let run = &state.facts.runs[&WEB];
    assert_eq!((run.failing, run.failed_service.as_deref()), (1, Some("db")));
    state.apply_update(Update::ServiceRestarted(WEB, "db".to_owned(), Ok(())));
    assert_eq!((state.facts.runs[&WEB].failing, restarted(&state)), (0, 1));
    // The service is not restarted again if the restart of the grain does not help either.
    state.apply_update(Update::Stopped(WEB, StopReason::Unhealthy, StopOutcome::Ended));
    state.apply_update(Update::Started(WEB, Epoch(1), false));
    assert_eq!(restarted(&state), 1);
    check(&mut state, 2, Ok(()));
    assert_eq!(restarted(&state), 0);
}

#[test]
fn health_check_of_an_earlier_start_is_ignored() {
    let mut state = AgentState::default();
    state.apply_update(Update::Started(WEB, Epoch(1), false));
    let checked = |start, result| {
        let (generation, at) = (1, Timestamp(5));
        HealthCheckResult { start, generation, result, counts: true, at }
    };
    state.apply_update(Update::Health(WEB, checked(0, Ok(()))));
    assert_eq!(state.facts.runs[&WEB].ready, None);
    state.apply_update(Update::Health(WEB, checked(1, closed_port(None))));
    assert_eq!((state.facts.runs[&WEB].healthy, state.facts.runs[&WEB].failing), (Some(false), 1));
    state.apply_update(Update::Health(WEB, checked(1, Ok(()))));
    let run = &state.facts.runs[&WEB];
    assert_eq!((run.ready, run.failing, &run.health_error), (Some(Timestamp(5)), 0, &None));
    state.apply_update(Update::Stopped(WEB, StopReason::Unhealthy, StopOutcome::Ended));
    state.apply_update(Update::Health(WEB, checked(1, Ok(()))));
    assert_eq!(state.facts.runs[&WEB].healthy, None, "a stopped grain has no health");
}
