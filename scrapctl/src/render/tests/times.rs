//! Tests that the times in messages of the cluster are shown in the local time zone.

use scrap_schema::audit::AuditEntry;
use scrap_schema::operation::{OperationBlocker, OperationState};
use scrap_schema::problem::{Code, Problem};

use super::*;
use crate::failure::CommandFailure;
use crate::render::{audit, failure, operations};

/// Returns a message with a time, as the cluster writes it.
fn message() -> String {
    "until 2026-11-21T09:00:00.000Z".to_owned()
}

fn waiting() -> WaitingView {
    WaitingView { subject: "grain web".to_owned(), reason: message(), hint: Some(message()) }
}

fn status_text(clock: &LocalClock) -> String {
    let cluster = ClusterView {
        reasons: vec![message()],
        notices: vec![message()],
        waiting: vec![waiting()],
        ..cluster()
    };
    status::text(&cluster, false, false, clock, PLAIN)
}

fn grain_text(clock: &LocalClock) -> String {
    let mut grain = grain_with_problems();
    grain.status.conditions[0].message = message();
    grain.status.copies[0].problem = Some(message());
    grain.status.limits_error = Some(message());
    grain.status.waiting = Some(waiting());
    crate::render::grain_details::info(&grain, clock, PLAIN)
}

fn node_text(clock: &LocalClock) -> String {
    let mut node = node("ada");
    (node.status.runtime, node.status.network) = (Some(message()), vec![message()]);
    nodes::info(&node, clock, PLAIN)
}

fn plan_text(clock: &LocalClock) -> String {
    let (refused, hint) = (Some(message()), Some(message()));
    let dry = DryRun { steps: vec![message()], refused, hint, ..DryRun::default() };
    plan::text(&dry, clock, PLAIN)
}

fn progress_text(clock: &LocalClock) -> String {
    let needs = OperationBlocker {
        kind: "x".to_owned(),
        what: message(),
        look: "scrapctl info web".to_owned(),
        cancel: None,
    };
    let operation = OperationView { waiting: Some(waiting()), needs: Some(needs), ..operation() };
    operations::changes_since(None, &operation, clock, PLAIN).join("\n")
}

fn result_text(clock: &LocalClock) -> String {
    let mut failed = ended(OperationState::Failed);
    (failed.summary.message, failed.summary.hint) = (message(), Some(message()));
    operations::end(&failed, clock, PLAIN)
}

fn failure_text(clock: &LocalClock) -> String {
    let problem = Problem::new(Code::NotFound, 404, message()).with_hint(message());
    let (problem, server) = (Box::new(problem), "ada:7272".to_owned());
    let failure = CommandFailure::Problem { problem, server, repeated: false };
    failure::text(&failure, false, clock, PLAIN)
}

fn audit_text(clock: &LocalClock) -> String {
    let entry = AuditEntry {
        index: 1,
        place: 0,
        at: NOW,
        by: "root on ada".to_owned(),
        what: message(),
        before: None,
        after: None,
        refused: Some(message()),
        reported: false,
        times: 1,
        chain: String::new(),
    };
    audit::grid(&[entry], clock, PLAIN).table(&ListArgs::default(), false, PLAIN).unwrap()
}

#[test]
fn times_in_messages_are_local() {
    let zone = jiff::tz::TimeZone::fixed(jiff::tz::offset(2));
    let clock = LocalClock { now: NOW, zone };
    for (text, messages) in [
        (status_text(&clock), 4),
        (grain_text(&clock), 5),
        (node_text(&clock), 2),
        (plan_text(&clock), 3),
        (progress_text(&clock), 3),
        (result_text(&clock), 2),
        (failure_text(&clock), 2),
        (audit_text(&clock), 2),
    ] {
        let local = text.matches("until 2026-11-21 11:00:00").count();
        assert_eq!((local, text.contains('Z')), (messages, false), "{text}");
    }
}

#[test]
fn trash_shows_which_of_the_grains_with_one_name_was_removed_when() {
    let mut web = grain("web");
    web.status.state = GrainState::Trashed;
    web.status.trashed_until = Some(NOW);
    table(
        &grains::trash(&[web], &clock(), PLAIN),
        false,
        expect![[r#"
        NAME  NODE     DISK  ID                          REMOVED              KEPT-UNTIL
        web   ada   120M/1G  00000000000000000000000005  2026-11-14 00:00:00  2026-11-21 00:00:00
    "#]],
    );
}
