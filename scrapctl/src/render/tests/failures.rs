//! Golden tests for error messages.

use expect_test::{Expect, expect};
use scrap_schema::operation::OperationState;
use scrap_schema::problem::{Candidate, Code, FieldError, Problem};

use super::{PLAIN, clock};
use crate::failure::{CommandFailure, NodeAttempt};
use crate::render::failure::text;
use crate::values::*;

#[expect(clippy::needless_pass_by_value, reason = "callers write the expected output inline")]
fn check(failure: CommandFailure, verbose: bool, exit: u8, expected: Expect) {
    expected.assert_eq(&text(&failure, verbose, &clock(), PLAIN));
    assert_eq!(failure.exit(), exit);
}

fn rejection(problem: Problem) -> CommandFailure {
    CommandFailure::Problem {
        problem: Box::new(problem),
        server: "ada:7272".to_owned(),
        repeated: false,
    }
}

fn attempt(server: &str, outcome: &str, problem: Option<Problem>) -> NodeAttempt {
    NodeAttempt {
        server: server.to_owned(),
        outcome: outcome.to_owned(),
        connected: !outcome.starts_with("cannot"),
        problem: problem.map(Box::new),
    }
}

#[test]
fn rejection_lists_candidates() {
    let mut problem = Problem::new(Code::NoPlacement, 409, "no node can take grain `web`")
        .with_hint("undrain with `scrapctl node undrain bob`, or lower `memory` in its spec");
    problem.request_id = Some("01k2".to_owned());
    let candidate = |node: &str, reasons: &[&str]| Candidate {
        node: name(node),
        reasons: reasons.iter().map(|reason| (*reason).to_owned()).collect(),
    };
    problem.candidates =
        vec![candidate("bob", &["draining"]), candidate("cy", &["needs 512 MiB more memory"])];
    check(
        rejection(problem.clone()),
        false,
        7,
        expect![[r#"
        error: no node can take grain `web`
          bob: draining
          cy: needs 512 MiB more memory
          hint: undrain with `scrapctl node undrain bob`, or lower `memory` in its spec
    "#]],
    );
    check(
        rejection(problem),
        true,
        7,
        expect![[r#"
        error: no node can take grain `web`
          bob: draining
          cy: needs 512 MiB more memory
          ada:7272 answered 409 no-placement, request 01k2
          hint: undrain with `scrapctl node undrain bob`, or lower `memory` in its spec
    "#]],
    );
}

#[test]
fn manifest_errors_name_file_line_and_column() {
    let fault = FieldError {
        line: Some(7),
        column: Some(3),
        ..FieldError::new("/spec/memroy", "there is no key `memroy` here")
            .with_hint("did you mean `memory`?")
    };
    let faults = vec![("web.yaml".to_owned(), fault)];
    check(
        CommandFailure::Manifests { faults },
        false,
        2,
        expect![[r#"
        error: the manifest is invalid; nothing was changed
          web.yaml:7:3: there is no key `memroy` here
            did you mean `memory`?
    "#]],
    );
}

#[test]
fn unreachable_servers_are_reported() {
    let tried = vec![
        attempt("ada:7272", "cannot be reached (connection refused)", None),
        attempt("bob:7272", "did not answer within 8 s", None),
    ];
    check(
        CommandFailure::Unreachable { tried: tried.clone(), sent: false },
        false,
        6,
        expect![[r#"
            error: no node answers
              ada:7272: cannot be reached (connection refused)
              bob:7272: did not answer within 8 s
              hint: use --stale to read the state of one node, which may be outdated
        "#]],
    );
    check(
        CommandFailure::Unreachable { tried, sent: true },
        false,
        6,
        expect![[r#"
        error: no node answers
          ada:7272: cannot be reached (connection refused)
          bob:7272: did not answer within 8 s
          hint: the request may have been executed; check before you repeat it: scrapctl op ls
    "#]],
    );
}

#[test]
fn rejected_retry_does_not_deny_the_first_attempt() {
    let tried = vec![attempt("ada:7272", "nothing was changed: there is no majority", None)];
    check(
        CommandFailure::Unreachable { tried, sent: true },
        false,
        6,
        expect![[r#"
            error: no node answers
              ada:7272: a retry was rejected: there is no majority
              hint: the request may have been executed; check before you repeat it: scrapctl op ls
        "#]],
    );
}

#[test]
fn missing_leader_is_reported() {
    let problem =
        Problem::new(Code::NoLeader, 503, "no leader for 12 s, 2 of 3 voters do not answer");
    let tried = vec![attempt("ada:7272", "no leader for 12 s", Some(problem))];
    check(
        CommandFailure::Unreachable { tried, sent: false },
        false,
        6,
        expect![[r#"
            error: the cluster has no leader
              ada:7272: no leader for 12 s
              hint: use --stale to read the state of one node, which may be outdated
        "#]],
    );
}

#[test]
fn failed_operation_is_reported() {
    let mut failed = ended(OperationState::Failed);
    failed.summary.message = "cy did not start it".to_owned();
    failed.summary.downtime_ms = None;
    failed.summary.hint = Some("it runs on ada as before".to_owned());
    check(
        CommandFailure::Operations {
            operations: vec![failed],
            logs: Vec::new(),
            hints: vec!["remove it with `scrapctl rm mail-alice`".to_owned()],
        },
        false,
        8,
        expect![[r#"
        error: mail-alice: migrate failed in 7.0 s: cy did not start it
          hint: it runs on ada as before
          hint: remove it with `scrapctl rm mail-alice`
    "#]],
    );
}

#[test]
fn interrupted_operation_continues() {
    let operations = vec![scrap_schema::id::OperationId(9)];
    check(
        CommandFailure::Interrupted { operations: operations.clone() },
        false,
        130,
        expect![[r#"
        error: interrupted
          operation 00000000000000000000000009 continues; follow it with: scrapctl op attach 00000000000000000000000009
    "#]],
    );
    let what = "the time limit of --timeout has expired".to_owned();
    check(
        CommandFailure::Timeout { what, operations },
        false,
        124,
        expect![[r#"
        error: the time limit of --timeout has expired
          operation 00000000000000000000000009 continues; follow it with: scrapctl op attach 00000000000000000000000009
    "#]],
    );
}

#[test]
fn rejection_after_lost_response_mentions_earlier_attempt() {
    let problem = Problem::new(Code::Changed, 412, "grain `web` was changed meanwhile");
    let server = "bob:7272".to_owned();
    let failure = CommandFailure::Problem { problem: Box::new(problem), server, repeated: true };
    check(
        failure,
        true,
        5,
        expect![[r#"
        error: grain `web` was changed meanwhile
          an earlier attempt got no response; it may have been executed
          bob:7272 answered 412 precondition-failed, request unknown
    "#]],
    );
}

#[test]
fn local_errors_have_one_line() {
    let message = "invalid configuration `c.toml`\nline 3: \x1b[31m".to_owned();
    check(
        CommandFailure::Usage { message, hint: None },
        false,
        2,
        expect![[r#"
        error: invalid configuration `c.toml`
          line 3: \u{1b}[31m
    "#]],
    );
}

#[test]
fn closed_pipe_is_not_an_error() {
    let error = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
    let failure = CommandFailure::Stdout(error);
    assert!(failure.is_silent());
    assert_eq!(failure.exit(), 0);
    let full = CommandFailure::Stdout(std::io::Error::from(std::io::ErrorKind::StorageFull));
    assert!(!full.is_silent());
    assert_eq!(full.exit(), 1);
}
