//! Errors in a JSON body have a line, a pointer and advice. Several of them are reported at once.

use expect_test::{Expect, expect};

use super::*;
use crate::spec::GrainSpec;

fn print(errors: &[FieldError]) -> String {
    let line = |error: &FieldError| {
        let (line, column) = (error.line.unwrap_or(0), error.column.unwrap_or(0));
        let hint = error.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
        format!("{line}:{column} {} {}{hint}\n", error.pointer, error.detail)
    };
    errors.iter().map(line).collect()
}

fn check(body: &str, expected: Expect) {
    let text = match strict_json::<GrainSpec>(body.as_bytes()) {
        Ok(spec) => format!("{spec:?}"),
        Err(bad) => format!("{}\n{}", bad.code, print(&bad.errors)),
    };
    expected.assert_eq(&text);
}

#[test]
fn valid_body_is_parsed() {
    let body = br#"{"command": ["\u00e4 \ud83d\ude00 \"q\"", "x"], "resources": {"cpu": 1.5}}"#;
    let spec: GrainSpec = strict_json(body).unwrap();
    assert_eq!(spec.command(), ["ä 😀 \"q\"", "x"]);
    assert_eq!(spec.resources.cpu.0, 1500);
}

#[test]
fn parser_rejects_malformed_json() {
    check(
        "{\n  \"command\": [\"a\" \"b\"]\n}",
        expect![[r#"
        bad-json
        2:19  this is not JSON: expected `,` or `]`
    "#]],
    );
    check(
        "",
        expect![[r#"
            bad-json
            1:1  this is not JSON: it ends too early
        "#]],
    );
    check(
        "{} {}",
        expect![[r#"
        bad-json
        1:4  this is not JSON: trailing characters
    "#]],
    );
    check(
        r#"{"protect": "\ud800"}"#,
        expect![[r#"
        bad-json
        1:13 /protect this text contains an invalid escape sequence
    "#]],
    );
    check(
        "template: process",
        expect![[r#"
        bad-json
        1:2  this is not JSON: expected ident
    "#]],
    );
}

#[test]
fn parser_rejects_invalid_utf8() {
    let bad = strict_json::<GrainSpec>(b"{\n \"x\": \"\xff\"}").unwrap_err();
    assert_eq!(print(&bad.errors), "2:8  the body is not UTF-8\n");
}

#[test]
fn parser_reports_unknown_keys() {
    check(
        "{\"comand\": [],\n \"helth\": {}}",
        expect![[r#"
            unknown-field
            1:2 /comand there is no key `comand` here (did you mean `command`?)
            2:2 /helth there is no key `helth` here (did you mean `health`?)
        "#]],
    );
}

#[test]
fn unknown_key_with_another_error_is_bad_request() {
    let bad = strict_json::<GrainSpec>(b"{\"comand\": [], \"running\": 1}").unwrap_err();
    assert_eq!((bad.code, bad.errors.len()), (Code::BadRequest, 2));
    assert_eq!(bad.to_string(), "there is no key `comand` here (and 1 more)");
}

#[test]
fn parser_reports_all_errors_at_once() {
    check(
        r#"{
  "command": ["ok", 7],
  "command": [],
  "resources": {"memory": 256, "disk": "4GB", "cpus": 1},
  "health": {"http": {"path": "/", "prot": 80}, "every": "10"},
  "running": "yes",
  "template": "linux",
  "place": {"apartFrom": [{"app": "mail"}, {"app": 5}]}
}"#,
        expect![[r#"
            bad-request
            2:21 /command/1 expected a text, found the number 7 (put it in quotes)
            3:3 /command the key `command` occurs twice, first in line 2 (keep one of the two)
            4:27 /resources/memory `256` is not a size: it has no unit; write `256MiB` or `256GiB`
            4:40 /resources/disk `4GB` is not a size: `GB` is not a unit; did you mean `4GiB`?
            4:47 /resources/cpus there is no key `cpus` here (did you mean `cpu`?)
            5:36 /health/http/prot there is no key `prot` here (did you mean `port`?)
            5:58 /health/every `10` is not a time span: it has no unit; write `10s` or `10m`
            6:14 /running expected `true` or `false`, found "yes"
            8:52 /place/apartFrom/1/app expected a text, found the number 5 (put it in quotes)
        "#]],
    );
}

#[test]
fn depth_is_limited() {
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    check(
        &format!("{{\"command\": {deep}}}"),
        expect![[r#"
        bad-json
        1:44 /command/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0/0 more than 32 levels are nested here
    "#]],
    );
}

#[test]
fn validation_errors_have_line_numbers() {
    let text = r#"{"apiVersion": "scrap/v1", "kind": "Grain", "metadata": {"name": "web"}, "spec":
{"stop": {"timeout": "11m"},
 "command": [],
  "health": {"tcp": {"port": 0}}}}"#;
    let bad = crate::manifest::parse("-", text).unwrap_err();
    expect![[r#"
        2:22 /spec/stop/timeout 11m is too long for a stop (use at most 10m)
        3:2 /spec/command a grain of the template `process` needs a command (name the program: `command: [/usr/bin/caddy, run]`, or `scrapctl launch process NAME -- /usr/bin/caddy run`)
        4:30 /spec/health/tcp/port port 0 does not exist (use 1 to 65535)
    "#]].assert_eq(&print(&bad.field_errors()));
}

#[test]
fn nearest_finds_typos_prefixes_and_other_spellings() {
    let keys = ["command", "template", "apartFrom", "maxDataLoss"];
    let near = |word| nearest(word, keys);
    assert_eq!(near("comand"), Some("command"));
    assert_eq!(near("tepmlate"), Some("template"));
    assert_eq!(near("apart_from"), Some("apartFrom"));
    assert_eq!(near("max-data-los"), Some("maxDataLoss"));
    assert_eq!(near("temp"), Some("template"));
    assert_eq!(near("image"), None);
    assert_eq!(near("t"), None);
}

#[test]
fn parser_rejects_list_in_place_of_object() {
    check(
        r#"{"command": ["x"], "resources": [0.5, "64MiB"]}"#,
        expect![[r#"
            bad-request
            1:33 /resources expected a block of keys and values, found a list
        "#]],
    );
    check(
        "[\"process\"]",
        expect![[r#"
        bad-request
        1:1  expected a block of keys and values, found a list
    "#]],
    );
}
