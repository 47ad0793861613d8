//! Tests hints that need more than the response to the request that has failed.

use scrap_schema::api::{DryRun, GrainState, LinkView};
use scrap_schema::operation::{OperationState, Summary};
use scrap_schema::problem::Code;
use scrap_schema::spec::Workload;

use crate::fake::{FakeNode, Reaction};
use crate::values::{ago, ended, grain, node};
use crate::{accepted, command, command_output, ok, problem, run, run_on_terminal, run_with_stdin};

#[test]
fn hint_without_a_cluster_names_installed_programs_only() {
    let home = tempfile::tempdir().unwrap();
    let mut command = command(home.path(), &[], &["status"]);
    // Without a connection string, no connection is attempted.
    let ran = command_output(command.env("SCRAP_SERVER", "ada").output().unwrap());
    assert_eq!(ran.status, 2, "{ran:?}");
    for (text, expected) in
        [("`scrapctl token create NAME`", true), ("`scrap-demo up`", true), ("make ", false)]
    {
        assert_eq!(ran.stderr.contains(text), expected, "{text}: {ran:?}");
    }
}

#[test]
fn failed_clone_explains_that_env_does_not_change_its_command() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        "POST /v1/grains/web/clone" => {
            let mut clone = ended(OperationState::Failed);
            (clone.kind, clone.target) = ("clone".to_owned(), "grains/copy".to_owned());
            clone.phases = Vec::new();
            let message = "node ada: the program ended 3 times".to_owned();
            clone.summary = Summary { message, ..Summary::default() };
            accepted(&clone)
        }
        "GET /v1/grains/copy" => {
            let mut copy = grain("copy");
            copy.status.state = GrainState::Unhealthy;
            let command = [copy.spec.command(), &["8080".to_owned()]].concat();
            let mut program = copy.spec.program().clone();
            program.env.insert("PORT".to_owned(), "8081".to_owned());
            copy.spec.workload = Workload::Process { command, program };
            ok(&copy)
        }
        _ => problem(Code::NotFound, 404, "no"),
    });
    let ran = run(&[&node.address], &["clone", "web", "copy", "--env", "PORT=8081", "--start"]);
    expect_test::expect![[r#"
        exit 8
        -- stderr
        error: copy: clone failed in 7.0 s: node ada: the program ended 3 times
          hint: `--env` does not change the command of copy; correct copy with `scrapctl edit grain copy`, or remove it with `scrapctl rm copy`
    "#]]
    .assert_eq(&ran.all(&[]));
}

#[test]
fn refused_secret_without_a_value_names_the_ways_to_pass_one() {
    let node = FakeNode::start(|_, _| problem(Code::BadRequest, 400, "no"));
    let ran = run(&[&node.address], &["secret", "set", "db"]);
    assert_eq!(ran.status, 2, "{ran:?}");
    assert!(
        ran.stderr.starts_with("error: the value for secret db from stdin is empty"),
        "{ran:?}"
    );
    assert!(ran.stderr.contains("scrapctl secret set db --from FILE"), "{ran:?}");
    let ran = run_with_stdin(&[&node.address], &["secret", "set", "db"], b"\n");
    assert!(ran.stderr.contains("scrapctl secret set db --from FILE"), "{ran:?}");
}

#[test]
fn unsupported_function_names_nodes_to_upgrade() {
    let old = FakeNode::start(|seen, _| match seen.line.as_str() {
        "POST /v1/grains/web/rename" => {
            problem(Code::NotFound, 404, "the API has no endpoint `/v1/grains/web/rename`")
        }
        "GET /v1/nodes?stale=true" => {
            let mut new = node("ben");
            new.status.facts.version = env!("CARGO_PKG_VERSION").to_owned();
            ok(&[node("ada"), new, node("cy")])
        }
        _ => ok(&[grain("web")]),
    });
    let ran = run(&[&old.address], &["rename", "web", "blog"]);
    let expected = format!(
        "error: a node runs an older version that does not support this
  hint: this needs scrapd {} or newer: upgrade it on ada, cy\n",
        env!("CARGO_PKG_VERSION")
    );
    assert_eq!(ran.stderr, expected);
}

#[test]
fn removal_of_a_node_is_refused_before_the_question() {
    let fake = FakeNode::start(|seen, _| match seen.line.as_str() {
        line if line.starts_with("GET") => ok(&node("ada")),
        line if line.contains("/ada") && line.contains("dryRun") => {
            let (refused, hint) = (Some("it is used".to_owned()), Some("drain it".to_owned()));
            ok(&DryRun { refused, hint, ..DryRun::default() })
        }
        line if line.contains("dryRun") => ok(&DryRun::default()),
        _ => Reaction::With(204, Vec::new(), String::new()),
    });
    let ran = run_on_terminal(&[&fake.address], &["node", "rm", "ada"], "ada");
    assert_eq!(ran.all(&[]), "exit 1\nrefused: it is used\n  hint: drain it\n");
    let ran = run_on_terminal(&[&fake.address], &["node", "rm", "bob"], "bob");
    assert!(ran.status == 0 && ran.stderr.contains("Type `bob`"), "{ran:?}");
    let removals: Vec<String> =
        fake.lines().into_iter().filter(|line| !line.contains("dryRun")).collect();
    assert!(matches!(&removals[..], [only] if only.contains("/bob")), "{removals:?}");
}

#[test]
fn link_for_an_owner_without_grains_has_a_warning() {
    let fake = FakeNode::start(|seen, _| match seen.line.as_str() {
        "POST /v1/session/links" => {
            let (code, url) = ("a".to_owned(), "https://ada/ui/#code=a".to_owned());
            ok(&LinkView { code, url, valid_until: ago(0), has_certificate: true })
        }
        "GET /v1/grains" => {
            let mut notes = grain("notes");
            notes.metadata.labels.insert("owner".to_owned(), "ana".to_owned());
            ok(&[notes])
        }
        _ => problem(Code::NotFound, 404, "no"),
    });
    for (owner, has_warning) in [("ana", false), ("Ana", true)] {
        let ran = run(&[&fake.address], &["ui", "--link", "--owner", owner]);
        assert_eq!((ran.status, ran.stdout.as_str()), (0, "https://ada/ui/#code=a\n"), "{ran:?}");
        let warning = format!("no grain has the label owner={owner}; known owners: ana\n");
        assert_eq!(ran.stderr.contains(&warning), has_warning, "{ran:?}");
    }
}
