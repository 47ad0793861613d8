//! Tests unreachable nodes, nodes that fail during a request, and clusters without a leader: which requests are
//! repeated.

use scrap_schema::api::NodeView;
use scrap_schema::problem::Code;

use crate::fake::{FakeNode, Reaction, unused_address};
use crate::values::{cluster, name, node, operation};
use crate::{accepted, empty_list, ok, problem, run, run_in, tls_proxy};

fn healthy_node() -> FakeNode {
    FakeNode::start(|_, _| ok(&cluster()))
}

#[test]
fn client_tries_next_node_when_one_is_unreachable() {
    let good = healthy_node();
    let ran = run(&[&unused_address(), &good.address], &["status"]);
    assert_eq!((ran.status, ran.stderr.as_str()), (0, ""));
    assert!(ran.stdout.starts_with("home   HEALTHY"), "{ran:?}");
}

#[test]
fn node_that_is_off_does_not_use_up_a_short_timeout() {
    // No process accepts the connection, so the TLS handshake gets no response.
    let off = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (off, good) = (off.local_addr().unwrap().to_string(), healthy_node());
    let ran = run(&[&off, &good.address], &["status", "--timeout", "2s"]);
    assert_eq!((ran.status, ran.stderr.as_str()), (0, ""));
}

#[test]
fn client_exits_with_6_when_no_node_responds() {
    let gone = unused_address();
    let ran = run(&[&gone], &["status"]);
    expect_test::expect![[r#"
        exit 6
        -- stderr
        error: no node answers
          [node 0]: cannot be reached (connection refused)
          hint: check that scrapd is running, or use other nodes with --server or `scrapctl context add NAME ADDRESS`
    "#]].assert_eq(&ran.all(&[&gone]));
}

#[test]
fn write_is_retried_with_same_key_when_response_is_lost() {
    let dying = FakeNode::start(|_, _| Reaction::Drop);
    let good = FakeNode::start(|_, _| accepted(&operation()));
    let ran = run(&[&dying.address, &good.address], &["stop", "web", "--no-wait"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "00000000000000000000000009\n"), "{ran:?}");
    let (first, second) = (&dying.seen()[0], &good.seen()[0]);
    assert_eq!(first.line, "POST /v1/grains/web/stop");
    assert_eq!(second.line, first.line);
    assert_eq!(second.headers["idempotency-key"], first.headers["idempotency-key"]);
    assert_eq!(first.headers["idempotency-key"].len(), 36);
}

#[test]
fn every_write_has_a_key_of_its_own() {
    let good = FakeNode::start(|_, _| accepted(&operation()));
    let ran = run(&[&good.address], &["stop", "a", "b", "--no-wait"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    let keys: Vec<_> = good.seen().iter().map(|it| it.headers["idempotency-key"].clone()).collect();
    assert_eq!(keys.len(), 2);
    assert_ne!(keys[0], keys[1]);
}

#[test]
fn truncated_response_is_requested_again() {
    let cut = FakeNode::start(|_, _| Reaction::Cut("{\"name\":".to_owned()));
    let good = healthy_node();
    let ran = run(&[&cut.address, &good.address], &["status"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_eq!(cut.seen().len(), 1);
}

#[test]
fn client_tries_next_node_when_one_hangs() {
    let hanging = FakeNode::start(|_, _| Reaction::Silence);
    let good = FakeNode::start(|_, _| accepted(&operation()));
    let ran = run(&[&hanging.address, &good.address], &["stop", "web", "--no-wait"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_eq!((hanging.seen().len(), good.seen().len()), (1, 1));
}

#[test]
fn request_is_repeated_until_there_is_a_leader() {
    let node = FakeNode::start(|_, before| match before {
        0 | 1 => problem(Code::NoLeader, 503, "an election is going on"),
        _ => ok(&cluster()),
    });
    let ran = run(&[&node.address], &["status", "-o", "json"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_eq!(node.lines(), ["GET /v1/cluster"; 3]);
}

#[test]
fn rejected_request_is_not_repeated() {
    let refusing =
        FakeNode::start(|_, _| problem(Code::Busy, 409, "another operation works on web"));
    let other = FakeNode::start(|_, _| accepted(&operation()));
    let ran = run(&[&refusing.address, &other.address], &["stop", "web"]);
    assert_eq!(ran.status, 5, "{ran:?}");
    assert_eq!(ran.stderr, "error: another operation works on web\n");
    assert_eq!((refusing.seen().len(), other.seen().len()), (1, 0));
}

#[test]
fn exec_does_not_start_program_twice() {
    let dying = FakeNode::start(|_, _| Reaction::Drop);
    let other = FakeNode::start(|_, _| Reaction::Echo(0));
    let ran = run(&[&dying.address, &other.address], &["exec", "web", "--", "true"]);
    assert_eq!(ran.status, 125, "{ran:?}");
    assert!(ran.stderr.contains("the request may have been executed"), "{ran:?}");
    assert!(other.seen().is_empty());
}

#[test]
fn known_nodes_replace_an_unreachable_server() {
    let home = tempfile::tempdir().unwrap();
    let second = FakeNode::start(|_, _| ok(&cluster()));
    let mut bob: NodeView = node("bob");
    bob.status.addresses.api = second.address.clone();
    // The first node responds once and fails every later request.
    let first = FakeNode::start(move |seen, before| match (seen.line.as_str(), before) {
        ("GET /v1/nodes?stale=true", _) => ok(&vec![bob.clone()]),
        (_, 0) => ok(&cluster()),
        _ => Reaction::Drop,
    });
    let pass = tls_proxy::connection_string(&[&first.address]);
    assert_eq!(run_in(home.path(), &[], &["context", "add", "home", &pass]).status, 0);
    assert_eq!(run_in(home.path(), &[], &["status"]).status, 0);
    let ran = run_in(home.path(), &[], &["status"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_eq!(second.seen().len(), 1);
    // The node that responded is tried first from now on.
    assert_eq!(run_in(home.path(), &[], &["status"]).status, 0);
    assert_eq!((first.seen().len(), second.seen().len()), (2, 2));
}

#[test]
fn table_output_shows_stale_state_without_leader() {
    let node = FakeNode::start(|seen, _| {
        if !seen.line.contains("stale=true") {
            return problem(Code::NoQuorum, 503, "2 of 3 voters do not answer");
        }
        let age = vec![("x-scrap-age-ms", "12000".to_owned())];
        let mut cluster = cluster();
        cluster.leader = None;
        Reaction::With(200, age, serde_json::to_string(&cluster).unwrap())
    });
    let ran = run(&[&node.address], &["status"]);
    assert_eq!(ran.status, 6, "{ran:?}");
    assert!(ran.stdout.starts_with("home   NOT ANSWERING, was HEALTHY"), "{ran:?}");
    assert!(ran.stderr.contains("the cluster does not answer: showing the state"), "{ran:?}");
    assert!(ran.stderr.contains("had 12 s ago"), "{ran:?}");
}

#[test]
fn table_output_shows_stale_state_during_election() {
    let node = FakeNode::start(|seen, _| match seen.line.contains("stale=true") {
        true => ok(&cluster()),
        false => Reaction::Silence,
    });
    let ran = run(&[&unused_address(), &node.address], &["status"]);
    assert_eq!(ran.status, 6, "{ran:?}");
    assert!(ran.stdout.starts_with("home   NOT ANSWERING, was HEALTHY"), "{ran:?}");
}

#[test]
fn stale_flag_is_sent_and_reported() {
    let node = healthy_node();
    let ran = run(&[&node.address], &["status", "--stale"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_eq!(node.lines(), ["GET /v1/cluster?stale=true"]);
    assert!(ran.stderr.contains("showing the last state that"), "{ran:?}");
}

#[test]
fn programs_without_a_leader_get_an_error() {
    let node = FakeNode::start(|_, _| problem(Code::NoQuorum, 503, "2 of 3 voters do not answer"));
    let ran = run(&[&node.address], &["ls", "-o", "json", "--timeout", "1s"]);
    expect_test::expect![[r#"
        exit 6
        -- stderr
        error: the cluster has no majority
          [node 0]: 2 of 3 voters do not answer
          hint: use --stale to read the state of one node, which may be outdated
    "#]]
    .assert_eq(&ran.all(&[&node.address]));
}

#[test]
fn command_in_progress_outlasts_a_slow_election() {
    // The pauses between these attempts add up to more than 5 s.
    let node = FakeNode::start(|seen, number| match number {
        0..24 if seen.line.contains("/b/") => {
            problem(Code::NoQuorum, 503, "2 of 3 voters do not answer")
        }
        _ => accepted(&operation()),
    });
    let ran = run(&[&node.address], &["stop", "a", "b", "--no-wait"]);
    assert_eq!((ran.status, node.seen().len()), (0, 26), "{ran:?}");
}

#[test]
fn client_reports_response_of_another_server() {
    let strange = FakeNode::start(|_, _| Reaction::With(404, Vec::new(), "<html>".to_owned()));
    let ran = run(&[&strange.address], &["ls"]);
    assert_eq!(ran.status, 1, "{ran:?}");
    assert!(ran.stderr.contains("check that the address belongs to a SCRAP node"), "{ran:?}");
}

#[test]
fn removal_succeeds_when_response_was_lost() {
    let dying = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/policies/old" => {
            let etag = vec![("etag", "\"17\"".to_owned())];
            Reaction::With(200, etag, serde_json::to_string(&crate::values::policy("old")).unwrap())
        }
        line if line.starts_with("GET") => empty_list(),
        _ => Reaction::Drop,
    });
    let other = FakeNode::start(|_, _| problem(Code::NotFound, 404, "there is no policy `old`"));
    let ran = run(&[&dying.address, &other.address], &["policy", "rm", "old"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_eq!(other.seen()[0].line, "DELETE /v1/policies/old");
    assert_eq!(other.seen()[0].headers["if-match"], "\"17\"");
}

#[test]
fn names_that_do_not_exist_get_the_nearest_one() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/grains?stale=true" => ok(&vec![crate::values::grain("mail-alice")]),
        line if line.contains("trashed") => empty_list(),
        _ => problem(Code::NotFound, 404, "there is no grain `mail-alcie`"),
    });
    let ran = run(&[&node.address], &["migrate", "mail-alcie"]);
    assert_eq!(ran.status, 3);
    assert_eq!(
        ran.stderr,
        "error: there is no grain `mail-alcie`\n  hint: did you mean grain `mail-alice`?\n"
    );
    let trashed = FakeNode::start(|seen, _| match seen.line.as_str() {
        line if line.starts_with("GET /v1/volumes?") => empty_list(),
        line if line.contains("trashed=true") => ok(&vec![crate::values::grain("web")]),
        "GET /v1/grains?stale=true" => empty_list(),
        _ => problem(Code::NotFound, 404, "there is no grain `web`"),
    });
    let ran = run(&[&trashed.address], &["info", name("web").as_str()]);
    let expected = "it is in the trash: scrapctl undelete 00000000000000000000000005";
    assert!(ran.stderr.contains(expected), "{ran:?}");
}
