//! Tests of the codes, and the source of their reference page.

use std::fmt::Display;

use expect_test::expect_file;

use super::*;

fn table<C: Display, G: Display>(group: &str, rows: &[(C, G, &str, &str)]) -> String {
    let row = |(code, group, meaning, action): &(C, G, &str, &str)| {
        format!("| `{code}` | {group} | {meaning} | {} |\n", action.replace("{}", "NAME"))
    };
    let rows: String = rows.iter().map(row).collect();
    format!("| code | {group} | meaning | suggested action |\n|---|---|---|---|\n{rows}")
}

#[test]
fn reference_page_is_current() {
    let page = format!(
        "# Codes of events, findings and conditions

<!-- Generated from schema/src/codes: UPDATE_EXPECT=1 cargo test -p scrap-schema -->

Programs use these codes instead of the sentences ([monitoring](../monitoring.md#codes)). Newer versions add codes.

## Events

{}
## Findings

{}
## Reasons of conditions

{}",
        table("topic", EventCode::TABLE),
        table("severity", FindingCode::TABLE),
        table("severity", ConditionReason::TABLE),
    );
    expect_file!["../../../docs/reference/codes.md"].assert_eq(&page);
}

#[test]
fn unknown_code_keeps_its_text() {
    for (text, expected) in [
        ("node-fenced", EventCode::NodeFenced),
        ("node-melted", EventCode::Unknown("node-melted".to_owned())),
    ] {
        let code: EventCode = serde_json::from_value(text.into()).unwrap();
        assert_eq!((&code, code.to_string().as_str()), (&expected, text));
        assert_eq!(serde_json::to_value(code).unwrap(), text);
    }
}

#[test]
fn hint_names_the_subject() {
    assert_eq!(EventCode::GrainCrashed.hint("grains/web").as_deref(), Some("scrapctl logs web"));
    assert_eq!(EventCode::GrainStarted.hint("grains/web"), None);
}
