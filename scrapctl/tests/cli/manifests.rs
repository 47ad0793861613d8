//! Tests `apply` and `diff`.

use expect_test::expect;
use scrap_schema::api::{ApplyAction, ApplyResult, ApplyView, GrainState};
use scrap_schema::operation::OperationState;
use scrap_schema::problem::Code;

use crate::fake::FakeNode;
use crate::values::{ended, grain, name, operation};
use crate::{accepted, ok, problem, run, run_with_stdin};

const MANIFEST: &str =
    "apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: web}\nspec: {command: [sleep, '60']}\n";

fn apply_node(action: ApplyAction) -> FakeNode {
    FakeNode::start(move |seen, _| match seen.line.as_str() {
        line if line.starts_with("GET /v1/operations/") => ok(&ended(OperationState::Succeeded)),
        _ => ok(&ApplyView {
            changed: action != ApplyAction::Unchanged,
            index: 7,
            items: vec![ApplyResult {
                kind: "Grain".to_owned(),
                name: name("web"),
                action,
                operation: (action == ApplyAction::Created).then(|| operation().id),
                changes: Vec::new(),
                restart: Vec::new(),
            }],
            notes: match action {
                ApplyAction::Updated => vec!["too few nodes".to_owned()],
                ApplyAction::Created | ApplyAction::Unchanged | ApplyAction::Pruned => Vec::new(),
            },
        }),
    })
}

#[test]
fn apply_reports_whether_it_changed_anything() {
    let node = apply_node(ApplyAction::Created);
    let args = ["apply", "-f", "-", "-o", "json", "--prune", "app=web", "--check-index", "6"];
    let ran = run_with_stdin(&[&node.address], &args, MANIFEST.as_bytes());
    assert_eq!(ran.status, 0, "{ran:?}");
    let applied: ApplyView = serde_json::from_str(&ran.stdout).unwrap();
    assert!(applied.changed);
    assert_eq!(node.seen()[0].line, "POST /v1/apply?prune=app%3Dweb&checkIndex=6");
    assert!(node.seen()[0].body.starts_with(r#"[{"apiVersion":"scrap/v1","kind":"Grain""#));
    // The command waits for the created grain.
    assert!(node.lines()[1].starts_with("GET /v1/operations/"));
    let node = apply_node(ApplyAction::Unchanged);
    let ran = run_with_stdin(&[&node.address], &["apply", "-f", "-"], MANIFEST.as_bytes());
    assert_eq!(ran.all(&[]), "exit 0\ngrain/web: unchanged\n");
}

#[test]
fn apply_follows_the_restart_after_the_present_operation() {
    let node = FakeNode::start(|seen, before| match seen.line.as_str() {
        "POST /v1/apply" => ok(&ApplyView {
            changed: true,
            index: 7,
            items: vec![ApplyResult {
                kind: "Grain".to_owned(),
                name: name("web"),
                action: ApplyAction::Updated,
                operation: None,
                changes: Vec::new(),
                restart: vec!["/spec/command".to_owned()],
            }],
            notes: Vec::new(),
        }),
        "GET /v1/grains/web" => {
            let mut web = grain("web");
            web.status.operation = (before == 0).then(|| operation().id);
            web.status.state = if before == 0 { GrainState::Moving } else { GrainState::Starting };
            ok(&web)
        }
        "POST /v1/grains/web/start" => accepted(&operation()),
        line if line.starts_with("GET /v1/operations/") => ok(&ended(OperationState::Succeeded)),
        _ => problem(Code::NotFound, 404, "no"),
    });
    let ran = run_with_stdin(&[&node.address], &["apply", "-f", "-"], MANIFEST.as_bytes());
    assert_eq!(ran.status, 0, "{ran:?}");
    assert!(ran.stderr.contains("until the present operation on web has ended: migrate"));
    assert!(node.lines().contains(&"POST /v1/grains/web/start".to_owned()), "{:?}", node.lines());
}

#[test]
fn diff_ends_with_1_if_something_differs() {
    for (action, expected) in [
        (
            ApplyAction::Updated,
            "exit 1\ngrain/web: would be updated\n-- stderr\nnote: too few nodes\n",
        ),
        (ApplyAction::Unchanged, "exit 0\n"),
    ] {
        let node = apply_node(action);
        let ran = run_with_stdin(&[&node.address], &["diff", "-f", "-"], MANIFEST.as_bytes());
        assert_eq!(ran.all(&[]), expected);
        assert_eq!(node.lines(), ["POST /v1/apply?dryRun=true"]);
    }
}

#[test]
fn invalid_manifest_is_rejected_before_any_request() {
    let node = apply_node(ApplyAction::Created);
    let wrong = MANIFEST.replace("command", "comand");
    let ran = run_with_stdin(&[&node.address], &["diff", "-f", "-"], wrong.as_bytes());
    expect![[r#"
        exit 2
        -- stderr
        error: the manifest is invalid; nothing was changed
          -:4:8: there is no key `comand` here
            did you mean `command`?
    "#]]
    .assert_eq(&ran.all(&[]));
    assert!(node.seen().is_empty());
}

#[test]
fn binary_file_is_rejected_as_invalid_manifest() {
    let node = apply_node(ApplyAction::Created);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), b"kind: \xff").unwrap();
    let path = file.path().to_str().unwrap();
    let ran = run(&[&node.address], &["apply", "-f", path]);
    assert_eq!(
        ran.all(&[]).replace(path, "FILE"),
        "exit 2\n-- stderr\nerror: the manifest is invalid; nothing was changed\n  FILE:1: this is not valid UTF-8\n    save the file as UTF-8\n"
    );
    let ran = run(&[&node.address], &["apply", "-f", "/no/such/file"]);
    assert!(ran.stderr.ends_with("hint: check the path\n"), "{ran:?}");
    assert!(node.seen().is_empty());
}
