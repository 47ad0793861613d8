//! Tests `notify add`.

use serde_json::json;

use crate::fake::{FakeNode, Reaction};
use crate::values::{cluster, metadata};
use crate::{empty_list, ok, run};

/// Starts a node with the working notifier `phone`. Each test message has this result.
fn node_with_notifier(error: Option<&'static str>) -> FakeNode {
    FakeNode::start(move |seen, _| match seen.line.as_str() {
        "GET /v1/cluster" => ok(&cluster()),
        line if line.starts_with("GET /v1/nodes") => empty_list(),
        line if line.starts_with("POST") => ok(&json!({"node": "ada", "error": error})),
        line if line.starts_with("DELETE") || line.starts_with("PUT /v1/secrets") => {
            Reaction::With(204, Vec::new(), String::new())
        }
        _ => ok(&json!({
            "apiVersion": "scrap/v1",
            "kind": "Notifier",
            "metadata": metadata("phone", None),
            "spec": {"service": "ntfy", "secret": "notifier-phone"},
            "status": {"outbox": []},
        })),
    })
}

#[test]
fn working_notifier_is_replaced_only_after_its_new_settings_pass_the_test() {
    for (error, status, replacements) in [(None, 0, 1), (Some("no connection"), 1, 0)] {
        let node = node_with_notifier(error);
        let ran =
            run(&[&node.address], &["notify", "add", "phone", "ntfy", "https://ntfy.example/a"]);
        assert!(ran.status == status && ran.stdout.starts_with("phone from ada: "), "{ran:?}");
        let lines = node.lines();
        for (request, expected) in [
            ("POST /v1/notifiers/test-", 3),
            ("DELETE /v1/notifiers/test-", 1),
            ("DELETE /v1/secrets/notifier-test-", 1),
            ("PUT /v1/notifiers/phone", replacements),
            ("PUT /v1/secrets/notifier-phone", replacements),
            ("POST /v1/notifiers/phone", 0),
        ] {
            let count = lines.iter().filter(|it| it.starts_with(request)).count();
            assert_eq!(count, expected, "{request}: {lines:?}");
        }
    }
}
