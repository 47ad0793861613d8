//! Tests grains that are created from others.

use scrap_schema::command::Command;
use scrap_schema::id::{NodeId, TemplateId};
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;
use serde_json::json;

use super::lab::{JSON, Lab};

#[tokio::test(flavor = "multi_thread")]
async fn clone_has_the_requested_differences() {
    let lab = Lab::one().await;
    let health = json!({"tcp": {"port": 8080}});
    let spec = json!({"command": ["serve"], "env": {"PORT": "8080"}, "health": health});
    let metadata = json!({"name": "web"});
    let manifest =
        json!({"apiVersion": "scrap/v1", "kind": "Grain", "metadata": metadata, "spec": spec});
    lab.grain_of("web", &manifest.to_string()).await;
    let body = r#"{"name":"copy","env":{"PORT":"8081"}}"#;
    lab.post("/v1/grains/web/clone", body).await.ok(202);
    let copy = lab.get("/v1/grains/copy").await.ok(200).json();
    assert_eq!(copy["spec"]["env"], json!({"PORT": "8081"}));
    assert_eq!(copy["spec"]["health"]["tcp"]["port"], 8081);
    assert_eq!((&copy["spec"]["running"], &copy["status"]["node"]), (&json!(false), &json!("n1")));
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_is_not_pruned() {
    let lab = Lab::one().await;
    let metadata = json!({"name": "web", "labels": {"repo": "home"}});
    let spec = json!({"command": ["serve"]});
    let manifest =
        json!({"apiVersion": "scrap/v1", "kind": "Grain", "metadata": metadata, "spec": spec});
    lab.grain_of("web", &manifest.to_string()).await;
    lab.post("/v1/grains/web/clone", r#"{"name":"copy"}"#).await.ok(202);
    let applied = lab.post("/v1/apply?prune=repo=home", &manifest.to_string()).await.ok(200).json();
    assert_eq!(applied["changed"], false, "{applied}");
}

#[tokio::test(flavor = "multi_thread")]
async fn grain_with_data_gets_more_user_ids_only_by_a_clone() {
    let lab = Lab::one().await;
    lab.propose(Command::AddTemplate {
        template: TemplateId(1),
        name: "debian".parse().unwrap(),
        guid: Guid(1),
        size: Bytes(1),
        arch: "x86_64".to_owned(),
        os: "linux".to_owned(),
        description: None,
        node: NodeId(1),
    })
    .await;
    let spec = json!({"template": "debian", "resources": {"ids": 200_000}});
    let metadata = json!({"name": "web"});
    let manifest =
        json!({"apiVersion": "scrap/v1", "kind": "Grain", "metadata": metadata, "spec": spec});
    lab.grain_of("web", &manifest.to_string()).await;

    let more = json!({"spec": {"resources": {"ids": 300_000}}}).to_string();
    let refused = lab.send("PATCH", "/v1/grains/web?force=true", &[JSON], &more).await.ok(409);
    let hint = refused.json()["hint"].to_string();
    assert!(hint.contains("scrapctl clone web NEW --ids NUMBER"), "{hint}");
    let clone = |ids: u32| json!({"name": "copy", "ids": ids}).to_string();
    let fewer = lab.post("/v1/grains/web/clone", &clone(100_000)).await.ok(400).json();
    assert_eq!(fewer["errors"][0]["pointer"], "/ids", "{fewer}");
    lab.post("/v1/grains/web/clone", &clone(300_000)).await.ok(202);
    let copy = lab.get("/v1/grains/copy").await.ok(200).json();
    assert_eq!(copy["spec"]["resources"]["ids"], 300_000);
    // The range of the source ends before it.
    assert_eq!(copy["status"]["ids"], 1_000_000 + 4 * 65_536);
}
