//! Names and values that look like commands, options or paths. Each must result in a clear error or be kept as plain
//! text, and must never be executed.

use std::path::Path;

use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{CommandOutput, Lab, LabSpec, NAMES, SOON};

use crate::{launch, start_prepared_lab};

/// File that a shell would create if it executed one of the texts.
const OWNED: &str = "/run/owned";
/// Text that would change the title of a terminal and ring its bell.
const TERMINAL: &str = "\u{1b}]0;owned\u{7}";

/// Returns texts that a user may type or send.
fn hostile_texts() -> Vec<String> {
    let mut all: Vec<String> = [
        "a;touch /run/owned",
        "$(touch /run/owned)",
        "`touch /run/owned`",
        "a\nb",
        "../../../run/owned",
    ]
    .map(ToOwned::to_owned)
    .into();
    all.extend(
        ["-rf", "--help", "a|touch /run/owned", "a\0b", "\u{1f980}", "a b", "@", "a@b", "a/b", ""]
            .map(ToOwned::to_owned),
    );
    all.push(TERMINAL.to_owned());
    all.push("x".repeat(300));
    all
}

/// Returns a text as a quoted scalar that is valid in YAML and JSON.
fn quote(text: &str) -> String {
    serde_json::to_string(text).unwrap_or_default()
}

fn object(kind: &str, metadata: &str, spec: &str) -> String {
    format!("apiVersion: scrap/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n")
}

/// Returns manifests with the text in every field that accepts text.
fn manifests(text: &str) -> Vec<String> {
    let value = quote(text);
    let grain = |metadata: &str, spec: &str| {
        // A grain is rejected whether it should run or not. Accepted values are checked separately.
        object("Grain", metadata, &format!("template: busybox, running: false{spec}"))
    };
    let spec = |spec: String| grain("name: a", &format!(", {spec}"));
    let lan = |more: String| spec(format!("network: {{name: lan}}, {more}"));
    let path = quote(&format!("/{text}"));
    vec![
        grain(&format!("name: {value}"), ""),
        grain(&format!("name: a, labels: {{x: {value}}}"), ""),
        grain(&format!("name: a, labels: {{{value}: x}}"), ""),
        object("Grain", "name: a", &format!("template: {value}, running: false")),
        spec(format!("network: {{name: {value}}}")),
        spec(format!("network: {{name: lan, address: {value}}}")),
        spec(format!("protect: {value}")),
        spec(format!("env: {{X: {value}}}")),
        spec(format!("env: {{{value}: x}}")),
        spec(format!("command: [{value}]")),
        spec(format!("command: [/bin/sleep, {value}]")),
        lan(format!("egress: [{{to: {value}}}]")),
        lan(format!("egress: [{{to: internet, ports: {value}}}]")),
        lan(format!("ingress: [{{port: 80, from: {value}}}]")),
        lan(format!("ingress: [{{port: {value}}}]")),
        lan(format!("ingress: [{{port: 80, protocol: {value}}}]")),
        spec(format!("health: {{exec: {{command: [{value}]}}}}")),
        spec(format!("health: {{checks: [{{exec: {{command: [/bin/true, {value}]}}}}]}}")),
        lan(format!("health: {{http: {{port: 80, path: {value}}}}}")),
        lan(format!("health: {{http: {{port: 80, path: {path}}}}}")),
        spec(format!("place: {{prefer: {value}}}")),
        spec(format!("place: {{require: {{zone: {value}}}}}")),
        spec(format!("{value}: 1")),
        object("Policy", &format!("name: {value}"), ""),
        object("Policy", "name: b", &format!("replicate: {{spread: {value}}}")),
        object("Policy", "name: b", &format!("failover: {{mode: {value}}}")),
        object("Network", &format!("name: {value}"), "v4: 10.98.1.0/24"),
        object("Network", "name: c", &format!("v4: {value}")),
        object("Network", "name: c", &format!("v6: {value}")),
        object("Node", &format!("name: {value}"), ""),
        object("Node", &format!("name: ada, labels: {{x: {value}}}"), ""),
        object(&value, "name: a", ""),
    ]
}

/// Returns command lines with the text in every place that accepts text, and the exit statuses that are allowed for
/// each.
fn command_lines(text: &str, archive: &str, file: &str) -> Vec<(Vec<String>, &'static [i32])> {
    let refused: &[i32] = &[1, 2, 3];
    // The text can be a valid file name in the grain, an argument of a program, or a value.
    let harmless: &[i32] = &[0, 1, 2, 3];
    // As in shells: the program ran, or it could not be started (125, 126) or found (127).
    let program: &[i32] = &[0, 2, 125, 126, 127];
    // The empty text would name the folder, which `pull` prints as a binary archive.
    let inside = format!("web:/tmp/{}", if text.is_empty() { "empty" } else { text });
    let (set, key) = (format!("X={text}"), format!("--env={text}=x"));
    let (user, snapshot) = (format!("--user={text}"), format!("--snapshot={text}"));
    let to = format!("--to={text}");
    let all: [(&[&str], &'static [i32]); 28] = [
        (&["info", "--", text], refused),
        (&["rm", "--yes", "--", text], refused),
        (&["logs", "--", text], refused),
        (&["template", "rm", "--", text], refused),
        (&["template", "import", "--", text, archive], refused),
        (&["template", "import", "--", "t", text], refused),
        (&["policy", "rm", "--", text], refused),
        (&["network", "rm", "--", text], refused),
        (&["node", "info", "--", text], refused),
        (&["op", "attach", "--", text], refused),
        (&["orphan", "info", "--", text], refused),
        (&["launch", "busybox", "--", text], refused),
        (&["snapshot", "--", text, "s"], refused),
        (&["snapshot", "web", "--", text], refused),
        (&["restore", "--yes", "web", "--", text], refused),
        (&["clone", "web", "--", text], refused),
        (&["clone", "web", "d", &snapshot], refused),
        (&["migrate", "web", &to], refused),
        (&["push", "--", text, "web:/tmp/x"], refused),
        (&["push", "--", file, text], refused),
        (&["push", "--", file, &inside], harmless),
        (&["pull", "--", text, "-"], refused),
        (&["pull", "--", &inside, "-"], harmless),
        (&["exec", "web", "--", text], program),
        (&["exec", "web", "--", "true", text], program),
        (&["exec", "web", "--env", &set, "--", "true"], program),
        (&["exec", "web", &key, "--", "true"], program),
        (&["exec", "web", &user, "--", "true"], program),
    ];
    all.into_iter()
        .map(|(line, ends)| (line.iter().map(|word| (*word).to_owned()).collect(), ends))
        .collect()
}

/// Checks that an output contains no control characters, no change of the text direction, and no internal details.
fn check_plain_output(label: &str, text: &str) {
    let turns = |character| matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_control =
        |character: char| (character.is_control() && character != '\n') || turns(character);
    assert!(
        !text.chars().any(is_control),
        "{label}: the output contains control characters: {text:?}"
    );
    for word in ["panic", "internal error", "thread '", "src/"] {
        assert!(!text.contains(word), "{label}: {text}");
    }
}

/// Checks that a command succeeded, or failed with one of these statuses, a first line with the problem, and advice.
fn check_clear_result(label: &str, output: &CommandOutput, ends: &[i32]) {
    let all = output.combined();
    check_plain_output(label, &all);
    let status = output.status.code().unwrap_or(-1);
    assert!(ends.contains(&status), "{label}: {status}: {all}");
    if status != 0 {
        assert!(output.stderr.starts_with("error: "), "{label}: {all}");
        let rest = output.stderr.trim_start_matches("error: ");
        // Advice is a hint, the help of the command line, or the reason after the rejected text.
        let helps = ["hint: ", "try '--help'", ": ", " does not exist", " is empty"];
        assert!(helps.iter().any(|word| rest.contains(word)), "{label}: no hint: {all}");
    }
}

/// Checks that nothing was executed on any node, on the client or in the grain, and that no dataset has an unusual
/// name.
async fn check_nothing_executed(lab: &Lab) -> anyhow::Result<()> {
    assert!(!Path::new(OWNED).exists(), "scrapctl has executed user input");
    for node in NAMES {
        let created_file = lab.sh(node, &format!("ls {OWNED} 2>/dev/null || echo none")).await?;
        assert_eq!(created_file, "none\n", "node {node} has executed user input");
        let names = lab.sh(node, "zfs list -H -o name").await?;
        let is_unusual =
            |character: char| !(character.is_ascii_alphanumeric() || "-_./\n".contains(character));
        assert!(!names.contains(is_unusual) && !names.contains("owned"), "{names}");
    }
    lab.sh("client", &format!("test ! -e {OWNED}")).await?;
    let inside = format!("ls {OWNED} 2>/dev/null || echo none");
    // The grain can be restarting, because its new health check has failed.
    let output = wait_for(SOON, "a command runs in the grain", async || {
        lab.ctl(&["exec", "web", "--", "sh", "-c", &inside]).await.map(Some)
    });
    assert_eq!(output.await?, "none\n");
    Ok(())
}

/// Checks that accepted control characters are printed as plain text everywhere: in a health check, and in the
/// description of a template.
async fn check_control_characters_are_escaped(
    lab: &Lab,
    web: &WebSite,
    import: [&str; 3],
) -> anyhow::Result<()> {
    let health = format!("health:\n    exec: {{command: [{}]}}", quote(TERMINAL));
    let manifest = web.manifest().replace("health:\n    http: {port: 80, path: /}", &health);
    assert!(manifest.contains("exec: "), "{manifest}");
    lab.ctl_with_input(&["apply", "--no-wait", "-f", "-"], &manifest.replace("60s", "0s"))
        .await?
        .into_stdout()?;
    let [verb, name, file] = import;
    lab.ctl_with_input(&["template", verb, name, file, "--description", TERMINAL], "").await?;
    lab.wait_for_output(&["info", "web"], "exec ").await?;
    for line in [
        &["info", "web"][..],
        &["status"],
        &["ls"],
        &["events"],
        &["get", "grain", "web", "-o", "yaml"],
        &["template", "ls", "-o", "wide"],
        &["op", "ls"],
    ] {
        check_plain_output(&format!("{line:?}"), &lab.ctl_with_input(line, "").await?.combined());
    }
    lab.apply(&web.manifest()).await?;
    lab.wait_for_grain("web", "runs again", |grain| grain.status.state == GrainState::Running)
        .await?;
    Ok(())
}

#[tokio::test]
#[ignore = "needs lab"]
async fn user_input_is_never_executed() -> anyhow::Result<()> {
    let lab = start_prepared_lab(LabSpec::default(), WebServer::Busybox, 1).await?;
    let web = WebSite::new("web", WebServer::Busybox, 69)?.prefer_node("ada");
    launch(&lab, &web, 1).await?;
    let archive = scrap_tests::platform::template::build(WebServer::Busybox, &[]).await?;
    let archive = archive.display().to_string();
    // `push` keeps the mode, and one text names the pushed file as a program. Only a new file is never executable.
    let file = lab.dir.join("pushed").display().to_string();
    std::fs::write(&file, "text\n")?;
    for text in hostile_texts() {
        for manifest in manifests(&text) {
            let output = lab.ctl_with_input(&["apply", "--no-wait", "-f", "-"], &manifest).await?;
            check_clear_result(&manifest, &output, &[0, 1, 2, 3]);
        }
        // An argument of a program cannot contain NUL.
        if text.contains('\0') {
            continue;
        }
        for (line, ends) in command_lines(&text, &archive, &file) {
            let line: Vec<&str> = line.iter().map(String::as_str).collect();
            check_clear_result(&format!("{line:?}"), &lab.ctl_with_input(&line, "").await?, ends);
        }
    }
    check_control_characters_are_escaped(&lab, &web, ["import", "shown", &archive]).await?;
    check_nothing_executed(&lab).await?;
    lab.wait_for_output(&["status"], "3/3 nodes").await?;
    lab.end().await
}
