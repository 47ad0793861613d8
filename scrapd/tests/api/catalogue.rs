//! Tests `/v1/catalogue`.

use serde_json::json;

use super::lab::Lab;

#[tokio::test(flavor = "multi_thread")]
async fn node_converts_only_entries_of_its_own_catalogue() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    let found = lab.get("/v1/catalogue?search=photo").await.ok(200).json();
    assert_eq!(found["entries"][0]["id"], "echo");
    lab.get("/v1/catalogue?source=other").await.ok(400);
    for (body, status) in [
        (json!({"entry": "echo", "owner": "ana"}), 200),
        (json!({"entry": "echo", "source": "other"}), 400),
        (json!({"entry": "echo", "name": "web"}), 400),
        (json!({"entry": "../blueprints/echo"}), 404),
        (json!({"entry": "prying"}), 400),
    ] {
        lab.post("/v1/catalogue/project", &body.to_string()).await.ok(status);
    }
}
