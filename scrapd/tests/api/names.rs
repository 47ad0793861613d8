//! Tests renaming grains and nodes.

use serde_json::json;

use super::lab::{JSON, Lab, manifest};
use super::maintenance::register;

#[tokio::test(flavor = "multi_thread")]
async fn renamed_grain_keeps_its_id_and_is_not_created_again() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await.to_string();
    let (path, body) = ("/v1/grains/web/rename", r#"{"name":"blog"}"#);
    register(&lab).await;
    // A repeated request gets the same response, although no grain has the old name any more.
    for _ in 0..2 {
        let renamed = lab.send("POST", path, &[JSON, ("idempotency-key", "7")], body).await.ok(200);
        let metadata = renamed.json()["metadata"].clone();
        assert_eq!((&metadata["name"], &metadata["id"]), (&json!("blog"), &json!(grain)));
    }
    let missing = lab.get("/v1/grains/web").await.ok(404).json();
    assert_eq!(missing["detail"], "grain `web` is called `blog` now");
    let refused = lab.post("/v1/apply", &manifest("web")).await.ok(409).json();
    assert_eq!(refused["detail"], "grain `web` is called `blog` now");
    assert!(refused["hint"].as_str().unwrap().contains("scrapctl launch"), "{refused}");
    let other = lab.grain("web").await.to_string();
    assert_ne!(other, grain);
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_node_has_its_new_name_everywhere() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    register(&lab).await;
    let renamed = lab.post("/v1/nodes/n1/rename", r#"{"name":"attic"}"#).await.ok(200).json();
    assert_eq!(renamed["metadata"]["name"], "attic");
    assert_eq!(lab.get("/v1").await.ok(200).json()["node"], "attic");
    assert_eq!(lab.get("/v1/grains/web").await.ok(200).json()["status"]["node"], "attic");
    let metrics = lab.get("/metrics").await.ok(200);
    assert!(metrics.text.contains("{node=\"attic\"}"), "{}", metrics.text);
    assert!(!metrics.text.contains("node=\"n1\""), "{}", metrics.text);
    // Files on the machines contain the name with which the node has joined.
    assert_eq!(lab.get("/v1/nodes/n1").await.ok(200).json()["metadata"]["name"], "attic");
}
