//! Tests operations until their end, even if the node fails meanwhile, and `apply`, `diff` and `rm`.

use std::time::{Duration, Instant};

use expect_test::expect;
use scrap_schema::api::{DryRun, GrainState, NodeView, OperationView};
use scrap_schema::operation::{OperationState, Phase, Summary};
use scrap_schema::problem::Code;

use crate::fake::{FakeNode, Reaction};
use crate::values::{ago, ended, grain, node, operation, orphan, phase};
use crate::{accepted, command, ok, problem, run, run_on_terminal};

/// Starts a node that runs a migration, which ends at the second request for its state.
fn migration_node(end: OperationState) -> FakeNode {
    FakeNode::start(move |seen, before| match (seen.line.as_str(), before) {
        ("POST /v1/grains/mail-alice/migrate", _) => accepted(&operation()),
        (line, 0) if line.starts_with("GET /v1/operations/") => ok(&operation()),
        (line, _) if line.starts_with("GET /v1/operations/") => ok(&ended(end)),
        _ => problem(Code::NotFound, 404, "no"),
    })
}

#[test]
fn migrate_waits_for_the_end() {
    let node = migration_node(OperationState::Succeeded);
    let ran = run(&[&node.address], &["migrate", "mail-alice", "--to", "cy"]);
    expect![[r#"
        exit 0
        mail-alice: migrate done in 7.0 s: moved from ada to cy
          downtime 3.2 s
        -- stderr
         ✓ prepare        300 ms
         ✓ copy 1         2.3 s
         ✓ copy 2         200 ms
         ✓ stop           1.1 s
         ✓ copy the rest  90 ms
         ✓ start          2.0 s
    "#]]
    .assert_eq(&ran.all(&[]));
    assert_eq!(node.seen()[0].body, r#"{"to":"cy","dryRun":false}"#);
}

#[test]
fn failed_operation_exits_with_8() {
    let node = migration_node(OperationState::Failed);
    let ran = run(&[&node.address], &["mv", "mail-alice"]);
    expect![[r#"
        exit 8
        -- stderr
         ✓ prepare        300 ms
         ✓ copy 1         2.3 s
         ✓ copy 2         200 ms
         ✓ stop           1.1 s
         ✓ copy the rest  90 ms
         ✗ start          2.0 s
        error: mail-alice: migrate failed in 7.0 s: moved from ada to cy
          downtime 3.2 s
    "#]]
    .assert_eq(&ran.all(&[]));
}

/// Starts a node on which the creation of grain web fails. The program of the grain has written this log.
fn failing_node(message: &'static str, code: Option<Code>, log: &'static [u8]) -> FakeNode {
    FakeNode::start(move |seen, _| match seen.line.as_str() {
        "POST /v1/grains" => {
            let mut operation = ended(OperationState::Failed);
            (operation.kind, operation.target) = ("create".to_owned(), "grains/web".to_owned());
            operation.phases = Vec::new();
            operation.summary = Summary { message: message.to_owned(), code, ..Summary::default() };
            accepted(&operation)
        }
        "GET /v1/grains/web/logs?tail=1000&lastStart=true" => {
            Reaction::Stream { kind: "text/plain", bytes: log.to_vec(), stay: false }
        }
        _ => problem(Code::NotFound, 404, "no"),
    })
}

#[test]
fn failed_start_shows_the_end_of_the_log() {
    let message = "node ada: the program ended 3 times (exit status 1)";
    let node = failing_node(message, None, b"starting\nport \x1b[31m8080 is in use\n");
    let ran = run(&[&node.address], &["launch", "process", "web", "--", "serve"]);
    expect![[r#"
        exit 8
        -- stderr
        error: web: create failed in 7.0 s: node ada: the program ended 3 times (exit status 1)
          the log of web ends with:
            starting
            port \u{1b}[31m8080 is in use
    "#]]
    .assert_eq(&ran.all(&[]));
    let node = failing_node(message, None, b"");
    let ran = run(&[&node.address], &["launch", "process", "web", "--", "serve"]);
    let nothing = "\n  the program of web has printed nothing since this start\n";
    assert!(ran.stderr.ends_with(nothing), "{ran:?}");
}

/// The log of the present node does not show why the grain did not start on the other one.
#[test]
fn rolled_back_migration_shows_log_of_target() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        "POST /v1/grains/mail-alice/migrate" => {
            let mut operation = ended(OperationState::Failed);
            operation.phases = vec![
                phase(Phase::Stop, 56, Some(1_000)),
                phase(Phase::Final, 55, Some(1_000)),
                phase(Phase::Start, 54, Some(30_000)),
                phase(Phase::Undo, 24, Some(4_000)),
                phase(Phase::Final, 20, Some(1_000)),
                phase(Phase::Start, 19, Some(1_000)),
            ];
            accepted(&operation)
        }
        "GET /v1/grains/mail-alice/logs?tail=1000&timestamps=true" => {
            let [before, there, back] = [60, 50, 18].map(ago);
            let log = format!("{before} stopping\n{there} no such host\n- ?\n{back} ready\n");
            Reaction::Stream { kind: "text/plain", bytes: log.into_bytes(), stay: false }
        }
        _ => problem(Code::NotFound, 404, "no"),
    });
    let ran = run(&[&node.address], &["migrate", "mail-alice"]);
    let log = "\n  the log of mail-alice on the other node ends with:\n    no such host\n";
    assert!(ran.stderr.ends_with(log), "{ran:?}");
}

#[test]
fn grain_that_no_node_can_take_is_exit_7() {
    let node = failing_node("no node can take it", Some(Code::NoPlacement), b"old\n");
    let ran = run(&[&node.address], &["launch", "process", "web", "--", "serve"]);
    expect![[r#"
        exit 7
        -- stderr
        error: web: create failed in 7.0 s: no node can take it
    "#]]
    .assert_eq(&ran.all(&[]));
}

#[test]
fn json_output_contains_operation_and_progress() {
    let node = migration_node(OperationState::Succeeded);
    let args = ["migrate", "mail-alice", "-o", "json", "--progress", "json"];
    let ran = run(&[&node.address], &args);
    let end: OperationView = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!(end, ended(OperationState::Succeeded));
    // Progress is JSON, too, with one object per change.
    let states: Vec<OperationView> =
        ran.stderr.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(states, [operation(), ended(OperationState::Succeeded)]);
}

#[test]
fn quiet_prints_only_the_result() {
    let node = migration_node(OperationState::Succeeded);
    let ran = run(&[&node.address], &["-q", "migrate", "mail-alice"]);
    assert_eq!((ran.status, ran.stderr.as_str()), (0, ""));
    assert!(ran.stdout.starts_with("mail-alice: migrate done"), "{ran:?}");
}

#[test]
fn wait_continues_when_node_fails() {
    let other = FakeNode::start(|_, _| ok(&ended(OperationState::Succeeded)));
    let mut bob: NodeView = node("bob");
    bob.status.addresses.api = other.address.clone();
    let dying = FakeNode::start(move |seen, _| match seen.line.as_str() {
        "POST /v1/grains/mail-alice/migrate" => accepted(&operation()),
        line if line.starts_with("GET /v1/nodes") => ok(&vec![bob.clone()]),
        _ => Reaction::Drop,
    });
    let ran = run(&[&dying.address], &["migrate", "mail-alice"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert!(!other.seen().is_empty());
}

#[test]
fn timeout_does_not_cancel_operation() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        line if line.starts_with("POST") => accepted(&operation()),
        _ => ok(&operation()),
    });
    let ran = run(&[&node.address], &["migrate", "mail-alice", "--timeout", "3s"]);
    expect![[r#"
        exit 124
        -- stderr
         ✓ prepare        300 ms
        error: the time limit of --timeout has expired
          operation 00000000000000000000000009 continues; follow it with: scrapctl op attach 00000000000000000000000009
    "#]].assert_eq(&ran.all(&[]));
}

#[test]
fn ctrl_c_detaches() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        line if line.starts_with("POST") => accepted(&operation()),
        _ => ok(&operation()),
    });
    let home = tempfile::tempdir().unwrap();
    let child = command(home.path(), &[&node.address], &["migrate", "mail-alice"]).spawn().unwrap();
    // The command handles the signal as soon as it requests the state of the operation.
    let until = Instant::now() + Duration::from_secs(20);
    while node.seen().len() < 2 {
        assert!(Instant::now() < until, "scrapctl sent no request for the operation");
        std::thread::yield_now();
    }
    let kill = std::process::Command::new("kill").args(["-INT", &child.id().to_string()]).status();
    assert!(kill.unwrap().success());
    let ran = crate::command_output(child.wait_with_output().unwrap());
    assert_eq!(ran.status, 130, "{ran:?}");
    let id = operation().id;
    let reported = format!("operation {id} continues; follow it with: scrapctl op attach {id}");
    assert!(ran.stderr.contains(&reported), "{ran:?}");
    assert!(node.lines().iter().all(|line| !line.starts_with("DELETE")));
}

#[test]
fn dry_run_prints_plan_and_fails_when_rejected() {
    let node = FakeNode::start(|seen, _| {
        assert!(seen.body.contains(r#""dryRun":true"#), "{}", seen.body);
        let refused = seen.body.contains(r#""to":"bob""#).then(|| "bob is draining".to_owned());
        let steps = vec!["copy 3 MiB to cy".to_owned()];
        ok(&DryRun { steps, refused, expected_downtime_ms: Some(1_500), ..DryRun::default() })
    });
    let ran = run(&[&node.address], &["migrate", "web", "--to", "cy", "--dry-run"]);
    assert_eq!(ran.all(&[]), "exit 0\n  copy 3 MiB to cy\nexpected downtime ≈ 1.5 s\n");
    let ran = run(&[&node.address], &["migrate", "web", "--to", "bob", "--dry-run"]);
    assert_eq!(ran.status, 1, "{ran:?}");
    assert!(ran.stdout.starts_with("refused: bob is draining\n"), "{ran:?}");
}

fn removal_node() -> FakeNode {
    FakeNode::start(|seen, _| {
        let mut web = grain("web");
        match seen.line.as_str() {
            "GET /v1/grains/web" => {
                let etag = vec![("etag", "\"17\"".to_owned())];
                Reaction::With(200, etag, serde_json::to_string(&web).unwrap())
            }
            "DELETE /v1/grains/web" => {
                web.status.state = GrainState::Trashed;
                web.status.trashed_until = Some(crate::values::NOW);
                ok(&web)
            }
            "DELETE /v1/grains/web?purge=true" => Reaction::With(204, Vec::new(), String::new()),
            _ => ok(&DryRun { steps: vec!["stop web".to_owned()], ..DryRun::default() }),
        }
    })
}

#[test]
fn rm_prints_the_command_that_undoes_it() {
    let node = removal_node();
    let ran = run(&[&node.address], &["rm", "web"]);
    expect![[r#"
        exit 0
        -- stderr
        web is in the trash until 2026-11-21 00:00:00; restore it with: scrapctl undelete 00000000000000000000000005
    "#]]
    .assert_eq(&ran.all(&[]));
    assert_eq!(node.seen()[1].headers["if-match"], "\"17\"");
}

#[test]
fn launch_names_the_removed_data_of_a_grain_with_the_same_name() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        "POST /v1/grains" => accepted(&operation()),
        "GET /v1/grains?trashed=true" => {
            let mut removed = [grain("web"), grain("blog"), grain("web")];
            for (seconds, grain) in [10, 0, 20].into_iter().zip(&mut removed) {
                grain.status.trashed_until = Some(crate::values::ago(seconds));
            }
            removed[2].metadata.id = Some("older".to_owned());
            ok(&removed)
        }
        "GET /v1/volumes?trashed=true" => crate::empty_list(),
        _ => ok(&ended(OperationState::Succeeded)),
    });
    let ran = run(&[&node.address], &["launch", "process", "web", "--", "serve"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    let expected = "the trash until 2026-11-20 23:59:50; to restore that one instead: \
                    scrapctl rm web && scrapctl undelete 00000000000000000000000005\n";
    assert!(ran.stderr.contains(expected), "{ran:?}");
}

#[test]
fn purge_needs_a_confirmation() {
    let node = removal_node();
    let ran = run(&[&node.address], &["rm", "--purge", "web"]);
    assert_eq!(ran.status, 2, "{ran:?}");
    assert_eq!(node.lines(), ["GET /v1/grains/web"]);
    let ran = run(&[&node.address], &["rm", "--purge", "--yes", "web"]);
    assert_eq!(ran.all(&[]), "exit 0\n-- stderr\nweb is permanently deleted\n");
    assert_eq!(node.lines()[2], "DELETE /v1/grains/web?purge=true");
    let ran = run(&[&node.address], &["rm", "--purge", "--dry-run", "web"]);
    assert_eq!(ran.all(&[]), "exit 0\n  stop web\n");
}

#[test]
fn purge_names_the_orphans_that_it_deletes() {
    let node = FakeNode::start(|seen, _| {
        let mut web = grain("web");
        web.status.orphans = vec![orphan()];
        match seen.line.as_str() {
            "GET /v1/grains/web" => ok(&web),
            _ => Reaction::With(204, Vec::new(), String::new()),
        }
    });
    let ran = run_on_terminal(&[&node.address], &["rm", "--purge", "web"], "web");
    assert_eq!(ran.status, 0, "{ran:?}");
    let deleted = format!("\n  {}: {}, ", orphan().id, orphan().newer.rounded());
    assert!(ran.stderr.contains(&deleted), "{ran:?}");
    assert_eq!(node.lines()[1], "DELETE /v1/grains/web?purge=true&discardOrphans=true");
}

#[test]
fn restore_needs_a_confirmation() {
    let start = || {
        FakeNode::start(|seen, _| match seen.line.as_str() {
            line if line.starts_with("GET /v1/operations/") => {
                ok(&ended(OperationState::Succeeded))
            }
            _ if seen.body.contains(r#""dryRun":true"#) => {
                ok(&DryRun { steps: vec!["stop web".to_owned()], ..DryRun::default() })
            }
            _ => accepted(&operation()),
        })
    };
    let bodies = |node: &FakeNode| -> Vec<String> {
        let seen = node.seen().into_iter().filter(|it| it.line == "POST /v1/grains/web/restore");
        seen.map(|it| it.body).collect()
    };
    let plan = r#"{"snapshot":"before","dryRun":true}"#;
    let restore = r#"{"snapshot":"before","dryRun":false}"#;
    let args = ["restore", "web", "before"];
    let with_yes = ["restore", "web", "before", "--yes"];
    let node = start();
    let ran = run(&[&node.address], &args);
    assert_eq!((ran.status, bodies(&node)), (2, vec![plan.to_owned()]), "{ran:?}");
    assert!(ran.stderr.contains("use --yes"), "{ran:?}");
    let node = start();
    let ran = run(&[&node.address], &with_yes);
    assert_eq!((ran.status, bodies(&node)), (0, vec![restore.to_owned()]), "{ran:?}");
    let node = start();
    let ran = run_on_terminal(&[&node.address], &args, "web");
    assert_eq!(ran.status, 0, "{ran:?}");
    assert!(ran.stdout.starts_with("  stop web\n"), "{ran:?}");
    assert!(ran.stderr.starts_with("This replaces the data of grain web.\n"), "{ran:?}");
    assert_eq!(bodies(&node), [plan, restore]);
    let node = start();
    let ran = run_on_terminal(&[&node.address], &args, "yes");
    assert_eq!(ran.status, 1, "{ran:?}");
    assert!(ran.stderr.ends_with("error: not confirmed; nothing was changed\n"), "{ran:?}");
    assert_eq!(bodies(&node), [plan]);
    let node = start();
    let ran = run_on_terminal(&[&node.address], &with_yes, "");
    assert_eq!((ran.status, bodies(&node)), (0, vec![restore.to_owned()]), "{ran:?}");
}

/// Returns a cluster with this many grains named `web` in the trash.
fn full_trash(many: usize) -> FakeNode {
    FakeNode::start(move |seen, _| {
        let mut web = grain("web");
        web.status.state = GrainState::Trashed;
        match seen.line.as_str() {
            "GET /v1/grains/web" => problem(Code::NotFound, 404, "there is no grain `web`"),
            "GET /v1/grains?trashed=true" => ok(&vec![web; many]),
            "GET /v1/volumes?trashed=true" => crate::empty_list(),
            line if line.starts_with("GET /v1/grains/") => ok(&web),
            _ => Reaction::With(204, Vec::new(), String::new()),
        }
    })
}

#[test]
fn purge_finds_a_name_in_the_trash_if_no_living_grain_has_it() {
    let id = grain("web").metadata.id.unwrap();
    let node = full_trash(1);
    let ran = run(&[&node.address], &["rm", "--purge", "--yes", "web"]);
    assert_eq!(ran.all(&[]), "exit 0\n-- stderr\nweb is permanently deleted\n");
    assert_eq!(node.lines()[4], format!("DELETE /v1/grains/{id}?purge=true"));
    let ran = run(&[&full_trash(2).address], &["rm", "--purge", "--yes", "web"]);
    assert_eq!(ran.status, 1, "{ran:?}");
    assert!(ran.stderr.contains(&format!("use the id instead of the name: {id}, {id}")), "{ran:?}");
    let ran = run(&[&full_trash(1).address], &["rm", "web"]);
    assert_eq!(ran.status, 3, "{ran:?}");
}

#[test]
fn wait_reports_unmet_condition() {
    let node = FakeNode::start(|_, before| {
        let mut web = grain("web");
        if before == 0 {
            web.status.state = GrainState::Starting;
        }
        ok(&web)
    });
    let ran = run(&[&node.address], &["wait", "grain/web", "--for=running"]);
    assert_eq!(ran.all(&[]), "exit 0\n");
    assert_eq!(node.seen().len(), 2);
    let args = ["wait", "grain/web", "--for=stopped", "--timeout", "3s"];
    let ran = run(&[&node.address], &args);
    assert_eq!(ran.status, 124);
    assert_eq!(ran.stderr, "error: grain/web is not stopped after 3s: it is running on ada\n");
    let gone = FakeNode::start(|_, _| problem(Code::NotFound, 404, "there is no grain `web`"));
    assert_eq!(run(&[&gone.address], &["wait", "grain/web", "--for=gone"]).status, 0);
}
