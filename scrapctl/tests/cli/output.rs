//! Tests output formats, closed pipes, contexts, `api`, completion scripts and manual pages.

use std::io::Read as _;

use expect_test::expect;
use scrap_schema::api::{ApplyView, GrainState, GrainView};
use scrap_schema::operation::OperationState;
use scrap_schema::problem::Code;

use crate::fake::{FakeNode, Reaction};
use crate::values::{EVIL, ended, grain, grain_with_problems, node, operation, policy};
use crate::{CommandOutput, accepted, command, ok, problem, run, run_in, run_with_stdin};

fn node_with_grains() -> FakeNode {
    FakeNode::start(|_, _| ok(&vec![grain("web"), grain_with_problems()]))
}

#[test]
fn lists_support_several_output_formats() {
    let node = node_with_grains();
    let ls = |args: &[&str]| {
        let ran = run(&[&node.address], &[&["ls"], args].concat());
        assert_eq!((ran.status, ran.stderr.as_str()), (0, ""), "{args:?}");
        ran.stdout
    };
    assert_eq!(ls(&["-o", "name"]), "web\nmail-alice\n");
    assert_eq!(ls(&["--sort", "name", "-o", "name"]), "mail-alice\nweb\n");
    assert_eq!(
        ls(&["--columns", "name,lag", "--no-headers"]),
        "web          9s\nmail-alice  14m\n"
    );
    assert_eq!(
        ls(&["-o", "csv", "--columns", "name,lag_ms"]),
        "name,lag_ms\nweb,9000\nmail-alice,840000\n"
    );
    let read: Vec<GrainView> = serde_json::from_str(&ls(&["-o", "json"])).unwrap();
    assert_eq!(read, [grain("web"), grain_with_problems()]);
    let read: Vec<GrainView> = serde_saphyr::from_str(&ls(&["-o", "yaml"])).unwrap();
    assert_eq!(read, [grain("web"), grain_with_problems()]);
}

#[test]
fn top_prints_tables_once_without_a_terminal() {
    let fake = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/nodes" => ok(&vec![node("ada")]),
        _ => ok(&vec![grain("web"), grain_with_problems()]),
    });
    let top = |args: &[&str]| {
        let ran = run(&[&fake.address], &[&["top"], args].concat());
        assert_eq!((ran.status, ran.stderr.as_str()), (0, ""), "{args:?}");
        ran.stdout
    };
    expect![[r#"
        NAME  STATE   CPU   MEM     DISK
        ada   online   8%  2/8G  41/500G

        NAME            MEM
        mail-alice  38/256M
        web         38/256M
    "#]]
    .assert_eq(&top(&["--columns", "name,mem", "--sort", "name"]));
    assert_eq!(top(&["-o", "csv", "--columns", "name,restarts"]).lines().count(), 3);
}

#[test]
fn all_formats_escape_control_characters() {
    let evil = FakeNode::start(|_, _| {
        let mut web = grain("web");
        web.metadata.labels.insert("a".to_owned(), EVIL.to_owned());
        ok(&vec![web])
    });
    for form in ["wide", "json", "yaml", "name"] {
        let ran = run(&[&evil.address], &["ls", "-o", form]);
        let bad =
            ran.stdout.chars().find(|it| (it.is_control() && *it != '\n') || *it == '\u{202e}');
        assert_eq!(bad, None, "{form}: {:?}", ran.stdout);
    }
}

#[test]
fn colour_is_used_only_when_enabled() {
    let node = node_with_grains();
    let home = tempfile::tempdir().unwrap();
    let stdout = |name: &str, value: &str, args: &[&str]| {
        let mut command = command(home.path(), &[&node.address], args);
        let output = command.env(name, value).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(!stdout("X", "", &["ls"]).contains('\x1b'));
    assert!(stdout("CLICOLOR_FORCE", "1", &["ls"]).contains('\x1b'));
    assert!(stdout("NO_COLOR", "1", &["ls", "--color=always"]).contains('\x1b'));
    assert!(stdout("LC_ALL", "C", &["ls"]).is_ascii());
}

#[test]
fn closed_stdout_is_not_an_error() {
    let many: Vec<GrainView> = (0..3000).map(|at| grain(&format!("web-{at}"))).collect();
    let node = FakeNode::start(move |_, _| ok(&many));
    let home = tempfile::tempdir().unwrap();
    let mut child = command(home.path(), &[&node.address], &["ls", "-o", "json"]).spawn().unwrap();
    let mut some = [0; 100];
    let mut stdout = child.stdout.take().unwrap();
    stdout.read_exact(&mut some).unwrap();
    drop(stdout);
    let ran = crate::command_output(child.wait_with_output().unwrap());
    assert_eq!((ran.status, ran.stderr.as_str()), (0, ""));
}

#[test]
fn empty_list_prints_note_to_stderr() {
    let empty = FakeNode::start(|_, _| crate::empty_list());
    let ran = run(&[&empty.address], &["ls"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, ""));
    assert_eq!(
        ran.stderr,
        "there are no grains yet; `scrapctl launch --help` shows how to make one\n"
    );
    let ran = run(&[&empty.address], &["ls", "-o", "json"]);
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), ("[]\n", ""));
}

#[test]
fn get_prints_manifests() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/policies/standard" => ok(&policy("standard")),
        _ => ok(&vec![node("ada"), node("bob")]),
    });
    let ran = run(&[&node.address], &["get", "policy", "standard", "-o", "yaml"]);
    expect![[r#"
        exit 0
        apiVersion: scrap/v1
        kind: Policy
        metadata:
          name: standard
          created: "2026-11-18T00:00:00.000Z"
          modifyIndex: 17
          generation: 1
        spec:
          replicate:
            every: 15s
            copies: 2
            spread: zone
            alertAfter: 2m
          failover:
            mode: auto
            after: 3m
            maxDataLoss: 1m
          snapshots:
            keepLast: 12
            keepHourly: 48
            keepDaily: 14
    "#]]
    .assert_eq(&ran.all(&[]));
    let ran = run(&[&node.address], &["get", "nodes", "--bare"]);
    expect![[r#"
        exit 0
        apiVersion: scrap/v1
        kind: Node
        metadata:
          name: ada
        spec:
          cordoned: false
        ---
        apiVersion: scrap/v1
        kind: Node
        metadata:
          name: bob
        spec:
          cordoned: false
    "#]]
    .assert_eq(&ran.all(&[]));
    let parsed = scrap_schema::manifest::parse("-", &ran.stdout).unwrap();
    assert_eq!(parsed.len(), 2);
}

#[test]
fn manifests_have_other_key_names_than_the_api() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/grains/web" => ok(&grain("web")),
        "GET /v1/grains" => ok(&vec![grain("web")]),
        _ => ok(&ApplyView { changed: false, index: 7, items: Vec::new(), notes: Vec::new() }),
    });
    let printed = |args: &[&str]| run(&[&node.address], args).stdout;
    let manifest = printed(&["get", "grain", "web", "--bare"]);
    for (text, name, other) in [
        (manifest.clone(), "\n  policy: ", "protect"),
        (printed(&["get", "grain", "web", "-o", "yaml"]), "\n  policy: ", "protect"),
        (printed(&["get", "grain", "web", "-o", "json"]), "\"protect\": ", "\"policy\""),
        (printed(&["ls", "-o", "yaml"]), "protect: ", "policy: "),
    ] {
        assert!(text.contains(name) && !text.contains(other), "{text}");
    }
    let ran = run_with_stdin(&[&node.address], &["apply", "-f", "-"], manifest.as_bytes());
    assert_eq!(ran.status, 0, "{ran:?}");
    let sent = node.seen().pop().unwrap().body;
    assert!(sent.contains("\"protect\":") && !sent.contains("policy"), "{sent}");
}

#[test]
fn edit_keeps_the_text_when_it_is_refused() {
    let refusing = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/policies/standard" => {
            let etag = vec![("etag", "\"17\"".to_owned())];
            Reaction::With(200, etag, serde_json::to_string(&policy("standard")).unwrap())
        }
        _ => problem(Code::Changed, 412, "policy `standard` was changed meanwhile"),
    });
    let home = tempfile::tempdir().unwrap();
    let editor = home.path().join("editor");
    std::fs::write(&editor, "#!/bin/sh\nsed -i s/15s/20s/ \"$2\"\n").unwrap();
    make_executable(&editor);
    let mut command = command(home.path(), &[&refusing.address], &["edit", "policy", "standard"]);
    command.env("EDITOR", format!("{} --wait", editor.display())).env("PATH", "/usr/bin:/bin");
    command.env("TMPDIR", home.path());
    let ran = crate::command_output(command.output().unwrap());
    assert_eq!(ran.status, 5, "{ran:?}");
    let saved = ran.stderr.split_whitespace().find(|word| word.ends_with(".yaml;")).unwrap();
    let saved = std::fs::read_to_string(saved.trim_end_matches(';')).unwrap();
    assert!(saved.contains("every: 20s"), "{saved}");
    assert_eq!(refusing.seen()[1].line, "PUT /v1/policies/standard");
    assert_eq!(refusing.seen()[1].headers["if-match"], "\"17\"");
}

/// Runs `edit policy standard` with this script as the editor. Returns the result, and the texts that are left
/// afterwards.
fn edit_with(script: &str) -> (CommandOutput, Vec<String>) {
    let node = FakeNode::start(|_, _| {
        let etag = vec![("etag", "\"17\"".to_owned())];
        Reaction::With(200, etag, serde_json::to_string(&policy("standard")).unwrap())
    });
    edit(&node, ["policy", "standard"], script)
}

fn edit(node: &FakeNode, [kind, name]: [&str; 2], script: &str) -> (CommandOutput, Vec<String>) {
    let home = tempfile::tempdir().unwrap();
    let (editor, texts) = (home.path().join("editor"), home.path().join("texts"));
    std::fs::write(&editor, script).unwrap();
    std::fs::create_dir(&texts).unwrap();
    let mut command = command(home.path(), &[&node.address], &["edit", kind, name]);
    command.env("EDITOR", format!("sh {}", editor.display())).env("PATH", "/usr/bin:/bin");
    let ran = crate::command_output(command.env("TMPDIR", &texts).output().unwrap());
    let left = std::fs::read_dir(&texts).unwrap().map(|entry| entry.unwrap().path());
    (ran, left.map(|path| std::fs::read_to_string(path).unwrap()).collect())
}

#[test]
fn edit_leaves_only_changed_texts_behind() {
    let change = "sed -i s/15s/20s/ \"$1\"";
    let failing = format!("{change}; exit 3");
    // Ctrl-C can be a command of the editor.
    let interrupting = format!("kill -INT $PPID; {change}");
    for (script, status, message, is_kept) in [
        ("true", 0, "nothing was changed", false),
        (change, 0, "policy standard is changed", false),
        (interrupting.as_str(), 0, "policy standard is changed", false),
        ("exit 3", 1, "ended with exit status: 3", false),
        (failing.as_str(), 1, "your text is kept in ", true),
    ] {
        let (ran, left) = edit_with(script);
        assert_eq!(ran.status, status, "{script}: {ran:?}");
        assert!(ran.stderr.contains(message), "{script}: {ran:?}");
        let kept: Vec<bool> = left.iter().map(|text| text.contains("every: 20s")).collect();
        assert_eq!(kept, vec![true; usize::from(is_kept)], "{script}: {left:?}");
    }
}

#[test]
fn edit_waits_until_the_grain_runs_with_its_new_manifest() {
    for (end, status) in [(OperationState::Succeeded, 0), (OperationState::Failed, 8)] {
        let node = FakeNode::start(move |seen, before| match seen.line.as_str() {
            "GET /v1/grains/web" => {
                let mut web = grain("web");
                if before > 0 {
                    // The change restarts the grain.
                    web.status.state = GrainState::Stopping;
                }
                let etag = vec![("etag", "\"17\"".to_owned())];
                Reaction::With(200, etag, serde_json::to_string(&web).unwrap())
            }
            "PUT /v1/grains/web" => ok(&grain("web")),
            "POST /v1/grains/web/start" => accepted(&operation()),
            line if line.starts_with("GET /v1/operations/") => ok(&ended(end)),
            _ => problem(Code::NotFound, 404, "no"),
        });
        let (ran, _) = edit(&node, ["grain", "web"], "sed -i s/python3/pythn3/ \"$1\"");
        assert_eq!(ran.status, status, "{ran:?}");
        assert!(ran.stderr.contains("grain web is changed\n"), "{ran:?}");
    }
}

fn make_executable(path: &std::path::Path) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn contexts_are_kept() {
    let home = tempfile::tempdir().unwrap();
    let here = |args: &[&str]| run_in(home.path(), &[], args);
    assert_eq!(here(&["context", "add", "home", "ada", "bob:7000"]).status, 0);
    assert_eq!(here(&["context", "add", "lab", "10.0.0.1,10.0.0.2:80"]).status, 0);
    assert_eq!(here(&["context", "use", "lab"]).status, 0);
    assert_eq!(
        here(&["context", "ls"]).stdout,
        "NAME  CURRENT  AS  SERVERS\nhome           –   ada:7272,bob:7000\nlab   *        –   10.0.0.1:7272,10.0.0.2:80\n"
    );
    assert!(here(&["context", "show"]).stdout.starts_with("context  lab\n"));
    assert_eq!(
        here(&["context", "rm", "lba"]).stderr,
        "error: there is no context `lba`\n  hint: did you mean `lab`?\n"
    );
    assert_eq!(here(&["context", "use", "lba"]).status, 3);
    assert_eq!(here(&["context", "rm", "lab"]).status, 0);
    let shown = here(&["context", "show", "-o", "json"]).stdout;
    let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["context"], serde_json::Value::Null);
    assert_eq!(here(&["--context", "nowhere", "status"]).status, 2);
}

#[test]
fn node_keeps_its_socket_as_default_when_a_context_is_added() {
    let home = tempfile::tempdir().unwrap();
    let config = home.path().join("scrapd.toml");
    std::fs::write(&config, format!("data_dir = \"{}\"", home.path().display())).unwrap();
    let here = |args: &[&str]| {
        let mut command = command(home.path(), &[], args);
        crate::command_output(command.env("SCRAPD_CONFIG", &config).output().unwrap())
    };
    let added = here(&["context", "add", "home", "ada"]);
    assert!(added.stderr.contains("scrapctl context use home"), "{added:?}");
    let socket = format!("unix:{}/run/scrapd.sock", home.path().display());
    let shown = here(&["context", "show"]).stdout;
    assert!(shown.starts_with("context  none\n") && shown.contains(&socket), "{shown}");
    // The daemon does not run.
    let status = here(&["status"]);
    assert!(status.status == 6 && status.stderr.contains(&socket), "{status:?}");
    assert_eq!(here(&["context", "use", "home"]).status, 0);
    assert!(here(&["context", "show"]).stdout.starts_with("context  home\n"));
}

#[test]
fn api_sends_what_it_is_given() {
    let node = FakeNode::start(|_, _| Reaction::With(200, Vec::new(), "{\"raw\":1}".to_owned()));
    let ran = run(&[&node.address], &["api", "get", "/v1/grains?selector=app=mail"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "{\"raw\":1}"), "{ran:?}");
    run(&[&node.address], &["api", "POST", "/v1/place", "--data", "{\"a\":1}"]);
    run(&[&node.address], &["api", "GET", "/livez"]);
    assert_eq!(run(&[&node.address], &["api", "GET", "v1/grains"]).status, 2);
    let seen = node.seen();
    assert_eq!(seen[0].line, "GET /v1/grains?selector=app%3Dmail");
    assert_eq!((seen[1].line.as_str(), seen[1].body.as_str()), ("POST /v1/place", "{\"a\":1}"));
    assert_eq!(seen[1].headers["content-type"], "application/json");
    assert_eq!(seen[2].line, "GET /livez");
}

#[test]
fn completion_lists_grains() {
    let node = node_with_grains();
    let home = tempfile::tempdir().unwrap();
    let script = run_in(home.path(), &[], &["completion", "bash"]);
    assert!(script.stdout.contains("COMPLETE=\"bash\""), "{script:?}");
    let mut command = command(home.path(), &[&node.address], &["--", "scrapctl", "info", ""]);
    let output = command.env("COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", "2").output().unwrap();
    let words = String::from_utf8(output.stdout).unwrap();
    assert!(words.contains("mail-alice") && words.contains("web"), "{words:?}");
    assert_eq!(node.lines(), ["GET /v1/grains?stale=true"]);
}

#[test]
fn manuals_are_written() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("man");
    let ran = run_in(home.path(), &[], &["man", dir.to_str().unwrap()]);
    assert_eq!(ran.status, 0, "{ran:?}");
    for page in ["scrapctl.1", "scrapctl-migrate.1", "scrapctl-node-drain.1"] {
        assert!(dir.join(page).is_file(), "{page}");
    }
}

#[test]
fn usage_errors_use_standard_error_format() {
    let ran = run(&[], &["shwo"]);
    assert_eq!(ran.status, 2);
    assert!(ran.stderr.starts_with("error: unrecognized subcommand 'shwo'\n"), "{ran:?}");
    assert!(ran.stderr.contains("  hint: a similar subcommand exists: 'show'"), "{ran:?}");
    assert_eq!(run(&[], &["--help"]).status, 0);
    assert_eq!(run(&[], &["explain", "grain.spec.memroy"]).status, 2);
}
