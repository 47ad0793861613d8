//! Tests what the roles can read of notifiers.

use scrap_schema::command::Command;
use serde_json::json;

use super::access::{send_as_client, token};
use super::lab::Lab;

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_read_the_body_of_a_webhook() {
    let lab = Lab::one().await;
    super::maintenance::register(&lab).await;
    let spec = json!({"service": "webhook", "secret": "hook", "body": r#"{"token": "sesame"}"#});
    let object = serde_json::from_value(json!({"kind": "Notifier", "spec": spec})).unwrap();
    lab.propose(Command::PutObject { name: "hook".parse().unwrap(), if_index: None, object }).await;
    for (role, may_read) in [("viewer", false), ("operator", false), ("admin", true)] {
        let token = token(&lab, role, role, json!({})).await;
        for path in ["/v1/notifiers", "/v1/notifiers/hook"] {
            let (status, text) = send_as_client(&lab.nodes[0], "GET", path, Some(&token)).await;
            assert_eq!((status, text.contains("sesame")), (200, may_read), "{role}: {text}");
        }
    }
}
