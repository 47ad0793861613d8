//! Tests streams: events over several connections, logs, and simultaneous input and output of a program.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use scrap_schema::api::{EventsView, GrainState};
use scrap_schema::event::Event;
use scrap_schema::problem::{Code, Problem};

use crate::fake::{FakeNode, Reaction};
use crate::values::{ago, cluster, event, grain};
use crate::{command, json, ok, problem, run, run_with_stdin};

/// Returns events as a stream. Only the last event of an index has an id.
fn sse(events: &[(Event, bool)]) -> Vec<u8> {
    let mut text = ": here\n\n".to_owned();
    for (event, last) in events {
        let data = serde_json::to_string(event).unwrap();
        text.push_str(&format!("event: failover\ndata: {data}\n"));
        if *last {
            text.push_str(&format!("id: {}\n", event.index));
        }
        text.push('\n');
    }
    text.into_bytes()
}

fn stream(events: &[(Event, bool)], stay: bool) -> Reaction {
    Reaction::Stream { kind: "text/event-stream", bytes: sse(events), stay }
}

#[test]
fn event_stream_resumes_without_duplicates() {
    let node = FakeNode::start(|seen, before| match (seen.line.as_str(), before) {
        ("GET /v1/cluster", _) => ok(&cluster()),
        // This stream breaks off within index 12.
        ("GET /v1/events", 0) => {
            stream(&[(event(11, 0, "a"), true), (event(12, 0, "b"), false)], false)
        }
        ("GET /v1/events", 1) => {
            stream(&[(event(12, 0, "b"), false), (event(12, 1, "c"), true)], true)
        }
        _ => crate::empty_list(),
    });
    let home = tempfile::tempdir().unwrap();
    let args = ["events", "--follow", "--since", "10", "-o", "json"];
    let mut child = command(home.path(), &[&node.address], &args).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().take(3);
    let messages: Vec<String> =
        lines.map(|line| serde_json::from_str::<Event>(&line.unwrap()).unwrap().message).collect();
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(messages, ["a", "b", "c"]);
    let asked: Vec<String> = node
        .seen()
        .into_iter()
        .filter(|seen| seen.line == "GET /v1/events")
        .map(|seen| seen.headers["last-event-id"].clone())
        .collect();
    assert_eq!(asked, ["10", "11"]);
}

#[test]
fn follow_warns_about_missed_events() {
    let node =
        FakeNode::start(|seen, _| match seen.headers.get("last-event-id").map(String::as_str) {
            Some("10") => {
                let mut gone = Problem::new(Code::Gone, 410, "events before 40 are no longer kept");
                gone.oldest = Some(40);
                Reaction::Json(410, json(&gone))
            }
            Some("40") => stream(&[(event(41, 0, "new"), true)], true),
            _ => crate::empty_list(),
        });
    let home = tempfile::tempdir().unwrap();
    let args = ["events", "--follow", "--since", "10"];
    let mut child = command(home.path(), &[&node.address], &args).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    child.kill().unwrap();
    let ran = crate::command_output(child.wait_with_output().unwrap());
    assert!(line.ends_with("new\n"), "{line}");
    assert!(
        ran.stderr.contains("events after index 10 and up to 40 are no longer kept"),
        "{ran:?}"
    );
}

#[test]
fn events_since_a_time_are_listed() {
    let node = FakeNode::start(|_, _| {
        let old = Event { at: ago(3_600), ..event(10, 0, "old") };
        ok(&EventsView { events: vec![old, event(11, 0, "new")], index: 12, oldest: 0 })
    });
    // The second event is from 23:59:30.
    let ran = run(&[&node.address], &["events", "--since", "2026-11-20 23:59", "-o", "json"]);
    let view: EventsView = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!(view.events, [event(11, 0, "new")], "{ran:?}");
    assert_eq!(node.lines()[0], "GET /v1/events?limit=4294967295");
    assert_eq!(run(&[&node.address], &["events", "--since", "25:00"]).status, 2);
}

#[test]
fn stdin_and_stdout_of_a_program_flow_at_the_same_time() {
    let node = FakeNode::start(|_, _| Reaction::Echo(3));
    let home = tempfile::tempdir().unwrap();
    let args = ["exec", "--env", "A=b", "web", "--", "cat", "-n"];
    let mut child =
        command(home.path(), &[&node.address], &args).stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    // Each line is returned before the next one is written, so nothing waits for the end of stdin.
    for text in ["one\n", "two\n"] {
        stdin.write_all(text.as_bytes()).unwrap();
        let mut line = String::new();
        stdout.read_line(&mut line).unwrap();
        assert_eq!(line, text);
    }
    drop(stdin);
    let ran = crate::command_output(child.wait_with_output().unwrap());
    assert_eq!((ran.status, ran.stderr.as_str()), (3, "began\n"));
    assert_eq!(node.seen()[0].body, "{\"command\":[\"cat\",\"-n\"],\"env\":{\"A\":\"b\"}}\n");
}

#[test]
fn stdin_is_passed_whole() {
    let node = FakeNode::start(|_, _| Reaction::Echo(0));
    let input = "x".repeat(100_000);
    let ran = run_with_stdin(&[&node.address], &["exec", "web", "--", "cat"], input.as_bytes());
    assert_eq!(ran.status, 0);
    assert_eq!(ran.stdout, input);
}

#[test]
fn rejected_attempts_read_no_stdin() {
    let node = FakeNode::start(|seen, before| match (seen.line.as_str(), before) {
        ("POST /v1/grains/web/exec", 0) => problem(Code::Unavailable, 503, "the node is starting"),
        ("POST /v1/grains/web/exec", _) => Reaction::Echo(0),
        _ => crate::empty_list(),
    });
    let input = "x".repeat(100_000);
    let ran = run_with_stdin(&[&node.address], &["exec", "web", "--", "cat"], input.as_bytes());
    assert_eq!((ran.status, ran.stdout.len()), (0, input.len()), "{}", ran.stderr);
    assert_eq!(node.lines().len(), 2);
}

#[test]
fn program_waits_for_a_moving_grain_and_is_started_once() {
    let exec = |state: GrainState, second: fn() -> Reaction| {
        let node = FakeNode::start(move |seen, before| match (seen.line.as_str(), before) {
            ("POST /v1/grains/web/exec", 0) => problem(Code::NotRunning, 409, "it does not run"),
            ("POST /v1/grains/web/exec", _) => second(),
            ("GET /v1/grains/web", _) => {
                let mut web = grain("web");
                web.status.state = state;
                ok(&web)
            }
            _ => crate::empty_list(),
        });
        let args = ["exec", "--wait", "1m", "web", "--", "cat"];
        let ran = run_with_stdin(&[&node.address], &args, b"input");
        let attempts = node.lines().iter().filter(|line| line.starts_with("POST")).count();
        (ran.status, ran.stdout, attempts)
    };
    let echo = || Reaction::Echo(0);
    assert_eq!(exec(GrainState::Moving, echo), (0, "input".to_owned(), 2));
    assert_eq!(exec(GrainState::Stopped, echo), (125, String::new(), 1));
    // The connection breaks after the request, so the program may run.
    assert_eq!(exec(GrainState::Moving, || Reaction::Drop), (125, String::new(), 2));
}

#[test]
fn exec_exits_with_126_when_program_cannot_run() {
    let end = br#"{"status":null,"error":"no such program"}"#;
    let length = u32::try_from(end.len()).unwrap().to_be_bytes();
    let bytes = [&[3][..], &length, end].concat();
    let node = FakeNode::start(move |_, _| Reaction::Stream {
        kind: "application/octet-stream",
        bytes: bytes.clone(),
        stay: false,
    });
    let ran = run(&[&node.address], &["exec", "web", "--", "x"]);
    assert_eq!((ran.status, ran.stderr.as_str()), (126, "error: no such program\n"));
    let end = br#"{"status":127,"error":"the program `x` is not there"}"#;
    let length = u32::try_from(end.len()).unwrap().to_be_bytes();
    let bytes = [&[3][..], &length, end].concat();
    let node = FakeNode::start(move |_, _| Reaction::Stream {
        kind: "application/octet-stream",
        bytes: bytes.clone(),
        stay: false,
    });
    let ran = run(&[&node.address], &["exec", "web", "--", "x"]);
    assert_eq!((ran.status, ran.stderr.as_str()), (127, "error: the program `x` is not there\n"));
}

#[test]
fn logs_are_passed_as_they_are() {
    let bytes = b"raw \x1b[31m\xff bytes\n".to_vec();
    let sent = bytes.clone();
    let node = FakeNode::start(move |_, _| Reaction::Stream {
        kind: "text/plain",
        bytes: sent.clone(),
        stay: false,
    });
    let home = tempfile::tempdir().unwrap();
    let output =
        command(home.path(), &[&node.address], &["logs", "web", "--tail", "5"]).output().unwrap();
    assert_eq!(output.stdout, bytes);
    assert_eq!(node.lines(), ["GET /v1/grains/web/logs?tail=5"]);
}

#[test]
fn followed_logs_follow_the_grain() {
    let text = |text: &str| Reaction::Stream {
        kind: "text/plain",
        bytes: text.as_bytes().to_vec(),
        stay: false,
    };
    let node = FakeNode::start(move |seen, before| match (seen.line.as_str(), before) {
        ("GET /v1/grains/web/logs?follow=true", _) => text("on ada\n"),
        ("GET /v1/grains/web/logs?tail=0&follow=true", _) => text("on bob\n"),
        ("GET /v1/grains/web", 0) => ok(&grain("web")),
        ("GET /v1/grains/web", _) => {
            let mut web = grain("web");
            web.status.state = scrap_schema::api::GrainState::Stopped;
            ok(&web)
        }
        _ => crate::empty_list(),
    });
    let ran = run(&[&node.address], &["logs", "-f", "web"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "on ada\non bob\n"), "{ran:?}");
    assert!(ran.stderr.contains("some lines may be missing"), "{ran:?}");
}

#[test]
fn followed_log_continues_where_the_grain_has_moved() {
    let text = |epoch: &str, text: &str| {
        Reaction::With(200, vec![("x-scrap-epoch", epoch.to_owned())], text.to_owned())
    };
    let node = FakeNode::start(move |seen, before| match (seen.line.as_str(), before) {
        ("GET /v1/grains/web/logs?tail=1&follow=true&timestamps=true", _) => text("3", "on ada\n"),
        ("GET /v1/grains/web/logs?after=3&follow=true&timestamps=true", _) => text("4", "on bob\n"),
        // Its epoch is 4.
        ("GET /v1/grains/web", 0) => ok(&grain("web")),
        ("GET /v1/grains/web", _) => {
            let mut web = grain("web");
            web.status.state = scrap_schema::api::GrainState::Stopped;
            ok(&web)
        }
        _ => crate::empty_list(),
    });
    let ran = run(&[&node.address], &["logs", "-f", "-t", "--tail", "1", "web"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "on ada\non bob\n"), "{ran:?}");
    assert_eq!(ran.stderr, "");
}

#[test]
fn log_without_the_part_of_a_node_has_a_note() {
    let node = FakeNode::start(|_, _| {
        Reaction::With(200, vec![("x-scrap-missing", "ada,cy".to_owned())], "new\n".to_owned())
    });
    let ran = run(&[&node.address], &["logs", "web"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "new\n"), "{ran:?}");
    assert_eq!(ran.stderr, "earlier output from ada, cy is missing: no answer\n");
}

#[test]
fn log_of_the_daemon_is_that_of_the_answering_node_by_default() {
    let text = |text: &str| Reaction::With(200, Vec::new(), text.to_owned());
    let node = FakeNode::start(move |seen, _| match seen.line.as_str() {
        "GET /v1" => ok(&serde_json::json!({
            "version": "0.1.1", "api": "v1", "extensions": [], "cluster": "home", "clusterId": "1",
            "node": "ada"
        })),
        "GET /v1/nodes/ada/logs?tail=1" => text("log of ada\n"),
        "GET /v1/nodes/bob/logs" => text("log of bob\n"),
        _ => crate::empty_list(),
    });
    let ran = run(&[&node.address], &["node", "logs", "--tail", "1"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "log of ada\n"), "{ran:?}");
    let ran = run(&[&node.address], &["node", "logs", "bob"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "log of bob\n"), "{ran:?}");
}
