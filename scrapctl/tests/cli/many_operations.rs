//! Tests an `apply` that starts hundreds of operations.

use scrap_schema::api::OperationView;
use scrap_schema::id::OperationId;
use scrap_schema::operation::OperationState;
use scrap_schema::problem::Code;
use serde_json::json;

use crate::fake::FakeNode;
use crate::values::{ended, operation};
use crate::{ok, problem, run_with_stdin};

const MANIFEST: &str =
    "apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: web}\nspec: {command: [serve]}\n";

/// Starts a node whose 900 operations run at the first listing. Then all have succeeded, except that the last one has
/// the state `last`, or is not kept any more.
fn node_with(last: Option<OperationState>) -> FakeNode {
    let ids = || (1..=900).map(OperationId);
    FakeNode::start(move |seen, before| {
        if seen.line.starts_with("POST /v1/apply") {
            let item =
                |id| json!({"kind": "Grain", "name": "web", "action": "created", "operation": id});
            return ok(
                &json!({"changed": true, "index": 9, "items": ids().map(item).collect::<Vec<_>>()}),
            );
        }
        if !seen.line.starts_with("GET /v1/operations?") {
            return problem(Code::NotFound, 404, "there is no operation");
        }
        let view = |id: OperationId| {
            let view = match (before, id.0) {
                (0, _) => operation(),
                (_, 900) => ended(last?),
                _ => ended(OperationState::Succeeded),
            };
            Some(OperationView { id, ..view })
        };
        ok(&ids().filter_map(view).collect::<Vec<_>>())
    })
}

#[test]
fn apply_succeeds_only_if_each_of_many_operations_is_known_to_have_succeeded() {
    for (last, status, message, requests) in [
        (Some(OperationState::Succeeded), 0, "", 2),
        (Some(OperationState::Failed), 8, "failed", 2),
        (None, 1, "is unknown", 3),
    ] {
        let node = node_with(last);
        let args = ["--quiet", "-o", "json", "apply", "-f", "-"];
        let ran = run_with_stdin(&[&node.address], &args, MANIFEST.as_bytes());
        assert_eq!(ran.status, status, "{last:?}: {}", ran.stderr);
        assert!(ran.stderr.contains(message), "{last:?}: {}", ran.stderr);
        // Ansible reports the changes from this document, also after a failure.
        assert!(ran.stdout.contains("\"changed\": true"), "{last:?}");
        // One listing serves all operations. How often it is repeated depends on the speed of the node.
        let distinct = std::collections::BTreeSet::from_iter(node.lines());
        assert_eq!(distinct.len(), requests, "{distinct:?}");
    }
}
